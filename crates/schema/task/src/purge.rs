//! Deletes the rows of a final task in bounded transactions.
//!
//! The caller's transaction deletes the task's own rows and one page of the others, which is everything for a
//! small task. If rows remain, it leaves a marker, and the DDL owner deletes them in the background.

use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{OwnerTerm, PeriodicService, ServiceResult};
use ilmenite_store::rows::{ConditionalWrite, pairs_at};
use ilmenite_store::{
    Check, Durability, KeyRange, Precondition, ScanOptions, StoreRef, Timestamp, Transaction,
};

use crate::error::Result;
use crate::rows::TaskRows;
use crate::timing::Timing;
use crate::{PAGE_SUBTASKS, Task, TaskId, Tasks, keys};

/// The prefixes under which a final task has a row per subtask, in key order.
const PER_SUBTASK: [&[u8]; 3] = [keys::OUTPUT, keys::QUEUE, keys::SUBTASK];

/// Returns a page of the task's keys starting at `from`, and the first key after that page.
async fn page(
    store: &StoreRef,
    id: TaskId,
    from: &Bytes,
    ts: Timestamp,
) -> Result<(Vec<Bytes>, Option<Bytes>)> {
    let mut page = Vec::new();
    for prefix in PER_SUBTASK {
        let mut range = keys::task_range(prefix, id);
        range.start = range.start.max(from.clone());
        if range.is_empty() {
            continue;
        }
        let options = ScanOptions {
            key_only: true,
            limit: PAGE_SUBTASKS + 1 - page.len(),
            ..ScanOptions::default()
        };
        let pairs = pairs_at(store, range, ts, options).await?;
        page.extend(pairs.into_iter().map(|(key, _)| key));
        if page.len() > PAGE_SUBTASKS {
            let next = page.pop();
            return Ok((page, next));
        }
    }
    Ok((page, None))
}

pub(crate) async fn begin(store: &StoreRef, txn: &mut Transaction, task: &Task) -> Result<()> {
    // The task may have ended after the transaction began, so its snapshot may lack some of the rows.
    let (mut keys, next) = page(store, task.id, &Bytes::new(), store.timestamp().await?).await?;
    keys.extend([keys::TASK, keys::META, keys::CURSOR].map(|prefix| keys::task_key(prefix, task.id)));
    keys.push(keys::by_key(&task.key));
    for key in keys {
        txn.delete(key, Check::None)?;
    }
    if let Some(next) = next {
        txn.put(keys::task_key(keys::PURGE, task.id), next, Check::None)?;
    }
    Ok(())
}

/// The service that deletes the remaining rows of deleted tasks, and the tasks whose client's node has died.
pub(crate) struct TaskPurger {
    pub tasks: Weak<Tasks>,
    pub timing: Timing,
}

#[boxed_async]
impl PeriodicService for TaskPurger {
    fn pause(&self) -> Duration {
        self.timing.review_interval() * 10
    }

    async fn run(&mut self, _: &OwnerTerm) -> ServiceResult {
        if let Some(tasks) = self.tasks.upgrade() {
            finish_all(&tasks.rows).await?;
            tasks.remove_abandoned().await?;
        }
        Ok(())
    }
}

async fn finish_all(rows: &TaskRows) -> Result<()> {
    let (store, range) = (&rows.store, KeyRange::prefix(keys::PURGE));
    let markers = pairs_at(store, range, store.timestamp().await?, ScanOptions::default()).await?;
    for (marker, from) in markers {
        let (id, mut remaining) = (keys::last_number(&marker)?, Some(from));
        while let Some(from) = remaining {
            let (keys, next) = page(store, id, &from, store.timestamp().await?).await?;
            let mut change = ConditionalWrite::default();
            change.require(Precondition {
                key: marker.clone(),
                value: Some(from),
            });
            keys.into_iter().for_each(|key| change.delete(key));
            match &next {
                Some(next) => change.put(marker.clone(), next.clone()),
                None => change.delete(marker.clone()),
            }
            rows.commit(change, Durability::Relaxed).await?;
            remaining = next;
        }
    }
    Ok(())
}
