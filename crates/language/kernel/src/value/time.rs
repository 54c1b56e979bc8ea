//! Converts values to dates and times.

use ilmenite_error::{Error, Result};
use ilmenite_types::{DateFlags, Datum, Decimal, Duration, Time, TimeKind};
use jiff::tz::{Offset, TimeZone};

use super::fraction::{for_parsing, parsed_fsp, time_with_fsp};
use super::json;
use super::number::{to_decimal, to_f64, to_i64};
use super::text::{shown, to_text};
use crate::context::{EvalContext, StatementFacts};
use crate::mode::SqlMode;

/// Returns which zero and invalid dates the SQL mode allows when a value is stored or cast.
pub fn date_flags(mode: SqlMode) -> DateFlags {
    DateFlags {
        zero_date: !mode.has(SqlMode::NO_ZERO_DATE),
        zero_in_date: !mode.has(SqlMode::NO_ZERO_IN_DATE),
        invalid_dates: mode.has(SqlMode::ALLOW_INVALID_DATES),
    }
}

/// Returns which irregular dates are allowed when a value is only read. Zero dates and zero fields are always
/// allowed.
pub fn reading_flags(mode: SqlMode) -> DateFlags {
    DateFlags {
        invalid_dates: mode.has(SqlMode::ALLOW_INVALID_DATES),
        ..DateFlags::ZEROS
    }
}

/// The result of parsing a constant as a datetime at compile time, for comparison with a column.
pub enum TimeConstant {
    Time(Time),
    Invalid,
    /// The constant has a UTC offset, so its value depends on the session time zone, or trailing text, which
    /// raises a warning.
    AtRunTime,
}

pub fn time_of_constant(value: &Datum) -> TimeConstant {
    let flags = DateFlags::ZEROS;
    let parsed = match value {
        Datum::Bytes(b) => match Time::parse(b, TimeKind::DateTime, 6, flags) {
            Ok(parsed) if parsed.offset_seconds.is_some() || parsed.truncated => {
                return TimeConstant::AtRunTime;
            }
            Ok(parsed) => Ok(parsed.time),
            Err(e) => Err(e),
        },
        Datum::Int(n) => Time::from_number(*n, TimeKind::DateTime, 0, flags),
        Datum::UInt(n) => match i64::try_from(*n) {
            Ok(n) => Time::from_number(n, TimeKind::DateTime, 0, flags),
            Err(_) => return TimeConstant::Invalid,
        },
        Datum::Decimal(d) => Time::from_decimal(d, TimeKind::DateTime, 6, flags),
        Datum::Double(d) => {
            Decimal::from_f64(*d).and_then(|d| Time::from_decimal(&d, TimeKind::DateTime, 6, flags))
        }
        Datum::Time(t) => Ok(*t),
        _ => return TimeConstant::Invalid,
    };
    parsed.map_or(TimeConstant::Invalid, TimeConstant::Time)
}

pub fn duration_of_constant(value: &Datum) -> Option<Duration> {
    match value {
        Datum::Bytes(b) => Duration::parse(b, 6)
            .ok()
            .filter(|p| !p.truncated && !p.overflow)
            .map(|p| p.duration),
        Datum::Int(n) => Duration::from_number(*n, 0)
            .ok()
            .filter(|p| !p.overflow)
            .map(|p| p.duration),
        Datum::Duration(d) => Some(*d),
        Datum::Time(t) => Some(t.time_of_day()),
        _ => None,
    }
}

/// Returns whether a number, which may have a fraction, is in the range and the format of a TIME.
pub fn is_duration_number(number: &Datum) -> bool {
    let whole = whole_part(number).and_then(|whole| Duration::from_number(whole, 0).ok());
    whole.is_some_and(|parsed| !parsed.overflow)
}

/// Returns the statement's current date in the session time zone.
pub fn today(ctx: &StatementFacts) -> Result<Time> {
    Ok(Time::from_unix_micros(
        ctx.now_micros,
        &ctx.time_zone,
        TimeKind::Date,
        0,
    )?)
}

/// Converts a datetime with an explicit UTC offset to the context's time zone.
fn from_offset(time: Time, offset_seconds: Option<i32>, ctx: &EvalContext) -> Result<Time> {
    let Some(seconds) = offset_seconds else {
        return Ok(time);
    };
    let offset = Offset::from_seconds(seconds).map_err(Error::unknown_time_zone)?;
    Ok(time.convert_zone(&TimeZone::fixed(offset), &ctx.time_zone)?)
}

/// The target type that MySQL's error message names when a JSON value cannot be cast to a temporal type.
pub(crate) const JSON_TIMES: &str = "DATE/TIME/DATETIME/TIMESTAMP";

