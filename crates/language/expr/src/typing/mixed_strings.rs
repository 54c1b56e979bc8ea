//! Converts the parts of a result that mixes text with binary strings. Text is UTF-8 internally, but its bytes are those
//! of its own character set.

use ilmenite_kernel::types::{self, EvalType};
use ilmenite_types::FieldType;

use super::cast::{may_be_invalid_text, to_meet};
use super::control_flow::is_result;
use crate::node::{Expr, Op};

/// Converts a string that becomes part of a result of type `result`, if their bytes differ.
pub fn in_encoding_of(x: Expr, result: &FieldType) -> Expr {
    let is_string = |ty| types::eval_type(ty) == EvalType::String && !types::is_null_type(ty);
    let differs = is_string(&x.ty)
        && is_string(result)
        && x.ty.collation.is_binary() != result.collation.is_binary()
        && !(x.ty.charset().is_kept() && result.charset().is_kept());
    match differs && !(x.may_be_bytes() && may_be_invalid_text(&x, result.charset())) {
        true => to_meet(x, result.collation),
        false => x,
    }
}

/// Applies `in_encoding_of` to the operands that a string result consists of, or is edited by.
pub(crate) fn encode_parts(expr: &mut Expr) {
    let count = expr.args.len();
    for (at, arg) in expr.args.iter_mut().enumerate() {
        let is_part = match expr.op {
            Op::Coalesce => true,
            Op::Case => is_result(at, count),
            Op::Func(def) => match def.name {
                "CONCAT" | "CONCAT_WS" | "GREATEST" | "LEAST" | "REPLACE" | "TRIM" | "LTRIM" | "RTRIM" => {
                    true
                }
                "ELT" | "MAKE_SET" => at > 0,
                "EXPORT_SET" => (1..4).contains(&at),
                "INSERT" => matches!(at, 0 | 3),
                "LPAD" | "RPAD" => at != 1,
                "SUBSTRING_INDEX" => at < 2,
                _ => false,
            },
            _ => false,
        };
        if is_part && arg.ty.collation != expr.ty.collation {
            *arg = in_encoding_of(std::mem::replace(arg, Expr::null()), &expr.ty);
        }
    }
}
