//! Constants computed when the expression is compiled.

use ilmenite_error::Result;
use ilmenite_types::Datum;

use super::ExprBuilder;
use crate::context::{EvalContext, StatementFacts};
use crate::kernel::cast::CastTarget;
use crate::kernel::compare::Comparer;
use crate::kernel::time_unit::Unit;
use crate::node::{Coercibility, Expr, Op, Purity, Written};
use crate::types::{self, EvalType};
use crate::value::{TimeConstant, time_of_constant};

/// What takes or gives more is left for when it is asked for: there others go on meanwhile, and it can be stopped.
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
        // Constants that were converted to meet the others, but not those that may yet be asked for their own number.
        let chooses = expr.chooses_own_number();
        for arg in &mut expr.args {
            let is_kept = chooses && arg.behind_text().is_some();
            if matches!(arg.op, Op::Cast { implicit: true, .. }) && !is_kept {
                *arg = self.fold(std::mem::replace(arg, Expr::null()));
            }
        }
        // A text that is made of numbers and times alone is the connection's.
        if expr.ty.is_string() && !expr.ty.collation.is_binary() && expr.coercibility == Coercibility::Numeric
        {
            (expr.ty.collation, expr.coercibility) = (self.options.collation, Coercibility::Coercible);
        }
        Ok(self.fold(expr))
    }

    /// The value itself where it is the same for ever. What errs or warns is left for when it is asked for.
    pub(super) fn fold(&mut self, expr: Expr) -> Expr {
        let constant = |arg: &Expr| match &arg.op {
            Op::Const { value, .. } => bytes_of(value) <= MAX_BYTES,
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
            () if expr.is_condition() => Written::Truth,
            () if expr.is_moment_as_text() => Written::Moment,
            () => Written::Value,
        };
        let before = ctx.warnings.count();
        // The exact value, so that a folded quotient loses no digits.
        match expr.eval_ref(&[], ctx).map(|value| value.into_owned()) {
            Ok(value) if ctx.warnings.count() == before => Expr {
                op: Op::Const { value, written },
                args: Vec::new(),
                ty: expr.ty,
                coercibility: expr.coercibility,
            },
            _ => expr,
        }
    }
}

/// Whether the operator, given constants, gives the same for ever: may be computed when compiling.
fn is_pure(expr: &Expr) -> bool {
    let says_zone = |arg: &Expr| match arg.const_value() {
        Some(text @ Datum::Bytes(_)) => matches!(time_of_constant(text), TimeConstant::AtRunTime),
        _ => false,
    };
    match &expr.op {
        _ if expr.args.iter().any(says_zone) => false,
        // Its text would not say which number it is.
        _ if expr.chooses_own_number() => false,
        Op::Func(def) => def.purity == Purity::Pure,
        // The current date or the session's time zone may come in.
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
        Op::Extract(Unit::Week) => false,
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
        | Op::SystemVariable { .. }
        | Op::Subquery { .. } => false,
        Op::Compare(_, Comparer::Time | Comparer::Duration) => false,
        _ => true,
    }
}
