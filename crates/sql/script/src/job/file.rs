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
use ilmenite_error::{Error, Result, code};
use ilmenite_formats::ScriptReader;
use ilmenite_parser::{AlterAction, Ddl, ParsedStatement, Statement, sql};
use ilmenite_vars::Scope;
use serde::{Deserialize, Serialize};

use super::{Runner, is_lock_conflict};
use crate::backfill_plan::BackfillPlan;
use crate::classification::{DmlMode, StatementClass};
use crate::reader::StatementReader;
use crate::refused;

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

/// Adds the remedy to the error of a statement that makes a column NOT NULL.
fn with_remedy_for_nulls(mut error: Error, statement: &Statement) -> Error {
    let forbids_null = |action: &AlterAction| matches!(action, AlterAction::ModifyColumn { column, .. } if column.nullable == Some(false));
    if let Statement::Ddl(ddl) = statement
        && matches!(&**ddl, Ddl::AlterTable { actions, .. } if actions.iter().any(forbids_null))
        && error.code == code::invalid_use_of_null
    {
        error.message += ". If an application inserts rows without the column, add the column with a DEFAULT that reads \
                          other columns, such as DEFAULT (total * 100), or deploy code that sets it before this file";
    }
    error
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
            self.session.vars.set_by_name("character_set_client", "utf8mb4");
            self.checkpoint.file.count = count_statements(text).max(1);
        }
        let mut reader = StatementReader::new(text);
        let (resumed, vars) = (self.checkpoint.file.clone(), self.session.vars.clone());
        for number in 0.. {
            if number == resumed.done {
                self.session.vars = vars.clone();
            } else if let Some((_, values)) = resumed
                .syntax
                .iter()
                .find(|(at, _)| *at == number && number < resumed.done)
            {
                let vars = &mut self.session.vars;
                SYNTAX_VARIABLES
                    .iter()
                    .zip(values)
                    .for_each(|(name, value)| vars.set_by_name(name, value));
            }
            if number >= resumed.done {
                self.note_syntax(number)?;
            }
            let Some(statement) = reader.next(&self.session) else {
                break;
            };
            self.checkpoint.file.line = statement.line;
            let (statements, at) = statement.parsed?;
            if number >= resumed.done {
                self.checkpoint.file.done = number;
                Box::pin(self.run_statement(&statements[at])).await?;
            }
        }
        check_equal_sizes(&self.session.engine.catalog.view(), self.task.job.id)
    }

    fn note_syntax(&mut self, number: usize) -> Result<()> {
        let value = |name: &&str| Ok(self.session.variable(name, Scope::Session)?.to_string());
        let values = SYNTAX_VARIABLES.iter().map(value).collect::<Result<Vec<_>>>()?;
        let syntax = &mut self.checkpoint.file.syntax;
        if syntax.last().is_none_or(|(_, known)| *known != values) {
            syntax.push((number, values));
        }
        Ok(())
    }

    async fn run_statement(&mut self, parsed: &ParsedStatement) -> Result<()> {
        // The next statement depends on this one, and the session has no client that could commit.
        self.session.vars.set_by_name("ilmenite_ddl_async", "OFF");
        self.session.vars.set_by_name("autocommit", "ON");
        let prepared = match &parsed.statement {
            Statement::Execute { name, .. } => self.session.prepared(name).cloned(),
            _ => None,
        };
        let executed = prepared.as_ref().unwrap_or(parsed);
        match StatementClass::of(&executed.statement) {
            StatementClass::Backfill(batch) => {
                let plan = self
                    .plan_backfill(async |ctx| BackfillPlan::for_batch(ctx, batch).await)
                    .await?;
                Box::pin(self.backfill(executed, &batch.statement, plan, batch.rows as usize)).await?;
                self.complete_dml(0).await
            }
            StatementClass::Dml(query) => match self.mode_of(query, executed.params > 0).await? {
                DmlMode::Batches(plan) => {
                    let max_rows = self.task.job.reorg.batch_size as usize;
                    Box::pin(self.backfill(executed, query, *plan, max_rows)).await?;
                    self.complete_dml(0).await
                }
                DmlMode::Transaction { obstacle, .. } => {
                    if let Some(reason) = obstacle {
                        self.warn(&format!("the statement ran as one transaction, because {reason}"));
                    }
                    Box::pin(self.run_transaction(parsed)).await
                }
            },
            StatementClass::Skipped(warning) => {
                let known = &self.state.warnings;
                let is_new = |message: &&str| !known.iter().any(|known| known.message.ends_with(message));
                warning
                    .filter(is_new)
                    .into_iter()
                    .for_each(|message| self.warn(message));
                Ok(())
            }
            StatementClass::Refused(error) => Err(error),
            StatementClass::Session => self.execute(parsed).await.map(drop),
            StatementClass::Change { is_ddl, is_lasting } => {
                let result = Box::pin(self.run_between_checkpoints(parsed, is_ddl, is_lasting)).await;
                result.map_err(|error| with_remedy_for_nulls(error, &executed.statement))
            }
        }
    }

    fn warn(&mut self, message: &str) {
        self.state
            .warn(code::unknown, self.checkpoint.file.located(message));
    }

    /// Plans DML. A backfill that has begun must continue, whatever the estimates are now.
    async fn mode_of(&mut self, query: &sql::Statement, has_parameters: bool) -> Result<DmlMode> {
        if self.checkpoint.backfill.is_none() {
            return self
                .plan_backfill(async |ctx| DmlMode::of(ctx, query, has_parameters).await)
                .await;
        }
        match self
            .plan_backfill(async |ctx| BackfillPlan::new(ctx, query).await)
            .await?
        {
            Ok(plan) => Ok(DmlMode::Batches(Box::new(plan))),
            Err(reason) => Err(refused(format!("the backfill cannot continue, because {reason}"))),
        }
    }

    async fn run_transaction(&mut self, parsed: &ParsedStatement) -> Result<()> {
        let (mut blocked_since, variables) = (None, self.session.user_vars.clone());
        loop {
            let result = match self.execute_uncommitted(parsed).await {
                Ok(rows) => self.complete_dml(rows).await,
                Err(error) => Err(error),
            };
            match self.end_transaction(result).await {
                Err(error) if is_lock_conflict(&error) => {
                    self.wait_to_retry(&mut blocked_since, error).await?
                }
                result => return result,
            }
            self.session.user_vars.clone_from(&variables);
        }
    }

    /// Commits the checkpoint after a DML statement.
    async fn complete_dml(&mut self, rows: u64) -> Result<()> {
        let mut checkpoint = self.checkpoint.clone();
        checkpoint.file.done += 1;
        self.commit(checkpoint, rows).await
    }

    async fn run_between_checkpoints(
        &mut self,
        parsed: &ParsedStatement,
        is_ddl: bool,
        is_lasting: bool,
    ) -> Result<()> {
        let is_done = match self.checkpoint.file.entries_before {
            Some(entries) => Box::pin(self.recover_statement(entries, is_ddl)).await?,
            None => false,
        };
        if !is_done {
            self.checkpoint.backfill = None;
            self.mark_statement().await?;
            self.execute(parsed).await?;
            // A procedure can leave a transaction open.
            self.session.txn.commit().await?;
        }
        let mut checkpoint = self.checkpoint.clone();
        if is_lasting {
            self.state.lasting_lines.push(checkpoint.file.line);
        }
        checkpoint.file.done += 1;
        checkpoint.file.entries_before = None;
        self.commit(checkpoint, 0).await
    }

    /// Commits a checkpoint that tells a later run which entries the present statement has added.
    async fn mark_statement(&mut self) -> Result<()> {
        let mut checkpoint = self.checkpoint.clone();
        checkpoint.file.entries_before = Some(self.task.journal.open().await?.head.entries);
        self.commit(checkpoint, 0).await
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
        if Box::pin(self.revert_to(entries)).await?.conflicts > 0 {
            return Err(refused(
                "the job was interrupted, and cannot repeat the statement because its rows have been written since",
            ));
        }
        Ok(false)
    }
}
