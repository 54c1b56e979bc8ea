//! Pushes partial aggregation down into a scan.
//!
//! The coprocessor returns partial groups. Each becomes a row with the layout of the scan, in which the
//! grouping columns and the columns that are read from the group's first row are filled in. Two more values
//! follow for each aggregate call: its partial result, and the number of values in it.

use std::sync::Arc;

use ilmenite_coprocessor::{Aggregate as RemoteAggregate, Output};
use ilmenite_expr::{AggregateCall, AggregateKind, Comparer, EvalContext, Expr};
use ilmenite_types::{Datum, TypeCode};

use super::constants::{Domain, value_of};
use super::source::{PushedSource, is_lookup, key_columns};
use super::{Pushdown, Reduction, slot_of};
use crate::{AccessPath, Aggregate, EvalRequirements, Node, NodeKind, TableScan};

/// An aggregation fetches at most this fraction of a table's rows through an index before it switches to a
/// pushed-down table scan. It bounds the transfer if the planner's estimate for the index was too low.
const LOOKUP_FRACTION: f64 = 1.0 / 200.0;
/// The same fraction for a covering index, whose entries are smaller and much faster to read.
const ENTRY_FRACTION: f64 = 1.0 / 50.0;
/// The number of index entries that an aggregation may read regardless of the table's size.
const MIN_BUDGET: u64 = 64;
/// Partial aggregation is skipped if statistics predict more groups than this for each input row, because the
/// groups would then be larger than the rows.
const MAX_GROUPS_PER_ROW: f64 = 0.5;
/// Fewer estimated groups than this are always pushed down. They cost little, and a store's row count may lag
/// so far that a table seems to have no more rows than groups.
const FEW_GROUPS: f64 = 1000.0;

/// The pushed-down input of an aggregation.
pub struct AggregatePushdown {
    pub partial: Pushdown,
    /// If set, the planned index scans run first, without push-down. `partial` replaces them only if their
    /// ranges have more than this many entries.
    pub index_budget: Option<u64>,
}

impl AggregatePushdown {
    /// Pushes down the aggregation in `node`. Returns `None` if it stays on this node, in which case
    /// [`Pushdown::of_scan`] may still apply to its input.
    pub fn of(node: &Node, eval: &EvalContext) -> Option<Self> {
        let NodeKind::Aggregate(aggregate) = &node.kind else {
            return None;
        };
        if !aggregate.sorted_by.is_empty() {
            return None;
        }
        if let NodeKind::Table(scan) = &aggregate.input.kind {
            let has_many_groups = !aggregate.keys.is_empty()
                && scan.statistics.is_some()
                && node.rows > FEW_GROUPS.max(MAX_GROUPS_PER_ROW * aggregate.input.rows);
            if has_many_groups {
                return None;
            }
            if let Some(partial) = partial(aggregate, scan, eval) {
                let index_budget = None;
                return Some(AggregatePushdown {
                    partial,
                    index_budget,
                });
            }
        }
        let fallback = aggregate.fallback_scan.as_ref()?;
        let scans = Vec::from_iter(aggregate.scans().map(|(_, scan)| &**scan));
        let fraction = match &scans[..] {
            _ if scans.iter().all(|scan| scan.path.is_point()) => return None,
            [only] if reads_every_row(only) => None,
            // The scan transfers nothing but the entries that match.
            [only] if !is_lookup(only) && only.filter.is_empty() => return None,
            _ if scans.iter().any(|scan| is_lookup(scan)) => Some(LOOKUP_FRACTION),
            _ => Some(ENTRY_FRACTION),
        };
        let rows = fallback.table_rows?;
        Some(AggregatePushdown {
            partial: partial(aggregate, fallback, eval)?,
            index_budget: fraction.map(|fraction| ((rows * fraction) as u64).max(MIN_BUDGET)),
        })
    }
}

impl Aggregate {
    /// Returns the scans that feed the aggregation directly, with their nodes: one scan, or the branches of
    /// an index merge.
    pub fn scans(&self) -> impl Iterator<Item = (&Node, &Arc<TableScan>)> {
        let inputs = match &self.input.kind {
            NodeKind::IndexMerge(merge) => &merge.inputs[..],
            _ => std::slice::from_ref(&self.input),
        };
        inputs.iter().filter_map(|input| match &input.kind {
            NodeKind::Table(scan) => Some((input, scan)),
            _ => None,
        })
    }
}

