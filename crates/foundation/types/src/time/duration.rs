//! Implements the TIME type, which is a signed duration.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use super::parse::fraction_tenths;
use super::{DateFlags, MAX_FSP, Time, TimeKind, scaled_decimal, write_fraction};
use crate::{Decimal, Error, Result};

/// The length from which a string given for a TIME can be a datetime.
const MIN_DATETIME_BYTES: usize = 12;

/// A TIME value from -838:59:59 to 838:59:59, held in microseconds. Equality, ordering and hashing ignore the
/// fractional precision.
#[derive(Debug, Clone, Copy)]
pub struct Duration {
    micros: i64,
    /// The number of fractional digits, from 0 to 6.
    fsp: u8,
}

/// The result of converting a string or number to TIME.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParsedDuration {
    pub duration: Duration,
    /// Whether the input had trailing characters that were ignored.
    pub truncated: bool,
    /// Whether the value was out of range and was clamped.
    pub overflow: bool,
}

impl Duration {
    pub const ZERO: Duration = Duration { micros: 0, fsp: 0 };
    /// The maximum TIME value, 838:59:59, in microseconds.
    pub const MAX_MICROS: i64 = (838 * 3600 + 59 * 60 + 59) * 1_000_000;

    /// Creates a value without a range check. The caller must guarantee that `micros` is in range.
    pub(super) fn from_parts(micros: i64, fsp: u8) -> Duration {
        Duration { micros, fsp }
    }

    pub fn from_micros(micros: i64, fsp: u8) -> Result<Duration> {
        if micros.unsigned_abs() > Duration::MAX_MICROS as u64 {
            return Err(Error::OutOfRange {
                what: "time",
                value: format!("{micros} microseconds"),
            });
        }
        Ok(Duration {
            micros,
            fsp: fsp.min(MAX_FSP),
        })
    }

    /// Creates a value from nanoseconds, the unit used in rows and keys.
    pub fn from_nanos(nanos: i64, fsp: u8) -> Result<Duration> {
        Duration::from_micros(nanos / 1000, fsp)
    }

    /// Creates a value, clamping it to the TIME range. The flag is true if it was clamped.
    pub fn from_micros_saturating(micros: i64, fsp: u8) -> (Duration, bool) {
        let clamped = micros.clamp(-Duration::MAX_MICROS, Duration::MAX_MICROS);
        let duration = Duration {
            micros: clamped,
            fsp: fsp.min(MAX_FSP),
        };
        (duration, clamped != micros)
    }

    pub fn micros(&self) -> i64 {
        self.micros
    }

    /// Returns the value in nanoseconds, the unit used in rows and keys.
    pub fn nanos(&self) -> i64 {
        self.micros * 1000
    }

    /// Returns the number of fractional digits that are displayed.
    pub fn fsp(&self) -> u8 {
        self.fsp
    }

    pub fn with_fsp(&self, fsp: u8) -> Duration {
        Duration {
            fsp: fsp.min(MAX_FSP),
            ..*self
        }
    }

    pub fn is_negative(&self) -> bool {
        self.micros < 0
    }

    /// Returns the hours of the absolute value, from 0 to 838.
    pub fn hour(&self) -> u16 {
        (self.micros.unsigned_abs() / 3_600_000_000) as u16
    }

    pub fn minute(&self) -> u8 {
        (self.micros.unsigned_abs() / 60_000_000 % 60) as u8
    }

    pub fn second(&self) -> u8 {
        (self.micros.unsigned_abs() / 1_000_000 % 60) as u8
    }

    pub fn microsecond(&self) -> u32 {
        (self.micros.unsigned_abs() % 1_000_000) as u32
    }

    pub fn negated(&self) -> Duration {
        Duration {
            micros: -self.micros,
            ..*self
        }
    }

    pub fn checked_add(&self, other: &Duration) -> Result<Duration> {
        Duration::from_micros(self.micros + other.micros, self.fsp.max(other.fsp))
    }

    pub fn checked_sub(&self, other: &Duration) -> Result<Duration> {
        self.checked_add(&other.negated())
    }

    /// Rounds half away from zero to `fsp` fractional digits, and clamps the result to the TIME range.
    pub fn round_to_fsp(&self, fsp: u8) -> Duration {
        let fsp = fsp.min(MAX_FSP);
        let unit = 10i64.pow(u32::from(MAX_FSP - fsp));
        let half = if self.micros < 0 { -unit / 2 } else { unit / 2 };
        Duration::from_micros_saturating((self.micros + half) / unit * unit, fsp).0
    }

