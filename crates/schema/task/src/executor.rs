//! Runs subtasks on every node. Each round of the executor reads the task rows, stops the attempts that
//! should no longer run, and fills the free slots:
//!
//! 1. `claim` takes a subtask from a task's queues.
//! 2. `attempt` runs it, and reports its progress.
//! 3. `participation` writes the claim, the heartbeats and the result to the node's ledger.
//!
//! A result starts a round on this node only. The DDL owner is woken when the node runs out of work or hands
//! a subtask back.

mod attempt;
mod claim;
mod participation;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::background::BackgroundRuntime;
use ilmenite_base::{Notifier, RetryPolicy};
use ilmenite_catalog::Topic;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::attempt::Attempt;
use self::claim::{Claim, claim};
use self::participation::{Participation, RunningAttempt, StopReason};
use crate::error::{Error, Result};
use crate::kind::TaskKinds;
use crate::rows::{StoredTask, TaskRows};
use crate::timing::Timing;
use crate::{Subtask, Task, TaskId, TaskState, metrics};

/// The number of consecutive claims that may lose a race before the executor rereads the task rows.
const MAX_CONFLICTS: u32 = 8;

/// The threads on which subtasks run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SubtaskPlacement {
    /// Each subtask runs on a dedicated thread, at a lower priority than statements.
    #[default]
    Background,
    /// Subtasks run as ordinary async tasks. This is for simulations, which are single-threaded.
    Runtime,
}

pub(crate) struct Executor {
    rows: TaskRows,
    kinds: TaskKinds,
    retry: RetryPolicy,
    timing: Timing,
    slots: usize,
    stop: CancellationToken,
    /// A token that fires when no further subtask will be claimed.
    stopped: CancellationToken,
    /// The low-priority runtime for subtasks, or `None` to run them on the current runtime.
    background: Option<BackgroundRuntime>,
    participations: Mutex<BTreeMap<TaskId, Arc<Participation>>>,
    /// A signal to run another round, because a slot has become free.
    slot_freed: Notify,
    activity: Mutex<Activity>,
    /// A notification after each round that found nothing to do.
    found_idle: Notifier,
}

struct Activity {
    /// The last time at which this node had work, or could not tell.
    busy: Instant,
    /// The start of the latest round, if it found nothing to do.
    idle: Option<Instant>,
}

