//! Decodes a row event, and completes the images that lack columns.

use std::sync::Arc;

use ilmenite_binlog::{Row, RowDecoder, RowsEvent, RowsKind};
use ilmenite_catalog::ColumnInfo;
use ilmenite_error::{Error, Result};
use ilmenite_table::default_value_at;
use ilmenite_types::{DateFlags, Datum};
use jiff::tz::TimeZone;

use super::search::Lookup;
use super::target::TargetTable;
use crate::ApplyMode;

/// A decoded row event. Each image has a value for every column of the table.
pub(super) struct DecodedEvent {
    pub table: Arc<TargetTable>,
    pub kind: RowsKind,
    pub mode: ApplyMode,
    pub rows: Vec<Row>,
    /// The offsets of the stored columns that the source logged in the before images.
    pub before_columns: Vec<usize>,
    pub after_columns: Vec<usize>,
    /// How the row of a before image is found.
    pub lookup: Lookup,
    /// Whether the source ran referential actions without logging the rows that they changed.
    pub cascades: bool,
    /// Whether the source is MySQL 9.6 or later and logs the rows that its cascades change.
    pub has_logged_cascades: bool,
    /// The source transaction.
    pub position: Arc<str>,
}

impl DecodedEvent {
    pub(super) fn new(
        table: Arc<TargetTable>,
        decoder: &RowDecoder,
        event: &RowsEvent,
        mode: ApplyMode,
        position: Arc<str>,
    ) -> Result<Self> {
        let stored = || table.stored_columns.iter().copied();
        let before_columns: Vec<usize> = stored().filter(|at| event.in_before(*at)).collect();
        let no_cascades = RowsEvent::NO_FOREIGN_KEY_CHECKS | RowsEvent::USE_SQL_FOREIGN_KEYS;
        let mut decoded = DecodedEvent {
            kind: event.kind,
            mode,
            rows: decode_rows(&table, decoder, event)?,
            after_columns: stored().filter(|at| event.in_after(*at)).collect(),
            lookup: Lookup::choose(&table, &before_columns),
            before_columns,
            cascades: event.flags & no_cascades == 0,
            has_logged_cascades: event.flags & RowsEvent::USE_SQL_FOREIGN_KEYS != 0,
            position,
            table,
        };
        match decoded.kind {
            RowsKind::Insert => decoded.complete_inserted()?,
            RowsKind::Update | RowsKind::Delete => decoded.complete_changed()?,
        }
        Ok(decoded)
    }

    /// Returns whether the source logged every stored column in all images.
    pub(super) fn is_full(&self) -> bool {
        let all = self.table.stored_columns.len();
        (self.kind == RowsKind::Insert || self.before_columns.len() == all)
            && (self.kind == RowsKind::Delete || self.after_columns.len() == all)
    }

    /// Fills in the columns that a minimal image omits, which are those that the statement did not set.
    fn complete_inserted(&mut self) -> Result<()> {
        let table = &self.table;
        let (mut defaults, mut generated) = (Vec::new(), Vec::new());
        if !self.is_full() {
            let omitted = table.stored_columns.iter();
            for at in omitted.filter(|at| !self.after_columns.contains(at)) {
                let column = &table.info().columns[*at];
                match column.is_generated() {
                    true => generated.push(*at),
                    false => defaults.push((*at, default_of(table, column)?)),
                }
            }
        }
        for row in &mut self.rows {
            for (at, value) in &defaults {
                row.after[*at] = value.clone();
            }
            table.writer.complete(None, &mut row.after)?;
            table.derive(&mut row.after, &generated)?;
        }
        Ok(())
    }

    fn complete_changed(&mut self) -> Result<()> {
        let table = &self.table;
        let is_complete = self.before_columns.len() == table.stored_columns.len();
        for row in &mut self.rows {
            table.writer.complete(None, &mut row.before)?;
            if is_complete {
                table.derive(&mut row.before, &[])?;
            }
        }
        Ok(())
    }

    /// Returns the row that an update makes of the row `old`.
    pub(super) fn updated(&self, row: &Row, old: &[Datum]) -> Result<Vec<Datum>> {
        let table = &self.table;
        let mut new = old.to_vec();
        for at in &self.after_columns {
            new[*at] = row.after[*at].clone();
        }
        for (at, diff) in &row.json_diffs {
            let patched = match &old[*at] {
                Datum::Json(document) => diff.apply(document).map_err(|error| error.to_string()),
                _ => Err("the column holds no document".to_owned()),
            };
            new[*at] = Datum::Json(patched.map_err(|reason| {
                let name = &table.info().columns[*at].name;
                let problem = format!("cannot take the partial update of JSON column '{name}': {reason}");
                table.row_mismatch(old, &table.stored_columns, &problem)
            })?);
        }
        table.derive(&mut new, &[])?;
        Ok(new)
    }
}

fn decode_rows(table: &TargetTable, decoder: &RowDecoder, event: &RowsEvent) -> Result<Vec<Row>> {
    let failed = |error: ilmenite_binlog::Error| Error::replica_table_mismatch(table.name(), error);
    let mut reader = decoder.rows(event).map_err(failed)?;
    let (mut rows, mut row) = (Vec::new(), Row::default());
    while reader.next_row(&mut row).map_err(failed)? {
        rows.push(std::mem::take(&mut row));
    }
    Ok(rows)
}

/// Returns the value that the source gave to a column that an inserted row's image omits. Sources log every
/// default that depends on the time or on the row, so the default must be a constant.
fn default_of(table: &TargetTable, column: &ColumnInfo) -> Result<Datum> {
    let ty = &column.field_type;
    if column.default.is_none() {
        return Ok(match ty.is_not_null() {
            true => Datum::implicit_default(ty),
            false => Datum::Null,
        });
    }
    let at = |time| default_value_at(column, table.info(), time, &TimeZone::UTC);
    // A default that is the same at two distant times does not depend on the time.
    let other_time = jiff::Timestamp::constant(1_234_567_891, 0);
    match (at(jiff::Timestamp::constant(100_000_000, 0)), at(other_time)) {
        (Ok(Some(text)), Ok(Some(other))) if text == other => {
            Ok(Datum::parse_default(&text, ty, DateFlags::ANY)?)
        }
        _ => {
            let name = &column.name;
            let detail = format!("a row omits column '{name}', whose default here is not a constant");
            Err(Error::replica_table_mismatch(table.name(), detail))
        }
    }
}
