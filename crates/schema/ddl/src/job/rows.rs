//! Reads and writes the rows that belong to schema changes. `ilmenite_job::queue` has the rows of the jobs themselves.
//!
//! | Key | Value |
//! |---|---|
//! | `i/ddl/storage/<id>` | An active job's object storage URI, with credentials; never displayed |
//! | `i/ddl/delete_range/<id>/<n>` | A key range to delete once the job is in the history |
//! | `i/ddl/dropped/<table id>` | A dropped table that can be recovered |
//! | `i/ddl/dropped_program/<id><program id>` | A routine or event of a database that can be recovered |
//! | `i/ddl/sweep/<task id>` | A finished task's pending object cleanup, with the URI; never displayed |
//! | `i/ddl/samples/<id>` | A build's throughput history |
//! | `i/ddl/event/<timestamp>` | An undelivered webhook event |
//! | `i/ddl/receipt/<text>` | The job that was submitted for a replicated statement, and its outcome |
//! | `i/ddl/skipped/<object>` | An object of a replication source that was not created here |
//! | `i/ddl/published` | The job that published the latest change, while the binary log is on |
//!
//! Numbers in keys are big-endian.

use bytes::Bytes;
use ilmenite_alter::{JobId, Result};
use ilmenite_backfill::job_rows;
pub(crate) use ilmenite_backfill::job_rows::storage_key;
use ilmenite_base::{JsonCodec, json_codec};
use ilmenite_catalog::{IndexId, Name, SchemaInfo, TableId, TableInfo};
use ilmenite_job::queue::{self, HISTORY_PREFIX, JOB_PREFIX, history_key, job_key, prefixed_key};
use ilmenite_store::rows::{self, ConditionalWrite, MetadataRowQueue, StoredMetadataRow};
use ilmenite_store::{CommitOptions, KeyRange, ScanOptions, StoreRef};
use ilmenite_task::TaskId;
use serde::{Deserialize, Serialize};

use super::{DecodedJob, Job, JobList, UnreadableJob};

pub(crate) const SAMPLES_PREFIX: &[u8] = b"i/ddl/samples/";
const SWEEP_PREFIX: &[u8] = b"i/ddl/sweep/";
const DROPPED_PREFIX: &[u8] = b"i/ddl/dropped/";
pub(crate) const DELETE_RANGE_PREFIX: &[u8] = b"i/ddl/delete_range/";

pub(crate) fn samples_key(id: JobId) -> Bytes {
    prefixed_key(SAMPLES_PREFIX, id)
}

/// A key range that is unreachable, and can be deleted, once its job is in the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRange {
    /// A human-readable description, such as `table 57` or `index 2 of table 57`.
    pub what: String,
    pub range: KeyRange,
}

json_codec!(DeleteRange);

/// Returns the ranges that hold the entries of an index and the notes on it.
pub(crate) fn index_ranges(table: &TableInfo, index: IndexId) -> Vec<DeleteRange> {
    let entries = table.ids_in_keys().into_iter().map(|physical| {
        let (start, end) = ilmenite_codec::key::index_range(physical, index);
        DeleteRange {
            what: format!("index {index} of table {physical}"),
            range: KeyRange::new(start, end),
        }
    });
    let notes = DeleteRange {
        what: format!("notes on index {index} of table {}", table.id),
        range: ilmenite_table::note_range(table.id, index),
    };
    entries.chain([notes]).collect()
}

/// A table that has been removed from the schema, but whose data is retained for recovery.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DroppedTable {
    /// The job that dropped the table.
    pub job: JobId,
    pub schema: Name,
    /// The definition of the table's database, if the table was dropped by DROP DATABASE.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped_schema: Option<SchemaInfo>,
    /// Whether another database with the same name (`schema`) has been created since the drop. Privileges on
    /// that name then belong to the new database and give no access to this table.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub name_reused: bool,
    /// Whether the table has only the rows of partitions that were removed from a table of the same name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
    /// Whether the views and sequences of `dropped_schema` are retained too. Releases before 0.4.0 discarded them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_other_objects: bool,
    pub table: TableInfo,
    /// The last AUTO_INCREMENT value allocated for the table.
    pub last_auto_id: u64,
    /// The time at which the data is deleted, in Unix milliseconds on the store's clock.
    pub until_ms: u64,
}

json_codec!(DroppedTable);

pub(crate) fn dropped_key(table: TableId) -> Bytes {
    prefixed_key(DROPPED_PREFIX, table)
}

