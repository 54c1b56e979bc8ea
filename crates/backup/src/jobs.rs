//! Backups, restores and exports under way, and those that are over: a task each, and beside it a row that says where it reads or
//! writes. Whoever asked for it may take that back in the row; those who work on it look there.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use ilmenite_base::{ErrorClass, rng};
use ilmenite_catalog::{Catalog, TableId};
use ilmenite_sort::{MemoryBudget, ObjectStorage};
use ilmenite_store::rows::{self, Stored, encode};
use ilmenite_store::{Check, CommitOptions, KeyRange, ScanOptions, StoreRef, run_txn};
use ilmenite_table::Limiter;
use ilmenite_task::{Task, TaskError, TaskId, TaskKind, TaskSpec, TaskState, Tasks};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::copy::{BackupSpec, CopyKind, CopyMeta};
use crate::error::{Error, Result};
use crate::export::{ExportKind, ExportSpec};
use crate::restore::{RestoreKind, RestoreMeta};
use crate::{Ids, Manifest};

const PREFIX: &[u8] = b"i/backup/";
/// Each backup that begins writes it: of two at once, one looks again and sees the other.
const NEWEST_BACKUP: &[u8] = b"i/newest_backup";
/// Those that are over stay to be looked at, the newest of them.
const KEPT: usize = 50;
/// How often it is looked whether a backup is still wanted.
const LOOK: Duration = Duration::from_secs(1);

pub struct BackupsConfig {
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    /// Subtasks at once.
    pub slots: u32,
    /// Shared with index builds.
    pub memory: MemoryBudget,
}

/// A node's part in backups and restores.
pub struct Backups {
    pub(crate) config: BackupsConfig,
}

/// What is to be done.
pub enum Work {
    Backup(BackupSpec),
    /// Those tables of the backup that have new ids.
    Restore {
        manifest: Manifest,
        ids: Ids,
        /// The place is a directory that only this node has.
        is_local: bool,
        /// What was ingested is read again.
        checksum: bool,
    },
    Export(ExportSpec),
}

