//! Recognizes numbers with a decimal comma or thousands separators.

use ilmenite_types::Datum;

use super::{Interpretation, ValueNotation};

/// The thousands separators other than the point and the comma: spaces, no-break spaces and apostrophes.
const GROUP_MARKS: [&str; 5] = [" ", "\u{a0}", "\u{202f}", "'", "\u{2019}"];

/// The parts of a well-formed number.
pub(super) struct NumberParts<'a> {
    is_negative: bool,
    /// The digits before the decimal separator, including any thousands separators.
    whole: &'a [u8],
    /// The number of digit groups in `whole`.
    pub groups: usize,
    fraction: Option<&'a [u8]>,
    exponent: &'a [u8],
}

fn digits(text: &[u8]) -> usize {
    text.iter().take_while(|byte| byte.is_ascii_digit()).count()
}

/// Parses a number whose decimal separator is a comma if `has_comma` is set, and otherwise a point.
pub(super) fn split(text: &[u8], has_comma: bool) -> Option<NumberParts<'_>> {
    let (decimal, other) = if has_comma { (b',', ".") } else { (b'.', ",") };
    let negative = text
        .strip_prefix(b"-")
        .or_else(|| text.strip_prefix("\u{2212}".as_bytes()));
    let unsigned = negative.or_else(|| text.strip_prefix(b"+")).unwrap_or(text);
    let (mut rest, mut groups) = (&unsigned[digits(unsigned)..], 1);
    if (1..=3).contains(&digits(unsigned)) && unsigned[0] != b'0' {
        let mut marks = std::iter::once(other).chain(GROUP_MARKS).map(str::as_bytes);
        if let Some(mark) = marks.find(|mark| rest.starts_with(mark)) {
            while let Some(group) = rest.strip_prefix(mark).filter(|group| digits(group) == 3) {
                (rest, groups) = (&group[3..], groups + 1);
            }
        }
    }
    let whole = &unsigned[..unsigned.len() - rest.len()];
    let fraction = rest.strip_prefix(&[decimal]).map(|after| &after[..digits(after)]);
    let exponent = &rest[fraction.map_or(0, |fraction| fraction.len() + 1)..];
    let is_exponent = match exponent {
        [] => true,
        [b'e' | b'E', b'+' | b'-', power @ ..] | [b'e' | b'E', power @ ..] => {
            !power.is_empty() && digits(power) == power.len()
        }
        _ => false,
    };
    (is_exponent && whole.len() + fraction.map_or(0, <[u8]>::len) > 0).then_some(NumberParts {
        is_negative: negative.is_some(),
        whole,
        groups,
        fraction,
        exponent,
    })
}

/// Rewrites a number in MySQL's notation. Refuses it if the meaning of its point or comma is uncertain.
pub(crate) fn interpret_number(text: &[u8], notation: &ValueNotation) -> Interpretation {
    let has_comma = notation.has_decimal_comma;
    if !has_comma && text.iter().all(|byte| (b'-'..=b'9').contains(byte)) {
        return Interpretation::Unchanged;
    }
    let other_reading = || split(text, !has_comma).is_some();
    let Some(number) = split(text, has_comma) else {
        return match (other_reading(), has_comma) {
            (false, _) => Interpretation::Unchanged,
            (true, false) => Interpretation::Refused("has a decimal comma; add WITH decimal_separator = ','"),
            (true, true) => {
                Interpretation::Refused("has a decimal point, but the decimal_separator is a comma")
            }
        };
    };
    let has_mark = number.whole.iter().any(|byte| b".,".contains(byte));
    if has_mark && !notation.is_decimal_specified && other_reading() {
        return Interpretation::Refused(
            "is ambiguous, because it may have a thousands separator or a decimal separator; add WITH \
             decimal_separator = '.' or ','",
        );
    }
    let mut plain = Vec::with_capacity(text.len());
    plain.extend(number.is_negative.then_some(b'-'));
    plain.extend(number.whole.iter().filter(|byte| byte.is_ascii_digit()));
    if let Some(fraction) = number.fraction {
        plain.push(b'.');
        plain.extend_from_slice(fraction);
    }
    plain.extend_from_slice(number.exponent);
    Interpretation::Rewritten(Datum::Bytes(plain.into()))
}

/// Returns whether a number in MySQL's notation looks like `4.11111E+15`, a spreadsheet's display of an integer of 12 or
/// more digits.
pub(super) fn is_abbreviated(text: &[u8]) -> bool {
    split(text, false).is_some_and(|number| {
        let power = number
            .exponent
            .get(1..)
            .and_then(|power| str::from_utf8(power).ok()?.parse::<usize>().ok());
        (number.fraction.zip(power)).is_some_and(|(fraction, power)| power >= 11 && fraction.len() < power)
    })
}
