//! Runs OPTIMIZE TABLE, which erases the values of dropped and converted columns.

use std::collections::BTreeSet;

use ilmenite_alter::{AlterAction, DdlStatement};
use ilmenite_error::{Error, Result, WarningLevel};
use ilmenite_parser::TableName;
use ilmenite_session::SessionContext;

use super::find_table;
use super::purge::run_erasing_job;

/// Rebuilds the table if it may hold expired values. Adds a note if open undo windows retain other values.
pub(super) async fn optimize(ctx: &mut SessionContext, name: &TableName) -> Result<()> {
    let (database, table) = find_table(ctx, name)?;
    let now_ms = ctx.engine.store.timestamp().await?.millis();
    if table.needs_rebuild(now_ms) {
        let statement = DdlStatement::AlterTable {
            table: ilmenite_alter::TableName::new(database, &table.name.original),
            actions: vec![AlterAction::REBUILD],
        };
        ctx.check_writable()?;
        ctx.table_locks.check_ddl(&statement)?;
        run_erasing_job(ctx, statement).await?;
    }
    let (_, table) = find_table(ctx, name)?;
    let retained = table.kept_columns.iter().filter(|retained| !retained.is_pending);
    let jobs = BTreeSet::from_iter(retained.map(|retained| retained.job));
    if !jobs.is_empty() {
        let jobs = Vec::from_iter(jobs.iter().map(|id| format!("job {id}")));
        let note = Error::values_retained(&table.name, jobs.join(", "));
        ctx.warnings.push(WarningLevel::Note, note.code, note.message);
    }
    Ok(())
}
