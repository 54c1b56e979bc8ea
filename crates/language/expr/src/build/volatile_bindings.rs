//! Evaluates a volatile expression once although the compiled form uses it several times.

use std::sync::Arc;

use crate::node::{Expr, Op};

/// The volatile operands of one construct, such as `CASE RAND() WHEN …`.
#[derive(Default)]
pub(super) struct VolatileBindings(Vec<Expr>);

impl VolatileBindings {
    /// Returns an expression that can be copied without evaluating `operand` more than once. A volatile
    /// operand is recorded and replaced by a reference to its value. Other operands are returned unchanged.
    pub(super) fn bind(&mut self, mut operand: Expr) -> Expr {
        if matches!(operand.op, Op::Row) {
            operand.args = operand.args.into_iter().map(|value| self.bind(value)).collect();
            return operand;
        }
        // Even a volatile subquery is safe to copy, because it runs once per row before the expression is
        // evaluated.
        if !operand.is_volatile() || matches!(operand.op, Op::Subquery { .. }) {
            return operand;
        }
        let bound = like(&operand, Op::Bound(self.0.len()));
        self.0.push(operand);
        bound
    }

    /// Wraps `body` in an `Op::Let` that evaluates the bound operands first. Returns `body` unchanged if no
    /// operand was bound.
    pub(super) fn around(self, body: Expr) -> Expr {
        let VolatileBindings(mut args) = self;
        if args.is_empty() {
            return body;
        }
        let mut whole = like(&body, Op::Let);
        args.push(body);
        whole.args = args;
        whole
    }
}

impl Expr {
    /// Marks a volatile select item, so that clauses that refer to the item share one value per row. See
    /// [`Op::Selected`].
    pub fn into_selected(self) -> Expr {
        if !self.is_volatile() || matches!(self.op, Op::Subquery { .. }) {
            return self;
        }
        self.into_identified()
    }

    /// Wraps the expression in [`Op::Selected`], so that it equals only its own copies.
    pub fn into_identified(self) -> Expr {
        let mut selected = like(&self, Op::Selected(Arc::new(())));
        selected.args.push(self);
        selected
    }
}

/// Returns a node for `op` with the type and collation of `model`.
fn like(model: &Expr, op: Op) -> Expr {
    Expr::new(op, Vec::new(), model.ty.clone()).with_coercibility(model.coercibility)
}
