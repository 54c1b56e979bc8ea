//! Maps rows to partitions. Writes and partition pruning both use this module.
//!
//! Partitioning values are compared as encoded keys. When a table is partitioned directly by columns, the
//! keys equal those of an index on the columns, so key ranges map to ranges of partitions. The integer result
//! of a partitioning expression has a separate key encoding.

mod key_hash;
mod rules;
mod stored_rows;

use std::sync::Arc;

use ilmenite_catalog::{
    MysqlPlacement, PartitionDefinition, PartitionInfo, PartitionKind, TableId, TableInfo,
};
use ilmenite_codec::{ColumnCodec, prefix_next};
use ilmenite_error::Error as SqlError;
use ilmenite_expr::{EvalContext, Expr, value as convert};
use ilmenite_types::{DateFlags, Datum, FieldType, TypeCode};
use jiff::tz::TimeZone;

use crate::error::{Error, Result};
use crate::generated_columns::{ExprOwner, TableExpr};
pub use key_hash::hashes_alike;
pub use rules::{check_partitions, check_retyped_column, is_allowed_in_column_list};
pub use stored_rows::StoredRowPartitioner;

/// The key that sorts after all others. It represents a partition bound whose first value is MAXVALUE.
const MAXVALUE_KEY_BYTE: u8 = 0xff;

/// The compiled partitioning rules of one table version.
pub struct Partitioner {
    kind: PartitionKind,
    ids: Vec<TableId>,
    /// The number of leading partitions that accept new rows. A job is still adding the others.
    published: usize,
    /// The partition ids in ascending order, each with its position in `ids`.
    by_id: Vec<(TableId, usize)>,
    /// The positions of the partitioning columns.
    columns: Vec<usize>,
    value: PartitioningValue,
    mapping: PartitionMapping,
    placement: Option<MysqlPlacement>,
    /// Whether any partitioning column is a TIMESTAMP.
    reads_timestamps: bool,
    /// Whether the partitioning expression is a monotonically increasing function of a single column.
    is_monotonic: bool,
    /// Whether the expression is `TO_DAYS` or `TO_SECONDS`. They return NULL for dates with a zero month or
    /// day, so such rows go to the partition for NULL.
    uses_to_days: bool,
    /// Whether the table uses RANGE COLUMNS or LIST COLUMNS partitioning.
    uses_column_list: bool,
    context: EvalContext,
}

/// The value that determines a row's partition.
#[derive(Debug)]
enum PartitioningValue {
    Columns(Vec<ColumnCodec>),
    Expression(Expr),
    /// A hash of the column values, for KEY partitioning.
    KeyHash(Vec<FieldType>),
}

#[derive(Debug)]
enum PartitionMapping {
    /// For RANGE partitioning, the exclusive upper bound of each partition, in ascending order.
    RangeBounds(Vec<Vec<u8>>),
    /// For LIST partitioning, the sorted values with their partitions, and the DEFAULT partition if there is
    /// one.
    ListValues(Vec<(Vec<u8>, usize)>, Option<usize>),
    Modulo,
}

impl std::fmt::Debug for Partitioner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} of {:?}", self.kind, self.ids)
    }
}

impl Partitioner {
    /// Returns the table's cached partitioner, or `None` if the table is not partitioned.
    pub fn for_table(table: &TableInfo) -> Result<Option<Arc<Partitioner>>> {
        let Some(partition) = &table.partition else {
            return Ok(None);
        };
        let make = || Partitioner::new(table, partition);
        partition.compiled.get_or_make(make).map(Some)
    }

