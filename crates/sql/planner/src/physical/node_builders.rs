//! Helpers that add common operators, such as filter, projection, sort and limit, on top of a plan.

use std::sync::Arc;

use ilmenite_expr::{Comparer, Expr};
use ilmenite_plan::{EarlyEnd, JoinMethod, Limit, Node, NodeKind, SortKey, TableScan, Union, expr_text};
use ilmenite_types::{FieldType, TypeCode};

use crate::condition::same_expr;
use crate::physical::cost;

/// Adds a filter that passes only the rows that satisfy all `conditions`.
pub(crate) fn filter(input: Node, conditions: Vec<Expr>) -> Node {
    if conditions.is_empty() {
        return input;
    }
    let rows = input.rows * cost::selectivity(&conditions);
    let input = Box::new(input);
    Node::new(rows, NodeKind::Filter { input, conditions })
}

pub(crate) fn project(input: Node, exprs: Vec<Expr>) -> Node {
    let input = Box::new(input);
    Node::new(input.rows, NodeKind::Project { input, exprs })
}

pub(crate) fn sort(input: Node, keys: Vec<SortKey>, limit: Option<Limit>) -> Node {
    let input = Box::new(input);
    Node::new(input.rows, NodeKind::Sort { input, keys, limit })
}

/// The largest LIMIT for which joins are tuned to return their first rows quickly, rather than for throughput
/// on the full result.
const FEW_ROWS: u64 = 1000;

pub(crate) fn limited(mut input: Node, limit: Limit) -> Node {
    let rows = limit.known_rows.map_or(input.rows, |n| input.rows.min(n as f64));
    if let Some(rows) = limit.known_rows.filter(|rows| *rows <= FEW_ROWS) {
        prefer_early_rows(&mut input, rows);
    }
    let input = Box::new(input);
    Node::new(rows, NodeKind::Limit { input, limit })
}

/// Tunes the joins and scans whose output streams up to `node` for a reader that needs only its first `rows` rows.
pub(crate) fn prefer_early_rows(node: &mut Node, rows: u64) {
    // The first batch of a scan does not trust an estimate that many rows will be discarded.
    let max_first_batch = rows.saturating_mul(2).max(8);
    expect_early_end(node, rows as f64, max_first_batch as usize);
}

fn expect_early_end(node: &mut Node, rows: f64, max_first_batch: usize) {
    let own_rows = node.rows.max(1e-3);
    let of_input = |input: &mut Node| {
        let needed = rows * (input.rows / own_rows).max(1.0);
        expect_early_end(input, needed, max_first_batch);
    };
    match &mut node.kind {
        NodeKind::Filter { input, .. }
        | NodeKind::Project { input, .. }
        | NodeKind::Cut { input, .. }
        | NodeKind::Distinct { input, .. } => of_input(input),
        NodeKind::Derived(derived) => of_input(&mut derived.query.root),
        NodeKind::SemiJoin(join) => of_input(&mut join.input),
        NodeKind::Union(union) | NodeKind::IndexMerge(union) => union.inputs.iter_mut().for_each(of_input),
        NodeKind::Join(join) => {
            join.returns_rows_early = true;
            of_input(&mut join.left);
            if matches!(join.method, JoinMethod::Index) && join.right.rows > rows {
                expect_early_end(&mut join.right, rows, max_first_batch);
            }
        }
        NodeKind::Table(scan) => {
            if let Some(TableScan { forecast, .. }) = Arc::get_mut(scan) {
                let entries = rows * forecast.entries_per_row.max(1.0);
                let first_batch = ((entries * 1.25) as usize).saturating_add(1).min(max_first_batch);
                forecast.early_end = Some(EarlyEnd { first_batch, entries });
            }
        }
        _ => {}
    }
}

/// Disables rounding to the displayed scale for quotients and averages in the given output columns. This is
/// for results that are stored or used in further computation. Values that pass through DISTINCT or UNION are
/// still rounded.
pub(crate) fn keep_digits(node: &mut Node, columns: impl Iterator<Item = usize>) {
    match &mut node.kind {
        NodeKind::Sort { input, .. } | NodeKind::Limit { input, .. } | NodeKind::Cut { input, .. } => {
            keep_digits(input, columns);
        }
        NodeKind::Project { exprs, .. } => columns.for_each(|at| exprs[at].keep_digits()),
        _ => {}
    }
}

/// Concatenates `inputs` as in UNION ALL. Returns `None` if there are no inputs.
pub(crate) fn one_after_another(mut inputs: Vec<Node>) -> Option<Node> {
    if inputs.len() < 2 {
        return inputs.pop();
    }
    let rows: f64 = inputs.iter().map(|input| input.rows).sum();
    let union = Union {
        inputs,
        distinct: 0,
        keys: Vec::new(),
    };
    Some(Node::new(rows, NodeKind::Union(Box::new(union))))
}

/// Adds an operator that truncates each row to its first `width` values.
pub(crate) fn cut(input: Node, width: usize) -> Node {
    let input = Box::new(input);
    Node::new(input.rows, NodeKind::Cut { input, width })
}

/// Returns an identity projection of `width` slots, to which more expressions can be appended.
pub(crate) fn whole_row(width: usize) -> Vec<Expr> {
    let column = |slot| Expr::column(slot, FieldType::new(TypeCode::Null), "");
    (0..width).map(column).collect()
}

/// Returns the sort key for `expr`, and appends `expr` to the projection `exprs` unless it is already
/// present.
pub(crate) fn sort_key(exprs: &mut Vec<Expr>, expr: Expr, descending: bool) -> SortKey {
    let comparer = Comparer::for_type(expr.field_type());
    let text = expr_text(&expr);
    let slot = match exprs.iter().position(|known| same_expr(known, &expr)) {
        Some(at) => at,
        None => {
            exprs.push(expr);
            exprs.len() - 1
        }
    };
    SortKey {
        slot,
        descending,
        comparer,
        text,
    }
}
