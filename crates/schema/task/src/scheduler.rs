//! Drives tasks through their state machine. The scheduler runs on the DDL owner, and this module decides
//! when each task is examined. `decision` examines one task.
//!
//! Each decision depends only on rows in the store. Each of its writes is conditional on the owner's term and
//! on the task row being unchanged. Any node can therefore take over between two writes, and a former owner
//! cannot change anything.

mod decision;
mod planning;
mod requeue;
mod review;
mod stragglers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::{RetryPolicy, Subscription};
use ilmenite_catalog::{OwnerService, OwnerTerm, ServiceResult, Topic};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::review::{SchedulerContext, Verdict};
use crate::error::{Error, Result};
use crate::kind::TaskKinds;
use crate::rows::{StoredTask, TaskRows};
use crate::timing::Timing;
use crate::{Task, TaskId, TaskState};

/// The scheduler's timer for one task. At most one decision per task is in progress.
struct TaskTimer {
    is_deciding: bool,
    /// The time of the next decision. While a decision is in progress, it is set only by a wakeup, which that
    /// decision may have missed.
    due: Option<Instant>,
    /// The task's row at the start of the last decision.
    row: Bytes,
    /// A token that abandons a decision on a running task, so that slow planning does not delay a command.
    interrupt: Option<CancellationToken>,
}

pub(crate) struct Scheduler {
    context: SchedulerContext,
    timers: Mutex<BTreeMap<TaskId, TaskTimer>>,
    /// A signal that a decision has ended and set its task's timer.
    decided: Notify,
}

struct SchedulerService {
    scheduler: Arc<Scheduler>,
    changed: Subscription,
    stop: CancellationToken,
}

impl OwnerService for SchedulerService {
    fn round<'a>(&'a mut self, _: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(async move { Ok(self.scheduler.round(&self.stop).await?) })
    }

    fn wait(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let scheduler = &self.scheduler;
            let next_poll = Instant::now() + scheduler.context.timing.poll;
            loop {
                let next_round = scheduler.first_due().map_or(next_poll, |due| due.min(next_poll));
                tokio::select! {
                    biased;
                    () = self.changed.notified() => return scheduler.make_all_due(),
                    () = scheduler.decided.notified() => {}
                    () = std::future::ready(()), if next_round <= Instant::now() => return,
                    () = tokio::time::sleep_until(next_round) => return,
                }
            }
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.scheduler.reset() })
    }

    fn between_terms(&mut self) -> BoxFuture<'_, ServiceResult> {
        Box::pin(async move {
            // A decision that outlasts its term may publish the backlog again.
            loop {
                self.scheduler.decided.notified().await;
                self.scheduler.reset();
            }
        })
    }
}

impl Scheduler {
    pub(crate) fn new(rows: TaskRows, kinds: TaskKinds, retry: RetryPolicy, timing: Timing) -> Self {
        Scheduler {
            context: SchedulerContext {
                rows,
                kinds,
                retry,
                timing,
                backlog: Mutex::default(),
            },
            timers: Mutex::default(),
            decided: Notify::new(),
        }
    }

    /// Runs until `stop` fires. A round runs after every wakeup, when a task's timer is due, and at least
    /// once per `poll` interval as a fallback.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let catalog = &self.context.rows.catalog;
        let mut service = SchedulerService {
            scheduler: self.clone(),
            changed: catalog.notifier(Topic::Tasks).subscribe(),
            stop: stop.clone(),
        };
        catalog.while_owner("task scheduler", &stop, &mut service).await;
    }

    /// Withdraws the backlog metrics, and makes the next term examine every task immediately.
    fn reset(&self) {
        self.timers.lock().retain(|_, timer| timer.is_deciding);
        self.make_all_due();
        self.context.backlog.lock().withdraw();
    }

    fn first_due(&self) -> Option<Instant> {
        let timers = self.timers.lock();
        timers
            .values()
            .filter(|timer| !timer.is_deciding)
            .filter_map(|timer| timer.due)
            .min()
    }

    fn make_all_due(&self) {
        let due = Instant::now();
        self.timers
            .lock()
            .values_mut()
            .for_each(|timer| timer.due = Some(due));
    }

    /// Starts a decision for each task that is new, changed or due.
    async fn round(self: &Arc<Self>, stop: &CancellationToken) -> Result<()> {
        // A decision that is in progress now may change its task's row after this round has read it.
        let deciding: Vec<TaskId> = {
            let timers = self.timers.lock();
            timers
                .iter()
                .filter(|(_, timer)| timer.is_deciding)
                .map(|(id, _)| *id)
                .collect()
        };
        let mut tasks = self.context.rows.tasks().await?;
        tasks.retain(|task| !task.value.is_final_or_paused() || !task.value.schedule.is_indexed);
        let find = |id: TaskId| tasks.iter().map(|task| &task.value).find(|task| task.id == id);
        let scope = self.context.rows.catalog.task_scope();
        self.context
            .backlog
            .lock()
            .retain(scope, |id| find(id).is_some_and(Task::is_claimable));
        let mut timers = self.timers.lock();
        timers.retain(|id, _| deciding.contains(id) || find(*id).is_some());
        for (id, timer) in timers.iter_mut() {
            let is_stopping = |task: &Task| matches!(task.state, TaskState::Pausing | TaskState::Cancelling);
            if let Some(interrupt) = timer.interrupt.take_if(|_| find(*id).is_some_and(is_stopping)) {
                interrupt.cancel();
            }
        }
        for task in tasks
            .into_iter()
            .filter(|task| !deciding.contains(&task.value.id))
        {
            let is_due = |timer: &TaskTimer| timer.row != task.raw || timer.due <= Some(Instant::now());
            if timers.get(&task.value.id).is_none_or(is_due) {
                let interrupt = CancellationToken::new();
                let is_running = matches!(task.value.state, TaskState::Pending | TaskState::Running);
                let timer = TaskTimer {
                    interrupt: is_running.then(|| interrupt.clone()),
                    is_deciding: true,
                    due: None,
                    row: task.raw.clone(),
                };
                timers.insert(task.value.id, timer);
                tokio::spawn(self.clone().decide(task, stop.clone(), interrupt));
            }
        }
        Ok(())
    }

    async fn decide(
        self: Arc<Self>,
        task: StoredTask,
        stop: CancellationToken,
        interrupt: CancellationToken,
    ) {
        let (id, poll) = (task.value.id, self.context.timing.poll);
        let verdict = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            verdict = decision::decide(&self.context, task) => verdict,
            () = interrupt.cancelled() => Ok(Verdict::Again),
        };
        let wait = match verdict {
            // `Lost` means that a concurrent write changed a row, so the task must be read again.
            Ok(Verdict::Again) | Err(Error::Conflict) => Duration::ZERO,
            Ok(Verdict::Wait(wait)) => wait,
            // The new DDL owner continues the task.
            Err(Error::NotOwner) => poll,
            Err(error) => {
                tracing::warn!(task = id, %error, "task scheduler failed to update a task's state");
                poll
            }
        };
        if let Some(timer) = self.timers.lock().get_mut(&id) {
            timer.is_deciding = false;
            timer.due = timer.due.into_iter().chain([Instant::now() + wait]).min();
        }
        self.decided.notify_one();
    }
}
