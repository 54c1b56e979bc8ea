//! Generates the AUTO_INCREMENT values of a statement.
//!
//! A statement reserves values for several rows, because clients assume that its IDs are consecutive. As in
//! MySQL, only an inserted row uses up its value. Otherwise the next row gets it.

use std::ops::Range;

use ilmenite_catalog::{Catalog, IdLayout};
use ilmenite_error::Result;
use ilmenite_expr::{EvalContext, SqlMode};
use ilmenite_table::WritableTable;
use ilmenite_types::{Datum, FieldType, TypeCode};

use super::column_values::converted;

/// The allocator and settings for AUTO_INCREMENT values and row IDs.
#[derive(Clone, Copy)]
pub struct RowNumbering<'a> {
    pub catalog: &'a Catalog,
    /// The values of `auto_increment_increment` and `auto_increment_offset`.
    pub increment: u64,
    pub offset: u64,
    /// The next AUTO_INCREMENT value to use, if the session has set `insert_id`.
    pub insert_id: Option<u64>,
}

/// The values that a statement has reserved and not used yet. A clone predicts the values of later rows.
#[derive(Clone)]
pub(crate) struct ReservedIds<'a> {
    numbering: RowNumbering<'a>,
    /// The layout of the values, if the column is AUTO_RANDOM.
    layout: Option<IdLayout>,
    values: Range<u64>,
    /// The greatest counter value of the explicit values that have been used since the counter was last advanced.
    greatest_explicit: Option<u64>,
}

impl<'a> ReservedIds<'a> {
    pub(crate) fn new(mut numbering: RowNumbering<'a>, table: &WritableTable) -> Self {
        numbering.increment = numbering.increment.max(1);
        ReservedIds {
            numbering,
            layout: table.info().auto_random_layout(),
            values: 0..0,
            greatest_explicit: None,
        }
    }

    /// Returns the value for the next row, or `None` if more must be reserved.
    pub(crate) fn peek(&self) -> Option<u64> {
        self.values.clone().next()
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.values.contains(&id)
    }

    /// Records that a row was inserted with this value. Later rows get greater values.
    pub(crate) fn consume(&mut self, id: Option<u64>, is_generated: bool) {
        if !is_generated {
            self.greatest_explicit = self
                .greatest_explicit
                .max(id.map(|id| self.layout.map_or(id, |layout| layout.counter_of(id))));
        }
        if let Some(passed) = id.and_then(|id| id.checked_sub(self.values.start)) {
            let increment = self.numbering.increment;
            let distance = (passed / increment).saturating_add(1).saturating_mul(increment);
            self.values.start = self.values.start.saturating_add(distance);
        }
    }

    /// Returns the distance between consecutive values.
    pub(super) fn increment(&self) -> u64 {
        self.numbering.increment
    }

    /// Advances the table's counter past the explicit values of the inserted rows.
    pub(crate) async fn publish(&mut self, table: &WritableTable) -> Result<()> {
        advance_counter(table, self.greatest_explicit.take(), self.numbering.catalog).await
    }

    /// Reserves values for `rows` rows, and returns the first. If the column's range has fewer, one value is
    /// enough, because the later rows may need none.
    pub(crate) async fn reserve(&mut self, table: &WritableTable, rows: u64) -> Result<u64> {
        let RowNumbering {
            catalog,
            increment,
            offset,
            ..
        } = self.numbering;
        let available = self
            .values
            .end
            .saturating_sub(self.values.start)
            .div_ceil(increment);
        let (id, mut count) = (table.info().id, rows.max(1).saturating_sub(available));
        if count == 0 {
            return Ok(self.values.start);
        }
        self.publish(table).await?;
        let first = match self.numbering.insert_id.take() {
            Some(fixed) => {
                advance_counter(
                    table,
                    Some(fixed.saturating_add(increment * (count - 1))),
                    catalog,
                )
                .await?;
                fixed
            }
            None => loop {
                match catalog.alloc_auto_ids(id, count, increment, offset).await {
                    Err(ilmenite_catalog::Error::Exhausted) if available > 0 => return Ok(self.values.start),
                    Err(ilmenite_catalog::Error::Exhausted) if count > 1 => count = 1,
                    first => {
                        break first.map(|first| {
                            self.layout.map_or(first, |layout| layout.in_random_shard(first))
                        })?;
                    }
                }
            },
        };
        // The remaining values are lost if another statement has taken those after them.
        if available == 0 || first != self.values.end {
            self.values.start = first;
        }
        self.values.end = first.saturating_add(count * increment);
        Ok(self.values.start)
    }
}

