//! Plans GROUP BY and aggregation. It  rewrites the expressions evaluated after
//! grouping to read the aggregate operator's output.

use std::collections::BTreeSet;

use ilmenite_error::Result;
use ilmenite_expr::{Expr, Op};
use ilmenite_plan::{Aggregate, EvalRequirements, Node, expr_text};

use super::rollup::{by_levels, grouping_of, order_of_levels, rolled_up};
use crate::condition::same_expr;
use crate::logical::query::{BoundSelect, over_groups, reads_rows_only};
use crate::physical::Planner;

impl Planner<'_> {
    /// Adds the aggregate operator on top of `input`, and rewrites the later clauses to read its output.
    /// Returns the new plan and the width of its rows.
    pub(super) fn group(&mut self, mut input: Node, clauses: &mut BoundSelect) -> Result<(Node, usize)> {
        let BoundSelect {
            keys,
            items,
            having,
            order,
            windows,
            ..
        } = clauses;
        let calls = std::mem::take(&mut self.block.aggregates);
        let mut firsts: Vec<Expr> = Vec::new();

        let mut grouped_by = keys.clone();
        if self.block.rollup {
            (input, grouped_by) = rolled_up(input, self.block.width, keys);
        }
        let (key_count, call_count) = (grouped_by.len(), calls.len());
        // A subquery in a key or an aggregate runs before grouping. Any later use takes the value for the group's first
        // row, because one plan cannot read both input rows and grouped rows.
        let below =
            EvalRequirements::of(keys.iter().chain(calls.iter().flat_map(|call| &call.args))).subqueries;
        let mut first_of = |node: &Expr| {
            let known = firsts.iter().position(|known| same_expr(known, node));
            known.unwrap_or_else(|| {
                firsts.push(node.clone());
                firsts.len() - 1
            })
        };
        let mut place = |node: &Expr| -> Result<Option<Expr>> {
            let moved = |slot: usize| {
                let column = Expr::column(slot, node.field_type().clone(), &expr_text(node));
                Some(column.with_coercibility(node.coercibility()))
            };
            if let Some(at) = keys.iter().position(|key| same_expr(key, node)) {
                return Ok(moved(at));
            }
            match &node.op {
                Op::Aggregate { index, .. } => Ok(moved(key_count + index)),
                Op::Grouping => grouping_of(&node.args, keys).map(Some),
                Op::Column { .. } => Ok(moved(key_count + call_count + first_of(node))),
                Op::Subquery { id, .. } if below.contains(id) => {
                    Ok(moved(key_count + call_count + first_of(node)))
                }
                // ANY_VALUE() takes its value from the group's first row.
                _ if node.is_any_value() && reads_rows_only(node) => {
                    Ok(moved(key_count + call_count + first_of(node)))
                }
                _ => Ok(None),
            }
        };
        let mut subqueries = BTreeSet::new();
        for (expr, ..) in over_groups(items, having, order, windows) {
            let given = std::mem::replace(expr, Expr::null());
            *expr = self.block.rewrite_all(given, &mut subqueries, &mut place)?;
        }
        // With ROLLUP, sort by the rollup order wherever ORDER BY leaves the order unspecified.
        let is_rolled_up = self.block.rollup;
        if is_rolled_up && !clauses.distinct {
            order.extend(order_of_levels(keys));
        }
        let is_read_in_order = is_rolled_up && (clauses.distinct || !windows.is_empty());
        let rows = if key_count == 0 {
            1.0
        } else {
            let groups = self.distinct(keys.iter()).unwrap_or(input.rows * 0.8);
            groups.min(input.rows).max(1.0)
        };
        let aggregate = Aggregate {
            input,
            keys: grouped_by,
            calls,
            firsts,
            sorted_by: std::mem::take(&mut self.sorted_groups),
            fallback_scan: None,
        };
        let width = key_count + call_count + aggregate.firsts.len();
        let groups = self.aggregated(aggregate, rows)?;
        match is_read_in_order {
            true => Ok((by_levels(groups, width, keys), width)),
            false => Ok((groups, width)),
        }
    }
}
