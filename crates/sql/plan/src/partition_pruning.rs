//! Partition pruning. The partitions to read are derived from the predicates on the partitioning columns.
//! Pruning happens each time a scan runs, because the values may come from parameters or from rows of other
//! tables.

use std::sync::Arc;

use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_codec::key::{RECORD_PREFIX_LEN, TABLE_PREFIX_LEN, table_prefix};
use ilmenite_codec::memcomparable::read_i64;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Comparer, EvalContext};
use ilmenite_table::Partitioner;
use ilmenite_types::{Datum, FieldType, Time, TimeKind, TypeCode};

use crate::ResolvedTable;
use crate::bound_conversion::to_column;
use crate::column_bound::{ColumnBound, Interval, IntervalEndpoint};
use crate::expr_analysis::is_fixed;
use crate::key_ranges::{BytesRange, KeyBuilder};

/// The maximum number of value combinations that are mapped to partitions individually. Beyond this limit,
/// all partitions are read.
const MAX_COMBINATIONS: usize = 1024;

/// The information that a scan needs to prune partitions.
#[derive(Debug)]
pub struct PartitionedScan {
    partitioner: Arc<Partitioner>,
    /// The partitions named in PARTITION (…), if any. No other partition is read.
    named: Option<Vec<usize>>,
    /// The bounds on the partitioning columns.
    bounds: Vec<ColumnBound>,
    /// The types of the table's columns, up to the last partitioning column. They describe the rows passed to
    /// the partitioner.
    types: Vec<FieldType>,
    /// The key encoder for the partitioning columns, if ranges of encoded keys map directly to partitions.
    keys: Option<KeyBuilder>,
    /// The position of the integer handle column, if it is the only partitioning column.
    by_handle: Option<usize>,
    /// Whether the partitioning function is YEAR() or EXTRACT(). Pruning then cannot replace an exclusive
    /// upper bound with the preceding date. For example, `d < '2020-02-01'` also matches '2020-02-00', which
    /// belongs to February's partition.
    by_months: bool,
    /// The estimated fraction of the table's rows that are in the partitions to be read.
    part_read: f64,
}

impl PartitionedScan {
    pub fn new(
        of: &ResolvedTable,
        partitioner: Arc<Partitioner>,
        named: Option<Vec<usize>>,
        bounds: Vec<ColumnBound>,
        ctx: &EvalContext,
    ) -> Result<Self> {
        let table: &TableInfo = &of.info;
        let columns = partitioner.columns();
        let width = columns.iter().max().map_or(0, |last| last + 1);
        let by_handle = table.handle_column().map(|column| column.offset);
        let mut scan = PartitionedScan {
            named,
            bounds,
            types: table.columns[..width]
                .iter()
                .map(|column| column.field_type.clone())
                .collect(),
            keys: match partitioner.has_column_keys() {
                true => Some(KeyBuilder::for_columns(table, columns)?),
                false => None,
            },
            by_months: table.partition.iter().any(|of| {
                ["year(", "extract("]
                    .iter()
                    .any(|name| of.expression.starts_with(name))
            }),
            by_handle: by_handle.filter(|handle| columns == [*handle]),
            partitioner,
            part_read: 1.0,
        };
        scan.part_read = scan.part_of(of.partition_rows.as_deref(), ctx);
        Ok(scan)
    }

    /// Estimates the fraction of the table's rows that remain after pruning. `rows` holds the row count of
    /// each partition, if known.
    fn part_of(&self, rows: Option<&[f64]>, ctx: &EvalContext) -> f64 {
        if self.bounds.is_empty() && self.named.is_none() {
            return 1.0;
        }
        let count = self.partitioner.ids().len();
        let Some(places) = self.known_places(ctx) else {
            // The partitions depend on rows of other tables, so they are not known until execution.
            return match self.reads_one() {
                true => 1.0 / count as f64,
                false => 1.0,
            };
        };
        let known = rows.map(|rows| (rows, rows.iter().sum::<f64>()));
        match known {
            Some((rows, all)) if rows.len() == count && all > 0.0 => {
                places.iter().map(|place| rows[*place]).sum::<f64>() / all
            }
            _ => places.len() as f64 / count as f64,
        }
    }

