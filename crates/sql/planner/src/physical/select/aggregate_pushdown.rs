//! Aggregation pushdown (eager aggregation). If the aggregates read only the left side of a join, and many
//! left rows agree in all other columns used, those rows are partially aggregated before the join. This is
//! valid for every join kind, because the join treats all rows of such a group identically.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{AggregateCall, Expr, Op};
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::{Aggregate, EvalRequirements, Join, JoinMethod, Node, NodeKind, Slot, expr_text};
use ilmenite_types::{FieldType, TypeCode};

use crate::optimizer_switch::Optimization;
use crate::physical::Planner;
use crate::physical::node_builders::project;

/// The minimum average number of rows per partial group. With fewer rows, the extra aggregation costs as much
/// as the joins save.
const ROWS_OF_GROUP: f64 = 20.0;
/// The minimum fraction of rows that must survive the joins for aggregation to be pushed below them. More
/// selective joins should run first, because their runtime filters also reduce the rows scanned.
const LEFT_BY_JOINS: f64 = 0.5;

/// The position in the join tree at which partial aggregation is inserted.
struct PartialAggregatePosition {
    /// The number of joins above the partial aggregation, following their left inputs.
    depth: usize,
    /// The grouping keys of the partial aggregation, with their slots. They are the columns that the
    /// operators above it read.
    keys: Vec<(Slot, Expr)>,
    groups: f64,
}

impl Planner<'_> {
    /// Builds the aggregation, in two phases if pushing it below joins is worthwhile. `rows` is the estimated
    /// number of groups.
    pub(crate) fn aggregated(&self, aggregate: Aggregate, rows: f64) -> Result<Node> {
        if matches!(aggregate.input.kind, NodeKind::Join(_))
            && aggregate.sorted_by.is_empty()
            && self.env.may(Optimization::PartialAggregation)
            && let Some(parts) = aggregate
                .calls
                .iter()
                .map(AggregateCall::parts)
                .collect::<Option<Vec<_>>>()
            && let Some(place) = self.place_of_first_step(&aggregate)
        {
            return in_two_steps(aggregate, rows, &parts, place, self.block.width);
        }
        Ok(Node::new(rows, NodeKind::Aggregate(Box::new(aggregate))))
    }

    /// Returns the lowest position in the join tree at which partial aggregation is valid and worthwhile.
    fn place_of_first_step(&self, aggregate: &Aggregate) -> Option<PartialAggregatePosition> {
        let args = columns_of(aggregate.calls.iter().flat_map(|call| &call.args));
        if !args.iter().all(|(_, column)| self.is_stored(column)) {
            return None;
        }
        // A column that is used only as a grouping key may have any type, because the partial and the final
        // aggregation treat the same values as equal. Other columns that are read above the partial
        // aggregation must have types whose equal values are identical.
        let (bare, mut read): (Vec<&Expr>, Vec<&Expr>) = aggregate
            .keys
            .iter()
            .partition(|key| matches!(key.op, Op::Column { .. }));
        read.extend(&aggregate.firsts);
        let (mut node, mut depth, mut found) = (&aggregate.input, 0, None);
        let mut right: Vec<Slot> = Vec::new();
        while let NodeKind::Join(join) = &node.kind {
            read.extend(node.exprs());
            right.extend(&join.right_slots);
            if !takes_groups(join)
                || args.iter().any(|(slot, _)| right.contains(slot))
                || !EvalRequirements::of(read.iter().copied()).nothing()
                || read.iter().any(|expr| expr.is_volatile())
            {
                break;
            }
            (node, depth) = (&join.left, depth + 1);
            let are_exact = columns_of(read.iter().copied())
                .iter()
                .all(|(slot, column)| right.contains(slot) || is_same_if_equal(column.field_type()));
            let mut keys = columns_of(read.iter().chain(&bare).copied());
            keys.retain(|(slot, _)| !right.contains(slot));
            // Require at least one key, because aggregation without keys would produce a row even for empty
            // input.
            if are_exact
                && !keys.is_empty()
                && keys.iter().all(|(_, key)| self.is_stored(key))
                && let Some(groups) = self.distinct(keys.iter().map(|(_, key)| key))
                && groups.max(1.0) * ROWS_OF_GROUP <= node.rows
                && aggregate.input.rows >= node.rows * LEFT_BY_JOINS
            {
                found = Some(PartialAggregatePosition { depth, keys, groups });
            }
        }
        found
    }

    /// Returns whether the expression is a base table column. A column computed by a derived table may have
    /// more digits than its type declares.
    fn is_stored(&self, column: &Expr) -> bool {
        let block = &self.block;
        let Op::Column { slot, .. } = column.op else {
            return false;
        };
        let stored = block.owner(slot).and_then(|(source, at)| {
            let table = block.sources[source].table()?;
            Some(table.info.columns.get(at)?.field_type.tp)
        });
        stored == Some(column.field_type().tp)
    }
}

