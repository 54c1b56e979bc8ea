//! Decides which part of a query the store's coprocessor evaluates.
//!
//! The decision is made at each execution, so that a cached plan suits any parameter values and any
//! transaction. The executor and EXPLAIN both call this module, and therefore agree. They first check that
//! the session and its transaction allow push-down.
//!
//! 1. `source` describes a scan to the coprocessor, and splits its predicates into pushed and local ones.
//!    `translate` converts a predicate, and `constants` the values in it.
//! 2. If the operator above the scan is a limit, a top-N or an aggregation (`aggregate`), the coprocessor
//!    also reduces the rows of each region. The operator then runs on this node over the reduced rows.
//!
//! Push-down changes neither the rows nor their order. The coprocessor's top-N is not stable and its groups
//! are unordered, so the columns of the scanned key are used to restore the order of local execution.

mod aggregate;
mod constants;
mod source;
mod translate;

use std::sync::Arc;

use ilmenite_codec::key::{TABLE_PREFIX_LEN, record_key_beside};
use ilmenite_codec::{HandleEncoder, HandleRef};
use ilmenite_coprocessor::{MAX_TOP_N, Output, Program, SortKey as RemoteSortKey};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Comparer, EvalContext, Expr, Op};
use ilmenite_types::{Datum, FieldType, TypeCode};

use crate::{AccessPath, BytesRange, Limit, Node, NodeKind, Slot, SortKey, TableScan, limit_number};
pub use aggregate::AggregatePushdown;
use source::PushedSource;

/// A scan that the coprocessor runs, compiled for the parameter values of one execution.
pub struct Pushdown {
    pub scan: Arc<TableScan>,
    pub program: Program,
    /// The predicates that this node must still evaluate on the returned rows or index entries.
    pub local: Vec<Expr>,
    /// The destination of each returned value. Slots beyond the scan's width hold partial aggregates and key
    /// columns.
    pub slots: Vec<Slot>,
    /// The number of slots in a row, including those beyond the scan's width.
    pub width: usize,
    pub reduction: Reduction,
    /// Whether each of the scan's predicates is pushed, in the order of `conditions_of`.
    is_pushed: Vec<bool>,
}

/// The operator that the coprocessor applies to the rows that pass the pushed predicates.
pub enum Reduction {
    /// The scan returns all of those rows, with the needed columns only.
    None,
    /// The scan returns index entries, whose rows this node then fetches.
    Lookup(RowKeyBuilder),
    /// Only the first rows are needed. Their number is unknown if local predicates remain.
    Limit(Option<u64>),
    TopN(u64),
    /// Partial aggregation. The values from slot `order_from` on are the key columns of each group's first
    /// row, and `order` has their comparers.
    Groups {
        order_from: Slot,
        order: Vec<Comparer>,
    },
}

/// Builds record keys from the handle columns of index entries.
pub struct RowKeyBuilder {
    /// The slot of the first handle column. The handle columns end the row.
    from: Slot,
    /// The encoder of a common handle, or `None` for an integer handle.
    encoder: Option<HandleEncoder>,
}

impl RowKeyBuilder {
    /// Returns the record key for an index entry. `index_key` is any key of the same table or partition.
    pub fn row_key(&self, entry: &[Datum], index_key: &[u8], eval: &EvalContext) -> Result<Vec<u8>> {
        let key = |handle: HandleRef<'_>| record_key_beside(index_key, handle);
        match (&self.encoder, &entry[self.from..]) {
            (Some(encoder), values) => Ok(key(encoder.encode(values, Some(&eval.time_zone))?.as_ref())),
            (None, [Datum::Int(id)]) => Ok(key(HandleRef::Int(*id))),
            (None, [Datum::UInt(id)]) => Ok(key(HandleRef::Int(*id as i64))),
            (None, _) => Err(Error::bug(
                "the coprocessor returned an index entry without a row handle",
            )),
        }
    }
}

