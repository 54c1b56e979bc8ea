//! Where jobs stand in the store.
//!
//! `i/ddl/job/<id>`               a live `Job`, JSON
//! `i/ddl/history/<id>`           a finished one
//! `i/ddl/storage/<id>`           the object storage's URI of a live job, secrets and all: shown nowhere
//! `i/ddl/source/<id>`            the same of the files that it imports
//! `i/ddl/delete_range/<id>/<n>`  a range to be deleted once the job is in the history
//! `i/ddl/dropped/<table id>`      a dropped table that can be recovered
//! `i/ddl/sweep/<task id>`        where a finished task may yet leave objects; with the URI, so shown nowhere either
//! `i/ddl/samples/<id>`           how fast a build was, over time
//! `i/ddl/event/<timestamp>`      what a webhook has yet to be told
//!
//! (Numbers big-endian.) Everybody who changes a live job's row names the bytes it read of it, so that the worker, an
//! administrator's command and a late owner never overwrite each other.

use bytes::Bytes;
use ilmenite_catalog::{Name, SchemaInfo, TableId, TableInfo};
use ilmenite_store::rows::{self, Change, Outcome, Queue, Stored};
use ilmenite_store::{CommitOptions, KeyRange, ScanOptions, StoreRef};
use ilmenite_task::TaskId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::Job;
use crate::error::Result;
use crate::ids::JobId;

const JOB_PREFIX: &[u8] = b"i/ddl/job/";
const HISTORY_PREFIX: &[u8] = b"i/ddl/history/";
const STORAGE_PREFIX: &[u8] = b"i/ddl/storage/";
const SOURCE_PREFIX: &[u8] = b"i/ddl/source/";
pub(crate) const SAMPLES_PREFIX: &[u8] = b"i/ddl/samples/";
const SWEEP_PREFIX: &[u8] = b"i/ddl/sweep/";
const DROPPED_PREFIX: &[u8] = b"i/ddl/dropped/";
pub(crate) const DELETE_RANGE_PREFIX: &[u8] = b"i/ddl/delete_range/";

fn key_of(prefix: &[u8], id: JobId) -> Bytes {
    [prefix, &(id as u64).to_be_bytes()].concat().into()
}

pub(crate) fn job_key(id: JobId) -> Bytes {
    key_of(JOB_PREFIX, id)
}

pub(crate) fn history_key(id: JobId) -> Bytes {
    key_of(HISTORY_PREFIX, id)
}

pub(crate) fn storage_key(id: JobId) -> Bytes {
    key_of(STORAGE_PREFIX, id)
}

pub(crate) fn samples_key(id: JobId) -> Bytes {
    key_of(SAMPLES_PREFIX, id)
}

pub(crate) fn source_key(id: JobId) -> Bytes {
    key_of(SOURCE_PREFIX, id)
}

/// A range that nobody can reach any more once its job is in the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRange {
    /// For people: `table 57`, `index 2 of table 57`.
    pub what: String,
    pub range: KeyRange,
}

/// A table that is gone for everybody, while its keys are all there.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DroppedTable {
    /// The job that dropped it.
    pub job: JobId,
    pub schema: Name,
    /// Where that went with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped_schema: Option<SchemaInfo>,
    /// Another database has been created under the name `schema` since, so privileges on that name say nothing about it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub name_reused: bool,
    pub table: TableInfo,
    /// The last AUTO_INCREMENT value it has given.
    pub last_auto_id: u64,
    /// When its keys go, in milliseconds since 1970 of the store's time.
    pub until_ms: u64,
}

pub(crate) fn dropped_key(table: TableId) -> Bytes {
    key_of(DROPPED_PREFIX, table)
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

/// A task is over, and its objects are deleted. Yet more may turn up: one that was not listed then, one that a node put
/// which had slept, one whose deletion was refused. So its prefix is looked at again, at growing intervals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sweep {
    pub task_id: TaskId,
    pub uri: String,
    /// Looks so far.
    pub looks: u32,
    /// Milliseconds since 1970, in store time.
    pub next_look_ms: u64,
}

impl Sweep {
    /// From each look to the next, in seconds: a minute after the end, a day after it for the last time.
    const PAUSES_SECONDS: [u64; 6] = [20, 40, 240, 3_300, 18_000, 64_800];

    pub(crate) fn new(task_id: TaskId, uri: String, now_ms: u64) -> Self {
        Sweep {
            task_id,
            uri,
            looks: 0,
            next_look_ms: now_ms + Self::PAUSES_SECONDS[0] * 1000,
        }
    }

