//! Runs one attempt of a claimed subtask: starts it, writes its heartbeats and checkpoints, and records its
//! result.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use ilmenite_base::background::BackgroundRuntime;
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::Durability;
use ilmenite_store::rows::ConditionalWrite;
use serde_json::Value;

use super::participation::{MAX_WRITE_RETRIES, Outcome, Participation, RunningAttempt, StopReason};
use crate::error::{Error, Result};
use crate::handle::{ReportSink, SubtaskHandle};
use crate::rows::TaskRows;
use crate::timing::Timing;
use crate::{Subtask, SubtaskContext, SubtaskReader, Task, TaskError, TaskId, TaskKind, hold_point, metrics};

/// The retry policy for recording a subtask's result. If all attempts fail, the claim becomes an orphan.
const RECORD_RESULT_RETRY: RetryPolicy = RetryPolicy {
    max_attempts: 10,
    max_elapsed: Duration::from_secs(600),
    base_delay: Duration::from_millis(100),
    max_delay: Duration::from_secs(60),
};

/// The time that an attempt has to record a checkpoint before a pause cancels it.
const PAUSE_GRACE: Duration = Duration::from_secs(2);
/// The time after which a cancelled attempt is dropped at its next await point. If that takes as long again,
/// its thread is blocked in a call, and the attempt is handed back without waiting for the thread.
const STOP_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct Attempt {
    pub participation: Arc<Participation>,
    pub running: Arc<RunningAttempt>,
    pub kind: Arc<dyn TaskKind>,
    pub retry: RetryPolicy,
    pub timing: Timing,
}

impl Attempt {
    /// Runs the subtask on `background`, or on the current runtime if that is `None`.
    pub(super) async fn run(
        &self,
        task: Arc<Task>,
        subtask: Subtask,
        background: Option<&BackgroundRuntime>,
    ) {
        let (rows, running) = (&self.participation.rows, &self.running);
        let context = SubtaskContext {
            subtasks: SubtaskReader::new(rows, &task),
            cancel: running.cancel.clone(),
            pausing: running.pausing.clone(),
            report: SubtaskHandle {
                reported: running.reported.clone(),
                sink: Arc::new(CheckpointWriter {
                    rows: rows.clone(),
                    task_id: task.id,
                    running: running.clone(),
                }),
            },
            task,
            subtask,
        };
        let name = context.name();
        let (kind, catalog, abort) = (self.kind.clone(), rows.catalog.clone(), running.abort.clone());
        let body = async move {
            let work = async {
                // Schema changes do not wait for workers, so a worker's schema may be older than the task.
                let caught_up = catalog.catch_up().await;
                caught_up.map_err(|error| TaskError::new(ErrorClass::Transient, error.to_string()))?;
                let (step, cancel) = (context.subtask.step, context.cancel.clone());
                let output = kind.run(context).await?;
                if let Some(step_name) = kind.steps().get(step) {
                    hold_point(step_name, &cancel).await?;
                }
                Ok::<_, TaskError>(output)
            };
            tokio::select! {
                biased;
                result = work => result,
                () = abort.cancelled() => Err(Error::Cancelled.into()),
            }
        };
        let body = AssertUnwindSafe(body).catch_unwind();
        let mut work = match background {
            Some(background) => background.start(body),
            None => tokio::spawn(body),
        };
        let working = async {
            loop {
                let pause = self.participation.until_heartbeat(&self.timing);
                tokio::select! {
                    biased;
                    result = &mut work => break result,
                    () = tokio::time::sleep(pause) => self.tick().await,
                }
            }
        };
        let result = tokio::select! {
            biased;
            result = working => result,
            () = self.enforce_stop() => Ok(Ok(Err(Error::Cancelled.into()))),
        };
        let bug = |message: String| Err(TaskError::new(ErrorClass::Bug, message));
        let result = match result {
            Ok(Ok(result)) => result,
            Ok(Err(panic)) => bug(format!("panicked: {}", crate::panic_text(&*panic))),
            Err(join) => bug(format!("the subtask's thread ended without a result: {join}")),
        };
        let outcome = match &result {
            Ok(_) => "succeed",
            Err(e) => e.class.as_str(),
        };
        metrics::SUBTASKS_ENDED.with_label_values(&[outcome]).inc();
        metrics::SUBTASK_SECONDS.observe(running.started.elapsed().as_secs_f64());
        let stop = running.stopped().map(|(reason, _)| reason);
        if let Err(error) = &result {
            tracing::warn!(
                subtask = name,
                error = error.class.loggable(error),
                ?stop,
                "subtask did not succeed"
            );
        }
        // If the ledger still lists a lost attempt, the executor's next round removes it as an orphan.
        if stop <= Some(StopReason::HandBack) {
            self.record(&name, result, stop.is_some()).await;
        }
    }

