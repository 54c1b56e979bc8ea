//! Ties a task to the client that waits for its results, such as that of a row validation.
//!
//! A *request row* names the client's node, and is written together with the task. That node removes the task as soon
//! as the wait ends for any reason. If the node dies, the DDL owner removes the task instead.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_store::{Check, CommitOptions, run_txn};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::error::{Error, Result};
use crate::{AwaitedKind, TaskError, TaskId, TaskSpec, Tasks};

/// The delays between the attempts to remove a task. They end with the node, after which the DDL owner takes over.
const REMOVAL_RETRY: RetryPolicy = RetryPolicy::endless(Duration::from_millis(100), Duration::from_secs(5));
/// The longest time for which a client waits for the removal of its task.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// A client's interest in a task. Dropping it cancels and removes the task in the background.
pub struct AwaitedTask {
    pub id: TaskId,
    interest: DropGuard,
    removal: JoinHandle<Option<()>>,
}

impl AwaitedTask {
    /// Removes the task. If that takes long, it continues in the background.
    pub async fn release(self) {
        drop(self.interest);
        drop(tokio::time::timeout(RELEASE_TIMEOUT, self.removal).await);
    }
}

impl Tasks {
    /// Submits a task of an [`AwaitedKind`] with its request row.
    pub async fn submit_awaited(self: &Arc<Self>, spec: TaskSpec, request: Bytes) -> Result<AwaitedTask> {
        let (tasks, released) = (self.clone(), CancellationToken::new());
        let interest = released.clone().drop_guard();
        let (submitted, id) = oneshot::channel();
        // The submission is spawned too, so that it cannot commit after the removal if the caller is dropped.
        let removal = tokio::spawn(self.stop.clone().run_until_cancelled_owned(async move {
            drop(submitted.send(tasks.put_with_request(&spec, request).await));
            released.cancelled().await;
            let mut attempts = REMOVAL_RETRY.begin();
            while let Err(error) = tasks.remove_awaited(&spec.key).await {
                tracing::warn!(key = spec.key, %error, "cannot remove a task that no client waits for; retrying");
                attempts.wait_for_retry().await;
            }
        }));
        let id = id.await.map_err(|_| Error::Cancelled)??;
        Ok(AwaitedTask {
            id,
            interest,
            removal,
        })
    }

    fn awaited_kind(&self, name: &str) -> Option<&dyn AwaitedKind> {
        self.kinds.get(name)?.awaited()
    }

    async fn put_with_request(self: &Arc<Self>, spec: &TaskSpec, request: Bytes) -> Result<TaskId> {
        // This needs no lease, because the DDL owner removes the task of a node that has lost its lease.
        let submitted = run_txn(&self.rows.store, CommitOptions::default(), |txn| {
            let (tasks, spec, request) = (self.clone(), spec.clone(), request.clone());
            async move {
                let kind = tasks.awaited_kind(&spec.kind);
                let kind = kind.ok_or_else(|| Error::UnknownKind(spec.kind.clone()))?;
                let id = tasks.put(txn, spec).await?;
                txn.put(kind.request_key(id), request, Check::None)?;
                Ok::<_, Error>(id)
            }
            .boxed()
        });
        let id = submitted.await?;
        self.wake();
        Ok(id)
    }

    /// Cancels a task, waits for its end, and deletes it with its results.
    async fn remove_awaited(self: &Arc<Self>, key: &str) -> Result<()> {
        let Some(id) = self.rows.task_id(key).await? else {
            return Ok(());
        };
        // The cancellation needs no fence, because no other node wants this task to continue.
        let reason = TaskError::new(ErrorClass::Cancelled, "the client no longer waits for the task");
        self.cancel_under(id, reason, None).await?;
        let task = self.wait(id, &self.stop).await?;
        let kind = self.awaited_kind(&task.kind);
        let kind = kind.ok_or_else(|| Error::UnknownKind(task.kind.clone()))?;
        kind.delete_results(&task).await.map_err(Error::Cleanup)?;
        run_txn(&self.rows.store, CommitOptions::default(), |txn| {
            let (tasks, task, request) = (self.clone(), task.clone(), kind.request_key(id));
            async move {
                txn.delete(request, Check::None)?;
                tasks.forget(txn, &task).await
            }
            .boxed()
        })
        .await
    }

    /// Removes the awaited tasks whose requesting node has died. A failure does not delay the other tasks.
    pub(crate) async fn remove_abandoned(self: &Arc<Self>) -> Result<()> {
        let mut result = Ok(());
        for task in self.rows.tasks().await?.into_iter().map(|row| row.value) {
            let Some(kind) = self.awaited_kind(&task.kind) else {
                continue;
            };
            let request = self.rows.store.newest(&kind.request_key(task.id)).await?;
            let requester = request.and_then(|request| kind.requester(&request));
            let nodes = self.rows.live_nodes().await?;
            if !nodes.iter().any(|node| Some(&node.id) == requester.as_ref()) {
                result = result.and(self.remove_awaited(&task.key).await);
            }
        }
        result
    }
}
