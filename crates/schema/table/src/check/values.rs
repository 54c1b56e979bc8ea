//! Checks the values of stored rows against the table's definition.

use std::ops::Range;

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, SchemaState, TableInfo};
use ilmenite_codec::key::{decode_record_handle, record_range};
use ilmenite_codec::row::Cell;
use ilmenite_codec::{HandleLayout, HandleRef, RowDecoder, RowView};
use ilmenite_store::{KeyRange, KvBatch, StoreRef, Timestamp};
use ilmenite_types::Datum;
use jiff::tz::TimeZone;
use tokio_util::sync::CancellationToken;

use super::domains::{DomainCheck, DomainProblem};
use crate::duplicate::{handle_text, push_value};
use crate::encoding::{handle_layout, is_in_handle, missing_value, row_column};
use crate::error::{Error, Result};
use crate::expired_values::ExpiredValueFilter;
use crate::generated_columns::{CheckConstraintValidator, RowExtender, chunks, copy_rows, needs_row_scan};
use crate::retained::is_saved_from_key;
use crate::row_numbers::NumberColumn;

/// A validator that finds rows whose values violate the table's definition.
pub struct ValueCheck<'t> {
    table: &'t TableInfo,
    /// The columns to check for missing values: those that are NOT NULL or were rewritten by a type change.
    /// The flag is true if the column reads as NULL in a row that does not store it.
    required: Vec<(&'t ColumnInfo, bool)>,
    /// The stored columns whose values are computed from other columns.
    computed: Vec<&'t ColumnInfo>,
    recompute: RowExtender,
    /// The decoder for the columns in `computed`.
    decoder: RowDecoder,
    checks: Option<CheckConstraintValidator>,
    recomputed_row: Vec<u8>,
    /// The decoders for the key columns that the job writes into the rows: one with the key, one without.
    saved_keys: Option<[RowDecoder; 2]>,
    /// The filter that a rebuild has applied to every row.
    expired: Option<ExpiredValueFilter>,
    /// The column whose zeros and NULLs the job has replaced with numbers.
    numbered: Option<NumberColumn>,
}

impl<'t> ValueCheck<'t> {
    /// Creates a validator for NOT NULL, stored generated columns and CHECK constraints. It also detects rows
    /// that a column type change failed to convert, which have a value under the column's old id but none
    /// under its new id.
    fn for_public_constraints(table: &'t TableInfo) -> Result<Self> {
        let is_public = |column: &ColumnInfo| column.state == SchemaState::Public;
        let mut check = ValueCheck::recomputing(table, is_public)?;
        let handle = handle_layout(table)?;
        for column in table.public_columns().filter(|column| !column.is_virtual()) {
            let is_required = column.field_type.is_not_null() || column.first_id.is_some();
            if is_required && !is_in_handle(&handle, column)? {
                check
                    .required
                    .push((column, missing_value(column)? == Datum::Null));
            }
        }
        check.checks =
            CheckConstraintValidator::for_checks_in_state(table, |state| state == SchemaState::Public)?;
        Ok(check)
    }

    /// Creates a validator that checks that each column rewritten or backfilled by a DDL job matches the
    /// value computed from its source columns.
    pub fn for_rewritten_columns(table: &'t TableInfo) -> Result<Self> {
        let mut check = ValueCheck::recomputing(table, |column| needs_row_scan(table, column))?;
        check.expired = table
            .lineage
            .erasing_columns
            .and(ExpiredValueFilter::for_table(table));
        let saved = table
            .columns
            .iter()
            .filter(|column| is_saved_from_key(table, column));
        let saved = saved.map(row_column).collect::<Result<Vec<_>>>()?;
        if !saved.is_empty() {
            check.saved_keys = Some([
                RowDecoder::new(&saved, &handle_layout(table)?)?,
                RowDecoder::new(&saved, &HandleLayout::HIDDEN)?,
            ]);
        }
        Ok(check)
    }

