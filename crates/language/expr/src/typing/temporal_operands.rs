//! Prepares the constants and parameters that are compared with a date or a time.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::cast::CastTarget;
use ilmenite_kernel::compare::is_number;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_kernel::value::{self, TimeConstant};
use ilmenite_types::{Datum, TimeKind, TypeCode};

use super::cast;
use super::compare::{convert, is_column};
use crate::node::{Expr, Op};

/// Prepares one operand of a datetime comparison. A TIME is combined with the current date, and a constant
/// string is parsed at compile time.
pub(super) fn to_moment(side: Expr) -> Expr {
    match (types::eval_type(&side.ty), &side.op) {
        (EvalType::Duration, _) => {
            let ty = types::datetime(side.ty.decimal.max(0));
            cast::implicit(side, ty)
        }
        (EvalType::String, Op::Const { value, .. }) => match value::time_of_constant(value) {
            TimeConstant::Time(time) => Expr::constant(Datum::Time(time), types::datetime(6)),
            TimeConstant::Truncated(time) => {
                cast::node(side, CastTarget::TruncatedTime(time), types::datetime(6), true)
            }
            TimeConstant::AtRunTime | TimeConstant::Invalid => side,
        },
        _ if cast::is_text_parameter(&side) => cast::parameter_to_time(side, TimeKind::DateTime, false),
        _ => cast::members_to_text(side),
    }
}

/// Prepares one operand of a TIME comparison. A constant is parsed at compile time.
pub(super) fn to_duration(side: Expr) -> Expr {
    match side.const_value().and_then(value::duration_of_constant) {
        Some(time) => Expr::constant(Datum::Duration(time), types::time(6)),
        None if cast::is_text_parameter(&side) => cast::implicit(side, types::time(6)),
        None => side,
    }
}

/// Fails with error 1525 if a date is compared with a constant string that is not a valid date. IN, BETWEEN
/// and CASE only warn in that case.
pub(super) fn check_times(sides: &[Expr]) -> Result<()> {
    let [l, r] = sides else { return Ok(()) };
    for (time, text) in [(l, r), (r, l)] {
        if let Some(value @ Datum::Bytes(bytes)) = text.const_value()
            && matches!(value::time_of_constant(value), TimeConstant::Invalid)
        {
            let kind = match time.ty.tp {
                TypeCode::Date => "DATE",
                TypeCode::Timestamp => "TIMESTAMP",
                _ => "DATETIME",
            };
            return Err(Error::wrong_value(kind, String::from_utf8_lossy(bytes)));
        }
    }
    Ok(())
}

/// Lets a parameter that an operator compares with a date column have any day up to 31. MySQL does so, and
/// applications rely on it to find the end of a month.
pub(super) fn allow_any_day(column: &Expr, other: &mut Expr) {
    if column.ty.is_time() && is_column(column) && cast::is_text_parameter(other) {
        convert(other, |parameter| {
            cast::parameter_to_time(parameter, TimeKind::DateTime, true)
        });
    }
}

/// Returns whether `column` is a temporal column and `constant` is a literal that it could not store, other than a
/// date string, which `check_times` rejects. The literal then raises a warning when it is compared, so that a strict
/// write does not select rows by it.
pub(super) fn flag_invalid_time(column: &Expr, constant: &mut Expr) -> bool {
    let (Op::Column { name, .. } | Op::Outer { name, .. }) = &column.op else {
        return false;
    };
    let known = match &constant.op {
        Op::Cast { target, .. } => return matches!(**target, CastTarget::InvalidTime { .. }),
        Op::Const { value, .. } if *value != Datum::Null => value,
        _ => return false,
    };
    let is_no_date = || is_number(known) && matches!(value::time_of_constant(known), TimeConstant::Invalid);
    let (kind, is_reported) = match (column.ty.tp, known) {
        (TypeCode::Duration, _) if value::duration_of_constant(known).is_some() => return false,
        (TypeCode::Duration, Datum::Bytes(text)) => {
            ("time", !text.is_empty() && constant.hex_number().is_none())
        }
        (TypeCode::Duration, _) => ("time", matches!(known, Datum::Int(_) | Datum::UInt(_))),
        (TypeCode::Date, _) if is_no_date() => ("date", true),
        (TypeCode::DateTime | TypeCode::Timestamp, _) if is_no_date() => ("datetime", true),
        _ => return false,
    };
    if is_reported {
        let column = name.rsplit('.').next().unwrap_or(name).into();
        *constant = cast::node(
            constant.clone(),
            CastTarget::InvalidTime { kind, column },
            constant.ty.clone(),
            true,
        );
    }
    true
}
