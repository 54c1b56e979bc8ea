//! Copies rows to new table ids while the source tables are locked against writers. Reads continue until the
//! change is published.
//!
//! Two schema changes need this, because they give rows new keys or a new layout:
//!
//! - ADD COLUMN … AUTO_INCREMENT PRIMARY KEY, if the row ids cannot serve as the new values.
//! - EXCHANGE PARTITION between tables with the same definition but different storage layouts.
//!
//! Nothing refers to the new ids until the change is published. The copy therefore restarts from the
//! beginning after a failover, and after a pause, which releases the locks.

use bytes::Bytes;
use ilmenite_alter::schema::{SubJob, finished_table, forget_row_keys};
use ilmenite_alter::{DdlError, DdlStatement, PartitionChange, Result};
use ilmenite_catalog::{LockMode, OwnerTerm, TableId, TableInfo};
use ilmenite_codec::key::{decode_record_handle, record_range};
use ilmenite_codec::{Handle, HandleRef};
use ilmenite_error::Error;
use ilmenite_store::{Check, KeyRange, KvBatch, Timestamp, Transaction, TxnMode};
use ilmenite_table::{
    RepartitionCopier, RowConverter, check_table_at, has_misplaced_row, stored_scan_options, whole_tables,
};
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::locks::StepLocks;
use super::outcome::{StepAction, StepError, StepResult};
use super::row_keys::first_number;
use super::step::Step;
use crate::job::{Job, JobStage, LockedCopy};

/// The size at which a transaction of the copy is committed.
const TRANSACTION_BYTES: usize = 1 << 20;

impl Step<'_> {
    /// Reserves a new id for each table in `locked`, and schedules a copy of their rows that blocks writers
    /// and precedes the job's publish step. Fails with error 1846 if the statement rules out a blocking copy,
    /// for example with `LOCK=NONE`. This cannot be checked before the job runs, because the need for a copy
    /// depends on the existing rows.
    pub(super) async fn plan_locked_copy(&mut self, locked: Vec<TableId>) -> Result<()> {
        if let Some(clause) = &self.job.online_clause {
            let reason = "Every row must be copied while writes are blocked";
            let instead = format!("again without {clause}");
            return Err(Error::alter_not_supported_reason(clause, reason, instead).into());
        }
        let mut targets = Vec::with_capacity(locked.len());
        for _ in &locked {
            targets.push(self.names.new_id(self.txn).await?);
        }
        self.job.locked_copy = Some(LockedCopy {
            locked,
            targets,
            is_complete: false,
            validates_foreign_keys: false,
        });
        Ok(())
    }

    /// Locks the source tables against writers. Any earlier copy is invalidated, because the tables may have
    /// been written since.
    pub(super) async fn lock_for_copy(&mut self) -> Result<()> {
        let copy = self.job.locked_copy.as_mut();
        let copy = copy.ok_or_else(|| {
            DdlError::bug("cannot lock tables for a row copy because the job has no copy planned")
        })?;
        copy.is_complete = false;
        let tables: Vec<_> = copy.locked.iter().map(|id| (*id, LockMode::Read)).collect();
        self.job.stage = JobStage::Publish;
        self.lock(&tables).await
    }
}

/// The snapshot, owner term and cancellation token of one copy.
struct CopyContext<'a> {
    worker: &'a Worker,
    ts: Timestamp,
    term: &'a OwnerTerm,
    interrupt: &'a CancellationToken,
}

impl Worker {
    /// Returns the job's next action before publishing, and performs the locked copy when it is due. Returns
    /// `Publish` if no copy is needed or the copy is complete.
    pub(super) async fn copy_before_publish(
        &self,
        job: &mut Job,
        term: &OwnerTerm,
        interrupt: &CancellationToken,
    ) -> StepResult<StepAction> {
        let Some(copy) = job.locked_copy.clone() else {
            return Ok(StepAction::Publish);
        };
        let mut locks = StepLocks::new(self.catalog.view(), job);
        copy.locked.iter().for_each(|id| locks.need(*id, LockMode::Read));
        if !locks.take_needed().is_empty() {
            return Ok(StepAction::LockForCopy);
        } else if copy.is_complete {
            return Ok(StepAction::Publish);
        }
        self.store
            .delete_ranges(whole_tables(copy.targets.clone()))
            .await?;
        // The open transaction protects the snapshot from garbage collection.
        let snapshot = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let copying = CopyContext {
            worker: self,
            ts: snapshot.start_ts(),
            term,
            interrupt,
        };
        let copied = match (&copy.locked[..], &copy.targets[..]) {
            (&[table, ..], &[target]) => copying.renumber(job, table, target).await,
            (&[table, other], &[partition, other_target]) => {
                copying
                    .exchange(job, [table, other], [partition, other_target])
                    .await
            }
            _ => Err(DdlError::bug("a locked row copy must involve one or two tables")),
        };
        job.row_count = match copied {
            Err(_) if interrupt.is_cancelled() => return Err(StepError::Interrupted),
            copied => copied?,
        };
        job.stage = JobStage::Publish;
        job.locked_copy = Some(LockedCopy {
            is_complete: true,
            ..copy
        });
        Ok(StepAction::JobOnly)
    }
}