    /// Returns the fraction of the rows within the key `bounds` that remain after partition pruning. It is 1
    /// if `bounds` already restrict a partitioning column, so that the selectivity of that restriction is not
    /// applied twice.
    pub fn part_read(&self, bounds: &[ColumnBound]) -> f64 {
        let mut columns = self.partitioner.columns().iter();
        match columns.any(|column| bounds.iter().any(|bound| bound.column == *column)) {
            true => 1.0,
            false => self.part_read,
        }
    }

    /// Returns the indexes of the partitions to read, or `None` if they cannot be determined at planning
    /// time.
    pub fn known_places(&self, ctx: &EvalContext) -> Option<Vec<usize>> {
        let mut exprs = Vec::new();
        self.bounds.iter().for_each(|bound| bound.exprs(&mut exprs));
        let known = exprs.iter().all(|expr| is_fixed(expr) && !expr.has_outer());
        known.then(|| self.places(&[], ctx).ok()).flatten()
    }

    /// Replicates `ranges` into each partition that remains after pruning. If the table is partitioned by its
    /// handle and all ranges are single-row lookups, each range goes only to its own partition, and their
    /// order is preserved.
    pub fn spread(
        &self,
        ranges: Vec<BytesRange>,
        row: &[Datum],
        ctx: &EvalContext,
    ) -> Result<Vec<BytesRange>> {
        if let Some(column) = self.by_handle
            && ranges
                .iter()
                .all(|range| range.point && range.start.get(9..11) == Some(b"_r"))
        {
            return self.spread_handles(ranges, column);
        }
        let places = self.places(row, ctx)?;
        let mut spread = Vec::with_capacity(places.len() * ranges.len());
        for place in places {
            let id = self.partitioner.ids()[place];
            spread.extend(ranges.iter().cloned().map(|range| moved(range, id)));
        }
        Ok(spread)
    }

    fn spread_handles(&self, ranges: Vec<BytesRange>, column: usize) -> Result<Vec<BytesRange>> {
        let mut row = vec![Datum::Null; self.types.len()];
        let mut spread = Vec::with_capacity(ranges.len());
        for range in ranges {
            let handle = read_i64(&range.start[RECORD_PREFIX_LEN..]).unwrap_or_default();
            row[column] = match self.types[column].is_unsigned() {
                true => Datum::UInt(handle as u64),
                false => Datum::Int(handle),
            };
            let place = self.partitioner.locate(&row, None)?;
            if let Some(place) = place.filter(|place| self.is_named(*place)) {
                spread.push(moved(range, self.partitioner.ids()[place]));
            }
        }
        Ok(spread)
    }

    fn is_named(&self, place: usize) -> bool {
        self.named.as_ref().is_none_or(|named| named.contains(&place))
    }

    /// Returns the indexes of the partitions to read, in ascending order.
    pub(crate) fn places(&self, row: &[Datum], ctx: &EvalContext) -> Result<Vec<usize>> {
        let found = match &self.keys {
            _ if self.bounds.is_empty() => None,
            Some(keys) => Some(self.by_keys(keys, row, ctx)?),
            None => match self.by_values(row, ctx)? {
                Some(places) => Some(places),
                None => self.by_intervals(row, ctx)?,
            },
        };
        let mut places = found.unwrap_or_else(|| (0..self.partitioner.ids().len()).collect());
        places.retain(|place| self.is_named(*place));
        places.sort_unstable();
        places.dedup();
        Ok(places)
    }

    fn by_keys(&self, keys: &KeyBuilder, row: &[Datum], ctx: &EvalContext) -> Result<Vec<usize>> {
        let whole = self.bounds.len() == self.partitioner.columns().len();
        let mut places = Vec::new();
        for range in keys.ranges(&self.bounds, row, ctx)? {
            let point = range.point && whole;
            places.extend(self.partitioner.within(&range.start, &range.end, point));
        }
        Ok(places)
    }

    /// Prunes by enumerating the value combinations of the partitioning columns. Returns `None` if a column
    /// is not restricted to a list of values, or if there are too many combinations.
    fn by_values(&self, row: &[Datum], ctx: &EvalContext) -> Result<Option<Vec<usize>>> {
        let mut rows = vec![vec![Datum::Null; self.types.len()]];
        for &column in self.partitioner.columns() {
            let Some(bound) = self.bounds.iter().find(|bound| bound.column == column) else {
                return Ok(None);
            };
            let Some(values) = values_of(bound, &self.types[column], row, ctx)? else {
                return Ok(None);
            };
            if rows.len() * values.len() > MAX_COMBINATIONS {
                return Ok(None);
            }
            let with = |row: &Vec<Datum>, value: &Datum| {
                let mut row = row.clone();
                row[column] = value.clone();
                row
            };
            rows = rows
                .iter()
                .flat_map(|row| values.iter().map(|value| with(row, value)))
                .collect();
        }
        let mut places = Vec::with_capacity(rows.len());
        for row in rows {
            // A value that maps to no partition cannot match any row.
            places.extend(self.partitioner.locate(&row, Some(&ctx.time_zone))?);
        }
        Ok(Some(places))
    }

