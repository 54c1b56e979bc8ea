//! Decides how a job runs each statement of a migration file.

use ilmenite_error::{Error, Result};
use ilmenite_parser::{Batch, ImportSource, SetItem, SetScope, Statement, TransactionStatement, sql};
use ilmenite_session::SessionContext;

use crate::backfill_plan::{BackfillPlan, estimated_rows};
use crate::refused;

/// The estimated number of rows above which DML runs in batches.
const BACKFILL_ROWS: f64 = 1000.0;

pub enum StatementClass<'s> {
    Backfill(&'s Batch),
    /// DML, which commits together with the checkpoint after it. `DmlMode` decides whether it becomes a backfill.
    Dml(&'s sql::Statement),
    /// A statement that begins or ends a transaction or a table lock. It is skipped, with this warning.
    Skipped(Option<&'static str>),
    Refused(Error),
    /// A statement that changes only the session.
    Session,
    /// A statement that can commit something, and therefore runs between two checkpoints.
    Change {
        is_ddl: bool,
        /// Whether no rollback can take it back.
        is_lasting: bool,
    },
}

impl StatementClass<'_> {
    pub fn of(statement: &Statement) -> StatementClass<'_> {
        let needs_client = || {
            refused(
                "a file runs on the server, so it cannot read a LOCAL file; load from a URI, or load the data before or \
                 after the file",
            )
        };
        match statement {
            Statement::Batch(batch) => StatementClass::Backfill(batch),
            Statement::Query(query) if !matches!(**query, sql::Statement::Query(_)) => {
                StatementClass::Dml(query)
            }
            Statement::Transaction(TransactionStatement::Begin { .. })
            | Statement::LockTables(_)
            | Statement::FlushWithReadLock(_) => StatementClass::Skipped(Some(
                "transactions and table locks have no effect in a file; applications see each statement as it ends",
            )),
            Statement::Transaction(TransactionStatement::Commit(_)) | Statement::UnlockTables => {
                StatementClass::Skipped(None)
            }
            Statement::Transaction(_) => StatementClass::Refused(refused(
                "a file commits each statement, so it cannot use ROLLBACK or savepoints",
            )),
            Statement::LoadData(load) if load.local => StatementClass::Refused(needs_client()),
            Statement::ImportInto(import) if import.source == ImportSource::Client => {
                StatementClass::Refused(needs_client())
            }
            Statement::Use(_)
            | Statement::Prepare { .. }
            | Statement::Deallocate { .. }
            | Statement::Show(_) => StatementClass::Session,
            _ => StatementClass::Change {
                is_ddl: matches!(statement, Statement::Ddl(_)),
                is_lasting: has_lasting_effect(statement),
            },
        }
    }
}

fn has_lasting_effect(statement: &Statement) -> bool {
    let is_global = |item: &SetItem| match item {
        SetItem::Variable { scope, .. } | SetItem::Transaction { scope, .. } => *scope == SetScope::Global,
        _ => matches!(item, SetItem::Password { .. }),
    };
    match statement {
        Statement::Set(items) => items.iter().any(is_global),
        Statement::Account(_) | Statement::Binding(_) => true,
        _ => false,
    }
}

pub enum DmlMode {
    Batches(Box<BackfillPlan>),
    Transaction {
        /// The estimated number of rows that the statement locks or inserts.
        rows: f64,
        /// The reason why a large statement cannot run in batches.
        obstacle: Option<String>,
    },
}

impl DmlMode {
    /// Plans a statement. `has_parameters` is whether EXECUTE runs it with values.
    pub async fn of(
        ctx: &mut SessionContext,
        statement: &sql::Statement,
        has_parameters: bool,
    ) -> Result<DmlMode> {
        let transaction = |rows, obstacle| Ok(DmlMode::Transaction { rows, obstacle });
        let lists_rows = matches!(statement, sql::Statement::Insert(it) if matches!(it.source, sql::InsertSource::Rows { .. }));
        if lists_rows || has_parameters {
            return transaction(0.0, None);
        }
        let rows = estimated_rows(ctx, statement).await?;
        if rows <= BACKFILL_ROWS {
            return transaction(rows, None);
        }
        match BackfillPlan::new(ctx, statement).await? {
            Ok(plan) => Ok(DmlMode::Batches(Box::new(plan))),
            Err(reason) => transaction(rows, Some(reason)),
        }
    }
}
