//! The audit log, which records statements that change the schema, accounts or global settings, or that
//! affect other sessions.

use std::borrow::Cow;

use ilmenite_base::redact::redact_uri;
use ilmenite_error::Result;
use ilmenite_parser::{
    Admin, Ddl, ExportSelection, ImportSource, ParsedStatement, ReplicaStatement, SetExpr, SetItem, SetScope,
    Statement, literal_value,
};
use ilmenite_session::SessionContext;

/// The maximum number of bytes of a statement in the server log. Longer statements are truncated and logged
/// with their full length.
const LOGGED_BYTES: usize = 4 << 10;

fn shortened(text: &str) -> Cow<'_, str> {
    if text.len() <= LOGGED_BYTES {
        return text.into();
    }
    let begin = &text[..text.floor_char_boundary(LOGGED_BYTES)];
    format!("{begin}… ({} bytes in all)", text.len()).into()
}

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
                | Admin::File {
                    action: ilmenite_parser::FileAction::Check,
                    ..
                }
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

/// Returns whether the statement contains a query or DML, whose literals can be row values or keys.
fn has_values(statement: &Statement) -> bool {
    match statement {
        Statement::Batch(_) | Statement::Explain(_) | Statement::Admin(Admin::File { .. }) => true,
        Statement::Ddl(ddl) => match &**ddl {
            Ddl::CreateView(_) => true,
            Ddl::CreateTable(create) => create.select.is_some(),
            _ => false,
        },
        Statement::ImportInto(import) => {
            matches!(import.source, ImportSource::Query(_)) || !import.load.assignments.is_empty()
        }
        Statement::Export(export) => matches!(export.of, ExportSelection::Query(_)),
        Statement::Set(items) => items.iter().any(|item| match item {
            SetItem::Variable {
                value: SetExpr::Expr(value),
                ..
            } => literal_value(value).is_none(),
            item => matches!(item, SetItem::UserVariable { .. }),
        }),
        Statement::Kill { connection_id, .. } => literal_value(connection_id).is_none(),
        _ => false,
    }
}

/// Writes one audit log line, with the tracing target `audit` so that it can be filtered.
pub(crate) fn audit<T>(ctx: &SessionContext, parsed: &ParsedStatement, result: &Result<T>) {
    // An error's message is omitted, because it can quote a row.
    let outcome = match result {
        Ok(_) => Cow::from("done"),
        Err(e) => format!("error {}", e.code).into(),
    };
    let text = match has_values(&parsed.statement) {
        true => parsed.digest.text(),
        false => shortened(&parsed.text),
    };
    // The normalized text lacks the name that identifies the file or the destination.
    let location = match &parsed.statement {
        Statement::Export(export) => Some(redact_uri(&export.uri)),
        Statement::ImportInto(import) => Some(redact_uri(&import.load.file)),
        Statement::Admin(Admin::File { name, .. }) => Some(name.to_string()),
        _ => None,
    };
    tracing::info!(
        target: "audit",
        connection = ctx.connection_id,
        user = ctx.user,
        host = ctx.host,
        account = format!("{}@{}", ctx.privileges.user, ctx.privileges.account_host),
        database = ctx.database.as_deref().unwrap_or_default(),
        statement = &*text,
        location,
        outcome = &*outcome,
        "audit"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_statements_are_truncated_at_a_character_boundary() {
        assert_eq!(shortened("SELECT 1"), "SELECT 1");
        let long = "ü".repeat(LOGGED_BYTES);
        let cut = shortened(&long);
        assert!(cut.len() < LOGGED_BYTES + 40 && cut.ends_with(&format!("… ({} bytes in all)", long.len())));
    }
}