    /// Discards the digits after the first `fsp` fractional digits.
    pub fn truncate_to_fsp(&self, fsp: u8) -> Duration {
        let fsp = fsp.min(MAX_FSP);
        let unit = 10i64.pow(u32::from(MAX_FSP - fsp));
        Duration::from_parts(self.micros / unit * unit, fsp)
    }

    /// Returns the value as a signed number, such as 123456 for 12:34:56. Fractional seconds are dropped.
    pub fn to_number(&self) -> i64 {
        let number =
            i64::from(self.hour()) * 10_000 + i64::from(self.minute()) * 100 + i64::from(self.second());
        if self.is_negative() { -number } else { number }
    }

    /// Returns the value as a decimal, such as 123456.789, with the displayed number of fractional digits.
    pub fn to_decimal(&self) -> Decimal {
        let number = scaled_decimal(self.to_number().abs(), self.microsecond(), self.fsp);
        if self.is_negative() {
            number.negated()
        } else {
            number
        }
    }

    /// Returns whether MySQL reads a string given for a TIME as a datetime. It has at least 12 bytes, and is
    /// either a long run of digits, or a date that a space follows.
    pub fn is_in_moment(text: &[u8]) -> bool {
        let text = text.trim_ascii();
        let digits = |text: &[u8]| text.iter().take_while(|b| b.is_ascii_digit()).count();
        if text.len() < MIN_DATETIME_BYTES {
            return false;
        }
        let date = text.iter().position(|b| *b == b' ').unwrap_or(text.len());
        let (date, time) = text.split_at(date);
        if time.is_empty() {
            return digits(date) >= 12 || digits(date) == 8 && date[8] == b'T';
        }
        let mut parts = date.split(u8::is_ascii_punctuation);
        parts.clone().count() == 3 && parts.all(|part| !part.is_empty() && digits(part) == part.len())
    }

    /// Parses TIME strings such as '-12:34:56.789', '1 10:11:12', '12:34', '123456' and '56'. A datetime such
    /// as '2024-01-02 03:04:05' gives its time of day. The result is rounded to `fsp` digits.
    pub fn parse(text: &[u8], fsp: u8) -> Result<ParsedDuration> {
        let invalid = || Error::Invalid {
            what: "time",
            value: String::from_utf8_lossy(text).into_owned(),
        };
        let trimmed = text.trim_ascii();
        let (negative, body) = match trimmed.first() {
            Some(b'-') => (true, &trimmed[1..]),
            Some(b'+') => (false, &trimmed[1..]),
            _ => (false, trimmed),
        };
        if Duration::is_in_moment(trimmed) {
            let parsed = Time::parse(trimmed, TimeKind::DateTime, MAX_FSP, DateFlags::ZEROS)?;
            return Ok(ParsedDuration {
                // Round after taking the time of day, so that the last half second of a day becomes 24:00:00.
                duration: parsed.time.time_of_day().round_to_fsp(fsp),
                truncated: parsed.truncated,
                overflow: false,
            });
        }
        let mut at = 0;
        let number = |at: &mut usize| -> Option<u64> {
            let start = *at;
            let mut value = 0u64;
            while let Some(digit @ b'0'..=b'9') = body.get(*at) {
                value = value.saturating_mul(10).saturating_add(u64::from(digit - b'0'));
                *at += 1;
            }
            (*at > start).then_some(value)
        };
        let first = number(&mut at);
        if first.is_none() && body.first() != Some(&b'.') {
            return Err(invalid());
        }
        let first = first.unwrap_or(0);
        // MySQL tries a long string as a datetime first. It falls back to a time only after a delimiter, or if
        // the first number is too large for any field of a date.
        let is_delimiter = |byte: &u8| byte.is_ascii_punctuation() || byte.is_ascii_whitespace();
        let ends_undelimited = body.get(at).is_some_and(|byte| !is_delimiter(byte));
        if body.len() >= MIN_DATETIME_BYTES && ends_undelimited && first <= 999_999 {
            return Err(invalid());
        }
        let hours;
        let (mut days, mut minutes, mut seconds) = (0u64, 0u64, 0u64);
        let follows_digit = |at: usize, sep: u8| {
            body.get(at) == Some(&sep) && body.get(at + 1).is_some_and(u8::is_ascii_digit)
        };
        if follows_digit(at, b' ') {
            at += 1;
            days = first;
            hours = number(&mut at).ok_or_else(invalid)?;
            if follows_digit(at, b':') {
                at += 1;
                minutes = number(&mut at).ok_or_else(invalid)?;
                if follows_digit(at, b':') {
                    at += 1;
                    seconds = number(&mut at).ok_or_else(invalid)?;
                }
            }
        } else if follows_digit(at, b':') {
            hours = first;
            at += 1;
            minutes = number(&mut at).ok_or_else(invalid)?;
            if follows_digit(at, b':') {
                at += 1;
                seconds = number(&mut at).ok_or_else(invalid)?;
            }
        } else {
            (hours, minutes, seconds) = (first / 10_000, first / 100 % 100, first % 100);
        }
        if minutes > 59 || seconds > 59 {
            return Err(invalid());
        }
        let mut tenths = 0;
        if body.get(at) == Some(&b'.') {
            at += 1;
            tenths = fraction_tenths(body, &mut at);
        }
        // An exponent means that the text is a floating-point number, not a time.
        let exponent = match body.get(at..) {
            Some([b'e' | b'E', b'+' | b'-', digit, ..] | [b'e' | b'E', digit, ..]) => digit.is_ascii_digit(),
            _ => false,
        };
        if exponent {
            return Err(invalid());
        }
        let truncated = at < body.len();
        let hours = days.saturating_mul(24).saturating_add(hours).min(1_000_000);
        let whole = (hours * 3600 + minutes * 60 + seconds) as i64 * 1_000_000;
        Ok(finish(negative, whole, tenths, fsp, truncated))
    }

