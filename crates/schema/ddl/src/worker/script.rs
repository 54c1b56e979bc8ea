//! Submits, drives and cleans up script jobs. See `crate::script` for an overview.

use ilmenite_alter::{
    DdlError, DdlStatement, JobId, JobRequest, JobWarning, Result, ScriptRun, ScriptSubject, StepRole,
};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{OwnerTerm, SchemaState};
use ilmenite_error::code;
use ilmenite_store::rows::StoredMetadataRow;
use ilmenite_store::{Check, Transaction, TxnMode};
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::outcome::{StepAction, StepError, StepResult};
use super::step::Step;
use crate::host::ScriptTask;
use crate::job::{
    Job, JobPlan, JobStage, JobState, JobStore, StageJump, UndoRecord, history_key, source_key,
};
use crate::script::{
    FileState, JobStep, Journal, JournalHead, MAX_LISTED_ROWS, Reversal, create_journal, forget_file,
    journal_head, journal_heads, record_file, remove_journal, update_file,
};

impl Step<'_> {
    pub(super) async fn begin_script(&mut self) -> Result<()> {
        let job = &mut *self.job;
        match job
            .statement
            .script()
            .map(|script| (&script.subject, script.is_undo))
        {
            Some((ScriptSubject::Backfill { table, .. }, _)) => {
                let name = table.clone();
                let (schema, table) = self.require_base_table(&name).await?;
                (self.job.schema_id, self.job.table_id) = (schema.id, table.id);
            }
            Some((ScriptSubject::File(file), false)) => {
                if let Some(after) = file.after {
                    let earlier = JobStore::new(self.txn.store().clone()).history(after).await?;
                    if !earlier.is_some_and(|earlier| earlier.state == JobState::Synced) {
                        let message = format!(
                            "{} was not applied, because job {after} has not succeeded",
                            file.name
                        );
                        return Err(ilmenite_error::Error::other(ErrorClass::User, message).into());
                    }
                }
            }
            _ => {}
        }
        self.job.start_plan(JobPlan::Script);
        Ok(())
    }
}

impl Worker {
    /// Adds a script job's own rows to its submission, and records a job that a script submits in its journal.
    /// Returns the earlier job if the same file has been submitted before.
    pub(super) async fn link_script(
        &self,
        txn: &mut Transaction,
        job: &mut Job,
        request: &JobRequest,
    ) -> Result<Option<JobId>> {
        let view = self.catalog.view();
        if let Some(script) = request.statement.script() {
            if let Some(file) = script.file().filter(|_| !script.is_undo)
                && let Some(earlier) = record_file(txn, &view, job, file).await?
            {
                return Ok(Some(earlier));
            }
            txn.put(source_key(job.id), script.source.clone(), Check::None)?;
            if !script.is_undo {
                create_journal(txn, job.id)?;
            }
        }
        if let Some((run, role)) = request
            .settings
            .parent
            .filter(|_| !job.statement.changes_only_locks())
        {
            let mut write = Journal::new(&self.store, run).open().await?;
            if role == StepRole::Reversal {
                write.head.reversing_job = Some(job.id);
            } else {
                let reversal = Reversal::new(&view, &job.statement, job.id, job.undo_seconds > 0);
                write.head.note_checks(request.settings.foreign_key_checks);
                write.push_job(
                    txn,
                    JobStep {
                        job: job.id,
                        role,
                        reversal,
                    },
                )?;
            }
            write.finish(txn)?;
            job.parent = Some(run.job);
        }
        Ok(None)
    }

    /// Lets the SQL layer run or revert the job's statements, and updates `next` with the outcome.
    pub(super) async fn run_script(
        &self,
        stored: &StoredMetadataRow<Job>,
        next: &mut Job,
        term: &OwnerTerm,
        interrupt: &CancellationToken,
    ) -> StepResult<StepAction> {
        let (job, host) = (&stored.value, self.host().await?);
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let source = txn.get(&source_key(job.id)).await?.unwrap_or_default();
        let run = ScriptRun {
            job: job.id,
            journal: job.undoes().unwrap_or(job.id),
            began: txn.start_ts(),
        };
        let journal = Journal::new(&self.store, run);
        let before = journal.take_over(&mut txn).await?;
        self.commit(txn, stored, term).await?;
        let reverts = job.stage == JobStage::RollingBack || job.undoes().is_some();
        let task = ScriptTask {
            job: job.clone(),
            source,
            journal: journal.clone(),
            reverts,
            stop: interrupt.child_token(),
        };
        // The statements stop by themselves, because one that is dropped could commit without its metadata locks.
        let _stop = task.stop.clone().drop_guard();
        let running = self
            .stop
            .run_until_cancelled(tokio::spawn(host.run_script(task)))
            .await;
        let result = match running
            .filter(|_| !interrupt.is_cancelled())
            .ok_or(StepError::Interrupted)?
        {
            Ok(result) => result,
            Err(failure) if failure.is_panic() => std::panic::resume_unwind(failure.into_panic()),
            Err(_) => return Err(StepError::Interrupted),
        };
        let head = journal.open().await?.head;
        let has_advanced = match reverts {
            true => head.entries < before.entries,
            false => head.state.checkpoint != before.state.checkpoint,
        };
        match result {
            // A job that advances must not run out of retries.
            Err(error) if error.class() == ErrorClass::Transient && has_advanced => {
                tracing::warn!(job = job.id, %error, "a statement of a job failed; continuing from the checkpoint");
                return Ok(StepAction::JobOnly);
            }
            Err(error) if error.class() == ErrorClass::Transient || job.stage != JobStage::RollingBack => {
                return Err(error.into());
            }
            Err(error) => next.stop_rollback(error),
            Ok(()) if job.stage == JobStage::RollingBack => {
                next.jump(StageJump::Finish(JobState::RollbackDone))
            }
            Ok(()) => {
                next.schema_state = SchemaState::Public;
                next.jump(StageJump::Finish(JobState::Done));
            }
        }
        next.adopt_results(head, reverts);
        next.skipped_rows = journal.skipped_rows().await?;
        Ok(StepAction::JobOnly)
    }

