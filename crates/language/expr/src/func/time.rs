//! Functions on TIME values, which represent times of day and durations.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::time_format;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_kernel::value;
use ilmenite_types::{Datum, Duration, TimeKind};

use super::args::{arg, int, text};
use super::define::{ResultType, of_connection, pure, t_formatted, t_short_int};
use super::fsp::{fsp_of, fsp_of_arg};
use crate::node::{Args, Coercibility, Expr, FuncDef};
use crate::options::BuildOptions;
use crate::typing::cast::read_date_parameter;
use crate::typing::time::addend;

pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("TIME", 1, 1, t_time_of, time),
    pure("HOUR", 1, 1, t_time_field, hour),
    pure("MINUTE", 1, 1, t_time_field, minute),
    pure("SECOND", 1, 1, t_time_field, second),
    pure("MICROSECOND", 1, 1, t_time_field, microsecond),
    pure("TIME_FORMAT", 2, 2, t_time_format, time_format_fn),
    pure("TIMEDIFF", 2, 2, t_timediff, timediff),
    pure("ADDTIME", 2, 2, t_addtime, addtime),
    pure("SUBTIME", 2, 2, t_addtime, subtime),
    pure("MAKETIME", 3, 3, t_maketime, maketime),
    pure("SEC_TO_TIME", 1, 1, t_sec_to_time, sec_to_time),
    pure("TIME_TO_SEC", 1, 1, t_short_int, time_to_sec),
];

fn t_time_field(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    read_date_parameter(&mut args[0]);
    t_short_int(args, options)
}

fn t_time_format(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    read_date_parameter(&mut args[0]);
    // Add one character for the sign of a negative TIME.
    of_connection(t_formatted(args, options)?.0.flen.saturating_add(1), options)
}

fn t_time_of(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    read_date_parameter(&mut args[0]);
    Ok((types::time(fsp_of_arg(&args[0])), Coercibility::Numeric))
}

fn t_timediff(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    let fsp = args.iter().map(fsp_of_arg).max().unwrap_or(0);
    Ok((types::time(fsp), Coercibility::Numeric))
}

fn t_addtime(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    args[1] = addend(args[1].clone());
    let fsp = args.iter().map(fsp_of_arg).max().unwrap_or(0);
    Ok((
        match types::eval_type(&args[0].ty) {
            EvalType::Time => types::datetime(fsp),
            EvalType::Duration => types::time(fsp),
            _ => types::ascii(29),
        },
        Coercibility::Numeric,
    ))
}

fn t_maketime(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((types::time(fsp_of(&args[2])), Coercibility::Numeric))
}

fn t_sec_to_time(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((types::time(fsp_of(&args[0])), Coercibility::Numeric))
}

fn time(a: &Args<'_>) -> Result<Datum> {
    let time = arg!(a.duration(0));
    Ok(Datum::Duration(value::duration_with_fsp(
        time,
        a.own_fsp(),
        a.ctx,
    )))
}

fn hour(a: &Args<'_>) -> Result<Datum> {
    int(arg!(a.duration(0)).hour().into())
}

fn minute(a: &Args<'_>) -> Result<Datum> {
    int(arg!(a.duration(0)).minute().into())
}

fn second(a: &Args<'_>) -> Result<Datum> {
    int(arg!(a.duration(0)).second().into())
}

fn microsecond(a: &Args<'_>) -> Result<Datum> {
    int(arg!(a.duration(0)).microsecond().into())
}

fn time_format_fn(a: &Args<'_>) -> Result<Datum> {
    let d = arg!(a.duration(0));
    let format = arg!(a.text(1));
    Ok(time_format::format_duration(&d, &format).map_or(Datum::Null, value::of_text))
}

/// Returns the kind of date that `datum` represents, or `None` if it is a duration.
///
/// A string or number is a datetime if it has both a date and a time of day. If `beside_moment` is set,
/// meaning that one of the call's arguments has a date type, every string or number is treated as a date or
/// datetime.
fn moment_kind(datum: &Datum, beside_moment: bool) -> Option<TimeKind> {
    match datum {
        Datum::Time(t) if t.kind() == TimeKind::Date => Some(TimeKind::Date),
        Datum::Time(_) => Some(TimeKind::DateTime),
        Datum::Bytes(text) if Duration::is_in_moment(text) => Some(TimeKind::DateTime),
        Datum::Duration(_) => None,
        number if value::is_number_of_moment(number) => Some(TimeKind::DateTime),
        _ if !beside_moment => None,
        Datum::Bytes(_) => Some(TimeKind::Date),
        number if value::is_number_of_date(number) => Some(TimeKind::Date),
        _ => Some(TimeKind::DateTime),
    }
}

