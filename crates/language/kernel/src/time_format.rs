//! Implements the `%` format specifiers of `DATE_FORMAT`, `TIME_FORMAT` and `STR_TO_DATE`.

use std::fmt::Write;

use ilmenite_types::time::{date_of_day_number, day_number};
use ilmenite_types::{Duration, Time};

/// The weekday names, starting with Monday.
pub const WEEKDAYS: [&str; 7] = [
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
    "Sunday",
];

pub const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

/// The time-of-day fields of a value being formatted.
struct TimeOfDayFields {
    hour: u32,
    minute: u32,
    second: u32,
    micros: u32,
}

impl TimeOfDayFields {
    /// Writes the field for the format specifier `spec`. Returns `false` if `spec` is not a time-of-day
    /// specifier.
    fn write(&self, spec: char, out: &mut String) -> bool {
        let twelve = match self.hour % 12 {
            0 => 12,
            hour => hour,
        };
        let half = if self.hour % 24 < 12 { "AM" } else { "PM" };
        // Writing to a string does not fail.
        let _ok = match spec {
            'f' => write!(out, "{:06}", self.micros),
            'H' => write!(out, "{:02}", self.hour),
            'k' => write!(out, "{}", self.hour),
            'h' | 'I' => write!(out, "{twelve:02}"),
            'l' => write!(out, "{twelve}"),
            'i' => write!(out, "{:02}", self.minute),
            's' | 'S' => write!(out, "{:02}", self.second),
            'p' => write!(out, "{half}"),
            'r' => write!(out, "{twelve:02}:{:02}:{:02} {half}", self.minute, self.second),
            'T' => write!(out, "{:02}:{:02}:{:02}", self.hour, self.minute, self.second),
            _ => return false,
        };
        true
    }
}

/// Formats a date or datetime. Returns `None` if the format needs a month name or weekday that is undefined
/// because the date has zero fields.
pub fn format(t: &Time, format: &[u8]) -> Option<String> {
    let clock = TimeOfDayFields {
        hour: t.hour().into(),
        minute: t.minute().into(),
        second: t.second().into(),
        micros: t.microsecond(),
    };
    let mut out = String::with_capacity(format.len() * 2);
    let text = String::from_utf8_lossy(format);
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '%' {
            out.push(c);
            continue;
        }
        let Some(spec) = chars.next() else {
            out.push('%');
            break;
        };
        if clock.write(spec, &mut out) {
            continue;
        }
        let month_name = || usize::from(t.month()).checked_sub(1).and_then(|m| MONTHS.get(m));
        let weekday = || (t.month() != 0 || t.year() != 0).then(|| WEEKDAYS[usize::from(t.weekday() % 7)]);
        let _ok = match spec {
            'Y' => write!(out, "{:04}", t.year()),
            'y' => write!(out, "{:02}", t.year() % 100),
            'm' => write!(out, "{:02}", t.month()),
            'c' => write!(out, "{}", t.month()),
            'M' => write!(out, "{}", month_name()?),
            'b' => write!(out, "{}", &month_name()?[..3]),
            'd' => write!(out, "{:02}", t.day()),
            'e' => write!(out, "{}", t.day()),
            'D' => write!(out, "{}{}", t.day(), ordinal(t.day())),
            'j' => write!(out, "{:03}", t.day_of_year()),
            'W' => write!(out, "{}", weekday()?),
            'a' => write!(out, "{}", &weekday()?[..3]),
            'w' if t.year() == 0 && t.month() == 0 => return None,
            'w' => write!(out, "{}", (t.weekday() + 1) % 7),
            'U' => write!(out, "{:02}", t.week(0, false).1),
            'u' => write!(out, "{:02}", t.week(1, false).1),
            'V' => write!(out, "{:02}", t.week(2, false).1),
            'v' => write!(out, "{:02}", t.week(3, false).1),
            'X' => write!(out, "{:04}", t.week(2, true).0),
            'x' => write!(out, "{:04}", t.week(3, true).0),
            other => write!(out, "{other}"),
        };
    }
    Some(out)
}

/// The maximum ratio of output length to format string length.
pub const MAX_GROWTH: i32 = 6;

