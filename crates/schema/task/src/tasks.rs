//! The task framework's public API. Callers submit a task inside their own transaction, and can then watch,
//! cancel, pause, resume and delete it.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_base::{ErrorClass, RetryPolicy, Subscription};
use ilmenite_catalog::{Catalog, OwnerTerm, Topic};
use ilmenite_store::rows::{ConditionalWrite, encode};
use ilmenite_store::{Check, StoreRef, Transaction};
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::executor::{Executor, SubtaskPlacement};
use crate::kind::{TaskKind, TaskKinds};
use crate::retry::DEFAULT_RETRY;
use crate::rows::TaskRows;
use crate::schedule::Schedule;
use crate::scheduler::Scheduler;
use crate::status::TaskSnapshot;
use crate::timing::Timing;
use crate::{Subtask, SubtaskReader, Task, TaskError, TaskId, TaskState, TaskStatus, keys, purge};

/// The maximum number of attempts to update a task row that is being modified concurrently.
const MAX_CHANGE_ATTEMPTS: u32 = 20;

pub struct TasksConfig {
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    /// The number of subtasks that this node runs concurrently, normally one per CPU core.
    pub slots: u32,
    pub retry: RetryPolicy,
    /// The fallback polling interval, which covers lost wakeups.
    pub poll: Duration,
    /// The longest interval at which this node writes the progress of its subtasks.
    pub heartbeat: Duration,
    pub placement: SubtaskPlacement,
}

impl TasksConfig {
    pub fn new(store: StoreRef, catalog: Arc<Catalog>, slots: u32) -> Self {
        TasksConfig {
            store,
            catalog,
            slots,
            retry: DEFAULT_RETRY,
            poll: Duration::from_secs(1),
            heartbeat: Duration::from_secs(1),
            placement: SubtaskPlacement::default(),
        }
    }
}

/// The parameters of a task to submit.
#[derive(Debug, Clone, Default)]
pub struct TaskSpec {
    pub key: String,
    pub kind: String,
    pub meta: serde_json::Value,
    pub concurrency: u32,
    pub service_scope: String,
    /// See `Task::pinned_node`.
    pub pinned_node: Option<String>,
    /// See `Task::manual_recovery`.
    pub manual_recovery: bool,
}

impl Task {
    /// Creates a task as it is submitted.
    pub fn new(id: TaskId, spec: TaskSpec, create_time_ms: u64) -> Task {
        Task {
            id,
            key: spec.key,
            kind: spec.kind,
            state: TaskState::Pending,
            step: None,
            subtasks: 0,
            meta: spec.meta.into(),
            concurrency: spec.concurrency,
            service_scope: spec.service_scope,
            pinned_node: spec.pinned_node,
            manual_recovery: spec.manual_recovery,
            error: None,
            retry: None,
            create_time_ms,
            start_time_ms: None,
            end_time_ms: None,
            schedule: Schedule {
                is_indexed: true,
                ..Schedule::default()
            },
        }
    }
}

/// One node's instance of the task framework.
pub struct Tasks {
    pub(crate) rows: TaskRows,
    pub(crate) kinds: TaskKinds,
    poll: Duration,
    executor: Arc<Executor>,
    pub(crate) stop: CancellationToken,
}

impl Tasks {
    pub fn start(config: TasksConfig, kinds: Vec<Arc<dyn TaskKind>>) -> Arc<Tasks> {
        let rows = TaskRows::new(config.store, config.catalog);
        let kinds: TaskKinds = Arc::new(kinds.into_iter().map(|k| (k.name(), k)).collect());
        let timing = Timing {
            poll: config.poll,
            heartbeat: config.heartbeat,
        };
        let stop = CancellationToken::new();
        let scheduler = Scheduler::new(rows.clone(), kinds.clone(), config.retry, timing);
        let executor = Arc::new(Executor::new(
            rows.clone(),
            kinds.clone(),
            config.retry,
            timing,
            config.slots,
            config.placement,
            stop.clone(),
        ));
        tokio::spawn(Arc::new(scheduler).run(stop.clone()));
        tokio::spawn(executor.clone().run());
        let tasks = Arc::new(Tasks {
            rows,
            kinds,
            poll: config.poll,
            executor,
            stop,
        });
        let purger = purge::TaskPurger {
            tasks: Arc::downgrade(&tasks),
            timing,
        };
        tasks
            .rows
            .catalog
            .spawn_periodic("task purge", &tasks.stop, purger);
        tasks
    }

    /// Stops claiming subtasks, and hands the running ones back with their checkpoints. No retry is counted
    /// for them. Waits at most `timeout`. Call this before the node gives up its lease.
    pub async fn shutdown(&self, timeout: Duration) {
        self.executor.shutdown(timeout).await;
    }

    /// Waits until this node has had no work for `idle`. A node has work while it runs a subtask or holds one
    /// for a retry, while a task that it may run is being planned, and while it cannot read the store.
    pub async fn until_idle(&self, idle: Duration) {
        self.executor.until_idle(idle).await;
    }

