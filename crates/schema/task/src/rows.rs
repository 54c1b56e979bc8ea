//! Reads and writes task and subtask rows in the store. Updates use conditional writes
//! (`ilmenite_store::rows`). All numbers are big-endian.
//!
//! - `i/task/id`: the last allocated task id (8 bytes).
//! - `i/task/key/<key>`: the id of the task with that key (8 bytes).
//! - `i/task/t/<id>`: the `Task`, as JSON.
//! - `i/task/s/<id><step u16><ordinal u32>`: the `Subtask`, as JSON.
//! - `i/task/o/<id><step u16><ordinal u32>`: the subtask's output. It is stored separately because it can be
//!   large, and all subtasks are reread whenever one changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use fail::fail_point;
use ilmenite_catalog::{Catalog, Topic};
use ilmenite_store::rows::{
    self, ConditionalWrite, ConditionalWriteOutcome, MetadataRowQueue, StoredMetadataRow,
};
use ilmenite_store::{CommitOptions, Durability, KeyRange, ScanOptions, StoreRef};
use serde_json::Value;

use crate::error::{Error, Result};
use crate::{Subtask, SubtaskState, Task, TaskId};

pub(crate) const ID_KEY: &[u8] = b"i/task/id";
const TASK_PREFIX: &[u8] = b"i/task/t/";
const SUBTASK_PREFIX: &[u8] = b"i/task/s/";
const OUTPUT_PREFIX: &[u8] = b"i/task/o/";
const KEY_PREFIX: &[u8] = b"i/task/key/";

pub(crate) fn key_key(key: &str) -> Bytes {
    [KEY_PREFIX, key.as_bytes()].concat().into()
}

pub(crate) fn task_key(id: TaskId) -> Bytes {
    [TASK_PREFIX, &id.to_be_bytes()].concat().into()
}

pub(crate) fn subtask_key(id: TaskId, step: usize, ordinal: u32) -> Bytes {
    key_under(SUBTASK_PREFIX, id, step, ordinal)
}

pub(crate) fn output_key(subtask: &Subtask) -> Bytes {
    key_under(OUTPUT_PREFIX, subtask.task_id, subtask.step, subtask.ordinal)
}

fn key_under(prefix: &[u8], id: TaskId, step: usize, ordinal: u32) -> Bytes {
    let (id, step, ordinal) = (
        id.to_be_bytes(),
        (step as u16).to_be_bytes(),
        ordinal.to_be_bytes(),
    );
    [prefix, &id, &step, &ordinal].concat().into()
}

pub(crate) fn subtasks_range(id: TaskId) -> KeyRange {
    KeyRange::prefix(&[SUBTASK_PREFIX, &id.to_be_bytes()].concat())
}

#[derive(Clone)]
pub(crate) struct TaskRows {
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    queue: MetadataRowQueue,
}

impl TaskRows {
    pub(crate) async fn live_nodes(&self) -> Result<Vec<ilmenite_catalog::NodeInfo>> {
        self.catalog.live_nodes().await.map_err(|error| match error {
            ilmenite_catalog::Error::Store(error) => Error::Store(error),
            other => Error::Store(ilmenite_store::Error::Unavailable(other.to_string())),
        })
    }

    pub(crate) fn new(store: StoreRef, catalog: Arc<Catalog>) -> TaskRows {
        TaskRows {
            store,
            catalog,
            queue: MetadataRowQueue::new(TASK_PREFIX),
        }
    }

    /// Notifies waiters on this node and on other nodes that task rows have changed.
    pub(crate) fn notify(&self) {
        self.catalog.notifier(Topic::Tasks).notify();
        self.catalog.wake_others(Topic::Tasks);
    }

    pub(crate) async fn now_ms(&self) -> Result<u64> {
        Ok(self.store.timestamp().await?.millis())
    }

    pub(crate) async fn task(&self, id: TaskId) -> Result<Option<StoredMetadataRow<Task>>> {
        Ok(rows::read(&self.store, task_key(id)).await?)
    }

