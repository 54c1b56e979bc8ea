//! The task framework's public API. Callers submit a task inside their own transaction, and can then watch,
//! cancel, pause, resume and delete it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::{Notifier, RetryPolicy};
use ilmenite_catalog::{Catalog, OwnerTerm, Topic};
use ilmenite_store::rows::{ConditionalWrite, StoredMetadataRow, encode};
use ilmenite_store::{Check, Durability, StoreRef, Transaction};
use tokio_util::sync::CancellationToken;

use crate::Bottleneck;
use crate::error::{Error, Result};
use crate::executor::{Executor, SubtaskPlacement};
use crate::kind::TaskKind;
use crate::retry::DEFAULT_RETRY;
use crate::rows::{ID_KEY, TaskRows, decode_id, key_key, output_key, subtask_key, task_key};
use crate::scheduler::Scheduler;
use crate::{Progress, RetryStatus, Subtask, SubtaskState, Task, TaskError, TaskId, TaskState};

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
    pub place: SubtaskPlacement,
}

impl TasksConfig {
    pub fn new(store: StoreRef, catalog: Arc<Catalog>, slots: u32) -> Self {
        TasksConfig {
            store,
            catalog,
            slots,
            retry: DEFAULT_RETRY,
            poll: Duration::from_secs(1),
            place: SubtaskPlacement::default(),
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
    /// See `Task::only_at`.
    pub only_at: Option<String>,
    /// See `Task::manual_recovery`.
    pub manual_recovery: bool,
}

/// The aggregated progress of one step of a task.
#[derive(Debug, Clone, PartialEq)]
pub struct StepProgress {
    pub name: &'static str,
    pub subtasks: u32,
    pub succeeded: u32,
    pub running: u32,
    /// The completed work, in units of subtasks. A running subtask counts as the fraction of its expected
    /// rows that it has processed, if that is known.
    pub done: f64,
    /// The writing that this step's subtasks have done themselves instead of leaving it to later steps, in
    /// units of subtasks. See `Progress::rows_written`.
    pub written: f64,
    /// The start time of the step's first subtask.
    pub start_time_ms: Option<u64>,
    pub progress: Progress,
}

/// A task together with its progress, for display.
#[derive(Debug, Clone, PartialEq)]
pub struct TaskStatus {
    pub task: Task,
    /// All steps in order, including skipped steps and those not planned yet.
    pub steps: Vec<StepProgress>,
    /// The retry state of the task's operation that has been retried most often and is still failing. The
    /// operation may be planning, a whole subtask, or a request inside a subtask.
    pub retry: Option<RetryStatus>,
    /// The most common bottleneck among the running subtasks.
    pub bottleneck: Option<Bottleneck>,
}

impl TaskStatus {
    /// Returns the name of the current step.
    pub fn step_name(&self) -> Option<&'static str> {
        self.task
            .step
            .and_then(|step| self.steps.get(step))
            .map(|s| s.name)
    }
}

/// One node's instance of the task framework.
pub struct Tasks {
    rows: TaskRows,
    kinds: Arc<BTreeMap<&'static str, Arc<dyn TaskKind>>>,
    changed: Notifier,
    poll: Duration,
    executor: Arc<Executor>,
    stop: CancellationToken,
}

impl Tasks {
    pub fn start(config: TasksConfig, kinds: Vec<Arc<dyn TaskKind>>) -> Arc<Tasks> {
        let rows = TaskRows::new(config.store, config.catalog);
        let kinds: Arc<BTreeMap<_, _>> = Arc::new(kinds.into_iter().map(|k| (k.name(), k)).collect());
        let changed = rows.catalog.notifier(Topic::Tasks);
        let stop = CancellationToken::new();
        let scheduler = Scheduler::new(
            rows.clone(),
            kinds.clone(),
            config.retry,
            changed.clone(),
            config.poll,
        );
        let slots = config.slots.max(1);
        let executor = Arc::new(Executor::new(
            rows.clone(),
            kinds.clone(),
            config.retry,
            changed.clone(),
            config.poll,
            slots,
            config.place,
        ));
        tokio::spawn(Arc::new(scheduler).run(stop.clone()));
        tokio::spawn(executor.clone().run(stop.clone()));
        Arc::new(Tasks {
            rows,
            kinds,
            changed,
            poll: config.poll,
            executor,
            stop,
        })
    }