    /// Submits a task as part of the caller's transaction. Call `wake` after the commit. Submission is
    /// idempotent: if a task with the same key exists, finished or not, its id is returned.
    pub async fn put(&self, txn: &mut Transaction, spec: TaskSpec) -> Result<TaskId> {
        if !self.kinds.contains_key(spec.kind.as_str()) {
            return Err(Error::UnknownKind(spec.kind));
        }
        let key = keys::by_key(&spec.key);
        if let Some(raw) = txn.get(&key).await? {
            return keys::last_number(&raw);
        }
        let last = txn.get(keys::LAST_ID).await?;
        let id = last.map_or(Ok(0), |raw| keys::last_number(&raw))? + 1;
        let task = Task::new(id, spec, self.rows.now_ms().await?);
        let id_bytes = id.to_be_bytes().to_vec();
        txn.put(keys::LAST_ID.to_vec(), id_bytes.clone(), Check::Unchanged)?;
        txn.put(key, id_bytes, Check::Unchanged)?;
        txn.put(keys::task_key(keys::TASK, id), encode(&task)?, Check::Unchanged)?;
        txn.put(keys::task_key(keys::META, id), task.meta.json(), Check::Unchanged)?;
        Ok(id)
    }

    /// Makes the scheduler, executors and watchers on every node reread the task rows immediately.
    pub fn wake(&self) {
        self.rows.notify();
    }

