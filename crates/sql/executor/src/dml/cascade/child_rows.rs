//! Locks and changes the child rows that a cascade has found, in batches.

use std::collections::BTreeSet;

use bytes::Bytes;
use ilmenite_catalog::ColumnInfo;
use ilmenite_codec::Handle;
use ilmenite_error::Result;
use ilmenite_store::Transaction;
use ilmenite_table::{ChildAction, Row as WriteRow, RowChange, WritableTable, is_char, without_padding};
use ilmenite_types::{Datum, FieldType, TypeCode};

use super::CascadePath;
use crate::dml::batch::{WRITE_ROWS, max_batch_bytes};
use crate::dml::target::StoredRow;
use crate::dml::write_context::WriteContext;
use crate::result::Row;
use crate::runtime::MemoryGuard;

/// The factor by which a batch may have more rows than the previous one. The size of rows is known only after
/// they are locked, so each batch is sized by the largest row so far.
const BATCH_GROWTH: u64 = 16;

/// The rows of one child table that wait to be changed.
pub(super) struct ChildRows<'a> {
    write: &'a WriteContext<'a>,
    table: &'a WritableTable,
    /// The offsets of the foreign key's columns.
    columns: &'a [usize],
    path: &'a CascadePath,
    /// The record key and the action of each row.
    pending: Vec<(Bytes, &'a ChildAction)>,
    batch_rows: u64,
    largest_row_bytes: u64,
}

impl<'a> ChildRows<'a> {
    pub(super) fn new(
        write: &'a WriteContext<'a>,
        table: &'a WritableTable,
        columns: &'a [usize],
        path: &'a CascadePath,
    ) -> Self {
        let max_row_bytes: u64 = table.info().columns.iter().map(max_value_bytes).sum();
        ChildRows {
            write,
            table,
            columns,
            path,
            pending: Vec::new(),
            batch_rows: max_batch_bytes(write.env.statement) / max_row_bytes.max(1),
            largest_row_bytes: 1,
        }
    }

    /// Returns whether the foreign key's columns can store the parent's new values. If they cannot, the parent's
    /// update is rejected, as in InnoDB.
    pub(super) fn can_store(&self, action: &ChildAction) -> bool {
        let mut values = self.columns.iter().zip(action.values.iter().flatten());
        values.all(|(at, value)| holds(&self.table.info().columns[*at].field_type, value))
    }

    pub(super) async fn push(
        &mut self,
        txn: &mut Transaction,
        key: Bytes,
        action: &'a ChildAction,
    ) -> Result<()> {
        self.pending.push((key, action));
        if self.pending.len() >= WRITE_ROWS.min(self.batch_rows as usize) {
            self.flush(txn).await?;
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self, txn: &mut Transaction) -> Result<()> {
        let (write, table, mut pending) = (self.write, self.table, std::mem::take(&mut self.pending));
        // If the referenced key is not unique, a child row can be found through several parents. Only the
        // first parent's action applies.
        let mut seen = BTreeSet::new();
        pending.retain(|(key, _)| seen.insert(key.clone()));
        if pending.is_empty() {
            return Ok(());
        }
        write.env.pins.check_not_followed(table.info())?;
        let keys = pending.iter().map(|(key, _)| key.clone()).collect();
        let stored = txn
            .lock(keys, write.for_update_ts, write.env.settings.lock_wait_timeout)
            .await?;
        let (mut rows, mut memory) = (
            Vec::with_capacity(pending.len()),
            MemoryGuard::of(write.env.statement),
        );
        for ((key, action), stored) in pending.iter().zip(stored) {
            // Another cascade path may already have deleted the row.
            let Some(stored) = stored else { continue };
            let found = StoredRow::new(key.clone(), stored)?;
            let bytes = found.memory_bytes() + (table.public * size_of::<Datum>()) as u64;
            memory.grow(bytes)?;
            self.largest_row_bytes = self.largest_row_bytes.max(bytes);
            let new = action
                .values
                .as_ref()
                .map(|values| self.updated(&found, values))
                .transpose()?;
            rows.push((found, new));
        }
        self.batch_rows = (max_batch_bytes(write.env.statement) / self.largest_row_bytes)
            .min(BATCH_GROWTH * pending.len() as u64);
        let changes = Vec::from_iter(rows.iter().map(|(found, new)| RowChange {
            old: Some(found.as_old()),
            new: new.as_ref().map(|(handle, datums)| WriteRow { handle, datums }),
        }));
        let (mut path, mut outcomes) = (self.path.clone(), Vec::new());
        path.depth += 1;
        let applied = write
            .apply_cascading(table, txn, &changes, write.options_utc(), path, &mut outcomes)
            .await;
        for (outcome, change) in outcomes.iter().zip(&changes) {
            if let Some(error) = write.refusal(table, outcome, change.new.map_or(&[], |new| new.datums))? {
                return Err(error);
            }
        }
        applied?;
        // Under IGNORE the cascade may be rolled back to a savepoint, which staging would invalidate.
        match write.eval.ignores() {
            true => txn.spill_large().await?,
            false => txn.stage_large().await?,
        }
        Ok(())
    }

    /// Returns the handle and the values of a row whose foreign key is set to `values`.
    fn updated(&self, found: &StoredRow, values: &[Datum]) -> Result<(Handle, Row)> {
        let table = self.table;
        let old = table.decode(found.handle.as_ref(), &found.stored, None)?;
        let mut new = old.clone();
        for (at, value) in self.columns.iter().zip(values) {
            new[*at] = without_padding(&table.info().columns[*at].field_type, value.clone());
        }
        table.writer.derive_updated(&mut new, &old, self.write.eval)?;
        match table.generates_handles() {
            true => Ok((found.handle.clone(), new)),
            false => Ok((table.handle(&new, None, None)?, new)),
        }
    }
}

/// Returns the approximate size of the largest value that a column can hold.
fn max_value_bytes(column: &ColumnInfo) -> u64 {
    let ty = &column.field_type;
    match ty.tp == TypeCode::Json || ty.is_geometry() {
        true => u64::from(u32::MAX),
        false => size_of::<Datum>() as u64 + u64::from(ty.display_len()),
    }
}

fn holds(ty: &FieldType, value: &Datum) -> bool {
    match value {
        Datum::Null => !ty.is_not_null(),
        // The parent has a larger integer type while a migration file widens the tables one after the other.
        Datum::Int(value) if ty.is_integer() => {
            let (min, max) = ty.integer_range();
            *value >= min && i128::from(*value) <= i128::from(max)
        }
        Datum::UInt(value) if ty.is_integer() => *value <= ty.integer_range().1,
        Datum::Bytes(text) if ty.is_string() && !ty.is_blob() && ty.flen >= 0 => {
            let chars = match ty.is_binary_string() {
                true => text.len(),
                false => String::from_utf8_lossy(text).chars().count(),
            };
            let is_another = is_char(ty) && text.ends_with(b" ") && !ty.collation.is_pad_space();
            // The parent has another character set while the tables are converted one after the other.
            let is_representable = ty.charset().keeps_all() || ty.charset().narrow(text)[..] == text[..];
            chars <= ty.flen as usize && !is_another && is_representable
        }
        _ => true,
    }
}
