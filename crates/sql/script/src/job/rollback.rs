//! Reverts the entries of a journal, newest first.

use std::time::Duration;

use ilmenite_alter::{AlterAction, DdlStatement, JobId};
use ilmenite_base::ErrorClass;
use ilmenite_codec::key::record_range;
use ilmenite_ddl::{Job, JobState, JobStep, JobType, JournalEntry, JournalHead, Reversal};
use ilmenite_error::{Error, Result, code};
use ilmenite_session::jobs::job_settings;
use ilmenite_store::KeyRange;
use ilmenite_table::ByteRateLimiter;

use super::{Runner, failpoint, is_lock_conflict};
use crate::refused;
use crate::reversal::reversal_requests;
use crate::revert::{Pass, Reverted, revert};

/// The longest wait for a row lock, during which the other rows of the transaction stay locked.
const MAX_LOCK_WAIT: Duration = Duration::from_millis(200);
const REVERTING: &str = "/* reverting a job's changes */";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn adds_foreign_key(statement: &DdlStatement) -> bool {
    matches!(statement, DdlStatement::AlterTable { actions, .. }
        if actions.iter().any(|action| matches!(action, AlterAction::AddForeignKey(_))))
}

fn ends_with_job(head: &JournalHead) -> bool {
    head.steps
        .last()
        .is_some_and(|(number, _)| number + 1 == head.entries)
}

impl Runner {
    pub(super) async fn revert_all(&mut self) -> Result<()> {
        let begin = |write: &mut ilmenite_ddl::JournalWrite, _: &mut _| {
            let (count, state) = (write.head.entry_count(), &mut write.head.state);
            if state.entries_to_revert == 0 {
                (state.entries_to_revert, state.rows) = (count, 0);
                state.warnings.clear();
            }
            Ok(())
        };
        self.task
            .journal
            .commit(&self.session.engine.catalog, begin)
            .await?;
        self.revert_to(0).await.map(drop)
    }

    /// Reverts entries until the first `entries` remain, and returns the journal's head.
    pub(super) async fn revert_to(&mut self, entries: u64) -> Result<JournalHead> {
        let recorder = self.session.txn.recorder.take();
        let result = self.revert_entries(entries).await;
        self.session.txn.recorder = recorder;
        result
    }

    async fn revert_entries(&mut self, entries: u64) -> Result<JournalHead> {
        let (journal, limiter) = (self.task.journal.clone(), ByteRateLimiter::default());
        limiter.set_rate(self.max_revert_speed());
        // The conflicts must have the present keys of their rows, which a schema change can alter.
        let (mut head, mut has_old_keys) = (journal.open().await?.head, true);
        let is_retry = head.entries == entries && self.task.job.undoes().is_some();
        // The entries that reopened branches have left are reverted here.
        let mut reopened_from = u64::MAX;
        while head.entries > entries {
            self.begin_revert_step()?;
            if ends_with_job(&head)
                && let JournalEntry::Job(step) = journal.entry(head.entries - 1).await?
            {
                (head, has_old_keys) = (Box::pin(self.reverse_job(&step, &head)).await?, true);
                continue;
            }
            let pass = match std::mem::take(&mut has_old_keys) && head.conflicts > 0 {
                true => Pass::Conflicts {
                    is_last: false,
                    is_retry: false,
                },
                false => Pass::Transaction,
            };
            if let [first, _, ..] = head.last_branches()
                && pass == Pass::Transaction
                && first.start < reopened_from
                && self.allows_branches(self.max_revert_speed())
            {
                reopened_from = first.start;
                head = Box::pin(self.revert_in_branches()).await?;
                continue;
            }
            let branches_below = head.end_of_branches().filter(|end| *end < head.entries);
            head = self
                .revert_rows(pass, entries.max(branches_below.unwrap_or(0)), &limiter)
                .await?;
        }
        if head.conflicts > 0 {
            self.session.begin_internal_statement(REVERTING)?;
            head = self
                .revert_rows(
                    Pass::Conflicts {
                        is_last: true,
                        is_retry,
                    },
                    entries,
                    &limiter,
                )
                .await?;
        }
        Ok(head)
    }

    pub(super) fn begin_revert_step(&mut self) -> Result<()> {
        failpoint("script::revert::before")?;
        self.session.begin_internal_statement(REVERTING)
    }

    /// A rollback ends a failure, so only an undo is throttled.
    fn max_revert_speed(&self) -> u64 {
        self.task
            .job
            .undoes()
            .map_or(0, |_| self.task.job.reorg.max_write_speed)
    }

