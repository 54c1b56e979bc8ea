//! Chooses and runs the next step of a job, from its current stage until it moves to the history.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{AlterAction, DdlError, JobId, Result};
use ilmenite_base::ErrorClass;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::OwnerTerm;
use ilmenite_job::{DriverControl, JobDriver, RunningJob, StepError, StepResult};
use ilmenite_store::rows::{StoredMetadataRow, encode};
use ilmenite_store::{Check, Timestamp, Transaction, TxnMode};
use ilmenite_task::{RetryStatus, TaskError};
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::action::StepAction;
use super::lock_attempts::WaitHistory;
use crate::host::JobHost;
use crate::job::{
    EventKind, Job, JobStage, JobState, JobType, Rollback, StageJump, history_key, job_key, source_key,
    storage_key,
};

/// The time for which one attempt of a step waits for the node's SQL layer to start.
const HOST_TIMEOUT: Duration = Duration::from_secs(10);

struct DdlDriver {
    worker: Arc<Worker>,
    /// Whether the job has bypassed the queue order, only to be paused or cancelled before its first step.
    is_unstarted: bool,
    waits: WaitHistory,
}

#[boxed_async]
impl JobDriver for DdlDriver {
    type Job = StoredMetadataRow<Job>;

    async fn load(&mut self, live: &RunningJob) -> Result<Option<Self::Job>> {
        let stored = self.worker.rows.job(live.id).await?;
        Ok(stored.filter(|StoredMetadataRow { value: job, .. }| {
            let mut status = live.status.lock();
            status.seen = job.state;
            status.seen_force.clone_from(&job.force);
            // A job that was resumed in the meantime must wait in the queue again.
            let is_stopping = matches!(job.state, JobState::Cancelling | JobState::Pausing);
            !self.is_unstarted || job.stage != JobStage::Begin || is_stopping
        }))
    }

    async fn step(
        &mut self,
        stored: &Self::Job,
        live: &RunningJob,
        interrupt: &CancellationToken,
    ) -> StepResult<DriverControl> {
        let worker = &self.worker;
        let result = worker
            .round(stored, &live.term, live, &mut self.waits, interrupt)
            .await;
        // If recording the timeout fails, the next step waits for the blocking transactions again.
        if matches!(result, Err(StepError::Outlasted)) {
            drop(worker.handle_lock_wait_timeout(stored, &live.term).await);
        }
        result
    }

    fn can_fail(&self, stored: &Self::Job) -> bool {
        stored.value.rollback() != Rollback::Impossible
    }

    async fn show_retry(&self, stored: &Self::Job, live: &RunningJob, status: RetryStatus) {
        let mut next = stored.value.clone();
        next.error_count += 1;
        next.retry = Some(status);
        drop(
            self.worker
                .write(stored, next, &live.term, StepAction::JobOnly)
                .await,
        );
    }

    async fn fail(
        &self,
        stored: &Self::Job,
        live: &RunningJob,
        error: DdlError,
        _: &CancellationToken,
    ) -> StepResult<()> {
        self.worker.fail(stored, &live.term, error).await
    }

    fn on_change(&self) {
        self.worker.notify();
    }

    fn on_exit(&self, id: JobId) {
        self.worker.reap_soon(id);
        self.worker.notify();
    }
}

impl Worker {
    pub(super) fn start_driver(self: &Arc<Self>, id: JobId, term: &OwnerTerm, is_unstarted: bool) {
        let driver = DdlDriver {
            worker: self.clone(),
            is_unstarted,
            waits: WaitHistory::default(),
        };
        self.engine.start(id, term, driver);
    }

