//! Runs subtasks on every node. The executor claims subtasks for its free slots, runs them and records their
//! results.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use ilmenite_base::background::BackgroundRuntime;
use ilmenite_base::{ErrorClass, Notifier, RetryPolicy};
use ilmenite_store::Durability;
use ilmenite_store::rows::{ConditionalWrite, StoredMetadataRow};
use parking_lot::Mutex;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::handle::{ReportSink, ReportedStatus, SubtaskHandle};
use crate::kind::{SubtaskContext, TaskKind};
use crate::metrics;
use crate::retry::next_retry;
use crate::rows::TaskRows;
use crate::{Subtask, SubtaskState, Task, TaskError, TaskId, TaskState};

/// The bounds of the heartbeat interval, at which a running subtask's progress is written. The interval is a
/// tenth of the subtask's age, so that short subtasks also show progress.
const MIN_HEARTBEAT: Duration = Duration::from_millis(100);
const MAX_HEARTBEAT: Duration = Duration::from_secs(1);
/// The retry policy for recording a subtask's result. If all attempts fail, the row stays `running` on this
/// node, and the next round claims the subtask again.
const FINISH: RetryPolicy = RetryPolicy {
    max_attempts: 10,
    max_elapsed: Duration::from_secs(600),
    base_delay: Duration::from_millis(100),
    max_delay: Duration::from_secs(60),
};

type SubtaskId = (TaskId, usize, u32);

/// The threads on which subtasks run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SubtaskPlacement {
    /// Each subtask runs on a dedicated thread, at a lower priority than statements.
    #[default]
    Background,
    /// Subtasks run as ordinary async tasks. This is for simulations, which are single-threaded.
    Runtime,
}

/// The reason why a running subtask was asked to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum SubtaskStopReason {
    No = 0,
    Pause = 1,
    Revert = 2,
    /// This node no longer owns the subtask or has lost its lease, and must not write the subtask's row.
    Lost = 3,
    Shutdown = 4,
}

struct RunningSubtask {
    claim: Arc<Claim>,
    stop: AtomicU8,
    cancel: CancellationToken,
}

impl RunningSubtask {
    /// Asks the subtask to stop. If it is asked several times, the first reason is kept, except that `Lost`
    /// (this node no longer owns the subtask) overrides any other.
    fn stop(&self, why: SubtaskStopReason) {
        if why == SubtaskStopReason::Lost {
            self.stop.store(why as u8, Ordering::Release);
        } else {
            let _ = self.stop.compare_exchange(
                SubtaskStopReason::No as u8,
                why as u8,
                Ordering::AcqRel,
                Ordering::Acquire,
            );
        }
        self.cancel.cancel();
    }

    fn stopped(&self) -> SubtaskStopReason {
        match self.stop.load(Ordering::Acquire) {
            0 => SubtaskStopReason::No,
            1 => SubtaskStopReason::Pause,
            2 => SubtaskStopReason::Revert,
            3 => SubtaskStopReason::Lost,
            _ => SubtaskStopReason::Shutdown,
        }
    }
}

/// This node's claim on a subtask, with the row as this node last wrote it. No other node writes the row
/// while the claim holds.
struct Claim {
    rows: TaskRows,
    row: tokio::sync::Mutex<StoredMetadataRow<Subtask>>,
}

impl Claim {
    async fn write(&self, durability: Durability, edit: impl Fn(&mut Subtask)) -> Result<()> {
        let mut row = self.row.lock().await;
        loop {
            let mut next = row.value.clone();
            edit(&mut next);
            if next == row.value {
                return Ok(());
            }
            let mut change = ConditionalWrite::default();
            if let Some(output) = next.output.take() {
                change.put(
                    crate::rows::output_key(&next),
                    ilmenite_store::rows::encode(&output)?,
                );
            }
            let raw = change.replace(&row, &next)?;
            match self.rows.commit(change, durability).await {
                Ok(()) => {
                    row.raw = raw;
                    row.value = next;
                    return Ok(());
                }
                // An earlier write of the subtask's row by this node may have committed even though it
                // reported an error. If this node still owns the subtask, retry with the current row. The
                // loop terminates because each iteration needs a changed row, and no other node changes the
                // row while this node owns the subtask.
                Err(Error::Lost) => match self.rows.subtask(&row.key).await? {
                    Some(now) if now.raw != row.raw && now.value.is_claim_of(&row.value) => *row = now,
                    _ => return Err(Error::Lost),
                },
                Err(e) => return Err(e),
            }
        }
    }
}

