//! Skips the system tables in the output of `mysqldump --all-databases`, with a warning.
//!
//! Such a dump drops, creates and fills the tables of the source's `mysql` database. Here that database has
//! only virtual tables, and accounts are stored elsewhere, so those rows cannot be applied. Every table is
//! skipped, whatever its name, because versions, plugins and cloud providers each add their own.

use ilmenite_error::{Error, Result};
use ilmenite_parser::{AlterAction, Ddl, ProgramDdl, Statement, TableName, sql};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;

const SYSTEM_DATABASE: &str = "mysql";

/// Returns whether the statement is to be skipped, and adds the warning if so.
pub(crate) fn skip(ctx: &mut SessionContext, statement: &Statement) -> Result<bool> {
    // With `--add-drop-database`, the dump drops the database before it selects it.
    if let Statement::Ddl(ddl) = statement
        && let Ddl::DropDatabase {
            name,
            if_exists: true,
        } = &**ddl
        && name.eq_ignore_ascii_case(SYSTEM_DATABASE)
    {
        ctx.check(Privilege::Drop, SYSTEM_DATABASE, "")?;
        ctx.warnings.warn(&Error::system_object_skipped(SYSTEM_DATABASE));
        return Ok(true);
    }
    if ctx.database.as_deref() != Some(SYSTEM_DATABASE) {
        return Ok(false);
    }
    let Some((table, privilege)) = dumped_table(statement) else {
        return Ok(false);
    };
    if ctx.temp_tables.find(SYSTEM_DATABASE, table).is_some() {
        return Ok(false);
    }
    ctx.check(privilege, SYSTEM_DATABASE, table)?;
    // Log each table once, because a client that runs a script does not show warnings by default.
    if privilege == Privilege::Create {
        tracing::warn!(
            connection = ctx.connection_id,
            table,
            "skipped a system table of a dump"
        );
    }
    ctx.warnings.warn(&Error::system_object_skipped(format!(
        "{SYSTEM_DATABASE}.{table}"
    )));
    Ok(true)
}

/// Returns the target of a statement, and the privilege that it needs, if the statement has the form that
/// dumps use. A script's `INSERT INTO mysql.user` does not, so it still fails instead of appearing to work.
fn dumped_table(statement: &Statement) -> Option<(&str, Privilege)> {
    match statement {
        Statement::Ddl(ddl) => match &**ddl {
            Ddl::CreateTable(create) if !create.temporary => {
                Some((unqualified(&create.table)?, Privilege::Create))
            }
            Ddl::CreateView(create) => Some((unqualified(&create.view)?, Privilege::CreateView)),
            Ddl::Program(ProgramDdl::CreateTrigger(create)) if create.name.database.is_none() => {
                Some((unqualified(&create.table)?, Privilege::Trigger))
            }
            // DISABLE KEYS and ENABLE KEYS.
            Ddl::AlterTable { table, actions, .. } if actions[..] == [AlterAction::Nothing] => {
                Some((unqualified(table)?, Privilege::Alter))
            }
            _ => None,
        },
        Statement::Query(query) => {
            let sql::Statement::Insert(insert) = &**query else {
                return None;
            };
            let table = unqualified(&insert.table.name)?;
            let is_quoted = insert.table.span.range().len() > table.len();
            is_quoted.then_some((table, Privilege::Insert))
        }
        _ => None,
    }
}

fn unqualified(table: &TableName) -> Option<&str> {
    table.database.is_none().then_some(&table.name)
}