/// Returns the maximum number of characters that `format` can produce.
pub fn max_length(format: &[u8]) -> i32 {
    let mut bytes = format.iter();
    let mut length = 0i32;
    while let Some(byte) = bytes.next() {
        length = length.saturating_add(match (*byte == b'%').then(|| bytes.next()).flatten() {
            None | Some(b'%' | b'w') => 1,
            Some(b'r') => 11,
            // `%T` needs nine characters, because a TIME can have a three-digit hour.
            Some(b'M' | b'W' | b'T') => 9,
            Some(b'f') => 6,
            Some(b'Y' | b'X' | b'x' | b'D' | b'H' | b'k') => 4,
            Some(b'y' | b'm' | b'c' | b'd' | b'e') => 2,
            Some(_) => 3,
        });
    }
    length
}

fn ordinal(day: u8) -> &'static str {
    match (day % 10, day / 10) {
        (_, 1) => "th",
        (1, _) => "st",
        (2, _) => "nd",
        (3, _) => "rd",
        _ => "th",
    }
}

/// Formats a TIME. Returns `None` if the format needs a calendar value, such as a month name or week number.
pub fn format_duration(d: &Duration, format: &[u8]) -> Option<String> {
    let clock = TimeOfDayFields {
        hour: d.hour().into(),
        minute: d.minute().into(),
        second: d.second().into(),
        micros: d.microsecond(),
    };
    let mut out = String::with_capacity(format.len() * 2);
    if d.is_negative() {
        out.push('-');
    }
    let text = String::from_utf8_lossy(format);
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '%' {
            out.push(c);
            continue;
        }
        let Some(spec) = chars.next() else { break };
        if clock.write(spec, &mut out) {
            continue;
        }
        match spec {
            'Y' => out.push_str("0000"),
            'y' | 'm' | 'd' => out.push_str("00"),
            'c' | 'e' => out.push('0'),
            'M' | 'b' | 'D' | 'j' | 'W' | 'a' | 'w' | 'U' | 'u' | 'V' | 'v' | 'X' | 'x' => return None,
            other => out.push(other),
        }
    }
    Some(out)
}

/// Returns whether `format` contains specifiers for a date, a time of day and microseconds, in that order.
pub fn parts_of(format: &[u8]) -> (bool, bool, bool) {
    let (mut date, mut time, mut micros) = (false, false, false);
    let mut bytes = format.iter();
    while let Some(b) = bytes.next() {
        if *b != b'%' {
            continue;
        }
        match bytes.next() {
            Some(b'f') => {
                time = true;
                micros = true;
            }
            Some(b'H' | b'k' | b'h' | b'I' | b'l' | b'i' | b's' | b'S' | b'p' | b'r' | b'T') => time = true,
            Some(
                b'Y' | b'y' | b'm' | b'c' | b'M' | b'b' | b'd' | b'e' | b'D' | b'j' | b'W' | b'a' | b'w'
                | b'U' | b'u' | b'V' | b'v' | b'X' | b'x',
            ) => date = true,
            _ => {}
        }
    }
    (date, time, micros)
}

/// The fields parsed by `STR_TO_DATE`. Fields missing from the input are 0 or `None`.
#[derive(Debug, Default, Clone)]
pub struct ParsedDateFields {
    year: u16,
    month: u16,
    day: u16,
    hour: u16,
    minute: u16,
    second: u16,
    micros: u32,
    day_of_year: Option<u16>,
    week: Option<Week>,
    /// The day of the week, from 1 for Monday to 7 for Sunday.
    weekday: Option<u16>,
    /// The year to which the parsed week number belongs. The format specifier `%X` gives it for a `%V` week,
    /// and `%x` for a `%v` week.
    week_year: Option<u16>,
    /// Whether the `%p` specifier of a 12-hour time was PM.
    afternoon: Option<bool>,
    twelve_hours: bool,
}

/// A parsed week number. Together with a weekday, it identifies a date.
#[derive(Debug, Clone, Copy)]
struct Week {
    number: u16,
    from_sunday: bool,
    /// Whether the week number was parsed by `%V` or `%v`, and therefore needs its year from `%X` or `%x`.
    own_year: bool,
}

