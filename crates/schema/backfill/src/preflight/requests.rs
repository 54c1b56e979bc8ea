//! Submits `preflight` tasks for waiting clients, and removes each task when its client no longer waits.
//!
//! A request row under `i/preflight/` exists exactly as long as its task. Only the DDL owner can cancel a
//! task, and only the requesting node can delete sort files on its disk. So that node first marks an
//! abandoned request as withdrawn, the owner cancels the task, and the node then removes everything. If the
//! node has died, its successor on the same directory or else the owner takes its part.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use ilmenite_alter::{DdlError, JobSettings, Result};
use ilmenite_base::{ErrorClass, json_codec, rng};
use ilmenite_catalog::{OwnerService, OwnerTerm, ServiceResult};
use ilmenite_objstore::ObjectStorage;
use ilmenite_store::rows::{self, ConditionalWrite, StoredMetadataRow, encode};
use ilmenite_store::{Check, CommitOptions, KeyRange, ScanOptions, StoreRef, run_txn};
use ilmenite_task::{SubtaskContext, Task, TaskError, TaskId, TaskSpec, TaskState, Tasks};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::meta::PreflightMeta;
use super::report::PreflightTotals;
use super::task::{KIND, STEPS};
use crate::meta::{parse, to_value};
use crate::range_merge::with_retry_reporting;
use crate::{Backfill, StorageLocation};

const PREFIX: &[u8] = b"i/preflight/";
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// How long after its end a task is retained while its sort files cannot be deleted.
const DELETION_TIMEOUT_MS: u64 = 600_000;

#[derive(Clone, Serialize, Deserialize)]
struct Request {
    task_key: String,
    node_id: String,
    local_id: String,
    /// The object storage for the sort, with its credentials. It is empty for the node's sort directory.
    storage_uri: String,
    is_withdrawn: bool,
}

json_codec!(Request);

impl Request {
    fn storage(&self, engine: &Backfill) -> Result<ObjectStorage> {
        match &*self.storage_uri {
            "" => engine.scratch(),
            uri => engine.open_storage(StorageLocation::Uri(uri)),
        }
    }
}

fn request_key(task: TaskId) -> Bytes {
    [PREFIX, &task.to_be_bytes()].concat().into()
}

fn abandoned() -> TaskError {
    TaskError::new(
        ErrorClass::Cancelled,
        "the client of the row validation no longer waits for it",
    )
}

/// Opens the storage for the sort files of a subtask.
pub(super) async fn sort_storage(
    engine: &Backfill,
    context: &SubtaskContext,
) -> Result<ObjectStorage, TaskError> {
    let request = rows::read::<Request>(engine.store(), request_key(context.task.id)).await;
    let request = request.map_err(DdlError::from)?.ok_or_else(abandoned)?;
    Ok(with_retry_reporting(request.value.storage(engine)?, context))
}

/// One node's requests for row validations.
pub struct PreflightRequests {
    engine: Arc<Backfill>,
    tasks: Arc<Tasks>,
    /// The keys of the tasks that a client of this node waits for.
    awaited: Mutex<BTreeSet<String>>,
    wait_ended: Notify,
}

/// A guard that marks a task as awaited, so that dropping the client's future also ends the task.
struct AwaitedTask<'a>(&'a PreflightRequests, &'a str);

impl Drop for AwaitedTask<'_> {
    fn drop(&mut self) {
        self.0.awaited.lock().remove(self.1);
        self.0.wait_ended.notify_one();
    }
}

struct Sweeper(Arc<PreflightRequests>);

impl OwnerService for Sweeper {
    fn round<'a>(&'a mut self, _: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(async move { Ok(self.0.sweep().await.map(drop)?) })
    }

    fn wait(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::timeout(SWEEP_INTERVAL, self.0.wait_ended.notified()).map(drop))
    }

    /// Sweeps only while there are requests, because another node has only its own to remove.
    fn between_terms(&mut self) -> BoxFuture<'_, ServiceResult> {
        Box::pin(async move {
            loop {
                match self.0.sweep().await? {
                    true => self.wait().await,
                    false => self.0.wait_ended.notified().await,
                }
            }
        })
    }
}

impl PreflightRequests {
    pub fn new(engine: Arc<Backfill>, tasks: Arc<Tasks>) -> Arc<Self> {
        Arc::new(PreflightRequests {
            engine,
            tasks,
            awaited: Mutex::default(),
            wait_ended: Notify::new(),
        })
    }

    pub(super) fn store(&self) -> &StoreRef {
        self.engine.store()
    }

    /// Runs a task to its end and returns its results.
    pub(super) async fn run(&self, meta: &PreflightMeta, settings: &JobSettings) -> Result<PreflightTotals> {
        let (catalog, sorts) = (self.engine.catalog(), !meta.key_rules.is_empty());
        let request = Request {
            task_key: format!("{KIND}/{}", rng::hex_id()),
            node_id: catalog.node_id().to_owned(),
            local_id: catalog.local_id().to_owned(),
            storage_uri: if sorts {
                settings.cloud_storage_uri.clone()
            } else {
                String::new()
            },
            is_withdrawn: false,
        };
        // As in an index build, other nodes cannot read the sort files on this node's disk.
        let is_local = sorts && request.storage_uri.is_empty() && !request.local_id.is_empty();
        let spec = TaskSpec {
            key: request.task_key.clone(),
            kind: KIND.to_owned(),
            meta: to_value(meta)?,
            concurrency: settings.concurrency,
            service_scope: settings.service_scope.clone(),
            pinned_node: is_local.then(|| request.local_id.clone()),
            manual_recovery: false,
        };
        self.awaited.lock().insert(request.task_key.clone());
        let _awaited = AwaitedTask(self, &request.task_key);
        let id = self.submit(spec, &request).await?;
        self.results(id).await
    }

