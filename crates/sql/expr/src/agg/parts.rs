//! Aggregates in two steps: of some rows each, and of those results.

use ilmenite_error::Result;
use ilmenite_types::{Datum, FieldType, TypeCode};

use super::call::{AggregateCall, AggregateKind};
use crate::kernel::arith::{ArithOp, NumberKind};
use crate::node::{Expr, Op};
use crate::types;
use crate::typing::cast;

impl AggregateCall {
    /// The calls of the first step. `None`: the result depends on the order of the rows, as a sum of doubles and the least of
    /// texts that are equal do; or a row may fail, also one that would not have come to the call.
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

    /// Of one of the `parts`, the call of the second step, which reads its `results`.
    pub fn total_of(&self, results: Expr) -> Result<AggregateCall> {
        let kind = match self.kind {
            AggregateKind::Count => AggregateKind::Sum,
            kind => kind,
        };
        plain(kind, vec![results])
    }

    /// Its result, from the total of each of its `parts`.
    pub fn of_totals(&self, mut totals: Vec<Expr>) -> Expr {
        let ty = self.field_type().clone();
        match self.kind {
            AggregateKind::Avg => {
                let mut average = Expr::new(Op::Arith(ArithOp::Div, NumberKind::Decimal), totals, ty);
                // Who reads it rounds it, as one of a single step.
                average.keep_digits();
                average
            }
            AggregateKind::Count => {
                let count = cast::implicit(totals.remove(0), types::int(21));
                // The sum of no counts is NULL.
                let none = Expr::constant(Datum::Int(0), ty.clone());
                Expr::new(Op::Coalesce, vec![count, none], ty)
            }
            _ => totals.remove(0),
        }
    }
}

/// Of any kind but AVG, which alone goes by a setting.
fn plain(kind: AggregateKind, args: Vec<Expr>) -> Result<AggregateCall> {
    AggregateCall::new(kind, false, args, Vec::new(), String::new(), 0)
}

fn is_exact(ty: &FieldType) -> bool {
    ty.is_integer() || ty.tp == TypeCode::NewDecimal
}

/// No digits of the decimal have been given up for want of room.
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
