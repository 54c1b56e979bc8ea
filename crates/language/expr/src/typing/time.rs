//! Type inference for date and interval arithmetic.

use ilmenite_kernel::time_unit::IntervalUnit;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_types::TypeCode;

use crate::node::{Coercibility, Expr, Op};

/// Returns the fractional seconds precision of a temporal value computed from a decimal or double. A user
/// variable has no declared scale, so it gets the maximum of 6.
pub(crate) fn fsp_of_fraction(number: &Expr) -> i32 {
    match super::arith::is_of_variable(number) {
        true => 6,
        false => types::fixed_digits(&number.ty).map_or(6, |scale| scale.min(6)),
    }
}

/// Prepares the duration argument of functions such as ADDTIME. A datetime from a literal, parameter or
/// function is cast to its time of day. Any other datetime, such as a column, is left unchanged, and the
/// function then returns NULL.
pub(crate) fn addend(x: Expr) -> Expr {
    let is_given = matches!(
        x.op,
        Op::Const { .. } | Op::Param(_) | Op::Cast { .. } | Op::Func(_) | Op::Coalesce | Op::Aggregate { .. }
    );
    if !(is_given && x.ty.is_time()) {
        return x;
    }
    let ty = types::time(x.ty.decimal.clamp(0, 6));
    super::cast::implicit(x, ty)
}

/// Builds the node for `date + INTERVAL amount unit`, or for the subtraction.
pub(crate) fn date_arith(date: Expr, amount: Expr, unit: IntervalUnit, subtract: bool) -> Expr {
    let date = match super::cast::is_text_parameter(&date) {
        true if unit.keeps_dates() => super::parameter::to_temporal(date, &types::date()),
        true => super::parameter::to_temporal(date, &types::datetime(6)),
        false => date,
    };
    let amount = match unit.is_composite() {
        true => amount,
        false => amount.hex_as_number(),
    };
    let fsp_of_unit = match unit {
        IntervalUnit::Second => match types::eval_type(&amount.ty) {
            EvalType::Decimal | EvalType::Real => fsp_of_fraction(&amount),
            EvalType::Int => 0,
            _ => 6,
        },
        unit if unit.has_micros() => 6,
        _ => 0,
    };
    // With a composite unit such as `HOUR_MINUTE`, the digits before and after a decimal point are separate
    // interval fields. Convert a decimal amount to a string, so that it has exactly the digits that its type
    // displays.
    let amount = match amount.ty.tp == TypeCode::NewDecimal && unit.is_composite() {
        true => super::cast::to_text(amount),
        false => amount,
    };
    let fsp = date.ty.decimal.clamp(0, 6).max(fsp_of_unit);
    let ty = match types::eval_type(&date.ty) {
        EvalType::Time if date.ty.tp == TypeCode::Date && unit.keeps_dates() => types::date(),
        EvalType::Time if date.ty.tp == TypeCode::Date => types::datetime(fsp_of_unit),
        EvalType::Time => types::datetime(fsp),
        EvalType::Duration if unit.is_time_of_day() => types::time(fsp),
        EvalType::Duration => types::datetime(fsp),
        _ => types::ascii(29),
    };
    Expr::new(Op::DateArith { unit, subtract }, vec![date, amount], ty)
        .with_coercibility(Coercibility::Numeric)
}