    /// Escalates a request to stop, and completes if the attempt outlasts all of it. Whatever such an attempt
    /// still does is as harmless as the late writes of a node that has lost its lease.
    async fn enforce_stop(&self) {
        let running = &self.running;
        let grace = async {
            running.pausing.cancelled().await;
            tokio::time::sleep(PAUSE_GRACE).await;
        };
        running.cancel.run_until_cancelled(grace).await;
        running.cancel.cancel();
        tokio::time::sleep(STOP_TIMEOUT).await;
        running.abort.cancel();
        tokio::time::sleep(STOP_TIMEOUT).await;
    }

    async fn tick(&self) {
        if let Some((StopReason::Superseded, since)) = self.running.stopped()
            && since.elapsed() >= self.timing.min_straggler_delay()
        {
            self.running.abort.cancel();
        }
        match self.participation.heartbeat(&self.timing).await {
            // The DDL owner has changed the ledger. The next heartbeat reads it again.
            Ok(()) | Err(Error::Conflict) => {}
            Err(error) => tracing::warn!(%error, "a subtask's progress could not be written"),
        }
    }

    async fn record(&self, name: &str, mut result: Result<Value, TaskError>, was_stopped: bool) {
        let progress = self.running.reported.lock().progress;
        let mut attempts = RECORD_RESULT_RETRY.begin();
        loop {
            let outcome = match &result {
                Ok(output) => Outcome::Succeeded(output),
                Err(_) if was_stopped => Outcome::HandedBack,
                Err(error) => Outcome::Failed(error, &self.retry),
            };
            let Err(error) = self
                .participation
                .record_outcome(self.running.id, &outcome, progress)
                .await
            else {
                return;
            };
            let attempt = attempts.number();
            tracing::warn!(subtask = name, attempt, %error, "failed to record a subtask's result");
            // The output cannot be stored, for example because it is too large. A rerun would produce the
            // same output, so record a failure instead.
            if result.is_ok() && error.is_permanent() {
                result = Err(error.into());
            } else if !attempts.wait_for_retry().await {
                return;
            }
        }
    }
}

struct CheckpointWriter {
    rows: TaskRows,
    task_id: TaskId,
    running: Arc<RunningAttempt>,
}

#[boxed_async]
impl ReportSink for CheckpointWriter {
    async fn checkpoint(&self, checkpoint: Value) -> Result<(), TaskError> {
        let id = self.running.id;
        for _ in 0..MAX_WRITE_RETRIES {
            let row = self.rows.subtask(self.task_id, id.subtask()).await?;
            let was_duplicated = row.as_ref().is_some_and(|row| row.value.duplicates > 0);
            let Some(row) = row.filter(|row| row.value.is_claimed_by(id.number)) else {
                self.running.stop(match was_duplicated {
                    true => StopReason::Superseded,
                    false => StopReason::Lost,
                });
                break;
            };
            let mut subtask = row.value.clone();
            subtask.checkpoint = Some(checkpoint.clone());
            // The subtask made progress, so earlier failures no longer count towards its retry limit.
            subtask.retry = None;
            let mut change = ConditionalWrite::default();
            change.replace(&row, &subtask).map_err(Error::from)?;
            match self.rows.commit(change, Durability::Sync).await {
                Err(Error::Conflict) => {}
                written => return Ok(written?),
            }
        }
        Err(Error::Conflict.into())
    }
}
