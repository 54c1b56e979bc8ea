//! Starts the rollback of a job that has failed or has waited too long.

use ilmenite_alter::{DdlError, JobWarning};
use ilmenite_catalog::OwnerTerm;
use ilmenite_error::Error;
use ilmenite_job::StepResult;
use ilmenite_store::rows::StoredMetadataRow;

use super::Worker;
use super::action::StepAction;
use crate::job::{Job, JobStage, JobState, Rollback, StageJump};

impl Worker {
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
}
