//! Recognizes dates and times that are not in MySQL's notation, and implements the option `date_format`.

use ilmenite_types::Datum;
use jiff::fmt::strtime::BrokenDownTime;
use serde::{Deserialize, Serialize};

use super::Interpretation;

const AMBIGUOUS: &str = "is a date whose order of day, month and year is ambiguous; specify it, as in WITH \
                         date_format = '%d.%m.%y' or '%m/%d/%Y'";

/// The notations with a month name. They are unambiguous if the year has four digits.
const NAMED_MONTHS: [&str; 8] = [
    "%d %b %Y",
    "%d %B %Y",
    "%d-%b-%Y",
    "%d/%b/%Y",
    "%b %d, %Y",
    "%B %d, %Y",
    "%b %d %Y",
    "%B %d %Y",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DateOrder {
    DayFirst,
    MonthFirst,
}

/// A value of the option `date_format`, translated from the specifiers of `STR_TO_DATE` to those of `jiff`.
#[derive(Debug, Clone)]
pub struct DateFormat {
    pattern: String,
    /// The length of the pattern up to its last date specifier.
    date_len: usize,
}

impl DateFormat {
    /// Returns `None` if the format has an unsupported specifier, or lacks the day, the month or the year.
    pub fn parse(format: &str) -> Option<DateFormat> {
        let (mut pattern, mut date_len, mut parts) = (String::new(), 0, [false; 3]);
        let mut letters = format.chars();
        while let Some(letter) = letters.next() {
            if letter != '%' {
                pattern.push(letter);
                continue;
            }
            let (specifier, part) = match letters.next()? {
                'Y' => ("%Y", Some(0)),
                'y' => ("%y", Some(0)),
                'm' | 'c' => ("%m", Some(1)),
                'b' => ("%b", Some(1)),
                // After a colon, `%M` can only mean the minutes, as in C and Python.
                'M' if pattern.ends_with(':') => ("%M", None),
                'M' | 'B' => ("%B", Some(1)),
                'd' | 'e' => ("%d", Some(2)),
                'H' | 'k' => ("%H", None),
                'h' | 'I' | 'l' => ("%I", None),
                'i' => ("%M", None),
                's' | 'S' => ("%S", None),
                'f' => ("%f", None),
                'p' => ("%p", None),
                'T' => ("%H:%M:%S", None),
                'r' => ("%I:%M:%S %p", None),
                'a' => ("%a", None),
                'W' => ("%A", None),
                '%' => ("%%", None),
                _ => return None,
            };
            pattern.push_str(specifier);
            if let Some(part) = part {
                (parts[part], date_len) = (true, pattern.len());
            }
        }
        (parts == [true; 3]).then_some(DateFormat { pattern, date_len })
    }

    /// Reads a value in this format. The time of day may be missing, or follow the date in the usual notation.
    fn read(&self, text: &[u8]) -> Option<String> {
        let whole = || {
            let parsed = BrokenDownTime::parse(&self.pattern, text).ok()?;
            let time = parsed.to_datetime().ok().filter(|time| time.year() >= 1000)?;
            Some(format!("{} {}", time.date(), time.time()))
        };
        let has_time = self.date_len < self.pattern.len();
        has_time
            .then(whole)
            .flatten()
            .or_else(|| date_then_time(&self.pattern[..self.date_len], text))
    }
}

/// Reads a date in `jiff`'s notation `pattern`, and the time of day after it.
fn date_then_time(pattern: &str, text: &[u8]) -> Option<String> {
    let (parsed, length) = BrokenDownTime::parse_prefix(pattern, text).ok()?;
    // `%Y` also accepts a year of two digits, as a year of the first century.
    let date = parsed.to_date().ok().filter(|date| date.year() >= 1000)?;
    Some(format!("{date}{}", time_suffix(&text[length..])?))
}

/// Splits off the digits at the start of `text`.
fn leading_digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count())
}

fn number(digits: &[u8]) -> Option<u32> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// Splits a date into its three groups of digits and the text after them.
fn groups(text: &[u8]) -> Option<([&[u8]; 3], &[u8])> {
    let after_mark = |text: &[u8]| match *text {
        [b'.', b' ', ..] => Some(2),
        [mark, ..] if mark.is_ascii_punctuation() || mark == b' ' => Some(1),
        _ => None,
    };
    let (first, rest) = leading_digits(text);
    let (second, rest) = leading_digits(&rest[after_mark(rest)?..]);
    let (third, rest) = leading_digits(&rest[after_mark(rest)?..]);
    let groups = [first, second, third];
    groups
        .iter()
        .all(|group| (1..=4).contains(&group.len()))
        .then_some((groups, rest))
}

/// Returns the first two numbers of a date that ends with a year of four digits.
pub(super) fn day_and_month(text: &[u8]) -> Option<(u32, u32)> {
    let ([first, second, year], _) = groups(text)?;
    (year.len() == 4 && first.len() <= 2 && second.len() <= 2).then_some((number(first)?, number(second)?))
}

