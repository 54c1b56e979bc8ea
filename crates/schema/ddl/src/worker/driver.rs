//! Drives one job from its current stage until it moves to the history.

use std::time::Duration;

use ilmenite_alter::{DdlError, JobId};
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_catalog::{LockMode, OwnerTerm, SchemaState, SchemaVersion, TableId};
use ilmenite_store::rows::{StoredMetadataRow, encode};
use ilmenite_store::{Check, Timestamp, Transaction, TxnMode};
use ilmenite_task::{TaskError, TaskState};
use tokio_util::sync::CancellationToken;

use super::failure::StepFailures;
use super::outcome::{StepAction, StepError, StepResult};
use super::step::Step;
use super::step_catalog::StepCatalog;
use super::{RunningJob, Worker};
use crate::job::{EventKind, Job, JobStage, JobState, history_key, job_key, source_key, storage_key};

/// The retry policy for a step whose transaction conflicts with another. The step counts as failed only after
/// these retries.
const CONFLICT: RetryPolicy = RetryPolicy {
    max_attempts: 20,
    max_elapsed: Duration::from_secs(60),
    base_delay: Duration::from_millis(1),
    max_delay: Duration::from_millis(20),
};
/// The delay before rereading a job's row that was changed concurrently.
const LOST_PAUSE: Duration = Duration::from_millis(5);
/// The interval at which to check for blocking transactions once `lock_wait_timeout` has elapsed.
const OUTLASTED_PAUSE: Duration = Duration::from_millis(100);

impl Worker {
    /// Runs a job's steps until the job finishes or pauses, or the owner's term ends. `untouched` means that
    /// the job bypassed the queue order, only to be paused or cancelled before its first step.
    pub(super) async fn drive(&self, id: JobId, term: OwnerTerm, live: &RunningJob, untouched: bool) {
        let mut waited_for = 0;
        let mut failures = StepFailures::default();
        loop {
            let interrupt = live.arm();
            if self.stop.is_cancelled() || !self.catalog.owner_term().is_some_and(|now| now == term) {
                return;
            }
            let stored = match self.rows.job(id).await {
                Ok(Some(stored)) => stored,
                Ok(None) => return,
                Err(error) => {
                    if !self.back_off(&mut failures, &error, &interrupt).await {
                        return;
                    }
                    continue;
                }
            };
            let job = &stored.value;
            live.status.lock().seen = job.state;
            if untouched
                && job.stage == JobStage::Begin
                && !matches!(job.state, JobState::Cancelling | JobState::Pausing)
            {
                // The job was resumed in the meantime, so it must wait in the queue again.
                return;
            }
            match self
                .round(&stored, &term, live, &mut waited_for, &interrupt)
                .await
            {
                Ok(DriverControl::Next) => failures = StepFailures::default(),
                Ok(DriverControl::End) => return,
                Err(StepError::Interrupted) => {}
                // If recording the lock wait timeout in the job fails, the next iteration waits for the
                // blocking transactions again.
                Err(StepError::Outlasted) => drop(self.outlasted(&stored, &term).await),
                // The row was changed concurrently or the owner's term is ending, so there is no need to
                // retry immediately.
                Err(StepError::Lost) => tokio::time::sleep(LOST_PAUSE).await,
                Err(StepError::Failed(error)) => {
                    if !self
                        .failed(&stored, &term, error, &mut failures, &interrupt)
                        .await
                    {
                        return;
                    }
                }
                Err(StepError::Final(error)) => {
                    if !self
                        .fail_job(&stored, &term, error, &mut failures, &interrupt)
                        .await
                    {
                        return;
                    }
                }
            }
            self.notify();
        }
    }

