//! Holds this node's state for one task, and writes the node's ledger.
//!
//! The ledger is the authority on which attempts this node owns. An attempt that is missing from it was
//! released by the DDL owner and must stop. An entry without a running attempt is an orphan: its claim had an
//! unknown outcome, or its result could not be written. An orphan is handed back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_store::rows::{ConditionalWrite, decode, encode};
use ilmenite_store::{Durability, Precondition};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::handle::ReportedStatus;
use crate::ledger::{AttemptState, Ledger, LedgerEntry};
use crate::retry::next_retry;
use crate::rows::TaskRows;
use crate::schedule::{AttemptId, QueuePositions};
use crate::timing::Timing;
use crate::{Progress, Subtask, SubtaskState, Task, TaskError, TaskId, keys, metrics};

/// The number of times that a write is repeated because one of its rows had changed.
pub(super) const MAX_WRITE_RETRIES: u32 = 8;

/// The reason why a running attempt was asked to stop. A later variant overrides an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StopReason {
    /// The task is pausing or reverting, or the node is shutting down.
    HandBack,
    /// This node no longer owns the subtask or has lost its lease, so the attempt's result is discarded.
    Lost,
    /// Like `Lost`, but because of a duplicate.
    Superseded,
}

pub(super) struct RunningAttempt {
    pub id: AttemptId,
    pub started: Instant,
    pub reported: Arc<Mutex<ReportedStatus>>,
    pub cancel: CancellationToken,
    /// See `SubtaskContext::pausing`.
    pub pausing: CancellationToken,
    /// A token that drops the attempt at its next await point.
    pub abort: CancellationToken,
    stop: Mutex<Option<(StopReason, Instant)>>,
}

impl RunningAttempt {
    pub(super) fn stop(&self, reason: StopReason) {
        let mut stop = self.stop.lock();
        if stop.is_none_or(|(earlier, _)| earlier < reason) {
            *stop = Some((reason, Instant::now()));
        }
        self.cancel.cancel();
    }

    /// Asks the attempt to record a checkpoint and stop.
    pub(super) fn pause(&self) {
        self.stop
            .lock()
            .get_or_insert((StopReason::HandBack, Instant::now()));
        self.pausing.cancel();
    }

    /// Returns why and when the attempt was asked to stop.
    pub(super) fn stopped(&self) -> Option<(StopReason, Instant)> {
        *self.stop.lock()
    }
}

/// The way in which an attempt ends.
pub(super) enum Outcome<'a> {
    Succeeded(&'a Value),
    Failed(&'a TaskError, &'a RetryPolicy),
    /// The subtask becomes pending again, and no retry is counted.
    HandedBack,
}

/// This node's ledger. `raw` is `None` if the row does not exist.
pub(super) struct OwnLedger {
    raw: Option<Bytes>,
    pub value: Ledger,
}

/// The state of this node's scans of the task's queues.
#[derive(Default, Clone, Copy)]
pub(super) struct QueueScan {
    /// Positions before which the queues are empty.
    pub starts: QueuePositions,
    /// The number of entries from the head of the queue among which a claim chooses at random.
    pub spread: u64,
}

/// The time of the next heartbeat, and the step and time at which the intervals last started to grow.
struct HeartbeatClock {
    next: Instant,
    step: Option<usize>,
    since: Instant,
}

pub(super) struct Participation {
    pub rows: TaskRows,
    pub task_id: TaskId,
    /// The ledger as last read or written, or `None` if it must be read. The lock orders this node's writes
    /// of the row, so that they do not conflict with each other.
    pub ledger: tokio::sync::Mutex<Option<OwnLedger>>,
    pub scan: Mutex<QueueScan>,
    running: Mutex<BTreeMap<AttemptId, Arc<RunningAttempt>>>,
    heartbeat: Mutex<HeartbeatClock>,
    /// Whether the ledger has results for which the DDL owner has not been woken.
    has_unreported_results: AtomicBool,
}

impl Participation {
    pub(super) fn new(rows: TaskRows, task_id: TaskId) -> Participation {
        Participation {
            rows,
            task_id,
            // A node id is never reused, so the row cannot exist yet.
            ledger: tokio::sync::Mutex::new(Some(OwnLedger {
                raw: None,
                value: Ledger::default(),
            })),
            scan: Mutex::default(),
            running: Mutex::default(),
            heartbeat: Mutex::new(HeartbeatClock {
                next: Instant::now(),
                step: None,
                since: Instant::now(),
            }),
            has_unreported_results: AtomicBool::new(false),
        }
    }

    pub(super) fn register(&self, subtask: &Subtask) -> Arc<RunningAttempt> {
        let attempt = Arc::new(RunningAttempt {
            id: subtask.attempt_id(),
            started: Instant::now(),
            reported: Arc::default(),
            cancel: CancellationToken::new(),
            pausing: CancellationToken::new(),
            abort: CancellationToken::new(),
            stop: Mutex::default(),
        });
        self.running.lock().insert(attempt.id, attempt.clone());
        let mut clock = self.heartbeat.lock();
        if clock.step != Some(subtask.step) {
            (clock.step, clock.since, clock.next) = (Some(subtask.step), attempt.started, attempt.started);
        }
        attempt
    }