fn timediff(a: &Args<'_>) -> Result<Datum> {
    let (x, y) = (arg!(a.by_name(0)), arg!(a.by_name(1)));
    let has_moment = (0..2).any(|at| a.ty(at).is_time());
    let kind = moment_kind(&x, has_moment);
    if kind != moment_kind(&y, has_moment) {
        for operand in [&x, &y]
            .into_iter()
            .filter(|operand| moment_kind(operand, has_moment).is_none())
        {
            // An operand that is no time either is reported.
            value::to_duration(operand, a.ctx)?;
        }
        return Ok(Datum::Null);
    }
    let micros = if kind.is_some() {
        let (x, y) = (arg!(value::to_time(&x, a.ctx)), arg!(value::to_time(&y, a.ctx)));
        let (x, y) = (x.with_kind(TimeKind::DateTime), y.with_kind(TimeKind::DateTime));
        // The difference is undefined if either date is not a valid calendar date.
        let Ok(micros) = x.micros_since(&y) else {
            return Ok(Datum::Null);
        };
        micros
    } else {
        arg!(value::to_duration(&x, a.ctx)).micros() - arg!(value::to_duration(&y, a.ctx)).micros()
    };
    clamped(a, micros, a.own_fsp()).map(Datum::Duration)
}

fn clamped(a: &Args<'_>, micros: i64, fsp: u8) -> Result<Duration> {
    let (duration, cut) = Duration::from_micros_saturating(micros, fsp);
    if cut {
        a.ctx.lossy(Error::truncated_wrong_value("time", duration))?;
    }
    Ok(duration)
}

/// Evaluates the second argument as a duration. Returns `None` if the argument is a date or datetime.
pub(super) fn added(a: &Args<'_>) -> Result<Option<Duration>> {
    match a.by_name(1)? {
        Some(length) if moment_kind(&length, false).is_none() => value::to_duration(&length, a.ctx),
        _ => Ok(None),
    }
}

fn add_duration(a: &Args<'_>, sign: i64) -> Result<Datum> {
    let x = arg!(a.by_name(0));
    let micros = arg!(added(a)).micros() * sign;
    if moment_kind(&x, false).is_some() {
        let t = arg!(value::to_time(&x, a.ctx)).with_kind(TimeKind::DateTime);
        let Ok(sum) = t.add_micros(micros) else {
            a.ctx.lossy(Error::datetime_field_overflow("datetime"))?;
            return Ok(Datum::Null);
        };
        if types::eval_type(&a.expr.ty) == EvalType::String {
            let fsp = if sum.microsecond() == 0 { 0 } else { 6 };
            return text(sum.with_fsp(fsp).to_string());
        }
        return Ok(Datum::Time(sum.with_fsp(a.own_fsp())));
    }
    let own = arg!(value::to_duration(&x, a.ctx));
    let sum = clamped(a, own.micros() + micros, 6)?;
    if types::eval_type(&a.expr.ty) == EvalType::String {
        let fsp = if sum.microsecond() == 0 { 0 } else { 6 };
        return text(sum.with_fsp(fsp).to_string());
    }
    Ok(Datum::Duration(sum.with_fsp(a.own_fsp())))
}

fn addtime(a: &Args<'_>) -> Result<Datum> {
    add_duration(a, 1)
}

fn subtime(a: &Args<'_>) -> Result<Datum> {
    add_duration(a, -1)
}

fn maketime(a: &Args<'_>) -> Result<Datum> {
    let (hour, minute) = (arg!(a.int(0)), arg!(a.int(1)));
    let seconds = arg!(a.decimal(2));
    let second_micros = value::micros_of_seconds(&seconds, a.ctx)?;
    if !(0..60).contains(&minute) || !(0..60_000_000).contains(&second_micros) {
        return Ok(Datum::Null);
    }
    let magnitude =
        hour.unsigned_abs().min(1000) as i64 * 3_600_000_000 + minute * 60_000_000 + second_micros;
    clamped(a, if hour < 0 { -magnitude } else { magnitude }, a.own_fsp()).map(Datum::Duration)
}

fn sec_to_time(a: &Args<'_>) -> Result<Datum> {
    let seconds = arg!(a.decimal(0));
    let micros = value::micros_of_seconds(&seconds, a.ctx)?;
    let fsp = a.own_fsp();
    let (d, cut) = Duration::from_micros_saturating(micros, 6);
    if cut {
        a.ctx.lossy(Error::truncated_wrong_value("time", seconds))?;
    }
    Ok(Datum::Duration(value::duration_with_fsp(d, fsp, a.ctx)))
}

fn time_to_sec(a: &Args<'_>) -> Result<Datum> {
    int(arg!(a.duration(0)).micros() / 1_000_000)
}
