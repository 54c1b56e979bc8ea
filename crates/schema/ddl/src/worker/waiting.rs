//! Waits for the outcome of a job, on behalf of a client or of the job's parent.

use std::time::Duration;

use ilmenite_alter::{DdlError, JobId, JobOutcome, Result};
use ilmenite_base::{ErrorClass, RetryPolicy};
use tokio_util::sync::CancellationToken;

use super::Worker;
use crate::job::{Job, JobState};

/// How long a client waits for its job while the store is unavailable. After that, the client gets an error
/// saying that the job continues in the background.
const STORE_OUTAGE_RETRY: RetryPolicy = RetryPolicy {
    max_elapsed: Duration::from_secs(600),
    ..RetryPolicy::endless(Duration::ZERO, Duration::ZERO)
};

impl Worker {
    /// Implements `Ddl::wait`.
    pub(crate) async fn wait_for_outcome(&self, id: JobId, cancel: &CancellationToken) -> Result<JobOutcome> {
        let mut changed = self.changed.subscribe();
        let mut attempts = None;
        loop {
            changed.mark_seen();
            match self.ended_job(id).await {
                Ok(Some(job)) => return outcome(job),
                Ok(None) => attempts = None,
                // The job keeps running while the store is unavailable. Returning this transient error
                // would falsely tell the client that the job failed, so the wait is retried.
                Err(error) if error.class() == ErrorClass::Transient => {
                    if attempts
                        .get_or_insert_with(|| STORE_OUTAGE_RETRY.begin())
                        .record_failure()
                        .is_none()
                    {
                        return Err(DdlError::Detached { id });
                    }
                }
                Err(error) => return Err(error),
            }
            tokio::select! {
                biased;
                _ = cancel.cancelled() => return Err(DdlError::Detached { id }),
                _ = self.stop.cancelled() => return Err(DdlError::Detached { id }),
                _ = changed.notified() => {}
                _ = tokio::time::sleep(self.poll) => {}
            }
        }
    }

    /// Returns the job once its outcome is certain.
    async fn ended_job(&self, id: JobId) -> Result<Option<Job>> {
        match self.rows.job(id).await? {
            Some(stored) => Ok(Some(stored.value).filter(|job| job.is_outcome_ready)),
            // A job moves from the queue to the history atomically, so it cannot be missed between the two
            // reads.
            None => {
                let ended = self.rows.history(id).await?;
                ended.ok_or(DdlError::JobNotFound { id }).map(Some)
            }
        }
    }
}

fn outcome(job: Job) -> Result<JobOutcome> {
    match job.error {
        Some(error) if job.state != JobState::Synced => Err(error),
        _ => Ok(JobOutcome {
            job_id: job.id,
            has_warnings: job.undoes().is_some()
                || job.statement.script().is_some()
                || job.statement.registered().is_some(),
            warnings: job.warnings,
            schema_version: job.last_schema_version,
        }),
    }
}
