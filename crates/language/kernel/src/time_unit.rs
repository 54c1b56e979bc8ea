//! Interval units, and the parsing of interval values.

use ilmenite_error::{Error, Result};
use ilmenite_types::{Datum, Decimal};

use crate::context::EvalContext;
use crate::value;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum IntervalUnit {
    Microsecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Quarter,
    Year,
    SecondMicrosecond,
    MinuteMicrosecond,
    MinuteSecond,
    HourMicrosecond,
    HourSecond,
    HourMinute,
    DayMicrosecond,
    DaySecond,
    DayMinute,
    DayHour,
    YearMonth,
}

/// An interval, expressed in calendar months and exact microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IntervalSpan {
    pub(crate) months: i64,
    pub(crate) micros: i64,
}

const SECOND: i64 = 1_000_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

impl IntervalUnit {
    const NAMES: [(&'static str, IntervalUnit); 20] = [
        ("MICROSECOND", IntervalUnit::Microsecond),
        ("SECOND", IntervalUnit::Second),
        ("MINUTE", IntervalUnit::Minute),
        ("HOUR", IntervalUnit::Hour),
        ("DAY", IntervalUnit::Day),
        ("WEEK", IntervalUnit::Week),
        ("MONTH", IntervalUnit::Month),
        ("QUARTER", IntervalUnit::Quarter),
        ("YEAR", IntervalUnit::Year),
        ("SECOND_MICROSECOND", IntervalUnit::SecondMicrosecond),
        ("MINUTE_MICROSECOND", IntervalUnit::MinuteMicrosecond),
        ("MINUTE_SECOND", IntervalUnit::MinuteSecond),
        ("HOUR_MICROSECOND", IntervalUnit::HourMicrosecond),
        ("HOUR_SECOND", IntervalUnit::HourSecond),
        ("HOUR_MINUTE", IntervalUnit::HourMinute),
        ("DAY_MICROSECOND", IntervalUnit::DayMicrosecond),
        ("DAY_SECOND", IntervalUnit::DaySecond),
        ("DAY_MINUTE", IntervalUnit::DayMinute),
        ("DAY_HOUR", IntervalUnit::DayHour),
        ("YEAR_MONTH", IntervalUnit::YearMonth),
    ];

    pub fn name(self) -> &'static str {
        Self::NAMES
            .iter()
            .find(|(_, unit)| *unit == self)
            .map_or("MICROSECOND", |(name, _)| name)
    }

