//! Drives tasks through their state machine. The scheduler runs on the DDL owner.
//!
//! Each decision depends only on rows in the store. It is a single write, conditional on the owner's term and
//! on the task row being unchanged. Any node can therefore take over between two decisions, and a former
//! owner cannot change anything.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::{ErrorClass, Notifier, RetryPolicy};
use ilmenite_catalog::NodeInfo;
use ilmenite_store::rows::{ConditionalWrite, StoredMetadataRow, encode};
use ilmenite_store::{Durability, Precondition};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::kind::{PlanInput, TaskKind};
use crate::metrics;
use crate::retry::next_retry;
use crate::rows::{TaskRows, subtask_key};
use crate::{RetryStatus, Subtask, SubtaskState, Task, TaskError, TaskId, TaskState};

/// The timeout for `gather` and `clean_up`, which access external storage. A timeout counts as a transient
/// error.
const CALL_TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum total size of a step's subtask rows, which are written in one transaction. It is half the
/// transaction size limit, because the rows grow while the subtasks run, and stopping the task rewrites them
/// all in one transaction.
const MAX_PLAN_BYTES: usize = 48 << 20;

pub(crate) struct Scheduler {
    pub rows: TaskRows,
    pub kinds: Arc<BTreeMap<&'static str, Arc<dyn TaskKind>>>,
    pub retry: RetryPolicy,
    pub changed: Notifier,
    pub poll: Duration,
    /// The tasks for which the scheduler is deciding the next state transition, at most one decision per
    /// task. The value records whether any task or subtask row has changed since that decision began.
    busy: Mutex<HashMap<TaskId, bool>>,
    /// A signal to run the scheduler again, because rows changed while it was deciding a task's next state
    /// transition and the decision may have missed that change.
    missed: Notify,
}

impl Scheduler {
    pub(crate) fn new(
        rows: TaskRows,
        kinds: Arc<BTreeMap<&'static str, Arc<dyn TaskKind>>>,
        retry: RetryPolicy,
        changed: Notifier,
        poll: Duration,
    ) -> Self {
        Scheduler {
            rows,
            kinds,
            retry,
            changed,
            poll,
            busy: Mutex::default(),
            missed: Notify::new(),
        }
    }