/// Returns whether the join can take partially aggregated rows as its left input. The join must not require
/// sorted input, and must use left columns only in the expressions that [`Node::exprs`] lists, because only
/// those columns are preserved.
fn takes_groups(join: &Join) -> bool {
    match (&join.method, &join.right.kind) {
        (JoinMethod::Hash { .. } | JoinMethod::Loop, _) => true,
        (JoinMethod::Index, NodeKind::Table(scan)) => scan.intersected.is_empty(),
        _ => false,
    }
}

/// Returns whether equal values of this type are always identical. That is not true of strings (`'a'` and
/// `'A'`) or of doubles (positive and negative zero).
fn is_same_if_equal(ty: &FieldType) -> bool {
    ty.is_integer() || ty.is_time() || ty.tp == TypeCode::NewDecimal
}

/// Returns the distinct columns that the expressions read, with their slots.
fn columns_of<'e>(exprs: impl Iterator<Item = &'e Expr>) -> Vec<(Slot, Expr)> {
    let mut columns: Vec<(Slot, Expr)> = Vec::new();
    for expr in exprs {
        walk(expr, &mut |node| {
            if let Op::Column { slot, .. } = node.op
                && columns.iter().all(|(known, _)| *known != slot)
            {
                columns.push((slot, node.clone()));
            }
        });
    }
    columns
}

/// Returns a reference to `slot`, which holds the already computed value of `expr`.
fn value_at(slot: Slot, expr: &Expr) -> Expr {
    Expr::column(slot, expr.field_type().clone(), &expr_text(expr)).with_coercibility(expr.coercibility())
}

/// Splits `whole` into a partial aggregation below the joins and a final aggregation above them, with the
/// same output. `parts` holds the partial aggregates of each call. The partial results are stored after the
/// `width` table slots, which works because joins pass on the entire left row.
fn in_two_steps(
    mut whole: Aggregate,
    rows: f64,
    parts: &[Vec<AggregateCall>],
    place: PartialAggregatePosition,
    width: usize,
) -> Result<Node> {
    let PartialAggregatePosition { depth, keys, groups } = place;
    let mut first_step: Vec<AggregateCall> = Vec::new();
    let mut second_step: Vec<AggregateCall> = Vec::new();
    let mut row = vec![Expr::null(); width];
    for (at, (slot, key)) in keys.iter().enumerate() {
        row[*slot] = value_at(at, key);
    }
    let key_count = whole.keys.len();
    let mut results: Vec<Expr> = Vec::new();
    results.extend(whole.keys.iter().enumerate().map(|(at, key)| value_at(at, key)));
    for (call, parts) in whole.calls.iter().zip(parts) {
        let mut totals = Vec::new();
        for part in parts {
            let known = first_step.iter().position(|known| known == part);
            let at = known.unwrap_or(first_step.len());
            if known.is_none() {
                let result = part.result(at);
                row.push(value_at(keys.len() + at, &result));
                second_step.push(part.total_of(value_at(width + at, &result))?);
                first_step.push(part.clone());
            }
            totals.push(value_at(key_count + at, &second_step[at].result(at)));
        }
        results.push(call.of_totals(totals));
    }
    let firsts = whole.firsts.iter().enumerate();
    results.extend(firsts.map(|(at, first)| value_at(key_count + second_step.len() + at, first)));
    whole.calls = second_step;

    let mut joins = Vec::new();
    let mut left = &mut whole.input;
    for _ in 0..depth {
        let Node { rows, kind, .. } = left;
        let NodeKind::Join(join) = kind else {
            return Err(Error::bug(
                "cannot push a partial aggregation below an operator that is not a join",
            ));
        };
        joins.push(rows);
        left = &mut join.left;
    }
    for rows in joins {
        *rows *= groups / left.rows;
    }
    let partial = Aggregate {
        input: std::mem::replace(left, Node::new(0.0, NodeKind::Empty)),
        keys: keys.into_iter().map(|(_, key)| key).collect(),
        calls: first_step,
        firsts: Vec::new(),
        sorted_by: Vec::new(),
        fallback_scan: None,
    };
    *left = project(Node::new(groups, NodeKind::Aggregate(Box::new(partial))), row);
    Ok(project(
        Node::new(rows, NodeKind::Aggregate(Box::new(whole))),
        results,
    ))
}
