//! Implements date arithmetic: intervals, differences, rounding, and calendar functions such as WEEK.

use super::calendar::{date_of_day_number, day_number, days_in_month, is_leap};
use super::{DateFlags, MAX_FSP, Time, TimeKind};
use crate::{Error, Result};

pub(super) const MICROS_PER_DAY: i64 = 86_400_000_000;

impl Time {
    /// Returns the number of days since year 0, like TO_DAYS.
    pub fn day_number(&self) -> i64 {
        day_number(self.year(), self.month(), self.day())
    }

    /// Returns the day of the week, from 0 for Monday to 6 for Sunday.
    pub fn weekday(&self) -> u8 {
        (self.day_number() + 5).rem_euclid(7) as u8
    }

    /// Returns the day of the year, from 1 to 366.
    pub fn day_of_year(&self) -> u16 {
        (self.day_number() - day_number(self.year(), 1, 1) + 1).max(0) as u16
    }

    /// Implements WEEK and YEARWEEK for MySQL's modes 0 to 7. Returns the year that the week belongs to, and
    /// the week number.
    ///
    /// In modes 0, 1, 4 and 5, the days before a year's first week are in week 0. If `year_week` is set, they
    /// are in the previous year's last week instead.
    pub fn week(&self, mode: u8, year_week: bool) -> (u16, u8) {
        let monday_first = mode & 1 != 0;
        let by_year = mode & 2 != 0 || year_week;
        // Week 1 is either the first full week (`true`) or the first week with four days in the year. Mode
        // bit 4 selects the full week if weeks start on Monday, and the four-day rule if they start on
        // Sunday.
        let first_weekday = (mode & 4 != 0) == monday_first;
        let start_of = |year: u16| {
            let first = day_number(year, 1, 1);
            let weekday = (first + if monday_first { 5 } else { 6 }).rem_euclid(7);
            (first, weekday)
        };
        let mut year = self.year();
        let number = self.day_number();
        let (mut first, mut weekday) = start_of(year);
        let mut by_year = by_year;
        let skips = |weekday: i64| (first_weekday && weekday != 0) || (!first_weekday && weekday >= 4);
        if self.month() == 1 && i64::from(self.day()) <= 7 - weekday {
            if !by_year && skips(weekday) {
                return (year, 0);
            }
            if skips(weekday) && year > 0 {
                by_year = true;
                year -= 1;
                (first, weekday) = start_of(year);
            }
        }
        let days = if skips(weekday) {
            number - (first + 7 - weekday)
        } else {
            number - (first - weekday)
        };
        if by_year && days >= 52 * 7 {
            let length = if is_leap(year) { 366 } else { 365 };
            let next_weekday = (weekday + length) % 7;
            if !skips(next_weekday) {
                return (year + 1, 1);
            }
        }
        (year, (days.max(0) / 7 + 1) as u8)
    }

    /// Adds a signed number of microseconds. A DATE that gains a time of day becomes a DATETIME.
    ///
    /// Fails with `OutOfRange`, which SQL reports as NULL, if the date has a zero month or day or the result
    /// is outside the years 0 to 9999.
    pub fn add_micros(&self, micros: i64) -> Result<Time> {
        let total = i128::from(self.linear_micros()?) + i128::from(micros);
        let out = self.from_linear(total)?;
        Ok(match self.kind() {
            TimeKind::Date if out.day_micros() != 0 => {
                let fsp = if out.microsecond() == 0 { 0 } else { MAX_FSP };
                out.with_fsp(fsp)
            }
            TimeKind::Date => out.with_kind(TimeKind::Date),
            kind => out.with_kind(kind),
        })
    }

    /// Adds a signed number of days.
    pub fn add_days(&self, days: i64) -> Result<Time> {
        let total = i128::from(self.linear_micros()?) + i128::from(days) * i128::from(MICROS_PER_DAY);
        Ok(self.from_linear(total)?.with_kind(self.kind()))
    }

    /// Adds a signed number of months. The day is clamped to the last day of the resulting month.
    pub fn add_months(&self, months: i64) -> Result<Time> {
        if self.has_zero_in_date() {
            return Err(self.out_of_range());
        }
        let total = i64::from(self.year()) * 12 + i64::from(self.month()) - 1;
        let total = total.checked_add(months).ok_or_else(|| self.out_of_range())?;
        if !(0..120_000).contains(&total) {
            return Err(self.out_of_range());
        }
        let (year, month) = ((total / 12) as u16, (total % 12 + 1) as u8);
        let day = self.day().min(days_in_month(year, month));
        self.with_date(year, month, day)
    }

    /// Returns `self` - `other` in microseconds, ignoring time zones. Fails with `OutOfRange` if either has a
    /// zero month or day.
    pub fn micros_since(&self, other: &Time) -> Result<i64> {
        Ok(self.linear_micros()? - other.linear_micros()?)
    }

