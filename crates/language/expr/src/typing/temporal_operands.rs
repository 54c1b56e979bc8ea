//! Prepares the constants and parameters that are compared with a date or a time.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::cast::CastTarget;
use ilmenite_kernel::compare::is_number;
use ilmenite_kernel::mode::SqlMode;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_kernel::value::{self, TimeConstant};
use ilmenite_types::{Datum, TimeKind, TypeCode};

use super::cast;
use super::compare::{convert, is_column};
use crate::node::{Expr, Op};
use crate::options::ExprUse;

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

/// Fails if a date is compared with a constant string that is not a valid date. IN lists, BETWEEN and CASE
/// only warn in that case.
pub(crate) fn check_times(l: &Expr, r: &Expr, usage: ExprUse) -> Result<()> {
    if let (Op::Row, Op::Row) = (&l.op, &r.op) {
        let mut pairs = l
            .args
            .iter()
            .zip(&r.args)
            .filter(|_| usage != ExprUse::Definition);
        return pairs.try_for_each(|(l, r)| check_times(l, r, usage));
    }
    for (time, text) in [(l, r), (r, l)] {
        if let Some(value @ Datum::Bytes(bytes)) = text.const_value()
            && types::eval_type(&time.ty) == EvalType::Time
            && text.ty.fixed_binary().is_none()
            && matches!(value::time_of_constant(value), TimeConstant::Invalid)
        {
            let kind = match time.ty.tp {
                TypeCode::Date => "DATE",
                TypeCode::Timestamp => "TIMESTAMP",
                _ => "DATETIME",
            };
            let text = String::from_utf8_lossy(bytes);
            return Err(match usage {
                ExprUse::StrictWrite => Error::incorrect_time(kind.to_lowercase(), text),
                ExprUse::Query | ExprUse::Definition => Error::wrong_value(kind, text),
            });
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

/// Makes a literal that the temporal `column` could not store raise a warning when it is compared, so that a
/// strict write does not select rows by it. `check_times` rejects such a string for a date. Returns whether
/// the literal cannot be converted to the column's type at all.
pub(crate) fn flag_invalid_time(column: &Expr, constant: &mut Expr) -> bool {
    let (Op::Column { name, .. } | Op::Outer { name, .. }) = &column.op else {
        return false;
    };
    let is_flagged =
        matches!(&constant.op, Op::Cast { target, .. } if matches!(**target, CastTarget::InvalidTime { .. }));
    let literal = if is_flagged { &constant.args[0] } else { &*constant };
    let Some(known) = literal.const_value().filter(|known| **known != Datum::Null) else {
        return false;
    };
    let date_kind = match column.ty.tp {
        TypeCode::Date => "date",
        _ => "datetime",
    };
    let is_doubtful = || !value::is_date_number(known, value::date_flags(SqlMode::default()));
    let is_no_date = || matches!(value::time_of_constant(known), TimeConstant::Invalid);
    let (kind, is_reported, is_invalid) = match (column.ty.tp, known) {
        (TypeCode::Duration, _) if value::duration_of_constant(known).is_some() => return false,
        (TypeCode::Duration, Datum::Bytes(text)) => {
            ("time", !text.is_empty() && literal.hex_number().is_none(), true)
        }
        (TypeCode::Duration, _) => (
            "time",
            is_number(known) && !value::is_duration_number(known),
            true,
        ),
        _ if !column.ty.is_time() => return false,
        _ if is_number(known) => (date_kind, is_doubtful(), is_no_date()),
        // Many drivers send a number as a string.
        (_, Datum::Bytes(text)) if text.iter().all(u8::is_ascii_digit) => {
            (date_kind, is_doubtful() && !is_no_date(), false)
        }
        _ => return false,
    };
    if is_reported && !is_flagged {
        let column = name.rsplit('.').next().unwrap_or(name).into();
        *constant = cast::node(
            constant.clone(),
            CastTarget::InvalidTime { kind, column },
            constant.ty.clone(),
            true,
        );
    }
    is_invalid
}
