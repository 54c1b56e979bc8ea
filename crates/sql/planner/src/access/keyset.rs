//! `(a, b) > (?, ?)`, and the OR that it is short for: how one page follows another. By itself it bounds `a` only, and all rows of the
//! first `a` would be read to find the last one shown. Each of its branches bounds more.

use ilmenite_expr::{Expr, Op};

use super::key::Key;
use super::{Access, Choice};
use crate::condition::branches_of;
use crate::ranges::ColumnBound;

const MAX_BRANCHES: usize = 8;
const MAX_ORS: usize = 2;

impl Access<'_> {
    /// Bounds on the key for each branch of an OR, where they go further than those of the choice. Empty: there is no such OR.
    pub(super) fn bounds_of_branches(&self, key: &Key<'_>, choice: &Choice) -> Vec<Vec<ColumnBound>> {
        // The ranges of an unsigned handle are not in the order of their keys.
        let (bound, columns) = (
            choice.path.bounds().len(),
            key.columns.len() - usize::from(key.ends_unsigned),
        );
        let is_plain = self.request.available == 0 && key.index.is_none_or(|index| !index.multi_valued);
        if !is_plain || bound == 0 || bound >= columns {
            return Vec::new();
        }
        let (ors, others): (Vec<&Expr>, Vec<&Expr>) = self
            .request
            .conditions
            .iter()
            .partition(|condition| matches!(condition.op, Op::Or));
        let of_or = |or: &Expr| {
            let branches = Some(branches_of(or)).filter(|branches| branches.len() <= MAX_BRANCHES)?;
            let of_branch = |mut branch: Vec<Expr>| {
                branch.extend(others.iter().copied().cloned());
                let mut bounds = self.bounded(key, &branch, false).bounds;
                bounds.truncate(columns);
                bounds
            };
            let bounds: Vec<_> = branches.into_iter().map(of_branch).collect();
            bounds.iter().any(|bounds| bounds.len() > bound).then_some(bounds)
        };
        ors.into_iter().take(MAX_ORS).find_map(of_or).unwrap_or_default()
    }
}