    pub fn from_name(name: &str) -> Result<IntervalUnit> {
        let bare = match name.get(..8) {
            Some(prefix) if prefix.eq_ignore_ascii_case("SQL_TSI_") => &name[8..],
            _ => name,
        };
        Self::NAMES
            .iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(bare))
            .map(|(_, unit)| *unit)
            .ok_or_else(|| Error::syntax(format!("'{name}'")))
    }

    /// Returns whether the unit has a fixed length, meaning that it involves no months or years.
    pub(crate) fn is_exact(self) -> bool {
        !matches!(
            self,
            IntervalUnit::Month | IntervalUnit::Quarter | IntervalUnit::Year | IntervalUnit::YearMonth
        )
    }

    /// Returns whether the unit is a whole number of days, so that adding it to a DATE gives a DATE.
    pub fn keeps_dates(self) -> bool {
        matches!(
            self,
            IntervalUnit::Day
                | IntervalUnit::Week
                | IntervalUnit::Month
                | IntervalUnit::Quarter
                | IntervalUnit::Year
                | IntervalUnit::YearMonth
        )
    }

    /// Returns whether the unit involves only hours and smaller fields.
    pub fn is_time_of_day(self) -> bool {
        use IntervalUnit::*;
        matches!(
            self,
            Microsecond
                | Second
                | Minute
                | Hour
                | SecondMicrosecond
                | MinuteMicrosecond
                | MinuteSecond
                | HourMicrosecond
                | HourSecond
                | HourMinute
        )
    }

    pub fn has_micros(self) -> bool {
        use IntervalUnit::*;
        matches!(
            self,
            Microsecond | SecondMicrosecond | MinuteMicrosecond | HourMicrosecond | DayMicrosecond
        )
    }

    /// Returns the display width, in digits, of the result of EXTRACT with this unit.
    pub fn extract_width(self) -> i32 {
        use IntervalUnit::*;
        match self {
            Year => 4,
            YearMonth | Microsecond | HourSecond => 6,
            Quarter => 2,
            DayHour | HourMinute | MinuteSecond => 5,
            DayMinute => 7,
            DaySecond => 9,
            DayMicrosecond => 15,
            HourMicrosecond => 14,
            MinuteMicrosecond => 11,
            SecondMicrosecond => 9,
            _ => 2,
        }
    }

    /// Returns the size of each of the unit's fields, largest first. Sizes are in microseconds, or in months
    /// for calendar units such as `YEAR_MONTH`.
    fn parts(self) -> &'static [i64] {
        use IntervalUnit::*;
        match self {
            SecondMicrosecond => &[SECOND, 1],
            MinuteMicrosecond => &[MINUTE, SECOND, 1],
            MinuteSecond => &[MINUTE, SECOND],
            HourMicrosecond => &[HOUR, MINUTE, SECOND, 1],
            HourSecond => &[HOUR, MINUTE, SECOND],
            HourMinute => &[HOUR, MINUTE],
            DayMicrosecond => &[DAY, HOUR, MINUTE, SECOND, 1],
            DaySecond => &[DAY, HOUR, MINUTE, SECOND],
            DayMinute => &[DAY, HOUR, MINUTE],
            DayHour => &[DAY, HOUR],
            YearMonth => &[12, 1],
            Microsecond => &[1],
            Second => &[SECOND],
            Minute => &[MINUTE],
            Hour => &[HOUR],
            Day => &[DAY],
            Week => &[7 * DAY],
            Month => &[1],
            Quarter => &[3],
            Year => &[12],
        }
    }

    pub fn is_composite(self) -> bool {
        self.parts().len() > 1
    }

    /// Converts `value` in this unit to an interval. Returns `None` on overflow.
    pub(crate) fn span(self, value: &Datum, ctx: &EvalContext) -> Result<Option<IntervalSpan>> {
        let parts = self.parts();
        let total = if parts.len() > 1 {
            self.composite(&value::to_text(value))
        } else if self == IntervalUnit::Second && !matches!(value, Datum::Int(_) | Datum::UInt(_)) {
            // SECOND is the only simple unit that accepts a fraction.
            let exact = value::to_decimal(value, ctx)?;
            exact
                .checked_mul(&Decimal::from(SECOND))
                .ok()
                .and_then(|micros| micros.to_i64().ok())
        } else {
            let count = value::to_i64(value, ctx)?;
            count.checked_mul(parts[0])
        };
        Ok(total.map(|total| {
            if self.is_exact() {
                IntervalSpan {
                    months: 0,
                    micros: total,
                }
            } else {
                IntervalSpan {
                    months: total,
                    micros: 0,
                }
            }
        }))
    }

    /// Returns whether `value` has no more fields than the unit. For example, `'1:2:3'` is not a valid
    /// `MINUTE_SECOND` interval.
    pub(crate) fn takes(self, value: &Datum) -> bool {
        let parts = self.parts().len();
        parts == 1 || numbers(&value::to_text(value)).nth(parts).is_none()
    }

    /// Parses the value of a composite unit, such as `'1 2:3'`. Any non-digits separate the fields. If there
    /// are too few fields, the largest are taken to be missing.
    fn composite(self, text: &[u8]) -> Option<i64> {
        let parts = self.parts();
        let negative = text.iter().find(|b| !b.is_ascii_whitespace()) == Some(&b'-');
        let groups: Vec<&[u8]> = numbers(text).take(parts.len()).collect();
        let mut total: i64 = 0;
        let given = &parts[parts.len() - groups.len()..];
        for (at, (group, part)) in groups.iter().zip(given).enumerate() {
            let mut number: i64 = 0;
            for digit in group.iter() {
                number = number.checked_mul(10)?.checked_add(i64::from(digit - b'0'))?;
            }
            // The last field of `s.ffffff` is a fraction, so .5 is 500000 microseconds.
            if self.has_micros() && at + 1 == groups.len() && group.len() < 6 {
                number *= 10i64.pow(6 - group.len() as u32);
            }
            total = total.checked_add(number.checked_mul(*part)?)?;
        }
        Some(if negative { -total } else { total })
    }
}

/// Splits a string into its runs of digits.
fn numbers(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|b| !b.is_ascii_digit())
        .filter(|group| !group.is_empty())
}
