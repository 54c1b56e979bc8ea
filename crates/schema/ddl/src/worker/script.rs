//! Submits, drives and cleans up script jobs. See `crate::script` for an overview.

use std::collections::BTreeSet;
use std::convert::Infallible;

use ilmenite_alter::{
    DdlError, DdlStatement, JobId, JobRequest, JobWarning, NewDatabase, Result, ScriptRun, ScriptSubject,
    StepRole,
};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::file_history::{FileState, files_at};
use ilmenite_catalog::{Blocker, Name, OwnerTerm, SchemaId, SchemaInfo, SchemaState};
use ilmenite_error::code;
use ilmenite_job::{RunningJob, StepError, StepResult};
use ilmenite_store::rows::{StoredMetadataRow, encode};
use ilmenite_store::{Check, Transaction, TxnMode};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::action::StepAction;
use super::step::Step;
use crate::host::ScriptTask;
use crate::job::{
    Job, JobPlan, JobStage, JobState, JobStore, StageJump, UndoRecord, history_key, source_key,
};
use crate::script::{
    JobStep, Journal, JournalHead, Reversal, create_journal, forget_file, journal_head, journal_heads,
    remove_journal, restore_history, set_file_state,
};

impl Step<'_> {
    pub(super) async fn begin_script(&mut self) -> Result<()> {
        let job = &mut *self.job;
        match job
            .statement
            .script()
            .map(|script| (&script.subject, script.is_undo))
        {
            Some((ScriptSubject::Backfill { table, .. } | ScriptSubject::Expiry { table }, _)) => {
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

    /// Creates a database that gets the files of an earlier one's `history`.
    pub(super) async fn create_recovered_schema(
        &mut self,
        new: NewDatabase,
        history: SchemaId,
    ) -> Result<SchemaInfo> {
        let is_in_use = self
            .names
            .view()
            .schemas()
            .any(|schema| schema.history_id() == history);
        let schema = self.create_schema(new, (!is_in_use).then_some(history)).await?;
        if is_in_use {
            // A file has recreated the database, and the recovered tables predate some of the files.
            let mut files = files_at(self.txn.store(), Some(history), self.txn.start_ts()).await?;
            files.truncate(files.iter().rposition(|file| file.drops_database).unwrap_or(0));
            restore_history(self.txn, schema.id, files, false).await?;
        }
        Ok(schema)
    }

    /// Returns the id of the history that lists this job's file, if that file belongs to `database`.
    pub(super) async fn history_of_parent(&self, database: &Name) -> Result<Option<SchemaId>> {
        let Some(parent) = self.job.parent else {
            return Ok(None);
        };
        let jobs = JobStore::new(self.txn.store().clone());
        let mut file_job = jobs.job(parent).await?.map(|stored| stored.value);
        if let Some(undone) = file_job.as_ref().and_then(Job::undoes) {
            file_job = jobs.history(undone).await?;
        }
        let is_own = |job: &Job| {
            job.statement
                .file()
                .is_some_and(|file| file.database.lower == database.lower)
        };
        Ok(file_job.filter(is_own).map(|job| job.schema_id))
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
                && let Some(earlier) = self.list_file(txn, job, file).await?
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
                write.head.has_removed_tables |= reversal.brings_back_table(&job.statement);
                write.head.note_checks(request.settings.foreign_key_checks);
                write.push_job(JobStep {
                    job: job.id,
                    role,
                    reversal,
                })?;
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
        (term, live): (&OwnerTerm, &RunningJob),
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
        // Neither `apply` nor a backup must take a half-undone file for applied.
        if let Some(id) = job.undoes()
            && let Some(undone) = self.rows.history(id).await?
        {
            set_file_state(&mut txn, &undone, FileState::Incomplete).await?;
        }
        self.commit(txn, stored, term).await?;
        let reverts = job.stage == JobStage::RollingBack || job.undoes().is_some();
        let (blockers, blocked) = watch::channel(Vec::new());
        let task = ScriptTask {
            blockers,
            job: job.clone(),
            source,
            journal: journal.clone(),
            reverts,
            runs_branches: false,
            stop: interrupt.child_token(),
        };
        // The statements stop by themselves, because one that is dropped could commit without its metadata locks.
        let _stop = task.stop.clone().drop_guard();
        let running = tokio::select! {
            biased;
            running = self.stop.run_until_cancelled(tokio::spawn(host.run_script(task))) => running,
            never = self.follow_blockers(job, blocked, live) => match never {},
        };
        live.status.lock().blockers.clear();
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
            true => head.entry_count() < before.entry_count(),
            false => head.state.checkpoint != before.state.checkpoint,
        };
        match result {
            // A job that advances must not run out of retries.
            Err(error) if error.class() == ErrorClass::Transient && has_advanced => {
                tracing::warn!(job = job.id, %error, "a statement of a job failed; continuing from the checkpoint");
                return Ok(StepAction::JobOnly);
            }
            Err(error) if self.is_disk_full(&error) => {
                (next.state, next.pause_reason) = (JobState::Pausing, error.message);
                return Ok(StepAction::JobOnly);
            }
            Err(error) if error.class() == ErrorClass::Transient || !reverts => {
                return Err(DdlError::from(error).into());
            }
            Err(error) => next.stop_reverting(&error.into(), run.journal),
            Ok(()) if reverts && head.conflicts > 0 => {
                let (rows, id) = (head.conflicts, run.journal);
                let message = format!(
                    "job {id} is incomplete, because later writes conflict with it; rows that are not restored: {rows}. \
                     information_schema.ddl_conflicts lists them. Give them their old values or the job's, or accept \
                     them with ADMIN PURGE DDL JOBS {id}"
                );
                let code = code::cannot_undo_job;
                next.stop_reverting(&DdlError::Expression { code, message }, id);
            }
            Ok(()) if job.stage == JobStage::RollingBack => {
                next.jump(StageJump::Finish(JobState::RollbackDone))
            }
            Ok(()) => {
                next.schema_state = SchemaState::Public;
                next.jump(StageJump::Finish(JobState::Done));
            }
        }
        next.skipped_rows = journal.skipped_rows().await?;
        next.adopt_results(head, reverts);
        Ok(StepAction::JobOnly)
    }

    /// Returns whether a script has failed for lack of space. The errors of the journal's own writes have no code.
    fn is_disk_full(&self, error: &ilmenite_error::Error) -> bool {
        error.code == code::disk_full
            || (error.class() == ErrorClass::Resource && self.store.disk_shortfall() > 0)
    }

    /// Shows the transactions that block a script's statements, and kills them if the job is forced.
    async fn follow_blockers(
        &self,
        job: &Job,
        mut blocked: watch::Receiver<Vec<Blocker>>,
        live: &RunningJob,
    ) -> Infallible {
        while blocked.wait_for(|blockers| !blockers.is_empty()).await.is_ok() {
            let show = |blockers: &Vec<Blocker>| {
                live.status.lock().blockers.clone_from(blockers);
                blockers.is_empty()
            };
            tokio::select! {
                biased;
                _ = blocked.wait_for(show) => {}
                never = self.kill_blockers(job, Instant::now(), live) => match never {},
            }
        }
        std::future::pending().await
    }

    /// Updates the history of files, in the transaction that moves a script job to the history.
    pub(super) async fn finish_script(&self, txn: &mut Transaction, job: &mut Job) -> Result<()> {
        txn.delete(source_key(job.id), Check::None)?;
        let head = journal_head(&self.store, job.undoes().unwrap_or(job.id)).await?;
        let head = head.map(|stored| stored.value).unwrap_or_default();
        if job.statement.expires_rows() {
            job.row_count = head.state.rows;
            return Ok(());
        }
        if let Some(id) = job.undoes() {
            let Some(mut undone) = self.rows.history(id).await? else {
                return Ok(());
            };
            if job.state == JobState::Synced {
                return forget_file(txn, &undone).await;
            } else if let Some(undo) = undone.undo.as_mut().filter(|_| head.is_partly_reverted()) {
                undo.is_incomplete = true;
                txn.put(history_key(id), encode(&undone)?, Check::None)?;
                set_file_state(txn, &undone, FileState::Incomplete).await?;
            } else if undone.undo.as_ref().is_some_and(|undo| !undo.is_incomplete) {
                set_file_state(txn, &undone, FileState::Applied).await?;
            }
            return Ok(());
        }
        let is_incomplete = job.state != JobState::Synced;
        if is_incomplete && head.is_empty() {
            return forget_file(txn, job).await;
        }
        // The windows of a file's jobs begin while it runs, and its own window must not outlast them.
        let start = job.statement.file().map_or(txn.start_ts(), |_| job.real_start_ts);
        job.undo = (job.undo_seconds > 0 || is_incomplete).then(|| UndoRecord {
            is_incomplete,
            ..UndoRecord::new(Vec::new(), job.undo_seconds, start)
        });
        match is_incomplete {
            true => set_file_state(txn, job, FileState::Incomplete).await,
            false => self.mark_applied(txn, job, &head.steps).await,
        }
    }

    /// Deletes the journals of those jobs that have ended and can no longer be undone.
    async fn expire(&self, ids: &[JobId]) -> Result<()> {
        // An undo that is submitted after this moment finds the window closed.
        let now = self.store.timestamp().await?;
        let is_open = |undo: &UndoRecord| undo.undone_by.is_none() && !undo.has_expired(now);
        let used = self.used_journals().await?;
        for id in ids.iter().filter(|id| !used.contains(id)) {
            let ended = ilmenite_store::rows::read::<Job>(&self.store, history_key(*id)).await?;
            if !ended.is_some_and(|job| job.value.undo.as_ref().is_some_and(is_open)) {
                remove_journal(&self.store, &self.catalog, *id).await?;
            }
        }
        Ok(())
    }

    /// Returns the jobs of the files that are running, being undone or partly reverted.
    pub(super) async fn steps_of_unfinished_files(&self) -> Result<BTreeSet<JobId>> {
        let (used, mut steps) = (self.used_journals().await?, BTreeSet::new());
        for id in journal_heads(&self.store).await? {
            let is_incomplete = |job: Job| job.undo.is_some_and(|undo| undo.is_incomplete);
            if (used.contains(&id) || self.rows.history(id).await?.is_some_and(is_incomplete))
                && let Some(head) = journal_head(&self.store, id).await?
            {
                steps.extend(head.value.steps.iter().map(|(_, job)| *job));
            }
        }
        Ok(steps)
    }

    /// Returns the journals that queued jobs may use.
    async fn used_journals(&self) -> Result<BTreeSet<JobId>> {
        let queued = self.rows.every_job().await?.into_iter().map(|job| job.value);
        Ok(queued.map(|job| job.undoes().unwrap_or(job.id)).collect())
    }

    pub(super) async fn expire_journals(&self) -> Result<()> {
        if !self.host.initialized() {
            // Only a cluster with an SQL layer has script jobs.
            return Ok(());
        }
        let journals = journal_heads(&self.store).await?;
        self.expire(&journals).await?;
        Ok(ilmenite_table::fold_row_moves(&self.catalog, !journals.is_empty()).await?)
    }

    /// Deletes the journal of a job whose undo window has been ended. A file that was only partly reverted may then
    /// be applied again.
    pub(crate) async fn purge_script(&self, job: &Job) -> Result<()> {
        if self.is_incomplete(job).await? {
            let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
            forget_file(&mut txn, job).await?;
            txn.commit(self.catalog.commit_options()?).await?;
        }
        self.expire(&[job.id]).await
    }
}

impl Job {
    /// Ends a job whose rollback or undo has met `obstacle`. An undo of the job `journal` continues it.
    fn stop_reverting(&mut self, obstacle: &DdlError, journal: JobId) {
        let remedy = format!("ADMIN UNDO DDL JOBS {journal} continues it");
        let (code, message) = if self.stage == JobStage::RollingBack {
            let cause = self.error.take().unwrap_or(DdlError::JobCancelled);
            (
                cause.code(),
                format!("{cause}. The rollback has stopped: {obstacle}. {remedy}"),
            )
        } else {
            (
                obstacle.code(),
                format!("The undo has stopped: {obstacle}. {remedy}"),
            )
        };
        self.error = Some(DdlError::Expression { code, message });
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
        if !self.skipped_rows.is_empty() {
            warn("Release 0.3 has left rows as they are; information_schema.ddl_conflicts lists them".into());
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
