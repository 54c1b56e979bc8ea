//! Type inference for arithmetic: operand conversions and result types.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::arith::{ArithOp, NumberKind, is_unsigned, number_kind};
use ilmenite_kernel::mode::SqlMode;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_types::{Datum, Decimal, TypeCode};

use super::{cast, parameter};
use crate::node::{Expr, Op};

/// Builds the node for `l op r`.
pub(crate) fn arith(op: ArithOp, l: Expr, r: Expr, mode: SqlMode, div_increment: u8) -> Result<Expr> {
    let (mut l, mut r) = (numeric_operand(l)?, numeric_operand(r)?);
    parameter::derive_exact(&mut l, &r);
    parameter::derive_exact(&mut r, &l);
    let (l, r) = match op {
        ArithOp::IntDiv => (l, r),
        _ => (l.into_chosen_number(), r.into_chosen_number()),
    };
    let (lk, rk) = (number_kind(&l.ty), number_kind(&r.ty));
    let kind = match (lk, rk) {
        (NumberKind::Real, _) | (_, NumberKind::Real) => NumberKind::Real,
        (NumberKind::Decimal, _) | (_, NumberKind::Decimal) => NumberKind::Decimal,
        _ if op == ArithOp::Div => NumberKind::Decimal,
        _ => NumberKind::Int,
    };
    // DIV is computed in exact arithmetic, even for floating-point operands.
    let kind = match (op, kind) {
        (ArithOp::IntDiv, NumberKind::Real) => NumberKind::Decimal,
        _ => kind,
    };
    let ((lw, ls), (rw, rs)) = (types::digits(&l.ty), types::digits(&r.ty));
    // MySQL gives a decimal user variable a scale of 30. That scale is applied only to a dividend, because in
    // other operations the extra digits would all be zeros.
    let ls = match op == ArithOp::Div && is_of_variable(&l) {
        true => types::MAX_DECIMAL_SCALE,
        false => ls,
    };
    let (l, r) = (as_it_is_now(l, kind), as_it_is_now(r, kind));
    let (lu, ru) = (is_unsigned(&l.ty), is_unsigned(&r.ty));
    let unsigned = match op {
        ArithOp::Mod => lu,
        ArithOp::Sub => (lu || ru) && !mode.has(SqlMode::NO_UNSIGNED_SUBTRACTION),
        _ => lu || ru,
    };
    let ty = match (op, kind) {
        (ArithOp::IntDiv, _) => types::int_signed_or_not(21, unsigned),
        (_, NumberKind::Int) => {
            let flen = match op {
                ArithOp::Mul => lw + rw + 1,
                ArithOp::Mod => lw.max(rw) + 1,
                _ => lw.max(rw) + 2,
            };
            types::int_signed_or_not(flen.min(21), unsigned)
        }
        (_, NumberKind::Real) => {
            let more = if op == ArithOp::Div {
                div_increment.into()
            } else {
                0
            };
            types::double_of(&[&l.ty, &r.ty], more)
        }
        (ArithOp::Add | ArithOp::Sub, NumberKind::Decimal) => {
            let scale = ls.max(rs);
            types::decimal(lw.max(rw) + scale + 1, scale)
        }
        (ArithOp::Mul, NumberKind::Decimal) => types::decimal(lw + ls + rw + rs, ls + rs),
        (ArithOp::Div, NumberKind::Decimal) => {
            let scale = (ls + i32::from(div_increment)).min(types::MAX_DECIMAL_SCALE);
            types::decimal(lw + rs + scale, scale)
        }
        (ArithOp::Mod, NumberKind::Decimal) => {
            let scale = ls.max(rs);
            types::decimal(lw.max(rw) + scale, scale)
        }
    };
    let signed_ints = kind == NumberKind::Int && op != ArithOp::Div && !lu && !ru;
    let both_ints = types::eval_type(&l.ty) == EvalType::Int && types::eval_type(&r.ty) == EvalType::Int;
    let op = if signed_ints && both_ints {
        Op::ArithInt(op)
    } else {
        Op::Arith(op, kind)
    };
    Ok(Expr::new(op, vec![l, r], ty))
}

/// Widens the type of a user variable that the statement assigns to, in decimal or floating-point arithmetic.
/// The variable may outgrow the type that it had when the statement started. For example, a running total may
/// start as the integer 0.
fn as_it_is_now(mut x: Expr, kind: NumberKind) -> Expr {
    if matches!(x.op, Op::UserVariable { assigned: true, .. }) {
        match kind {
            NumberKind::Int => {}
            NumberKind::Decimal => {
                x.ty = types::decimal(types::MAX_DECIMAL_PRECISION, types::MAX_DECIMAL_SCALE)
            }
            NumberKind::Real => x.ty = types::double(),
        }
    }
    x
}

/// Builds the node for `-x`.
pub(crate) fn negate(x: Expr) -> Result<Expr> {
    let x = numeric_operand(x)?;
    if let Some(digits) = x.digits_beyond_decimals()
        && cast::is_rounded_literal(digits)
        && !digits.starts_with(b"-")
    {
        return Ok(cast::long_literal([b"-", digits].concat(), x.ty.clone()));
    }
    // The literal 9223372036854775808 is unsigned, but -9223372036854775808 is a BIGINT.
    if let Op::Const { value, .. } = &x.op {
        match value {
            Datum::UInt(n) if *n <= 1 << 63 => {
                let value = Datum::Int((*n as i64).wrapping_neg());
                return Ok(Expr::constant(value, types::int(x.ty.flen + 1)));
            }
            Datum::UInt(n) => {
                let value = Decimal::from(*n).negated();
                return Ok(Expr::constant(Datum::Decimal(value), types::decimal(20, 0)));
            }
            Datum::Int(n) => {
                let (value, ty) = match n.checked_neg() {
                    Some(value) => (Datum::Int(value), types::int(x.ty.flen + 1)),
                    None => (
                        Datum::Decimal(Decimal::from(n.unsigned_abs())),
                        types::decimal(20, 0),
                    ),
                };
                return Ok(Expr::constant(value, ty));
            }
            Datum::Decimal(d) => {
                let value = Datum::Decimal(d.negated());
                return Ok(Expr::constant(value, x.ty.clone()));
            }
            Datum::Double(d) => return Ok(Expr::constant(Datum::Double(-d), x.ty.clone())),
            _ => {}
        }
    }
    let kind = number_kind(&x.ty);
    let ty = match kind {
        NumberKind::Int => types::int((types::digits(&x.ty).0 + 1).min(21)),
        NumberKind::Decimal => types::decimal(
            types::digits(&x.ty).0 + types::digits(&x.ty).1,
            types::digits(&x.ty).1,
        ),
        NumberKind::Real => types::double_of(&[&x.ty], 0),
    };
    Ok(Expr::new(Op::Negate(kind), vec![x], ty))
}

/// Prepares an operand for numeric context. Fails if the operand is a row.
pub(crate) fn numeric_operand(x: Expr) -> Result<Expr> {
    if matches!(x.op, Op::Row) {
        return Err(Error::operand_columns(1));
    }
    Ok(x.into_number())
}

/// Returns whether `number` is a decimal user variable, or decimal arithmetic on such a variable.
pub(crate) fn is_of_variable(number: &Expr) -> bool {
    match number.op {
        _ if number.ty.tp != TypeCode::NewDecimal => false,
        Op::UserVariable { .. } => true,
        Op::Arith(..) | Op::Negate(_) => number.args.iter().any(is_of_variable),
        _ => false,
    }
}