    /// Performs one iteration of the driver: chooses the next action for the job's state and stage, and
    /// commits it.
    async fn round(
        &self,
        stored: &StoredMetadataRow<Job>,
        term: &OwnerTerm,
        live: &RunningJob,
        waits: &mut WaitHistory,
        interrupt: &CancellationToken,
    ) -> StepResult<DriverControl> {
        let job = &stored.value;
        match job.state {
            JobState::Paused => {
                self.release_snapshot(stored, term).await?;
                return Ok(DriverControl::End);
            }
            JobState::Pausing => {
                self.pause(stored, term).await?;
                return Ok(DriverControl::End);
            }
            JobState::Cancelling if job.rollback() == Rollback::Unnecessary => {
                self.cancel_unstarted(stored, term).await?;
                return Ok(DriverControl::Next);
            }
            // A job in its first schema state, such as delete-only, has caused no data to be written, so its
            // rollback need not wait for any transaction.
            JobState::Cancelling if job.rollback() == Rollback::Immediate => {
                self.cancel_immediately(stored, term, interrupt).await?;
                return Ok(DriverControl::Next);
            }
            _ => {}
        }
        let mut next = job.clone();
        // A resumed job is marked as running before it waits for anything.
        let resumes = job.state == JobState::Queueing && job.stage != JobStage::Begin;
        if resumes {
            next.state = JobState::Running;
            if next.real_start_ts.0 == 0 {
                next.real_start_ts = self.store.timestamp().await?;
            }
        }
        let has_window = !resumes && !job.reorg.window.is_empty();
        if resumes || (has_window && next.pause_outside_window(self.store.timestamp().await?)) {
            self.write(stored, next, term, StepAction::JobOnly).await?;
            return Ok(DriverControl::Next);
        }
        // The first step of a rollback does not wait for the previous version, so that a blocked job enforces
        // nothing. Its definition is one rollback step away from that version too. An import has no rules to lift.
        if job.state == JobState::Cancelling {
            if job.statement.imports() {
                self.wait_for_next_step(stored, term, live, waits, interrupt)
                    .await?;
            }
            let error = next.error.get_or_insert(DdlError::JobCancelled);
            // The further steps wait for the transactions that caused a timeout, so the client gets its error now.
            next.is_outcome_ready |= matches!(error, DdlError::LockWaitTimeout);
            self.stop_tasks(job, &DdlError::JobCancelled, term, interrupt)
                .await?;
            self.write(stored, next, term, StepAction::BeginRollback).await?;
            return Ok(DriverControl::Next);
        }
        self.wait_for_next_step(stored, term, live, waits, interrupt)
            .await?;
        self.check_load_is_awaited(job).await?;
        next.retry = None;
        if next.real_start_ts.0 == 0 {
            next.real_start_ts = self.store.timestamp().await?;
        }
        let action = match job.stage {
            JobStage::Validating => self.watch_validation(stored, &mut next, term, interrupt).await?,
            JobStage::Numbering => self.watch_numbering(&mut next, term, interrupt).await?,
            JobStage::Backfill => self.watch_backfill(stored, &mut next, term, interrupt).await?,
            JobStage::Verify => self.watch_finish(stored, &mut next, term, interrupt).await?,
            JobStage::Statements | JobStage::RollingBack if job.statement.script().is_some() => {
                Box::pin(self.run_script(stored, &mut next, (term, live), interrupt)).await?
            }
            JobStage::Statements | JobStage::RollingBack if job.statement.registered().is_some() => {
                Box::pin(self.run_registered(stored, next, live, interrupt)).await?;
                return Ok(DriverControl::Next);
            }
            JobStage::Postponed => return Ok(DriverControl::End),
            JobStage::Finish => {
                self.finish(stored, term).await?;
                return Ok(DriverControl::End);
            }
            stage => StepAction::for_stage(stage),
        };
        self.prepare(&mut next, action, term, live, interrupt).await?;
        self.write(stored, next, term, action).await?;
        Ok(DriverControl::Next)
    }

    async fn cancel_unstarted(&self, stored: &StoredMetadataRow<Job>, term: &OwnerTerm) -> StepResult<()> {
        let mut next = stored.value.clone();
        next.jump(StageJump::Finish(JobState::Cancelled));
        next.error.get_or_insert(DdlError::JobCancelled);
        self.write(stored, next, term, StepAction::JobOnly).await?;
        Ok(())
    }

    async fn cancel_immediately(
        &self,
        stored: &StoredMetadataRow<Job>,
        term: &OwnerTerm,
        interrupt: &CancellationToken,
    ) -> StepResult<()> {
        let mut next = stored.value.clone();
        next.error.get_or_insert(DdlError::JobCancelled);
        if next.statement.imports() {
            self.stop_tasks(&next, &DdlError::JobCancelled, term, interrupt)
                .await?;
        }
        self.write(stored, next, term, StepAction::RollBackImmediately)
            .await
            .map(drop)
    }