    pub(crate) fn new(table: &TableInfo, partition: &PartitionInfo) -> Result<Partitioner> {
        let (columns, value) = compile_partitioning_value(table, partition)?;
        let is_timestamp = |at: &usize| table.columns[*at].field_type.tp == TypeCode::Timestamp;
        let ids: Vec<TableId> = partition
            .definitions
            .iter()
            .map(|definition| definition.id)
            .collect();
        let mut by_id: Vec<_> = ids.iter().copied().zip(0..).collect();
        by_id.sort_unstable();
        let mut partitioner = Partitioner {
            kind: partition.kind,
            ids,
            published: partition.published().len(),
            by_id,
            reads_timestamps: columns.iter().any(is_timestamp),
            columns,
            value,
            mapping: PartitionMapping::Modulo,
            placement: partition.placement,
            is_monotonic: is_monotonic(&partition.expression),
            uses_to_days: ["to_days(", "to_seconds("]
                .iter()
                .any(|begin| partition.expression.starts_with(begin)),
            uses_column_list: !partition.columns.is_empty(),
            context: EvalContext::for_tables(),
        };
        partitioner.mapping = match partition.kind {
            PartitionKind::Hash | PartitionKind::Key => PartitionMapping::Modulo,
            PartitionKind::Range => {
                let ends = partition
                    .definitions
                    .iter()
                    .map(|definition| partitioner.range_bound(table, definition));
                PartitionMapping::RangeBounds(ends.collect::<Result<_>>()?)
            }
            PartitionKind::List => partitioner.list_mapping(table, partition)?,
        };
        Ok(partitioner)
    }

    pub fn ids(&self) -> &[TableId] {
        &self.ids
    }

    /// Returns the position of the partition with this id, or `None` if the partition no longer exists.
    pub fn position_of(&self, id: TableId) -> Option<usize> {
        let found = self.by_id.binary_search_by_key(&id, |(known, _)| *known);
        found.ok().map(|at| self.by_id[at].1)
    }

    /// Returns the positions of the partitioning columns.
    pub fn columns(&self) -> &[usize] {
        &self.columns
    }

    /// Returns whether the partitions are ranges or lists of column values, encoded like the keys of an index
    /// on those columns.
    pub fn has_column_keys(&self) -> bool {
        matches!(self.value, PartitioningValue::Columns(_))
            && !matches!(self.mapping, PartitionMapping::Modulo)
    }

    /// Returns whether the rows of each partition sort after those of earlier partitions by the partitioning
    /// columns.
    pub fn is_in_order(&self) -> bool {
        self.has_column_keys() && matches!(self.mapping, PartitionMapping::RangeBounds(_))
    }

    /// Returns the position of a row's partition, or `None` if the row fits no partition. TIMESTAMP values
    /// are in `zone`, or in UTC if `zone` is `None`.
    pub fn locate(&self, row: &[Datum], zone: Option<&TimeZone>) -> Result<Option<usize>> {
        let utc_row;
        let row = match zone {
            Some(zone) if self.reads_timestamps => {
                utc_row = self.in_utc(row, zone)?;
                &utc_row
            }
            _ => row,
        };
        if let PartitionMapping::Modulo = &self.mapping {
            return Ok(Some(self.hash_position(row)?));
        }
        let key = self.key(row)?;
        Ok(match &self.mapping {
            PartitionMapping::RangeBounds(ends) => {
                Some(ends.partition_point(|end| *end <= key)).filter(|at| *at < ends.len())
            }
            PartitionMapping::ListValues(values, default) => {
                match values.binary_search_by(|(value, _)| value.cmp(&key)) {
                    Ok(at) => Some(values[at].1),
                    Err(_) => *default,
                }
            }
            PartitionMapping::Modulo => None,
        })
    }

    /// Returns the id of the partition to which a statement may write a row, whose previous version was in the
    /// partition `from`.
    pub(crate) fn destination(
        &self,
        row: &[Datum],
        zone: Option<&TimeZone>,
        from: Option<TableId>,
    ) -> Result<Option<TableId>> {
        let accepts = |at: &usize| *at < self.published || from == Some(self.ids[*at]);
        Ok(self.locate(row, zone)?.filter(accepts).map(|at| self.ids[at]))
    }

