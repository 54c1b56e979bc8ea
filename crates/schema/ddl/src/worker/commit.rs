//! Commits a job's step in one transaction, or takes the table locks that the step needs first.

use std::time::Duration;

use ilmenite_alter::DdlStatement;
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_catalog::OwnerTerm;
use ilmenite_job::{StepError, StepResult};
use ilmenite_store::rows::{StoredMetadataRow, encode};
use ilmenite_store::{Check, Timestamp, Transaction, TxnMode};

use super::Worker;
use super::action::StepAction;
use super::step::Step;
use super::step_catalog::StepCatalog;
use crate::job::{EventKind, Job, JobStage, JobState};

/// The retry policy for a step whose transaction conflicts with another. The step counts as failed only after
/// these retries.
const STEP_CONFLICT_RETRY: RetryPolicy = RetryPolicy {
    max_attempts: 20,
    max_elapsed: Duration::from_secs(60),
    base_delay: Duration::from_millis(1),
    max_delay: Duration::from_millis(20),
};

/// The longest wait for another job's step. Steps take turns only to avoid conflicts in the store, so one
/// that hangs need not delay the others further.
const VERSION_LOCK_TIMEOUT: Duration = Duration::from_secs(5);

impl Worker {
    /// Commits one step, which performs the action, updates the job's row and bumps the schema version in one
    /// transaction. Transient errors are retried.
    pub(super) async fn write(
        &self,
        stored: &StoredMetadataRow<Job>,
        next: Job,
        term: &OwnerTerm,
        action: StepAction,
    ) -> StepResult<Job> {
        let mut attempts = STEP_CONFLICT_RETRY.begin();
        loop {
            match self.try_write(stored, next.clone(), term, action).await {
                Err(StepError::Failed(error)) if error.class() == ErrorClass::Transient => {
                    if !attempts.wait_for_retry().await {
                        return Err(StepError::Failed(error));
                    }
                }
                result => return result,
            }
        }
    }

    async fn try_write(
        &self,
        stored: &StoredMetadataRow<Job>,
        mut job: Job,
        term: &OwnerTerm,
        mut action: StepAction,
    ) -> StepResult<Job> {
        crate::failpoint("ddl::step::before")?;
        let _version_lock = match action {
            // Statements are waiting for this step.
            StepAction::Unlock => None,
            _ => tokio::time::timeout(VERSION_LOCK_TIMEOUT, self.version_lock.lock())
                .await
                .ok(),
        };
        if matches!(
            action,
            StepAction::StartValidation | StepAction::StartBuild | StepAction::StartNumbering
        ) {
            let ingests = action != StepAction::StartValidation;
            if !self.take_snapshot(&mut job, ingests).await? {
                action = StepAction::AwaitWriters;
            }
        }
        let (unchanged, deleted_ranges) = (job.clone(), job.delete_ranges);
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        ilmenite_catalog::Meta::new(&mut txn)
            .prefetch_for(job.schema_id, job.table_id)
            .await?;
        let mut step = Step::new(&mut txn, StepCatalog::new(&self.catalog, &job), &mut job);
        if let (StepAction::Begin, DdlStatement::UnlockTables { session, .. }) =
            (action, &stored.value.statement)
        {
            step.hand_over_locks(session, &self.rows.jobs().await?).await?;
        }
        let table = step.perform(action).await?;
        let needed = step.missing_locks(action);
        if needed.is_empty() {
            step.release_step_locks(action).await?;
            step.note_for_binary_log(action).await?;
        } else {
            // The step is discarded, and repeated under the locks. An invalid statement has failed by now, so
            // it locks nothing.
            job = unchanged;
            txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
            step = Step::new(&mut txn, StepCatalog::new(&self.catalog, &job), &mut job);
            step.lock(&needed).await?;
        }
        let version = step.finish().await?;
        if let Some((version, mut tables)) = version {
            job.last_schema_version = version;
            if action == StepAction::BeginRollback {
                // The wait for the previous version may have been skipped, so the next wait includes it.
                tables.append(&mut job.changed_tables);
                tables.sort_unstable();
                tables.dedup();
            }
            job.changed_tables = tables;
            // The job need not wait for a schema version that restores the schema from before the job. It
            // does wait if that version only releases locks, because other sessions stay blocked until their
            // nodes load it.
            let restores_schema = match job.statement.imports() {
                true => job.state == JobState::RollbackDone,
                false => action == StepAction::RollBackImmediately && deleted_ranges == 0,
            };
            job.skip_wait = restores_schema && !job.changed_tables.is_empty();
        } else if action == StepAction::RollBackImmediately && stored.value.stage == JobStage::Locked {
            // The job was between two lock attempts, and no longer waits for the tables' transactions.
            job.changed_tables.clear();
        }
        let submits = table.is_some();
        if let Some(table) = table {
            match action {
                StepAction::StartValidation => self.submit_validation(&mut txn, &mut job, table).await?,
                StepAction::StartNumbering => self.submit_numbering(&mut txn, &job, table).await?,
                StepAction::StartBuild => self.submit_backfill(&mut txn, &mut job, table).await?,
                _ => self.submit_finish(&mut txn, &mut job, table).await?,
            }
        }
        if job.state.is_finished() && job.end_ts == Timestamp::ZERO {
            job.end_ts = txn.start_ts();
        }
        if job.state == JobState::Paused && stored.value.state != JobState::Paused {
            job.announce(&mut txn, EventKind::Paused, Some(job.pause_reason.clone()))?;
        } else if job.stage == JobStage::Postponed && stored.value.stage != JobStage::Postponed {
            job.announce(&mut txn, EventKind::Postponed, None)?;
        }
        txn.put(stored.key.clone(), encode(&job)?, Check::None)?;
        self.commit(txn, stored, term).await?;
        if submits {
            self.tasks.wake();
        }
        Ok(job)
    }

    pub(super) async fn commit(
        &self,
        txn: Transaction,
        stored: &StoredMetadataRow<Job>,
        term: &OwnerTerm,
    ) -> StepResult<()> {
        ilmenite_job::queue::commit_step(&self.catalog, txn, stored, term).await?;
        crate::failpoint("ddl::step::after")?;
        Ok(())
    }
}
