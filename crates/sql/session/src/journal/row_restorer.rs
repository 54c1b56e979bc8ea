//! Restores journaled rows in a table whose definition may have changed since.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_alter::TableName;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{Catalog, ColumnInfo, Name, ReferentialAction, TableId, TableInfo, TableRef};
use ilmenite_codec::Handle;
use ilmenite_codec::key::{decode_record_handle, decode_table_id, record_key};
use ilmenite_codec::row::{RowDecoder, RowWriter};
use ilmenite_ddl::{RowImages, SkippedRow};
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::EvalContext;
use ilmenite_store::{Check, Timestamp, Transaction};
use ilmenite_table::{
    DuplicateHandling, HandleMaker, OldRow, Partitioner, Row, RowChange, RowExtender, RowOutcome, TableCodec,
    TableWriter, WriteOptions, handle_text, is_same_value, missing_value,
};
use ilmenite_types::Datum;

use super::revert::SkippedRows;
use super::row_images::{decode, decoder_of};

const WRITTEN_SINCE: &str = "the row was written meanwhile";

/// One row to write back.
pub(super) struct Restoration {
    table: TableId,
    handle: Handle,
    key: Bytes,
    /// The stored row that is replaced or deleted.
    present: Option<Bytes>,
    /// The values to write, and the journaled row from which they come.
    restored: Option<(Vec<Datum>, Bytes)>,
    /// The reason for which the last attempt to write was rejected.
    rejection: &'static str,
}

/// A journaled row's values before and after its transaction, in the recorded definition.
type RecordedValues = [Option<Vec<Datum>>; 2];

pub(super) struct RowRestorer {
    name: TableName,
    writer: TableWriter,
    recorded_decoder: RowDecoder,
    decoder: RowDecoder,
    virtual_columns: RowExtender,
    /// For each public column that rows store, its recorded position and whether its type is unchanged.
    sources: Vec<Option<(usize, bool)>>,
    /// The means to compute the rows' handles, if the recorded ones no longer apply.
    new_handles: Option<HandleMaker>,
    partitioner: Option<Arc<Partitioner>>,
    /// The encoder of rows that had values retained for the undo of an earlier change.
    retaining_codec: Option<TableCodec>,
    checks_foreign_keys: bool,
    wait: Duration,
}

/// Returns whether a value of `recorded` is valid in `present`, unless it is NULL.
fn has_same_type(recorded: &ColumnInfo, present: &ColumnInfo) -> bool {
    let (a, b) = (&recorded.field_type, &present.field_type);
    (a.tp, a.decimal, a.collation, a.is_unsigned(), &a.elems)
        == (b.tp, b.decimal, b.collation, b.is_unsigned(), &b.elems)
        && (a.flen <= b.flen || a.is_integer())
}

fn changed_since(table: &Name, what: impl std::fmt::Display) -> Error {
    let message = format!("cannot restore the rows of table {table}, because {what}; undo that change first");
    Error::other(ErrorClass::User, message)
}

impl RowRestorer {
    pub(super) fn new(
        schema: &Name,
        recorded: &TableInfo,
        table: &TableRef,
        checks_foreign_keys: bool,
        wait: Duration,
    ) -> Result<Self> {
        let source = |column: &ColumnInfo| {
            let mut stored = recorded
                .public_columns()
                .filter(|old| !old.is_virtual() && !column.is_virtual());
            let old = stored.find(|old| old.lineage() == column.lineage())?;
            Some((old.offset, has_same_type(old, column)))
        };
        let has_same_handles = match (table.has_clustered_key(), recorded.has_clustered_key()) {
            (true, _) => table.id == recorded.id && recorded.has_clustered_key(),
            (false, false) if table.has_common_row_ids() == recorded.has_common_row_ids() => true,
            (false, _) => return Err(changed_since(&table.name, "it has lost its primary key")),
        };
        // A row that an application has added must block the removal of its parent, whatever the key's action.
        let mut restricted = (**table).clone();
        for key in &mut restricted.foreign_keys.referred_by {
            (key.on_delete, key.on_update) = (ReferentialAction::Restrict, ReferentialAction::Restrict);
        }
        let retains = !recorded.kept_columns.is_empty() && table.repartition_target.is_none();
        Ok(RowRestorer {
            name: TableName {
                schema: schema.clone(),
                table: table.name.clone(),
            },
            writer: TableWriter::new(restricted.into())?,
            recorded_decoder: decoder_of(recorded)?,
            decoder: decoder_of(table)?,
            virtual_columns: RowExtender::new(table, ColumnInfo::is_virtual)?,
            sources: table.public_columns().map(source).collect(),
            new_handles: (!has_same_handles).then(|| HandleMaker::new(table)).transpose()?,
            partitioner: Partitioner::for_table(table)?,
            retaining_codec: retains.then(|| TableCodec::new(table)).transpose()?,
            checks_foreign_keys,
            wait,
        })
    }

