//! Removes the entries of dropped or truncated partitions from global indexes.
//!
//! These entries have been invisible since their partitions were removed, and a writer that needs one of
//! their keys overwrites it. An entry is therefore deleted only if it still points to a removed partition,
//! which preserves concurrent writes.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_alter::{DdlError, Result};
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_catalog::{IndexId, IndexInfo, TableId, TableRef};
use ilmenite_codec::key::{decode_record_handle, decode_table_id, record_range};
use ilmenite_job::{StepError, StepResult};
use ilmenite_store::{Check, KeyRange, KvBatch, Transaction, TxnMode};
use ilmenite_table::{IndexCodec, RowExtender, SizedKeyRange, split_range};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::Worker;
use crate::job::Job;

/// The number of row ranges processed concurrently.
const WORKERS: usize = 4;
/// The maximum number of entries removed in one transaction.
const KEYS_PER_BATCH: usize = 1024;
/// The retry policy for a batch of entries that conflicts with concurrent writers. Once it is exhausted, the
/// whole cleanup restarts.
const BATCH_CONFLICT_RETRY: RetryPolicy = RetryPolicy {
    max_attempts: 10_000,
    max_elapsed: Duration::from_secs(60),
    base_delay: Duration::from_millis(10),
    max_delay: Duration::from_millis(160),
};

/// The state shared by the workers of one global index cleanup.
struct GlobalIndexCleanup<'j> {
    table: TableRef,
    indexes: Vec<IndexId>,
    removed_partitions: &'j [TableId],
    /// The row ranges that remain to be scanned.
    ranges: Mutex<VecDeque<KeyRange>>,
}

impl Worker {
    /// Scans the rows of the removed partitions, which stay unchanged until the job ends, and deletes their
    /// global index entries. Returns the number of deleted entries.
    pub(super) async fn clear_partitions(&self, job: &Job, interrupt: &CancellationToken) -> StepResult<u64> {
        if job.removed_partitions.is_empty() {
            return Ok(0);
        }
        let missing = || {
            DdlError::bug(format!(
                "table {} was not found while its DDL job is running",
                job.table_id
            ))
        };
        let view = self.catalog.view();
        let table = view.table_by_id(job.table_id).cloned().ok_or_else(missing)?;
        // A table whose definition cannot be decoded would appear to have no indexes.
        view.check_usable(&table)
            .inspect_err(|_| ilmenite_base::mark("global index cleanup finds its table unreadable"))?;
        let global = table.maintained_indexes().filter(|index| index.is_global());
        let indexes = global.map(|index| index.id).collect();
        let mut ranges = VecDeque::new();
        for id in &job.removed_partitions {
            let (start, end) = record_range(*id);
            let whole = KeyRange::new(start, end);
            let regions = self.store.regions(&whole).await?;
            let pieces: Vec<SizedKeyRange> = regions.into_iter().map(SizedKeyRange::from_region).collect();
            ranges.extend(split_range(&whole, &pieces, WORKERS as u32));
        }
        let cleanup = GlobalIndexCleanup {
            table,
            indexes,
            removed_partitions: &job.removed_partitions,
            ranges: Mutex::new(ranges),
        };
        let workers = (0..WORKERS).map(|_| self.clear_ranges(&cleanup, interrupt));
        let cleared = futures::future::try_join_all(workers).await;
        if interrupt.is_cancelled() || self.stop.is_cancelled() {
            return Err(StepError::Interrupted);
        }
        Ok(cleared?.into_iter().sum())
    }

    async fn clear_ranges(
        &self,
        cleanup: &GlobalIndexCleanup<'_>,
        interrupt: &CancellationToken,
    ) -> Result<u64> {
        let table = &cleanup.table;
        let mut extender = RowExtender::for_indexes(table, &cleanup.indexes)?;
        let (mut codecs, mut encoders) = (Vec::new(), Vec::new());
        let is_wanted = |index: &&IndexInfo| cleanup.indexes.contains(&index.id);
        for index in table.indexes.iter().filter(is_wanted) {
            let codec = IndexCodec::new(table, index)?;
            encoders.push(codec.encoder()?);
            codecs.push(codec);
        }
        let (mut key, mut value, mut extended) = (Vec::new(), Vec::new(), Vec::new());
        let mut cleared = 0;
        let next = || cleanup.ranges.lock().pop_front();
        while let Some(range) = next() {
            let partition = decode_table_id(&range.start).unwrap_or_default();
            encoders
                .iter_mut()
                .for_each(|encoder| encoder.set_table(partition));
            let ts = self.store.timestamp().await?;
            let mut scan = self
                .store
                .scan(range, ts, ilmenite_table::stored_scan_options())?;
            let mut batch = KvBatch::new();
            while scan.next_batch(&mut batch).await? {
                let mut entries: Vec<(Bytes, usize)> = Vec::with_capacity(batch.len() * encoders.len());
                for (record, row) in batch.iter() {
                    let handle = decode_record_handle(record)?;
                    let row = extender.extend(row, handle, &mut extended)?;
                    for (at, encoder) in encoders.iter_mut().enumerate() {
                        if !extender.index_includes_row(at) {
                            continue;
                        }
                        let mut row_entries = encoder.entries(row, handle)?;
                        while row_entries.next(&mut key, &mut value)?.is_some() {
                            entries.push((Bytes::copy_from_slice(&key), at));
                        }
                    }
                }
                for chunk in entries.chunks(KEYS_PER_BATCH) {
                    if interrupt.is_cancelled() || self.stop.is_cancelled() {
                        return Err(ilmenite_store::Error::Cancelled.into());
                    }
                    cleared += self
                        .clear_entries(chunk, &codecs, cleanup.removed_partitions, interrupt)
                        .await?;
                }
            }
        }
        Ok(cleared)
    }

    /// Deletes a batch of entries. Write conflicts are retried unless the job is interrupted or the worker
    /// stops.
    async fn clear_entries(
        &self,
        entries: &[(Bytes, usize)],
        codecs: &[IndexCodec],
        removed_partitions: &[TableId],
        interrupt: &CancellationToken,
    ) -> Result<u64> {
        let mut attempts = BATCH_CONFLICT_RETRY.begin();
        loop {
            let may_continue = || !interrupt.is_cancelled() && !self.stop.is_cancelled();
            match self.try_clear(entries, codecs, removed_partitions).await {
                Err(error)
                    if error.class() == ErrorClass::Transient
                        && may_continue()
                        && attempts.wait_for_retry().await => {}
                result => return result,
            }
        }
    }

    async fn try_clear(
        &self,
        entries: &[(Bytes, usize)],
        codecs: &[IndexCodec],
        removed_partitions: &[TableId],
    ) -> Result<u64> {
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let keys: Vec<Bytes> = entries.iter().map(|(key, _)| key.clone()).collect();
        let values = txn.batch_get(&keys).await?;
        let mut cleared = 0;
        for ((key, at), value) in entries.iter().zip(values) {
            let Some(value) = value else { continue };
            if removed_partitions.contains(&codecs[*at].row_of(key, &value)?.table) {
                txn.delete(key.clone(), Check::Unchanged)?;
                cleared += 1;
            }
        }
        match cleared {
            0 => txn.rollback().await?,
            _ => drop(txn.commit(self.catalog.commit_options()?).await?),
        }
        Ok(cleared)
    }
}
