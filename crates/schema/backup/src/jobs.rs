//! Submits and lists the tasks of backups, restores and exports.
//!
//! Each task has a record that holds its storage URI. A job of `ilmenite_transfer` pauses and cancels the task. While
//! the cluster version allows no such job, the submitting session cancels it through a flag in the record, which the
//! subtasks poll.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use ilmenite_base::{ErrorClass, JsonCodec, json_codec, rng};
use ilmenite_catalog::{Catalog, OwnerTerm, TableId};
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::MemoryBudget;
use ilmenite_store::rows::{self, StoredMetadataRow, encode};
use ilmenite_store::{Check, CommitOptions, KeyRange, ScanOptions, StoreRef, run_txn};
use ilmenite_table::ByteRateLimiter;
use ilmenite_task::{Task, TaskError, TaskId, TaskKind, TaskSpec, TaskState, Tasks};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::copy::{BackupSpec, CopyKind, CopyMeta};
use crate::error::{Error, Result};
use crate::export::{ExportKind, ExportSpec};
use crate::location::path_in;
use crate::log_archive::{ArchiveState, TableCopies};
use crate::restore::{RestoreKind, RestoreMeta};
use crate::{Manifest, TableIdMapping};

const PREFIX: &[u8] = b"i/backup/";
/// A key that every backup submission writes. Two concurrent submissions conflict on it, so one retries and
/// then sees that the other backup is running.
const NEWEST_BACKUP: &[u8] = b"i/newest_backup";
/// The number of most recent jobs that are retained as history after they finish.
const KEPT: usize = 50;
/// The interval at which a subtask checks whether its job was cancelled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two checkpoints of a subtask. A checkpoint waits for the subtask's uploads, and
/// lists all its files so far.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);

pub struct BackupsConfig {
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    /// The maximum number of concurrent subtasks on this node.
    pub slots: u32,
    /// The memory budget, which is shared with index builds.
    pub memory: MemoryBudget,
}

/// The per-node service for backup, restore and export jobs.
pub struct Backups {
    pub(crate) config: BackupsConfig,
}

/// The operation that a job performs.
pub enum BackupOperation {
    Backup(BackupSpec),
    /// Restores those tables of the backup to which `ids` assigns new table ids.
    Restore {
        manifest: Manifest,
        ids: TableIdMapping,
        copies: TableCopies,
        /// Whether the source is a local directory that only this node can read.
        is_local: bool,
        /// Whether to verify the restored data by reading it back from the store.
        checksum: bool,
    },
    Export(ExportSpec),
}

pub struct BackupJobRequest {
    /// A key from `Backups::new_task_key`.
    pub task_key: String,
    pub work: BackupOperation,
    pub uri: String,
    /// The rate limit per node in bytes per second. 0 means unlimited.
    pub bytes_per_second: u64,
    /// The maximum number of concurrent subtasks per node. 0 means one for each of the node's slots.
    pub concurrency: u32,
    pub connection: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct BackupJobRecord {
    /// The storage URI including credentials. It is erased once the task no longer needs it.
    uri: Option<String>,
    /// The storage URI without credentials, for display.
    place: String,
    connection: u64,
    cancelled: bool,
    /// The rate limit per node. 0 means unlimited.
    bytes_per_second: u64,
    /// For a restore, the id of one restored table, which is used to check whether the tables were added to a
    /// schema. It is cleared once they have been.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    awaited: Option<TableId>,
}

json_codec!(BackupJobRecord);

/// The status of a running or finished job.
#[derive(Debug, Clone)]
pub struct JobStatus {
    pub place: String,
    pub connection: u64,
    pub task: Task,
    /// The completed fraction of the job, from 0 to 1.
    pub done: f64,
    /// The reason for the wait, if no live node may run the job's subtasks.
    pub missing_node: Option<String>,
}

/// Erases the storage URIs of all jobs in a cloned store. Jobs that were running belong to the original
/// store, so they must fail in the clone. The clone does not continue the archive of the binary log either.
pub async fn forget_places(store: &StoreRef) -> Result<()> {
    ArchiveState::delete(store, CommitOptions::default()).await?;
    let jobs: Vec<StoredMetadataRow<BackupJobRecord>> =
        rows::scan(store, KeyRange::prefix(PREFIX), ScanOptions::default()).await?;
    for job in jobs {
        let value = encode(&BackupJobRecord {
            uri: None,
            ..job.value
        })?;
        run_txn(store, CommitOptions::default(), |txn| {
            let (key, value) = (job.key.clone(), value.clone());
            async move { txn.put(key, value, Check::None) }.boxed()
        })
        .await?;
    }
    Ok(())
}

fn job_key(task: TaskId) -> Bytes {
    [PREFIX, &task.to_be_bytes()].concat().into()
}

impl Backups {
    pub fn new(config: BackupsConfig) -> Arc<Backups> {
        Arc::new(Backups { config })
    }