    /// Locks the rows that are still as their transaction left them, and returns how to restore them. Deletions come
    /// first and insertions last, so that unique keys are free when they are needed.
    pub(super) async fn prepare(
        &self,
        txn: &mut Transaction,
        eval: &EvalContext,
        rows: &[RowImages],
        skipped: &mut SkippedRows,
    ) -> Result<Vec<Restoration>> {
        let mut candidates = Vec::with_capacity(rows.len());
        for row in rows.iter().rev() {
            let decoded = |image: &Option<Bytes>| {
                image
                    .as_ref()
                    .map(|image| decode(&self.recorded_decoder, &row.key, image))
                    .transpose()
            };
            let values = [decoded(&row.old)?, decoded(&row.new)?];
            candidates.push((self.present_key(row, &values)?, row, values));
        }
        let keys =
            |candidates: &[(Bytes, _, _)]| Vec::from_iter(candidates.iter().map(|(key, ..)| key.clone()));
        // Rows that applications keep writing are recognized without a lock, so that neither side waits.
        let ts = txn.store().timestamp().await?;
        let unlocked = txn.store().batch_get(&keys(&candidates), ts).await?;
        let mut unchanged = Vec::with_capacity(candidates.len());
        for (candidate, present) in candidates.into_iter().zip(unlocked) {
            match self.is_as_recorded(&candidate, present.as_ref())? {
                true => unchanged.push(candidate),
                false => self.skip(&candidate.0, WRITTEN_SINCE, skipped),
            }
        }
        let locked = txn.lock(keys(&unchanged), Timestamp::MAX, self.wait).await?;
        let mut restorations = Vec::with_capacity(unchanged.len());
        for (candidate, present) in unchanged.into_iter().zip(locked) {
            if !self.is_as_recorded(&candidate, present.as_ref())? {
                self.skip(&candidate.0, WRITTEN_SINCE, skipped);
                continue;
            }
            let (key, row, values) = candidate;
            let restored = match self.restored_values(&key, &values, present.as_ref(), eval).await {
                Err(error) if error.code == code::check_violated => {
                    self.skip(&key, "the old row violates a CHECK constraint", skipped);
                    continue;
                }
                restored => restored?.zip(row.old.clone()),
            };
            restorations.push(Restoration {
                table: decode_table_id(&key).unwrap_or_default(),
                handle: decode_record_handle(&key)?.to_owned(),
                key,
                present,
                restored,
                rejection: "",
            });
        }
        restorations.sort_by_key(|row| (row.restored.is_some(), row.present.is_none()));
        Ok(restorations)
    }

    /// Returns the key that a journaled row has now. A copy of the table can have changed it.
    fn present_key(&self, row: &RowImages, [old, new]: &RecordedValues) -> Result<Bytes> {
        let (table, id) = (self.writer.table(), decode_table_id(&row.key).unwrap_or_default());
        let is_in_place = self
            .partitioner
            .as_ref()
            .map_or(table.id == id, |partitions| partitions.position_of(id).is_some());
        if is_in_place && self.new_handles.is_none() {
            return Ok(row.key.clone());
        }
        let values = self.whole_row(new.as_ref().or(old.as_ref()).map_or(&[], |values| values))?;
        let id = match &self.partitioner {
            Some(partitions) => partitions.ids()[partitions.locate(&values, None)?.unwrap_or(0)],
            None => table.id,
        };
        let handle = match &self.new_handles {
            Some(handles) => handles.handle(&values, None, None)?,
            None => decode_record_handle(&row.key)?.to_owned(),
        };
        Ok(record_key(id, handle.as_ref()).into())
    }

    /// Converts a recorded row to the present columns.
    fn whole_row(&self, recorded: &[Datum]) -> Result<Vec<Datum>> {
        let mut values = Vec::with_capacity(self.writer.table().columns.len());
        for (column, source) in self.writer.table().public_columns().zip(&self.sources) {
            values.push(match source {
                _ if column.is_generated() => Datum::Null,
                Some(source) => self.checked(column, *source, recorded)?,
                None => missing_value(column)?,
            });
        }
        self.writer.complete(None, &mut values)?;
        self.writer.derive_missing(&mut values, &|_| true)?;
        Ok(values)
    }

    /// Returns a recorded value, unless the column could no longer hold it.
    fn checked(
        &self,
        column: &ColumnInfo,
        (at, has_same_type): (usize, bool),
        recorded: &[Datum],
    ) -> Result<Datum> {
        let (name, table) = (&column.name, &self.name.table);
        match &recorded[at] {
            Datum::Null if column.field_type.is_not_null() => Err(changed_since(
                table,
                format_args!("column {name} has become NOT NULL"),
            )),
            value if has_same_type || value.is_null() => Ok(value.clone()),
            _ => Err(changed_since(
                table,
                format_args!("column {name} has another type"),
            )),
        }
    }