    /// Returns the task and its progress. It reads one row per participating node, and no subtasks.
    pub fn get(&self, id: TaskId) -> BoxFuture<'_, Result<Option<TaskStatus>>> {
        Box::pin(async move {
            let Some(snapshot) = TaskSnapshot::read(&self.rows, id).await? else {
                return Ok(None);
            };
            let kind = self.kinds.get(snapshot.task.kind.as_str());
            let names = kind.map_or(&[][..], |kind| kind.steps());
            snapshot.status(&self.rows, names).await.map(Some)
        })
    }

    pub fn get_by_key<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<TaskStatus>>> {
        Box::pin(async move {
            let Some(id) = self.rows.task_id(key).await? else {
                return Ok(None);
            };
            match self.get(id).await {
                Err(error @ Error::Damaged(_)) => Ok(Some(TaskStatus {
                    task: self.failed_if_unreadable(id, key).await.ok_or(error)?,
                    steps: Vec::new(),
                    retry: None,
                    bottleneck: None,
                    waits_for_node: false,
                })),
                status => status,
            }
        })
    }

    /// Returns a failed task in place of one whose row cannot be decoded. No node runs such a task, so its
    /// submitter can only abandon it.
    async fn failed_if_unreadable(&self, id: TaskId, key: &str) -> Option<Task> {
        let Err(error @ Error::Damaged(_)) = self.rows.task(id).await else {
            return None;
        };
        let spec = TaskSpec {
            key: key.to_owned(),
            kind: String::new(),
            meta: serde_json::Value::Null,
            concurrency: 0,
            service_scope: String::new(),
            pinned_node: None,
            manual_recovery: false,
        };
        let mut task = Task::new(id, spec, 0);
        task.state = TaskState::Failed;
        task.error = Some(TaskError::new(ErrorClass::Permanent, error.to_string()));
        Some(task)
    }

    /// Returns all stored tasks.
    pub fn list(&self) -> BoxFuture<'_, Result<Vec<Task>>> {
        Box::pin(async move {
            let mut tasks = Vec::new();
            for mut task in self.rows.tasks().await?.into_iter().map(|row| row.value) {
                if self.rows.load_meta(&mut task).await? {
                    tasks.push(task);
                }
            }
            Ok(tasks)
        })
    }

    /// Returns subtasks for display, without their parameters and outputs: the first `limit` of each step,
    /// and all others that are running, waiting for a retry or failed.
    pub async fn subtasks(&self, task: &Task, limit: usize) -> Result<Vec<Subtask>> {
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        match TaskSnapshot::read(&self.rows, task.id).await? {
            Some(snapshot) => snapshot.subtasks(&self.rows, limit).await,
            None => Ok(Vec::new()),
        }
    }

    /// Returns a reader of the subtasks of `task`, which must come from `get`, `wait` or `watch`.
    pub fn reader(&self, task: &Task) -> SubtaskReader {
        SubtaskReader::new(&self.rows, task)
    }

    /// Returns the name of step number `step` of the task kind `kind`.
    pub fn step_name(&self, kind: &str, step: usize) -> Option<&'static str> {
        self.kinds.get(kind).and_then(|k| k.steps().get(step)).copied()
    }

    /// Waits until the task is final or paused, and returns it. While it waits, it reads only the task's row.
    pub async fn wait(&self, id: TaskId, cancel: &CancellationToken) -> Result<Task> {
        let mut changed = self.rows.catalog.notifier(Topic::Tasks).subscribe();
        loop {
            changed.mark_seen();
            let mut task = match self.rows.task(id).await {
                Err(error @ Error::Damaged(_)) => {
                    return self.failed_if_unreadable(id, "").await.ok_or(error);
                }
                stored => stored?.ok_or(Error::NotFound(id))?.value,
            };
            if task.is_final_or_paused() && task.schedule.is_indexed {
                let exists = self.rows.load_meta(&mut task).await?;
                return exists.then_some(task).ok_or(Error::NotFound(id));
            }
            self.until_changed(&mut changed, cancel).await?;
        }
    }

    /// Works like `wait`, and calls `on_change` with the initial status and whenever it has changed. Progress
    /// is polled.
    pub async fn watch(
        &self,
        id: TaskId,
        cancel: &CancellationToken,
        mut on_change: impl FnMut(&TaskStatus) + Send,
    ) -> Result<Task> {
        let mut changed = self.rows.catalog.notifier(Topic::Tasks).subscribe();
        let mut last = None;
        loop {
            changed.mark_seen();
            let status = self.get(id).await?.ok_or(Error::NotFound(id))?;
            if last.as_ref() != Some(&status) {
                on_change(&status);
            }
            if status.task.is_final_or_paused() {
                return Ok(status.task);
            }
            last = Some(status);
            self.until_changed(&mut changed, cancel).await?;
        }
    }

    async fn until_changed(&self, changed: &mut Subscription, cancel: &CancellationToken) -> Result<()> {
        tokio::select! {
            biased;
            () = cancel.cancelled() => Err(Error::Cancelled),
            () = changed.notified() => Ok(()),
            () = tokio::time::sleep(self.poll) => Ok(()),
        }
    }

    /// Cancels the task. Its running subtasks stop, and it ends as `reverted`. A task that is already final
    /// is not affected.
    ///
    /// This command and the other control commands are fenced by the DDL owner's `term`. A former owner that
    /// resumes after a stall has stale state, and must not stop work that its successor has started.
    pub async fn cancel(&self, id: TaskId, reason: TaskError, term: &OwnerTerm) -> Result<()> {
        self.cancel_under(id, reason, Some(term)).await
    }

    pub(crate) async fn cancel_under(
        &self,
        id: TaskId,
        reason: TaskError,
        term: Option<&OwnerTerm>,
    ) -> Result<()> {
        self.update_task(id, term, |task| match task.state {
            TaskState::Cancelling | TaskState::Reverting => Ok(()),
            state if state.is_final() => Ok(()),
            _ => {
                task.state = TaskState::Cancelling;
                task.error = Some(reason.clone());
                task.retry = None;
                Ok(())
            }
        })
        .await
    }

    /// Pauses the task until it is resumed. The task keeps its progress.
    pub async fn pause(&self, id: TaskId, reason: TaskError, term: &OwnerTerm) -> Result<()> {
        self.update_task(id, Some(term), |task| match task.state {
            TaskState::Pausing | TaskState::Paused => Ok(()),
            TaskState::Pending | TaskState::Running | TaskState::Resuming => {
                task.state = TaskState::Pausing;
                task.error = Some(reason.clone());
                task.retry = None;
                Ok(())
            }
            state => Err(Error::InvalidState {
                id,
                state,
                verb: "paused",
            }),
        })
        .await
    }

    pub async fn resume(&self, id: TaskId, term: &OwnerTerm) -> Result<()> {
        self.update_task(id, Some(term), |task| match task.state {
            TaskState::Pending | TaskState::Running | TaskState::Resuming => Ok(()),
            TaskState::Paused => {
                task.state = TaskState::Resuming;
                Ok(())
            }
            state => Err(Error::InvalidState {
                id,
                state,
                verb: "resumed",
            }),
        })
        .await
    }

    /// Sets the maximum number of concurrent subtasks per node. Running subtasks are not stopped.
    pub async fn set_concurrency(&self, id: TaskId, concurrency: u32, term: &OwnerTerm) -> Result<()> {
        self.update_task(id, Some(term), |task| {
            task.concurrency = concurrency;
            Ok(())
        })
        .await
    }

    /// Deletes a final task, as part of the caller's transaction. The DDL owner later deletes the subtasks
    /// that do not fit into one page.
    pub async fn forget(&self, txn: &mut Transaction, task: &Task) -> Result<()> {
        let id = task.id;
        if !task.state.is_final() {
            return Err(Error::InvalidState {
                id,
                state: task.state,
                verb: "deleted",
            });
        }
        purge::begin(&self.rows.store, txn, task).await
    }

    async fn update_task(
        &self,
        id: TaskId,
        term: Option<&OwnerTerm>,
        edit: impl Fn(&mut Task) -> Result<()>,
    ) -> Result<()> {
        for _ in 0..MAX_CHANGE_ATTEMPTS {
            let mut task = self.rows.task(id).await?.ok_or(Error::NotFound(id))?;
            let mut next = task.value.clone();
            edit(&mut next)?;
            if next == task.value {
                return Ok(());
            }
            let change = term.map_or_else(ConditionalWrite::default, |term| {
                ConditionalWrite::guarded(term.guard())
            });
            match self.rows.commit_task(change, &mut task, next).await {
                Ok(()) => {
                    self.wake();
                    return Ok(());
                }
                Err(Error::Conflict) => continue,
                Err(e) => return Err(e),
            }
        }
        Err(Error::Conflict)
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