impl Week {
    /// Returns the day number of `weekday` in this week of `year`.
    fn day(self, year: u16, weekday: u16) -> i64 {
        let first = day_number(year, 1, 1);
        let days = match self.from_sunday {
            true => (7 - (first + 6).rem_euclid(7)) % 7 + i64::from(weekday % 7),
            false => {
                let first_weekday = (first + 5).rem_euclid(7);
                let start = if first_weekday <= 3 { 0 } else { 7 } - first_weekday;
                start + i64::from(weekday) - 1
            }
        };
        first + days + (i64::from(self.number) - 1) * 7
    }
}

impl ParsedDateFields {
    fn hour24(&self) -> u16 {
        match self.twelve_hours {
            true => self.hour % 12 + if self.afternoon == Some(true) { 12 } else { 0 },
            false => self.hour,
        }
    }

    /// Returns `[year, month, day, hour, minute, second]` and the microseconds, resolving a day of the year
    /// or a week number to a date.
    pub fn fields(&self) -> Option<([u16; 6], u32)> {
        let (mut year, mut month, mut day) = (self.year, self.month, self.day);
        if let Some(number) = self.day_of_year {
            let first = day_number(year, 1, 1);
            let (y, m, d) = date_of_day_number(first + i64::from(number) - 1)?;
            (year, month, day) = (y, m.into(), d.into());
        }
        if let (Some(week), Some(weekday)) = (self.week, self.weekday) {
            let year = match (week.own_year, self.week_year) {
                (true, Some(of_week)) => of_week,
                (false, None) => year,
                _ => return None,
            };
            let (y, m, d) = date_of_day_number(week.day(year, weekday))?;
            return Some((
                [y, m.into(), d.into(), self.hour24(), self.minute, self.second],
                self.micros,
            ));
        }
        Some((
            [year, month, day, self.hour24(), self.minute, self.second],
            self.micros,
        ))
    }

    pub fn time_micros(&self) -> i64 {
        let hour = self.hour24();
        (i64::from(hour) * 3600 + i64::from(self.minute) * 60 + i64::from(self.second)) * 1_000_000
            + i64::from(self.micros)
    }
}

struct DateTextReader<'a> {
    text: &'a [u8],
}

impl DateTextReader<'_> {
    /// Consumes a number of one to `max` digits.
    fn number(&mut self, max: usize) -> Option<u32> {
        let len = self
            .text
            .iter()
            .take(max)
            .take_while(|b| b.is_ascii_digit())
            .count();
        let digits = std::str::from_utf8(&self.text[..len]).ok()?;
        let number = digits.parse().ok()?;
        self.text = &self.text[len..];
        Some(number)
    }

    fn small(&mut self, max: usize, limit: u32) -> Option<u16> {
        let number = self.number(max)?;
        (number <= limit).then_some(number as u16)
    }

    /// Consumes a word and returns the index of the only name that starts with it, ignoring case. If `short`
    /// is set, the names are first cut to that many letters.
    fn name(&mut self, names: &[&str], short: Option<usize>) -> Option<usize> {
        let letters = self.text.iter().take_while(|b| b.is_ascii_alphabetic()).count();
        let (word, rest) = self.text.split_at(letters);
        let fits = |at: &usize| {
            let name = &names[*at].as_bytes()[..short.unwrap_or(names[*at].len())];
            name.get(..letters)
                .is_some_and(|start| start.eq_ignore_ascii_case(word))
        };
        let mut fitting = (0..names.len()).filter(fits);
        self.text = rest;
        fitting.next().filter(|_| fitting.next().is_none())
    }

    fn skip_spaces(&mut self) {
        let spaces = self.text.iter().take_while(|b| b.is_ascii_whitespace()).count();
        self.text = &self.text[spaces..];
    }

    fn literal(&mut self, expected: u8) -> Option<()> {
        let (first, rest) = self.text.split_first()?;
        (*first == expected).then(|| self.text = rest)
    }
}

