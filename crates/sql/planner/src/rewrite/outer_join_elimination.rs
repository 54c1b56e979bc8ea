//! Outer join elimination. A left join can be removed if it matches at most one row and none of its right
//! columns are used. Such joins are common in views and in COUNT queries that ORMs generate.

use ilmenite_expr::Expr;
use ilmenite_plan::{Interval, JoinKind};

use crate::binder::Binder;
use crate::binder::join_tree::FromTree;
use crate::physical::range_analysis::match_condition;

impl Binder<'_> {
    /// Removes redundant left joins from `tree`. `read` is a bit set of the sources that are referenced
    /// outside the tree.
    pub(crate) fn drop_unused(&self, level: usize, tree: &mut FromTree, read: u64) {
        let FromTree::Join {
            kind,
            left,
            right,
            on,
            ..
        } = tree
        else {
            return;
        };
        if let (JoinKind::Left, &FromTree::Source(source)) = (*kind, &**right)
            && read & (1 << source) == 0
            && self.finds_one(level, source, on)
        {
            *tree = std::mem::replace(&mut **left, FromTree::Source(source));
            return self.drop_unused(level, tree, read);
        }
        let read = on.iter().fold(read, |read, on| read | self.sources_of(level, on));
        self.drop_unused(level, left, read);
        self.drop_unused(level, right, read);
    }

    /// Returns whether `on` equates every column of a unique key of the table with a single value, so that at
    /// most one row matches.
    fn finds_one(&self, level: usize, at: usize, on: &[Expr]) -> bool {
        let source = &self.blocks[level].sources[at];
        if source.table().is_none()
            || source.key_slot.is_some()
            || source.lock.is_some()
            || on.iter().any(Expr::is_volatile)
        {
            return false;
        }
        let is_given = |value: &Expr| self.sources_of(level, value) & (1 << at) == 0;
        let is_tied = |column: &usize| {
            let mut matched = on.iter().filter_map(|on| {
                match_condition(
                    on,
                    source.slot_of(*column)?,
                    source.column(*column).1,
                    &is_given,
                    &self.env.eval,
                )
            });
            matched.any(|matched| {
                matched.exact && matches!(matched.union[..], [Interval::Point { null_safe: false, .. }])
            })
        };
        self.keys_of_source(source)
            .iter()
            .any(|key| key.iter().all(is_tied))
    }
}