    /// Prunes range partitions whose partitioning function increases monotonically with a single column. A
    /// partition is skipped if any one predicate excludes it. Returns `None` if no predicate can be used.
    fn by_intervals(&self, row: &[Datum], ctx: &EvalContext) -> Result<Option<Vec<usize>>> {
        let [bound] = &self.bounds[..] else {
            return Ok(None);
        };
        let ty = &self.types[bound.column];
        let at_value = |value: Datum| {
            let mut row = vec![Datum::Null; self.types.len()];
            row[bound.column] = value;
            row
        };
        let mut left: Option<Vec<usize>> = None;
        'conditions: for union in &bound.all {
            let mut places = Vec::new();
            for interval in union {
                let Some((low, high)) = ends(interval, ty, self.by_months, row, ctx)? else {
                    continue 'conditions;
                };
                let (low, high) = (low.map(at_value), high.map(at_value));
                let zone = &ctx.time_zone;
                match self.partitioner.between(low.as_deref(), high.as_deref(), zone)? {
                    Some(found) => places.extend(found),
                    None => continue 'conditions,
                }
            }
            left = Some(match left {
                None => places,
                Some(left) => left.into_iter().filter(|place| places.contains(place)).collect(),
            });
        }
        Ok(left)
    }

    /// Returns whether reading the partitions one after another, each in `order`, produces that order
    /// overall. `order` consists of (column position, descending) pairs. `handles` is set if the scan looks
    /// up single rows by handle. `reverse` is set if the last partition is read first. It is not implied by
    /// `order`, because a reverse scan of a descending key returns ascending values.
    pub fn keeps(&self, order: &[(usize, bool)], handles: bool, reverse: bool) -> bool {
        if self.reads_one() || (handles && self.by_handle.is_some()) {
            return true;
        }
        let columns = self.partitioner.columns();
        let begins_so = columns
            .iter()
            .zip(order)
            .all(|(column, wanted)| *wanted == (*column, reverse));
        self.partitioner.is_in_order() && begins_so
    }

    /// Returns whether each execution reads at most one partition, even if that partition is not known yet.
    fn reads_one(&self) -> bool {
        self.partitioner.columns().iter().all(|column| {
            let mut bounds = self.bounds.iter();
            bounds.any(|bound| bound.column == *column && is_pinned(bound))
        })
    }

    /// Formats the names of the partitions to read for EXPLAIN.
    pub(crate) fn describe(&self, table: &TableInfo, ctx: &EvalContext) -> String {
        let Some(places) = self.known_places(ctx) else {
            return "decided by values".to_owned();
        };
        let definitions = table.partition.iter().flat_map(|of| &of.definitions);
        let names: Vec<&str> = definitions
            .enumerate()
            .filter(|(at, _)| places.contains(at))
            .map(|(_, one)| one.name.original.as_str())
            .collect();
        match names.len() {
            0 => "dual".to_owned(),
            all if all == self.partitioner.ids().len() => "all".to_owned(),
            _ => names.join(","),
        }
    }

    pub(crate) fn bounds(&self) -> &[ColumnBound] {
        &self.bounds
    }
}

/// Resolves the names in a PARTITION (…) clause to partition indexes.
pub fn named_partitions<'n>(table: &TableInfo, names: impl Iterator<Item = &'n str>) -> Result<Vec<usize>> {
    let partition = table
        .partition
        .as_ref()
        .ok_or_else(Error::partition_clause_without_partitions)?;
    names
        .map(|name| {
            let unknown = || Error::unknown_partition(name, &table.name);
            partition.find(name).ok_or_else(unknown)
        })
        .collect()
}

/// Returns the physical table IDs of the named partitions, which are the only partitions that the statement
/// may write to.
pub fn ids_of(table: &TableInfo, named: &Option<Vec<usize>>) -> Option<Arc<[TableId]>> {
    let ids: Vec<TableId> = table.physical_ids().collect();
    let named = named.as_ref()?;
    Some(named.iter().filter_map(|at| ids.get(*at).copied()).collect())
}

