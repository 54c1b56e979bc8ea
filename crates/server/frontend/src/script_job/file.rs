//! Runs the statements of a migration file, each exactly once.
//!
//! A DML statement commits together with the checkpoint after it. Any other statement that can change something lies
//! between two checkpoints. A run that finds the first of them adopts the statement's job if that has succeeded, and
//! otherwise reverts the statement's changes and repeats it.

use bytes::Bytes;
use ilmenite_alter::StepRole;
use ilmenite_alter::schema::check_equal_sizes;
use ilmenite_base::ErrorClass;
use ilmenite_ddl::{JobState, JournalEntry};
use ilmenite_error::{Result, code};
use ilmenite_formats::ScriptReader;
use ilmenite_parser::{Ddl, ParsedStatement, Statement, TransactionStatement, sql};
use ilmenite_vars::Scope;
use serde::{Deserialize, Serialize};

use super::backfill_plan::{BackfillPlan, rows_to_lock};
use super::reversal::has_lasting_effect;
use super::runner::{Runner, is_lock_conflict};
use super::submit::refused;
use crate::statement::script::reader::StatementReader;

/// The estimated number of rows above which an UPDATE or DELETE runs in batches.
const BACKFILL_ROWS: f64 = 1000.0;
/// The variables that determine how the text is split into statements.
const SYNTAX_VARIABLES: [&str; 2] = ["sql_mode", "character_set_client"];

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FilePosition {
    /// The number of statements that are complete.
    done: usize,
    /// The approximate number of statements, and the line of the present one. Both are 0 outside a file.
    count: usize,
    line: usize,
    /// The number of journal entries before the present statement, if that may have committed something.
    entries_before: Option<u64>,
    /// Each change of `SYNTAX_VARIABLES`, with the number of statements before it.
    syntax: Vec<(usize, Vec<String>)>,
    /// The numbers of the UPDATE statements since the last other DML statement.
    pub updates: Vec<usize>,
}

impl FilePosition {
    /// Returns a description of the position and its percentage, if `share` of the present statement is done.
    pub(super) fn progress(&self, share: f64) -> (String, f64) {
        if self.count == 0 {
            return (String::new(), 100.0 * share);
        }
        let (number, count) = (self.done + 1, self.count.max(self.done + 1));
        (
            format!("statement {number} of {count}"),
            100.0 * (self.done as f64 + share) / count as f64,
        )
    }

    pub(super) fn located(&self, message: &str) -> String {
        match self.line {
            0 => message.to_owned(),
            line => format!("line {line}: {message}"),
        }
    }
}

/// Estimates the number of statements. The exact number depends on the `sql_mode` that the file sets.
fn count_statements(text: &Bytes) -> usize {
    let mut reader = ScriptReader::new(text);
    let pieces = std::iter::from_fn(|| reader.next_piece(true).ok().flatten());
    pieces.filter(|piece| piece.first_token < piece.range.end).count()
}

impl Runner {
    pub(super) async fn run_file(&mut self, text: &Bytes) -> Result<()> {
        let name = self
            .task
            .job
            .statement
            .file()
            .map_or(String::new(), |file| file.name.clone());
        self.run_statements(text).await.map_err(|mut error| {
            error.message = format!("{name}, {}", self.checkpoint.file.located(&error.message));
            error
        })
    }

