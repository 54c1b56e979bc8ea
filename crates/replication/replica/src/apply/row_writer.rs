//! Writes row changes to a batch's transaction through `TableWriter`, and tracks their side effects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ilmenite_base::ErrorClass;
use ilmenite_catalog::{IndexId, TableId};
use ilmenite_codec::Handle;
use ilmenite_error::{Error, Result};
use ilmenite_store::Transaction;
use ilmenite_table::{HandleMaker, OldRow, Row, RowChange, RowId, RowOutcome, WriteOptions};
use ilmenite_types::Datum;

use super::local_unique::Violation;
use super::pinned_tables::PinnedTables;
use super::search::RowSearch;
use super::target::{StoredRow, TargetTable};

/// The maximum size of the rows that stay deferred.
const DEFERRED_BYTES: usize = 8 << 20;

/// The transaction of a batch, with the state that its writes maintain.
pub(super) struct RowWriter {
    pub txn: Transaction,
    pub tables: PinnedTables,
    /// The searches in tables without a key.
    pub searches: BTreeMap<TableId, RowSearch>,
    /// The greatest AUTO_INCREMENT value that was written to each table.
    pub auto_ids: BTreeMap<TableId, u64>,
    /// The source transaction that is being applied.
    pub position: Arc<str>,
    /// The new versions of updated rows that wait for another row of the same source transaction to release
    /// a value in a local unique index. Their old versions have been deleted.
    pub deferred: Vec<(Arc<TargetTable>, Vec<Datum>)>,
    /// The duplicate in a local unique index that made the batch fail.
    pub violation: Option<Violation>,
}

/// A row that was not written, because `existing` has the same value in a unique key.
pub(super) struct Conflict {
    pub existing: RowId,
    pub error: Error,
    /// The report, if the key is a local index.
    pub violation: Option<Violation>,
}

impl RowWriter {
    /// Inserts rows. After a conflict, some of the other rows may have been written.
    pub(super) async fn insert(
        &mut self,
        table: &TargetTable,
        rows: &[&[Datum]],
    ) -> Result<Option<Conflict>> {
        let mut first_id = None;
        if let HandleMaker::Generated(_) = table.handles {
            let count = rows.len() as u64;
            first_id = Some(match &table.private_row_id {
                Some(last) => last.fetch_add(count, Ordering::Relaxed) as i64 + 1,
                None => self.tables.catalog.alloc_row_ids(table.info(), count).await?,
            });
        }
        let mut handles = Vec::with_capacity(rows.len());
        for (at, datums) in rows.iter().enumerate() {
            let row_id = first_id.map(|first| first + at as i64);
            handles.push(table.handles.handle(datums, row_id, None)?);
        }
        let mut changes = Vec::with_capacity(rows.len());
        for (handle, &datums) in handles.iter().zip(rows) {
            let new = Some(Row { handle, datums });
            changes.push(RowChange { old: None, new });
        }
        self.write(table, &changes).await
    }

    /// Replaces the row `old` with `new`, or deletes it.
    pub(super) async fn change(
        &mut self,
        table: &TargetTable,
        old: &StoredRow,
        new: Option<&[Datum]>,
    ) -> Result<Option<Conflict>> {
        let handle: Handle = match (new, &table.handles) {
            (None, _) | (_, HandleMaker::Generated(_)) => old.id.handle.clone(),
            (Some(datums), handles) => handles.handle(datums, None, None)?,
        };
        let handle = &handle;
        let change = RowChange {
            old: Some(OldRow {
                table: old.id.table,
                handle: &old.id.handle,
                stored: Some(&old.encoded),
            }),
            new: new.map(|datums| Row { handle, datums }),
        };
        self.write(table, &[change]).await
    }