#[async_trait]
impl ReportSink for Claim {
    async fn checkpoint(&self, checkpoint: Value) -> std::result::Result<(), TaskError> {
        let write = self.write(Durability::Sync, |s| {
            s.checkpoint = Some(checkpoint.clone());
            // The subtask made progress, so earlier failures no longer count towards its retry limit.
            s.retry = None;
        });
        Ok(write.await?)
    }
}

pub(crate) struct Executor {
    pub rows: TaskRows,
    pub kinds: Arc<BTreeMap<&'static str, Arc<dyn TaskKind>>>,
    pub retry: RetryPolicy,
    pub changed: Notifier,
    pub poll: Duration,
    pub slots: u32,
    /// The low-priority runtime for subtasks, or `None` to run them on the current runtime.
    background: Option<BackgroundRuntime>,
    running: Mutex<BTreeMap<SubtaskId, Arc<RunningSubtask>>>,
}

impl Executor {
    pub(crate) fn new(
        rows: TaskRows,
        kinds: Arc<BTreeMap<&'static str, Arc<dyn TaskKind>>>,
        retry: RetryPolicy,
        changed: Notifier,
        poll: Duration,
        slots: u32,
        place: SubtaskPlacement,
    ) -> Self {
        let background = match place {
            SubtaskPlacement::Runtime => None,
            SubtaskPlacement::Background => BackgroundRuntime::new("subtask", slots as usize)
                .inspect_err(
                    |error| tracing::warn!(%error, "cannot start background threads for subtasks; subtasks will share threads with \
                         statements"),
                )
                .ok(),
        };
        Executor {
            rows,
            kinds,
            retry,
            changed,
            poll,
            slots,
            background,
            running: Mutex::default(),
        }
    }

    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_seen();
            let sleep = match self.round().await {
                Ok(wait) => wait,
                Err(e) => {
                    tracing::warn!(error = %e, "task executor could not read its tasks");
                    self.poll
                }
            };
            tokio::select! {
                biased;
                _ = stop.cancelled() => break,
                _ = changed.notified() => {}
                _ = tokio::time::sleep(sleep) => {}
            }
        }
        for running in self.running.lock().values() {
            running.stop(SubtaskStopReason::Shutdown);
        }
    }

    pub(crate) fn running(&self) -> usize {
        self.running.lock().len()
    }

    fn wake(&self) {
        self.changed.notify();
    }

    /// Stops subtasks that should no longer run, and claims runnable ones. Returns how long the executor may
    /// sleep before the next round.
    async fn round(self: &Arc<Self>) -> Result<Duration> {
        if !self.rows.catalog.is_live() {
            for running in self.running.lock().values() {
                running.stop(SubtaskStopReason::Lost);
            }
            return Ok(self.poll);
        }
        let tasks = self.rows.tasks().await?;
        self.stop_unwanted(&tasks);
        for task in &tasks {
            self.settle_orphans(task).await?;
        }
        let mut wait = self.poll;
        let mut eligible: Vec<&StoredMetadataRow<Task>> =
            tasks.iter().filter(|t| self.takes_part(&t.value)).collect();
        // Within each priority, prefer the task with the fewest subtasks running here, so that a large task
        // does not starve a small one that arrived later.
        eligible.sort_by_key(|t| (self.gives_way(&t.value), self.running_of(t.value.id), t.value.id));
        // Low-priority tasks leave one execution slot free while a normal-priority task exists, even if that
        // task has no subtask ready to run. Otherwise every step of the normal task would have to wait for a
        // slot.
        let left = u32::from(eligible.iter().any(|t| !self.gives_way(&t.value)));
        for task in eligible {
            let slots = match self.gives_way(&task.value) {
                true => self.slots.saturating_sub(left),
                false => self.slots,
            };
            wait = wait.min(self.claim_from(task, slots).await?);
        }
        Ok(wait)
    }

    fn gives_way(&self, task: &Task) -> bool {
        let kind = self.kinds.get(task.kind.as_str());
        kind.is_some_and(|kind| kind.gives_way())
    }

    fn takes_part(&self, task: &Task) -> bool {
        let scope = self.rows.catalog.service_scope();
        task.state == TaskState::Running
            && task.step.is_some()
            && self.kinds.contains_key(task.kind.as_str())
            && task.takes(&scope, self.rows.catalog.local_id())
    }

    fn running_of(&self, id: TaskId) -> usize {
        self.running
            .lock()
            .keys()
            .filter(|(task, _, _)| *task == id)
            .count()
    }

    fn stop_unwanted(&self, tasks: &[StoredMetadataRow<Task>]) {
        for ((id, step, _), running) in self.running.lock().iter() {
            match tasks.iter().find(|t| t.value.id == *id).map(|t| &t.value) {
                None => running.stop(SubtaskStopReason::Lost),
                Some(task) => match task.state {
                    TaskState::Pausing | TaskState::Paused => running.stop(SubtaskStopReason::Pause),
                    TaskState::Cancelling | TaskState::Reverting => running.stop(SubtaskStopReason::Revert),
                    _ if task.state.is_final() || task.step != Some(*step) => {
                        running.stop(SubtaskStopReason::Lost)
                    }
                    _ => {}
                },
            }
        }
    }

    /// Marks the orphaned subtasks of a pausing or reverting task as stopped, because the task waits for
    /// them.
    ///
    /// A subtask is orphaned if the store shows it running on this node although it is not. This happens if
    /// the write that claimed it had an unknown outcome, or if its result could not be written. The orphans
    /// of a running task are claimed again instead.
    async fn settle_orphans(&self, task: &StoredMetadataRow<Task>) -> Result<()> {
        let state = match task.value.state {
            TaskState::Pausing => SubtaskState::Paused,
            TaskState::Cancelling | TaskState::Reverting => SubtaskState::Canceled,
            _ => return Ok(()),
        };
        for subtask in self.rows.subtasks(&task.value).await? {
            if !self.is_orphan(&subtask.value) {
                continue;
            }
            let mut next = subtask.value.clone();
            next.state = state;
            next.node = None;
            let mut change = ConditionalWrite::default();
            change.replace(&subtask, &next)?;
            match self.rows.commit(change, Durability::Sync).await {
                Ok(()) | Err(Error::Lost) => self.wake(),
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    fn is_orphan(&self, s: &Subtask) -> bool {
        let me = self.rows.catalog.node_id();
        s.state == SubtaskState::Running
            && s.node.as_deref() == Some(me)
            && !self.running.lock().contains_key(&(s.task_id, s.step, s.ordinal))
    }

    /// Claims subtasks of `task` until `slots` subtasks, of any task, are running on this node. Returns how
    /// long the executor may sleep before a retry is due.
    async fn claim_from(self: &Arc<Self>, task: &StoredMetadataRow<Task>, slots: u32) -> Result<Duration> {
        let mut wait = self.poll;
        let limit = match task.value.concurrency {
            0 => self.slots,
            n => n.min(self.slots),
        };
        if self.running().min(u32::MAX as usize) as u32 >= slots
            || self.running_of(task.value.id) as u32 >= limit
        {
            return Ok(wait);
        }
        let now_ms = self.rows.now_ms().await?;
        let me = self.rows.catalog.node_id().to_string();
        let mut nodes = None;
        for subtask in self.rows.subtasks(&task.value).await? {
            let s = &subtask.value;
            if Some(s.step) != task.value.step {
                continue;
            }
            if s.state != SubtaskState::Pending && !self.is_orphan(s) {
                continue;
            }
            if let Some(retry) = &s.retry
                && retry.next_try_ms > now_ms
            {
                wait = wait.min(Duration::from_millis(retry.next_try_ms - now_ms));
                continue;
            }
            if self.running() as u32 >= slots || self.running_of(task.value.id) as u32 >= limit {
                break;
            }
            let kind = self.kinds.get(task.value.kind.as_str());
            if let Some(best) = kind
                .and_then(|kind| kind.best_node(&s.meta))
                .filter(|best| *best != me)
            {
                if nodes.is_none() {
                    nodes = Some(self.rows.live_nodes().await?);
                }
                let mut live = nodes.iter().flatten();
                if live.any(|node| node.id == best && task.value.takes(&node.service_scope, &node.local_id)) {
                    continue;
                }
            }
            match self.claim(task, &subtask, &me, now_ms).await {
                Ok(()) => {}
                // Another node claimed the subtask first, or the task changed. The next round rereads both.
                Err(Error::Lost) => self.wake(),
                Err(e) => return Err(e),
            }
        }
        Ok(wait)
    }

    async fn claim(
        self: &Arc<Self>,
        task: &StoredMetadataRow<Task>,
        subtask: &StoredMetadataRow<Subtask>,
        me: &str,
        now_ms: u64,
    ) -> Result<()> {
        let Some(kind) = self.kinds.get(task.value.kind.as_str()).cloned() else {
            return Err(Error::UnknownKind(task.value.kind.clone()));
        };
        let mut next = subtask.value.clone();
        next.state = SubtaskState::Running;
        next.node = Some(me.to_string());
        next.attempt += 1;
        next.error = None;
        next.retrying = None;
        next.start_time_ms.get_or_insert(now_ms);
        let mut change = ConditionalWrite::default();
        change.expect(task);
        let raw = change.replace(subtask, &next)?;
        self.rows.commit(change, Durability::Sync).await?;

        let row = StoredMetadataRow {
            key: subtask.key.clone(),
            raw,
            value: next,
        };
        let claim = Arc::new(Claim {
            rows: self.rows.clone(),
            row: tokio::sync::Mutex::new(row.clone()),
        });
        let running = Arc::new(RunningSubtask {
            claim,
            stop: AtomicU8::new(SubtaskStopReason::No as u8),
            cancel: CancellationToken::new(),
        });
        let id = (row.value.task_id, row.value.step, row.value.ordinal);
        self.running.lock().insert(id, running.clone());
        metrics::SUBTASKS_RUNNING.inc();
        let this = self.clone();
        let task = Arc::new(task.value.clone());
        tokio::spawn(async move {
            this.drive(kind, task, row.value, &running).await;
            metrics::SUBTASKS_RUNNING.dec();
            this.running.lock().remove(&id);
            this.rows.notify();
        });
        Ok(())
    }

    /// Runs a subtask, writes heartbeats while it runs, and records its result.
    async fn drive(
        &self,
        kind: Arc<dyn TaskKind>,
        task: Arc<Task>,
        subtask: Subtask,
        running: &Arc<RunningSubtask>,
    ) {
        let reported = Arc::new(Mutex::new(ReportedStatus {
            progress: subtask.progress,
            ..ReportedStatus::default()
        }));
        let context = SubtaskContext {
            task,
            subtask,
            cancel: running.cancel.clone(),
            report: SubtaskHandle {
                reported: reported.clone(),
                sink: running.claim.clone(),
            },
        };
        let name = context.name();
        let started = tokio::time::Instant::now();
        let body = AssertUnwindSafe(async move { kind.run(context).await }).catch_unwind();
        let mut work = match &self.background {
            Some(background) => background.start(body),
            None => tokio::spawn(body),
        };
        let result = loop {
            let pause = (started.elapsed() / 10).clamp(MIN_HEARTBEAT, MAX_HEARTBEAT);
            tokio::select! {
                biased;
                result = &mut work => break result,
                () = tokio::time::sleep(pause) => self.heartbeat(&reported, running).await,
            }
        };
        let result = match result {
            Ok(Ok(result)) => result,
            Ok(Err(panic)) => Err(TaskError::new(
                ErrorClass::Bug,
                format!("panicked: {}", panic_text(&*panic)),
            )),
            Err(join) => Err(TaskError::new(
                ErrorClass::Bug,
                format!("the subtask's thread ended without a result: {join}"),
            )),
        };
        let outcome = match &result {
            Ok(_) => "succeed",
            Err(e) => e.class.as_str(),
        };
        metrics::SUBTASKS_ENDED.with_label_values(&[outcome]).inc();
        metrics::SUBTASK_SECONDS.observe(started.elapsed().as_secs_f64());
        if let Err(error) = &result {
            tracing::warn!(subtask = name, %error, stop = ?running.stopped(), "subtask did not succeed");
        }
        self.end(&name, result, &reported, running).await;
    }

    async fn heartbeat(&self, reported: &Mutex<ReportedStatus>, running: &RunningSubtask) {
        let (progress, retrying, bottleneck) = {
            let mut reported = reported.lock();
            (
                reported.progress,
                reported.retry.clone(),
                reported.time.bottleneck(),
            )
        };
        let written = running.claim.write(Durability::Relaxed, |s| {
            s.progress = s.progress.at_least(progress);
            s.retrying = retrying.clone();
            s.bottleneck = Some(bottleneck);
        });
        match written.await {
            Ok(()) => {}
            Err(Error::Lost) => running.stop(SubtaskStopReason::Lost),
            Err(e) => tracing::warn!(error = %e, "a subtask's progress could not be written"),
        }
    }

    async fn end(
        &self,
        name: &str,
        mut result: std::result::Result<Value, TaskError>,
        reported: &Mutex<ReportedStatus>,
        running: &RunningSubtask,
    ) {
        let stop = running.stopped();
        if stop == SubtaskStopReason::Lost {
            return;
        }
        let progress = reported.lock().progress;
        let mut attempts = FINISH.begin();
        loop {
            let written = async {
                // The store's time is needed to enforce the time limit on retries.
                let now_ms = self.rows.now_ms().await?;
                let settle = |s: &mut Subtask| {
                    s.progress = s.progress.at_least(progress);
                    s.retrying = None;
                    self.settle(s, &result, stop, now_ms);
                };
                running.claim.write(Durability::Sync, settle).await
            };
            match written.await {
                Ok(()) | Err(Error::Lost) => return,
                Err(e) => {
                    tracing::warn!(subtask = name, attempt = attempts.number(), error = %e, "failed to record a subtask's result");
                    // The output cannot be stored, for example because it is too large. A rerun would produce
                    // the same output, so record a failure instead.
                    if result.is_ok() && e.is_lasting() {
                        result = Err(e.into());
                    } else if !attempts.again().await {
                        return;
                    }
                }
            }
        }
    }

    /// Sets the subtask's new state from the attempt's result and the reason, if any, why it was asked to
    /// stop.
    fn settle(
        &self,
        s: &mut Subtask,
        result: &std::result::Result<Value, TaskError>,
        stop: SubtaskStopReason,
        now_ms: u64,
    ) {
        let error = match result {
            Ok(output) => {
                s.state = SubtaskState::Succeed;
                s.output = Some(output.clone());
                s.retry = None;
                s.end_time_ms = Some(now_ms);
                return;
            }
            Err(error) => error,
        };
        s.node = None;
        match stop {
            SubtaskStopReason::Pause => s.state = SubtaskState::Paused,
            SubtaskStopReason::Revert => s.state = SubtaskState::Canceled,
            SubtaskStopReason::Shutdown => s.state = SubtaskState::Pending,
            SubtaskStopReason::No | SubtaskStopReason::Lost => {
                match next_retry(&self.retry, s.retry.as_ref(), error, now_ms) {
                    Some(retry) => {
                        metrics::SUBTASK_RETRIES.inc();
                        s.state = SubtaskState::Pending;
                        s.retry = Some(retry);
                    }
                    None => {
                        let mut error = error.clone();
                        if error.class == ErrorClass::Cancelled {
                            // The subtask reported a cancellation that was never requested. Treat that as a
                            // bug, because waiting for the cancellation to complete would hang.
                            error.class = ErrorClass::Bug;
                        }
                        s.state = SubtaskState::Failed;
                        s.error = Some(error);
                        s.retry = None;
                        s.end_time_ms = Some(now_ms);
                    }
                }
            }
        }
    }
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    panic
        .downcast_ref::<&str>()
        .map(|s| s.to_string())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no message".into())
}
