//! Reads and writes the rows that `keys` lists. Updates use conditional writes (`ilmenite_store::rows`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use fail::fail_point;
use ilmenite_base::JsonCodec;
use ilmenite_catalog::{Catalog, NodeInfo, Topic};
use ilmenite_store::rows::{
    self, ConditionalWrite, ConditionalWriteOutcome, MetadataRowQueue, StoredMetadataRow, encode,
};
use ilmenite_store::{
    CommitOptions, Durability, KeyRange, KvBatch, Precondition, ScanOptions, StoreRef, Timestamp,
};
use parking_lot::Mutex;

use crate::error::{Error, Result};
use crate::ledger::StoredLedger;
use crate::schedule::{Queue, QueueEntry};
use crate::{PAGE_BYTES, PAGE_SUBTASKS, Subtask, Task, TaskId, TaskMeta, keys};

pub(crate) type StoredTask = StoredMetadataRow<Task>;
pub(crate) type StoredSubtask = StoredMetadataRow<Subtask>;

const OPEN: Bytes = Bytes::from_static(b"open");

/// Returns the condition that the task's subtasks may be claimed. Claims depend on this row instead of the
/// task's own, because every page of a plan changes that.
pub(crate) fn claim_precondition(id: TaskId) -> Precondition {
    Precondition {
        key: keys::task_key(keys::GATE, id),
        value: Some(OPEN),
    }
}

/// Adds `entry` to `change`, at the end of `queue`. The same change must write `task`.
pub(crate) fn enqueue(
    change: &mut ConditionalWrite,
    task: &mut Task,
    queue: Queue,
    entry: &QueueEntry,
) -> Result<()> {
    let sequence = task.schedule.queue_ends.get(queue);
    change.put(keys::queue_entry(task.id, queue, sequence), encode(entry)?);
    task.schedule.queue_ends.advance(queue, sequence + 1);
    Ok(())
}

struct TaskIfReadable(Option<Task>);

impl JsonCodec for TaskIfReadable {
    fn to_json(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(&self.0)
    }

    fn from_json(text: &[u8]) -> serde_json::Result<Self> {
        Ok(TaskIfReadable(Task::from_json(text).ok()))
    }
}

#[derive(Clone)]
pub(crate) struct TaskRows {
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    queue: MetadataRowQueue,
    /// The parameters of the existing tasks that this node has needed.
    metas: Arc<Mutex<BTreeMap<TaskId, TaskMeta>>>,
}

impl TaskRows {
    pub(crate) fn new(store: StoreRef, catalog: Arc<Catalog>) -> TaskRows {
        TaskRows {
            store,
            catalog,
            queue: MetadataRowQueue::new(keys::TASK),
            metas: Arc::default(),
        }
    }

    pub(crate) async fn live_nodes(&self) -> Result<Vec<NodeInfo>> {
        self.catalog.live_nodes().await.map_err(|error| match error {
            ilmenite_catalog::Error::Store(error) => Error::Store(error),
            other => Error::Store(ilmenite_store::Error::Unavailable(other.to_string())),
        })
    }

    /// Notifies waiters on this node and on all other nodes that task rows have changed.
    pub(crate) fn notify(&self) {
        self.catalog.notifier(Topic::Tasks).notify();
        self.catalog.wake_others(Topic::Tasks);
    }

    /// Notifies waiters on this node and on the DDL owner that a ledger has changed.
    pub(crate) fn notify_owner(&self) {
        self.catalog.notifier(Topic::Tasks).notify();
        self.catalog.wake_owner(Topic::Tasks);
    }

    pub(crate) async fn now_ms(&self) -> Result<u64> {
        Ok(self.store.timestamp().await?.millis())
    }

    /// Returns a task's row, without the task's parameters.
    pub(crate) async fn task(&self, id: TaskId) -> Result<Option<StoredTask>> {
        Ok(rows::read(&self.store, keys::task_key(keys::TASK, id)).await?)
    }

    /// Returns the rows of all tasks, without the tasks' parameters. It omits the rows that cannot be decoded,
    /// whose tasks `Tasks::wait` reports as failed.
    pub(crate) async fn tasks(&self) -> Result<Vec<StoredTask>> {
        let rows = self.queue.rows::<TaskIfReadable>(&self.store).await?.into_iter();
        let tasks = Vec::from_iter(rows.filter_map(|StoredMetadataRow { key, raw, value }| {
            Some(StoredTask {
                key,
                raw,
                value: value.0?,
            })
        }));
        let exists = |id: &TaskId| tasks.iter().any(|task| task.value.id == *id);
        self.metas.lock().retain(|id, _| exists(id));
        Ok(tasks)
    }

