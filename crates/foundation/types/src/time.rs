//! Implements the temporal types DATE, DATETIME, TIMESTAMP and TIME.

mod arith;
mod calendar;
mod duration;
mod parse;
mod portable_zone;
mod zone;

pub use portable_zone::portable_zone_name;
pub use zone::{is_utc, is_utc_name, offset_seconds, time_zone};

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

pub use calendar::{date_of_day_number, day_number, days_in_month};
pub use duration::{Duration, ParsedDuration};
pub use parse::ParsedTime;

use crate::{Decimal, Error, Result};

/// The maximum fractional seconds precision, in digits.
pub const MAX_FSP: u8 = 6;

/// The SQL type of a `Time` value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TimeKind {
    Date,
    DateTime,
    Timestamp,
}

impl TimeKind {
    /// Returns the type's name, as used in SQL and in error messages.
    pub fn as_str(self) -> &'static str {
        match self {
            TimeKind::Date => "date",
            TimeKind::DateTime => "datetime",
            TimeKind::Timestamp => "timestamp",
        }
    }
}

/// The `sql_mode` settings that determine which zero or invalid dates are accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DateFlags {
    /// Whether '0000-00-00' is accepted. NO_ZERO_DATE disables this in strict mode.
    pub zero_date: bool,
    /// Whether a zero month or day is accepted in an otherwise nonzero date. NO_ZERO_IN_DATE disables this in
    /// strict mode.
    pub zero_in_date: bool,
    /// Whether days up to 31 are accepted in any month (ALLOW_INVALID_DATES).
    pub invalid_dates: bool,
}

impl DateFlags {
    /// Accepts only valid calendar dates, like MySQL's default SQL mode.
    pub const STRICT: DateFlags = DateFlags {
        zero_date: false,
        zero_in_date: false,
        invalid_dates: false,
    };
    /// Also accepts zero dates and zero months or days. Used for an empty SQL mode and for values read from
    /// storage.
    pub const ZEROS: DateFlags = DateFlags {
        zero_date: true,
        zero_in_date: true,
        invalid_dates: false,
    };
    /// Accepts every date that some SQL mode accepts. Used for a stored column default, which was validated
    /// under the mode of the session that defined it.
    pub const ANY: DateFlags = DateFlags {
        invalid_dates: true,
        ..DateFlags::ZEROS
    };
}

/// A DATE, DATETIME or TIMESTAMP, held as calendar fields in TiDB's packed format. Zero dates and zero months
/// or days are representable.
///
/// Equality, ordering and hashing use only the calendar fields, and ignore the type and the fractional
/// precision.
#[derive(Debug, Clone, Copy)]
pub struct Time {
    /// The packed fields: `(((year * 13 + month) << 5 | day) << 17 | hour << 12 | minute << 6 | second) << 24 |
    /// microsecond`.
    packed: u64,
    kind: TimeKind,
    /// The number of fractional digits, from 0 to 6.
    fsp: u8,
    /// Whether this is the second occurrence of an ambiguous local time, after clocks were set back.
    is_repeated: bool,
}

impl Time {
    /// Returns the zero value, '0000-00-00 00:00:00'.
    pub fn zero(kind: TimeKind, fsp: u8) -> Time {
        Time {
            packed: 0,
            kind,
            fsp: fsp.min(MAX_FSP),
            is_repeated: false,
        }
    }

    /// Creates a DATE. The fields must be in range, and `flags` determines whether zero or invalid dates are
    /// accepted.
    pub fn from_date(year: u16, month: u8, day: u8, flags: DateFlags) -> Result<Time> {
        Time::from_fields(
            TimeKind::Date,
            [year, month.into(), day.into(), 0, 0, 0],
            0,
            0,
            flags,
        )
    }

