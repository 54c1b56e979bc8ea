//! Backups and restores under way, and those that are over: a task each, and beside it a row that says where it reads or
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
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::copy::{CopyKind, CopyMeta};
use crate::error::{Error, Result};
use crate::restore::{RestoreKind, RestoreMeta};
use crate::scope::Scope;
use crate::{Ids, Manifest};

const PREFIX: &[u8] = b"i/backup/";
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
    Backup(Scope),
    /// Those tables of the backup that have new ids.
    Restore {
        manifest: Manifest,
        ids: Ids,
    },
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
    restores: bool,
    /// With its secrets, as long as somebody needs it.
    uri: Option<String>,
    /// The same without.
    place: String,
    connection: u64,
    cancelled: bool,
    /// Of a node.
    bytes_per_second: u64,
}

/// One that is under way, or was.
#[derive(Debug, Clone)]
pub struct JobStatus {
    pub restores: bool,
    pub place: String,
    pub connection: u64,
    pub task: Task,
    /// From 0 to 1.
    pub done: f64,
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
        ]
    }

    pub(crate) fn store(&self) -> &StoreRef {
        &self.config.store
    }

    /// Errors: `Exists`.
    pub async fn check_free(storage: &ObjectStorage, cancel: &CancellationToken) -> Result<()> {
        match Manifest::is_there(storage, cancel).await? {
            true => Err(Error::Exists),
            false => Ok(()),
        }
    }

    /// Has every node begin.
    pub async fn submit(&self, tasks: &Arc<Tasks>, request: Request) -> Result<TaskId> {
        self.forget_old(tasks).await?;
        let name = rng::hex_id();
        let not_encodable = |e: serde_json::Error| Error::Bug(format!("not encodable: {e}"));
        let (kind, meta) = match request.work {
            Work::Backup(scope) => {
                let directory = format!("data-{name}");
                (
                    CopyKind::NAME,
                    serde_json::to_value(CopyMeta { scope, directory }).map_err(not_encodable)?,
                )
            }
            Work::Restore { manifest, ids } => {
                let meta = RestoreMeta::new(&manifest, ids);
                (
                    RestoreKind::NAME,
                    serde_json::to_value(meta).map_err(not_encodable)?,
                )
            }
        };
        let spec = TaskSpec {
            key: format!("backup/{name}"),
            kind: kind.into(),
            meta,
            concurrency: request.concurrency,
            service_scope: String::new(),
            only_at: None,
            manual_recovery: false,
        };
        let job = Job {
            restores: kind == RestoreKind::NAME,
            place: ObjectStorage::from_uri(&request.uri)?.redacted_uri().to_owned(),
            uri: Some(request.uri),
            connection: request.connection,
            cancelled: false,
            bytes_per_second: request.bytes_per_second,
        };
        let options = self.config.catalog.commit_options()?;
        let submitted = run_txn(self.store(), options, |txn| {
            let (tasks, spec, job) = (tasks.clone(), spec.clone(), job.clone());
            async move {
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
            if let Some(status) = tasks.get(id).await? {
                let planned: u32 = status.steps.iter().map(|step| step.subtasks).sum();
                let done: f64 = status.steps.iter().map(|step| step.done).sum();
                found.push(JobStatus {
                    restores: job.value.restores,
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
        let gone = || Error::Bug("the URI of the backup is gone".into());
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
    pub(crate) async fn look(&mut self) -> Result<(), TaskError> {
        if self.cancel.is_cancelled() {
            return Err(TaskError::new(ErrorClass::Cancelled, "cancelled"));
        }
        let job = self.backups.job(self.task).await.map_err(failed)?;
        self.limiter
            .set_rate(job.bytes_per_second / u64::from(self.backups.config.slots.max(1)));
        if let Some(table) = self.needs
            && !self
                .backups
                .config
                .catalog
                .is_private(table)
                .await
                .map_err(|e| failed(e.into()))?
        {
            return Err(failed(Error::Cancelled));
        }
        self.looked_at = Some(Instant::now());
        Ok(())
    }

    /// Before so many bytes are moved.
    pub(crate) async fn go_on(&mut self, bytes: usize) -> Result<(), TaskError> {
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
        ErrorClass::Resource | ErrorClass::Cancelled => ErrorClass::Permanent,
        class => class,
    };
    TaskError::new(class, error.to_string())
}