    /// Returns the partitions that may contain rows whose partitioning key is in `start..end`. An empty `end`
    /// means unbounded. `point` means that the range covers a single value.
    pub fn within(&self, start: &[u8], end: &[u8], point: bool) -> Vec<usize> {
        let before_end = |key: &[u8]| end.is_empty() || key < end;
        match &self.mapping {
            PartitionMapping::RangeBounds(ends) => {
                let first = ends.partition_point(|bound| &bound[..] <= start);
                let last = ends.partition_point(|bound| before_end(bound));
                (first..(last + 1).min(ends.len())).collect()
            }
            PartitionMapping::ListValues(values, default) => {
                let first = values.partition_point(|(value, _)| &value[..] < start);
                let named = values[first..].iter().take_while(|(value, _)| before_end(value));
                let mut found: Vec<usize> = named.map(|(_, at)| *at).collect();
                if !point || found.is_empty() {
                    found.extend(default);
                }
                found
            }
            PartitionMapping::Modulo => (0..self.ids.len()).collect(),
        }
    }

    /// Returns the partitions that may contain rows whose only partitioning column is between `low` and
    /// `high`, inclusive. Either bound may be absent. Returns `None` if the range cannot be used for pruning.
    pub fn between(
        &self,
        low: Option<&[Datum]>,
        high: Option<&[Datum]>,
        zone: &TimeZone,
    ) -> Result<Option<Vec<usize>>> {
        if !self.is_monotonic || !matches!(self.mapping, PartitionMapping::RangeBounds(_)) {
            return Ok(None);
        }
        let ends = (low, high);
        // If the expression is NULL for a bound, the bound is an invalid date and cannot be used for pruning.
        let key = |row: Option<&[Datum]>| match row {
            None => Ok(Some(None)),
            Some(row) => {
                let key = self.key(&self.in_utc(row, zone)?)?;
                Ok::<_, Error>((!key.is_empty()).then_some(Some(key)))
            }
        };
        let (Some(low), Some(high)) = (key(low)?, key(high)?) else {
            return Ok(None);
        };
        let end = high.map_or(Vec::new(), |key| prefix_next(&key));
        let mut found = self.within(&low.unwrap_or_default(), &end, false);
        if self.uses_to_days && !found.contains(&0) && !self.is_in_month(ends) {
            found.insert(0, 0);
        }
        Ok(Some(found))
    }

    /// Returns whether both bounds are in the same month and before its last day. Such a range contains no
    /// date with a zero day, because the next such date sorts right after the month's last day.
    fn is_in_month(&self, (low, high): (Option<&[Datum]>, Option<&[Datum]>)) -> bool {
        let time = |row: Option<&[Datum]>| match row?[self.columns[0]] {
            Datum::Time(time) => Some(time),
            _ => None,
        };
        let (Some(low), Some(high)) = (time(low), time(high)) else {
            return false;
        };
        let last = high.last_day_of_month().map_or(0, |last| last.day());
        (low.year(), low.month()) == (high.year(), high.month()) && high.day() < last
    }

    /// Returns the error for a row that fits no partition.
    pub(crate) fn no_partition_error(&self, row: &[Datum]) -> SqlError {
        let value = match &self.value {
            _ if self.uses_column_list => return SqlError::no_partition_for("from column_list"),
            PartitioningValue::Expression(expr) => expr.eval(row, &self.context).unwrap_or(Datum::Null),
            _ => row[self.columns[0]].clone(),
        };
        let text = match value {
            Datum::Int(n) => n.to_string(),
            Datum::UInt(n) => n.to_string(),
            Datum::Null => "NULL".to_owned(),
            other => convert::to_i128(&other, &self.context).unwrap_or(0).to_string(),
        };
        SqlError::no_partition_for(text)
    }

    fn in_utc(&self, row: &[Datum], zone: &TimeZone) -> Result<Vec<Datum>> {
        let mut row = row.to_vec();
        for at in &self.columns {
            if let Datum::Time(time) = &row[*at]
                && time.kind() == ilmenite_types::TimeKind::Timestamp
                && !time.is_zero()
            {
                row[*at] = Datum::Time(time.convert_zone(zone, &TimeZone::UTC)?);
            }
        }
        Ok(row)
    }

