//! Finds the tables that LOCK TABLES locks implicitly, because the triggers of a write-locked table use them.

use std::collections::BTreeSet;

use ilmenite_catalog::{LockMode, ProgramContext, RoutineKind};
use ilmenite_error::Result;
use ilmenite_parser::LexMode;
use ilmenite_planner::same_name;
use ilmenite_program::references_of;
use ilmenite_session::SessionContext;

use super::behind;

/// The database, name and lock mode of a table.
type TableLock = (String, String, LockMode);

/// Adds the tables that the triggers of the write-locked tables use, directly or through routines, views and
/// other triggers. The session needs no privileges on them, because triggers run as their definers.
pub(super) fn add_tables_of_triggers(ctx: &SessionContext, locks: &mut Vec<TableLock>) -> Result<()> {
    let (view, mut routines) = (ctx.engine.catalog.view(), BTreeSet::new());
    let mut next = 0;
    while let Some((database, table, mode)) = locks.get(next).cloned() {
        next += 1;
        let Some(table) = view.table(&database, &table).filter(|_| mode == LockMode::Write) else {
            continue;
        };
        let mut programs: Vec<(String, String, &ProgramContext)> = Vec::new();
        for trigger in &table.triggers {
            programs.push((
                database.clone(),
                trigger.create_statement(&table.name),
                &trigger.context,
            ));
        }
        while let Some((database, text, context)) = programs.pop() {
            let used = references_of(&text, LexMode::of_sql_mode(context.sql_mode))?;
            let procedures = used.procedures.iter().map(|name| (name, RoutineKind::Procedure));
            let functions = used.functions.iter().map(|name| (name, RoutineKind::Function));
            for (name, kind) in procedures.chain(functions) {
                let database = name.database.as_ref().unwrap_or(&database);
                if let Some(routine) = view.routine(database, kind, &name.name)
                    && routines.insert(routine.id)
                {
                    programs.push((database.clone(), routine.create_statement(), &routine.context));
                }
            }
            let written = used.written_tables.iter().map(|name| (name, LockMode::Write));
            for (name, mode) in written.chain(used.tables.iter().map(|name| (name, LockMode::Read))) {
                let database = name.database.as_ref().unwrap_or(&database);
                // Other names belong to CTEs, temporary tables or tables that do not exist yet.
                if view.table(database, &name.name).is_some() {
                    add(locks, (database.clone(), name.name.clone(), mode));
                    for lock in behind(ctx, database, &name.name, mode)? {
                        add(locks, lock);
                    }
                }
            }
        }
    }
    Ok(())
}

fn add(locks: &mut Vec<TableLock>, new: TableLock) {
    let covers = |(database, table, mode): &TableLock| {
        same_name(database, &new.0) && same_name(table, &new.1) && *mode >= new.2
    };
    if !locks.iter().any(covers) {
        locks.push(new);
    }
}