    pub(super) fn unregister(&self, attempt: &RunningAttempt) {
        self.running.lock().remove(&attempt.id);
    }

    pub(super) fn attempts(&self) -> Vec<Arc<RunningAttempt>> {
        self.running.lock().values().cloned().collect()
    }

    pub(super) fn running(&self) -> usize {
        self.running.lock().len()
    }

    /// Returns whether an attempt is running that has not been asked to stop.
    pub(super) fn is_working(&self) -> bool {
        self.running
            .lock()
            .values()
            .any(|attempt| attempt.stopped().is_none())
    }

    pub(super) fn take_unreported_results(&self) -> bool {
        self.has_unreported_results.swap(false, Ordering::AcqRel)
    }

    fn key(&self) -> Bytes {
        keys::ledger(self.task_id, self.rows.catalog.node_id())
    }

    /// Returns the cached ledger, and reads it first if necessary.
    pub(super) async fn load<'c>(&self, cache: &'c mut Option<OwnLedger>) -> Result<&'c OwnLedger> {
        let ledger = match cache.take() {
            Some(ledger) => ledger,
            None => {
                let key = self.key();
                let raw = self.rows.store.newest(&key).await?;
                let value = raw.as_ref().map(|raw| decode::<Ledger>(&key, raw)).transpose()?;
                OwnLedger {
                    raw,
                    value: value.unwrap_or_default(),
                }
            }
        };
        Ok(cache.insert(ledger))
    }

    /// Commits `change` together with `next` as the ledger, provided that the row is still the cached one.
    /// After a failure the cache is empty, because the write may have committed anyway.
    pub(super) async fn commit(
        &self,
        cache: &mut Option<OwnLedger>,
        mut change: ConditionalWrite,
        mut next: Ledger,
        durability: Durability,
    ) -> Result<()> {
        self.rows.catalog.node_id().clone_into(&mut next.node);
        let (key, raw) = (self.key(), encode(&next)?);
        change.require(Precondition {
            key: key.clone(),
            value: cache.take().and_then(|ledger| ledger.raw),
        });
        change.put(key, raw.clone());
        self.rows.commit(change, durability).await?;
        *cache = Some(OwnLedger {
            raw: Some(raw),
            value: next,
        });
        Ok(())
    }

    /// Stops the attempts that this node no longer owns, and hands back orphans. Returns whether the ledger
    /// has subtasks that wait to be requeued.
    pub(super) async fn reconcile(&self, task: &Task, rereads_ledger: bool) -> Result<bool> {
        let (orphans, is_waiting) = {
            let mut cache = self.ledger.lock().await;
            if rereads_ledger {
                *cache = None;
            }
            let ledger = &self.load(&mut cache).await?.value;
            let running = self.running.lock();
            for attempt in running.values() {
                if !ledger.running().any(|entry| entry.id == attempt.id) {
                    attempt.stop(StopReason::Lost);
                }
            }
            let orphans = ledger.running().map(|entry| entry.id);
            let orphans: Vec<AttemptId> = orphans.filter(|id| !running.contains_key(id)).collect();
            let is_waiting = ledger.attempts.iter().any(|entry| entry.due_ms().is_some());
            (orphans, is_waiting)
        };
        for orphan in &orphans {
            self.record_outcome(*orphan, &Outcome::HandedBack, Progress::default())
                .await?;
        }
        for attempt in self.attempts() {
            if task.schedule.may_have_duplicates(attempt.id) {
                let row = self.rows.subtask(self.task_id, attempt.id.subtask()).await?;
                if row.is_none_or(|row| row.value.state != SubtaskState::Running) {
                    attempt.stop(StopReason::Superseded);
                }
            }
        }
        Ok(is_waiting || !orphans.is_empty())
    }

    /// Returns how long a running attempt waits before it calls `heartbeat`.
    pub(super) fn until_heartbeat(&self, timing: &Timing) -> Duration {
        let wait = self
            .heartbeat
            .lock()
            .next
            .saturating_duration_since(Instant::now());
        wait.max(timing.heartbeat_after(Duration::ZERO))
    }

    /// Writes the progress of all running attempts, unless another attempt has just done so.
    pub(super) async fn heartbeat(&self, timing: &Timing) -> Result<()> {
        {
            let (mut clock, now) = (self.heartbeat.lock(), Instant::now());
            if now < clock.next {
                return Ok(());
            }
            clock.next = now + timing.heartbeat_after(now - clock.since);
        }
        let mut cache = self.ledger.lock().await;
        let ledger = &self.load(&mut cache).await?.value;
        let mut next = ledger.clone();
        for attempt in self.attempts() {
            let is_own = |entry: &&mut LedgerEntry| entry.is_running() && entry.id == attempt.id;
            let Some(entry) = next.attempts.iter_mut().find(is_own) else {
                continue;
            };
            let mut reported = attempt.reported.lock();
            if entry.progress != reported.progress {
                entry.progress = reported.progress;
                entry.advanced_ms = entry.start_ms + attempt.started.elapsed().as_millis() as u64;
            }
            if let Some(done) = reported.checkpointed {
                // A checkpoint ends the series of retries.
                (entry.checkpointed_percent, entry.retry) = ((done * 100.0) as u8, None);
            }
            entry.retrying = reported.retry.clone();
            entry.bottleneck = Some(reported.time.bottleneck());
        }
        if next == *ledger {
            return Ok(());
        }
        let change = ConditionalWrite::default();
        self.commit(&mut cache, change, next, Durability::Relaxed).await
    }

    /// Records the end of an attempt, and wakes the nodes that must react. It is safe to repeat after an
    /// error.
    pub(super) async fn record_outcome(
        &self,
        id: AttemptId,
        outcome: &Outcome<'_>,
        progress: Progress,
    ) -> Result<()> {
        let mut retries = 0;
        let was_duplicated = loop {
            match self.try_record_outcome(id, outcome, progress).await {
                Err(Error::Conflict) if retries < MAX_WRITE_RETRIES => retries += 1,
                result => break result?,
            }
        };
        match outcome {
            // The other attempt is on another node, which must stop it.
            _ if was_duplicated => self.rows.notify(),
            Outcome::Succeeded(_) => self.has_unreported_results.store(true, Ordering::Release),
            Outcome::Failed(..) | Outcome::HandedBack => self.rows.notify_owner(),
        }
        Ok(())
    }

    /// Returns whether it changed a subtask that had been duplicated.
    async fn try_record_outcome(
        &self,
        id: AttemptId,
        outcome: &Outcome<'_>,
        progress: Progress,
    ) -> Result<bool> {
        let now_ms = self.rows.now_ms().await?;
        let mut cache = self.ledger.lock().await;
        let mut next = self.load(&mut cache).await?.value.clone();
        let is_own = |entry: &LedgerEntry| entry.is_running() && entry.id == id;
        let Some(at) = next.attempts.iter().position(is_own) else {
            return Ok(false);
        };
        let mut entry = next.attempts.remove(at);
        let mut change = ConditionalWrite::default();
        // An attempt that a duplicate has replaced can still win by succeeding first.
        let is_decisive = |subtask: &Subtask| match outcome {
            Outcome::Succeeded(_) => subtask.state == SubtaskState::Running,
            _ => subtask.is_claimed_by(id.number),
        };
        let row = self.rows.subtask(self.task_id, id.subtask()).await?;
        let row = row.filter(|row| is_decisive(&row.value));
        let mut is_retry = false;
        if let Some(row) = &row {
            let mut subtask = row.value.clone();
            subtask.progress = subtask.progress.at_least(entry.progress).at_least(progress);
            let totals = next.totals.step_mut(id.step);
            totals.record_progress(row.value.progress, subtask.progress);
            totals.busy_ms += now_ms.saturating_sub(entry.start_ms);
            if let Outcome::Succeeded(output) = outcome {
                totals.record_success(subtask.progress, subtask.attempt > 1, Some(now_ms));
                change.put(
                    keys::subtask_key(keys::OUTPUT, self.task_id, id.subtask()),
                    encode(*output)?,
                );
                subtask.state = SubtaskState::Succeed;
                subtask.node = Some(self.rows.catalog.node_id().to_owned());
                (subtask.retry, subtask.end_time_ms) = (None, Some(now_ms));
            } else {
                entry.state = release(&mut subtask, outcome, now_ms);
                is_retry = matches!(outcome, Outcome::Failed(..)) && subtask.retry.is_some();
                (entry.retry, entry.retrying) = (subtask.retry.clone(), None);
                next.attempts.push(entry);
            }
            change.replace(row, &subtask)?;
        }
        self.commit(&mut cache, change, next, Durability::Sync).await?;
        metrics::SUBTASK_RETRIES.inc_by(is_retry.into());
        Ok(row.is_some_and(|row| row.value.duplicates > 0))
    }
}

/// Makes a subtask that did not succeed pending or failed. Returns the state of its ledger entry.
fn release(subtask: &mut Subtask, outcome: &Outcome<'_>, now_ms: u64) -> AttemptState {
    (subtask.state, subtask.node) = (SubtaskState::Pending, None);
    let Outcome::Failed(error, policy) = outcome else {
        return AttemptState::Returned;
    };
    subtask.retry = next_retry(policy, subtask.retry.as_ref(), error, now_ms);
    if subtask.retry.is_some() {
        return AttemptState::Returned;
    }
    let mut error = TaskError::clone(error);
    if error.class == ErrorClass::Cancelled {
        // The subtask reported a cancellation that was never requested. Treat that as a bug, because waiting
        // for the cancellation to complete would hang.
        error.class = ErrorClass::Bug;
    }
    subtask.state = SubtaskState::Failed;
    (subtask.error, subtask.end_time_ms) = (Some(error.clone()), Some(now_ms));
    AttemptState::Failed(error)
}