    /// Converts a number such as 123456 to 12:34:56. A large number that is a valid datetime gives its time
    /// of day.
    pub fn from_number(number: i64, fsp: u8) -> Result<ParsedDuration> {
        Duration::from_number_and_tenths(number.unsigned_abs(), number < 0, 0, fsp)
    }

    /// Works like [`Duration::from_number`], for a number with fractional seconds.
    pub fn from_decimal(number: &Decimal, fsp: u8) -> Result<ParsedDuration> {
        let negative = number.is_negative();
        let magnitude = number.abs();
        let whole = magnitude.truncate_to(0);
        let tenths = magnitude
            .checked_sub(&whole)?
            .checked_mul(&Decimal::from(10_000_000i64))?
            .truncate_to(0)
            .to_u64()?;
        Duration::from_number_and_tenths(whole.to_u64_saturating().0, negative, tenths as u32, fsp)
    }

    fn from_number_and_tenths(number: u64, negative: bool, tenths: u32, fsp: u8) -> Result<ParsedDuration> {
        if !negative
            && let Ok(number) = i64::try_from(number)
            && let Some(time) = Time::of_long_number(number)
        {
            return Ok(finish(false, time.day_micros(), tenths, fsp, false));
        }
        let (hours, minutes, seconds) = (number / 10_000, number / 100 % 100, number % 100);
        if minutes > 59 || seconds > 59 {
            return Err(Error::Invalid {
                what: "time",
                value: format!("{}{number}", if negative { "-" } else { "" }),
            });
        }
        let whole = (hours.min(1_000_000) * 3600 + minutes * 60 + seconds) as i64 * 1_000_000;
        Ok(finish(negative, whole, tenths, fsp, false))
    }
}

/// Combines the sign, the whole seconds (in microseconds) and the fraction (in tenths of a microsecond), then
/// rounds and clamps the result.
fn finish(negative: bool, whole: i64, tenths: u32, fsp: u8, truncated: bool) -> ParsedDuration {
    let fsp = fsp.min(MAX_FSP);
    let unit = 10i64.pow(u32::from(MAX_FSP + 1 - fsp));
    let rounded = (i64::from(tenths) + unit / 2) / unit * unit / 10;
    let micros = whole + rounded;
    let (duration, overflow) = Duration::from_micros_saturating(if negative { -micros } else { micros }, fsp);
    ParsedDuration {
        duration,
        truncated,
        overflow,
    }
}

impl PartialEq for Duration {
    fn eq(&self, other: &Self) -> bool {
        self.micros == other.micros
    }
}

impl Eq for Duration {}

impl PartialOrd for Duration {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Duration {
    fn cmp(&self, other: &Self) -> Ordering {
        self.micros.cmp(&other.micros)
    }
}

impl Hash for Duration {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.micros.hash(state);
    }
}

impl fmt::Display for Duration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative() { "-" } else { "" };
        write!(
            f,
            "{sign}{:02}:{:02}:{:02}",
            self.hour(),
            self.minute(),
            self.second()
        )?;
        write_fraction(f, self.microsecond(), self.fsp)
    }
}