    async fn submit(&self, spec: TaskSpec, request: &Request) -> Result<TaskId> {
        let (options, request) = (self.engine.catalog().commit_options()?, encode(request)?);
        let submitted = run_txn(self.store(), options, |txn| {
            let (tasks, spec, request) = (self.tasks.clone(), spec.clone(), request.clone());
            async move {
                let id = tasks.put(txn, spec).await?;
                txn.put(request_key(id), request, Check::None)?;
                Ok::<_, DdlError>(id)
            }
            .boxed()
        });
        let id = submitted.await?;
        self.tasks.wake();
        Ok(id)
    }

    async fn results(&self, id: TaskId) -> Result<PreflightTotals> {
        let task = self.tasks.wait(id, &CancellationToken::new()).await?;
        // A task that has paused for lack of a resource fails too, because no command could resume it.
        if task.state != TaskState::Succeed {
            let TaskError { class, message, .. } = task.error.unwrap_or_else(abandoned);
            let message = format!("cannot validate the rows: {message}");
            return Err(DdlError::Internal { class, message });
        }
        let mut totals = PreflightTotals::default();
        for step in 0..STEPS.len() {
            let mut subtasks = self.tasks.reader(&task).stream(step);
            while let Some(subtask) = subtasks.try_next().await? {
                totals.add(parse(&subtask.output.unwrap_or_default())?);
            }
        }
        Ok(totals)
    }

    /// Removes the tasks that no client waits for, until `stop` is cancelled.
    pub async fn run_sweeper(self: Arc<Self>, stop: CancellationToken) {
        let mut sweeper = Sweeper(self.clone());
        self.engine
            .catalog()
            .while_owner("row validation cleanup", &stop, &mut sweeper)
            .await;
    }

    /// Returns whether there were any requests.
    async fn sweep(&self) -> Result<bool> {
        let requests =
            rows::scan::<Request>(self.store(), KeyRange::prefix(PREFIX), ScanOptions::default()).await?;
        let mut result = Ok(!requests.is_empty());
        for request in &requests {
            result = self.sweep_one(request).await.and(result);
        }
        result
    }

    async fn sweep_one(&self, stored: &StoredMetadataRow<Request>) -> Result<()> {
        let (request, term) = (&stored.value, self.engine.catalog().owner_term());
        let must_remove = self.must_remove(request).await?;
        if !must_remove && !request.is_withdrawn {
            return Ok(());
        }
        let Some(status) = self.tasks.get_by_key(&request.task_key).await? else {
            return Ok(());
        };
        if status.task.state.is_final() {
            if must_remove {
                self.remove(request, &status.task).await?;
            }
        } else if let Some(term) = term {
            self.tasks.cancel(status.task.id, abandoned(), &term).await?;
        } else if !request.is_withdrawn {
            let mut change = ConditionalWrite::default();
            change.replace(
                stored,
                &Request {
                    is_withdrawn: true,
                    ..request.clone()
                },
            )?;
            // If the row has changed, the next sweep reads it again.
            let _outcome = change.commit(self.store(), CommitOptions::default()).await?;
        }
        Ok(())
    }

    /// Returns whether the request is abandoned and this node is responsible for removing it.
    async fn must_remove(&self, request: &Request) -> Result<bool> {
        let catalog = self.engine.catalog();
        if request.node_id == catalog.node_id() {
            return Ok(!self.awaited.lock().contains(&request.task_key));
        }
        let nodes = catalog.live_nodes().await?;
        if nodes.iter().any(|node| node.id == request.node_id) {
            return Ok(false);
        }
        let mut successors = nodes
            .iter()
            .filter(|node| !node.local_id.is_empty() && node.local_id == request.local_id);
        Ok(match successors.next() {
            Some(_) => catalog.local_id() == request.local_id,
            None => catalog.owner_term().is_some(),
        })
    }

    async fn remove(&self, request: &Request, task: &Task) -> Result<()> {
        let deleted = async {
            self.engine
                .delete_objects(&request.storage(&self.engine)?, task.id)
                .await
        };
        if let Err(error) = deleted.await {
            let deadline_ms = task.end_time_ms.unwrap_or_default() + DELETION_TIMEOUT_MS;
            if error.class() == ErrorClass::Transient
                && self.store().timestamp().await?.millis() < deadline_ms
            {
                return Err(error);
            }
            let prefix = self.engine.task_prefix(task.id);
            tracing::warn!(%error, prefix, "cannot delete the sort files of a row validation; delete any that remain");
        }
        let removed = run_txn(self.store(), CommitOptions::default(), |txn| {
            let (tasks, task) = (self.tasks.clone(), task.clone());
            async move {
                txn.delete(request_key(task.id), Check::None)?;
                tasks.forget(txn, &task).await
            }
            .boxed()
        });
        Ok(removed.await?)
    }
}