    pub fn task_kinds(self: &Arc<Self>) -> Vec<Arc<dyn TaskKind>> {
        vec![
            Arc::new(CopyKind(self.clone())),
            Arc::new(RestoreKind(self.clone())),
            Arc::new(ExportKind(self.clone())),
        ]
    }

    pub(crate) fn store(&self) -> &StoreRef {
        &self.config.store
    }

    /// Fails with `Exists` if the destination already contains a backup.
    pub async fn check_free(storage: &ObjectStorage, cancel: &CancellationToken) -> Result<()> {
        match Manifest::paths(storage, cancel).await?.is_empty() {
            true => Ok(()),
            false => Err(Error::Exists),
        }
    }

    /// Fails if another backup to the same destination is running, because one backup could delete runs that
    /// the other is about to reuse.
    ///
    /// It runs in the submitting transaction, which conflicts with every other task submission. To keep that
    /// transaction short, it does not read the tasks of finished jobs, whose URIs have been erased.
    async fn check_alone(&self, tasks: &Tasks, place: &str) -> Result<()> {
        for (id, job) in self.jobs().await? {
            if job.value.uri.is_none() || path_in(&job.value.place) != path_in(place) {
                continue;
            }
            let task = tasks.get(id).await?.map(|status| status.task);
            if task.is_some_and(|task| task.kind == CopyKind::NAME && !task.state.is_final()) {
                return Err(Error::Refused(
                    "another backup to this destination is running; wait for it to finish".into(),
                ));
            }
        }
        Ok(())
    }

    pub fn new_task_key() -> String {
        format!("backup/{}", rng::hex_id())
    }

