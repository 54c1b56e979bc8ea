//! Writes rows to one table of a statement, and fires the table's triggers.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_catalog::TriggerTiming::{After, Before};
use ilmenite_catalog::{TableId, TriggerEvent, TriggerTiming};
use ilmenite_codec::Handle;
use ilmenite_codec::key::{self, TableKey};
use ilmenite_error::{Error, Result};
use ilmenite_plan::{ResolvedTable, Slot, TargetTable};
use ilmenite_store::TxnMode;
use ilmenite_table::{
    EncodedChanges, OldRow, PartialUpdate, RowChange, RowOutcome, WritableTable, WriteOptions,
};
use ilmenite_types::{Datum, TimeKind};
use jiff::tz::TimeZone;

use super::cascade::has_cascades;
use super::context::DmlContext;
use super::write_context::WriteContext;
use crate::result::Row;
use crate::retry::Retries;
use crate::shared_transaction::{TriggerCall, TxnHandle};

/// A row to update or delete.
pub(super) struct StoredRow {
    /// The ID of the table or partition that holds the row.
    pub table: TableId,
    pub handle: Handle,
    pub key: Bytes,
    pub stored: Bytes,
}

impl StoredRow {
    /// Extracts a target's row from an input row. Returns `None` if an outer join found no match.
    pub(super) fn of_input(input: &[Datum], target: &TargetTable) -> Result<Option<Self>> {
        StoredRowSlots::of(target).read(input)
    }

    pub(super) fn new(key: Bytes, stored: Bytes) -> Result<Self> {
        let TableKey::Record { table_id, handle } = key::decode_table_key(&key)? else {
            return Err(Error::bug(
                "a row to modify has an index key instead of a record key",
            ));
        };
        Ok(StoredRow {
            table: table_id,
            handle: handle.to_owned(),
            key,
            stored,
        })
    }

    /// Appends the row to `values`, for a `RowQueue`.
    pub(super) fn appended_to(self, mut values: Row) -> Row {
        values.extend([Datum::Bytes(self.stored), Datum::Bytes(self.key)]);
        values
    }

    /// Removes the row that `appended_to` has added.
    pub(super) fn pop(values: &mut Row) -> Result<Self> {
        match (values.pop(), values.pop()) {
            (Some(Datum::Bytes(key)), Some(Datum::Bytes(stored))) => Self::new(key, stored),
            _ => Err(Error::bug("a queued row of an UPDATE or DELETE is corrupt")),
        }
    }

    pub(super) fn as_old(&self) -> OldRow<'_> {
        OldRow {
            table: self.table,
            handle: &self.handle,
            stored: Some(&self.stored),
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (size_of::<Self>() + self.key.len() + self.stored.len()) as u64
    }
}

/// The slots of an input row that hold the record key and the stored value of the row to change.
#[derive(Clone, Copy)]
pub(super) struct StoredRowSlots {
    pub key: Slot,
    value: Slot,
}

impl StoredRowSlots {
    pub(super) fn of(target: &TargetTable) -> Self {
        StoredRowSlots {
            key: target.key_slot,
            value: target.raw_slot,
        }
    }

    /// Returns `None` if an outer join has found no row.
    pub(super) fn read(self, input: &[Datum]) -> Result<Option<StoredRow>> {
        match (&input[self.key], &input[self.value]) {
            (Datum::Bytes(key), Datum::Bytes(stored)) => {
                StoredRow::new(key.clone(), stored.clone()).map(Some)
            }
            _ => Ok(None),
        }
    }
}

/// The outcomes of a write, in row order, and the error that ended it.
pub(super) struct WriteOutcomes {
    pub outcomes: std::vec::IntoIter<RowOutcome>,
    pub error: Option<Error>,
}

impl WriteOutcomes {
    /// Returns the result for the next row.
    pub(super) fn take(&mut self) -> Result<RowOutcome> {
        let missing = || Error::bug("the table writer returned no outcome for a row");
        self.outcomes
            .next()
            .ok_or_else(|| self.error.take().unwrap_or_else(missing))
    }
}

/// A table whose rows the statement changes.
pub(crate) struct Target<'a> {
    pub write: WriteContext<'a>,
    pub table: Arc<WritableTable>,
    database: &'a Arc<str>,
    /// Whether a row may change between the statement's read and its write, through another alias of the table
    /// or a cascade. It must then be read again, because an outdated row would corrupt the indexes.
    pub(super) has_stale_rows: bool,
    /// Whether a conflict repeats only the write that met it, because the statement cannot be repeated.
    pub retries_writes: bool,
    /// The columns for which `NotNullRules` has given the warnings that MySQL gives only once.
    pub(super) warned_null: BTreeSet<usize>,
    pub(super) warned_omitted: BTreeSet<usize>,
}

