//! Key ranges for each branch of an OR, which are tighter than the bounds of the predicate as a whole.
//!
//! - Keyset pagination, `(a, b) > (?, ?)`, bounds only `a`. The scan would read every row with the first value of `a`
//!   to find where the previous page ended.
//! - A list of composite keys, `(a, b) IN (…)`, bounds both columns, but allows all combinations of their values.

use ilmenite_expr::{Expr, Op};
use ilmenite_plan::ColumnBound;

use super::AccessPathSelector;
use super::key::AccessKey;
use crate::condition::{borrowed_branches, expr_bytes};

const MAX_ORS: usize = 2;
/// The most memory for the copies of the other predicates, one for each branch.
const MAX_COPIED_BYTES: usize = 64 << 20;
/// The number of branches from which the size of all is estimated.
const SAMPLED_BRANCHES: usize = 8;

impl AccessPathSelector<'_> {
    /// Returns the ORs among the predicates whose branches could narrow `bounds`, and the other predicates.
    fn ors(&self, key: &AccessKey<'_>, bounds: &[ColumnBound]) -> Option<(Vec<&Expr>, Vec<&Expr>)> {
        let is_or = |condition: &&Expr| matches!(condition.op, Op::Or);
        let applies = self.request.available == 0
            && key.index.is_none_or(|index| !index.is_multi_valued())
            && !bounds.is_empty()
            && ordered_columns(key) > 1
            && self.request.conditions.iter().any(|condition| is_or(&condition));
        applies.then(|| self.request.conditions.iter().partition(is_or))
    }

    /// Returns separate key bounds for the first `count` branches of an OR predicate, and the number of all its
    /// branches, if they restrict the key more than `bounds` do.
    fn sample_branches(
        &self,
        key: &AccessKey<'_>,
        bounds: &[ColumnBound],
        count: usize,
    ) -> Option<(Vec<Vec<ColumnBound>>, usize)> {
        let (ors, others) = self.ors(key, bounds)?;
        let others_bytes: usize = others.iter().copied().map(expr_bytes).sum();
        let is_product = bounds
            .iter()
            .filter(|bound| bound.pinned().is_some_and(|values| values > 1))
            .count()
            > 1;
        ors.into_iter().take(MAX_ORS).find_map(|or| {
            let branches = borrowed_branches(or);
            let all = Some(branches.len()).filter(|all| all * others_bytes <= MAX_COPIED_BYTES)?;
            let of_branch = |branch: Vec<&Expr>| {
                let branch = Vec::from_iter(branch.into_iter().chain(others.iter().copied()).cloned());
                let mut bounds = self.bounded(key, &branch, false).bounds;
                bounds.truncate(ordered_columns(key));
                bounds
            };
            let own = Vec::from_iter(branches.into_iter().take(count).map(of_branch));
            let is_tighter = own.iter().any(|own| own.len() > bounds.len())
                || (is_product && own.iter().all(|own| own.len() == bounds.len()));
            is_tighter.then_some((own, all))
        })
    }

    /// Returns the bounds of each branch of an OR that restricts the key more than `bounds` do, if there is one.
    pub(super) fn bounds_of_branches(
        &self,
        key: &AccessKey<'_>,
        bounds: &[ColumnBound],
    ) -> Vec<Vec<ColumnBound>> {
        let branches = self.sample_branches(key, bounds, usize::MAX);
        branches.map(|(branches, _)| branches).unwrap_or_default()
    }

    /// Estimates the number of rows within `bounds_of_branches`, which is infinite if there are none.
    pub(super) fn rows_in_branches(&self, key: &AccessKey<'_>, bounds: &[ColumnBound]) -> f64 {
        self.sample_branches(key, bounds, SAMPLED_BRANCHES)
            .map_or(f64::INFINITY, |(sample, all)| {
                let rows: f64 = sample.iter().map(|bounds| self.rows_in(key, bounds)).sum();
                rows * all as f64 / sample.len() as f64
            })
    }
}

/// Returns the number of key columns without an unsigned handle, whose values are not in the order of their keys.
fn ordered_columns(key: &AccessKey<'_>) -> usize {
    key.columns.len() - usize::from(key.ends_unsigned)
}
