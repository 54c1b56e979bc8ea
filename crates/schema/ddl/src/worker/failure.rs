//! Handles failed job steps, with bounded retries and then a rollback.

use std::any::Any;
use std::time::Duration;

use ilmenite_alter::{DdlError, JobId, JobWarning};
use ilmenite_base::{ErrorClass, RetryPolicy, clock};
use ilmenite_catalog::OwnerTerm;
use ilmenite_error::Error;
use ilmenite_store::rows::StoredMetadataRow;
use ilmenite_task::{RetryStatus, TaskError, next_retry};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::outcome::{StepAction, StepError, StepResult};
use crate::job::{Job, JobStage, JobState, Rollback, StageJump};

/// The backoff for a job row that cannot be read or written. It is unlimited, because the job cannot end
/// until its row is accessible.
const JOB_ROW_RETRY: RetryPolicy =
    RetryPolicy::endless(Duration::from_millis(200), Duration::from_millis(12_800));

impl Worker {
    /// Handles a step's error by scheduling a retry or failing the job. Returns `false` if the driver should
    /// exit.
    pub(super) async fn handle_step_error(
        &self,
        stored: &StoredMetadataRow<Job>,
        term: &OwnerTerm,
        error: DdlError,
        failures: &mut StepFailures,
        interrupt: &CancellationToken,
    ) -> bool {
        let job = &stored.value;
        if self.stop.is_cancelled() {
            return false;
        }
        let class = error.class();
        tracing::warn!(
            job = job.id,
            stage = ?job.stage,
            class = class.as_str(),
            error = class.loggable(&error),
            "a step of a DDL job failed"
        );
        let status = self
            .retry_status(&error, failures, job.rollback() == Rollback::Impossible)
            .await;
        let (mut next, action) = (job.clone(), StepAction::JobOnly);
        next.error_count += 1;
        match status {
            // Recording the retry status in the job's row is best effort.
            Some(status) => {
                let wait = status.next_try_ms.saturating_sub(failures.now_ms);
                next.retry = Some(status);
                drop(self.write(stored, next, term, action).await);
                tokio::select! {
                    biased;
                    _ = interrupt.cancelled() => {}
                    _ = tokio::time::sleep(Duration::from_millis(wait)) => {}
                    _ = self.stop.cancelled() => return false,
                }
                true
            }
            None => self.fail_job(stored, term, error, failures, interrupt).await,
        }
    }

    /// Handles transactions that have blocked the job for longer than `lock_wait_timeout`. A reversible job
    /// is cancelled. A job that is irreversible or already rolling back continues in the background, and its
    /// outcome is reported to the client immediately.
    pub(super) async fn handle_lock_wait_timeout(
        &self,
        stored: &StoredMetadataRow<Job>,
        term: &OwnerTerm,
    ) -> StepResult<Job> {
        let mut next = stored.value.clone();
        next.retry = None;
        match next.state {
            JobState::Cancelling | JobState::RollingBack => {
                next.error.get_or_insert(DdlError::JobCancelled);
                next.is_outcome_ready = true;
            }
            _ if next.rollback() != Rollback::Impossible => {
                next.state = JobState::Cancelling;
                next.error = Some(DdlError::LockWaitTimeout);
            }
            _ => {
                let note = Error::ddl_outlasted(next.id);
                next.warnings.push(JobWarning {
                    code: note.code,
                    message: note.message,
                });
                next.is_outcome_ready = true;
            }
        }
        self.write(stored, next, term, StepAction::JobOnly).await
    }

    /// Fails the job without further retries, and backs off if the failure cannot be recorded. Returns
    /// `false` if the worker is stopping.
    pub(super) async fn fail_job(
        &self,
        stored: &StoredMetadataRow<Job>,
        term: &OwnerTerm,
        error: DdlError,
        failures: &mut StepFailures,
        interrupt: &CancellationToken,
    ) -> bool {
        match self.fail(stored, term, error).await {
            Ok(()) | Err(StepError::Lost | StepError::Interrupted | StepError::Outlasted) => {
                *failures = StepFailures::default();
                true
            }
            Err(StepError::Failed(error) | StepError::Final(error)) => {
                self.back_off(failures, &error, interrupt).await
            }
        }
    }

