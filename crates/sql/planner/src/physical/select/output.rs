//! Plans the output stage of a SELECT: projection, DISTINCT, ORDER BY and LIMIT.

use std::collections::BTreeSet;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Comparer, Expr, Op, SqlMode};
use ilmenite_plan::expr_analysis::{is_fixed, walk};
use ilmenite_plan::{EvalRequirements, Limit, Node, NodeKind, ResultColumn, SortKey, expr_text};

use crate::condition::{has_op, is_stored_call, is_volatile, same_expr};
use crate::logical::query::BoundSelect;
use crate::physical::Planner;
use crate::physical::node_builders::{cut, limited, project, sort, sort_key, whole_row};

impl Planner<'_> {
    /// Adds the projection, DISTINCT, ORDER BY and LIMIT on top of `node`. `ordered` is true if the rows are
    /// already in ORDER BY order.
    pub(super) fn shape(
        &mut self,
        node: Node,
        clauses: BoundSelect,
        columns: &[ResultColumn],
        mut limit: Option<Limit>,
        ordered: bool,
    ) -> Result<Node> {
        let BoundSelect {
            items: mut exprs,
            order,
            distinct,
            grouped,
            ..
        } = clauses;
        let visible = exprs.len();
        let mut order = if ordered { Vec::new() } else { order };
        let mut node = node;
        // Apply ORDER BY and LIMIT before the projection, so that select list subqueries run only for the
        // rows that are returned.
        let runs_late = limit.is_some()
            && !EvalRequirements::of(&exprs).subqueries.is_empty()
            && order
                .iter()
                .all(|(key, _)| !is_volatile(key) && EvalRequirements::of([key]).subqueries.is_empty());
        let saves_calls = limit.is_some() && exprs.iter().any(|expr| has_op(expr, is_stored_call));
        if (!grouped || saves_calls) && !distinct && (runs_late || sets_variables(&exprs, &order)) {
            node = self.arranged(node, std::mem::take(&mut order), limit.take());
        }
        let is_selected =
            |(key, _): &(Expr, bool)| is_constant(key) || exprs.iter().any(|known| same_expr(known, key));
        let computed = if distinct
            && self.env.options.sql_mode.has(SqlMode::ONLY_FULL_GROUP_BY)
            && !order.iter().all(is_selected)
        {
            if !grouped {
                self.add_relevance_of_selected(&mut exprs);
            }
            self.order_of_distinct(&exprs, columns, std::mem::take(&mut order))?
        } else {
            Vec::new()
        };
        let mut keys = sort_keys(&mut exprs, order);
        let width = exprs.len();
        if grouped || !self.is_the_row(&exprs) {
            node = project(node, exprs);
        }
        if distinct {
            node = distinct_rows(node, columns);
        }
        let extra = !computed.is_empty() || (!keys.is_empty() && width > visible);
        if !computed.is_empty() {
            let mut row = columns
                .iter()
                .enumerate()
                .map(|(at, column)| column.value(at))
                .collect();
            keys = sort_keys(&mut row, computed);
            node = project(node, row);
        }
        if !keys.is_empty() {
            node = sort(node, keys, limit.clone());
        }
        if let Some(limit) = limit {
            node = limited(node, limit);
        }
        if extra {
            node = cut(node, visible);
        }
        Ok(node)
    }

    /// Appends a hidden column for each search whose columns are all selected. Duplicate rows have the same
    /// relevance, so a DISTINCT query can be ordered by it.
    fn add_relevance_of_selected(&self, selected: &mut Vec<Expr>) {
        let block = &self.block;
        for search in &block.searches {
            let is_selected = |column: &usize| {
                let wanted = block.sources[search.source].slot_of(*column);
                (selected.iter())
                    .any(|expr| matches!(expr.op, Op::Column { slot, .. } if Some(slot) == wanted))
            };
            if search.request.columns.iter().all(is_selected) {
                selected.push(Expr::relevance(search.slot, "relevance"));
            }
        }
    }

    /// Rewrites the ORDER BY keys of a DISTINCT query in terms of its result columns. Returns error 3065 if a
    /// key needs a column that is not selected.
    fn order_of_distinct(
        &mut self,
        selected: &[Expr],
        columns: &[ResultColumn],
        order: Vec<(Expr, bool)>,
    ) -> Result<Vec<(Expr, bool)>> {
        let mut done = BTreeSet::new();
        let keys = order.into_iter().enumerate().map(|(key_at, (key, descending))| {
            let mut shown = |expr: &Expr| match selected.iter().position(|known| same_expr(known, expr)) {
                Some(at) if at >= columns.len() => Ok(Some(Expr::relevance(at, "relevance"))),
                Some(at) => Ok(Some(columns[at].value(at))),
                None if matches!(expr.op, Op::Column { .. }) => Err(Error::order_by_not_in_select(
                    key_at + 1,
                    "ORDER BY clause",
                    expr_text(expr),
                    "DISTINCT",
                )),
                None => Ok(None),
            };
            Ok((self.block.rewrite_all(key, &mut done, &mut shown)?, descending))
        });
        keys.collect()
    }

    /// Applies ORDER BY and LIMIT to the input rows, before the select list is evaluated.
    fn arranged(&self, node: Node, order: Vec<(Expr, bool)>, limit: Option<Limit>) -> Node {
        let mut row = whole_row(self.block.width);
        let keys = sort_keys(&mut row, order);
        let node = match keys.is_empty() {
            true => node,
            false => sort(project(node, row), keys, limit.clone()),
        };
        match limit {
            Some(limit) => limited(node, limit),
            None => node,
        }
    }

    /// Returns whether `exprs` is the identity projection of the block's row.
    fn is_the_row(&self, exprs: &[Expr]) -> bool {
        let mut exprs_at = exprs.iter().enumerate();
        exprs.len() == self.block.width
            && exprs_at.all(|(at, expr)| matches!(&expr.op, Op::Column { slot, .. } if *slot == at))
    }
}

/// Returns whether the select list assigns variables or has other side effects for each row, while `order`
/// can be evaluated without them.
fn sets_variables(exprs: &[Expr], order: &[(Expr, bool)]) -> bool {
    let mut sets = false;
    for expr in exprs {
        walk(expr, &mut |node| {
            sets |= matches!(
                node.op,
                Op::Assign(_) | Op::StoredFunction(_) | Op::Subquery { has_effect: true, .. }
            )
        });
    }
    sets && !order.iter().any(|(expr, _)| is_volatile(expr))
}

/// Returns whether a sort key is the same for all rows, and can therefore be dropped.
fn is_constant(expr: &Expr) -> bool {
    is_fixed(expr) && !matches!(expr.op, Op::Outer { .. })
}

fn sort_keys(exprs: &mut Vec<Expr>, order: Vec<(Expr, bool)>) -> Vec<SortKey> {
    let order = order.into_iter().filter(|(expr, _)| !is_constant(expr));
    order
        .map(|(expr, descending)| sort_key(exprs, expr, descending))
        .collect()
}

fn distinct_rows(node: Node, columns: &[ResultColumn]) -> Node {
    let types = columns.iter().map(|column| &column.field_type);
    let keys = types.map(Comparer::for_type).collect();
    let input = Box::new(node);
    Node::new(input.rows * 0.8, NodeKind::Distinct { input, keys })
}