    /// Performs the waits and the work that precede the transaction of `action`.
    async fn prepare(
        &self,
        job: &mut Job,
        action: StepAction,
        term: &OwnerTerm,
        live: &RunningJob,
        interrupt: &CancellationToken,
    ) -> StepResult<()> {
        // An import that restarts returns to its first stage, and any other job to the start of its task.
        if matches!(
            action,
            StepAction::Begin
                | StepAction::StartValidation
                | StepAction::StartBuild
                | StepAction::StartNumbering
        ) {
            self.stop_earlier_rounds(job, term, interrupt).await?;
        }
        match action {
            StepAction::Begin if job.stage == JobStage::Begin => {
                self.wait_for_earlier(job, live, interrupt).await?;
                self.resolve_statement(job).await?;
            }
            StepAction::StartBuild => {
                let estimate = self.estimator().estimate_starting_build(job).await;
                job.estimated = estimate.as_ref().map(|estimate| estimate.cost);
                job.layout = estimate.and_then(|estimate| estimate.layout);
            }
            StepAction::Train => Box::pin(self.train(job, interrupt)).await?,
            StepAction::FillDefaults => self.fill_defaults(job, interrupt).await?,
            StepAction::Postpone => self.release_holds(job, None).await?,
            StepAction::Drop => job.row_count += self.clear_partitions(job, interrupt).await?,
            StepAction::RollBack => {
                let reason = job.error.as_ref().unwrap_or(&DdlError::JobCancelled);
                self.stop_tasks(job, reason, term, interrupt).await?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Translates the job's query against the present schema, because the jobs before it may have changed the
    /// definitions from which the statement takes collations, types and names.
    async fn resolve_statement(&self, job: &mut Job) -> StepResult<()> {
        let Some(session) = &job.session_settings else {
            return Ok(());
        };
        let statement = self.host().await?.resolve(job, session, &self.catalog.view())?;
        let replacement = statement.for_cluster_version(&self.catalog, job.origin).await;
        job.statement = replacement.map_err(DdlError::from)?.unwrap_or(statement);
        job.kind = JobType::from_statement(&job.statement);
        Ok(())
    }

    pub(super) async fn host(&self) -> StepResult<&Arc<dyn JobHost>> {
        from_sql_layer(&self.host).await
    }

    /// Moves the job to the history, and removes its tasks, garbage collection holds and auxiliary rows.
    async fn finish(&self, stored: &StoredMetadataRow<Job>, term: &OwnerTerm) -> StepResult<()> {
        crate::failpoint("ddl::finish::before")?;
        let mut job = stored.value.clone();
        if job.state == JobState::Done {
            job.state = JobState::Synced;
        }
        job.retry = None;
        let millis = job.end_ts.millis().saturating_sub(job.real_start_ts.millis());
        if let Some(actual) = &mut job.actual_cost {
            actual.seconds = millis as f64 / 1000.0;
        }
        if job.is_reorg() {
            self.abandon_pending(&job).await?;
        }
        if job.is_reorg() || job.statement.script().is_some() {
            self.release_holds(&job, None).await?;
        }
        if job.state == JobState::Synced
            && job
                .subjobs
                .iter()
                .any(|subjob| subjob.action == AlterAction::REBUILD)
        {
            Box::pin(self.erase_related_values(&job)).await?;
        }
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        if job.is_reorg() {
            self.forget_tasks(&mut txn, &job).await?;
        }
        if job.statement.may_build() {
            txn.delete(storage_key(job.id), Check::None)?;
        }
        if job.statement.imports() || job.statement.registered().is_some() {
            txn.delete(source_key(job.id), Check::None)?;
        }
        if job.statement.script().is_some() {
            Box::pin(self.finish_script(&mut txn, &mut job)).await?;
        }
        match job.error.as_ref().filter(|_| job.state != JobState::Synced) {
            Some(error) => job.announce(&mut txn, EventKind::Failed, Some(error.to_string()))?,
            None => job.announce(&mut txn, EventKind::Done, None)?,
        }
        self.note_undone(&mut txn, &job).await?;
        Box::pin(self.retry_undo(&mut txn, &mut job)).await?;
        crate::receipt::record_outcome(&mut txn, &job).await?;
        txn.delete(job_key(job.id), Check::None)?;
        txn.put(history_key(job.id), encode(&job)?, Check::None)?;
        self.commit(txn, stored, term).await?;
        self.record_build_history(&job).await;
        tracing::info!(
            job = job.id,
            kind = job.type_name(),
            state = job.state.as_str(),
            error = job.error.as_ref().map(|error| error.class().loggable(error)),
            "DDL job finished"
        );
        Ok(())
    }

    /// Pauses the job and its tasks, keeping the build's progress.
    async fn pause(&self, stored: &StoredMetadataRow<Job>, term: &OwnerTerm) -> StepResult<()> {
        for status in self.job_tasks(&stored.value).await? {
            let reason = TaskError::new(ErrorClass::Cancelled, "the job was paused");
            match self.tasks.pause(status.task.id, reason, term).await {
                // The task stops within seconds. If the server shuts down first, the next owner completes the
                // pause.
                Ok(()) => drop(self.tasks.wait(status.task.id, &self.stop).await?),
                // A task can end at any moment, so the state in `status` cannot decide this.
                Err(ilmenite_task::Error::InvalidState { state, .. }) if state.is_final() => {}
                // The task is already failing. The failure takes precedence over the pause, so the job
                // continues to its rollback.
                Err(ilmenite_task::Error::InvalidState { .. }) => {
                    let mut next = stored.value.clone();
                    next.state = JobState::Running;
                    next.pause_reason.clear();
                    self.write(stored, next, term, StepAction::JobOnly).await?;
                    return Ok(());
                }
                Err(error) => return Err(error.into()),
            }
        }
        let mut next = stored.value.clone();
        next.state = JobState::Paused;
        next.retry = None;
        next.paused_ts = self.store.timestamp().await?;
        self.write(stored, next, term, StepAction::JobOnly).await?;
        Ok(())
    }

    /// Releases the snapshot of a build that has been paused too long. The build restarts when it is resumed.
    /// Entries that were already ingested are harmless, because the next snapshot is newer than all of them.
    /// A job of a registered kind is cancelled instead.
    async fn release_snapshot(&self, stored: &StoredMetadataRow<Job>, term: &OwnerTerm) -> StepResult<()> {
        let job = &stored.value;
        if !self.pause_has_expired(job, self.store.timestamp().await?) {
            return Ok(());
        }
        let mut next = job.clone();
        if job.statement.registered().is_some() {
            let hours = self.pause_hold.as_secs() / 3600;
            let message =
                format!("the job was cancelled, because it had been paused for {hours} h; run it again");
            next.request_cancellation(Some(DdlError::permanent(message)))?;
            return self
                .write(stored, next, term, StepAction::JobOnly)
                .await
                .map(drop);
        }
        if job.snapshot == Timestamp::ZERO {
            self.stop_earlier_rounds(job, term, &self.stop).await?;
            if let Some(import) = next.statement.import_mut() {
                import.state.pending_ts = None;
            }
            return self
                .write(stored, next, term, StepAction::JobOnly)
                .await
                .map(drop);
        }
        next.restart_build();
        next.pause_reason =
            "paused for too long to retain the build's snapshot; the build will restart from the beginning \
             when resumed"
                .into();
        let restarted = self.write(stored, next, term, StepAction::JobOnly).await?;
        // Stop the tasks and release the snapshot only after the job's record is updated. If the job is
        // resumed concurrently, that update fails, and the job still needs both. If this cleanup is
        // interrupted, the restarted build completes it.
        self.stop_earlier_rounds(&restarted, term, &self.stop).await?;
        self.release_holds(&restarted, None).await
    }
}

/// Returns a service that the node's SQL layer provides when it starts.
pub(super) async fn from_sql_layer<T>(service: &SetOnce<T>) -> StepResult<&T> {
    let service = tokio::time::timeout(HOST_TIMEOUT, service.wait()).await;
    Ok(service.map_err(|_| DdlError::Internal {
        class: ErrorClass::Transient,
        message: "the node's SQL layer has not started".into(),
    })?)
}
