//! Partial aggregates: where the aggregates read only the left side of joins, and many of its rows are alike in all else that is read
//! of them, these are grouped before they are joined. What a join does with one of them it does with all, of whatever kind it is.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{AggregateCall, Expr, Op};
use ilmenite_types::{FieldType, TypeCode};

use crate::binder::Binder;
use crate::condition::walk;
use crate::ops::project;
use crate::switches::Optimization;
use crate::text::expr_text;
use crate::{Aggregate, Join, JoinMethod, Needs, Node, NodeKind, Slot};

/// With fewer rows in a group the second grouping costs what the joins save.
const ROWS_OF_GROUP: f64 = 20.0;
/// Joins that leave less of the rows do better first: their runtime filters spare the reading, too.
const LEFT_BY_JOINS: f64 = 0.5;

/// Where rows are grouped first.
struct Place {
    /// On the left of so many joins.
    depth: usize,
    /// The columns that are read above, each with its slot.
    keys: Vec<(Slot, Expr)>,
    groups: f64,
}

impl Binder<'_> {
    /// The operators that give the groups, of which `rows` are expected.
    pub(super) fn aggregated(&self, level: usize, aggregate: Aggregate, rows: f64) -> Result<Node> {
        if matches!(aggregate.input.kind, NodeKind::Join(_))
            && self.env.may(Optimization::PartialAggregation)
            && let Some(parts) = aggregate
                .calls
                .iter()
                .map(AggregateCall::parts)
                .collect::<Option<Vec<_>>>()
            && let Some(place) = self.place_of_first_step(level, &aggregate)
        {
            return in_two_steps(aggregate, rows, &parts, place, self.blocks[level].width);
        }
        Ok(Node::new(rows, NodeKind::Aggregate(Box::new(aggregate))))
    }

    /// The lowest that is worth it.
    fn place_of_first_step(&self, level: usize, aggregate: &Aggregate) -> Option<Place> {
        let args = columns_of(aggregate.calls.iter().flat_map(|call| &call.args));
        if !args.iter().all(|(_, column)| self.is_stored(level, column)) {
            return None;
        }
        // A column that is only grouped by may be of any type: both steps take the same values for equal.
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
                || !Needs::of(read.iter().copied()).nothing()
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
            // Without a key no rows would make a group, too.
            if are_exact
                && !keys.is_empty()
                && keys.iter().all(|(_, key)| self.is_stored(level, key))
                && let Some(groups) = self.distinct(level, keys.iter().map(|(_, key)| key))
                && groups.max(1.0) * ROWS_OF_GROUP <= node.rows
                && aggregate.input.rows >= node.rows * LEFT_BY_JOINS
            {
                found = Some(Place { depth, keys, groups });
            }
        }
        found
    }

    /// Is it a table's column? What a query computes may have more digits than its type says.
    fn is_stored(&self, level: usize, column: &Expr) -> bool {
        let block = &self.blocks[level];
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

/// It needs its left rows in no order, and reads nothing of them but by [`Node::exprs`].
fn takes_groups(join: &Join) -> bool {
    match (&join.method, &join.right.kind) {
        (JoinMethod::Hash { .. } | JoinMethod::Loop, _) => true,
        (JoinMethod::Index, NodeKind::Table(scan)) => scan.intersected.is_empty(),
        _ => false,
    }
}

/// Unlike `'a'` and `'A'`, or the two zeros of doubles.
fn is_same_if_equal(ty: &FieldType) -> bool {
    ty.is_integer() || ty.is_time() || ty.tp == TypeCode::NewDecimal
}

/// Each once, with its slot.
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

/// The value of `expr`, which is in that slot by now.
fn value_at(slot: Slot, expr: &Expr) -> Expr {
    Expr::column(slot, expr.field_type().clone(), &expr_text(expr)).with_coercibility(expr.coercibility())
}

/// Gives the rows that `whole` would. `parts`: of each of its calls. The results of the first step stand behind the `width` slots
/// of the tables: joins hand on all of a left row.
fn in_two_steps(
    mut whole: Aggregate,
    rows: f64,
    parts: &[Vec<AggregateCall>],
    place: Place,
    width: usize,
) -> Result<Node> {
    let Place { depth, keys, groups } = place;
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
            return Err(Error::bug("groups below what is no join"));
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
    };
    *left = project(Node::new(groups, NodeKind::Aggregate(Box::new(partial))), row);
    Ok(project(
        Node::new(rows, NodeKind::Aggregate(Box::new(whole))),
        results,
    ))
}