    /// Performs one iteration of the driver: chooses the next action for the job's state and stage, and
    /// commits it.
    async fn round(
        &self,
        stored: &StoredMetadataRow<Job>,
        term: &OwnerTerm,
        live: &RunningJob,
        waited_for: &mut i64,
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
            JobState::Cancelling if job.stage == JobStage::Begin => {
                self.cancel_unstarted(stored, term).await?;
                return Ok(DriverControl::Next);
            }
            // A job in its first schema state, such as delete-only, has caused no data to be written, so its
            // rollback need not wait for any transaction.
            JobState::Cancelling if self.is_first_state(job) => {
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
        }
        let has_window = !resumes && !job.reorg.window.is_empty();
        if resumes || (has_window && next.pause_outside_window(self.store.timestamp().await?)) {
            self.write(stored, next, term, StepAction::JobOnly).await?;
            return Ok(DriverControl::Next);
        }
        if job.last_schema_version > *waited_for && !job.skip_wait {
            self.wait_synced(job, job.last_schema_version, &job.changed_tables, live, interrupt)
                .await?;
            *waited_for = job.last_schema_version;
        }
        if job.state == JobState::Cancelling {
            next.error.get_or_insert(DdlError::JobCancelled);
            self.stop_tasks(job, &DdlError::JobCancelled, term, interrupt)
                .await?;
            self.write(stored, next, term, StepAction::BeginRollback).await?;
            return Ok(DriverControl::Next);
        }
        self.check_load_is_awaited(job).await?;
        next.retry = None;
        if next.real_start_ts.0 == 0 {
            next.real_start_ts = self.store.timestamp().await?;
        }
        let action = match job.stage {
            JobStage::Begin | JobStage::Locked => self.make_ready(job, term, live, interrupt).await?,
            JobStage::DeleteOnly => StepAction::Advance(SchemaState::WriteOnly, JobStage::WriteOnly),
            JobStage::Validate => {
                self.stop_earlier_rounds(job, term, interrupt).await?;
                StepAction::StartValidation
            }
            JobStage::Validating => self.watch_validation(stored, &mut next, term, interrupt).await?,
            JobStage::WriteOnly => {
                self.stop_earlier_rounds(job, term, interrupt).await?;
                let estimate = self.estimator().estimate_of_build(job).await;
                next.estimated = estimate.as_ref().map(|estimate| estimate.cost);
                next.layout = estimate.and_then(|estimate| estimate.layout);
                StepAction::StartBuild
            }
            JobStage::Backfill => self.watch_backfill(stored, &mut next, term, interrupt).await?,
            JobStage::Barrier => StepAction::Touch(JobStage::Reconcile),
            JobStage::Reconcile => StepAction::StartFinish,
            JobStage::Verify => self.watch_finish(stored, &mut next, term, interrupt).await?,
            JobStage::Postponed => return Ok(DriverControl::End),
            JobStage::Publish => StepAction::Publish,
            JobStage::Dropping => {
                next.row_count += self.clear_partitions(job, interrupt).await?;
                StepAction::Drop
            }
            JobStage::RollingBack => {
                let why = job.error.as_ref().unwrap_or(&DdlError::JobCancelled);
                self.stop_tasks(job, why, term, interrupt).await?;
                StepAction::RollBack
            }
            JobStage::Finish => {
                self.finish(stored, term).await?;
                return Ok(DriverControl::End);
            }
        };
        let action = match self.postponed(job, action).await? {
            StepAction::Publish if job.foreign_keys_wait => StepAction::AddForeignKeys,
            StepAction::Publish => self.copy_before_publish(&mut next, term, interrupt).await?,
            action => action,
        };
        self.write(stored, next, term, action).await?;
        Ok(DriverControl::Next)
    }

    async fn cancel_unstarted(&self, stored: &StoredMetadataRow<Job>, term: &OwnerTerm) -> StepResult<()> {
        let mut next = stored.value.clone();
        (next.state, next.stage) = (JobState::Cancelled, JobStage::Finish);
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
        self.write(stored, next, term, StepAction::RollBackAtOnce)
            .await
            .map(drop)
    }

    /// Returns whether the table is still compatible with the definition that transactions from before the
    /// job use, so that the job can roll back without waiting. For an import, this holds until the job ends.
    pub(super) fn is_first_state(&self, job: &Job) -> bool {
        matches!(job.stage, JobStage::Locked | JobStage::DeleteOnly)
            || job.statement.imports()
            || (job.stage == JobStage::Publish && job.reorg.round == 0 && !job.is_reorg())
    }