impl<'a> Target<'a> {
    pub(crate) fn new(
        cx: &DmlContext<'a>,
        table: &'a ResolvedTable,
        partitions: Option<&'a [TableId]>,
    ) -> Result<Self> {
        Ok(Target {
            write: WriteContext {
                partitions,
                ..cx.work.write
            },
            table: cx.env().target(&table.info)?,
            database: &table.database,
            has_stale_rows: cx.runs_programs() && !table.info.foreign_keys.own.is_empty(),
            retries_writes: false,
            warned_null: BTreeSet::new(),
            warned_omitted: BTreeSet::new(),
        })
    }

    /// Opens the target at position `at` of an UPDATE or DELETE.
    pub(super) fn among(cx: &DmlContext<'a>, targets: &'a [TargetTable], at: usize) -> Result<Self> {
        let TargetTable {
            table, partitions, ..
        } = &targets[at];
        let mut target = Target::new(cx, table, partitions.as_deref())?;
        if targets.len() > 1 {
            let aliases = targets
                .iter()
                .filter(|other| other.table.info.id == table.info.id);
            target.has_stale_rows = aliases.count() > 1 || !table.info.foreign_keys.own.is_empty();
        }
        Ok(target)
    }

    pub(super) fn has(&self, timing: TriggerTiming, event: TriggerEvent) -> bool {
        self.table.info().triggers_for(timing, event).next().is_some()
    }

    pub(super) fn has_any(&self, event: TriggerEvent) -> bool {
        self.has(Before, event) || self.has(After, event)
    }

    /// Runs triggers. Returns NEW as they leave it, and which of its columns they have assigned.
    pub(super) async fn fire(
        &self,
        cx: &DmlContext<'_>,
        (timing, event): (TriggerTiming, TriggerEvent),
        old: Option<Row>,
        new: Option<Row>,
    ) -> Result<(Row, Vec<bool>)> {
        let TxnHandle::Shared(host) = cx.txn else {
            return Err(Error::bug(
                "a statement with triggers has no access to its session",
            ));
        };
        let call = TriggerCall {
            database: self.database.clone(),
            table: self.table.writer.table().clone(),
            timing,
            event,
            assigned: vec![false; new.as_ref().map_or(0, Vec::len)],
            old,
            new,
        };
        let done = host.fire(call).await?;
        Ok((done.new.unwrap_or_default(), done.assigned))
    }

    /// Decodes all columns of a row, with TIMESTAMP values in UTC.
    pub(super) fn decode(&self, row: &StoredRow) -> Result<Row> {
        self.table.decode(row.handle.as_ref(), &row.stored, None)
    }

    /// Returns the public columns of a decoded row, with TIMESTAMP values in the statement's time zone.
    pub(super) fn shown(&self, decoded: &[Datum]) -> Result<Row> {
        let mut row = decoded[..self.table.public].to_vec();
        self.convert_zone(&mut row, &TimeZone::UTC, &self.write.eval.time_zone)?;
        Ok(row)
    }

    /// Works like `shown` for a row that has not been validated yet, and computes its generated columns.
    pub(super) fn preview(&self, decoded: &[Datum]) -> Result<Row> {
        if !self.has_generated_columns() {
            return self.shown(decoded);
        }
        let mut row = decoded.to_vec();
        // A trigger may still correct the inputs of a column that cannot be computed. Otherwise the error
        // recurs when the final row is validated.
        drop(
            self.table
                .writer
                .derive_missing(&mut row, &|column| column < self.table.public),
        );
        self.shown(&row)
    }

    /// Works like `preview` for the public columns of a new row, which are in the statement's time zone.
    pub(super) fn preview_new(&self, mut row: Row) -> Result<Row> {
        if let Some(at) = self.table.auto_increment.filter(|at| row[*at].is_null()) {
            row[at] = Datum::implicit_default(&self.table.info().columns[at].field_type);
        }
        if !self.has_generated_columns() {
            return Ok(row);
        }
        self.convert_zone(&mut row, &self.write.eval.time_zone, &TimeZone::UTC)?;
        self.table.writer.complete(None, &mut row)?;
        self.preview(&row)
    }

    fn convert_zone(&self, row: &mut [Datum], from: &TimeZone, to: &TimeZone) -> Result<()> {
        if !self.table.has_timestamps {
            return Ok(());
        }
        for value in row {
            if let Datum::Time(time) = value
                && time.kind() == TimeKind::Timestamp
            {
                *time = time.convert_zone(from, to)?;
            }
        }
        Ok(())
    }

