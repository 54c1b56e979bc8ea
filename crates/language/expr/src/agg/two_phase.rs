//! Two-phase aggregation: computes partial aggregates over subsets of the rows, then combines the partial
//! results.

use ilmenite_error::Result;
use ilmenite_kernel::arith::{ArithOp, NumberKind};
use ilmenite_kernel::types;
use ilmenite_types::{Datum, FieldType, TypeCode};

use super::call::{AggregateCall, AggregateKind};
use crate::node::{Expr, Op};
use crate::typing::cast;

impl AggregateCall {
    /// Returns the partial aggregates that this call splits into, or `None` if it cannot be split safely.
    ///
    /// A call cannot be split if its result depends on row order, as for a sum of doubles or the minimum of
    /// strings that compare equal. Nor can it be split if an argument can raise an error, because the partial
    /// phase may see rows that would never have reached the original call.
    pub fn parts(&self) -> Option<Vec<AggregateCall>> {
        use AggregateKind::*;
        if self.distinct || !self.args.iter().all(never_fails) {
            return None;
        }
        let of = self.args.first().map(Expr::field_type);
        let sum = || {
            let sum = plain(Sum, self.args.clone()).ok();
            sum.filter(|sum| of.is_some_and(is_exact) && has_room(sum.field_type()))
        };
        match self.kind {
            Count => Some(vec![self.clone()]),
            Min | Max if of.is_some_and(|ty| is_exact(ty) || ty.is_time()) => Some(vec![self.clone()]),
            Sum => Some(vec![sum()?]),
            Avg => Some(vec![sum()?, plain(Count, self.args.clone()).ok()?]),
            _ => None,
        }
    }

    /// Returns the final-phase aggregate for this partial aggregate (one of `parts`). `results` reads the
    /// partial results.
    pub fn total_of(&self, results: Expr) -> Result<AggregateCall> {
        let kind = match self.kind {
            AggregateKind::Count => AggregateKind::Sum,
            kind => kind,
        };
        plain(kind, vec![results])
    }

    /// Returns the expression that computes this call's result from `totals`, the final-phase result of each
    /// of its `parts`.
    pub fn of_totals(&self, mut totals: Vec<Expr>) -> Expr {
        let ty = self.field_type().clone();
        match self.kind {
            AggregateKind::Avg => {
                let mut average = Expr::new(Op::Arith(ArithOp::Div, NumberKind::Decimal), totals, ty);
                // Do not round the quotient to its type's scale. As with a single-phase AVG, the expression
                // that uses the average does the rounding.
                average.keep_digits();
                average
            }
            AggregateKind::Count => {
                let count = cast::implicit(totals.remove(0), types::int(21));
                // SUM over no partial counts is NULL, but COUNT must return 0.
                let none = Expr::constant(Datum::Int(0), ty.clone());
                Expr::new(Op::Coalesce, vec![count, none], ty)
            }
            _ => totals.remove(0),
        }
    }
}

/// Builds a call without DISTINCT or ORDER BY. `kind` must not be AVG, the only aggregate that depends on
/// `div_precision_increment`.
fn plain(kind: AggregateKind, args: Vec<Expr>) -> Result<AggregateCall> {
    AggregateCall::new(kind, false, args, Vec::new(), String::new(), 0)
}

fn is_exact(ty: &FieldType) -> bool {
    ty.is_integer() || ty.tp == TypeCode::NewDecimal
}

/// Returns whether the decimal type is below the maximum precision and scale, which means that type inference
/// did not clamp it.
fn has_room(ty: &FieldType) -> bool {
    ty.flen < types::MAX_DECIMAL_PRECISION && ty.decimal < types::MAX_DECIMAL_SCALE
}

fn never_fails(expr: &Expr) -> bool {
    match &expr.op {
        Op::Column { .. } | Op::Const { .. } => true,
        Op::Arith(ArithOp::Add | ArithOp::Sub | ArithOp::Mul, NumberKind::Decimal) => {
            let fits = |arg: &Expr| is_exact(arg.field_type()) && never_fails(arg);
            has_room(expr.field_type()) && expr.args.iter().all(fits)
        }
        _ => false,
    }
}