pub(crate) fn delete_range_key(id: JobId, n: u32) -> Bytes {
    [
        DELETE_RANGE_PREFIX,
        &(id as u64).to_be_bytes(),
        b"/",
        &n.to_be_bytes(),
    ]
    .concat()
    .into()
}

/// The schedule for cleaning up a finished task's prefix in object storage again, at growing intervals.
/// Objects can remain after the first cleanup if the listing missed them, a stalled node uploaded them late,
/// or their deletion failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ObjectSweep {
    pub task_id: TaskId,
    pub uri: String,
    /// The number of cleanup passes made so far.
    pub looks: u32,
    /// The time of the next pass, in Unix milliseconds on the store's clock.
    pub next_look_ms: u64,
}

json_codec!(ObjectSweep);

impl ObjectSweep {
    /// The delay before each cleanup pass, in seconds. The second pass runs a minute after the task ends, and
    /// the last pass a day after it ends.
    const PAUSES_SECONDS: [u64; 6] = [20, 40, 240, 3_300, 18_000, 64_800];

    pub(crate) fn new(task_id: TaskId, uri: String, now_ms: u64) -> Self {
        ObjectSweep {
            task_id,
            uri,
            looks: 0,
            next_look_ms: now_ms + Self::PAUSES_SECONDS[0] * 1000,
        }
    }

    /// Returns the schedule after one more cleanup pass, or `None` if that pass was the last.
    pub(crate) fn after_pass(&self, now_ms: u64) -> Option<Self> {
        let pause = Self::PAUSES_SECONDS.get(self.looks as usize + 1)?;
        Some(ObjectSweep {
            looks: self.looks + 1,
            next_look_ms: now_ms + pause * 1000,
            ..self.clone()
        })
    }
}

pub(crate) fn sweep_key(task: TaskId) -> Bytes {
    [SWEEP_PREFIX, &task.to_be_bytes()].concat().into()
}

pub(crate) fn delete_range_job(key: &[u8]) -> Option<JobId> {
    let id = key.strip_prefix(DELETE_RANGE_PREFIX)?.get(..8)?;
    Some(u64::from_be_bytes(id.try_into().ok()?) as JobId)
}

#[derive(Clone)]
pub(crate) struct JobStore {
    store: StoreRef,
    queue: MetadataRowQueue,
}

impl JobStore {
    pub(crate) fn new(store: StoreRef) -> JobStore {
        JobStore {
            store,
            queue: MetadataRowQueue::new(JOB_PREFIX),
        }
    }

    pub(crate) async fn job(&self, id: JobId) -> Result<Option<StoredMetadataRow<Job>>> {
        queue::active(&self.store, id).await
    }

    pub(crate) async fn history(&self, id: JobId) -> Result<Option<Job>> {
        queue::finished(&self.store, id).await
    }

    /// Returns all active jobs in id order.
    pub(crate) async fn active(&self) -> Result<JobList> {
        Ok(self
            .queue
            .rows::<DecodedJob>(&self.store)
            .await?
            .into_iter()
            .collect())
    }

    /// Returns the active jobs whose records can be decoded, in id order.
    pub(crate) async fn jobs(&self) -> Result<Vec<StoredMetadataRow<Job>>> {
        Ok(self.active().await?.jobs)
    }

    /// Works like `jobs`, but fails if a record cannot be decoded. Code that deletes the data of no job needs this.
    pub(crate) async fn every_job(&self) -> Result<Vec<StoredMetadataRow<Job>>> {
        Ok(self.queue.rows(&self.store).await?)
    }

    /// Returns a job's active or finished record, with whether it is active, if the record cannot be decoded.
    pub(crate) async fn unreadable(
        &self,
        id: JobId,
    ) -> Result<Option<(StoredMetadataRow<UnreadableJob>, bool)>> {
        for (key, is_active) in [(job_key(id), true), (history_key(id), false)] {
            if let Some(row) = rows::read::<DecodedJob>(&self.store, key).await? {
                return Ok(JobList::from_iter([row])
                    .unreadable
                    .pop()
                    .map(|(_, row)| (row, is_active)));
            }
        }
        Ok(None)
    }

    /// Returns up to `limit` finished jobs, newest first.
    pub(crate) async fn newest_history(&self, limit: usize) -> Result<JobList> {
        let options = ScanOptions {
            reverse: true,
            limit,
            ..Default::default()
        };
        let rows = rows::scan::<DecodedJob>(&self.store, KeyRange::prefix(HISTORY_PREFIX), options).await?;
        Ok(rows.into_iter().collect())
    }

