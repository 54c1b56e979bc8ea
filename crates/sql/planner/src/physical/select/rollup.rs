//! Plans WITH ROLLUP, which groups by all keys, then by all keys but the last, and so on. Each input row is
//! copied once for each level, with the omitted keys set to NULL. An ordinary aggregation then groups by the
//! keys and the level.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op};
use ilmenite_plan::{Node, NodeKind, expr_text};
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};

use crate::condition::same_expr;
use crate::physical::node_builders::{cut, project, sort, sort_key, whole_row};

/// Expands each input row of `width` slots into one copy for each rollup level. Returns the new plan and its
/// grouping expressions: the keys, followed by the level, which is the number of keys in effect.
pub(super) fn rolled_up(input: Node, width: usize, keys: &[Expr]) -> (Node, Vec<Expr>) {
    let mut row = whole_row(width);
    row.extend_from_slice(keys);
    let input = Box::new(project(input, row));
    let rows = input.rows * (keys.len() + 1) as f64;
    let node = Node::new(
        rows,
        NodeKind::Expand {
            input,
            keys: keys.len(),
        },
    );
    let mut grouped_by: Vec<Expr> = keys
        .iter()
        .enumerate()
        .map(|(at, key)| key_at(width + at, key))
        .collect();
    grouped_by.push(level(width + keys.len()));
    (node, grouped_by)
}

fn level(slot: usize) -> Expr {
    Expr::column(slot, FieldType::new(TypeCode::LongLong), "level")
}

fn key_at(slot: usize, key: &Expr) -> Expr {
    let mut ty = key.field_type().clone();
    ty.flags.set(FieldFlags::NOT_NULL, false);
    Expr::column(slot, ty, &expr_text(key))
}

/// Rewrites `GROUPING(…)` to be evaluated on the aggregate operator's output.
pub(super) fn grouping_of(args: &[Expr], keys: &[Expr]) -> Result<Expr> {
    let mut positions = Vec::with_capacity(args.len());
    for (number, arg) in args.iter().enumerate() {
        // A constant key is wrapped, but GROUPING can name it by its literal.
        let is_named = |key: &Expr| {
            same_expr(key, arg) || matches!(key.op, Op::Selected(_)) && same_expr(&key.args[0], arg)
        };
        let position = keys.iter().position(is_named);
        positions.push(position.ok_or_else(|| Error::not_in_grouping(number + 1))?);
    }
    Ok(is_left_out(&positions, keys.len()))
}

fn is_left_out(positions: &[usize], keys: usize) -> Expr {
    let position = |at: &usize| Expr::constant(Datum::Int(*at as i64), FieldType::new(TypeCode::LongLong));
    let args = [level(keys)].into_iter().chain(positions.iter().map(position));
    Expr::grouping(args.collect())
}

/// Returns the default sort order for ROLLUP: groups in key order, with each super-aggregate row after the
/// groups that it summarizes.
pub(super) fn order_of_levels(keys: &[Expr]) -> Vec<(Expr, bool)> {
    let of_key = |(at, key)| [is_left_out(&[at], keys.len()), key_at(at, key)];
    let order = keys.iter().enumerate().flat_map(of_key);
    order.map(|expr| (expr, false)).collect()
}

/// Sorts the aggregated rows, which have `width` slots, in the default ROLLUP order.
pub(super) fn by_levels(groups: Node, width: usize, keys: &[Expr]) -> Node {
    let mut row = whole_row(width);
    let order = order_of_levels(keys).into_iter();
    let order = order.map(|(key, _)| sort_key(&mut row, key, false)).collect();
    cut(sort(project(groups, row), order, None), width)
}