fn moved(mut range: BytesRange, id: TableId) -> BytesRange {
    let prefix = table_prefix(id);
    range.start[..TABLE_PREFIX_LEN].copy_from_slice(&prefix);
    range.end[..TABLE_PREFIX_LEN].copy_from_slice(&prefix);
    range
}

/// Returns whether the bound is an equality that matches at most one value of the column, whichever value its
/// other operand has at execution time.
fn is_pinned(bound: &ColumnBound) -> bool {
    bound.all.iter().any(|union| {
        matches!(
            &union[..],
            [Interval::Point {
                comparer: Comparer::Int | Comparer::Bytes(_),
                null_safe: false,
                ..
            }]
        )
    })
}

/// Returns the list of values to which one of the bound's predicates restricts the column, or `None` if no
/// predicate gives such a list.
fn values_of(
    bound: &ColumnBound,
    ty: &FieldType,
    row: &[Datum],
    ctx: &EvalContext,
) -> Result<Option<Vec<Datum>>> {
    'conditions: for union in &bound.all {
        let mut values = Vec::with_capacity(union.len());
        for interval in union {
            match interval {
                Interval::Null => values.push(Datum::Null),
                Interval::Point {
                    value,
                    comparer,
                    null_safe,
                } => {
                    let value = value.eval(row, ctx)?;
                    if value == Datum::Null {
                        values.extend(null_safe.then_some(Datum::Null));
                        continue;
                    }
                    match to_column(&value, ty, comparer, ctx)? {
                        Some((value, _)) if is_no_instant(&value, ctx) => continue 'conditions,
                        Some((value, order)) => values.extend(order.is_eq().then_some(value)),
                        None => continue 'conditions,
                    }
                }
                _ => continue 'conditions,
            }
        }
        return Ok(Some(values));
    }
    Ok(None)
}

/// The inclusive minimum and maximum of an interval, each `None` if unbounded. The outer `None` means that
/// they cannot be determined.
type IntervalEndpoints = Option<(Option<Datum>, Option<Datum>)>;

fn ends(
    interval: &Interval,
    ty: &FieldType,
    by_months: bool,
    row: &[Datum],
    ctx: &EvalContext,
) -> Result<IntervalEndpoints> {
    let Interval::Between { low, high } = interval else {
        return Ok(None);
    };
    let nearest = |edge: &IntervalEndpoint| -> Result<Option<(Datum, bool)>> {
        let value = edge.value.eval(row, ctx)?;
        if value == Datum::Null {
            return Ok(None);
        }
        let found = to_column(&value, ty, &edge.comparer, ctx)?;
        let found = found.filter(|(value, _)| !is_no_instant(value, ctx));
        Ok(found.map(|(value, order)| (value, order.is_eq() && !edge.inclusive)))
    };
    let low = match low {
        None => None,
        Some(edge) => match nearest(edge)? {
            Some((value, _)) => Some(value),
            None => return Ok(None),
        },
    };
    let high = match high {
        None => None,
        Some(edge) => match nearest(edge)? {
            Some((value, true)) if !by_months => match before(value, ty) {
                value if is_no_instant(&value, ctx) => return Ok(None),
                value => Some(value),
            },
            Some((value, _)) => Some(value),
            None => return Ok(None),
        },
    };
    Ok(Some((low, high)))
}

/// Returns whether the value is a TIMESTAMP that is out of range, or is an ambiguous or nonexistent local
/// time because of a clock change.
fn is_no_instant(value: &Datum, ctx: &EvalContext) -> bool {
    let zone = &ctx.time_zone;
    matches!(value, Datum::Time(time) if time.kind() == TimeKind::Timestamp
        && (time.check_timestamp_range(zone).is_err() || time.again(zone).is_some()))
}

/// Returns the preceding value of the column's type for a date or time value. Other values are returned
/// unchanged.
fn before(value: Datum, ty: &FieldType) -> Datum {
    let Datum::Time(time) = &value else { return value };
    let earlier = |time: &Time| match ty.tp {
        TypeCode::Date => time.add_days(-1),
        _ => time.add_micros(-10i64.pow(6 - ty.decimal.clamp(0, 6) as u32)),
    };
    match earlier(time) {
        Ok(earlier) => Datum::Time(earlier.with_kind(time.kind())),
        Err(_) => value,
    }
}
