//! Date arithmetic: adding intervals, EXTRACT and TIMESTAMPDIFF.

use ilmenite_error::{Error, Result};
use ilmenite_types::{Datum, Duration, FieldType, Time, TimeKind, TypeCode};

use crate::context::EvalContext;
use crate::time_unit::{IntervalSpan, IntervalUnit};
use crate::types::{self, EvalType};
use crate::value;

/// Computes `date + INTERVAL amount unit`, or the subtraction, as a value of type `to`.
pub fn date_arith(
    date: &Datum,
    amount: &Datum,
    (unit, subtract): (IntervalUnit, bool),
    to: &FieldType,
    ctx: &EvalContext,
) -> Result<Datum> {
    if *date == Datum::Null || *amount == Datum::Null {
        return Ok(Datum::Null);
    }
    let overflow = || {
        ctx.lossy(Error::datetime_field_overflow("datetime"))
            .map(|()| Datum::Null)
    };
    if !unit.takes(amount) {
        return overflow();
    }
    let Some(span) = unit.span(amount, ctx)? else {
        return overflow();
    };
    let span = if subtract {
        match (span.months.checked_neg(), span.micros.checked_neg()) {
            (Some(months), Some(micros)) => IntervalSpan { months, micros },
            _ => return overflow(),
        }
    } else {
        span
    };
    if let (Datum::Duration(d), EvalType::Duration) = (date, types::eval_type(to)) {
        let fsp = to.decimal.clamp(0, 6) as u8;
        let sum = d.micros().checked_add(span.micros);
        return Ok(match sum.map(|micros| Duration::from_micros(micros, fsp)) {
            Some(Ok(sum)) => Datum::Duration(sum),
            _ => {
                ctx.lossy(Error::datetime_field_overflow("time"))?;
                Datum::Null
            }
        });
    }
    let from_text = !matches!(date, Datum::Time(_) | Datum::Duration(_));
    let Some(time) = value::to_calendar_date(date, ctx)? else {
        return Ok(Datum::Null);
    };
    // A date-only string plus an interval of whole days gives a date-only result.
    let date_text = from_text && unit.keeps_dates() && is_date_text(date);
    let moved = add(&time, span);
    let Ok(moved) = moved else {
        return overflow();
    };
    if from_text {
        let shown = if date_text {
            moved.with_kind(TimeKind::Date)
        } else {
            let fsp = if moved.microsecond() == 0 { 0 } else { 6 };
            moved.with_kind(TimeKind::DateTime).with_fsp(fsp)
        };
        return Ok(value::of_text(shown.to_string()));
    }
    let kind = if to.tp == TypeCode::Date {
        TimeKind::Date
    } else {
        TimeKind::DateTime
    };
    Ok(Datum::Time(
        moved.with_kind(kind).with_fsp(to.decimal.clamp(0, 6) as u8),
    ))
}

fn add(time: &Time, span: IntervalSpan) -> Result<Time, ilmenite_types::Error> {
    // Promote a DATE to DATETIME before adding microseconds, because a DATE ignores the time of day.
    let exact = time.with_kind(if span.micros == 0 {
        time.kind()
    } else {
        TimeKind::DateTime
    });
    if span.months != 0 {
        exact.add_months(span.months)
    } else {
        exact.add_micros(span.micros)
    }
}

fn is_date_text(value: &Datum) -> bool {
    match value {
        Datum::Bytes(b) => {
            let groups = b
                .split(|c| !c.is_ascii_digit())
                .filter(|g| !g.is_empty())
                .collect::<Vec<_>>();
            groups.len() <= 3 && groups.iter().all(|g| g.len() <= 8)
        }
        Datum::Null | Datum::Time(_) | Datum::Duration(_) | Datum::Json(_) => false,
        number => value::is_number_of_date(number),
    }
}

/// The minimum length of a string that contains both a date and a time of day.
const FULL_TIME_LEN: usize = 12;

/// Implements `EXTRACT(unit FROM from)`.
pub fn extract(from: &Datum, unit: IntervalUnit, ctx: &EvalContext) -> Result<Datum> {
    if *from == Datum::Null {
        return Ok(Datum::Null);
    }
    // For units such as `DAY_HOUR`, the value is read as a TIME unless it includes a date.
    let has_date = match from {
        Datum::Time(_) => true,
        Datum::Duration(_) => false,
        Datum::Bytes(text) if Duration::is_in_moment(text) => true,
        // A TIME string that is long only because of its fractional seconds does not contain a date.
        Datum::Bytes(text) => text.len() >= FULL_TIME_LEN && value::duration_of_constant(from).is_none(),
        Datum::Json(_) => value::to_text(from).len() >= FULL_TIME_LEN,
        number => value::is_number_of_moment(number),
    };
    if unit.is_time_of_day() || (!has_date && !unit.keeps_dates()) {
        let Some(d) = value::to_duration(from, ctx)? else {
            return Ok(Datum::Null);
        };
        return Ok(Datum::Int(extract_duration(&d, unit)));
    }
    let Some(t) = value::to_time(from, ctx)? else {
        return Ok(Datum::Null);
    };
    Ok(Datum::Int(extract_time(&t, unit, ctx)))
}