/// Parses `text` according to `format`, and also returns whether unparsed text remains. Returns `None` if the
/// text does not match. If the text ends early, the remaining fields are 0.
pub fn parse(text: &[u8], format: &[u8]) -> Option<(ParsedDateFields, bool)> {
    let mut read = ParsedDateFields::default();
    let mut reader = DateTextReader { text };
    follow(&mut reader, format, &mut read)?;
    let more = !reader.text.iter().all(u8::is_ascii_whitespace);
    Some((read, more))
}

fn follow(reader: &mut DateTextReader<'_>, format: &[u8], read: &mut ParsedDateFields) -> Option<()> {
    let mut bytes = format.iter().copied();
    while let Some(b) = bytes.next() {
        if b.is_ascii_whitespace() {
            reader.skip_spaces();
            continue;
        }
        reader.skip_spaces();
        if reader.text.is_empty() {
            return Some(());
        }
        if b != b'%' {
            reader.literal(b)?;
            continue;
        }
        match bytes.next()? {
            b'Y' => {
                let before = reader.text.len();
                let year = reader.number(4)?;
                let short = before - reader.text.len() <= 2;
                read.year = if short { two_digit_year(year) } else { year as u16 };
            }
            b'y' => read.year = two_digit_year(reader.number(2)?),
            b'm' | b'c' => read.month = reader.small(2, 12)?,
            b'M' => read.month = reader.name(&MONTHS, None)? as u16 + 1,
            b'b' => read.month = reader.name(&MONTHS, Some(3))? as u16 + 1,
            b'd' | b'e' => read.day = reader.small(2, 31)?,
            b'D' => {
                read.day = reader.small(2, 31)?;
                reader.text = reader.text.get(2..)?;
            }
            b'j' => read.day_of_year = Some(reader.small(3, 366)?),
            b'H' | b'k' => read.hour = reader.small(2, 23)?,
            b'h' | b'I' | b'l' => {
                read.hour = reader.small(2, 12).filter(|hour| *hour > 0)?;
                read.twelve_hours = true;
            }
            b'i' => read.minute = reader.small(2, 59)?,
            b's' | b'S' => read.second = reader.small(2, 59)?,
            b'f' => {
                let before = reader.text.len();
                let number = reader.number(6)?;
                let digits = (before - reader.text.len()) as u32;
                read.micros = number * 10u32.pow(6 - digits);
            }
            b'p' => {
                let (half, rest) = reader.text.split_at_checked(2).filter(|_| read.twelve_hours)?;
                let halves = [b"AM", b"PM"]
                    .iter()
                    .position(|name| name.eq_ignore_ascii_case(half))?;
                (read.afternoon, reader.text) = (Some(halves == 1), rest);
            }
            b'T' => follow(reader, b"%H:%i:%S", read)?,
            b'r' => follow(reader, b"%I:%i:%S %p", read)?,
            b'W' => read.weekday = Some(reader.name(&WEEKDAYS, None)? as u16 + 1),
            b'a' => read.weekday = Some(reader.name(&WEEKDAYS, Some(3))? as u16 + 1),
            b'w' => read.weekday = Some(reader.small(1, 6).map(|day| if day == 0 { 7 } else { day })?),
            kind @ (b'U' | b'u' | b'V' | b'v') => {
                read.week = Some(Week {
                    number: reader.small(2, 53)?,
                    from_sunday: kind.is_ascii_uppercase(),
                    own_year: kind.eq_ignore_ascii_case(&b'V'),
                });
            }
            b'X' | b'x' => read.week_year = Some(reader.small(4, 9999)?),
            b'.' => reader.text = skip(reader.text, |b| b.is_ascii_punctuation()),
            b'@' => reader.text = skip(reader.text, |b| b.is_ascii_alphabetic()),
            b'#' => reader.text = skip(reader.text, |b| b.is_ascii_digit()),
            literal => reader.literal(literal)?,
        }
    }
    Some(())
}

fn skip(text: &[u8], what: impl Fn(u8) -> bool) -> &[u8] {
    &text[text.iter().take_while(|b| what(**b)).count()..]
}

fn two_digit_year(year: u32) -> u16 {
    (if year < 70 { year + 2000 } else { year + 1900 }) as u16
}