    async fn run_statements(&mut self, text: &Bytes) -> Result<()> {
        if self.checkpoint.has_temporary_tables {
            return Err(refused(
                "the job was interrupted, and has lost the file's temporary tables",
            ));
        }
        if self.state.checkpoint.is_empty() {
            // The text has already been converted from the client's character set.
            self.session
                .ctx
                .vars
                .set_by_name("character_set_client", "utf8mb4");
            self.checkpoint.file.count = count_statements(text).max(1);
        }
        let (mut reader, mut updates) = (StatementReader::new(text), Vec::new());
        let (resumed, vars) = (self.checkpoint.file.clone(), self.session.ctx.vars.clone());
        for number in 0.. {
            if number == resumed.done {
                self.session.ctx.vars = vars.clone();
            } else if let Some((_, values)) = resumed
                .syntax
                .iter()
                .find(|(at, _)| *at == number && number < resumed.done)
            {
                let vars = &mut self.session.ctx.vars;
                SYNTAX_VARIABLES
                    .iter()
                    .zip(values)
                    .for_each(|(name, value)| vars.set_by_name(name, value));
            }
            if number >= resumed.done {
                self.note_syntax(number)?;
            }
            let Some(statement) = reader.next(&self.session.ctx) else {
                break;
            };
            self.checkpoint.file.line = statement.line;
            let (statements, at) = statement.parsed?;
            if number >= resumed.done {
                self.checkpoint.file.done = number;
                Box::pin(self.run_statement(&statements[at], &updates)).await?;
            }
            updates.retain(|(number, _)| self.checkpoint.file.updates.contains(number));
            if self.checkpoint.file.updates.contains(&number) {
                updates.push((number, statements[at].clone()));
            }
        }
        check_equal_sizes(&self.session.ctx.engine.catalog.view(), self.task.job.id)
    }

    fn note_syntax(&mut self, number: usize) -> Result<()> {
        let value = |name: &&str| Ok(self.session.ctx.variable(name, Scope::Session)?.to_string());
        let values = SYNTAX_VARIABLES.iter().map(value).collect::<Result<Vec<_>>>()?;
        let syntax = &mut self.checkpoint.file.syntax;
        if syntax.last().is_none_or(|(_, known)| *known != values) {
            syntax.push((number, values));
        }
        Ok(())
    }

    async fn run_statement(
        &mut self,
        parsed: &ParsedStatement,
        updates: &[(usize, ParsedStatement)],
    ) -> Result<()> {
        // The next statement depends on this one, and the session has no client that could commit.
        self.session.ctx.vars.set_by_name("ilmenite_ddl_async", "OFF");
        self.session.ctx.vars.set_by_name("autocommit", "ON");
        let executed = match &parsed.statement {
            Statement::Execute { name, .. } => self.session.prepared.named(name),
            _ => None,
        };
        match &executed.unwrap_or(parsed).statement {
            Statement::Batch(batch) => {
                let batch = batch.clone();
                let plan = self
                    .plan_backfill(async |ctx| BackfillPlan::for_batch(ctx, &batch).await)
                    .await?;
                Box::pin(self.backfill(parsed, plan, batch.rows as usize)).await?;
                self.complete_dml(parsed, 0).await
            }
            Statement::Query(query) if !matches!(**query, sql::Statement::Query(_)) => {
                Box::pin(self.run_dml(parsed)).await
            }
            Statement::Transaction(TransactionStatement::Begin { .. })
            | Statement::LockTables(_)
            | Statement::FlushWithReadLock(_) => {
                let message = "transactions and table locks have no effect in a file; applications see each statement as it ends";
                if !self
                    .state
                    .warnings
                    .iter()
                    .any(|known| known.message.ends_with(message))
                {
                    self.state
                        .warn(code::unknown, self.checkpoint.file.located(message));
                }
                Ok(())
            }
            Statement::Transaction(TransactionStatement::Commit(_)) | Statement::UnlockTables => Ok(()),
            Statement::Transaction(_) => Err(refused(
                "a file commits each statement, so it cannot use ROLLBACK or savepoints",
            )),
            Statement::Use(_)
            | Statement::Prepare { .. }
            | Statement::Deallocate { .. }
            | Statement::Show(_) => self.execute(parsed).await.map(drop),
            statement => {
                let ddl = match statement {
                    Statement::Ddl(ddl) => Some((**ddl).clone()),
                    _ => None,
                };
                let is_lasting = has_lasting_effect(statement);
                Box::pin(self.run_between_checkpoints(parsed, ddl, is_lasting, updates)).await
            }
        }
    }