    /// Submits the request as a distributed task and returns the task's id.
    pub async fn submit(self: &Arc<Self>, tasks: &Arc<Tasks>, request: BackupJobRequest) -> Result<TaskId> {
        self.forget_old(tasks).await?;
        let place = ObjectStorage::reopen(&request.uri)?.redacted_uri().to_owned();
        let (mut pinned_node, mut awaited) = (None, None);
        let (kind, meta) = match request.work {
            BackupOperation::Backup(spec) => {
                let directory = format!("data-{}", rng::hex_id());
                (CopyKind::NAME, CopyMeta { spec, directory }.to_json_value())
            }
            BackupOperation::Restore {
                manifest,
                ids,
                copies,
                is_local,
                checksum,
            } => {
                pinned_node = is_local.then(|| self.config.catalog.local_id().to_owned());
                awaited = manifest.tables().find_map(|table| ids.of(table.info.id));
                (
                    RestoreKind::NAME,
                    RestoreMeta::new(&manifest, ids, copies, is_local, checksum).to_json_value(),
                )
            }
            BackupOperation::Export(spec) => (ExportKind::NAME, spec.to_json_value()),
        };
        let spec = TaskSpec {
            key: request.task_key,
            kind: kind.into(),
            meta: meta.map_err(|e| Error::Bug(format!("cannot encode the task's metadata: {e}")))?,
            concurrency: request.concurrency,
            service_scope: self.config.catalog.task_scope(),
            pinned_node: pinned_node.filter(|id| !id.is_empty()),
            manual_recovery: false,
        };
        let job = BackupJobRecord {
            place,
            uri: Some(request.uri),
            connection: request.connection,
            cancelled: false,
            bytes_per_second: request.bytes_per_second,
            awaited,
        };
        let options = self.config.catalog.commit_options()?;
        let submitted = run_txn(self.store(), options, |txn| {
            let (backups, tasks, spec, job) = (self.clone(), tasks.clone(), spec.clone(), job.clone());
            async move {
                if spec.kind == CopyKind::NAME {
                    txn.put(NEWEST_BACKUP, spec.key.clone(), Check::Unchanged)?;
                    backups.check_alone(&tasks, &job.place).await?;
                }
                let id = tasks.put(txn, spec).await?;
                txn.put(job_key(id), encode(&job)?, Check::Unchanged)?;
                Ok::<_, Error>(id)
            }
            .boxed()
        });
        let id = submitted.await?;
        tasks.wake();
        Ok(id)
    }

    /// Waits for the task to succeed. Fails with `Failed`, or with `Cancelled` if `cancel` fires. The task then
    /// continues.
    pub async fn wait(tasks: &Tasks, id: TaskId, cancel: &CancellationToken) -> Result<Task> {
        let task = match tasks.wait(id, cancel).await {
            Err(ilmenite_task::Error::Cancelled) => return Err(Error::Cancelled),
            task => task?,
        };
        match (task.state, task.error.clone()) {
            (TaskState::Succeed, _) => Ok(task),
            (_, Some(error)) => Err(Error::Failed(error)),
            (state, None) => Err(Error::Bug(format!(
                "the task ended in state {} without reporting an error",
                state.as_str()
            ))),
        }
    }

    /// Returns the status of all recorded jobs, newest first.
    pub async fn list(&self, tasks: &Tasks) -> Result<Vec<JobStatus>> {
        let mut found = Vec::new();
        for (id, job) in self.jobs().await? {
            if let Some(mut status) = tasks.get(id).await? {
                if let (Some(table), TaskState::Succeed) = (job.value.awaited, status.task.state) {
                    self.show_adoption(table, &mut status.task).await?;
                }
                found.push(JobStatus {
                    place: job.value.place,
                    connection: job.value.connection,
                    done: status.fraction(),
                    missing_node: status.missing_node(),
                    task: status.task,
                });
            }
        }
        found.reverse();
        Ok(found)
    }

    /// Corrects the displayed state of a restore whose task has succeeded. The restore is complete only when
    /// the tables have been added to a schema, and it may fail or be cancelled before that.
    async fn show_adoption(&self, table: TableId, task: &mut Task) -> Result<()> {
        let catalog = &self.config.catalog;
        if catalog.is_private(table).await? {
            (task.state, task.end_time_ms) = (TaskState::Running, None);
            return Ok(());
        }
        catalog.refresh().await?;
        if catalog.view().table_by_id(table).is_none() {
            let why = "nothing was restored: the RESTORE statement ended before the tables were added to the \
                 schema";
            task.state = TaskState::Failed;
            task.error = Some(TaskError::new(ErrorClass::Permanent, why));
        }
        Ok(())
    }

    /// Records that the restored tables were added to a schema, so that the job still shows as successful if
    /// they are dropped later.
    pub async fn note_adopted(&self, task: TaskId) -> Result<()> {
        self.change(task, |job| job.awaited = None).await
    }