    /// Stops claiming subtasks and asks the running ones to stop, which returns them to the queue. Waits at
    /// most `timeout` for them.
    pub async fn shutdown(&self, timeout: Duration) {
        self.stop.cancel();
        let deadline = tokio::time::Instant::now() + timeout;
        while self.executor.running() > 0 && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Submits a task as part of the caller's transaction. Call `wake` after the commit. Submission is
    /// idempotent: if a task with the same key exists, finished or not, its id is returned.
    pub async fn put(&self, txn: &mut Transaction, spec: TaskSpec) -> Result<TaskId> {
        if !self.kinds.contains_key(spec.kind.as_str()) {
            return Err(Error::UnknownKind(spec.kind));
        }
        let key = key_key(&spec.key);
        if let Some(raw) = txn.get(&key).await? {
            return decode_id(&raw);
        }
        let last = txn.get(ID_KEY).await?.map_or(Ok(0), |raw| decode_id(&raw))?;
        let id = last + 1;
        let task = Task {
            id,
            key: spec.key,
            kind: spec.kind,
            state: TaskState::Pending,
            step: None,
            subtasks: 0,
            meta: spec.meta,
            concurrency: spec.concurrency,
            service_scope: spec.service_scope,
            only_at: spec.only_at,
            manual_recovery: spec.manual_recovery,
            error: None,
            retry: None,
            create_time_ms: self.rows.now_ms().await?,
            start_time_ms: None,
            end_time_ms: None,
        };
        let id_bytes = id.to_be_bytes().to_vec();
        txn.put(ID_KEY.to_vec(), id_bytes.clone(), Check::Unchanged)?;
        txn.put(key, id_bytes, Check::Unchanged)?;
        txn.put(task_key(id), encode(&task)?, Check::Unchanged)?;
        Ok(id)
    }

    /// Makes the scheduler, executors and watchers on every node reread the task rows immediately.
    pub fn wake(&self) {
        self.rows.notify();
    }

    pub async fn get(&self, id: TaskId) -> Result<Option<TaskStatus>> {
        let Some(task) = self.rows.task(id).await? else {
            return Ok(None);
        };
        let subtasks = self.rows.subtasks(&task.value).await?;
        Ok(Some(self.status(task.value, &subtasks)))
    }

    pub async fn get_by_key(&self, key: &str) -> Result<Option<TaskStatus>> {
        match self.rows.task_id(key).await? {
            Some(id) => self.get(id).await,
            None => Ok(None),
        }
    }

    /// Returns all stored tasks.
    pub async fn list(&self) -> Result<Vec<Task>> {
        Ok(self.rows.tasks().await?.into_iter().map(|t| t.value).collect())
    }

    pub async fn subtasks(&self, id: TaskId) -> Result<Vec<Subtask>> {
        self.rows.with_outputs(&self.rows.subtasks_of(id).await?).await
    }

    /// Returns the name of step number `step` of the task kind `kind`.
    pub fn step_name(&self, kind: &str, step: usize) -> Option<&'static str> {
        self.kinds.get(kind).and_then(|k| k.steps().get(step)).copied()
    }

    /// Waits until the task is final or paused, and returns it. Calls `on_change` with the initial status and
    /// after every change.
    pub async fn watch(
        &self,
        id: TaskId,
        cancel: &CancellationToken,
        mut on_change: impl FnMut(&TaskStatus) + Send,
    ) -> Result<Task> {
        let mut changed = self.changed.subscribe();
        let mut last = None;
        loop {
            changed.mark_seen();
            let status = self.get(id).await?.ok_or(Error::NotFound(id))?;
            if last.as_ref() != Some(&status) {
                on_change(&status);
            }
            if status.task.state.is_final() || status.task.state == TaskState::Paused {
                return Ok(status.task);
            }
            last = Some(status);
            tokio::select! {
                biased;
                _ = cancel.cancelled() => return Err(Error::Cancelled),
                _ = changed.notified() => {}
                _ = tokio::time::sleep(self.poll) => {}
            }
        }
    }

    /// Cancels the task. Its running subtasks stop, and it ends as `reverted`. A task that is already final
    /// is not affected.
    ///
    /// This command and the other control commands are fenced by the DDL owner's `term`. A former owner that
    /// resumes after a stall has stale state, and must not stop work that its successor has started.
    pub async fn cancel(&self, id: TaskId, why: TaskError, term: &OwnerTerm) -> Result<()> {
        self.change(id, term, |task| match task.state {
            TaskState::Cancelling | TaskState::Reverting => Ok(()),
            state if state.is_final() => Ok(()),
            _ => {
                task.state = TaskState::Cancelling;
                task.error = Some(why.clone());
                task.retry = None;
                Ok(())
            }
        })
        .await
    }

