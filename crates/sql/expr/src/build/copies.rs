//! Forms that are compiled to several copies of an operand. Within each other they double the tree with each level, so that the length
//! of the text says nothing of what they take.

use std::sync::atomic::Ordering;

use ilmenite_error::{Error, Result};

use super::once::Bindings;
use super::{ExprBuilder, MAX_DEPTH};
use crate::kernel::compare::CmpOp;
use crate::node::{Expr, Op};
use crate::options::BuildOptions;
use crate::scope::ColumnName;
use crate::typing::compare;

/// So much is copied without asking.
const FREE_BYTES: u64 = 1 << 20;

impl BuildOptions {
    /// For so many copies of `x`: all those of the statement must fit its memory, and the planner's of them (8175).
    pub fn count_copies(&self, x: &Expr, copies: usize) -> Result<()> {
        let bytes = (2 * size_of::<Expr>() as u64).saturating_mul(nodes(x) * copies as u64);
        let all = self
            .copied_bytes
            .fetch_add(bytes, Ordering::Relaxed)
            .saturating_add(bytes);
        if all > FREE_BYTES {
            self.memory.hold(all)?;
        }
        Ok(())
    }
}

impl ExprBuilder<'_> {
    pub(super) fn count_copies(&self, x: &Expr, copies: usize) -> Result<()> {
        self.scope.check_cancelled()?;
        self.options.count_copies(x, copies)
    }

    /// What a name stands for: that of an alias, or of a view's column, is a whole tree.
    pub(super) fn column(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        let found = self.scope.column(name)?;
        if !found.args.is_empty() {
            if self.depth + found.depth() > MAX_DEPTH {
                return Err(Error::stack_overrun());
            }
            self.count_copies(&found, 1)?;
        }
        Ok(found)
    }

    /// `l op r`. Rows are put in order by two levels for each of their values.
    pub(super) fn compared(&self, op: CmpOp, l: Expr, r: Expr) -> Result<Expr> {
        if matches!(l.op, Op::Row) && matches!(op, CmpOp::Lt | CmpOp::Le | CmpOp::Gt | CmpOp::Ge) {
            if 2 * values(&l) + l.depth().max(r.depth()) > MAX_DEPTH {
                return Err(Error::stack_overrun());
            }
            self.count_copies(&l, 1)?;
            self.count_copies(&r, 1)?;
            let mut once = Bindings::default();
            let (l, r) = (once.bind(l), once.bind(r));
            return Ok(once.around(compare::comparison(op, l, r)?));
        }
        compare::comparison(op, l, r)
    }
}

fn nodes(x: &Expr) -> u64 {
    1 + x.args.iter().map(nodes).sum::<u64>()
}

impl Expr {
    /// Levels of its tree.
    pub fn depth(&self) -> usize {
        1 + self.args.iter().map(Expr::depth).max().unwrap_or(0)
    }
}

fn values(x: &Expr) -> usize {
    match x.op {
        Op::Row => x.args.iter().map(values).sum(),
        _ => 1,
    }
}