    /// Runs until `stop` fires. A round runs after every change, and at least once per `poll` interval as a
    /// fallback.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut changed = self.changed.subscribe();
        let mut owner = self.rows.catalog.owner_changed();
        let mut is_news = true;
        loop {
            if is_news {
                changed.mark_seen();
            }
            let mut sleep = self.poll;
            if self.rows.catalog.owner_term().is_some() {
                match self.round(is_news, &stop).await {
                    Ok(wait) => sleep = sleep.min(wait),
                    Err(e) => tracing::warn!(error = %e, "task scheduler could not read its tasks"),
                }
            }
            is_news = tokio::select! {
                biased;
                _ = stop.cancelled() => return,
                _ = changed.notified() => true,
                _ = owner.notified() => true,
                // Rerunning a task's scheduling decision after a missed change must not count as a new change
                // for other tasks. Otherwise two tasks could keep triggering each other's decisions forever.
                _ = self.missed.notified() => false,
                _ = tokio::time::sleep(sleep) => true,
            };
        }
    }

    /// Starts deciding the next state transition of each task that may need one. Returns how long the
    /// scheduler may sleep before the next round.
    async fn round(self: &Arc<Self>, is_news: bool, stop: &CancellationToken) -> Result<Duration> {
        let mut wait = self.poll;
        let tasks = self.rows.tasks().await?;
        let now_ms = match tasks.iter().any(|task| task.value.retry.is_some()) {
            true => self.rows.now_ms().await?,
            false => 0,
        };
        for task in tasks {
            if task.value.state.is_final() || task.value.state == TaskState::Paused {
                continue;
            }
            // Skip a task whose retry is not due yet. Cancelling and pausing do not wait for the retry.
            if let (Some(retry), TaskState::Running | TaskState::Reverting) =
                (&task.value.retry, task.value.state)
                && retry.next_try_ms > now_ms
            {
                wait = wait.min(Duration::from_millis(retry.next_try_ms - now_ms));
                continue;
            }
            let id = task.value.id;
            match self.busy.lock().entry(id) {
                Entry::Occupied(mut has_missed) => {
                    *has_missed.get_mut() |= is_news;
                    continue;
                }
                Entry::Vacant(free) => free.insert(false),
            };
            let this = self.clone();
            let stop = stop.clone();
            tokio::spawn(async move {
                let result = tokio::select! {
                    biased;
                    _ = stop.cancelled() => Ok(false),
                    result = this.advance(task) => result,
                };
                if this.busy.lock().remove(&id) == Some(true) {
                    this.missed.notify_one();
                }
                match result {
                    Ok(false) => {}
                    // The scheduler changed the task's rows, so wake all nodes.
                    Ok(true) => this.rows.notify(),
                    // A concurrent write changed the task, so the scheduler must reread it and decide its
                    // next state again.
                    Err(Error::Lost) => this.wake(),
                    // The new DDL owner continues the task.
                    Err(Error::NotOwner) => {}
                    Err(e) => {
                        tracing::warn!(task = id, error = %e, "task scheduler failed to update a task's state")
                    }
                }
            });
        }
        Ok(wait)
    }

    fn wake(&self) {
        self.changed.notify();
    }

    fn guard(&self) -> Result<Precondition> {
        self.rows
            .catalog
            .owner_term()
            .map(|term| term.guard())
            .ok_or(Error::NotOwner)
    }

    /// Decides and writes the next state transition of `task`. Returns whether it wrote anything.
    async fn advance(&self, task: StoredMetadataRow<Task>) -> Result<bool> {
        let subtasks = self.rows.subtasks(&task.value).await?;
        fail::fail_point!("task::decide::before");
        let nodes = self.rows.live_nodes().await?;
        let live: HashSet<String> = nodes.iter().map(|n| n.id.clone()).collect();
        match task.value.state {
            TaskState::Pending | TaskState::Running if self.has_lost_its_node(&task.value, &nodes) => {
                let gone = TaskError::new(
                    ErrorClass::Permanent,
                    "the node that holds the task's local files has left the cluster",
                );
                self.fail_planning(&task, gone).await
            }
            TaskState::Pending => self.plan(&task, &subtasks, 0, &nodes).await,
            TaskState::Running => self.advance_running(&task, &subtasks, &live, &nodes).await,
            TaskState::Resuming => {
                let mut next = task.value.clone();
                next.state = TaskState::Running;
                next.error = None;
                next.retry = None;
                self.move_subtasks(&task, next, &subtasks, |s| match s.state {
                    SubtaskState::Paused | SubtaskState::Failed => Some(SubtaskState::Pending),
                    _ => None,
                })
                .await
            }
            TaskState::Pausing => {
                let stopped = all_stopped(&subtasks, &live);
                let mut next = task.value.clone();
                next.state = if stopped {
                    TaskState::Paused
                } else {
                    TaskState::Pausing
                };
                self.move_subtasks(&task, next, &subtasks, |s| match s.state {
                    SubtaskState::Pending => Some(SubtaskState::Paused),
                    SubtaskState::Running if is_dead(s, &live) => Some(SubtaskState::Paused),
                    _ => None,
                })
                .await
            }
            TaskState::Cancelling => {
                let mut next = task.value.clone();
                next.state = TaskState::Reverting;
                next.retry = None;
                next.error
                    .get_or_insert_with(|| TaskError::new(ErrorClass::Cancelled, "cancelled"));
                self.move_subtasks(&task, next, &subtasks, |_| None).await
            }
            TaskState::Reverting => self.advance_reverting(&task, &subtasks, &live).await,
            TaskState::Succeed | TaskState::Reverted | TaskState::Failed | TaskState::Paused => Ok(false),
        }
    }

    fn has_lost_its_node(&self, task: &Task, nodes: &[NodeInfo]) -> bool {
        let is_gone = |at: &String| !nodes.iter().any(|node| node.local_id == *at);
        let kind = self.kinds.get(task.kind.as_str());
        task.only_at.as_ref().is_some_and(is_gone) && kind.is_some_and(|kind| kind.ends_with_its_node())
    }

    async fn advance_running(
        &self,
        task: &StoredMetadataRow<Task>,
        subtasks: &[StoredMetadataRow<Subtask>],
        live: &HashSet<String>,
        nodes: &[NodeInfo],
    ) -> Result<bool> {
        let Some(step) = task.value.step else {
            return self.plan(task, subtasks, 0, nodes).await;
        };
        let current: Vec<&Subtask> = subtasks
            .iter()
            .map(|s| &s.value)
            .filter(|s| s.step == step)
            .collect();
        let failed: Vec<&TaskError> = current
            .iter()
            .filter(|s| s.state == SubtaskState::Failed)
            .filter_map(|s| s.error.as_ref())
            .collect();
        if let Some(first) = failed.first() {
            // Pause if an operator can fix every failure, such as an exhausted resource. Any other failure
            // makes the task revert.
            let decisive = failed.iter().find(|e| !task.value.pauses_for(e));
            let mut next = task.value.clone();
            next.state = if decisive.is_some() {
                TaskState::Reverting
            } else {
                TaskState::Pausing
            };
            next.error = Some((*decisive.unwrap_or(first)).clone());
            next.retry = None;
            return self.move_subtasks(task, next, subtasks, |_| None).await;
        }
        let succeeded = current
            .iter()
            .filter(|s| s.state == SubtaskState::Succeed)
            .count();
        if succeeded == task.value.subtasks as usize {
            return self.plan(task, subtasks, step + 1, nodes).await;
        }
        if current.iter().any(|s| is_dead(s, live)) {
            let next = task.value.clone();
            return self
                .move_subtasks(task, next, subtasks, |s| {
                    is_dead(s, live).then_some(SubtaskState::Pending)
                })
                .await;
        }
        Ok(false)
    }

    async fn advance_reverting(
        &self,
        task: &StoredMetadataRow<Task>,
        subtasks: &[StoredMetadataRow<Subtask>],
        live: &HashSet<String>,
    ) -> Result<bool> {
        if !all_stopped(subtasks, live) || subtasks.iter().any(|s| s.value.state == SubtaskState::Pending) {
            return self
                .move_subtasks(task, task.value.clone(), subtasks, |s| match s.state {
                    SubtaskState::Pending | SubtaskState::Paused => Some(SubtaskState::Canceled),
                    SubtaskState::Running if is_dead(s, live) => Some(SubtaskState::Canceled),
                    _ => None,
                })
                .await;
        }
        self.finish(task, TaskState::Reverted).await
    }

    /// Plans steps starting at `step`, skips the empty ones, and stores the first non-empty plan. Finishes
    /// the task if no step is left.
    async fn plan(
        &self,
        task: &StoredMetadataRow<Task>,
        subtasks: &[StoredMetadataRow<Subtask>],
        step: usize,
        nodes: &[NodeInfo],
    ) -> Result<bool> {
        let Some(kind) = self.kinds.get(task.value.kind.as_str()) else {
            let error = TaskError::from(Error::UnknownKind(task.value.kind.clone()));
            return self.fail_planning(task, error).await;
        };
        let takes_part = |n: &&NodeInfo| task.value.takes(&n.service_scope, &n.local_id);
        let slots: u32 = nodes.iter().filter(takes_part).map(|n| n.slots).sum();
        let mut earlier = vec![Vec::new(); kind.steps().len()];
        for subtask in self.rows.with_outputs(subtasks).await? {
            if let Some(of_step) = earlier.get_mut(subtask.step) {
                of_step.push(subtask);
            }
        }
        for step in step..kind.steps().len() {
            let facts = match tokio::time::timeout(CALL_TIMEOUT, kind.gather(&task.value, step)).await {
                Ok(Ok(facts)) => facts,
                Ok(Err(error)) => return self.fail_planning(task, error).await,
                Err(_) => {
                    return self
                        .fail_planning(task, timed_out("reading the input for planning"))
                        .await;
                }
            };
            let input = PlanInput {
                task: &task.value,
                step,
                earlier: &earlier[..step],
                facts,
                slots: slots.max(1),
            };
            let plan = match kind.plan(&input) {
                Ok(plan) => plan,
                Err(error) => return self.fail_planning(task, error).await,
            };
            tracing::info!(
                task = task.value.id,
                key = task.value.key,
                step = kind.steps()[step],
                subtasks = plan.subtasks.len(),
                reason = plan.reason,
                "step planned"
            );
            if !plan.subtasks.is_empty() {
                return match self.write_plan(task, step, plan.subtasks).await {
                    // The plan cannot be stored, for example because it is too large. Planning again would
                    // produce the same plan, so treat this as a planning failure.
                    Err(e) if e.is_lasting() => self.fail_planning(task, e.into()).await,
                    written => written,
                };
            }
        }
        self.finish(task, TaskState::Succeed).await
    }

    async fn write_plan(
        &self,
        task: &StoredMetadataRow<Task>,
        step: usize,
        metas: Vec<serde_json::Value>,
    ) -> Result<bool> {
        let mut next = task.value.clone();
        next.state = TaskState::Running;
        next.step = Some(step);
        next.subtasks = metas.len() as u32;
        next.retry = None;
        next.start_time_ms.get_or_insert(self.rows.now_ms().await?);
        let mut change = ConditionalWrite::guarded(self.guard()?);
        let (subtasks, mut bytes) = (metas.len(), 0);
        for (ordinal, meta) in metas.into_iter().enumerate() {
            let ordinal = ordinal as u32;
            let row = encode(&Subtask::pending(task.value.id, step, ordinal, meta))?;
            bytes += row.len();
            change.put(subtask_key(task.value.id, step, ordinal), row);
        }
        if bytes > MAX_PLAN_BYTES {
            return Err(Error::PlanTooLarge { subtasks, bytes });
        }
        change.replace(task, &next)?;
        self.rows.commit(change, Durability::Sync).await?;
        Ok(true)
    }

    /// Handles a planning failure. Schedules a retry if the policy allows one, and otherwise pauses or
    /// reverts the task.
    async fn fail_planning(&self, task: &StoredMetadataRow<Task>, error: TaskError) -> Result<bool> {
        let mut next = task.value.clone();
        let now_ms = self.rows.now_ms().await?;
        tracing::warn!(task = task.value.id, key = task.value.key, %error, "planning failed");
        metrics::PLAN_FAILURES
            .with_label_values(&[error.class.as_str()])
            .inc();
        match next_retry(&self.retry, task.value.retry.as_ref(), &error, now_ms) {
            Some(retry) => {
                next.state = TaskState::Running;
                next.retry = Some(retry);
            }
            None => {
                next.state = match next.pauses_for(&error) {
                    true => TaskState::Pausing,
                    false => TaskState::Reverting,
                };
                next.retry = None;
                next.error = Some(error);
            }
        }
        self.move_subtasks(task, next, &[], |_| None).await
    }

    /// Runs the task's cleanup and then marks the task final, so that no leftovers remain when callers see it
    /// end.
    async fn finish(&self, task: &StoredMetadataRow<Task>, state: TaskState) -> Result<bool> {
        let mut next = task.value.clone();
        if let Some(kind) = self.kinds.get(task.value.kind.as_str()) {
            let result = match tokio::time::timeout(CALL_TIMEOUT, kind.clean_up(&task.value)).await {
                Ok(result) => result,
                Err(_) => Err(timed_out("cleaning up")),
            };
            if let Err(mut error) = result {
                tracing::warn!(task = task.value.id, key = task.value.key, %error, "clean-up failed");
                // Retry cleanup after any error. The retry policy still limits the attempts.
                error.class = ErrorClass::Transient;
                let now_ms = self.rows.now_ms().await?;
                let retry: Option<RetryStatus> =
                    next_retry(&self.retry, task.value.retry.as_ref(), &error, now_ms);
                if retry.is_some() {
                    next.retry = retry;
                    return self.move_subtasks(task, next, &[], |_| None).await;
                }
                tracing::error!(task = task.value.id, %error, "task cleanup abandoned after repeated failures; the periodic background cleanup will \
                     remove the task's leftover data");
            }
        }
        next.state = state;
        next.retry = None;
        next.end_time_ms = Some(self.rows.now_ms().await?);
        metrics::TASKS_ENDED.with_label_values(&[state.as_str()]).inc();
        self.move_subtasks(task, next, &[], |_| None).await
    }

    /// Stores `next` as the task's row, and updates every subtask for which `to` returns a new state. Returns
    /// `false` if nothing changed.
    async fn move_subtasks(
        &self,
        task: &StoredMetadataRow<Task>,
        next: Task,
        subtasks: &[StoredMetadataRow<Subtask>],
        to: impl Fn(&Subtask) -> Option<SubtaskState>,
    ) -> Result<bool> {
        let mut change = ConditionalWrite::guarded(self.guard()?);
        let mut any = next != task.value;
        for subtask in subtasks {
            if let Some(state) = to(&subtask.value) {
                let mut moved = subtask.value.clone();
                moved.state = state;
                moved.node = None;
                if state == SubtaskState::Pending {
                    moved.error = None;
                    moved.retry = None;
                }
                change.replace(subtask, &moved)?;
                any = true;
            }
        }
        if !any {
            return Ok(false);
        }
        change.replace(task, &next)?;
        self.rows.commit(change, Durability::Sync).await?;
        Ok(true)
    }
}

fn timed_out(what: &str) -> TaskError {
    TaskError::new(
        ErrorClass::Transient,
        format!("{what} took longer than {} s", CALL_TIMEOUT.as_secs()),
    )
}

fn is_dead(subtask: &Subtask, live: &HashSet<String>) -> bool {
    subtask.state == SubtaskState::Running && !subtask.node.as_ref().is_some_and(|n| live.contains(n))
}

/// Returns whether none of `subtasks` is running on a live node.
fn all_stopped(subtasks: &[StoredMetadataRow<Subtask>], live: &HashSet<String>) -> bool {
    !subtasks
        .iter()
        .any(|s| s.value.state == SubtaskState::Running && !is_dead(&s.value, live))
}