    fn key(&self, row: &[Datum]) -> Result<Vec<u8>> {
        match &self.value {
            PartitioningValue::Columns(codecs) => {
                let values = self.columns.iter().map(|at| &row[*at]);
                encode_column_key(codecs, values)
            }
            PartitioningValue::Expression(expr) => self.encode_number_key(&expr.eval(row, &self.context)?),
            PartitioningValue::KeyHash(_) => Err(Error::Bug(
                "a range or list key was requested for a table that is partitioned by KEY".into(),
            )),
        }
    }

    /// Encodes the result of the partitioning expression as a key. NULL is the empty key, which sorts before
    /// all numbers.
    fn encode_number_key(&self, value: &Datum) -> Result<Vec<u8>> {
        if *value == Datum::Null {
            return Ok(Vec::new());
        }
        let number = convert::to_i128(value, &self.context)? - i128::from(i64::MIN);
        // Nine bytes cover the combined range of signed and unsigned 64-bit integers.
        Ok(number.to_be_bytes()[7..].to_vec())
    }

    fn hash_position(&self, row: &[Datum]) -> Result<usize> {
        let null = if self.placement.is_some() { i64::MIN } else { 0 };
        let number = match &self.value {
            PartitioningValue::KeyHash(types) => {
                let values = self.columns.iter().map(|at| &row[*at]).zip(types);
                i64::from(match self.placement {
                    Some(placement) => key_hash::of_mysql(values, placement.is_algorithm_1)?,
                    None => key_hash::of_tidb(values),
                })
            }
            PartitioningValue::Expression(expr) => match expr.eval(row, &self.context)? {
                Datum::Null => null,
                Datum::Int(n) => n,
                other => convert::to_i128(&other, &self.context)? as i64,
            },
            PartitioningValue::Columns(_) => match &row[self.columns[0]] {
                Datum::Int(n) => *n,
                Datum::UInt(n) => *n as i64,
                _ => null,
            },
        };
        let count = self.ids.len();
        if !self.placement.is_some_and(|placement| placement.is_linear) {
            return Ok((number % count as i64).unsigned_abs() as usize);
        }
        // LINEAR takes the lowest bits, and one bit less if they name no partition.
        let mask = count.next_power_of_two() - 1;
        let position = number as usize & mask;
        Ok(if position < count {
            position
        } else {
            position & (mask >> 1)
        })
    }

    fn range_bound(&self, table: &TableInfo, definition: &PartitionDefinition) -> Result<Vec<u8>> {
        let known = definition
            .less_than
            .iter()
            .take_while(|value| *value != "MAXVALUE");
        let end = self.encode_text_key(table, known)?;
        if !definition.less_than.iter().any(|value| value == "MAXVALUE") {
            return Ok(end);
        }
        // For a range bound that contains MAXVALUE, return a key that sorts after every key that starts with
        // the values before MAXVALUE.
        Ok(match end.is_empty() {
            true => vec![MAXVALUE_KEY_BYTE],
            false => prefix_next(&end),
        })
    }

    fn list_mapping(&self, table: &TableInfo, partition: &PartitionInfo) -> Result<PartitionMapping> {
        let (mut values, mut default) = (Vec::new(), None);
        for (at, definition) in partition.definitions.iter().enumerate() {
            for tuple in &definition.in_values {
                match &tuple[..] {
                    [only] if only == "DEFAULT" => default = Some(at),
                    tuple => values.push((self.encode_text_key(table, tuple)?, at)),
                }
            }
        }
        values.sort_unstable();
        Ok(PartitionMapping::ListValues(values, default))
    }

    /// Encodes partition bounds or list values from the catalog as a key. `texts` holds the values of the
    /// leading partitioning columns, or the value of the partitioning expression.
    fn encode_text_key<'t>(
        &self,
        table: &TableInfo,
        texts: impl IntoIterator<Item = &'t String>,
    ) -> Result<Vec<u8>> {
        let mut texts = texts.into_iter();
        match &self.value {
            PartitioningValue::Columns(codecs) => {
                let values = self.columns.iter().zip(texts);
                let values = values.map(|(at, text)| parse_value(text, &table.columns[*at].field_type));
                encode_column_key(codecs, &values.collect::<Result<Vec<_>>>()?)
            }
            _ => match texts.next() {
                Some(text) => self.encode_number_key(&parse_number(text)?),
                None => Ok(Vec::new()),
            },
        }
    }
}

