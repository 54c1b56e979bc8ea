//! Binds and plans a single SELECT. `select_in` runs these steps in order:
//!
//! 1. `select::clauses` binds the clauses, using `select::select_list` for the select list.
//!    `select::nullability` infers which result columns are NOT NULL.
//! 2. `rewrite::decorrelation` removes the correlation predicates if the query is being decorrelated.
//! 3. `rewrite::logical_rewrites` applies predicate pushdown, derived table merging and outer join
//!    elimination.
//! 4. `rewrite::limit_pushdown` plans FROM and WHERE, choosing a scan order that helps the later steps.
//! 5. `select::group` adds aggregation. `select::functional_dependency` finds the columns that are
//!    functionally dependent on the grouping keys, `rewrite::aggregate_pushdown` pushes aggregation below
//!    joins, and `select::rollup` implements WITH ROLLUP.
//! 6. `select::windows` adds window functions.
//! 7. `select::output` adds the projection, DISTINCT, ORDER BY and LIMIT.

pub(crate) mod clauses;
mod functional_dependency;
mod group;
mod nullability;
mod output;
mod rollup;
pub(crate) mod select_list;
mod windows;

pub(crate) use crate::rewrite::decorrelation::is_one_select;

use ilmenite_parser::sql::Select;
use ilmenite_plan::QueryPlan;

use crate::binder::join_tree::FromTree;
use crate::binder::{Binder, FlattenableQuery};
use crate::physical::access::attach_fallback_scan;
use crate::physical::node_builders::filter;
use crate::query::TrailingClauses;

use clauses::BoundSelect;
use functional_dependency::DependencySet;
use ilmenite_error::Result;

use nullability::mark_never_null;

impl Binder<'_> {
    pub(crate) fn select(
        &mut self,
        select: &Select,
        parent: Option<usize>,
        tail: TrailingClauses<'_>,
    ) -> Result<QueryPlan> {
        let level = self.open_block(parent);
        self.blocks[level].groups = true;
        let plan = self.select_in(level, select, tail);
        self.close_block()?;
        plan
    }

    fn select_in(&mut self, level: usize, select: &Select, tail: TrailingClauses<'_>) -> Result<QueryPlan> {
        let searches = std::mem::take(&mut self.derived_searches);
        let mut clauses = self.clauses(level, select, &tail)?;
        self.select_searches(level, &mut clauses, searches)?;
        let keys = clauses.grouped.then_some(&clauses.keys[..]);
        mark_never_null(&self.blocks[level], &mut clauses.items, keys);
        self.take_keys(level, &mut clauses)?;
        let mut joinable = self
            .joinable(level, &clauses, &tail)
            .filter(|_| select.hints.is_empty());
        self.check_columns_read(level)?;
        if self.lock_tables(level, tail.locks)? {
            // Flattening would copy the tables without their locks.
            joinable = None;
        }
        self.blocks[level].may_lose_rows = tail.limit.as_ref().is_some_and(|limit| limit.varies);
        // Compute functional dependencies on the query as written, before any rewrites.
        let determined = clauses.grouped.then(|| {
            let dependence = DependencySet::of(self, level, clauses.tree.as_ref(), &clauses.conditions);
            dependence.determined(&self.blocks[level], &clauses.keys)
        });
        self.narrow(level, &mut clauses, tail.asked.conditions);
        if clauses.one_by_one() {
            self.sort_by_indexed(level, clauses.order.iter_mut().map(|(key, _)| key))?;
        }
        let fallback_scan = match clauses.tree {
            Some(FromTree::Source(source)) if clauses.grouped && clauses.keys.is_empty() => {
                self.fallback_scan(level, source, &clauses.conditions)?
            }
            _ => None,
        };
        let (mut node, ordered) = self.read(level, &mut clauses, &tail)?;
        self.last_joinable = joinable;
        let mut width = self.blocks[level].width;
        if let Some(determined) = determined {
            (node, width) = self.group(level, node, &mut clauses, determined)?;
        }
        if let Some(scan) = fallback_scan {
            attach_fallback_scan(&mut node, scan);
        }
        node = filter(node, std::mem::take(&mut clauses.having));
        if !clauses.windows.is_empty() {
            (node, self.blocks[level].width) = self.windowed(node, width, &mut clauses)?;
        }
        self.shape(level, node, clauses, tail, ordered)
    }

    /// Captures a nested query for flattening into its outer query, if it consists only of tables and
    /// predicates.
    fn joinable(
        &self,
        level: usize,
        clauses: &BoundSelect,
        tail: &TrailingClauses<'_>,
    ) -> Option<FlattenableQuery> {
        let by_row = !clauses.grouped && clauses.windows.is_empty();
        let plain = level > 0 && by_row && clauses.having.is_empty() && tail.limit.is_none();
        let tree = clauses.tree.as_ref().filter(|_| plain)?;
        let selected = clauses.items.iter().map(|item| item.expr.clone()).collect();
        FlattenableQuery::of(
            &self.blocks[level],
            tree,
            &clauses.conditions,
            selected,
            clauses.distinct,
        )
        .or_else(|| self.joinable_with_nested(level, tree, &clauses.conditions, &clauses.items.first()?.expr))
    }

    fn mode(&self, mode: u64) -> bool {
        self.env.options.sql_mode.has(mode)
    }
}