    pub(crate) async fn subtask(&self, key: &Bytes) -> Result<Option<StoredMetadataRow<Subtask>>> {
        Ok(rows::read(&self.store, key.clone()).await?)
    }

    pub(crate) async fn task_id(&self, key: &str) -> Result<Option<TaskId>> {
        match self.store.newest(&key_key(key)).await? {
            None => Ok(None),
            Some(raw) => Ok(Some(decode_id(&raw)?)),
        }
    }

    pub(crate) async fn tasks(&self) -> Result<Vec<StoredMetadataRow<Task>>> {
        Ok(self.queue.rows(&self.store).await?)
    }

    /// Returns all subtasks of a task, ordered by step and ordinal, without their outputs. A task with no
    /// current step has none, because the first subtasks are written together with the step.
    pub(crate) async fn subtasks(&self, task: &Task) -> Result<Vec<StoredMetadataRow<Subtask>>> {
        match task.step {
            None => Ok(Vec::new()),
            Some(_) => self.subtasks_of(task.id).await,
        }
    }

    pub(crate) async fn subtasks_of(&self, id: TaskId) -> Result<Vec<StoredMetadataRow<Subtask>>> {
        Ok(rows::scan(&self.store, subtasks_range(id), ScanOptions::default()).await?)
    }

    /// Returns the given subtasks of one task, with their outputs loaded.
    pub(crate) async fn with_outputs(&self, stored: &[StoredMetadataRow<Subtask>]) -> Result<Vec<Subtask>> {
        let mut subtasks: Vec<Subtask> = stored.iter().map(|subtask| subtask.value.clone()).collect();
        let has_succeeded = |subtask: &Subtask| subtask.state == SubtaskState::Succeed;
        let Some(id) = subtasks
            .iter()
            .find(|subtask| has_succeeded(subtask))
            .map(|subtask| subtask.task_id)
        else {
            return Ok(subtasks);
        };
        let range = KeyRange::prefix(&[OUTPUT_PREFIX, &id.to_be_bytes()].concat());
        let outputs = rows::scan::<Value>(&self.store, range, ScanOptions::default()).await?;
        let mut outputs: BTreeMap<Bytes, Value> =
            outputs.into_iter().map(|row| (row.key, row.value)).collect();
        for subtask in subtasks.iter_mut().filter(|subtask| has_succeeded(subtask)) {
            // Earlier versions stored the output in the subtask's own row.
            subtask.output = outputs.remove(&output_key(subtask)).or(subtask.output.take());
        }
        Ok(subtasks)
    }

    /// Commits `change` under this node's lease. Fails with `Lost` if a row has changed since it was read, or
    /// with `NotOwner` if the owner term has ended.
    pub(crate) async fn commit(&self, change: ConditionalWrite, durability: Durability) -> Result<()> {
        fail_point!("task::write::before", |kind| Err(Error::Store(
            ilmenite_store::Error::injected(
                kind,
                ilmenite_store::Error::Unavailable("failpoint task::write::before".into())
            )
        )));
        let options = CommitOptions {
            max_commit_ts: Some(self.catalog.lease_end()),
            durability,
        };
        let outcome = change.commit(&self.store, options).await.inspect_err(|e| {
            if matches!(e, ilmenite_store::Error::CommitTooLate { .. }) {
                self.catalog.lease_refused();
            }
        })?;
        match outcome {
            ConditionalWriteOutcome::Written => {}
            ConditionalWriteOutcome::Changed => return Err(Error::Lost),
            ConditionalWriteOutcome::Fenced => return Err(Error::NotOwner),
        }
        fail_point!("task::write::after", |kind| Err(Error::Store(
            ilmenite_store::Error::injected(
                kind,
                ilmenite_store::Error::Unavailable("failpoint task::write::after".into())
            )
        )));
        Ok(())
    }
}

pub(crate) fn decode_id(raw: &[u8]) -> Result<TaskId> {
    let bytes = raw
        .try_into()
        .map_err(|_| Error::Damaged(format!("invalid task id {raw:?}")))?;
    Ok(u64::from_be_bytes(bytes))
}
