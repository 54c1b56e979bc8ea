//! Key ranges for keyset pagination: `(a, b) > (?, ?)` and the equivalent OR expression. The predicate as a
//! whole bounds only `a`, so the scan would read every row with the first value of `a` to find where the
//! previous page ended. Each branch of the OR gives tighter bounds.

use ilmenite_expr::{Expr, Op};
use ilmenite_plan::ColumnBound;

use super::key::AccessKey;
use super::{AccessPathSelector, CostedAccessPath};
use crate::condition::branches_of;

const MAX_BRANCHES: usize = 8;
const MAX_ORS: usize = 2;

impl AccessPathSelector<'_> {
    /// Returns separate key bounds for each branch of an OR predicate, if some branch restricts more key
    /// columns than the access path `choice` does. Returns an empty list if there is no such predicate.
    pub(super) fn bounds_of_branches(
        &self,
        key: &AccessKey<'_>,
        choice: &CostedAccessPath,
    ) -> Vec<Vec<ColumnBound>> {
        // Exclude an unsigned handle column, because its values are not ordered in the same way as their
        // encoded keys.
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