    async fn jobs(&self) -> Result<Vec<(TaskId, StoredMetadataRow<BackupJobRecord>)>> {
        let jobs: Vec<StoredMetadataRow<BackupJobRecord>> =
            rows::scan(self.store(), KeyRange::prefix(PREFIX), ScanOptions::default()).await?;
        let id_of = |job: &StoredMetadataRow<BackupJobRecord>| {
            job.key
                .get(PREFIX.len()..)?
                .try_into()
                .ok()
                .map(TaskId::from_be_bytes)
        };
        Ok(jobs
            .into_iter()
            .filter_map(|job| Some((id_of(&job)?, job)))
            .collect())
    }

    async fn forget_old(&self, tasks: &Arc<Tasks>) -> Result<()> {
        let jobs = self.jobs().await?;
        for (id, _) in jobs.iter().take(jobs.len().saturating_sub(KEPT)) {
            let task = tasks.get(*id).await?.map(|status| status.task);
            if task.as_ref().is_some_and(|task| !task.state.is_final()) {
                continue;
            }
            self.forget(tasks, *id, task).await?;
        }
        Ok(())
    }

    /// Stops a task and removes it from the list, so that its key can be used again.
    pub async fn discard(
        &self,
        tasks: &Arc<Tasks>,
        id: TaskId,
        term: &OwnerTerm,
        cancel: &CancellationToken,
    ) -> Result<()> {
        let reason = TaskError::new(ErrorClass::Cancelled, "the restore starts again");
        tasks.cancel(id, reason, term).await?;
        let task = tasks.wait(id, cancel).await?;
        self.forget(tasks, id, Some(task)).await
    }

    /// Deletes the record of an ended task, and the task if it still exists.
    async fn forget(&self, tasks: &Arc<Tasks>, id: TaskId, task: Option<Task>) -> Result<()> {
        run_txn(self.store(), self.config.catalog.commit_options()?, |txn| {
            let (tasks, task) = (tasks.clone(), task.clone());
            async move {
                if let Some(task) = task {
                    tasks.forget(txn, &task).await?;
                }
                Ok(txn.delete(job_key(id), Check::None)?)
            }
            .boxed()
        })
        .await
    }

    async fn change(&self, task: TaskId, edit: fn(&mut BackupJobRecord)) -> Result<()> {
        run_txn(self.store(), CommitOptions::default(), |txn| {
            async move {
                let key = job_key(task);
                if let Some(raw) = txn.get(&key).await? {
                    let mut job: BackupJobRecord = rows::decode(&key, &raw)?;
                    edit(&mut job);
                    txn.put(key, encode(&job)?, Check::Unchanged)?;
                }
                Ok::<_, Error>(())
            }
            .boxed()
        })
        .await
    }

    /// Makes the task fail and delete its partial output in the background. Any node may call this.
    pub async fn mark_cancelled(&self, task: TaskId) -> Result<()> {
        self.change(task, |job| job.cancelled = true).await
    }

    /// Erases the storage URI of a finished job, so that its credentials do not stay in the store.
    pub(crate) async fn forget_uri(&self, task: TaskId) -> Result<()> {
        self.change(task, |job| job.uri = None).await
    }

    async fn job(&self, task: TaskId) -> Result<BackupJobRecord> {
        let job = rows::read::<BackupJobRecord>(self.store(), job_key(task)).await?;
        match job {
            Some(job) if !job.value.cancelled => Ok(job.value),
            _ => Err(Error::Cancelled),
        }
    }

    pub(crate) async fn storage(&self, task: TaskId) -> Result<ObjectStorage> {
        let gone = || {
            Error::Refused(
                "the job cannot continue because it was started on the store that this one was copied from"
                    .into(),
            )
        };
        let uri = self.job(task).await?.uri.ok_or_else(gone)?;
        Ok(ObjectStorage::reopen(&uri)?)
    }