impl Executor {
    pub(crate) fn new(
        rows: TaskRows,
        kinds: TaskKinds,
        retry: RetryPolicy,
        timing: Timing,
        slots: u32,
        placement: SubtaskPlacement,
        stop: CancellationToken,
    ) -> Self {
        let slots = slots.max(1) as usize;
        let background = match placement {
            SubtaskPlacement::Runtime => None,
            SubtaskPlacement::Background => BackgroundRuntime::new("subtask", slots)
                .inspect_err(|error| {
                    tracing::warn!(%error, "cannot start background threads for subtasks; subtasks will \
                        share threads with statements");
                })
                .ok(),
        };
        Executor {
            rows,
            kinds,
            retry,
            timing,
            slots,
            stop,
            stopped: CancellationToken::new(),
            background,
            participations: Mutex::default(),
            slot_freed: Notify::new(),
            activity: Mutex::new(Activity {
                busy: Instant::now(),
                idle: None,
            }),
            found_idle: Notifier::new(),
        }
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let mut changed = self.rows.catalog.notifier(Topic::Tasks).subscribe();
        let mut next_poll = Instant::now();
        let mut rereads_ledgers = true;
        loop {
            let began = Instant::now();
            if rereads_ledgers {
                changed.mark_seen();
                next_poll = began + self.timing.poll;
            }
            let has_work = self.round(rereads_ledgers).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "task executor could not read its tasks");
                true
            });
            self.note_activity((!has_work).then_some(began));
            rereads_ledgers = tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                () = changed.notified() => true,
                () = tokio::time::sleep_until(next_poll) => true,
                () = self.slot_freed.notified() => false,
            };
        }
        self.each_attempt(|attempt| attempt.stop(StopReason::HandBack));
        self.stopped.cancel();
    }

    /// Stops claiming subtasks, and waits at most `timeout` until the running ones have been handed back.
    pub(crate) async fn shutdown(&self, timeout: Duration) {
        self.stop.cancel();
        self.each_attempt(|attempt| attempt.stop(StopReason::HandBack));
        let began = Instant::now();
        while (self.running() > 0 || !self.stopped.is_cancelled()) && began.elapsed() < timeout {
            // Leave a quarter of the time for handing back the subtasks that ignore the cancellation.
            if began.elapsed() >= timeout / 4 * 3 {
                self.each_attempt(|attempt| attempt.abort.cancel());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        if self
            .participations()
            .iter()
            .any(|participation| participation.take_unreported_results())
        {
            self.rows.notify_owner();
        }
    }

    /// See `Tasks::until_idle`.
    pub(crate) async fn until_idle(&self, idle: Duration) {
        let mut found_idle = self.found_idle.subscribe();
        loop {
            found_idle.mark_seen();
            let idle_for = {
                let activity = self.activity.lock();
                activity
                    .idle
                    .map(|at| at.saturating_duration_since(activity.busy))
            };
            if idle_for.is_some_and(|time| time >= idle) && self.running() == 0 {
                return;
            }
            found_idle.notified().await;
        }
    }

    /// Records the start of a round that found nothing to do, or with `None` that the node is busy.
    fn note_activity(&self, idle: Option<Instant>) {
        let mut activity = self.activity.lock();
        activity.idle = idle;
        match idle {
            Some(_) => self.found_idle.notify(),
            None => activity.busy = Instant::now(),
        }
    }

    fn participations(&self) -> Vec<Arc<Participation>> {
        self.participations.lock().values().cloned().collect()
    }

    fn each_attempt(&self, action: impl Fn(&RunningAttempt)) {
        for participation in self.participations() {
            participation
                .attempts()
                .iter()
                .for_each(|attempt| action(attempt));
        }
    }

    fn running(&self) -> usize {
        self.participations
            .lock()
            .values()
            .map(|participation| participation.running())
            .sum()
    }

    fn running_of(&self, id: TaskId) -> usize {
        self.participations
            .lock()
            .get(&id)
            .map_or(0, |participation| participation.running())
    }

    /// Stops subtasks that should no longer run, and claims runnable ones. Returns whether this node has work
    /// or expects some soon.
    async fn round(self: &Arc<Self>, rereads_ledgers: bool) -> Result<bool> {
        if !self.rows.catalog.is_live() {
            self.each_attempt(|attempt| attempt.stop(StopReason::Lost));
            return Ok(true);
        }
        let mut tasks = self.rows.tasks().await?;
        tasks.retain(|task| !task.value.state.is_final());
        let mut has_work = false;
        for (participation, task) in self.stop_unwanted(&tasks) {
            let waiting = participation.reconcile(task, rereads_ledgers).await;
            has_work |= has_work_or_failed(task, waiting.map(|is_waiting| is_waiting && task.is_claimable()));
        }
        let scope = self.rows.catalog.service_scope();
        let mut eligible: Vec<Task> = tasks.into_iter().map(|task| task.value).collect();
        eligible.retain(|task| {
            self.kinds.contains_key(task.kind.as_str())
                && task.may_run_on(&scope, self.rows.catalog.local_id())
        });
        has_work |= eligible.iter().any(is_being_planned);
        eligible.retain(|task| task.is_claimable() && task.step.is_some());
        // Within each priority, prefer the task with the fewest subtasks running here, so that a large task
        // does not starve a small one that arrived later.
        eligible.sort_by_cached_key(|task| (self.is_low_priority(task), self.running_of(task.id), task.id));
        // Low-priority tasks leave one execution slot free while a normal-priority task exists, even if that
        // task has no subtask ready to run. Otherwise every step of the normal task would have to wait for a
        // slot.
        let reserved = usize::from(eligible.iter().any(|task| !self.is_low_priority(task)));
        for mut task in eligible {
            let slots = self.slots - if self.is_low_priority(&task) { reserved } else { 0 };
            let filled = self.fill_slots(&mut task, slots).await;
            has_work |= has_work_or_failed(&task, filled);
        }
        let mut wakes_owner = false;
        for participation in self.participations() {
            wakes_owner |= !participation.is_working() && participation.take_unreported_results();
        }
        if wakes_owner {
            self.rows.notify_owner();
        }
        Ok(has_work || self.running() > 0)
    }

    fn is_low_priority(&self, task: &Task) -> bool {
        let kind = self.kinds.get(task.kind.as_str());
        kind.is_some_and(|kind| kind.is_low_priority())
    }

    /// Stops the attempts of the tasks that are stopping, or that are not among the `active` ones. Returns
    /// the participations in the active tasks.
    fn stop_unwanted<'t>(&self, active: &'t [StoredTask]) -> Vec<(Arc<Participation>, &'t Task)> {
        let mut current = Vec::new();
        self.participations.lock().retain(|id, participation| {
            let task = active.iter().map(|task| &task.value).find(|task| task.id == *id);
            for attempt in participation.attempts() {
                match task {
                    None => attempt.stop(StopReason::Lost),
                    Some(task) if task.state == TaskState::Pausing => attempt.pause(),
                    Some(task) if !task.is_claimable() => attempt.stop(StopReason::HandBack),
                    Some(_) => {}
                }
            }
            current.extend(task.map(|task| (participation.clone(), task)));
            task.is_some() || participation.running() > 0
        });
        current
    }

    /// Claims subtasks of `task` until `slots` subtasks, of any task, are running on this node. Returns
    /// whether there was anything to claim.
    async fn fill_slots(self: &Arc<Self>, task: &mut Task, slots: usize) -> Result<bool> {
        let limit = match task.concurrency {
            0 => self.slots,
            n => n as usize,
        };
        let participation = {
            let mut participations = self.participations.lock();
            let new = || Arc::new(Participation::new(self.rows.clone(), task.id));
            participations.entry(task.id).or_insert_with(new).clone()
        };
        let (mut found, mut conflicts) = (false, 0);
        while self.running() < slots && participation.running() < limit && !self.stop.is_cancelled() {
            match claim(&participation, task, self.slots).await {
                Ok(Claim::Claimed(subtask)) => {
                    (found, conflicts) = (true, 0);
                    self.start(&participation, task, *subtask)?;
                }
                Ok(Claim::Discarded) => {}
                // `NotOwner` means that the task's gate has closed.
                Ok(Claim::Nothing) | Err(Error::NotOwner) => break,
                Err(Error::Conflict) if conflicts < MAX_CONFLICTS => conflicts += 1,
                Err(Error::Conflict) => {
                    self.slot_freed.notify_one();
                    return Ok(true);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    fn start(
        self: &Arc<Self>,
        participation: &Arc<Participation>,
        task: &Task,
        subtask: Subtask,
    ) -> Result<()> {
        let kind = self.kinds.get(task.kind.as_str());
        let kind = kind.ok_or_else(|| Error::UnknownKind(task.kind.clone()))?;
        let attempt = Attempt {
            participation: participation.clone(),
            running: participation.register(&subtask),
            kind: kind.clone(),
            retry: self.retry,
            timing: self.timing,
        };
        metrics::SUBTASKS_RUNNING.inc();
        let (this, task) = (self.clone(), Arc::new(task.clone()));
        tokio::spawn(async move {
            attempt.run(task, subtask, this.background.as_ref()).await;
            metrics::SUBTASKS_RUNNING.dec();
            this.note_activity(None);
            attempt.participation.unregister(&attempt.running);
            this.slot_freed.notify_one();
        });
        Ok(())
    }
}

/// Returns whether the DDL owner is about to queue subtasks of `task`.
fn is_being_planned(task: &Task) -> bool {
    match task.state {
        TaskState::Pending | TaskState::Resuming => true,
        TaskState::Running => task.schedule.plans_ahead || !task.schedule.is_indexed,
        _ => false,
    }
}

/// Logs an error that concerns only `task`, so that the round can continue with the other tasks. An error
/// counts as work, because the node cannot tell that it is idle.
fn has_work_or_failed(task: &Task, found: Result<bool>) -> bool {
    found.unwrap_or_else(|error| {
        tracing::warn!(task = task.id, %error, "task executor could not update its subtasks");
        true
    })
}