impl Pushdown {
    /// Pushes down the predicates and the projection of a scan. `needed` selects the slots that later
    /// operators read, and does not influence whether the scan is pushed down. Returns `None` if push-down is
    /// impossible or would transfer as much as a plain scan.
    pub fn of_scan(scan: &Arc<TableScan>, needed: &dyn Fn(Slot) -> bool, eval: &EvalContext) -> Option<Self> {
        if source::is_lookup(scan) {
            return Pushdown::of_lookup(scan, eval);
        }
        let source = PushedSource::new(scan, Vec::new(), eval).filter(PushedSource::saves_transfer)?;
        let reduction = scan
            .limit
            .map_or(Reduction::None, |rows| Reduction::Limit(Some(rows)));
        let (columns, slots) = source.outputs(needed);
        let limit = scan.limit;
        source.finish(Output::Rows { columns, limit }, slots, reduction)
    }

    /// Pushes down the predicates on the entries of a non-covering index.
    fn of_lookup(scan: &Arc<TableScan>, eval: &EvalContext) -> Option<Self> {
        if scan.index_filter.is_empty() {
            return None;
        }
        let (handle, encoder) = source::handle_columns(&scan.table)?;
        let source = PushedSource::new(scan, handle, eval).filter(PushedSource::saves_transfer)?;
        let (mut columns, mut slots) = source.outputs(&|_| false);
        columns.extend_from_slice(&source.key_columns);
        slots.extend(scan.width..scan.width + source.key_columns.len());
        let from = scan.width;
        let reduction = Reduction::Lookup(RowKeyBuilder { from, encoder });
        source.finish(Output::Rows { columns, limit: None }, slots, reduction)
    }

    /// Pushes down a `Limit`, or a `Sort` with a limit, together with the scan below it. Returns `None` if
    /// the operator stays on this node, in which case [`Pushdown::of_scan`] may still apply.
    pub fn of_limit(node: &Node, eval: &EvalContext) -> Option<Self> {
        let (projection, table) = node.limited_scan()?;
        let NodeKind::Table(scan) = &table.kind else {
            return None;
        };
        if source::is_lookup(scan) {
            return None;
        }
        match &node.kind {
            NodeKind::Sort {
                keys,
                limit: Some(limit),
                ..
            } => Pushdown::of_top_n(scan, projection, keys, rows_of(limit, eval)?, eval),
            NodeKind::Limit { limit, .. } => {
                let source =
                    PushedSource::new(scan, Vec::new(), eval).filter(PushedSource::saves_transfer)?;
                let rows = rows_of(limit, eval)?.min(scan.limit.unwrap_or(u64::MAX));
                let limit = source.is_all_pushed().then_some(rows);
                let (columns, slots) = source.outputs(&|_| true);
                source.finish(Output::Rows { columns, limit }, slots, Reduction::Limit(limit))
            }
            _ => None,
        }
    }

    fn of_top_n(
        scan: &Arc<TableScan>,
        projection: Option<&[Expr]>,
        keys: &[SortKey],
        limit: u64,
        eval: &EvalContext,
    ) -> Option<Self> {
        let source = PushedSource::new(scan, source::key_columns(scan)?, eval)?;
        // An index orders unsigned handles as if they were signed, which no sort key can express.
        let is_wide = |ty: &FieldType| ty.tp == TypeCode::LongLong && ty.is_unsigned();
        let wraps = matches!(scan.path, AccessPath::Index { .. })
            && scan
                .table
                .handle_column()
                .is_some_and(|column| is_wide(&column.field_type));
        if limit > MAX_TOP_N || wraps || !source.is_all_pushed() || scan.limit.is_some() {
            return None;
        }
        let mut remote = Vec::new();
        for key in keys {
            let slot = match projection {
                Some(exprs) => slot_of(exprs.get(key.slot)?)?,
                None => key.slot,
            };
            let (column, ty) = source.column(slot)?;
            if key.comparer != Comparer::for_type(ty) {
                return None;
            }
            let descending = key.descending;
            remote.push(RemoteSortKey { column, descending });
        }
        // The local sort is stable, so rows that tie keep the order of the scan.
        let descending = scan.reverse;
        let ties = source.key_columns.iter();
        remote.extend(ties.map(|&column| RemoteSortKey { column, descending }));
        let (columns, slots) = source.outputs(&|_| true);
        let output = Output::TopN {
            columns,
            keys: remote,
            limit,
        };
        source.finish(output, slots, Reduction::TopN(limit))
    }