    /// Opens the job's object storage for cleanup, even if the job was cancelled. Returns `None` if an
    /// earlier cleanup already erased the URI, or if the directory has vanished.
    pub(crate) async fn storage_to_clear(&self, task: TaskId) -> Result<Option<ObjectStorage>> {
        let job = rows::read::<BackupJobRecord>(self.store(), job_key(task)).await?;
        let uri = job.and_then(|job| job.value.uri);
        let storage = uri.map(|uri| ObjectStorage::reopen(&uri)).transpose()?;
        Ok(storage.filter(|storage| !storage.is_missing()))
    }

    /// Returns the memory budget of one subtask slot, in bytes.
    pub(crate) fn slot_budget_bytes(&self) -> u64 {
        self.config.memory.share(self.config.slots as usize)
    }
}

/// Applies the job's rate limit to a subtask and periodically checks for cancellation.
pub(crate) struct SubtaskThrottle<'a> {
    backups: &'a Backups,
    task: TaskId,
    cancel: &'a CancellationToken,
    /// For a restore, one of the tables being restored. Until the restore completes, it is a private table
    /// of its job or session. If it no longer is, the subtask is cancelled.
    needs: Option<TableId>,
    limiter: ByteRateLimiter,
    looked_at: Option<Instant>,
}

impl<'a> SubtaskThrottle<'a> {
    pub(crate) fn new(
        backups: &'a Backups,
        task: TaskId,
        cancel: &'a CancellationToken,
        needs: Option<TableId>,
    ) -> SubtaskThrottle<'a> {
        SubtaskThrottle {
            backups,
            task,
            cancel,
            needs,
            limiter: ByteRateLimiter::default(),
            looked_at: None,
        }
    }

    /// Reloads the job's rate limit, and fails if the job was cancelled.
    pub(crate) async fn look(&mut self) -> Result<()> {
        if self.cancel.is_cancelled() {
            return Err(ilmenite_sort::Error::Cancelled.into());
        }
        let (job, config) = (self.backups.job(self.task).await?, &self.backups.config);
        self.limiter
            .set_rate(job.bytes_per_second / u64::from(config.slots.max(1)));
        if let Some(table) = self.needs
            && !config.catalog.is_private(table).await?
        {
            return Err(Error::Cancelled);
        }
        self.looked_at = Some(Instant::now());
        Ok(())
    }

    /// Waits until the rate limit allows transferring `bytes` bytes. Fails if the job is cancelled.
    pub(crate) async fn throttle(&mut self, bytes: usize) -> Result<()> {
        loop {
            if self.looked_at.is_none_or(|at| at.elapsed() > POLL_INTERVAL) || self.cancel.is_cancelled() {
                self.look().await?;
            }
            let Some(wait) = self.limiter.take(bytes as u64) else {
                return Ok(());
            };
            let _ = self.cancel.run_until_cancelled(tokio::time::sleep(wait)).await;
        }
    }
}

/// Limits how often a subtask writes a checkpoint.
pub(crate) struct CheckpointTimer(Instant);

impl CheckpointTimer {
    pub(crate) fn start() -> CheckpointTimer {
        CheckpointTimer(Instant::now())
    }

    /// Returns whether a checkpoint is due, and if so starts the next interval.
    pub(crate) fn is_due(&mut self) -> bool {
        let is_due = self.0.elapsed() >= CHECKPOINT_INTERVAL;
        if is_due {
            self.0 = Instant::now();
        }
        is_due
    }
}

/// Converts an error into a subtask failure. Resource errors and user cancellations become permanent, because
/// a job paused for lack of space would never be resumed, and a cancelled job must not be retried.
pub(crate) fn failed(error: Error) -> TaskError {
    let class = match error.class() {
        // A cancelled storage request means that this node is shutting down or no longer owns the subtask.
        // Keep the error class, so that another node takes over.
        ErrorClass::Cancelled if matches!(error, Error::Storage(_)) => ErrorClass::Cancelled,
        ErrorClass::Resource | ErrorClass::Cancelled => ErrorClass::Permanent,
        class => class,
    };
    TaskError::new(class, error.to_string())
}
