//! Helpers that add common operators, such as filter, projection, sort and limit, on top of a plan.

use ilmenite_expr::{Comparer, Expr};
use ilmenite_plan::{Limit, Node, NodeKind, SortKey, Union, expr_text};
use ilmenite_types::{FieldType, TypeCode};

use super::cost;
use crate::condition::same_expr;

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
    if limit.known_rows.is_some_and(|rows| rows <= FEW_ROWS) {
        prefer_early_rows(&mut input);
    }
    let input = Box::new(input);
    Node::new(rows, NodeKind::Limit { input, limit })
}

/// Sets `returns_rows_early` on the joins whose output streams up to `node` without passing through a
/// blocking operator.
pub(crate) fn prefer_early_rows(node: &mut Node) {
    match &mut node.kind {
        NodeKind::Filter { input, .. } | NodeKind::Project { input, .. } | NodeKind::Cut { input, .. } => {
            prefer_early_rows(input);
        }
        NodeKind::Derived(derived) => prefer_early_rows(&mut derived.query.root),
        NodeKind::SemiJoin(join) => prefer_early_rows(&mut join.input),
        NodeKind::Join(join) => {
            join.returns_rows_early = true;
            prefer_early_rows(&mut join.left);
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