    /// Creates a value from `[year, month, day, hour, minute, second]` and microseconds. Digits beyond `fsp`
    /// are kept, not rounded. For a DATE, the time of day is dropped.
    pub fn from_fields(
        kind: TimeKind,
        fields: [u16; 6],
        micros: u32,
        fsp: u8,
        flags: DateFlags,
    ) -> Result<Time> {
        let [year, month, day, hour, minute, second] = fields;
        let invalid = || Error::Invalid {
            what: kind.as_str(),
            value: format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}"),
        };
        if year > 9999
            || month > 12
            || day > 31
            || hour > 23
            || minute > 59
            || second > 59
            || micros > 999_999
        {
            return Err(invalid());
        }
        let mut packed = (u64::from(year) * 13 + u64::from(month)) << 5 | u64::from(day);
        packed <<= 41;
        if kind != TimeKind::Date {
            let hms = u64::from(hour) << 12 | u64::from(minute) << 6 | u64::from(second);
            packed |= hms << 24 | u64::from(micros);
        }
        let time = Time {
            packed,
            kind,
            fsp: fsp.min(MAX_FSP),
            is_repeated: false,
        };
        time.check(flags).map_err(|_| invalid())?;
        Ok(time)
    }

    /// Decodes the stored packed format, and fails with `Corrupt` if a field is out of range. Zero and
    /// invalid dates are accepted, because a permissive SQL mode may have stored them.
    pub fn from_packed(packed: u64, kind: TimeKind, fsp: u8) -> Result<Time> {
        if !Time::is_packed(packed) {
            return Err(Error::Corrupt {
                what: "time",
                detail: format!("the packed value {packed:#x} has a field that is out of range"),
            });
        }
        Ok(Time::of_packed(packed, kind, fsp.min(MAX_FSP)))
    }

    /// Returns whether all fields of a packed value are in range.
    #[inline]
    pub fn is_packed(packed: u64) -> bool {
        let time = Time::of_packed(packed, TimeKind::DateTime, 0);
        packed >> 46 <= 9999 * 13 + 12
            && time.hour() < 24
            && time.minute() < 60
            && time.second() < 60
            && time.microsecond() < 1_000_000
    }

    /// Returns the packed format, which is used for storage and sorts chronologically.
    pub fn to_packed(&self) -> u64 {
        self.packed
    }

    /// Creates a value from the result of `to_packed`, without validation.
    #[inline]
    pub(crate) fn of_packed(packed: u64, kind: TimeKind, fsp: u8) -> Time {
        Time {
            packed,
            kind,
            fsp,
            is_repeated: false,
        }
    }

    /// Fails with `Invalid` if `flags` does not allow this date.
    pub fn check(&self, flags: DateFlags) -> Result<()> {
        let (year, month, day) = (self.year(), self.month(), self.day());
        let good = if self.packed >> 41 == 0 {
            flags.zero_date
        } else if month == 0 || day == 0 {
            flags.zero_in_date
        } else {
            flags.invalid_dates || day <= days_in_month(year, month)
        };
        if good {
            return Ok(());
        }
        Err(Error::Invalid {
            what: self.kind.as_str(),
            value: self.to_string(),
        })
    }

    pub fn kind(&self) -> TimeKind {
        self.kind
    }

    /// Returns the number of fractional digits that are displayed.
    pub fn fsp(&self) -> u8 {
        self.fsp
    }

    pub fn year(&self) -> u16 {
        ((self.packed >> 46) / 13) as u16
    }

    pub fn month(&self) -> u8 {
        ((self.packed >> 46) % 13) as u8
    }

    pub fn day(&self) -> u8 {
        (self.packed >> 41) as u8 & 31
    }

    pub fn hour(&self) -> u8 {
        (self.packed >> 36) as u8 & 31
    }

    pub fn minute(&self) -> u8 {
        (self.packed >> 30) as u8 & 63
    }

    pub fn second(&self) -> u8 {
        (self.packed >> 24) as u8 & 63
    }

    pub fn microsecond(&self) -> u32 {
        self.packed as u32 & 0xff_ffff
    }

    /// Returns whether this is the zero value, '0000-00-00 00:00:00'.
    pub fn is_zero(&self) -> bool {
        self.packed == 0
    }

    /// Returns whether the month or day is zero, so that this is not a calendar date.
    pub fn has_zero_in_date(&self) -> bool {
        self.month() == 0 || self.day() == 0
    }

    /// Returns the same fields as another type. Converting to DATE drops the time of day.
    pub fn with_kind(&self, kind: TimeKind) -> Time {
        let mut out = *self;
        out.kind = kind;
        if kind == TimeKind::Date {
            out.packed = out.packed >> 41 << 41;
            out.fsp = 0;
        }
        out
    }

    /// Changes the number of displayed fractional digits without rounding the value. See also
    /// [`Time::round_to_fsp`].
    pub fn with_fsp(&self, fsp: u8) -> Time {
        Time {
            fsp: fsp.min(MAX_FSP),
            ..*self
        }
    }

    /// Returns the time of day as a TIME value.
    pub fn time_of_day(&self) -> Duration {
        Duration::from_parts(self.day_micros(), self.fsp)
    }

    /// Returns the number of microseconds since midnight.
    pub(crate) fn day_micros(&self) -> i64 {
        let seconds =
            i64::from(self.hour()) * 3600 + i64::from(self.minute()) * 60 + i64::from(self.second());
        seconds * 1_000_000 + i64::from(self.microsecond())
    }

    /// Returns the value as a number, such as 20240102 for a DATE and 20240102030405 otherwise. Fractional
    /// seconds are dropped.
    pub fn to_number(&self) -> i64 {
        let date = i64::from(self.year()) * 10_000 + i64::from(self.month()) * 100 + i64::from(self.day());
        if self.kind == TimeKind::Date {
            return date;
        }
        let time =
            i64::from(self.hour()) * 10_000 + i64::from(self.minute()) * 100 + i64::from(self.second());
        date * 1_000_000 + time
    }

    /// Returns the value as a decimal, such as 20240102030405.678, with the displayed number of fractional
    /// digits.
    pub fn to_decimal(&self) -> Decimal {
        scaled_decimal(self.to_number(), self.microsecond(), self.fsp)
    }
}