pub struct Request {
    pub work: Work,
    pub uri: String,
    /// Bytes a second that a node moves; 0: as fast as it goes.
    pub bytes_per_second: u64,
    /// Subtasks at once on a node; 0: as many as it has slots.
    pub concurrency: u32,
    pub connection: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Job {
    /// With its secrets, as long as somebody needs it.
    uri: Option<String>,
    /// The same without.
    place: String,
    connection: u64,
    cancelled: bool,
    /// Of a node.
    bytes_per_second: u64,
    /// One of the tables of a restore, until its session has said that a schema has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    awaited: Option<TableId>,
}

/// One that is under way, or was.
#[derive(Debug, Clone)]
pub struct JobStatus {
    pub place: String,
    pub connection: u64,
    pub task: Task,
    /// From 0 to 1.
    pub done: f64,
}

/// Without what two URIs of one place may differ by.
fn path_in(place: &str) -> &str {
    let path = place.split_once('?').map_or(place, |(path, _)| path);
    path.trim_end_matches('/')
}

/// For a copy of a store: the backups, restores and exports that were under way are the other's, and fail here.
pub async fn forget_places(store: &StoreRef) -> Result<()> {
    let jobs: Vec<Stored<Job>> = rows::scan(store, KeyRange::prefix(PREFIX), ScanOptions::default()).await?;
    for job in jobs {
        let value = encode(&Job {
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

    /// Errors: `Exists`.
    pub async fn check_free(storage: &ObjectStorage, cancel: &CancellationToken) -> Result<()> {
        match Manifest::paths(storage, cancel).await?.is_empty() {
            true => Ok(()),
            false => Err(Error::Exists),
        }
    }

    /// One backup might delete what the other is about to share.
    async fn check_alone(&self, tasks: &Arc<Tasks>, place: &str) -> Result<()> {
        let is_there = |job: &JobStatus| {
            path_in(&job.place) == path_in(place)
                && job.task.kind == CopyKind::NAME
                && !job.task.state.is_final()
        };
        match self.list(tasks).await?.iter().any(is_there) {
            true => Err(Error::Refused("another backup to this place is under way".into())),
            false => Ok(()),
        }
    }

    /// Has every node begin.
    pub async fn submit(self: &Arc<Self>, tasks: &Arc<Tasks>, request: Request) -> Result<TaskId> {
        self.forget_old(tasks).await?;
        let name = rng::hex_id();
        let place = ObjectStorage::from_uri(&request.uri)?.redacted_uri().to_owned();
        let (mut only_at, mut awaited) = (None, None);
        let (kind, meta) = match request.work {
            Work::Backup(spec) => {
                let directory = format!("data-{name}");
                (CopyKind::NAME, json!(CopyMeta { spec, directory }))
            }
            Work::Restore {
                manifest,
                ids,
                is_local,
                checksum,
            } => {
                only_at = is_local.then(|| self.config.catalog.local_id().to_owned());
                awaited = manifest.tables().find_map(|table| ids.of(table.info.id));
                (
                    RestoreKind::NAME,
                    json!(RestoreMeta::new(&manifest, ids, is_local, checksum)),
                )
            }
            Work::Export(spec) => (ExportKind::NAME, json!(spec)),
        };
        let spec = TaskSpec {
            key: format!("backup/{name}"),
            kind: kind.into(),
            meta,
            concurrency: request.concurrency,
            service_scope: String::new(),
            only_at: only_at.filter(|id| !id.is_empty()),
            manual_recovery: false,
        };
        let job = Job {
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

    /// Waits for the end, and tells how many entries were moved. Who cancels takes it back. Errors: `Failed`, `Cancelled`.
    pub async fn wait(
        &self,
        tasks: &Tasks,
        id: TaskId,
        cancel: &CancellationToken,
        mut moved: impl FnMut(u64) + Send,
    ) -> Result<Task> {
        let watched = tasks.watch(id, cancel, |status| {
            moved(status.steps.iter().map(|step| step.progress.rows).sum());
        });
        let task = match watched.await {
            Ok(task) => task,
            Err(ilmenite_task::Error::Cancelled) => {
                // The nodes that work on it notice, and what they have written goes again: nobody has to wait for that.
                self.take_back(id).await?;
                return Err(Error::Cancelled);
            }
            Err(error) => return Err(error.into()),
        };
        match (task.state, task.error.clone()) {
            (TaskState::Succeed, _) => Ok(task),
            (_, Some(error)) => Err(Error::Failed(error)),
            (state, None) => Err(Error::Bug(format!("the task ended as {}", state.as_str()))),
        }
    }

    /// The newest first.
    pub async fn list(&self, tasks: &Tasks) -> Result<Vec<JobStatus>> {
        let mut found = Vec::new();
        for (id, job) in self.jobs().await? {
            if let Some(mut status) = tasks.get(id).await? {
                if let (Some(table), TaskState::Succeed) = (job.value.awaited, status.task.state) {
                    self.show_adoption(table, &mut status.task).await?;
                }
                let planned: u32 = status.steps.iter().map(|step| step.subtasks).sum();
                let done: f64 = status.steps.iter().map(|step| step.done).sum();
                found.push(JobStatus {
                    place: job.value.place,
                    connection: job.value.connection,
                    done: match status.task.state {
                        TaskState::Succeed => 1.0,
                        // The last step has not been planned yet.
                        _ => done / f64::from(planned + 1),
                    },
                    task: status.task,
                });
            }
        }
        found.reverse();
        Ok(found)
    }

    /// A restore is not over with its task: its session has yet to give the tables to a schema, and may be gone or fail.
    async fn show_adoption(&self, table: TableId, task: &mut Task) -> Result<()> {
        let catalog = &self.config.catalog;
        if catalog.is_private(table).await? {
            (task.state, task.end_time_ms) = (TaskState::Running, None);
            return Ok(());
        }
        catalog.refresh().await?;
        if catalog.view().table_by_id(table).is_none() {
            let why = "nothing was restored: its statement had ended before the tables got their names";
            task.state = TaskState::Failed;
            task.error = Some(TaskError::new(ErrorClass::Permanent, why));
        }
        Ok(())
    }

    /// The tables of that restore are a schema's now, whatever becomes of them.
    pub async fn note_adopted(&self, task: TaskId) -> Result<()> {
        self.change(task, |job| job.awaited = None).await
    }

    async fn jobs(&self) -> Result<Vec<(TaskId, Stored<Job>)>> {
        let jobs: Vec<Stored<Job>> =
            rows::scan(self.store(), KeyRange::prefix(PREFIX), ScanOptions::default()).await?;
        let id_of = |job: &Stored<Job>| {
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
        for (id, job) in jobs.iter().take(jobs.len().saturating_sub(KEPT)) {
            let task = tasks.get(*id).await?.map(|status| status.task);
            if task.as_ref().is_some_and(|task| !task.state.is_final()) {
                continue;
            }
            let options = self.config.catalog.commit_options()?;
            run_txn(self.store(), options, |txn| {
                let (tasks, task, key) = (tasks.clone(), task.clone(), job.key.clone());
                async move {
                    if let Some(task) = task {
                        tasks.forget(txn, &task).await?;
                    }
                    Ok::<_, Error>(txn.delete(key, Check::None)?)
                }
                .boxed()
            })
            .await?;
        }
        Ok(())
    }

    async fn change(&self, task: TaskId, edit: fn(&mut Job)) -> Result<()> {
        run_txn(self.store(), CommitOptions::default(), |txn| {
            async move {
                let key = job_key(task);
                if let Some(raw) = txn.get(&key).await? {
                    let mut job: Job = rows::decode(&key, &raw)?;
                    edit(&mut job);
                    txn.put(key, encode(&job)?, Check::Unchanged)?;
                }
                Ok::<_, Error>(())
            }
            .boxed()
        })
        .await
    }

    /// Nobody waits for it any more.
    async fn take_back(&self, task: TaskId) -> Result<()> {
        self.change(task, |job| job.cancelled = true).await
    }

    /// The task is over: nobody needs the keys to the storage.
    pub(crate) async fn forget_uri(&self, task: TaskId) -> Result<()> {
        self.change(task, |job| job.uri = None).await
    }

    async fn job(&self, task: TaskId) -> Result<Job> {
        let job = rows::read::<Job>(self.store(), job_key(task)).await?;
        match job {
            Some(job) if !job.value.cancelled => Ok(job.value),
            _ => Err(Error::Cancelled),
        }
    }

    pub(crate) async fn storage(&self, task: TaskId) -> Result<ObjectStorage> {
        let gone = || Error::Refused("it was begun by the store that this one is a copy of".into());
        let uri = self.job(task).await?.uri.ok_or_else(gone)?;
        Ok(ObjectStorage::from_uri(&uri)?)
    }

    /// The same for what has ended, however it did; `None`: it was cleared before.
    pub(crate) async fn storage_to_clear(&self, task: TaskId) -> Result<Option<ObjectStorage>> {
        let job = rows::read::<Job>(self.store(), job_key(task)).await?;
        let uri = job.and_then(|job| job.value.uri);
        Ok(uri.map(|uri| ObjectStorage::from_uri(&uri)).transpose()?)
    }

    /// The memory of one slot.
    pub(crate) fn slot_budget_bytes(&self) -> u64 {
        self.config.memory.share(self.config.slots as usize)
    }
}

/// For a subtask: how fast it may go, and whether it is still wanted.
pub(crate) struct Pace<'a> {
    backups: &'a Backups,
    task: TaskId,
    cancel: &'a CancellationToken,
    /// A table that has to be somebody's.
    needs: Option<TableId>,
    limiter: Limiter,
    looked_at: Option<Instant>,
}

impl<'a> Pace<'a> {
    pub(crate) fn new(
        backups: &'a Backups,
        task: TaskId,
        cancel: &'a CancellationToken,
        needs: Option<TableId>,
    ) -> Pace<'a> {
        Pace {
            backups,
            task,
            cancel,
            needs,
            limiter: Limiter::default(),
            looked_at: None,
        }
    }

    /// Looks whether it is still wanted.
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

    /// Before so many bytes are moved.
    pub(crate) async fn go_on(&mut self, bytes: usize) -> Result<()> {
        loop {
            if self.looked_at.is_none_or(|at| at.elapsed() > LOOK) || self.cancel.is_cancelled() {
                self.look().await?;
            }
            let Some(wait) = self.limiter.take(bytes as u64) else {
                return Ok(());
            };
            let _ = self.cancel.run_until_cancelled(tokio::time::sleep(wait)).await;
        }
    }
}

/// What a subtask fails with. Nobody would resume a backup that waits for room, and whoever took it back does not want it tried again.
pub(crate) fn failed(error: Error) -> TaskError {
    let class = match error.class() {
        // Its node stops, or has lost its claim: another goes on.
        ErrorClass::Cancelled if matches!(error, Error::Storage(_)) => ErrorClass::Cancelled,
        ErrorClass::Resource | ErrorClass::Cancelled => ErrorClass::Permanent,
        class => class,
    };
    TaskError::new(class, error.to_string())
}
