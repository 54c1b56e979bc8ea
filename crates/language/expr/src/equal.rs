//! Structural equality of expressions: two expressions are equal if they perform the same computation on the
//! same row slots.

use crate::node::{Expr, Op, Purity};

impl PartialEq for Expr {
    /// Compares operators, operands and types. Columns are compared by slot, not by name.
    fn eq(&self, other: &Self) -> bool {
        let same_args = || matches!(self.op, Op::Selected(_)) || self.args == other.args;
        self.op == other.op && same_args() && self.ty == other.ty
    }
}

impl PartialEq for Op {
    fn eq(&self, other: &Self) -> bool {
        use Op::*;
        match (self, other) {
            (Const { value: a, written: x }, Const { value: b, written: y }) => a == b && x == y,
            (Param(a), Param(b)) | (Bound(a), Bound(b)) => a == b,
            (Selected(a), Selected(b)) => std::sync::Arc::ptr_eq(a, b),
            (Column { slot: a, .. }, Column { slot: b, .. }) => a == b,
            (Outer { slot: a, .. }, Outer { slot: b, .. }) => a == b,
            (Aggregate { index: a, .. }, Aggregate { index: b, .. }) => a == b,
            (Window { index: a, .. }, Window { index: b, .. }) => a == b,
            (UserVariable { name: a, assigned }, UserVariable { name: b, .. }) => a == b && !assigned,
            (SystemVariable { name: a, global: x }, SystemVariable { name: b, global: y }) => {
                a == b && x == y
            }
            (And, And) | (Grouping, Grouping) | (Or, Or) | (Xor, Xor) | (Not, Not) => true,
            (IsNull { negated: a }, IsNull { negated: b }) => a == b,
            (IsTruth { truth: a, negated: x }, IsTruth { truth: b, negated: y }) => a == b && x == y,
            (CompareInt(a), CompareInt(b)) => a == b,
            (Compare(a, x), Compare(b, y)) => a == b && x == y,
            (Between { negated: a, .. }, Between { negated: b, .. }) => a == b,
            (In { negated: a, .. }, In { negated: b, .. }) => a == b,
            (
                Like {
                    negated: a,
                    escape: x,
                    ..
                },
                Like {
                    negated: b,
                    escape: y,
                    ..
                },
            ) => a == b && x == y,
            (Case, Case) | (Coalesce, Coalesce) | (BitNot, BitNot) | (Collate, Collate) | (Row, Row) => true,
            (Relevance, Relevance) => true,
            (NullIf(a), NullIf(b)) => a == b,
            (Cast { target: a, .. }, Cast { target: b, .. }) => a == b,
            (ArithInt(a), ArithInt(b)) => a == b,
            (Arith(a, x), Arith(b, y)) => a == b && x == y,
            (Negate(a), Negate(b)) => a == b,
            (Bit(a), Bit(b)) => a == b,
            (Subquery { id: a, usage: x, .. }, Subquery { id: b, usage: y, .. }) => a == b && x == y,
            (DateArith { unit: a, subtract: x }, DateArith { unit: b, subtract: y }) => a == b && x == y,
            (Extract(a), Extract(b)) | (TimestampDiff(a), TimestampDiff(b)) => a == b,
            (JsonValue(a), JsonValue(b)) => a == b,
            // A volatile call or a call with side effects is not equal to any expression, not even itself.
            (Func(a), Func(b)) => std::ptr::eq(*a, *b) && a.purity < Purity::Volatile,
            // `Op::Assign` and `Op::Let` also end up here. They are always volatile, so they never equal
            // another expression.
            _ => false,
        }
    }
}