/// Returns the decimal `whole`.`micros` with `fsp` fractional digits. `whole` must not be negative, so the
/// caller applies the sign.
fn scaled_decimal(whole: i64, micros: u32, fsp: u8) -> Decimal {
    let shown = i128::from(micros / 10u32.pow(u32::from(MAX_FSP - fsp)));
    let unscaled = i128::from(whole) * 10i128.pow(u32::from(fsp)) + shown;
    Decimal::try_from((unscaled, fsp)).unwrap_or(Decimal::ZERO)
}

impl PartialEq for Time {
    fn eq(&self, other: &Self) -> bool {
        self.packed == other.packed
    }
}

impl Eq for Time {}

impl PartialOrd for Time {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Time {
    fn cmp(&self, other: &Self) -> Ordering {
        self.packed.cmp(&other.packed)
    }
}

impl Hash for Time {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.packed.hash(state);
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Padded integers are slow to format, and a dump has a time in most rows.
        let mut text = *b"0000-00-00 00:00:00.000000";
        let parts = [
            (0..4, u32::from(self.year())),
            (5..7, self.month().into()),
            (8..10, self.day().into()),
            (11..13, self.hour().into()),
            (14..16, self.minute().into()),
            (17..19, self.second().into()),
            (20..26, self.microsecond()),
        ];
        for (place, mut number) in parts {
            for digit in text[place].iter_mut().rev() {
                (*digit, number) = (b'0' + (number % 10) as u8, number / 10);
            }
        }
        let len = match (self.kind, usize::from(self.fsp)) {
            (TimeKind::Date, _) => 10,
            (_, 0) => 19,
            (_, fsp) => 20 + fsp,
        };
        f.write_str(str::from_utf8(&text[..len]).map_err(|_| fmt::Error)?)
    }
}

fn write_fraction(f: &mut fmt::Formatter<'_>, micros: u32, fsp: u8) -> fmt::Result {
    if fsp == 0 {
        return Ok(());
    }
    let shown = micros / 10u32.pow(u32::from(MAX_FSP - fsp));
    write!(f, ".{:0width$}", shown, width = usize::from(fsp))
}

#[cfg(test)]
mod tests;