    /// Returns the number of whole months from `other` to `self`, like TIMESTAMPDIFF(MONTH, other, self). It
    /// is negative if `self` is earlier.
    pub fn months_since(&self, other: &Time) -> i64 {
        let rank = |t: &Time| i64::from(t.year()) * 12 + i64::from(t.month());
        let rest = |t: &Time| t.to_packed() & ((1 << 46) - 1);
        let months = rank(self) - rank(other);
        if months > 0 && rest(self) < rest(other) {
            months - 1
        } else if months < 0 && rest(self) > rest(other) {
            months + 1
        } else {
            months
        }
    }

    /// Returns the last day of the value's month, like LAST_DAY.
    pub fn last_day_of_month(&self) -> Result<Time> {
        if self.month() == 0 {
            return Err(self.out_of_range());
        }
        let day = days_in_month(self.year(), self.month());
        Ok(self
            .with_date(self.year(), self.month(), day)?
            .with_kind(TimeKind::Date))
    }

    /// Rounds half up to `fsp` fractional digits. The carry may propagate up to the year.
    ///
    /// Fails with `OutOfRange` if the result is after the year 9999, or if a date with a zero month or day
    /// would carry past midnight.
    pub fn round_to_fsp(&self, fsp: u8) -> Result<Time> {
        let fsp = fsp.min(MAX_FSP);
        let unit = 10i64.pow(u32::from(MAX_FSP - fsp));
        let micros = i64::from(self.microsecond());
        let rounded = (micros + unit / 2) / unit * unit;
        if rounded < 1_000_000 {
            return Ok(self.with_micros(rounded as u32).with_fsp(fsp));
        }
        let base = self.with_micros(0).with_fsp(fsp);
        if base.day_micros() + 1_000_000 < MICROS_PER_DAY {
            // Rounding up by a second does not pass midnight, so the date is unchanged and need not be valid.
            return Ok(base.with_day_micros(base.day_micros() + 1_000_000));
        }
        base.add_micros(1_000_000)
    }

    /// Truncates to `fsp` fractional digits.
    pub fn truncate_to_fsp(&self, fsp: u8) -> Time {
        let fsp = fsp.min(MAX_FSP);
        let unit = 10u32.pow(u32::from(MAX_FSP - fsp));
        self.with_micros(self.microsecond() / unit * unit).with_fsp(fsp)
    }

    fn with_micros(&self, micros: u32) -> Time {
        Time {
            packed: self.packed & !0xff_ffff | u64::from(micros),
            ..*self
        }
    }

    fn with_day_micros(&self, micros: i64) -> Time {
        let seconds = (micros / 1_000_000) as u64;
        let hms = ((seconds / 3600) << 12) | ((seconds / 60 % 60) << 6) | (seconds % 60);
        Time {
            packed: self.packed >> 41 << 41 | hms << 24 | (micros % 1_000_000) as u64,
            ..*self
        }
    }

    fn with_date(&self, year: u16, month: u8, day: u8) -> Result<Time> {
        let date = Time::from_date(year, month, day, DateFlags::ZEROS)?;
        Ok(Time {
            packed: date.packed | self.packed & ((1 << 41) - 1),
            ..*self
        })
    }

    /// Returns the number of microseconds since day number 0.
    pub(super) fn linear_micros(&self) -> Result<i64> {
        if self.has_zero_in_date() {
            return Err(self.out_of_range());
        }
        Ok(self.day_number() * MICROS_PER_DAY + self.day_micros())
    }

    #[allow(clippy::wrong_self_convention)] // This constructor takes `self` because the result inherits its fractional seconds precision.
    fn from_linear(&self, micros: i128) -> Result<Time> {
        let day = micros.div_euclid(i128::from(MICROS_PER_DAY));
        let rest = micros.rem_euclid(i128::from(MICROS_PER_DAY)) as i64;
        let (year, month, day) = i64::try_from(day)
            .ok()
            .and_then(date_of_day_number)
            .ok_or_else(|| self.out_of_range())?;
        let shown = if rest % 1_000_000 == 0 {
            self.fsp
        } else {
            self.fsp.max(needed_fsp(rest))
        };
        let date = Time::from_date(year, month, day, DateFlags::ZEROS)?.with_kind(TimeKind::DateTime);
        Ok(date.with_day_micros(rest).with_fsp(shown))
    }

    fn out_of_range(&self) -> Error {
        Error::OutOfRange {
            what: "datetime",
            value: self.to_string(),
        }
    }
}

/// Returns the fractional seconds precision needed to represent `micros`: 6 if it is not a whole number of
/// seconds, otherwise 0.
fn needed_fsp(micros: i64) -> u8 {
    if micros % 1_000_000 == 0 { 0 } else { MAX_FSP }
}