    /// Commits one step, which performs the action, updates the job's row and bumps the schema version in one
    /// transaction. Transient errors are retried.
    pub(super) async fn write(
        &self,
        stored: &StoredMetadataRow<Job>,
        next: Job,
        term: &OwnerTerm,
        action: StepAction,
    ) -> StepResult<Job> {
        let mut attempts = CONFLICT.begin();
        loop {
            match self.try_write(stored, next.clone(), term, action).await {
                Err(StepError::Failed(error)) if error.class() == ErrorClass::Transient => {
                    if !attempts.again().await {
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
        action: StepAction,
    ) -> StepResult<Job> {
        crate::failpoint("ddl::step::before")?;
        let _versions = self.version_lock.lock().await;
        if matches!(action, StepAction::StartValidation | StepAction::StartBuild) {
            self.take_snapshot(&mut job).await?;
        }
        let needed = self.needed_locks(&job, action).await?;
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let names = StepCatalog::new(&self.catalog, &job);
        let mut step = Step::new(&mut txn, names, &mut job);
        let mut table = None;
        let gone = step.job.delete_ranges;
        match action {
            _ if !needed.is_empty() => step.lock(&needed).await?,
            StepAction::Begin => step.begin().await?,
            StepAction::Advance(state, stage) => {
                step.advance_indexes(state, stage).await?;
            }
            StepAction::StartBuild if step.job.statement.imports() => {
                table = Some(step.begin_filling().await?)
            }
            StepAction::StartBuild => {
                table = Some(
                    step.advance_indexes(SchemaState::WriteReorganization, JobStage::Backfill)
                        .await?
                        .1,
                );
            }
            StepAction::StartValidation | StepAction::StartFinish => table = Some(step.table_built().await?),
            StepAction::Touch(stage) => step.touch_table(stage).await?,
            StepAction::Postpone => step.postpone().await?,
            StepAction::AddForeignKeys => step.add_waiting_foreign_keys().await?,
            StepAction::LockForCopy => step.lock_for_copy().await?,
            StepAction::Publish => step.publish().await?,
            StepAction::Drop => step.drop_further().await?,
            StepAction::BeginRollback => step.begin_rollback().await?,
            StepAction::RollBack => step.roll_back_further().await?,
            StepAction::RollBackAtOnce => step.roll_back_immediately().await?,
            StepAction::JobOnly => {}
        }
        if needed.is_empty() {
            // The step needs a table lock that the dry run in `needed_locks` did not predict, so it is
            // retried. This can happen if the AUTO_INCREMENT counter has advanced since the dry run.
            if may_lock(step.job, action) && step.names.locks.needs_more() {
                return Err(StepError::Lost);
            }
            step.settle_locks(action).await?;
            step.note_for_binary_log(action).await?;
        }
        let version = step.finish().await?;
        if let Some((version, tables)) = version {
            job.last_schema_version = version;
            job.changed_tables = tables;
            // The job need not wait for a schema version that restores the schema from before the job. It
            // does wait if that version only releases locks, because other sessions stay blocked until their
            // nodes load it.
            let is_as_before = match job.statement.imports() {
                true => job.state == JobState::RollbackDone,
                false => action == StepAction::RollBackAtOnce && gone == 0,
            };
            job.skip_wait = is_as_before && !job.changed_tables.is_empty();
        }
        let submits = table.is_some();
        if let Some(table) = table {
            match action {
                StepAction::StartValidation => self.submit_validation(&mut txn, &mut job, table).await?,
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

    /// Returns the tables that must be locked before `action`. They are found by a dry run in a transaction
    /// that is never committed, so an invalid statement locks nothing.
    pub(super) async fn needed_locks(
        &self,
        job: &Job,
        action: StepAction,
    ) -> StepResult<Vec<(TableId, LockMode)>> {
        if !may_lock(job, action) {
            return Ok(Vec::new());
        }
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let mut job = job.clone();
        let names = StepCatalog::new(&self.catalog, &job);
        let mut step = Step::new(&mut txn, names, &mut job);
        match action {
            StepAction::Begin => step.begin().await?,
            _ => step.publish().await?,
        }
        Ok(step.names.locks.into_needed())
    }

    /// Commits a step, provided that the job's row is unchanged and that the owner's term and the node's
    /// lease are still valid.
    async fn commit(
        &self,
        mut txn: Transaction,
        stored: &StoredMetadataRow<Job>,
        term: &OwnerTerm,
    ) -> StepResult<()> {
        for condition in [stored.unchanged(), term.guard()] {
            txn.require(condition.key, condition.value);
        }
        let committed = txn.commit(self.catalog.commit_options()?).await;
        if matches!(committed, Err(ilmenite_store::Error::CommitTooLate { .. })) {
            self.catalog.lease_refused();
        }
        committed?;
        crate::failpoint("ddl::step::after")?;
        Ok(())
    }

    /// Waits until every node has loaded `version` and every transaction that uses an older version of
    /// `tables` has ended. The blockers are published in `live` during the wait.
    async fn wait_synced(
        &self,
        job: &Job,
        version: SchemaVersion,
        tables: &[TableId],
        live: &RunningJob,
        interrupt: &CancellationToken,
    ) -> StepResult<()> {
        crate::failpoint("ddl::wait::before")?;
        let waiting = self
            .catalog
            .wait_synced(job.id, version, tables, interrupt, |blockers| {
                live.status.lock().blockers = blockers;
            });
        let waited = tokio::select! {
            biased;
            waited = waiting => Some(waited),
            () = transactions_outlast(job, live) => None,
        };
        live.status.lock().blockers.clear();
        let Some(waited) = waited else {
            return Err(StepError::Outlasted);
        };
        match waited {
            // Lock statements and imports do not wait for read-only transactions, which may still use an
            // older table version. The tables therefore cannot be recorded as up to date on all nodes.
            Ok(()) if job.statement.is_about_locks() || job.statement.imports() => Ok(()),
            Ok(()) => {
                // Record the table versions that all nodes now have. They can be taken from the current
                // schema, because no other job can have changed these tables during the wait.
                let view = self.catalog.view();
                let mut synced = self.synced.lock();
                for table in tables {
                    match view.table_by_id(*table) {
                        Some(info) => synced.insert(*table, info.update_ts),
                        None => synced.remove(table),
                    };
                }
                Ok(())
            }
            Err(_) if interrupt.is_cancelled() => Err(StepError::Interrupted),
            Err(error) => Err(error.into()),
        }
    }

    /// Performs the waits and checks that precede the job's first schema change. It runs again after the job
    /// has locked its tables.
    async fn make_ready(
        &self,
        job: &Job,
        term: &OwnerTerm,
        live: &RunningJob,
        interrupt: &CancellationToken,
    ) -> StepResult<StepAction> {
        // An import that restarts returns to the first stage, so the tasks of its earlier attempt may still
        // be running.
        self.stop_earlier_rounds(job, term, interrupt).await?;
        if job.stage != JobStage::Locked {
            self.wait_for_earlier(job, live, interrupt).await?;
        }
        self.check_coming_rows(job, interrupt).await?;
        Ok(StepAction::Begin)
    }

    /// Waits until all nodes have the current version of the job's tables. They may not have it yet, because
    /// an earlier job that was cancelled in its first schema state does not wait for its rollback version
    /// (`skip_wait`). Another change on top of that version could leave nodes two versions apart.
    async fn wait_for_earlier(
        &self,
        job: &Job,
        live: &RunningJob,
        interrupt: &CancellationToken,
    ) -> StepResult<()> {
        self.catalog.refresh().await?;
        if job.statement.begins_with_locks() {
            // No wait is needed if the job's first step only takes locks. That step changes no table, and the
            // job waits for all nodes to load the resulting schema version before it changes anything.
            return Ok(());
        }
        let view = self.catalog.view();
        let mut tables = Vec::new();
        for involved in &job.involving {
            match &involved.table {
                Some(name) => tables.extend(view.table(&involved.schema, name)),
                None => tables.extend(view.tables(&involved.schema)),
            }
        }
        let unknown: Vec<TableId> = {
            let synced = self.synced.lock();
            let of = tables
                .iter()
                .filter(|table| synced.get(&table.id) != Some(&table.update_ts));
            of.map(|table| table.id).collect()
        };
        if unknown.is_empty() {
            return Ok(());
        }
        self.wait_synced(job, view.version(), &unknown, live, interrupt)
            .await
    }

    /// Moves the job to the history, and removes its tasks, garbage collection holds and auxiliary rows.
    async fn finish(&self, stored: &StoredMetadataRow<Job>, term: &OwnerTerm) -> StepResult<()> {
        crate::failpoint("ddl::finish::before")?;
        let mut job = stored.value.clone();
        if job.state == JobState::Done {
            job.state = JobState::Synced;
        }
        job.retry = None;
        if let Some(taken) = &mut job.actual_cost {
            let millis = job.end_ts.millis().saturating_sub(job.real_start_ts.millis());
            taken.seconds = millis as f64 / 1000.0;
        }
        if job.is_reorg() {
            self.abandon_pending(&job).await?;
            self.release_holds(&job, None).await?;
        }
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        if job.is_reorg() {
            self.forget_tasks(&mut txn, &job).await?;
        }
        if job.statement.may_build() {
            txn.delete(storage_key(job.id), Check::None)?;
        }
        if job.statement.imports() {
            txn.delete(source_key(job.id), Check::None)?;
        }
        match job.error.as_ref().filter(|_| job.state != JobState::Synced) {
            Some(error) => job.announce(&mut txn, EventKind::Failed, Some(error.to_string()))?,
            None => job.announce(&mut txn, EventKind::Done, None)?,
        }
        self.note_undone(&mut txn, &job).await?;
        crate::receipt::record_outcome(&mut txn, &job).await?;
        txn.delete(job_key(job.id), Check::None)?;
        txn.put(history_key(job.id), encode(&job)?, Check::None)?;
        self.commit(txn, stored, term).await?;
        self.learn(&job).await;
        tracing::info!(
            job = job.id,
            kind = job.kind.as_str(),
            state = job.state.as_str(),
            error = job.error.as_ref().map(tracing::field::display),
            "DDL job finished"
        );
        Ok(())
    }

    /// Pauses the job and its tasks, keeping the build's progress.
    async fn pause(&self, stored: &StoredMetadataRow<Job>, term: &OwnerTerm) -> StepResult<()> {
        for status in self.job_tasks(&stored.value).await? {
            if !status.task.state.is_final() && status.task.state != TaskState::Paused {
                let why = TaskError::new(ErrorClass::Cancelled, "the job was paused");
                match self.tasks.pause(status.task.id, why, term).await {
                    Ok(()) => {}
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
                // The task stops within seconds. If the server shuts down first, the next owner completes the
                // pause.
                self.tasks.wait(status.task.id, &self.stop).await?;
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
    async fn release_snapshot(&self, stored: &StoredMetadataRow<Job>, term: &OwnerTerm) -> StepResult<()> {
        let job = &stored.value;
        if !self.pause_is_over(job, self.store.timestamp().await?) {
            return Ok(());
        }
        let mut next = job.clone();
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
        let given_up = self.write(stored, next, term, StepAction::JobOnly).await?;
        // Stop the tasks and release the snapshot only after the job's record is updated. If the job is
        // resumed concurrently, that update fails, and the job still needs both. If this cleanup is
        // interrupted, the restarted build completes it.
        self.stop_earlier_rounds(&given_up, term, &self.stop).await?;
        self.release_holds(&given_up, None).await
    }
}

/// Completes when transactions have blocked the job for longer than its session's `lock_wait_timeout`.
async fn transactions_outlast(job: &Job, live: &RunningJob) {
    let Some(seconds) = job.lock_wait_seconds.filter(|_| !job.is_outcome_ready) else {
        return std::future::pending().await;
    };
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    // An unresponsive node does not count as a blocking transaction. The wait for such a node ends when its
    // lease expires.
    while !live.status.lock().blockers.iter().any(|b| b.connection_id != 0) {
        tokio::time::sleep(OUTLASTED_PAUSE).await;
    }
}

enum DriverControl {
    Next,
    End,
}

fn may_lock(job: &Job, action: StepAction) -> bool {
    matches!(action, StepAction::Begin | StepAction::Publish) && job.needs_locks()
}