    pub(crate) async fn delete_ranges(&self) -> Result<Vec<StoredMetadataRow<DeleteRange>>> {
        self.all(DELETE_RANGE_PREFIX).await
    }

    pub(crate) async fn dropped_table(&self, id: TableId) -> Result<Option<DroppedTable>> {
        let row: Option<StoredMetadataRow<DroppedTable>> = rows::read(&self.store, dropped_key(id)).await?;
        Ok(row.map(|row| row.value))
    }

    /// Returns the key ranges scheduled for deletion under `id`. This is the id of a job, or of a dropped
    /// table that can no longer be recovered.
    pub(crate) async fn delete_ranges_of(&self, id: JobId) -> Result<Vec<StoredMetadataRow<DeleteRange>>> {
        self.all(&prefixed_key(DELETE_RANGE_PREFIX, id)).await
    }

    pub(crate) async fn dropped_tables(&self) -> Result<Vec<StoredMetadataRow<DroppedTable>>> {
        self.all(DROPPED_PREFIX).await
    }

    pub(crate) async fn dropped_tables_in(
        txn: &ilmenite_store::Transaction,
    ) -> Result<Vec<StoredMetadataRow<DroppedTable>>> {
        JobStore::all_in(txn, DROPPED_PREFIX).await
    }

    /// Returns the rows under `prefix` as `txn` sees them, so that a simulated job finds the rows of earlier ones.
    pub(crate) async fn all_in<T: JsonCodec>(
        txn: &ilmenite_store::Transaction,
        prefix: &[u8],
    ) -> Result<Vec<StoredMetadataRow<T>>> {
        let mut scan = txn.scan(KeyRange::prefix(prefix), ScanOptions::default())?;
        let (mut batch, mut found) = (ilmenite_store::KvBatch::new(), Vec::new());
        while scan.next_batch(&mut batch).await? {
            for (key, raw) in batch.iter() {
                found.push(StoredMetadataRow {
                    value: rows::decode(key, raw)?,
                    key: key.to_vec().into(),
                    raw: raw.to_vec().into(),
                });
            }
        }
        Ok(found)
    }

    pub(crate) async fn sweeps(&self) -> Result<Vec<StoredMetadataRow<ObjectSweep>>> {
        self.all(SWEEP_PREFIX).await
    }

    async fn all<T: JsonCodec>(&self, prefix: &[u8]) -> Result<Vec<StoredMetadataRow<T>>> {
        Ok(rows::scan(&self.store, KeyRange::prefix(prefix), ScanOptions::default()).await?)
    }

    pub(crate) async fn storage_uri(&self, id: JobId) -> Result<Option<String>> {
        job_rows::storage_uri(&self.store, id).await
    }

    pub(crate) async fn source_uri(&self, id: JobId) -> Result<Option<String>> {
        job_rows::source_uri(&self.store, id).await
    }

    /// Stores the time of the next cleanup pass over a finished task's objects, or deletes the schedule after
    /// the last pass. Losing a race with another owner's update is harmless.
    pub(crate) async fn record_sweep(
        &self,
        old: &StoredMetadataRow<ObjectSweep>,
        next: Option<&ObjectSweep>,
    ) -> Result<()> {
        let mut change = ConditionalWrite::default();
        match next {
            Some(next) => drop(change.replace(old, next)?),
            None => change.remove(old),
        }
        let _ = change.commit(&self.store, CommitOptions::default()).await?;
        Ok(())
    }

    /// Removes the records of ranges whose data has been deleted. The records have no other writer, so no
    /// precondition is needed.
    pub(crate) async fn remove_deleted_ranges(
        &self,
        ranges: &[&StoredMetadataRow<DeleteRange>],
    ) -> Result<()> {
        let mut change = ConditionalWrite::default();
        for range in ranges {
            change.delete(range.key.clone());
        }
        let _ = change.commit(&self.store, CommitOptions::default()).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sweep_passes_back_off_and_end_after_a_day() {
        let mut now_ms = 0;
        let mut sweep = ObjectSweep::new(7, "s3://bucket".into(), now_ms);
        let mut looked_at = Vec::new();
        loop {
            now_ms = sweep.next_look_ms;
            looked_at.push(now_ms / 1000);
            match sweep.after_pass(now_ms) {
                Some(next) => sweep = next,
                None => break,
            }
        }
        assert_eq!(looked_at, [20, 60, 300, 3_600, 21_600, 86_400]);
    }
}