/// Returns whether an index scan reads at least one entry for each row of the partitions that it visits.
fn reads_every_row(scan: &TableScan) -> bool {
    let AccessPath::Index { index, bounds, .. } = &scan.path else {
        return false;
    };
    let has_each_row = scan
        .table
        .index_by_id(*index)
        .is_some_and(|index| index.has_each_row());
    has_each_row && bounds.is_empty() && scan.readers.branches.is_empty()
}

fn partial(aggregate: &Aggregate, scan: &Arc<TableScan>, eval: &EvalContext) -> Option<Pushdown> {
    let firsts = &aggregate.firsts;
    let are_firsts_plain = EvalRequirements::of(firsts).nothing() && !firsts.iter().any(Expr::is_volatile);
    if is_lookup(scan) || scan.limit.is_some() || !are_firsts_plain {
        return None;
    }
    let order = match aggregate.keys.is_empty() {
        true => Vec::new(),
        false => key_columns(scan)?,
    };
    let source = PushedSource::new(scan, order, eval).filter(PushedSource::is_all_pushed)?;
    let (mut aggregates, mut slots) = (Vec::new(), Vec::new());
    for (nth, call) in aggregate.calls.iter().enumerate() {
        for (offset, part) in parts_of(call, &source, eval)?.into_iter().enumerate() {
            slots.extend(part.is_some().then_some(scan.width + 2 * nth + offset));
            aggregates.extend(part);
        }
    }
    let (mut keys, mut key_slots) = (Vec::new(), Vec::new());
    for key in &aggregate.keys {
        let slot = slot_of(key)?;
        let (column, ty) = source.column(slot)?;
        if Comparer::for_type(key.field_type()) != Comparer::for_type(ty) {
            return None;
        }
        keys.push(column);
        key_slots.push(slot);
    }
    let mut read = Vec::new();
    firsts.iter().for_each(|first| first.slots(&mut read));
    for slot in read {
        if !key_slots.contains(&slot) && !slots.contains(&slot) {
            aggregates.push(RemoteAggregate::First(source.column(slot)?.0));
            slots.push(slot);
        }
    }
    let order_from = scan.width + 2 * aggregate.calls.len();
    let mut order = Vec::new();
    for (nth, &column) in source.key_columns.iter().enumerate() {
        aggregates.push(RemoteAggregate::First(column));
        slots.push(order_from + nth);
        order.push(Comparer::for_type(source.column_type(column)));
    }
    slots.extend(key_slots);
    let reduction = Reduction::Groups { order_from, order };
    source.finish(Output::Groups { aggregates, keys }, slots, reduction)
}

/// Returns the aggregates that compute the partial result of `call`, and the number of values in it. Either
/// is omitted if the call does not need it.
fn parts_of(
    call: &AggregateCall,
    source: &PushedSource<'_>,
    eval: &EvalContext,
) -> Option<[Option<RemoteAggregate>; 2]> {
    let translator = source.translator(eval);
    let is_never_null = |arg: &Expr| value_of(arg, eval).is_some_and(|value| value != Datum::Null);
    Some(match (call.kind, &call.args[..]) {
        _ if call.distinct => return None,
        (AggregateKind::Count, args) if args.iter().all(is_never_null) => {
            [None, Some(RemoteAggregate::CountRows)]
        }
        (AggregateKind::Count, [arg]) => [None, Some(RemoteAggregate::Count(translator.value(arg)?))],
        // A sum of doubles depends on the order of the additions, so it stays on this node.
        (AggregateKind::Sum | AggregateKind::Avg, [arg])
            if arg.field_type().is_integer() || arg.field_type().tp == TypeCode::NewDecimal =>
        {
            let value = translator.value(arg)?;
            let count = (call.kind == AggregateKind::Avg).then(|| RemoteAggregate::Count(value.clone()));
            [Some(RemoteAggregate::Sum(value)), count]
        }
        (AggregateKind::Min | AggregateKind::Max, [arg]) => {
            let (column, ty) = source.column(slot_of(arg)?)?;
            if !Domain::of(ty)?.is_ordered_by(&Comparer::for_type(arg.field_type()), eval) {
                return None;
            }
            match call.kind {
                AggregateKind::Min => [Some(RemoteAggregate::Min(column)), None],
                _ => [Some(RemoteAggregate::Max(column)), None],
            }
        }
        _ => return None,
    })
}