/// Stores a generated value in the row's AUTO_INCREMENT column.
pub(crate) fn set_id(table: &WritableTable, row: &mut [Datum], id: u64, eval: &EvalContext) -> Result<()> {
    if let Some(at) = table.auto_increment {
        row[at] = converted(
            table,
            at,
            Datum::UInt(id),
            &FieldType::new(TypeCode::LongLong),
            eval,
        )?;
    }
    Ok(())
}

/// Estimates how many rows need a generated value, before their values are converted. `position` is that of
/// the AUTO_INCREMENT column in the rows, if they have it.
pub(crate) fn count_missing_ids<'r>(
    rows: impl Iterator<Item = &'r Vec<Datum>>,
    position: Option<usize>,
    eval: &EvalContext,
) -> u64 {
    let is_missing = |row: &&Vec<Datum>| match position.and_then(|at| row.get(at)) {
        Some(Datum::Bytes(text)) => !text.iter().any(|byte| matches!(byte, b'1'..=b'9')),
        value => value.is_none_or(|value| is_no_id(value, eval)),
    };
    rows.filter(is_missing).count() as u64
}

/// Returns whether this value in an AUTO_INCREMENT column requests a generated value.
pub(crate) fn is_no_id(value: &Datum, eval: &EvalContext) -> bool {
    let zero_is_a_value = eval.sql_mode.has(SqlMode::NO_AUTO_VALUE_ON_ZERO);
    match value {
        Datum::Null => true,
        Datum::Int(0) | Datum::UInt(0) => !zero_is_a_value,
        Datum::Float(f) => *f == 0.0 && !zero_is_a_value,
        Datum::Double(f) => *f == 0.0 && !zero_is_a_value,
        _ => false,
    }
}

/// Returns the value as a positive integer that the AUTO_INCREMENT counter must exceed, or `None` if it is
/// not positive.
fn positive(value: &Datum) -> Option<u64> {
    let number = match value {
        Datum::Int(n) => u64::try_from(*n).unwrap_or(0),
        Datum::UInt(n) => *n,
        // The cast turns negative values into zero.
        Datum::Float(f) => *f as u64,
        Datum::Double(f) => *f as u64,
        _ => 0,
    };
    (number > 0).then_some(number)
}

/// Returns the row's AUTO_INCREMENT value, if it has a positive one.
pub(crate) fn id_of(table: &WritableTable, row: &[Datum]) -> Option<u64> {
    positive(&row[table.auto_increment?])
}

/// Returns the row's AUTO_INCREMENT value as a client gets it, which is in two's complement if it is negative.
pub(super) fn reported_id(table: &WritableTable, row: &[Datum]) -> Option<u64> {
    match &row[table.auto_increment?] {
        Datum::Int(negative @ ..0) => Some(*negative as u64),
        value => positive(value),
    }
}

/// Advances the table's AUTO_INCREMENT counter past `id`. Call this for rows that were written, so that a
/// rejected row's value does not move the counter.
pub(crate) async fn advance_counter(table: &WritableTable, id: Option<u64>, catalog: &Catalog) -> Result<()> {
    if let Some(id) = id {
        catalog
            .rebase_auto_id(table.info().id, table.info().counter_value_of(id))
            .await?;
    }
    Ok(())
}