    /// Fails the job permanently. The job moves directly to the history if it has changed nothing, and
    /// otherwise starts its rollback.
    pub(super) async fn fail(
        &self,
        stored: &StoredMetadataRow<Job>,
        term: &OwnerTerm,
        error: DdlError,
    ) -> StepResult<()> {
        let mut next = stored.value.clone();
        // An error during a cancellation is reported as the cancellation, because the job rolls back as the
        // user requested.
        let cancelled = next.state == JobState::Cancelling;
        let reason = next
            .error
            .get_or_insert(if cancelled { DdlError::JobCancelled } else { error })
            .clone();
        next.retry = None;
        let action = if next.rollback() == Rollback::Unnecessary {
            next.jump(StageJump::Finish(JobState::Cancelled));
            StepAction::JobOnly
        } else if next.stage == JobStage::Locked {
            StepAction::RollBackImmediately
        } else {
            self.stop_tasks(&stored.value, &reason, term, &self.stop).await?;
            next.conflicts = self.collect_conflicts(&stored.value).await;
            StepAction::BeginRollback
        };
        self.write(stored, next, term, action).await.map(|_| ())
    }

    /// Returns the retry status after a failed attempt, or `None` if the step must not be retried. A job that
    /// cannot roll back (`endless`) is retried indefinitely, and its status always shows the error.
    async fn retry_status(
        &self,
        error: &DdlError,
        failures: &mut StepFailures,
        endless: bool,
    ) -> Option<RetryStatus> {
        let now_ms = failures.now_ms();
        failures.now_ms = now_ms;
        let mut retry_error = TaskError::new(error.class(), error.to_string());
        if endless {
            retry_error.class = ErrorClass::Transient;
        }
        let mut status = match next_retry(&self.retry, failures.last.as_ref(), &retry_error, now_ms) {
            Some(status) => status,
            None if endless => {
                // The retry limits are exhausted, so retries continue at the maximum delay.
                let (attempts, since_ms) = failures
                    .last
                    .as_ref()
                    .map_or((1, now_ms), |l| (l.attempts + 1, l.since_ms));
                let next_try_ms = now_ms + self.retry.max_delay.as_millis() as u64;
                RetryStatus {
                    error: retry_error,
                    attempts,
                    since_ms,
                    next_try_ms,
                }
            }
            None => return None,
        };
        status.error.class = error.class();
        failures.last = Some(status.clone());
        Some(status)
    }

    /// Backs off after an error that cannot be recorded in the job's row. Returns `false` if the worker is
    /// stopping.
    pub(super) async fn back_off(
        &self,
        failures: &mut StepFailures,
        error: &DdlError,
        interrupt: &CancellationToken,
    ) -> bool {
        tracing::warn!(%error, "failed to read or write the stored record of a DDL job; retrying");
        failures.unreadable += 1;
        let delay = JOB_ROW_RETRY.delay(failures.unreadable);
        tokio::select! {
            biased;
            _ = self.stop.cancelled() => false,
            _ = interrupt.cancelled() => true,
            _ = tokio::time::sleep(delay) => true,
        }
    }

    /// Handles a panic in a step by failing the job with an internal error. Other jobs are unaffected.
    pub(super) async fn handle_panic(&self, id: JobId, term: &OwnerTerm, panic: Box<dyn Any + Send>) {
        let text = panic
            .downcast_ref::<&str>()
            .map(|s| (*s).to_owned())
            .or_else(|| panic.downcast_ref::<String>().cloned())
            .unwrap_or_else(|| "no message".to_owned());
        tracing::error!(job = id, panic = text, "a step of a DDL job panicked");
        let Ok(Some(stored)) = self.rows.job(id).await else {
            return;
        };
        if stored.value.rollback() == Rollback::Impossible {
            // The job cannot roll back, so the dispatcher will retry it. Sleeping limits the retries to one
            // per poll interval.
            tokio::time::sleep(self.poll).await;
            return;
        }
        if let Err(error) = self
            .fail(&stored, term, DdlError::bug(format!("panic: {text}")))
            .await
        {
            tracing::error!(
                job = id,
                ?error,
                "failed to mark the DDL job as failed after a panic"
            );
        }
    }
}

#[derive(Default)]
pub(super) struct StepFailures {
    last: Option<RetryStatus>,
    /// The time of the first failure, both in Unix milliseconds and on the monotonic clock.
    first: Option<(u64, Instant)>,
    /// The time at which the last failure was handled, in Unix milliseconds.
    now_ms: u64,
    /// The number of consecutive failures to read or write the job's row.
    unreadable: u32,
}

impl StepFailures {
    /// Returns the current time in Unix milliseconds, advanced by the monotonic clock. Retries have a time
    /// limit, which adjustments of the wall clock must not affect.
    fn now_ms(&mut self) -> u64 {
        let first = || (clock::wall_ms(), Instant::now());
        let (wall_ms, at) = *self.first.get_or_insert_with(first);
        wall_ms + at.elapsed().as_millis() as u64
    }
}
