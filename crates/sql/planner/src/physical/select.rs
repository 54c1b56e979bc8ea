//! Plans one SELECT, in these steps:
//!
//! 1. `scan_order` plans FROM and WHERE, choosing a scan order that helps the later steps.
//! 2. `group` adds aggregation, which `aggregate_pushdown` may move below joins. `rollup` implements WITH ROLLUP.
//! 3. `windows` adds window functions.
//! 4. `output` adds the projection, DISTINCT, ORDER BY and LIMIT.

mod aggregate_pushdown;
mod group;
mod output;
mod rollup;
mod scan_order;
mod windows;

use ilmenite_error::Result;
use ilmenite_expr::Expr;
use ilmenite_plan::{JoinKind, JoinMethod, Limit, Node, NodeKind, ResultColumn};

use super::Planner;
use super::access::attach_fallback_scan;
use super::node_builders::filter;
use crate::logical::join_tree::FromTree;
use crate::logical::query::BoundSelect;

impl Planner<'_> {
    pub(super) fn select(
        &mut self,
        mut clauses: BoundSelect,
        columns: &[ResultColumn],
        mut limit: Option<Limit>,
    ) -> Result<Node> {
        if clauses.one_by_one() {
            self.sort_by_indexed(clauses.order.iter_mut().map(|(key, _)| key))?;
        }
        let fallback_scan = match clauses.tree {
            Some(FromTree::Source(source)) if clauses.grouped && clauses.keys.is_empty() => {
                self.fallback_scan(source, &clauses.conditions)?
            }
            _ => None,
        };
        let (mut node, ordered) = self.read(&mut clauses, limit.as_ref())?;
        if clauses.distinct && !clauses.grouped && clauses.windows.is_empty() {
            let read = clauses.items.iter().chain(&clauses.having);
            self.stop_at_first_match(&mut node, read.chain(clauses.order.iter().map(|(key, _)| key)));
        }
        if clauses.limit_is_optional && !ordered {
            clauses.order.clear();
            limit = None;
        }
        let sorted_keys = self.sorted_groups.len().min(clauses.order.len());
        if clauses.grouped {
            (node, self.block.width) = self.group(node, &mut clauses)?;
        }
        if let Some(scan) = fallback_scan {
            attach_fallback_scan(&mut node, scan);
        }
        node = filter(node, std::mem::take(&mut clauses.having));
        if let Some(limit) = limit.as_ref().filter(|_| sorted_keys > 0) {
            node = scan_order::leading(node, &clauses.order[..sorted_keys], limit, false);
        }
        if !clauses.windows.is_empty() {
            (node, self.block.width) = self.windowed(node, self.block.width, &mut clauses)?;
        }
        self.shape(node, clauses, columns, limit, ordered)
    }

    /// Turns the last index join of a DISTINCT query into a semi-join if the expressions that are `read` afterwards
    /// do not need its right side, because further matches would only repeat a row.
    fn stop_at_first_match<'e>(&self, node: &mut Node, mut read: impl Iterator<Item = &'e Expr>) {
        let join = match &mut node.kind {
            NodeKind::Leading { input, .. } => return self.stop_at_first_match(input, read),
            NodeKind::Join(join) => join,
            _ => return,
        };
        let right = join
            .right_slots
            .iter()
            .fold(0, |right, slot| right | 1 << self.block.owners[*slot]);
        if join.kind == JoinKind::Inner
            && matches!(join.method, JoinMethod::Index)
            && !self.block.has_locks()
            && !join.conditions.iter().any(Expr::is_volatile)
            && read.all(|expr| self.block.sources_of(expr) & right == 0 && !expr.is_volatile())
        {
            join.kind = JoinKind::Semi;
        }
    }
}