    async fn run_dml(&mut self, parsed: &ParsedStatement) -> Result<()> {
        if let Statement::Query(query) = &parsed.statement
            && !matches!(**query, sql::Statement::Insert(_))
            && (self.checkpoint.backfill.is_some()
                || self
                    .plan_backfill(async |ctx| rows_to_lock(ctx, query).await)
                    .await?
                    > BACKFILL_ROWS)
        {
            match self
                .plan_backfill(async |ctx| BackfillPlan::new(ctx, query).await)
                .await?
            {
                Ok(plan) => {
                    Box::pin(self.backfill(parsed, plan, self.task.job.reorg.batch_size as usize)).await?;
                    return self.complete_dml(parsed, 0).await;
                }
                Err(reason) if self.checkpoint.backfill.is_some() => {
                    return Err(refused(format!("the backfill cannot continue, because {reason}")));
                }
                Err(reason) => {
                    let message = format!("the statement ran as one transaction, because {reason}");
                    self.state
                        .warn(code::unknown, self.checkpoint.file.located(&message));
                }
            }
        }
        let (mut blocked_since, variables) = (None, self.session.ctx.user_vars.clone());
        loop {
            let result = match self.execute_uncommitted(parsed).await {
                Ok(rows) => self.complete_dml(parsed, rows).await,
                Err(error) => Err(error),
            };
            match self.end_transaction(result).await {
                Err(error) if is_lock_conflict(&error) => {
                    self.wait_to_retry(&mut blocked_since, error).await?
                }
                result => return result,
            }
            self.session.ctx.user_vars.clone_from(&variables);
        }
    }

    /// Commits the checkpoint after a DML statement.
    async fn complete_dml(&mut self, parsed: &ParsedStatement, rows: u64) -> Result<()> {
        let mut checkpoint = self.checkpoint.clone();
        let position = &mut checkpoint.file;
        match super::catch_up::update_in(parsed) {
            Some(_) => position.updates.push(position.done),
            None => position.updates.clear(),
        }
        position.done += 1;
        self.commit(checkpoint, rows, None).await
    }

    async fn run_between_checkpoints(
        &mut self,
        parsed: &ParsedStatement,
        ddl: Option<Ddl>,
        is_lasting: bool,
        updates: &[(usize, ParsedStatement)],
    ) -> Result<()> {
        let is_done = match self.checkpoint.file.entries_before {
            Some(entries) => Box::pin(self.recover_statement(entries, ddl.is_some())).await?,
            None => false,
        };
        if !is_done {
            self.checkpoint.backfill = None;
            self.mark_statement().await?;
            match ddl {
                Some(ddl) => Box::pin(self.change_schema(parsed, &ddl, updates)).await?,
                None => drop(self.execute(parsed).await?),
            }
            // A procedure can leave a transaction open.
            self.session.ctx.txn.commit().await?;
        }
        let mut checkpoint = self.checkpoint.clone();
        if is_lasting {
            self.state.lasting_lines.push(checkpoint.file.line);
        }
        checkpoint.file.done += 1;
        checkpoint.file.entries_before = None;
        self.commit(checkpoint, 0, None).await
    }

    /// Commits a checkpoint that tells a later run which entries the present statement has added.
    pub(super) async fn mark_statement(&mut self) -> Result<()> {
        let mut checkpoint = self.checkpoint.clone();
        checkpoint.file.entries_before = Some(self.task.journal.open().await?.head.entries);
        self.commit(checkpoint, 0, None).await
    }

    /// Deals with the entries that an earlier run of the present statement has added after the first `entries`. Returns
    /// whether the statement is complete.
    async fn recover_statement(&mut self, entries: u64, is_ddl: bool) -> Result<bool> {
        let head = self.task.journal.open().await?.head;
        if is_ddl
            && head.entries > entries
            && head.reversing_job.is_none()
            && head.reversed_statements == 0
            && let JournalEntry::Job(step) = self.task.journal.entry(head.entries - 1).await?
        {
            let job = self.ended_job(step.job).await?;
            match job.error.clone().filter(|_| job.state != JobState::Synced) {
                None if job.undone_by().is_none() => return Ok(step.role == StepRole::Statement),
                Some(error) if error.class() == ErrorClass::Cancelled => return Err(error.into()),
                _ => {}
            }
        }
        if Box::pin(self.revert_to(entries)).await?.skipped_rows > 0 {
            return Err(refused(
                "the job was interrupted, and cannot repeat the statement because its rows have been written since",
            ));
        }
        Ok(false)
    }
}