    /// Pauses the task until it is resumed. The task keeps its progress.
    pub async fn pause(&self, id: TaskId, why: TaskError, term: &OwnerTerm) -> Result<()> {
        self.change(id, term, |task| match task.state {
            TaskState::Pausing | TaskState::Paused => Ok(()),
            TaskState::Pending | TaskState::Running | TaskState::Resuming => {
                task.state = TaskState::Pausing;
                task.error = Some(why.clone());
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
        self.change(id, term, |task| match task.state {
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
        self.change(id, term, |task| {
            task.concurrency = concurrency;
            Ok(())
        })
        .await
    }

    /// Deletes all rows of a final task, as part of the caller's transaction.
    pub async fn forget(&self, txn: &mut Transaction, task: &Task) -> Result<()> {
        let id = task.id;
        if !task.state.is_final() {
            return Err(Error::InvalidState {
                id,
                state: task.state,
                verb: "deleted",
            });
        }
        for subtask in self.rows.subtasks(task).await? {
            txn.delete(
                subtask_key(id, subtask.value.step, subtask.value.ordinal),
                Check::None,
            )?;
            if subtask.value.state == SubtaskState::Succeed {
                txn.delete(output_key(&subtask.value), Check::None)?;
            }
        }
        txn.delete(task_key(id), Check::None)?;
        txn.delete(key_key(&task.key), Check::None)?;
        Ok(())
    }

    async fn change(
        &self,
        id: TaskId,
        term: &OwnerTerm,
        edit: impl Fn(&mut Task) -> Result<()>,
    ) -> Result<()> {
        for _ in 0..MAX_CHANGE_ATTEMPTS {
            let task = self.rows.task(id).await?.ok_or(Error::NotFound(id))?;
            let mut next = task.value.clone();
            edit(&mut next)?;
            if next == task.value {
                return Ok(());
            }
            let mut change = ConditionalWrite::guarded(term.guard());
            change.replace(&task, &next)?;
            match self.rows.commit(change, Durability::Sync).await {
                Ok(()) => {
                    self.wake();
                    return Ok(());
                }
                Err(Error::Lost) => continue,
                Err(e) => return Err(e),
            }
        }
        Err(Error::Lost)
    }

    fn status(&self, task: Task, subtasks: &[StoredMetadataRow<Subtask>]) -> TaskStatus {
        let names = self.kinds.get(task.kind.as_str()).map_or(&[][..], |k| k.steps());
        let mut steps: Vec<StepProgress> = names
            .iter()
            .map(|name| StepProgress {
                name,
                subtasks: 0,
                succeeded: 0,
                running: 0,
                done: 0.0,
                written: 0.0,
                start_time_ms: None,
                progress: Progress::default(),
            })
            .collect();
        let mut retry = task.retry.clone();
        for subtask in subtasks.iter().map(|s| &s.value) {
            if let Some(step) = steps.get_mut(subtask.step) {
                step.subtasks += 1;
                step.succeeded += (subtask.state == SubtaskState::Succeed) as u32;
                step.running += (subtask.state == SubtaskState::Running) as u32;
                step.done += done(subtask);
                step.written += written(&subtask.progress);
                step.start_time_ms = step.start_time_ms.into_iter().chain(subtask.start_time_ms).min();
                step.progress += subtask.progress;
            }
            for candidate in [&subtask.retry, &subtask.retrying].into_iter().flatten() {
                if retry.as_ref().is_none_or(|r| candidate.attempts > r.attempts) {
                    retry = Some(candidate.clone());
                }
            }
        }
        let running = subtasks.iter().filter(|s| s.value.state == SubtaskState::Running);
        let bottlenecks: Vec<_> = running.filter_map(|s| s.value.bottleneck).collect();
        TaskStatus {
            task,
            steps,
            retry,
            bottleneck: Bottleneck::most_of(&bottlenecks),
        }
    }
}

/// Returns the completed fraction of a subtask, from 0 to 1.
fn done(subtask: &Subtask) -> f64 {
    let of = &subtask.progress;
    match (subtask.state, of.rows_expected) {
        (SubtaskState::Succeed, _) => 1.0,
        // A subtask starts writing only after it has read all its rows.
        _ if of.rows_written > 0 => 1.0,
        (_, 0) => 0.0,
        (_, expected) => (of.rows as f64 / expected as f64).min(1.0),
    }
}

/// Returns the completed fraction of a subtask's writes, from 0 to 1. The expected number of writes is scaled
/// to the number of rows actually read.
fn written(of: &Progress) -> f64 {
    let due = of.writes_expected as f64 * of.rows as f64 / of.rows_expected.max(1) as f64;
    match due > 0.0 {
        true => (of.rows_written as f64 / due).min(1.0),
        false => 0.0,
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