    fn is_as_recorded(
        &self,
        (key, row, [_, new]): &(Bytes, &RowImages, RecordedValues),
        present: Option<&Bytes>,
    ) -> Result<bool> {
        let (Some(new), Some(present)) = (new, present) else {
            return Ok(new.is_none() && present.is_none());
        };
        if row.new.as_ref() == Some(present) {
            return Ok(true);
        }
        let values = decode(&self.decoder, key, present)?;
        let is_same = |(source, value): (&Option<(usize, bool)>, &Datum)| match source {
            Some((at, true)) => is_same_value(&new[*at], value),
            _ => true,
        };
        Ok(self.sources.iter().zip(&values).all(is_same))
    }

    /// Returns the values to write, or `None` if the row is to be deleted.
    async fn restored_values(
        &self,
        key: &Bytes,
        [old, new]: &RecordedValues,
        present: Option<&Bytes>,
        eval: &EvalContext,
    ) -> Result<Option<Vec<Datum>>> {
        let Some(old) = old else {
            return Ok(None);
        };
        let Some((new, present)) = new.as_ref().zip(present) else {
            let mut values = self.whole_row(old)?;
            if self.writer.has_row_defaults() {
                self.writer.fill_row_defaults(&mut values, eval).await?;
            }
            self.writer.derive(&mut values, None, eval)?;
            return Ok(Some(values));
        };
        let before = match self.virtual_columns.is_empty() {
            true => decode(&self.decoder, key, present)?,
            false => {
                let extended = self
                    .virtual_columns
                    .clone()
                    .extended(present, decode_record_handle(key)?)?;
                decode(&self.decoder, key, &extended)?
            }
        };
        let mut values = before.clone();
        for ((column, source), value) in self
            .writer
            .table()
            .public_columns()
            .zip(&self.sources)
            .zip(&mut values)
        {
            if let Some(source) =
                source.filter(|(at, _)| !column.is_generated() && !is_same_value(&old[*at], &new[*at]))
            {
                *value = self.checked(column, source, old)?;
            }
        }
        self.writer.derive_updated(&mut values, &before, eval)?;
        Ok(Some(values))
    }

    /// Writes the rows, and returns those that a key rejects.
    pub(super) async fn write(
        &self,
        txn: &mut Transaction,
        catalog: &Catalog,
        rows: Vec<Restoration>,
    ) -> Result<Vec<Restoration>> {
        let changes = Vec::from_iter(rows.iter().map(|row| RowChange {
            old: row.present.as_ref().map(|stored| OldRow {
                table: row.table,
                handle: &row.handle,
                stored: Some(stored),
            }),
            new: row.restored.as_ref().map(|(datums, _)| Row {
                handle: &row.handle,
                datums,
            }),
        }));
        let options = WriteOptions {
            for_update_ts: Timestamp::MAX,
            wait: self.wait,
            zone: None,
            foreign_keys: self.checks_foreign_keys,
            duplicates: DuplicateHandling::Ignore,
            partitions: None,
            catalog: Some(catalog),
        };
        let outcomes = self.writer.apply(txn, &changes, options).await?;
        let (mut rejected, mut encoder) = (Vec::new(), RowWriter::default());
        for (mut row, outcome) in rows.into_iter().zip(outcomes) {
            row.rejection = match outcome {
                RowOutcome::Written => {
                    self.restore_retained(txn, &row, &mut encoder)?;
                    continue;
                }
                RowOutcome::Missing => WRITTEN_SINCE,
                RowOutcome::Duplicate { .. } => "another row has the old row's unique key",
                RowOutcome::Misplaced(_) => "the old row fits no partition",
                RowOutcome::NoParent { .. } => "the old row's parent does not exist",
                RowOutcome::Referenced { .. } => "another row references the row",
            };
            rejected.push(row);
        }
        Ok(rejected)
    }

    /// Gives a written row the values that the old row retained, so that the undo of an earlier change stays exact.
    fn restore_retained(
        &self,
        txn: &mut Transaction,
        row: &Restoration,
        encoder: &mut RowWriter,
    ) -> Result<()> {
        if let Some((codec, (values, old))) = self.retaining_codec.as_ref().zip(row.restored.as_ref())
            && txn
                .own_values(std::slice::from_ref(&row.key))?
                .iter()
                .any(|(_, value)| value.is_some())
        {
            let mut stored = Vec::with_capacity(old.len());
            codec.encode_row(
                values,
                Some((row.handle.as_ref(), old)),
                None,
                encoder,
                &mut stored,
            )?;
            txn.put(row.key.clone(), stored, Check::None)?;
        }
        Ok(())
    }

    pub(super) fn skip_rejected(&self, rows: &[Restoration], skipped: &mut SkippedRows) {
        rows.iter()
            .for_each(|row| self.skip(&row.key, row.rejection, skipped));
    }

    fn skip(&self, key: &Bytes, reason: &str, skipped: &mut SkippedRows) {
        let table = self.writer.table();
        skipped.add(|| SkippedRow {
            table: self.name.clone(),
            table_id: table.id,
            reason: reason.into(),
            handle: decode_record_handle(key)
                .map_or(String::new(), |handle| handle_text(table, &handle.to_owned())),
            key: key.to_vec(),
        });
    }
}