    fn has_generated_columns(&self) -> bool {
        self.table
            .info()
            .public_columns()
            .any(|column| column.is_generated())
    }

    /// Replaces the row's stored value by its current one. Returns `false` if the row no longer exists.
    pub(super) async fn reread(&self, cx: &mut DmlContext<'_>, row: &mut StoredRow) -> Result<bool> {
        let txn = cx.txn.lock()?;
        let current = match txn.buffered(&row.key) {
            Some(own) => own,
            None if !txn.has_unbuffered_writes() => return Ok(true),
            None => {
                let ts = match txn.mode() {
                    TxnMode::Optimistic => self.write.for_update_ts,
                    // The row was locked after the statement began, and may be newer.
                    TxnMode::Pessimistic => txn.store().timestamp().await?,
                };
                txn.get_at(&row.key, ts).await?
            }
        };
        Ok(current.map(|stored| row.stored = stored).is_some())
    }

    /// Returns the options for changing rows that the statement has read under its locks. See `WriteOptions::updated`.
    pub(super) fn options_for_found<'o>(
        &self,
        cx: &DmlContext<'_>,
        updated: Option<&'o PartialUpdate>,
    ) -> WriteOptions<'o>
    where
        'a: 'o,
    {
        let info = self.table.info();
        let may_cascade_back = has_cascades(info) && !info.foreign_keys.own.is_empty();
        let may_be_stale =
            self.has_stale_rows || self.retries_writes || cx.runs_programs() || may_cascade_back;
        WriteOptions {
            has_locked_old_rows: self.write.is_pessimistic && !may_be_stale,
            updated,
            ..self.write.options_utc()
        }
    }

    /// Writes the changes and their cascades.
    pub(super) async fn apply(
        &mut self,
        cx: &mut DmlContext<'_>,
        changes: &[RowChange<'_>],
        options: WriteOptions<'_>,
    ) -> Result<WriteOutcomes> {
        self.apply_encoded(cx, (changes, None), options).await
    }

    /// Works like `apply`, with the result of `TableWriter::encode_ahead`.
    pub(super) async fn apply_encoded(
        &mut self,
        cx: &mut DmlContext<'_>,
        (changes, mut encoded): (&[RowChange<'_>], Option<Box<EncodedChanges>>),
        options: WriteOptions<'_>,
    ) -> Result<WriteOutcomes> {
        // A handler keeps the rows before a failed one, so the failed row must be rolled back separately.
        let (is_atomic, mut txn) = (cx.runs_programs(), cx.txn.lock()?);
        let savepoint = (is_atomic || self.retries_writes).then(|| txn.savepoint());
        let mut retries = None;
        loop {
            let mut outcomes = Vec::with_capacity(changes.len());
            if self.retries_writes {
                txn.set_in_batch(true);
            }
            let error = self
                .write
                .apply(
                    &self.table,
                    &mut txn,
                    (changes, encoded.take()),
                    options,
                    &mut outcomes,
                )
                .await
                .err();
            let mut repeats = false;
            if self.retries_writes {
                txn.set_in_batch(false);
                if let Some(error) = &error {
                    repeats =
                        Box::pin(self.prepare_retry(error, txn.mode(), retries.get_or_insert_default()))
                            .await?;
                }
            }
            let has_failed = error.is_some() || matches!(outcomes[..], [RowOutcome::Referenced { .. }]);
            if let Some(savepoint) = savepoint.filter(|_| repeats || (is_atomic && has_failed)) {
                txn.rollback_to(savepoint);
            }
            if !repeats {
                return Ok(WriteOutcomes {
                    outcomes: outcomes.into_iter(),
                    error,
                });
            }
        }
    }

    /// Returns whether a failed write may be repeated, after waiting for that.
    pub(super) async fn prepare_retry(
        &mut self,
        error: &Error,
        mode: TxnMode,
        retries: &mut Retries,
    ) -> Result<bool> {
        let env = self.write.env;
        let repeats = self.retries_writes && retries.again(error, mode, false, env.statement).await;
        if repeats {
            self.write.for_update_ts = env.store.timestamp().await?;
        }
        Ok(repeats)
    }

    /// Returns whether a row was written. A refused row is an error, or a warning under IGNORE.
    pub(super) fn is_written(&self, outcome: &RowOutcome, values: &[Datum]) -> Result<bool> {
        if let Some(error) = self.write.refusal(&self.table, outcome, values)? {
            self.write.forgive(error)?;
        }
        Ok(matches!(outcome, RowOutcome::Written))
    }
}
