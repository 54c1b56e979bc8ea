//! Limits the size of constructs that compile to several copies of an operand. Nesting such constructs
//! doubles the tree at each level, so the length of the SQL text does not bound their memory use.

use std::sync::atomic::Ordering;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::compare::CmpOp;

use super::volatile_bindings::VolatileBindings;
use super::{ExprBuilder, MAX_DEPTH};
use crate::node::{Expr, Op};
use crate::options::BuildOptions;
use crate::scope::ColumnName;
use crate::typing::compare;
use crate::typing::temporal_operands::check_times;

/// The number of bytes that a statement may use for copies of expression trees before they are checked
/// against the memory quota.
const FREE_BYTES: u64 = 1 << 20;

impl BuildOptions {
    /// Accounts for `copies` copies of `x`. Fails with error 8175 if all of the statement's copies, counted
    /// twice because the planner clones them, exceed the memory quota.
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

    /// Resolves a column name. An alias or a view column expands to a whole expression tree, which counts
    /// towards the depth and memory limits.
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

    /// Builds `l op r`. An ordering comparison of rows expands to two tree levels per column, so it is
    /// checked against the depth and memory limits.
    pub(super) fn compared(&self, op: CmpOp, l: Expr, r: Expr) -> Result<Expr> {
        check_times(&l, &r, self.scope.usage())?;
        if matches!(l.op, Op::Row) && matches!(op, CmpOp::Lt | CmpOp::Le | CmpOp::Gt | CmpOp::Ge) {
            if 2 * values(&l) + l.depth().max(r.depth()) > MAX_DEPTH {
                return Err(Error::stack_overrun());
            }
            self.count_copies(&l, 1)?;
            self.count_copies(&r, 1)?;
            let mut once = VolatileBindings::default();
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
    /// Returns the height of the expression tree. A leaf has depth 1.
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
