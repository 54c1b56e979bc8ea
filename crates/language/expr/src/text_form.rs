//! Classifies the values of string parameters.

use ilmenite_kernel::value;
use ilmenite_types::Datum;

/// The properties of a string parameter's value that affect compilation. A compiled expression is valid for
/// all values of the same form.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TextForm {
    /// A non-negative BIGINT, or not a number at all.
    #[default]
    Plain,
    /// A date with delimiters and a four-digit year, but no time of day. As a number, it is like `Plain`.
    Date,
    /// A date with a time of day. As a number, it is like `Plain`.
    DateTime,
    /// An integer that only BIGINT UNSIGNED holds.
    Unsigned,
    /// Another number that a DECIMAL holds. As in MySQL, this includes negative integers.
    Decimal,
    Double,
    /// A string that is not valid UTF-8.
    Invalid,
}

impl TextForm {
    #[inline]
    pub fn of(value: &Datum) -> TextForm {
        match value {
            Datum::Bytes(text) => TextForm::of_text(text),
            _ => TextForm::Plain,
        }
    }

    fn of_text(text: &[u8]) -> TextForm {
        if !text.is_ascii() && std::str::from_utf8(text).is_err() {
            return TextForm::Invalid;
        }
        let digits = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
        match (digits, text.get(digits)) {
            (19.., _) | (_, Some(b'.' | b'e' | b'E')) | (0, Some(b'-' | b'+' | ..=b' ')) => {}
            (14, None) => return TextForm::DateTime,
            (1..=4, Some(b'-' | b'/')) => {
                return match after_day(&text[digits..]) {
                    Some([b' ' | b'T', ..]) => TextForm::DateTime,
                    Some([]) if digits == 4 => TextForm::Date,
                    _ => TextForm::Plain,
                };
            }
            _ => return TextForm::Plain,
        }
        let (number, len) = value::double_prefix(text);
        match String::from_utf8_lossy(&text[..len]).trim().parse::<u64>() {
            Ok(integer) if i64::try_from(integer).is_err() => TextForm::Unsigned,
            Ok(_) => TextForm::Plain,
            Err(_) if len == 0 => TextForm::Plain,
            // This is the range of DECIMAL(65,30).
            Err(_) if number == 0.0 || (1e-30..1e35).contains(&number.abs()) => TextForm::Decimal,
            Err(_) => TextForm::Double,
        }
    }
}

/// Returns the text after the day, given the part of a date after its year, such as `-01-31 12:00`.
fn after_day(mut rest: &[u8]) -> Option<&[u8]> {
    for _ in ["month", "day"] {
        let [b'-' | b'/', field @ ..] = rest else {
            return None;
        };
        rest = &field[field
            .iter()
            .take(2)
            .take_while(|byte| byte.is_ascii_digit())
            .count()..];
    }
    Some(rest)
}