    async fn write(&mut self, table: &TargetTable, changes: &[RowChange<'_>]) -> Result<Option<Conflict>> {
        let options = WriteOptions {
            for_update_ts: self.txn.start_ts(),
            wait: Duration::ZERO,
            zone: None,
            foreign_keys: false,
            duplicates: Default::default(),
            partitions: None,
            catalog: Some(&self.tables.catalog),
            locks_gaps: true,
            has_locked_old_rows: false,
            updated: None,
        };
        let outcomes = table.writer.apply(&mut self.txn, changes, options).await?;
        for (change, outcome) in changes.iter().zip(outcomes) {
            match (outcome, change.new) {
                (RowOutcome::Written, Some(new)) => self.record(table, new)?,
                (RowOutcome::Written, None) => {}
                (RowOutcome::Duplicate { index, existing }, Some(new)) => {
                    return self.conflict(table, index, existing, new.datums).map(Some);
                }
                (RowOutcome::Misplaced(error), Some(new)) => {
                    let problem = format!("cannot be stored: {}", error.message);
                    return Err(table.row_mismatch(new.datums, &table.stored_columns, &problem));
                }
                (outcome, _) => {
                    return Err(Error::bug(format!(
                        "a replicated row had the outcome {outcome:?}"
                    )));
                }
            }
        }
        Ok(None)
    }

    /// Records a written row for the AUTO_INCREMENT counter and for searches.
    fn record(&mut self, table: &TargetTable, row: Row<'_>) -> Result<()> {
        let id = table.info().id;
        // The casts turn negative numbers into zero.
        let auto_id = match table.auto_increment.map(|at| &row.datums[at]) {
            Some(Datum::Int(value)) => u64::try_from(*value).unwrap_or(0),
            Some(Datum::UInt(value)) => *value,
            Some(Datum::Float(value)) => value.round() as u64,
            Some(Datum::Double(value)) => value.round() as u64,
            _ => 0,
        };
        if auto_id > 0 {
            let greatest = self.auto_ids.entry(id).or_default();
            *greatest = table.info().counter_value_of(auto_id).max(*greatest);
        }
        if let Some(search) = self.searches.get_mut(&id)
            && let Some(partition) = table.partition_of(row.datums)?
        {
            let row_id = || RowId {
                table: partition,
                handle: row.handle.clone(),
            };
            search.add(table, row_id, row.datums);
        }
        Ok(())
    }

    fn conflict(
        &self,
        table: &TargetTable,
        index: Option<IndexId>,
        existing: RowId,
        datums: &[Datum],
    ) -> Result<Conflict> {
        // The message needs the values of the virtual columns that the index may have.
        let mut datums = datums.to_vec();
        let is_virtual = |at: usize| table.info().columns[at].is_virtual();
        table.writer.derive_missing(&mut datums, &is_virtual)?;
        let error = table.writer.duplicate_error(index, &datums);
        let violation = match (&error, index.and_then(|id| table.info().index_by_id(id))) {
            (ilmenite_table::Error::DuplicateEntry { entry, .. }, Some(index)) if index.local => {
                Some(Violation::new(table, index, entry.clone(), &self.position))
            }
            _ => None,
        };
        let (name, mut error) = (table.name(), Error::from(error));
        error.message = format!("Cannot apply a row change to table '{name}': {}", error.message);
        Ok(Conflict {
            existing,
            error,
            violation,
        })
    }

    /// Fails with error 1062 if there is a conflict. For a local index, also records the violation, and makes
    /// the error transient so that the caller applies the batch again.
    pub(super) fn refuse(&mut self, conflict: Option<Conflict>) -> Result<()> {
        let Some(conflict) = conflict else {
            return Ok(());
        };
        self.violation = conflict.violation;
        match self.violation {
            Some(_) => Err(conflict.error.with_class(ErrorClass::Transient)),
            None => Err(conflict.error),
        }
    }

    /// Inserts the deferred rows. A row that is still a duplicate in a local index stays deferred if
    /// `may_wait` is set and such rows take little memory.
    pub(super) async fn insert_deferred(&mut self, may_wait: bool) -> Result<()> {
        let mut bytes = 0;
        for (table, row) in std::mem::take(&mut self.deferred) {
            match self.insert(&table, &[&row[..]]).await? {
                Some(conflict) if may_wait && conflict.violation.is_some() && bytes < DEFERRED_BYTES => {
                    bytes += row.iter().map(Datum::memory_bytes).sum::<usize>();
                    self.deferred.push((table, row));
                }
                conflict => self.refuse(conflict)?,
            }
        }
        Ok(())
    }
}
