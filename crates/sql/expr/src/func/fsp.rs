//! Fractional digits of times.

use ilmenite_types::Datum;

use crate::node::{Expr, Op};
use crate::types::{self, EvalType};
use crate::typing::time::fsp_of_fraction;

/// Fractional digits of a time given as this: a text may have six.
pub(super) fn fsp_of(arg: &Expr) -> i32 {
    let ty = &arg.ty;
    match types::eval_type(ty) {
        EvalType::Int => 0,
        EvalType::String if types::is_null_type(ty) || arg.hex_number().is_some() => 0,
        EvalType::String | EvalType::Json => 6,
        EvalType::Decimal | EvalType::Real => fsp_of_fraction(arg),
        _ => ty.decimal.clamp(0, 6),
    }
}

/// As `fsp_of`, but a constant text has as many as it is written with.
pub(super) fn fsp_of_arg(arg: &Expr) -> i32 {
    match &arg.op {
        Op::Const {
            value: Datum::Bytes(b),
            ..
        } => match b.iter().rposition(|c| *c == b'.') {
            Some(at) => b[at + 1..]
                .iter()
                .take_while(|c| c.is_ascii_digit())
                .count()
                .min(6) as i32,
            None => 0,
        },
        _ => fsp_of(arg),
    }
}
