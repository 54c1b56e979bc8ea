//! Constant folding: evaluates constant subexpressions at compile time.

use ilmenite_error::Result;
use ilmenite_kernel::cast::CastTarget;
use ilmenite_kernel::compare::Comparer;
use ilmenite_kernel::context::{EvalContext, StatementFacts};
use ilmenite_kernel::time_unit::IntervalUnit;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_kernel::value::{TimeConstant, time_of_constant};
use ilmenite_types::{Datum, JsonKind, TypeCode};

use super::ExprBuilder;
use crate::TextForm;
use crate::node::{Coercibility, ConstantOrigin, Expr, Op, Purity};
use crate::options::ExprUse;
use crate::typing::mixed_strings::{in_encoding_of, parts_to_convert};

/// The maximum size of an operand or result of constant folding. Larger values are computed at run time,
/// where evaluation does not hold up other tasks and can be cancelled.
const MAX_BYTES: usize = 4 << 10;

fn bytes_of(value: &Datum) -> usize {
    match value {
        Datum::Bytes(bytes) => bytes.len(),
        Datum::Json(json) => json.as_slice().len(),
        _ => 0,
    }
}

impl ExprBuilder<'_> {
    pub(super) fn finish(&mut self, mut expr: Expr) -> Result<Expr> {
        for at in parts_to_convert(&expr) {
            match self.scope.usage() {
                ExprUse::Definition => self.mixes_encodings = true,
                _ => {
                    expr.args[at] =
                        in_encoding_of(std::mem::replace(&mut expr.args[at], Expr::null()), &expr.ty)
                }
            }
        }
        // Fold the implicit casts of constant operands. The exception is a cast to string in a branch of IF,
        // CASE or similar, because numeric context uses the branch's value from before the cast (see
        // `chooses_own_number`).
        let chooses = expr.chooses_own_number();
        for arg in &mut expr.args {
            let is_kept = chooses && arg.behind_text().is_some();
            if matches!(arg.op, Op::Cast { implicit: true, .. }) && !is_kept {
                *arg = self.fold(std::mem::replace(arg, Expr::null()));
            }
        }
        // A string built only from numbers and temporal values takes the connection's collation.
        if expr.ty.is_string()
            && !expr.ty.collation.is_binary()
            && expr.ty.fixed_binary().is_none()
            && expr.coercibility == Coercibility::Numeric
        {
            (expr.ty.collation, expr.coercibility) = (self.options.collation, Coercibility::Coercible);
        }
        Ok(self.fold(expr))
    }

    /// Works like `finish` for IF and CASE. If all results are BIT values, the chosen one is returned as bits
    /// and not as a number, except in a table definition.
    pub(super) fn finish_choice(&mut self, mut case: Expr) -> Result<Expr> {
        if case.ty.tp == TypeCode::Bit && self.scope.usage() != ExprUse::Definition {
            for arg in &mut case.args {
                if matches!(arg.op, Op::Cast { implicit: true, .. }) && arg.ty.tp == TypeCode::Bit {
                    *arg = arg.args.remove(0);
                }
            }
        }
        self.finish(case)
    }

    /// Replaces `expr` with its value if the value can never change. An expression that raises an error or
    /// warning is left unfolded, so that it does so at run time.
    pub(super) fn fold(&mut self, expr: Expr) -> Expr {
        let constant = |arg: &Expr| match &arg.op {
            // A folded result would no longer show that it comes from invalid text.
            Op::Const { value, .. } => bytes_of(value) <= MAX_BYTES && arg.text_form != TextForm::Invalid,
            _ => false,
        };
        if !expr.args.iter().all(constant) || !is_pure(&expr) || matches!(expr.op, Op::Row | Op::Const { .. })
        {
            return expr;
        }
        let options = self.options;
        let ctx = self.folding.get_or_init(|| {
            EvalContext::new(StatementFacts {
                sql_mode: options.sql_mode,
                div_precision_increment: options.div_precision_increment,
                max_allowed_packet: MAX_BYTES as u64,
                memory: options.memory.clone(),
                ..StatementFacts::default()
            })
        });
        let written = match () {
            () if expr.is_condition() => ConstantOrigin::Truth,
            () if expr.is_moment_as_text() => ConstantOrigin::Moment,
            () => ConstantOrigin::Value,
        };
        let before = ctx.warnings.count();
        // Use the unrounded value, so that a folded quotient keeps its extra digits.
        match expr.eval_ref(&[], ctx).map(|value| value.into_owned()) {
            Ok(value) if ctx.warnings.count() == before => Expr {
                op: Op::Const { value, written },
                args: Vec::new(),
                ..expr
            },
            _ => expr,
        }
    }
}

/// Returns whether the operator always gives the same result for its constant operands, so that it can be
/// folded at compile time.
fn is_pure(expr: &Expr) -> bool {
    let says_zone = |arg: &Expr| match arg.const_value() {
        Some(text @ Datum::Bytes(_)) => matches!(time_of_constant(text), TimeConstant::AtRunTime),
        Some(Datum::Json(json)) => matches!(json.root().kind(), JsonKind::String(text)
            if matches!(time_of_constant(&Datum::text(text)), TimeConstant::AtRunTime)),
        _ => false,
    };
    match &expr.op {
        Op::JsonValue(_) if expr.ty.is_time() => false,
        _ if expr.args.iter().any(says_zone) => false,
        // A string-typed IF or CASE can have a numeric value that differs from its string, for example if a
        // branch is a date. Folding would keep only the string.
        _ if expr.chooses_own_number() => false,
        // Folding would discard the digits that an assignment to a string column keeps.
        _ if expr.digits_beyond_decimals().is_some() => false,
        Op::Func(def) => def.purity == Purity::Pure,
        // Casts to temporal types may depend on the current date or the session time zone.
        Op::Cast { target, .. } => {
            let from = types::eval_type(&expr.args[0].ty);
            let to_time = matches!(**target, CastTarget::Time { .. });
            let to_year = matches!(**target, CastTarget::Year | CastTarget::FullYear);
            match from {
                EvalType::Duration => !to_time && !to_year,
                EvalType::String => !to_time,
                _ => true,
            }
        }
        Op::Extract(IntervalUnit::Week) => false,
        Op::DateArith { .. } | Op::Extract(_) | Op::TimestampDiff(_) => expr
            .args
            .iter()
            .all(|arg| types::eval_type(&arg.ty) != EvalType::Duration),
        Op::Param(_)
        | Op::Column { .. }
        | Op::Outer { .. }
        | Op::Aggregate { .. }
        | Op::Window { .. }
        | Op::UserVariable { .. }
        | Op::Assign(_)
        | Op::StoredFunction(_)
        | Op::SystemVariable { .. }
        | Op::Subquery { .. } => false,
        Op::Compare(_, Comparer::Time | Comparer::Duration) => false,
        _ => true,
    }
}
