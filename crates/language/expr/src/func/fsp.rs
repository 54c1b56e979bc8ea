//! Infers the fractional seconds precision (fsp) of temporal function arguments.

use ilmenite_kernel::types::{self, EvalType};
use ilmenite_types::Datum;

use crate::node::{Expr, Op};
use crate::typing::time::fsp_of_fraction;

/// Returns the fractional seconds precision of `arg` when it is used as a temporal value. A string is assumed
/// to have six digits.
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

/// Works like `fsp_of`, but a constant string has the precision with which it is written.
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