fn no_time_in_json(ctx: &EvalContext) -> Error {
    Error::invalid_json_value_for_cast(JSON_TIMES, "json", ctx.row_number())
}

/// Converts a value to a DATE or DATETIME (`kind`) with `fsp` fractional digits. Returns `None` with a
/// warning if the value is invalid.
pub fn to_time_of(
    value: &Datum,
    kind: TimeKind,
    fsp: u8,
    flags: DateFlags,
    ctx: &EvalContext,
) -> Result<Option<Time>> {
    let incorrect = |text: &[u8]| Error::incorrect_time(kind.as_str(), shown(text));
    let (value, digits) = (&*for_parsing(value, ctx), parsed_fsp(fsp, ctx));
    let parsed = match value {
        Datum::Null => return Ok(None),
        Datum::Time(t) => {
            let t = t.with_kind(kind);
            let rounded = if kind == TimeKind::Date {
                Ok(t)
            } else {
                time_with_fsp(t, fsp, ctx)
            };
            rounded.and_then(|t| t.check(flags).map(|()| t))
        }
        Datum::Duration(d) => {
            let day = today(ctx)?.with_kind(TimeKind::DateTime).with_fsp(6);
            day.add_micros(d.micros())
                .map(|t| t.with_fsp(6))
                .and_then(|t| {
                    if kind == TimeKind::Date {
                        Ok(t)
                    } else {
                        time_with_fsp(t, fsp, ctx)
                    }
                })
                .map(|t| t.with_kind(kind))
        }
        Datum::Bytes(b) => {
            // Converting a datetime string to a DATE drops the time of day without a warning.
            match Time::parse(
                b,
                TimeKind::DateTime,
                if kind == TimeKind::Date { 6 } else { digits },
                flags,
            ) {
                Ok(parsed) => {
                    if parsed.truncated {
                        ctx.lossy(Error::truncated_wrong_value(kind.as_str(), shown(b)))?;
                    }
                    let time = from_offset(parsed.time, parsed.offset_seconds, ctx)?;
                    Ok(time.with_kind(kind))
                }
                Err(e) => Err(e),
            }
        }
        Datum::Int(n) => Time::from_number(*n, kind, fsp, flags),
        Datum::UInt(n) => Time::from_number(i64::try_from(*n).unwrap_or(i64::MAX), kind, fsp, flags),
        Datum::Decimal(d) => Time::from_decimal(d, kind, digits, flags),
        Datum::Float(_) | Datum::Double(_) => {
            Time::from_decimal(&to_decimal(value, ctx)?, kind, digits, flags)
        }
        Datum::Json(document) => {
            return match json::as_time(document, false) {
                Some(time) => to_time_of(&time, kind, fsp, flags, ctx),
                None => ctx.lossy(no_time_in_json(ctx)).map(|()| None),
            };
        }
        Datum::Enum(_) | Datum::Set(_) | Datum::Bit(_) => {
            let n = to_i64(value, ctx)?;
            Time::from_number(n, kind, fsp, flags)
        }
    };
    match parsed {
        Ok(time) if digits > fsp => Ok(Some(time.truncate_to_fsp(fsp))),
        Ok(time) => Ok(Some(time)),
        Err(_) => {
            ctx.lossy(incorrect(&to_text(value)))?;
            Ok(None)
        }
    }
}

/// Returns whether a number represents a date without a time of day, such as 20240131.
pub fn is_number_of_date(number: &Datum) -> bool {
    whole_part(number).is_some_and(Time::is_number_of_date)
}

/// Returns whether all digits of a number are fields of a date that `flags` allows, or the number is 0. Many
/// Unix timestamps and other large numbers would be dates with a zero month or day.
pub fn is_date_number(number: &Datum, flags: DateFlags) -> bool {
    let TimeConstant::Time(time) = time_of_constant(number) else {
        return false;
    };
    let has_fraction = match number {
        Datum::Decimal(d) => *d != d.truncate_to(0),
        Datum::Double(d) => d.fract() != 0.0,
        _ => false,
    };
    match time.is_zero() {
        true => !has_fraction,
        false => time.check(flags).is_ok() && !(has_fraction && is_number_of_date(number)),
    }
}

/// Returns whether a number is long enough to be read as a datetime even in TIME context, such as 20240131120000.
pub fn is_number_of_moment(number: &Datum) -> bool {
    whole_part(number).is_some_and(|n| Time::of_long_number(n).is_some())
}