/// The monotonically increasing partitioning expressions, as the SQL text before and after the column name.
const MONOTONIC_EXPRESSIONS: [(&str, &str); 8] = [
    ("to_days(", ")"),
    ("to_seconds(", ")"),
    ("unix_timestamp(", ")"),
    ("floor(unix_timestamp(", "))"),
    ("year(", ")"),
    ("extract(year from ", ")"),
    ("extract(year_month from ", ")"),
    ("floor(", ")"),
];

fn is_monotonic(expression: &str) -> bool {
    MONOTONIC_EXPRESSIONS.iter().any(|(before, after)| {
        let inner = expression.strip_prefix(before);
        let inner = inner.and_then(|rest| rest.strip_suffix(after));
        let name = inner.and_then(|inner| inner.strip_prefix('`')?.strip_suffix('`'));
        name.is_some_and(|name| !name.contains('`'))
    })
}

/// Returns the positions of the partitioning columns, and the method that derives the partitioning value from
/// them.
fn compile_partitioning_value(
    table: &TableInfo,
    partition: &PartitionInfo,
) -> Result<(Vec<usize>, PartitioningValue)> {
    if partition.expression.is_empty() {
        let columns = partition.columns.iter().map(|name| {
            let column = table.column(&name.original);
            column
                .map(|column| column.offset)
                .ok_or_else(SqlError::partition_field_missing)
        });
        let mut columns = columns.collect::<Result<Vec<_>, _>>()?;
        if partition.placement.is_some() {
            // MySQL hashes the columns in the table's order.
            columns.sort_unstable();
        }
        let types = columns.iter().map(|at| &table.columns[*at].field_type);
        let value = match partition.kind {
            PartitionKind::Key => PartitioningValue::KeyHash(types.cloned().collect()),
            _ => PartitioningValue::Columns(types.map(ColumnCodec::new).collect::<Result<_, _>>()?),
        };
        return Ok((columns, value));
    }
    let compiled = TableExpr::new(table, &partition.expression, ExprOwner::Partitions)?;
    let integer = |at: &usize| table.columns[*at].field_type.is_integer();
    let value = match compiled.is_column() && compiled.reads.iter().all(integer) {
        true => PartitioningValue::Columns(vec![ColumnCodec::new(compiled.expr.field_type())?]),
        false => PartitioningValue::Expression(compiled.expr),
    };
    Ok((compiled.reads, value))
}

fn encode_column_key<'d>(
    codecs: &[ColumnCodec],
    values: impl IntoIterator<Item = &'d Datum>,
) -> Result<Vec<u8>> {
    let mut key = Vec::with_capacity(codecs.len() * 9);
    for (codec, value) in codecs.iter().zip(values) {
        codec.encode_key(value, None, &mut key)?;
    }
    Ok(key)
}

/// Parses a partition value as stored in the catalog: NULL, a number or a quoted string.
fn parse_value(text: &str, ty: &FieldType) -> Result<Datum> {
    if text == "NULL" {
        return Ok(Datum::Null);
    }
    if ty.is_integer() {
        return parse_number(text);
    }
    let inner = text.strip_prefix('\'').and_then(|text| text.strip_suffix('\''));
    let mut plain = String::with_capacity(text.len());
    let mut chars = inner.unwrap_or(text).chars();
    while let Some(c) = chars.next() {
        // Quotes and backslashes are escaped by doubling.
        plain.push(match c {
            '\'' | '\\' => chars.next().unwrap_or(c),
            other => other,
        });
    }
    Ok(Datum::parse_default(&plain, ty, DateFlags::ZEROS)?)
}

fn parse_number(text: &str) -> Result<Datum> {
    if text == "NULL" {
        return Ok(Datum::Null);
    }
    let number = text.parse().map(Datum::Int);
    let number = number.or_else(|_| text.parse().map(Datum::UInt));
    number.map_err(|_| {
        Error::Damaged(format!(
            "the partition definition contains '{text}', which is not a valid integer"
        ))
    })
}

#[cfg(test)]
mod tests;