/// Converts a time of day to MySQL's notation: a 24-hour clock, and a UTC offset of the form `+hh:mm`.
fn clock(text: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(text).ok()?;
    let (time, rest) = text.split_at(
        text.find(|c: char| !matches!(c, '0'..='9' | ':' | '.'))
            .unwrap_or(text.len()),
    );
    let (hour, minutes) = time.split_once(':')?;
    let (hour, rest): (u32, _) = (hour.parse().ok()?, rest.trim_start().to_ascii_uppercase());
    let (hour, zone) = match rest.split_at_checked(2) {
        Some((half @ ("AM" | "PM"), zone)) if (1..=12).contains(&hour) => {
            (hour % 12 + if half == "PM" { 12 } else { 0 }, zone.trim_start())
        }
        _ => (hour, rest.as_str()),
    };
    let offset = match zone.as_bytes() {
        b"" => String::new(),
        b"Z" | b"UTC" | b"GMT" => "+00:00".into(),
        [b'+' | b'-', b'0'..=b'9', b'0'..=b'9'] => format!("{zone}:00"),
        [b'+' | b'-', b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', _] => format!("{}:{}", &zone[..3], &zone[3..]),
        [b'+' | b'-', _, _, b':', _, _] => zone.into(),
        _ => return None,
    };
    let seconds = if minutes.contains(':') { "" } else { ":00" };
    Some(format!("{hour:02}:{minutes}{seconds}{offset}"))
}

/// Converts the text after a date, which must be empty or a time of day.
fn time_suffix(text: &[u8]) -> Option<String> {
    match text {
        [] => Some(String::new()),
        [b',', b' ', time @ ..] | [b' ' | b'T', time @ ..] => Some(format!(" {}", clock(time.trim_ascii())?)),
        _ => None,
    }
}

fn rewritten(text: Option<String>) -> Interpretation {
    text.map_or(Interpretation::Unchanged, |text| {
        Interpretation::Rewritten(Datum::text(text))
    })
}

/// Interprets a field of a TIME column.
pub(super) fn interpret_time(text: &[u8]) -> Interpretation {
    match text.last() {
        Some(b'M' | b'm') => rewritten(clock(text)),
        // MySQL reads `1230` as 00:12:30, and a spreadsheet's `0.5` for noon as half a second.
        _ if leading_digits(text).0.len() < 5
            && text.iter().all(|byte| byte.is_ascii_digit() || *byte == b'.')
            && text.iter().any(|byte| (b'1'..=b'9').contains(byte)) =>
        {
            Interpretation::Refused(
                "is a number and not a time; write it with colons, or convert it with a SET clause",
            )
        }
        _ => Interpretation::Unchanged,
    }
}

/// Interprets a field of a DATE, DATETIME or TIMESTAMP column.
pub(crate) fn interpret_date(
    text: &[u8],
    format: Option<&DateFormat>,
    order: Option<DateOrder>,
) -> Interpretation {
    if let Some(read) = format.and_then(|format| format.read(text)) {
        return rewritten(Some(read));
    }
    let is_zero = || {
        text.iter()
            .all(|byte| *byte == b'0' || !byte.is_ascii_alphanumeric())
    };
    let is_iso = matches!(text, [b'0'..=b'9', _, _, b'0'..=b'9', b'-', _, _, b'-', _, _, ..]);
    if format.is_some_and(|format| !is_iso || format.pattern.starts_with("%Y-%d")) && !is_zero() {
        return Interpretation::Refused("is not a valid date in the specified date_format");
    }
    // The usual case needs no further examination.
    if is_iso && text[10..].iter().skip(1).all(|byte| (b'.'..=b':').contains(byte)) || is_zero() {
        return Interpretation::Unchanged;
    }
    let (digits, after_digits) = leading_digits(text);
    let is_number = after_digits
        .strip_prefix(b".")
        .is_some_and(|rest| leading_digits(rest).1.is_empty());
    if after_digits.is_empty() || is_number {
        return match digits.len() {
            8 | 14 => Interpretation::Unchanged,
            6 | 12 => Interpretation::Refused(AMBIGUOUS),
            _ => Interpretation::Refused(
                "is a number and not a date; convert a spreadsheet's serial number or a Unix time with a SET clause",
            ),
        };
    }
    let Some((groups, rest)) = groups(text) else {
        return rewritten(
            NAMED_MONTHS
                .iter()
                .find_map(|pattern| date_then_time(pattern, text)),
        );
    };
    let [first, second, third] = groups.map(|group| number(group).unwrap_or(0));
    let ordered = |year: u32, month: u32, day: u32| {
        Some(format!("{year:04}-{month:02}-{day:02}{}", time_suffix(rest)?))
    };
    match (groups.map(<[u8]>::len), order) {
        ([4, ..], _) => rewritten(ordered(first, second, third)),
        ([3, ..], _) => Interpretation::Unchanged,
        ([.., 4], Some(DateOrder::DayFirst)) => rewritten(ordered(third, second, first)),
        ([.., 4], Some(DateOrder::MonthFirst)) => rewritten(ordered(third, first, second)),
        ([.., 4], None) if first == second => rewritten(ordered(third, first, second)),
        // Only a year can be greater than 31.
        _ if first > 31 => Interpretation::Unchanged,
        _ => Interpretation::Refused(AMBIGUOUS),
    }
}