    fn recomputing(table: &'t TableInfo, wanted: impl Fn(&ColumnInfo) -> bool) -> Result<Self> {
        let wanted = |column: &ColumnInfo| column.generated.stored && wanted(column);
        let computed: Vec<&ColumnInfo> = table.columns.iter().filter(|column| wanted(column)).collect();
        let columns: Vec<_> = computed
            .iter()
            .map(|column| row_column(column))
            .collect::<Result<_>>()?;
        Ok(ValueCheck {
            table,
            required: Vec::new(),
            computed,
            recompute: RowExtender::new(table, wanted)?.recomputing_shadows(),
            decoder: RowDecoder::new(&columns, &handle_layout(table)?)?,
            checks: None,
            recomputed_row: Vec::new(),
            saved_keys: None,
            expired: None,
            numbered: NumberColumn::for_table(table)?,
        })
    }

    fn is_empty(&self) -> bool {
        self.required.is_empty()
            && self.computed.is_empty()
            && self.checks.is_none()
            && self.saved_keys.is_none()
            && self.expired.is_none()
    }

    /// Validates a batch of record keys and rows. Fails with `Inconsistent` for the first invalid row.
    pub fn check(&mut self, rows: &KvBatch) -> Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        for chunk in chunks(0..rows.len(), self.recompute.chunk_rows()) {
            let is_suspect = !self.has_derived_values(rows, chunk.clone());
            for at in chunk {
                ilmenite_base::background::yield_periodically(at);
                let (row, handle) = (rows.value(at), decode_record_handle(rows.key(at))?);
                let mut problem = self.cell_problem(row)?;
                if problem.is_none() && is_suspect {
                    problem = self.derived_value_problem(row, handle)?;
                }
                if problem.is_none() {
                    problem = self.constraint_problem(row, handle)?;
                }
                if let Some(problem) = problem {
                    return Err(invalid_row(self.table, handle, &problem));
                }
            }
        }
        Ok(())
    }

    /// Returns whether a comparison of whole columns proves that no row has a `derived_value_problem`.
    fn has_derived_values(&mut self, batch: &KvBatch, chunk: Range<usize>) -> bool {
        if self.computed.is_empty() && self.saved_keys.is_none() {
            return true;
        }
        let rows = copy_rows(batch, chunk);
        let all = Vec::from_iter(0..rows.len() as u32);
        let has_saved_keys = |decoders: &[RowDecoder; 2]| {
            (0..decoders[0].len()).all(|at| {
                let columns = decoders
                    .each_ref()
                    .map(|decoder| decoder.column(at, &rows, &all, &TimeZone::UTC));
                matches!(columns, [Ok(a), Ok(b)] if (0..all.len()).all(|row| a.datum(row) == b.datum(row)))
            })
        };
        self.saved_keys.as_ref().is_none_or(has_saved_keys) && self.recompute.are_cells_stored(&rows)
    }

    /// Finds a cell that the row must not have, or must have and lacks.
    fn cell_problem(&mut self, row: &[u8]) -> Result<Option<String>> {
        let cells = RowView::new(row)?;
        if self
            .expired
            .as_mut()
            .is_some_and(|expired| expired.has_expired_values(row))
        {
            return Ok(Some("the value of a dropped column was not erased".to_owned()));
        }
        for (column, missing_is_null) in &self.required {
            let cell = cells.find(column.id)?;
            let is_missing = matches!(cell, Cell::Missing) && *missing_is_null;
            if column.field_type.is_not_null() && (is_missing || matches!(cell, Cell::Null)) {
                return Ok(Some(format!(
                    "column '{}' is NULL although it is NOT NULL",
                    column.name
                )));
            }
            // A type change writes the converted value under a new column id, leaves the old value in the
            // row, and never converts a value to NULL. An old value without a new one therefore means data
            // loss.
            if is_missing && !column.is_generated() && matches!(cells.find(column.lineage())?, Cell::Value(_))
            {
                return Ok(Some(format!(
                    "column '{}' lost its value when its type was changed",
                    column.name
                )));
            }
        }
        Ok(None)
    }

    /// Finds a stored value that differs from the key or the expression that it is derived from.
    fn derived_value_problem(&mut self, row: &[u8], handle: HandleRef<'_>) -> Result<Option<String>> {
        if let Some([with_key, without_key]) = &self.saved_keys {
            let (row, mut values) = (Bytes::copy_from_slice(row), Vec::new());
            with_key.decode(&row, handle, None, &mut values)?;
            without_key.decode(&row, handle, None, &mut values)?;
            if values[..with_key.len()] != values[with_key.len()..] {
                return Ok(Some(
                    "the values of the primary key were not saved in the row".to_owned(),
                ));
            }
        }
        let recomputed = self.recompute.extend(row, handle, &mut self.recomputed_row)?;
        if recomputed != row {
            // Compare the decoded values, because equal values can have different encodings.
            let (mut stored, mut expected) = (Vec::new(), Vec::new());
            self.decoder
                .decode(&Bytes::copy_from_slice(row), handle, None, &mut stored)?;
            self.decoder
                .decode(&Bytes::copy_from_slice(recomputed), handle, None, &mut expected)?;
            let is_wrong = |at: &usize| match &self.numbered {
                Some(numbers)
                    if numbers.numbering.column == self.computed[*at].id
                        && numbers.replaces(&expected[*at]) =>
                {
                    numbers.replaces(&stored[*at])
                }
                _ => stored[*at] != expected[*at],
            };
            if let Some(at) = (0..stored.len()).find(is_wrong) {
                let column = self.computed[at];
                let [stored, expected] = [&stored[at], &expected[at]].map(|value| {
                    let mut text = String::new();
                    push_value(&column.field_type, -1, value, &mut text);
                    text
                });
                return Ok(Some(format!(
                    "column '{}' holds '{stored}' instead of '{expected}'",
                    column.name
                )));
            }
        }
        Ok(None)
    }

    fn constraint_problem(&mut self, row: &[u8], handle: HandleRef<'_>) -> Result<Option<String>> {
        let Some(checks) = &mut self.checks else {
            return Ok(None);
        };
        let violation = checks.find_violation(&Bytes::copy_from_slice(row), handle)?;
        Ok(violation.map(|violation| {
            format!(
                "CHECK constraint '{}' is violated by '{}'",
                violation.check, violation.values
            )
        }))
    }
}