    /// After another look; `None`: it was the last.
    pub(crate) fn looked(&self, now_ms: u64) -> Option<Self> {
        let pause = Self::PAUSES_SECONDS.get(self.looks as usize + 1)?;
        Some(Sweep {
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
pub(crate) struct Rows {
    store: StoreRef,
    queue: Queue,
}

impl Rows {
    pub(crate) fn new(store: StoreRef) -> Rows {
        Rows {
            store,
            queue: Queue::new(JOB_PREFIX),
        }
    }

    pub(crate) async fn job(&self, id: JobId) -> Result<Option<Stored<Job>>> {
        Ok(rows::read(&self.store, job_key(id)).await?)
    }

    pub(crate) async fn history(&self, id: JobId) -> Result<Option<Job>> {
        let row: Option<Stored<Job>> = rows::read(&self.store, history_key(id)).await?;
        Ok(row.map(|row| row.value))
    }

    /// All live jobs, in order of their ids.
    pub(crate) async fn jobs(&self) -> Result<Vec<Stored<Job>>> {
        Ok(self.queue.rows(&self.store).await?)
    }

    /// The newest finished jobs, newest first.
    pub(crate) async fn newest_history(&self, limit: usize) -> Result<Vec<Job>> {
        let options = ScanOptions {
            reverse: true,
            limit,
            ..Default::default()
        };
        let rows: Vec<Stored<Job>> =
            rows::scan(&self.store, KeyRange::prefix(HISTORY_PREFIX), options).await?;
        Ok(rows.into_iter().map(|row| row.value).collect())
    }

    pub(crate) async fn delete_ranges(&self) -> Result<Vec<Stored<DeleteRange>>> {
        self.all(DELETE_RANGE_PREFIX).await
    }

    pub(crate) async fn dropped_table(&self, id: TableId) -> Result<Option<DroppedTable>> {
        let row: Option<Stored<DroppedTable>> = rows::read(&self.store, dropped_key(id)).await?;
        Ok(row.map(|row| row.value))
    }

    /// Those under the id of one job, or of a dropped table that was given up.
    pub(crate) async fn delete_ranges_of(&self, id: JobId) -> Result<Vec<Stored<DeleteRange>>> {
        self.all(&key_of(DELETE_RANGE_PREFIX, id)).await
    }

    pub(crate) async fn dropped_tables(&self) -> Result<Vec<Stored<DroppedTable>>> {
        self.all(DROPPED_PREFIX).await
    }

    pub(crate) async fn sweeps(&self) -> Result<Vec<Stored<Sweep>>> {
        self.all(SWEEP_PREFIX).await
    }

    async fn all<T: DeserializeOwned>(&self, prefix: &[u8]) -> Result<Vec<Stored<T>>> {
        Ok(rows::scan(&self.store, KeyRange::prefix(prefix), ScanOptions::default()).await?)
    }

    pub(crate) async fn storage_uri(&self, id: JobId) -> Result<Option<String>> {
        self.text(&storage_key(id)).await
    }

    pub(crate) async fn source_uri(&self, id: JobId) -> Result<Option<String>> {
        self.text(&source_key(id)).await
    }

    async fn text(&self, key: &[u8]) -> Result<Option<String>> {
        let ts = self.store.timestamp().await?;
        let raw = self.store.get(key, ts).await?;
        Ok(raw.map(|raw| String::from_utf8_lossy(&raw).into_owned()))
    }

    /// Writes the changed job, if its row is still as read. `false`: it is not.
    pub(crate) async fn replace(&self, old: &Stored<Job>, new: &Job, options: CommitOptions) -> Result<bool> {
        let mut change = Change::default();
        change.replace(old, new)?;
        Ok(change.commit(&self.store, options).await? == Outcome::Written)
    }

    /// Puts down what a look has left of a sweep: nothing after the last. Lost to another owner's, it does not matter.
    pub(crate) async fn swept(&self, old: &Stored<Sweep>, next: Option<&Sweep>) -> Result<()> {
        let mut change = Change::default();
        match next {
            Some(next) => drop(change.replace(old, next)?),
            None => change.remove(old),
        }
        let _ = change.commit(&self.store, CommitOptions::default()).await?;
        Ok(())
    }

    /// The range is gone. Its row is written by nobody else.
    pub(crate) async fn range_deleted(&self, range: &Stored<DeleteRange>) -> Result<()> {
        let mut change = Change::default();
        change.delete(range.key.clone());
        let _ = change.commit(&self.store, CommitOptions::default()).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_looks_from_a_minute_to_a_day_and_ends() {
        let mut now_ms = 0;
        let mut sweep = Sweep::new(7, "s3://bucket".into(), now_ms);
        let mut looked_at = Vec::new();
        loop {
            now_ms = sweep.next_look_ms;
            looked_at.push(now_ms / 1000);
            match sweep.looked(now_ms) {
                Some(next) => sweep = next,
                None => break,
            }
        }
        assert_eq!(looked_at, [20, 60, 300, 3_600, 21_600, 86_400]);
    }
}
