//! The audit log, which records statements that change the schema, accounts or global settings, or that
//! affect other sessions.

use std::borrow::Cow;

use ilmenite_error::Result;
use ilmenite_parser::{Admin, ReplicaStatement, SetItem, SetScope, Statement};
use ilmenite_session::SessionContext;
use ilmenite_session::slow_log::shortened;

/// Returns whether the statement must be recorded in the audit log.
pub(crate) fn is_audited(statement: &Statement) -> bool {
    match statement {
        Statement::Ddl(_)
        | Statement::ImportInto(_)
        | Statement::Batch(_)
        | Statement::CancelImport(_)
        | Statement::Account(_)
        | Statement::Backup(_)
        | Statement::BackupLogs(_)
        | Statement::Export(_)
        | Statement::Kill { .. }
        | Statement::Shutdown
        | Statement::ReloadTls => true,
        Statement::BinaryLog(statement) => statement.purges(),
        Statement::Replica(statement) => !matches!(statement, ReplicaStatement::ShowStatus { .. }),
        // EXPLAIN of an import is audited because it makes the server read files or contact a remote address.
        Statement::Explain(explain) => explain.is_of_load(),
        Statement::Admin(Admin::Migration(statement)) => statement.changes_job(),
        Statement::Admin(admin) => !matches!(
            admin,
            Admin::ShowDdl
                | Admin::ShowStandbys
                | Admin::ShowUpgrade
                | Admin::File { applies: false, .. }
                | Admin::ShowDdlJobs { .. }
                | Admin::ShowDdlJobQueries { .. }
                | Admin::ShowDdlJobQueriesLimit { .. }
        ),
        Statement::Set(items) => items.iter().any(|item| {
            matches!(
                item,
                SetItem::Password { .. }
                    | SetItem::Variable {
                        scope: SetScope::Global,
                        ..
                    }
                    | SetItem::Transaction {
                        scope: SetScope::Global,
                        ..
                    }
            )
        }),
        _ => false,
    }
}

/// Writes one audit log line, with the tracing target `audit` so that it can be filtered.
pub(crate) fn audit<T>(ctx: &SessionContext, text: &str, result: &Result<T>) {
    let outcome = match result {
        Ok(_) => Cow::from("done"),
        Err(e) => format!("error {}: {}", e.code, e.message).into(),
    };
    tracing::info!(
        target: "audit",
        connection = ctx.connection_id,
        user = ctx.user,
        host = ctx.host,
        account = format!("{}@{}", ctx.privileges.user, ctx.privileges.account_host),
        database = ctx.database.as_deref().unwrap_or_default(),
        statement = &*shortened(text),
        outcome = &*outcome,
        "audit"
    );
}