impl CopyContext<'_> {
    fn table(&self, id: TableId) -> Result<TableInfo> {
        let view = self.worker.catalog.view();
        let table = view
            .table_by_id(id)
            .ok_or_else(|| DdlError::bug(format!("locked table {id} was not found")))?;
        view.check_usable(table)?;
        Ok(TableInfo::clone(table))
    }

    /// Copies the rows with consecutive new handles, in the order of their old handles. Returns the number of
    /// rows.
    async fn renumber(&self, job: &Job, table: TableId, target: TableId) -> Result<u64> {
        let mut new = finished_table(&self.table(table)?, job.leaves_key, &job.subjobs)?;
        new.id = target;
        forget_row_keys(&mut new);
        let column = job.subjobs.iter().find_map(SubJob::new_numbered_column);
        let column = column.ok_or_else(|| {
            DdlError::bug("cannot renumber rows because the job adds no AUTO_INCREMENT column")
        })?;
        let (first, (_, greatest)) = (first_number(&job.subjobs), column.field_type.integer_range());
        let renumber = |row: &[u8], _: HandleRef<'_>, ordinal: u64, out: &mut Vec<u8>| {
            let number = first.checked_add(ordinal).filter(|number| *number <= greatest);
            let number = number.ok_or_else(|| Error::out_of_range(&column.name, ordinal + 1))?;
            out.clear();
            out.extend_from_slice(row);
            Ok(Handle::Int(number as i64))
        };
        let rows = self.copy(table, &new, renumber).await?;
        if job
            .locked_copy
            .as_ref()
            .is_some_and(|copy| copy.validates_foreign_keys)
        {
            self.worker
                .validate_foreign_keys(job, new, self.interrupt)
                .await?;
        }
        Ok(rows)
    }

    /// Copies the partition's rows into the other table's layout, and the other table's rows into the
    /// partition's layout. Returns the number of rows.
    async fn exchange(&self, job: &Job, tables: [TableId; 2], targets: [TableId; 2]) -> Result<u64> {
        let DdlStatement::AlterPartitions {
            change: PartitionChange::Exchange {
                partition, validates, ..
            },
            ..
        } = &job.statement
        else {
            return Err(DdlError::bug(
                "a locked row copy involves two tables, but the job is not EXCHANGE PARTITION",
            ));
        };
        let (table, other) = (self.table(tables[0])?, self.table(tables[1])?);
        let of = table.partition.as_ref();
        let id = of.and_then(|of| Some(of.definitions[of.find(&partition.original)?].id));
        let id = id.ok_or_else(|| Error::unknown_partition(partition, &table.name))?;
        let mut rows = 0;
        for ((from, source), (to, target)) in [
            ((&other, other.id), (&table, targets[0])),
            ((&table, id), (&other, targets[1])),
        ] {
            // The new partition is treated as an unpartitioned table with the same definition.
            let to = TableInfo {
                id: target,
                partition: None,
                ..to.clone().settled()
            };
            let mut converter = RowConverter::new(from, &to)?;
            let convert = |row: &[u8], handle: HandleRef<'_>, ordinal: u64, out: &mut Vec<u8>| {
                Ok(converter.convert(row, handle, ordinal as i64 + 1, out)?)
            };
            rows += self.copy(source, &to, convert).await?;
        }
        let store = &self.worker.store;
        let (ts, is_to_stop) = (store.timestamp().await?, || self.interrupt.is_cancelled());
        if *validates && has_misplaced_row(store, &table, (targets[0], id), ts, is_to_stop).await? {
            return Err(Error::exchange_of_misfit().into());
        }
        self.check_not_interrupted().map(|()| rows)
    }

    /// Writes each row of the table or partition `source`, with its index entries, into `to`, and verifies
    /// the result. `convert` receives a row, its handle and its zero-based position. It fills in the new row
    /// and returns the new handle.
    async fn copy(
        &self,
        source: TableId,
        to: &TableInfo,
        mut convert: impl FnMut(&[u8], HandleRef<'_>, u64, &mut Vec<u8>) -> Result<Handle>,
    ) -> Result<u64> {
        let store = &self.worker.store;
        let (start, end) = record_range(source);
        let mut scan = store.scan(KeyRange::new(start, end), self.ts, stored_scan_options())?;
        let mut copier = RepartitionCopier::filling(to)?;
        let (mut batch, mut pairs, mut new_row, mut rows) = (KvBatch::new(), KvBatch::new(), Vec::new(), 0);
        while scan.next_batch(&mut batch).await? {
            for (key, row) in batch.iter() {
                let handle = convert(row, decode_record_handle(key)?, rows, &mut new_row)?;
                copier.copy(to.id, &new_row, handle.as_ref(), &mut pairs)?;
                rows += 1;
                if pairs.bytes() >= TRANSACTION_BYTES {
                    self.write(&mut pairs).await?;
                }
            }
        }
        self.write(&mut pairs).await?;
        check_table_at(store, to, store.timestamp().await?, self.interrupt).await?;
        Ok(rows)
    }

    /// Commits the key-value pairs and clears `pairs`. The commit fails if this node is no longer the DDL
    /// owner, so a former owner cannot write to the copy.
    async fn write(&self, pairs: &mut KvBatch) -> Result<()> {
        self.check_not_interrupted()?;
        let mut txn = Transaction::begin(&self.worker.store, TxnMode::Optimistic).await?;
        for (key, value) in pairs.iter() {
            txn.put(
                Bytes::copy_from_slice(key),
                Bytes::copy_from_slice(value),
                Check::None,
            )?;
        }
        pairs.clear();
        let guard = self.term.guard();
        txn.require(guard.key, guard.value);
        txn.commit(self.worker.catalog.commit_options()?).await?;
        Ok(())
    }

    fn check_not_interrupted(&self) -> Result<()> {
        match self.interrupt.is_cancelled() {
            true => Err(ilmenite_store::Error::Cancelled.into()),
            false => Ok(()),
        }
    }
}
