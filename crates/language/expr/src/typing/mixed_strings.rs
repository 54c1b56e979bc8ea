//! Converts the parts of a result that mixes text with binary strings. Text is UTF-8 internally, but its bytes are those
//! of its own character set.

use ilmenite_kernel::types::{self, EvalType};
use ilmenite_types::FieldType;

use super::cast::{may_be_invalid_text, to_meet};
use super::control_flow::is_result;
use crate::node::{Expr, Op};

/// Returns whether a string has other bytes when it becomes part of a result of type `result`.
fn needs_conversion(x: &Expr, result: &FieldType) -> bool {
    let is_string = |ty| types::eval_type(ty) == EvalType::String && !types::is_null_type(ty);
    is_string(&x.ty)
        && is_string(result)
        && x.ty.collation.is_binary() != result.collation.is_binary()
        && !(x.ty.charset().is_kept() && result.charset().is_kept())
        && !(x.may_be_bytes() && may_be_invalid_text(x, result.charset()))
}

/// Converts a string that becomes part of a result of type `result`, if their bytes differ.
pub fn in_encoding_of(x: Expr, result: &FieldType) -> Expr {
    match needs_conversion(&x, result) {
        true => to_meet(x, result.collation),
        false => x,
    }
}

/// Returns whether a string result consists of the operand at position `at`, or is edited by it.
fn is_part(expr: &Expr, at: usize) -> bool {
    match expr.op {
        Op::Coalesce => true,
        Op::Case => is_result(at, expr.args.len()),
        Op::Func(def) => match def.name {
            "CONCAT" | "CONCAT_WS" | "GREATEST" | "LEAST" | "REPLACE" | "TRIM" | "LTRIM" | "RTRIM" => true,
            "ELT" | "MAKE_SET" => at > 0,
            "EXPORT_SET" => (1..4).contains(&at),
            "INSERT" => matches!(at, 0 | 3),
            "LPAD" | "RPAD" => at != 1,
            "SUBSTRING_INDEX" => at < 2,
            _ => false,
        },
        _ => false,
    }
}

/// Returns the positions of the operands to which `in_encoding_of` must be applied.
pub(crate) fn parts_to_convert(expr: &Expr) -> Vec<usize> {
    let differs = |at: &usize| {
        let arg = &expr.args[*at];
        arg.ty.collation != expr.ty.collation && is_part(expr, *at) && needs_conversion(arg, &expr.ty)
    };
    (0..expr.args.len()).filter(differs).collect()
}