fn whole_part(number: &Datum) -> Option<i64> {
    match number {
        Datum::Int(n) => Some(*n),
        Datum::UInt(n) => i64::try_from(*n).ok(),
        Datum::Decimal(d) => d.truncate_to(0).to_i64().ok(),
        Datum::Float(n) => Some(*n as i64),
        Datum::Double(n) => Some(*n as i64),
        _ => None,
    }
}

/// Converts a value to a DATETIME for reading, which allows zero months and days.
pub fn to_time(value: &Datum, ctx: &EvalContext) -> Result<Option<Time>> {
    if let Datum::Time(t) = value {
        return Ok(Some(*t));
    }
    let mut flags = reading_flags(ctx.sql_mode);
    // The all-zero date string is invalid under `NO_ZERO_DATE`.
    flags.zero_date = !matches!(value, Datum::Bytes(_)) || date_flags(ctx.sql_mode).zero_date;
    to_time_of(value, TimeKind::DateTime, 6, flags, ctx)
}

/// Converts a value to a DATETIME for a calculation that needs a day of the calendar. A zero month or day
/// gives `None`. That is an invalid conversion unless the value already is a date, which a table may hold in
/// any SQL mode.
pub fn to_calendar_date(value: &Datum, ctx: &EvalContext) -> Result<Option<Time>> {
    let time = to_time(value, ctx)?;
    let Some(incomplete) = time.filter(Time::has_zero_in_date) else {
        return Ok(time);
    };
    let error = Error::incorrect_time("datetime", incomplete);
    match value {
        Datum::Time(_) => ctx.warn(error),
        _ => ctx.lossy(error)?,
    }
    Ok(None)
}

/// Converts a value to a TIME. Returns `None` with a warning if the value is invalid.
pub fn to_duration(value: &Datum, ctx: &EvalContext) -> Result<Option<Duration>> {
    let value = &*for_parsing(value, ctx);
    let parsed = match value {
        Datum::Null => return Ok(None),
        Datum::Duration(d) => return Ok(Some(*d)),
        Datum::Time(t) => return Ok(Some(t.time_of_day())),
        // A datetime string with a UTC offset must first be converted to the session time zone.
        Datum::Bytes(b)
            if Duration::is_in_moment(b) && matches!(time_of_constant(value), TimeConstant::AtRunTime) =>
        {
            return Ok(to_time(value, ctx)?.map(|time| time.time_of_day()));
        }
        Datum::Bytes(b) => Duration::parse(b, 6),
        Datum::Int(n) => Duration::from_number(*n, 0),
        Datum::UInt(n) => Duration::from_number(i64::try_from(*n).unwrap_or(i64::MAX), 0),
        Datum::Json(document) => {
            return match json::as_time(document, true) {
                Some(time) => to_duration(&time, ctx),
                None => ctx.lossy(no_time_in_json(ctx)).map(|()| None),
            };
        }
        other => Duration::from_decimal(&to_decimal(other, ctx)?, 6),
    };
    let warning = || Error::truncated_wrong_value("time", shown(&to_text(value)));
    match parsed {
        Ok(parsed) => {
            if parsed.truncated || parsed.overflow {
                ctx.lossy(warning())?;
            }
            // On overflow, a string is clamped to the TIME range, whereas a number gives NULL.
            let is_none = parsed.overflow && !matches!(value, Datum::Bytes(_));
            Ok((!is_none).then_some(parsed.duration))
        }
        Err(_) => {
            ctx.lossy(warning())?;
            Ok(None)
        }
    }
}

/// Parses the string result of date or time arithmetic back into a DATE, DATETIME or TIME.
pub fn moment_of_text(text: &Datum) -> Option<Datum> {
    let Datum::Bytes(bytes) = text else {
        return None;
    };
    let has_clock = bytes.contains(&b':');
    // A `-` distinguishes a date from a TIME. Ignore the first byte, because a TIME may start with a minus
    // sign.
    if !bytes.iter().skip(1).any(|byte| *byte == b'-') {
        let parsed = Duration::parse(bytes, 6).ok().filter(|_| has_clock)?;
        return Some(Datum::Duration(parsed.duration));
    }
    let kind = match has_clock {
        true => TimeKind::DateTime,
        false => TimeKind::Date,
    };
    let parsed = Time::parse(bytes, kind, 6, DateFlags::ZEROS).ok()?;
    Some(Datum::Time(parsed.time))
}

/// Returns the numeric value of a temporal result that is represented as a string. For example, '2024-01-31'
/// gives 20240131.
pub fn number_of_moment(text: &Datum, ctx: &EvalContext) -> Result<f64> {
    moment_of_text(text).map_or(Ok(0.0), |moment| to_f64(&moment, ctx))
}