fn extract_duration(d: &Duration, unit: IntervalUnit) -> i64 {
    let (hour, minute, second) = (i64::from(d.hour()), i64::from(d.minute()), i64::from(d.second()));
    let micros = i64::from(d.microsecond());
    let number = compose(unit, 0, hour, minute, second, micros);
    if d.is_negative() { -number } else { number }
}

fn extract_time(t: &Time, unit: IntervalUnit, ctx: &EvalContext) -> i64 {
    let (year, month, day) = (i64::from(t.year()), i64::from(t.month()), i64::from(t.day()));
    match unit {
        IntervalUnit::Year => year,
        IntervalUnit::YearMonth => year * 100 + month,
        IntervalUnit::Quarter => (month + 2) / 3,
        IntervalUnit::Month => month,
        IntervalUnit::Week => i64::from(t.week(ctx.default_week_format, false).1),
        IntervalUnit::Day => day,
        _ => compose(
            unit,
            day,
            t.hour().into(),
            t.minute().into(),
            t.second().into(),
            t.microsecond().into(),
        ),
    }
}

fn compose(unit: IntervalUnit, day: i64, hour: i64, minute: i64, second: i64, micros: i64) -> i64 {
    let hms = hour * 10_000 + minute * 100 + second;
    match unit {
        IntervalUnit::Microsecond => micros,
        IntervalUnit::Second => second,
        IntervalUnit::Minute => minute,
        IntervalUnit::Hour => hour,
        IntervalUnit::SecondMicrosecond => second * 1_000_000 + micros,
        IntervalUnit::MinuteMicrosecond => (minute * 100 + second) * 1_000_000 + micros,
        IntervalUnit::MinuteSecond => minute * 100 + second,
        IntervalUnit::HourMicrosecond => hms * 1_000_000 + micros,
        IntervalUnit::HourSecond => hms,
        IntervalUnit::HourMinute => hour * 100 + minute,
        IntervalUnit::DayMicrosecond => (day * 1_000_000 + hms) * 1_000_000 + micros,
        IntervalUnit::DaySecond => day * 1_000_000 + hms,
        IntervalUnit::DayMinute => day * 10_000 + hour * 100 + minute,
        IntervalUnit::DayHour => day * 100 + hour,
        IntervalUnit::Day
        | IntervalUnit::Week
        | IntervalUnit::Month
        | IntervalUnit::Quarter
        | IntervalUnit::Year
        | IntervalUnit::YearMonth => day,
    }
}

/// Implements `TIMESTAMPDIFF(unit, a, b)`, the number of whole units from `a` to `b`.
pub fn timestamp_diff(a: &Datum, b: &Datum, unit: IntervalUnit, ctx: &EvalContext) -> Result<Datum> {
    if *a == Datum::Null || *b == Datum::Null {
        return Ok(Datum::Null);
    }
    let Some(a) = value::to_calendar_date(a, ctx)? else {
        return Ok(Datum::Null);
    };
    let Some(b) = value::to_calendar_date(b, ctx)? else {
        return Ok(Datum::Null);
    };
    let (a, b) = (a.with_kind(TimeKind::DateTime), b.with_kind(TimeKind::DateTime));
    let months = |per: i64| b.months_since(&a) / per;
    let exact = |per: i64| b.micros_since(&a).map(|micros| micros / per);
    let difference = match unit {
        IntervalUnit::Year => months(12),
        IntervalUnit::Quarter => months(3),
        IntervalUnit::Month => months(1),
        IntervalUnit::Week => exact(7 * 86_400_000_000)?,
        IntervalUnit::Day => exact(86_400_000_000)?,
        IntervalUnit::Hour => exact(3_600_000_000)?,
        IntervalUnit::Minute => exact(60_000_000)?,
        IntervalUnit::Second => exact(1_000_000)?,
        IntervalUnit::Microsecond => exact(1)?,
        other => return Err(Error::syntax(format!("'{}'", other.name()))),
    };
    Ok(Datum::Int(difference))
}
