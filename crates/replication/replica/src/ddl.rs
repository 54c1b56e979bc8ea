//! Follows the statements in a source's log, other than transaction control and DML.
//!
//! 1. `settings` recovers the session in which the source ran the statement.
//! 2. `text` parses the statement in the source's dialect, and `collations` replaces unknown collations in its tree.
//! 3. `classify` finds the statement's object. `programs` follows routines, triggers and events. Accounts are
//!    recorded by `skipped`, and statements that change no data are ignored.
//! 4. `steps` applies the filter, and splits the statement into steps that each need one job.
//! 5. `step` runs each step exactly once. `adapt` fits the step to the source's dialect and the current schema,
//!    `local_indexes` moves local indexes out of its way, and `rebuild` copies the table if the change cannot
//!    run online or would give other values than on the source. `conversion` converts the copied values.
//!    `repeated_times` and `lossy_text` refuse the statements whose values are unknown, and `engines` removes
//!    the foreign keys that the source ignores. `uncertain` makes a migration copy a table instead of guessing, and
//!    `literals` finds the collation of MariaDB's expressions. `name_case` handles names that differ only in case.
//!
//! A statement that cannot be followed fails. The applier then stops, or detaches the statement's `footprint`.

mod adapt;
mod classify;
mod collations;
mod conversion;
mod engines;
mod footprint;
mod literals;
mod local_indexes;
mod lossy_text;
mod name_case;
mod programs;
mod rebuild;
mod repeated_times;
mod settings;
mod skipped;
mod step;
mod steps;
mod text;
mod uncertain;

use std::sync::Arc;

use futures::future::BoxFuture;
use ilmenite_alter::JobRequest;
use ilmenite_base::ErrorClass;
pub use ilmenite_ddl::SkippedObject;
use ilmenite_error::{Error, Result};
use ilmenite_parser::Ddl;
use ilmenite_session::{NodeServices, SessionContext};

use crate::statement::Statement;
use classify::{StatementKind, classify};
pub(crate) use footprint::{Effect, Footprint};
pub use literals::{changes_mariadb_literals, mariadb_literal_collation};
pub use name_case::SKIPPED_TABLE;
pub(crate) use name_case::differs_in_case;
pub use programs::has_program;
use settings::SourceSettings;
pub use steps::source_options;
use text::SourceText;

/// The number of characters of a statement that an error message quotes.
const QUOTED_CHARS: usize = 200;

/// Turns a parsed statement into a job request. The frontend implements it.
pub trait StatementTranslator: Send + Sync + 'static {
    fn translate<'a>(
        &'a self,
        ctx: &'a mut SessionContext,
        ddl: &'a Ddl,
    ) -> BoxFuture<'a, Result<JobRequest>>;
}

/// One statement of the source, with everything that is needed to follow it.
struct Follower<'a> {
    engine: &'a Arc<NodeServices>,
    translator: &'a dyn StatementTranslator,
    statement: &'a Statement<'a>,
    settings: SourceSettings,
    text: SourceText,
}

/// Follows one statement. Repeating the call with the same `statement.id` has no further effect, and dropping
/// the future leaves a submitted job running.
pub fn follow_statement<'a>(
    engine: &'a Arc<NodeServices>,
    translator: &'a dyn StatementTranslator,
    statement: &'a Statement<'a>,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move { Follower::new(engine, translator, statement)?.run().await })
}

/// Returns the source's objects that do not exist here.
pub async fn skipped_objects(engine: &NodeServices) -> Result<Vec<SkippedObject>> {
    Ok(engine.ddl.skipped_objects().await?)
}

/// Records an object of the source that does not exist here. The record lasts until the source drops it.
pub async fn record_skipped(engine: &NodeServices, object: SkippedObject) -> Result<()> {
    Ok(engine.ddl.change_skipped(&[], &[object]).await?)
}

/// Forgets which statements have run, because the replica will start from another position.
pub(crate) async fn reset(engine: &NodeServices) -> Result<()> {
    Ok(engine.ddl.forget_receipts().await?)
}

/// Returns an error that stops the replica.
fn cannot_follow(reason: impl Into<String>) -> Error {
    Error::kept(ilmenite_error::code::not_supported_yet, reason.into()).with_class(ErrorClass::Permanent)
}

impl<'a> Follower<'a> {
    fn new(
        engine: &'a Arc<NodeServices>,
        translator: &'a dyn StatementTranslator,
        statement: &'a Statement<'a>,
    ) -> Result<Self> {
        let settings = SourceSettings::of(statement);
        Ok(Follower {
            text: SourceText::new(&statement.query.text, &settings)?,
            engine,
            translator,
            statement,
            settings,
        })
    }

    async fn run(self) -> Result<()> {
        let (filter, database) = (self.statement.filter, self.settings.database.as_str());
        let is_followed = match classify(&self.text.tokens, database) {
            StatementKind::Harmless => return Ok(()),
            StatementKind::Unsupported(object) => return self.note_unsupported(&object).await,
            StatementKind::Program(program) => return self.follow_program(&program).await,
            StatementKind::Schema(Some((database, None))) => filter.follows_database(&database),
            StatementKind::Schema(Some((database, Some(table)))) => {
                filter.follows(&database, &table) && !self.skips_other_table(&database, &table).await?
            }
            StatementKind::Schema(None) => true,
            StatementKind::Unknown(_) if !database.is_empty() && !filter.follows_database(database) => false,
            StatementKind::Unknown(verb) => {
                return Err(cannot_follow(format!(
                    "The source logged a {verb} statement, which a replica cannot follow. Set binlog_format = ROW on the source"
                )));
            }
        };
        if !is_followed && !self.text.renames() {
            return Ok(());
        }
        self.change_schema().await.map_err(|mut error| {
            let quoted: String = self.text.shown().chars().take(QUOTED_CHARS).collect();
            error.message = format!("{} (in the source's statement: {quoted})", error.message);
            error
        })
    }

    async fn change_schema(&self) -> Result<()> {
        let code = self.statement.query.error_code;
        // MySQL 5.7 logs a DROP TABLE that found only some of its tables, and has dropped those.
        if code != 0 && !self.text.starts_with(&["DROP"]) {
            return Err(cannot_follow(format!(
                "The statement failed on the source with error {code} and may have been partly applied"
            )));
        }
        let ddl = match self.text.ddl.clone() {
            Ok(Some(ddl)) => ddl,
            Ok(None) => return Ok(()),
            Err(error) => return self.skip_view(error).await,
        };
        let steps = steps::split(ddl, self.statement, &self.text, &self.settings)?;
        let id = |number: usize| format!("{}/{number}", self.statement.id);
        // A step that had nothing to do has no receipt, and must not run again after a later step has begun.
        let mut first = steps.len().saturating_sub(1);
        while first > 0 && self.engine.ddl.receipt(&id(first)).await?.is_none() {
            first -= 1;
        }
        for (number, step) in steps.iter().enumerate().skip(first) {
            self.run_step(&id(number), step).await?;
        }
        Ok(())
    }
}
