//! The cost model, and the default selectivities used when there are no statistics. The estimates are rough,
//! but sufficient to distinguish a good access path from a bad one.

use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_expr::{EvalContext, Expr, Op};
use ilmenite_plan::expr_analysis::{is_fixed, walk};
use ilmenite_plan::{AccessPath, ColumnBound, Interval};
use ilmenite_types::TypeCode;

/// The table-level statistics that the cost model uses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TableStats {
    pub rows: f64,
}

/// The default selectivities of predicates on columns without statistics.
const EQUAL: f64 = 1.0 / VALUES;
pub(crate) const VALUES: f64 = 1000.0;
const FURTHER_EQUAL: f64 = 0.1;
const ONE_SIDED: f64 = 1.0 / 3.0;
const TWO_SIDED: f64 = 1.0 / 40.0;
pub(crate) const OTHER: f64 = 0.8;

/// The costs of scanning one row, scanning one index entry, and fetching one row by its key.
const SCAN_ROW: f64 = 1.0;
const SCAN_ENTRY: f64 = 0.6;
const FETCH_ROW: f64 = 3.0;
/// The cost of each fetch after the first `BULK_ROWS`. A fetch takes as long as scanning about 30 rows vectorized, or
/// 5 rows one by one, and the planner does not know which of the two the executor will do.
const BULK_FETCH_ROW: f64 = 12.0;
const BULK_ROWS: f64 = 5_000.0;
/// The cost of seeking to the start of a key range.
pub(crate) const SEEK: f64 = 5.0;
pub(crate) const SORT_ROW: f64 = 0.3;
/// The costs of inserting a row into a hash table, probing the hash table, producing a joined row, and
/// comparing one pair of rows.
const HASH_ROW: f64 = 1.0;
pub(crate) const HASH_PROBE: f64 = 0.5;
pub(crate) const JOINED_ROW: f64 = 0.2;
const PAIR: f64 = 0.3;
/// The fixed overhead of one subquery execution, excluding the rows that it reads.
pub(crate) const RUN: f64 = 40.0;
/// The cost of a row read by an index join lookup, as a multiple of the cost of the same row read in a large
/// batch.
const LOOK_UP: f64 = 1.5;

/// The cost of locking a row, which is mostly the time that other transactions wait for it.
const LOCK_ROW: f64 = 4.0 * FETCH_ROW;
/// The additional cost of locking a whole table. Even for a small table, a locking scan must use an index
/// if there is one, because applications rely on MySQL doing so.
const LOCK_TABLE: f64 = 100.0 * LOCK_ROW;

/// Returns the cost of locking `rows` rows by `path`. `stops_early` is whether a LIMIT ends an ordered scan.
pub(crate) fn of_locks(path: &AccessPath, rows: f64, stops_early: bool) -> f64 {
    let is_whole_table = path.bounds().is_empty() && !stops_early;
    rows * LOCK_ROW + if is_whole_table { LOCK_TABLE } else { 0.0 }
}

/// Returns the cost of reading `rows` rows by `path`. `left_by_index` is the selectivity of the filter that
/// is evaluated on index entries.
pub(crate) fn of_path(path: &AccessPath, rows: f64, left_by_index: f64) -> f64 {
    match path {
        AccessPath::Table { point: true, .. } => rows * FETCH_ROW,
        AccessPath::Table { .. } => SEEK + rows * SCAN_ROW,
        AccessPath::Index { covering: true, .. } => SEEK + rows * SCAN_ENTRY,
        AccessPath::Index { point: true, .. } => rows * 2.0 * FETCH_ROW,
        AccessPath::Index { .. } => SEEK + rows * (SCAN_ENTRY + left_by_index * FETCH_ROW),
    }
}

/// Returns the cost to add to `of_path` if a plain read needs all of the `fetched` rows of an index range.
///
/// A large table scan is vectorized, which speeds it up far more than it does fetches. That does not hold for
/// long rows, whose bytes dominate both costs.
pub(crate) fn of_bulk_fetch(path: &AccessPath, table: &TableInfo, fetched: f64) -> f64 {
    use TypeCode::{Blob, Json, LongBlob, MediumBlob};
    let is_long = |column: &ColumnInfo| matches!(column.field_type.tp, Blob | MediumBlob | LongBlob | Json);
    let is_bulk = fetched > BULK_ROWS
        && !path.bounds().is_empty()
        && matches!(path, AccessPath::Index { covering: false, .. });
    match is_bulk && !table.columns.iter().any(is_long) {
        true => (fetched - BULK_ROWS) * (BULK_FETCH_ROW - FETCH_ROW),
        false => 0.0,
    }
}

/// Returns the net cost saved by an index intersection that scans `entries` entries of another index and
/// reduces the number of row fetches from `fetched` to `left`.
pub(crate) fn spared(entries: f64, fetched: f64, left: f64) -> f64 {
    (fetched - left) * FETCH_ROW - SEEK - entries * (SCAN_ENTRY + HASH_PROBE) - fetched * JOINED_ROW
}

