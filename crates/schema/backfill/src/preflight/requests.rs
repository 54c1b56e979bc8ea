//! Submits `preflight` tasks for waiting clients, and deletes their sort files.
//!
//! A task's request row under `i/preflight/` holds the URI of those files. See `ilmenite_task::AwaitedKind`.

use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;
use ilmenite_alter::{DdlError, JobSettings, Result};
use ilmenite_base::{ErrorClass, JsonCodec, json_codec, rng};
use ilmenite_boxed_async::boxed_async;
use ilmenite_objstore::ObjectStorage;
use ilmenite_store::StoreRef;
use ilmenite_store::rows::{self, encode};
use ilmenite_task::{AwaitedKind, SubtaskContext, Task, TaskError, TaskId, TaskSpec, TaskState, Tasks};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::meta::PreflightMeta;
use super::report::PreflightTotals;
use super::task::{KIND, PreflightKind, STEPS};
use crate::meta::{parse, to_value};
use crate::range_merge::with_retry_reporting;
use crate::{Backfill, StorageLocation};

const PREFIX: &[u8] = b"i/preflight/";
/// How long after its end a task is retained while its sort files cannot be deleted.
const DELETION_TIMEOUT_MS: u64 = 600_000;

#[derive(Serialize, Deserialize)]
struct Request {
    task_key: String,
    node_id: String,
    local_id: String,
    /// The object storage for the sort, with its credentials. It is empty for the node's sort directory.
    storage_uri: String,
    /// Whether a node of an earlier release has stopped waiting.
    is_withdrawn: bool,
}

json_codec!(Request);

fn request_key(task: TaskId) -> Bytes {
    [PREFIX, &task.to_be_bytes()].concat().into()
}

/// Opens the storage for the sort files of a task.
async fn storage_of(engine: &Backfill, task: TaskId) -> Result<ObjectStorage> {
    match rows::read::<Request>(engine.store(), request_key(task)).await? {
        None => Err(abandoned()),
        Some(request) if request.value.storage_uri.is_empty() => engine.scratch(),
        Some(request) => engine.open_storage(StorageLocation::Uri(&request.value.storage_uri)),
    }
}

fn abandoned() -> DdlError {
    DdlError::Internal {
        class: ErrorClass::Cancelled,
        message: "the client of the row validation no longer waits for it".into(),
    }
}

/// Opens the storage for the sort files of a subtask.
pub(super) async fn sort_storage(
    engine: &Backfill,
    context: &SubtaskContext,
) -> Result<ObjectStorage, TaskError> {
    let storage = storage_of(engine, context.task.id).await?;
    Ok(with_retry_reporting(storage, context))
}

#[boxed_async]
impl AwaitedKind for PreflightKind {
    fn request_key(&self, task: TaskId) -> Bytes {
        request_key(task)
    }

    fn requester(&self, request: &[u8]) -> Option<String> {
        let request = Request::from_json(request).ok()?;
        (!request.is_withdrawn).then_some(request.node_id)
    }

    /// The files in the sort directory of a dead node are left to the cleanup of the next node in that directory.
    async fn delete_results(&self, task: &Task) -> Result<(), TaskError> {
        let engine = &self.0;
        let deleted = async {
            engine
                .delete_objects(&storage_of(engine, task.id).await?, task.id)
                .await
        };
        if let Err(error) = deleted.await {
            let deadline_ms = task.end_time_ms.unwrap_or_default() + DELETION_TIMEOUT_MS;
            let now = engine.store().timestamp().await.map_err(DdlError::from)?;
            if error.class() == ErrorClass::Transient && now.millis() < deadline_ms {
                return Err(error.into());
            }
            let prefix = engine.task_prefix(task.id);
            tracing::warn!(%error, prefix, "cannot delete the sort files of a row validation; delete any that remain");
        }
        Ok(())
    }
}

/// One node's requests for row validations.
pub struct PreflightRequests {
    pub engine: Arc<Backfill>,
    pub tasks: Arc<Tasks>,
}

impl PreflightRequests {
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
        let awaited = self.tasks.submit_awaited(spec, encode(&request)?).await?;
        self.results(awaited.id).await
    }

    async fn results(&self, id: TaskId) -> Result<PreflightTotals> {
        let task = self.tasks.wait(id, &CancellationToken::new()).await?;
        // A task that has paused for lack of a resource fails too, because no command could resume it.
        if task.state != TaskState::Succeed {
            let TaskError { class, message, .. } = task.error.ok_or_else(abandoned)?;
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
}