    /// Runs `pass`, and possibly reverts further transactions, but not the first `entries`.
    pub(super) async fn revert_rows(
        &mut self,
        pass: Pass,
        entries: u64,
        limiter: &ByteRateLimiter,
    ) -> Result<JournalHead> {
        let mut blocked_since: Option<std::time::Instant> = None;
        loop {
            // The first attempts do not wait, so that they cannot cause a deadlock.
            let wait = blocked_since.map_or(Duration::ZERO, |since| (since.elapsed() / 4).min(MAX_LOCK_WAIT));
            match self.revert_and_commit(pass, entries, wait).await {
                Ok(Reverted { head, bytes, .. }) => {
                    return self.throttle(limiter, bytes).await.map(|()| head);
                }
                Err(error) if is_lock_conflict(&error) => {
                    self.wait_to_retry(&mut blocked_since, error).await?
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Runs `pass`. While that commits, it may revert the next transaction, and so on. Returns the last revert.
    async fn revert_and_commit(&mut self, pass: Pass, entries: u64, wait: Duration) -> Result<Reverted> {
        let mut reverted =
            Box::pin(revert(&mut self.session, &self.task.journal, pass, (wait, None))).await?;
        let allows_overlap =
            pass == Pass::Transaction && self.can_overlap_commits() && self.max_revert_speed() == 0;
        loop {
            let (head, commit) = (&reverted.head, self.commit_in_background());
            let has_next = head.entries > entries && !ends_with_job(head);
            let next = match allows_overlap && reverted.may_overlap && has_next {
                true => self.revert_during_commit(head).await,
                false => Ok(None),
            };
            reverted = match commit.end().await.and(next) {
                Ok(Some(next)) => next,
                Ok(None) => return Ok(reverted),
                Err(error) => return self.session.txn.rollback().await.and(Err(error)),
            };
        }
    }

    /// Reverts the transaction that is the last one under `head`. Returns `None` if it meets a lock.
    async fn revert_during_commit(&mut self, head: &JournalHead) -> Result<Option<Reverted>> {
        self.begin_revert_step()?;
        let reverting = revert(
            &mut self.session,
            &self.task.journal,
            Pass::Transaction,
            (Duration::ZERO, Some(head)),
        );
        match Box::pin(reverting).await {
            Err(error) if is_lock_conflict(&error) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Waits until a job is in the history, and loads the schema that it has left.
    pub(super) async fn ended_job(&self, id: JobId) -> Result<Job> {
        let (engine, killed) = (&self.session.engine, self.entry.killed());
        loop {
            // The job's own error is in its record.
            drop(engine.ddl.wait(id, &killed).await);
            match engine.ddl.job_details(id).await? {
                None => return Err(refused(format!("job {id} is no longer in the history"))),
                Some(job) if job.state.is_finished() && job.state != JobState::Done => {
                    engine.catalog.refresh().await?;
                    return Ok(job);
                }
                Some(_) => self.sleep(POLL_INTERVAL).await?,
            }
        }
    }

    /// Takes one step in reversing the job of the journal's last entry, and returns the new head.
    async fn reverse_job(&mut self, step: &JobStep, head: &JournalHead) -> Result<JournalHead> {
        let engine = self.session.engine.clone();
        if let Some(id) = head.reversing_job {
            return self.await_reversal(id).await;
        }
        // This fails for a job that has ended or soon will.
        engine.ddl.cancel(&[step.job]).await;
        let job = self.ended_job(step.job).await?;
        let mut settings = job_settings(&self.session)?;
        if self.task.job.undoes().is_none() {
            (settings.max_write_speed_bytes, settings.window) = (0, String::new());
        }
        let requests = reversal_requests(
            &self.session,
            (self.task.journal.run, settings),
            step,
            &job,
            &engine.catalog.view(),
        )
        .await;
        let requests = match requests {
            // An exchange ends the undo of earlier changes, which a table that will be dropped does not need.
            Err(error) if error.code == code::cannot_undo_job && self.has_created_table_of(&job).await? => {
                Some(Vec::new())
            }
            requests => requests?,
        };
        let mut warning = requests.is_none().then(|| {
            format!(
                "Job {} ({}) cannot be undone, and remains in effect",
                job.id,
                job.kind.as_str()
            )
        });
        if let Some(mut request) =
            requests.and_then(|requests| requests.into_iter().nth(head.reversed_statements))
        {
            match self.obstacle(&request.statement, &job) {
                Some(reason) => warning = Some(reason),
                None => {
                    if head.has_removed_tables {
                        self.check_no_rows_lost(&request.statement, &job).await?;
                    }
                    // The file's own orphans remain until its earlier statements have been reverted.
                    if head.first_unchecked.is_some() && adds_foreign_key(&request.statement) {
                        request.settings.foreign_key_checks = false;
                    }
                    // A rollback that discards something must retain it.
                    request.settings.undo_seconds = request.settings.undo_seconds.max(job.undo_seconds);
                    engine.ddl.submit(request).await?;
                    return Ok(self.task.journal.open().await?.head);
                }
            }
        }
        let pop = |write: &mut ilmenite_ddl::JournalWrite, txn: &mut _| {
            warning
                .into_iter()
                .for_each(|message| write.head.state.warn(code::cannot_undo_job, message));
            write.pop(txn)
        };
        Ok(self.task.journal.commit(&engine.catalog, pop).await?)
    }

    /// Returns whether `job` has altered a table that an earlier step has created.
    async fn has_created_table_of(&self, job: &Job) -> Result<bool> {
        let renames = |action: &AlterAction| matches!(action, AlterAction::RenameTable(_));
        let table = match &job.statement {
            DdlStatement::AlterTable { table, actions } if !actions.iter().any(renames) => table,
            DdlStatement::AlterPartitions { table, .. } if !job.statement.is_exchange() => table,
            _ => return Ok(false),
        };
        let drops_it = |step: &JobStep| match &step.reversal {
            Reversal::Statements(statements) => {
                matches!(&statements[..], [DdlStatement::DropTables { tables, .. }] if tables.contains(table))
            }
            _ => false,
        };
        let (steps, _) = self
            .session
            .engine
            .ddl
            .steps_of(self.task.journal.run.journal)
            .await?;
        Ok(steps.iter().any(drops_it))
    }

    /// Fails if a statement of the reversal of `job` would drop an application's rows, or a table whose predecessor
    /// cannot return. The file's own rows have been reverted.
    async fn check_no_rows_lost(&self, statement: &DdlStatement, job: &Job) -> Result<()> {
        let was_empty = matches!(
            job.statement,
            DdlStatement::CreateTable(_)
                | DdlStatement::CreateTableLike { .. }
                | DdlStatement::TruncateTable { .. }
        );
        let (DdlStatement::DropTables { tables, .. }, true) = (statement, was_empty) else {
            return Ok(());
        };
        let (view, name) = (self.session.engine.catalog.view(), &tables[0]);
        for former in &job.retained_tables {
            if !self.session.engine.ddl.retains(*former).await? {
                return Err(refused(format!(
                    "the rows that job {} has truncated from {name} are no longer retained",
                    job.id
                )));
            }
        }
        let table = view.table(&name.schema.lower, &name.table.lower);
        for (start, end) in Vec::from_iter(
            table
                .iter()
                .flat_map(|table| table.physical_ids())
                .map(record_range),
        ) {
            if self.end_of_rows(KeyRange::new(start, end)).await?.is_some() {
                return Err(refused(format!(
                    "it would drop the rows that have been written to {name} since job {} ({}); copy those that you need, \
                     and delete all of them from that table",
                    job.id,
                    job.kind.as_str()
                )));
            }
        }
        Ok(())
    }

    /// Returns a warning if a statement of the reversal of `job` would drop something that the file has not created.
    fn obstacle(&self, statement: &DdlStatement, job: &Job) -> Option<String> {
        let view = self.session.engine.catalog.view();
        match statement {
            DdlStatement::DropDatabase { name, .. } => {
                let is_used =
                    view.tables(&name.lower).next().is_some() || view.programs(&name.lower).next().is_some();
                is_used.then(|| {
                    format!("Database '{name}' is not dropped, because it has got other objects meanwhile")
                })
            }
            DdlStatement::DropTables { tables, .. } => {
                let table = view.table(&tables[0].schema.lower, &tables[0].table.lower);
                let is_other = table.is_some_and(|table| {
                    job.table_id != 0 && table.first_id() > job.table_id && job.kind == JobType::CreateTable
                });
                is_other.then(|| {
                    format!(
                        "Table '{}' is not dropped, because it has been replaced meanwhile",
                        tables[0]
                    )
                })
            }
            _ => None,
        }
    }

    /// Waits for a job that reverses a step, and records its outcome.
    async fn await_reversal(&mut self, id: JobId) -> Result<JournalHead> {
        let mut job = self.ended_job(id).await?;
        while let Some(next) = job.retried_by {
            job = self.ended_job(next).await?;
        }
        let failure = job.error.clone().filter(|_| job.state != JobState::Synced);
        let mut warnings = Vec::from_iter(
            job.warnings
                .iter()
                // A later statement of the reversal adds those keys.
                .filter(|warning| warning.code != code::foreign_key_not_recovered)
                .map(|warning| (warning.code, warning.message.clone())),
        );
        if failure.is_none() && job.loose_foreign_keys && adds_foreign_key(&job.statement) {
            let message = format!(
                "The foreign keys of table '{}' are restored without validation, because foreign_key_checks was off",
                job.table_name
            );
            warnings.push((code::no_referenced_row, message));
        }
        let engine = &self.session.engine;
        for table in job.retained_tables.iter().filter(|_| failure.is_none()) {
            if engine.ddl.retains_rows(*table).await? {
                let message = format!(
                    "The file's table '{}' is dropped, but still had rows; FLASHBACK TABLE with BY JOB {} recovers them",
                    job.table_name, job.id
                );
                warnings.push((code::data_truncated, message));
            }
        }
        let record = |write: &mut ilmenite_ddl::JournalWrite, _: &mut _| {
            write.head.reversing_job = None;
            write.head.reversed_statements += usize::from(failure.is_none());
            warnings
                .into_iter()
                .for_each(|(code, message)| write.head.state.warn(code, message));
            Ok(())
        };
        let head = self.task.journal.commit(&engine.catalog, record).await?;
        match failure {
            // The job has used up its own retries.
            Some(error) => {
                let mut error = Error::from(error).with_class(ErrorClass::User);
                error.message = format!(
                    "job {} on {}.{} has failed: {}",
                    job.id, job.schema_name, job.table_name, error.message
                );
                Err(error)
            }
            None => Ok(head),
        }
    }
}