/// Returns the cost of sorting `rows` rows.
pub(crate) fn sorted(rows: f64) -> f64 {
    rows.max(1.0) * rows.log2().max(1.0) * SORT_ROW
}

/// Returns the cost of a loose index scan that reads the first entry of each of `groups` groups.
pub(crate) fn skipped(groups: f64) -> f64 {
    groups * 4.0 * SEEK
}

/// Returns the cost of buffering the right side of a join, which is paid before the first left row can be
/// joined.
pub(crate) fn kept(right_rows: f64) -> f64 {
    right_rows * HASH_ROW
}

/// Returns the cost of a hash join that builds its hash table from the right side.
pub(crate) fn hashed(left_rows: f64, right_rows: f64) -> f64 {
    right_rows * HASH_ROW + left_rows * HASH_PROBE
}

/// Returns the cost of a nested loop join that compares every left row with every right row.
pub(crate) fn paired(left_rows: f64, right_rows: f64) -> f64 {
    right_rows * HASH_ROW + left_rows * right_rows * PAIR
}

/// Returns the cost of an index join that performs one lookup of the given `cost` for each left row.
pub(crate) fn looked_up(left_rows: f64, cost: f64) -> f64 {
    left_rows * cost * LOOK_UP
}

/// Estimates the number of rows within `bounds` on the leading columns of a key, without column statistics.
/// `values` returns a column's distinct value count if one was inferred from join predicates.
pub(crate) fn rows_in(
    stats: TableStats,
    bounds: &[ColumnBound],
    int_handle: bool,
    values: impl Fn(usize) -> Option<f64>,
    ctx: &EvalContext,
) -> f64 {
    let mut rows = stats.rows.max(1.0);
    let mut points = 1.0;
    for (at, bound) in bounds.iter().enumerate() {
        if let Some(count) = bound.pinned() {
            points *= count as f64;
            let part = match values(bound.column) {
                Some(values) => 1.0 / values,
                None if at == 0 => EQUAL,
                None => FURTHER_EQUAL,
            };
            rows = (rows * part).max(1.0);
            continue;
        }
        if int_handle
            && let Some(width) = bound
                .all
                .iter()
                .filter_map(|union| width(union, ctx))
                .reduce(f64::min)
        {
            return width.min(stats.rows).max(1.0);
        }
        rows *= bound.all.iter().map(|union| part_of(union)).product::<f64>();
    }
    (rows * points).clamp(1.0, stats.rows.max(1.0))
}

/// Returns the default selectivity of a union of intervals.
pub(crate) fn part_of(union: &[Interval]) -> f64 {
    union.iter().map(part_of_one).sum::<f64>().min(1.0)
}

fn part_of_one(interval: &Interval) -> f64 {
    match interval {
        Interval::Point { .. } | Interval::Cells(_) | Interval::Elements { .. } | Interval::Null => EQUAL,
        Interval::Selected { count, .. } => EQUAL * *count as f64,
        Interval::Prefix { .. } => TWO_SIDED,
        Interval::Between {
            low: Some(_),
            high: Some(_),
        } => TWO_SIDED,
        Interval::Between {
            low: None,
            high: None,
        } => 1.0,
        Interval::Between { .. } => ONE_SIDED,
    }
}

/// Returns the number of integers that the intervals span, if it is known at planning time.
fn width(union: &[Interval], ctx: &EvalContext) -> Option<f64> {
    let mut width = 0.0;
    for interval in union {
        width += match interval {
            Interval::Point { .. } => 1.0,
            Interval::Null => 0.0,
            Interval::Between {
                low: Some(low),
                high: Some(high),
            } => (number(&high.value, ctx)? - number(&low.value, ctx)? + 1.0).max(0.0),
            _ => return None,
        };
    }
    Some(width)
}

fn number(expr: &Expr, ctx: &EvalContext) -> Option<f64> {
    if !is_fixed(expr) {
        return None;
    }
    let mut outer = false;
    walk(expr, &mut |node| outer |= matches!(node.op, Op::Outer { .. }));
    if outer {
        return None;
    }
    ilmenite_expr::value::to_f64(&expr.eval(&[], ctx).ok()?, ctx).ok()
}

/// Returns the default selectivity of a conjunction of predicates, assuming that they are independent.
pub(crate) fn selectivity<'e>(conditions: impl IntoIterator<Item = &'e Expr>) -> f64 {
    conditions
        .into_iter()
        .map(|condition| match &condition.op {
            Op::CompareInt(op) | Op::Compare(op, _) => match op {
                ilmenite_expr::CmpOp::Eq | ilmenite_expr::CmpOp::NullSafeEq => EQUAL,
                ilmenite_expr::CmpOp::Ne => 1.0,
                _ => ONE_SIDED,
            },
            Op::In { negated: false, .. } => (EQUAL * condition.args.len() as f64).min(0.5),
            Op::Between { negated: false, .. } => TWO_SIDED,
            Op::IsNull { negated: false } => EQUAL,
            _ => OTHER,
        })
        .product()
}