    /// Returns the predicates that the coprocessor evaluates.
    pub(crate) fn pushed(&self) -> impl Iterator<Item = &Expr> {
        let conditions = source::conditions_of(&self.scan).iter().zip(&self.is_pushed);
        conditions.filter_map(|(condition, is_pushed)| is_pushed.then_some(condition))
    }

    /// Builds the next row from the flat `values` of a page.
    pub fn row(&self, values: &mut impl Iterator<Item = Datum>) -> Vec<Datum> {
        let mut row = vec![Datum::Null; self.width];
        for (slot, value) in self.slots.iter().zip(values) {
            row[*slot] = value;
        }
        row
    }

    /// Divides a scan's ranges into the lists that one run of the program can read, in scan order. The ranges
    /// of a list ascend. They also stay within one partition if the result depends on the key columns,
    /// because those do not identify the partition.
    pub fn runs(&self, ranges: Vec<BytesRange>) -> Vec<Vec<BytesRange>> {
        let by_partition = match &self.reduction {
            Reduction::None | Reduction::Limit(_) => false,
            Reduction::Lookup(_) | Reduction::TopN(_) => true,
            Reduction::Groups { order, .. } => !order.is_empty(),
        };
        let follows = |last: &BytesRange, next: &BytesRange| {
            let is_same_partition = last.start.get(..TABLE_PREFIX_LEN) == next.start.get(..TABLE_PREFIX_LEN);
            last.end <= next.start && (is_same_partition || !by_partition)
        };
        let mut runs: Vec<Vec<BytesRange>> = Vec::new();
        for range in ranges.into_iter().filter(|range| range.start < range.end) {
            match runs.last_mut() {
                Some(run) if run.last().is_some_and(|last| follows(last, &range)) => run.push(range),
                _ => runs.push(vec![range]),
            }
        }
        if self.scan.reverse {
            runs.reverse();
        }
        runs
    }
}

impl TableScan {
    /// Returns whether the way in which the scan reads allows push-down. The coprocessor returns neither
    /// record keys nor stored rows, which locking and writing need, and it cannot compute virtual columns.
    pub fn suits_pushdown(&self) -> bool {
        !self.path.is_point()
            && self.key_slot.is_none()
            && self.raw_slot.is_none()
            && self.skip.is_none()
            && self.intersected.is_empty()
            && self.fulltext.is_none()
            && self.index().is_none_or(|index| index.has_column_keys())
            && (matches!(self.path, AccessPath::Index { .. }) || self.readers.extension.is_empty())
    }
}

impl Node {
    /// If this operator limits the rows of a scan that suits push-down, returns the expressions of the
    /// projection between them, if there is one, and the scan's node.
    pub fn limited_scan(&self) -> Option<(Option<&[Expr]>, &Node)> {
        let (NodeKind::Limit { input, .. }
        | NodeKind::Sort {
            input,
            limit: Some(_),
            ..
        }) = &self.kind
        else {
            return None;
        };
        let (projection, table) = match &input.kind {
            NodeKind::Project { input, exprs } => (Some(&exprs[..]), &**input),
            _ => (None, &**input),
        };
        let suits = matches!(&table.kind, NodeKind::Table(scan) if scan.suits_pushdown());
        // The value of a volatile expression may depend on the number of rows that it has seen.
        (suits && !projection.into_iter().flatten().any(Expr::is_volatile)).then_some((projection, table))
    }
}

fn slot_of(expr: &Expr) -> Option<Slot> {
    match expr.op {
        Op::Column { slot, .. } => Some(slot),
        _ => None,
    }
}

/// Returns the sum of a limit's offset and count, unless it is zero or one of them is invalid.
fn rows_of(limit: &Limit, eval: &EvalContext) -> Option<u64> {
    let number = |expr: &Expr| limit_number(&constants::value_of(expr, eval)?).ok();
    let offset = limit.offset.as_ref().map_or(Some(0), number)?;
    number(limit.count.as_ref()?)?
        .checked_add(offset)
        .filter(|rows| *rows > 0)
}