fn invalid_row(table: &TableInfo, handle: HandleRef<'_>, problem: &str) -> Error {
    Error::Inconsistent {
        table: table.name.original.clone(),
        index: String::new(),
        detail: format!("handle: {}, {problem}", handle_text(table, &handle.to_owned())),
    }
}

/// Scans every row at `ts`, and fails with `Inconsistent` for the first row that violates a public constraint
/// or column definition. Returns a warning about the first row with a virtual value that does not fit its type.
pub(super) async fn check_values_at(
    store: &StoreRef,
    table: &TableInfo,
    ts: Timestamp,
    cancel: &CancellationToken,
) -> Result<Option<String>> {
    let (mut check, mut domains) = (
        ValueCheck::for_public_constraints(table)?,
        DomainCheck::new(table)?,
    );
    let (mut batch, mut warning) = (KvBatch::new(), None);
    for id in table.physical_ids() {
        let (start, end) = record_range(id);
        let mut scan = store.scan(KeyRange::new(start, end), ts, crate::scan::stored())?;
        while scan.next_batch(&mut batch).await? {
            if cancel.is_cancelled() {
                return Err(ilmenite_store::Error::Cancelled.into());
            }
            check.check(&batch)?;
            let (data, offsets) = std::mem::take(&mut batch).into_parts();
            for (key, row, end) in offsets {
                let handle = decode_record_handle(&data[key as usize..row as usize])?;
                match domains.problem(&data.slice(row as usize..end as usize), handle)? {
                    Some(DomainProblem::Invalid(problem)) => {
                        return Err(invalid_row(table, handle, &problem));
                    }
                    Some(DomainProblem::Clipped(problem)) if warning.is_none() => {
                        let row = handle_text(table, &handle.to_owned());
                        warning = Some(format!("Table '{}', handle: {row}, {problem}", table.name));
                    }
                    _ => {}
                }
            }
            // Yield explicitly, because a scan of the embedded store never waits and would monopolize the
            // thread.
            tokio::task::yield_now().await;
        }
    }
    Ok(warning)
}
