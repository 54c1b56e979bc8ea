//! Deletes the objects of finished tasks, in bounded memory and in slices of bounded time.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, future, stream};
use ilmenite_alter::Result;
use ilmenite_objstore::ObjectStorage;
use ilmenite_task::{Cleanup, TaskId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::Backfill;

/// A task with more subtasks than this is cleaned up subtask by subtask, because one listing of all its
/// objects might not fit in memory.
const LISTED_SUBTASKS: u32 = 256;
/// The number of subtasks whose objects are deleted concurrently.
const CONCURRENT_DELETIONS: usize = 32;
/// The time after which one call starts no further deletions. It is well below the framework's timeout.
const TIME_SLICE: Duration = Duration::from_secs(60);

impl Backfill {
    /// Returns the ids of this cluster's tasks that have objects in `storage`.
    pub async fn tasks_with_objects(&self, storage: &ObjectStorage) -> Result<Vec<u64>> {
        numbered_directories(storage, &self.cluster_prefix()).await
    }

    /// Deletes all objects of a task, and returns their number.
    pub async fn delete_objects(&self, storage: &ObjectStorage, task_id: TaskId) -> Result<u64> {
        let mut all = 0;
        loop {
            let (deleted, cleanup) = self.delete_some_objects(storage, task_id, u32::MAX).await?;
            all += deleted;
            if matches!(cleanup, Cleanup::Done) {
                return Ok(all);
            }
        }
    }

    /// Deletes objects of a task with at most `subtasks` subtasks, for about `TIME_SLICE` at most. Returns
    /// their number, and whether any may remain.
    pub(crate) async fn delete_some_objects(
        &self,
        storage: &ObjectStorage,
        task_id: TaskId,
        subtasks: u32,
    ) -> Result<(u64, Cleanup)> {
        let (task, started, mut deleted) = (self.task_prefix(task_id), Instant::now(), 0);
        let steps = match subtasks > LISTED_SUBTASKS {
            true => numbered_directories(storage, &task).await?,
            false => Vec::new(),
        };
        for step in steps {
            let ordinals = numbered_directories(storage, &format!("{task}/{step}")).await?;
            let mut deletions = stream::iter(ordinals)
                .take_while(|_| future::ready(started.elapsed() < TIME_SLICE))
                .map(|ordinal| delete_prefix(storage, format!("{task}/{step}/{ordinal}")))
                .buffer_unordered(CONCURRENT_DELETIONS);
            while let Some(objects) = deletions.try_next().await? {
                deleted += objects;
            }
            if started.elapsed() >= TIME_SLICE && deleted > 0 {
                return Ok((deleted, Cleanup::More));
            }
        }
        Ok((deleted + delete_prefix(storage, task).await?, Cleanup::Done))
    }
}

async fn delete_prefix(storage: &ObjectStorage, prefix: String) -> Result<u64> {
    Ok(storage.delete_prefix(&prefix, &CancellationToken::new()).await?)
}

/// Returns the names of the directories under `prefix` that are numbers.
async fn numbered_directories(storage: &ObjectStorage, prefix: &str) -> Result<Vec<u64>> {
    let names = storage
        .list_directories(prefix, &CancellationToken::new())
        .await?;
    let number = |name: &String| name.trim_end_matches('/').rsplit('/').next()?.parse().ok();
    Ok(names.iter().filter_map(number).collect())
}
