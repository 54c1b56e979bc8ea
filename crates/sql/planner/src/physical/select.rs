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
use ilmenite_plan::{Limit, Node, ResultColumn};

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
        if clauses.limit_is_optional && !ordered {
            clauses.order.clear();
            limit = None;
        }
        if clauses.grouped {
            (node, self.block.width) = self.group(node, &mut clauses)?;
        }
        if let Some(scan) = fallback_scan {
            attach_fallback_scan(&mut node, scan);
        }
        node = filter(node, std::mem::take(&mut clauses.having));
        if !clauses.windows.is_empty() {
            (node, self.block.width) = self.windowed(node, self.block.width, &mut clauses)?;
        }
        self.shape(node, clauses, columns, limit, ordered)
    }
}