    /// Fills in the task's parameters. Returns `false` if the task has been deleted since its row was read.
    pub(crate) async fn load_meta(&self, task: &mut Task) -> Result<bool> {
        if task.meta.is_inline() {
            return Ok(true);
        }
        let cached = self.metas.lock().get(&task.id).cloned();
        task.meta = match cached {
            Some(meta) => meta,
            None => {
                let Some(json) = self.store.newest(&keys::task_key(keys::META, task.id)).await? else {
                    return Ok(false);
                };
                let mut metas = self.metas.lock();
                metas.entry(task.id).or_insert(TaskMeta::from_json(json)).clone()
            }
        };
        Ok(true)
    }

    pub(crate) async fn task_id(&self, key: &str) -> Result<Option<TaskId>> {
        let raw = self.store.newest(&keys::by_key(key)).await?;
        raw.map(|raw| keys::last_number(&raw)).transpose()
    }

    /// Returns the row of the subtask with this step and ordinal.
    pub(crate) async fn subtask(&self, id: TaskId, subtask: (usize, u32)) -> Result<Option<StoredSubtask>> {
        Ok(rows::read(&self.store, keys::subtask_key(keys::SUBTASK, id, subtask)).await?)
    }

    /// Returns the rows of the subtasks with these steps and ordinals.
    pub(crate) async fn subtasks_at(
        &self,
        id: TaskId,
        subtasks: &[(usize, u32)],
        ts: Timestamp,
    ) -> Result<Vec<StoredSubtask>> {
        let mut found = Vec::new();
        for page in subtasks.chunks(PAGE_SUBTASKS) {
            let keys: Vec<Bytes> = page
                .iter()
                .map(|at| keys::subtask_key(keys::SUBTASK, id, *at))
                .collect();
            let values = self.store.batch_get(&keys, ts).await?;
            for (key, raw) in keys.into_iter().zip(values) {
                if let Some(raw) = raw {
                    let value = rows::decode(&key, &raw)?;
                    found.push(StoredMetadataRow { key, raw, value });
                }
            }
        }
        Ok(found)
    }

    /// Returns the first rows of `range`: at most `PAGE_SUBTASKS`, and about `PAGE_BYTES`.
    pub(crate) async fn page<T: JsonCodec>(
        &self,
        range: KeyRange,
        ts: Timestamp,
    ) -> Result<Vec<StoredMetadataRow<T>>> {
        let options = ScanOptions {
            limit: PAGE_SUBTASKS,
            ..ScanOptions::default()
        };
        let mut scan = self.store.scan(range, ts, options)?;
        let (mut batch, mut page, mut bytes) = (KvBatch::new(), Vec::new(), 0);
        while bytes < PAGE_BYTES && scan.next_batch(&mut batch).await? {
            bytes += batch.bytes();
            for (key, raw) in batch.iter() {
                page.push(StoredMetadataRow {
                    key: Bytes::copy_from_slice(key),
                    raw: Bytes::copy_from_slice(raw),
                    value: rows::decode(key, raw)?,
                });
            }
        }
        Ok(page)
    }

    /// Returns the task's ledgers, ordered by node id.
    pub(crate) async fn ledgers_at(&self, task: &Task, ts: Timestamp) -> Result<Vec<StoredLedger>> {
        if task.step.is_none() || task.state.is_final() {
            return Ok(Vec::new());
        }
        let range = keys::task_range(keys::LEDGER, task.id);
        Ok(rows::scan_at(&self.store, range, ts, ScanOptions::default()).await?)
    }

    /// Commits `change` together with `next` as the task's row, provided that the row is still `task`.
    /// Afterwards `task` is the new row.
    pub(crate) async fn commit_task(
        &self,
        mut change: ConditionalWrite,
        task: &mut StoredTask,
        next: Task,
    ) -> Result<()> {
        let raw = change.replace(task, &next)?;
        if next.meta.is_inline() {
            change.put(keys::task_key(keys::META, next.id), next.meta.json());
        }
        match (task.value.is_claimable(), next.is_claimable()) {
            (false, true) => change.put(claim_precondition(next.id).key, OPEN),
            (true, false) => change.delete(claim_precondition(next.id).key),
            _ => {}
        }
        self.commit(change, Durability::Sync).await?;
        (task.raw, task.value) = (raw, next);
        Ok(())
    }

    /// Commits `change` under this node's lease. Fails with `Lost` if a row has changed since it was read, or
    /// with `NotOwner` if the change's guard no longer holds.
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
            ConditionalWriteOutcome::Changed => return Err(Error::Conflict),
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