    /// Updates the history of files, in the transaction that moves a script job to the history.
    pub(super) async fn finish_script(&self, txn: &mut Transaction, job: &mut Job) -> Result<()> {
        txn.delete(source_key(job.id), Check::None)?;
        let head = journal_head(&self.store, job.undoes().unwrap_or(job.id)).await?;
        let head = head.map(|stored| stored.value).unwrap_or_default();
        if let Some(id) = job.undoes() {
            let has_begun = head.state.entries_to_revert > head.entries;
            return match self.rows.history(id).await? {
                Some(undone) if job.state == JobState::Synced => forget_file(txn, &undone).await,
                Some(undone) if has_begun => update_file(txn, &undone, FileState::Incomplete).await,
                _ => Ok(()),
            };
        }
        if job.state != JobState::Synced && head.entries == 0 {
            return forget_file(txn, job).await;
        }
        // The windows of a file's jobs begin while it runs, and its own window must not outlast them.
        let start = job.statement.file().map_or(txn.start_ts(), |_| job.real_start_ts);
        job.undo = (job.undo_seconds > 0).then(|| UndoRecord::new(Vec::new(), job.undo_seconds, start));
        match job.state {
            JobState::Synced => update_file(txn, job, FileState::Applied).await,
            _ => update_file(txn, job, FileState::Incomplete).await,
        }
    }

    /// Deletes the journal of job `id` if the job has ended and can no longer be undone.
    pub(crate) async fn expire_journal(&self, id: JobId) -> Result<()> {
        // An undo that is submitted after this moment finds the window closed.
        let now_ms = self.store.timestamp().await?.millis();
        let is_open = |undo: &UndoRecord| undo.undone_by.is_none() && undo.until_ms > now_ms;
        let uses_it =
            |queued: &StoredMetadataRow<Job>| queued.value.id == id || queued.value.undoes() == Some(id);
        if self.rows.every_job().await?.iter().any(uses_it) {
            return Ok(());
        }
        let ended = ilmenite_store::rows::read::<Job>(&self.store, history_key(id)).await?;
        match ended.is_some_and(|job| job.value.undo.as_ref().is_some_and(is_open)) {
            true => Ok(()),
            false => remove_journal(&self.store, &self.catalog, id).await,
        }
    }

    pub(super) async fn expire_journals(&self) -> Result<()> {
        if !self.host.initialized() {
            // Only a cluster with an SQL layer has script jobs.
            return Ok(());
        }
        for id in journal_heads(&self.store).await? {
            self.expire_journal(id).await?;
        }
        Ok(())
    }

    /// Deletes the journal of a job whose undo window has been ended. A file that was only partly reverted may then
    /// be applied again.
    pub(crate) async fn purge_script(&self, job: &Job) -> Result<()> {
        if self.is_incomplete(job).await? {
            let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
            forget_file(&mut txn, job).await?;
            txn.commit(self.catalog.commit_options()?).await?;
        }
        self.expire_journal(job.id).await
    }
}

impl Job {
    /// Ends a job whose rollback has met `obstacle`. An undo of the job continues that rollback.
    fn stop_rollback(&mut self, obstacle: DdlError) {
        let cause = self.error.take().unwrap_or(DdlError::JobCancelled);
        let message = format!(
            "{cause}. The rollback has stopped: {obstacle}. ADMIN UNDO DDL JOBS {} continues it",
            self.id
        );
        self.error = Some(DdlError::Expression {
            code: cause.code(),
            message,
        });
        self.jump(StageJump::Finish(JobState::Cancelled));
    }

    fn adopt_results(&mut self, head: JournalHead, has_reverted: bool) {
        let mut warnings = head.state.warnings;
        let mut warn = |message| {
            warnings.push(JobWarning {
                code: code::cannot_undo_job,
                message,
            })
        };
        if head.skipped_rows > 0 {
            warn(format!(
                "Rows that were written meanwhile are left as they are: {}. information_schema.ddl_conflicts lists \
                 up to {MAX_LISTED_ROWS} of them",
                head.skipped_rows
            ));
        }
        for line in head.state.lasting_lines.iter().filter(|_| has_reverted) {
            warn(format!(
                "The statement in line {line} cannot be undone, and remains in effect"
            ));
        }
        (self.warnings, self.row_count) = (warnings, head.state.rows);
        if let DdlStatement::Script(script) = &mut self.statement {
            script.batches = head.state.batches;
        }
    }
}
