//! Plans the undo of RENAME TABLE.

use ilmenite_catalog::{Name, SchemaView};

use super::plan::{UndoPlan, cannot_undo_error, find_table};
use super::record::RenamedTable;
use crate::error::Result;
use crate::ids::JobId;
use crate::statement::{DdlStatement, TableName};

fn is_same_name(one: &TableName, other: &TableName) -> bool {
    (&one.schema.lower, &one.table.lower) == (&other.schema.lower, &other.table.lower)
}

/// Returns the first and the last name of each table that `renames` renames. `view` is the schema before them.
pub fn net_renames(view: &SchemaView, renames: &[(TableName, TableName)]) -> Vec<RenamedTable> {
    let mut tables: Vec<RenamedTable> = Vec::new();
    for (from, to) in renames {
        if let Some(earlier) = tables.iter_mut().find(|table| is_same_name(&table.to, from)) {
            earlier.to = to.clone();
        } else if let Some(table) = view.table(&from.schema.lower, &from.table.lower) {
            tables.push(RenamedTable {
                table: table.first_id(),
                from: TableName::new(&from.schema.original, &table.name.original),
                to: to.clone(),
            });
        }
    }
    tables
}

/// Checks that a table, which is named `now`, still has the name that `job` gave it.
pub(super) fn check_name(job: JobId, now: &TableName, assigned: &TableName) -> Result<()> {
    match is_same_name(now, assigned) {
        true => Ok(()),
        false => Err(cannot_undo_error(
            job,
            format!("table '{assigned}' has been renamed since the job ran"),
        )),
    }
}

pub(super) fn plan(view: &SchemaView, job: JobId, tables: &[RenamedTable]) -> Result<UndoPlan> {
    let mut pending = Vec::new();
    for table in tables.iter().rev() {
        let (name, _) = find_table(view, job, table.table)?;
        check_name(job, &name, &table.to)?;
        pending.push((name, table.from.clone()));
    }
    let mut renames = Vec::new();
    while !pending.is_empty() {
        let is_free = |name: &TableName| pending.iter().all(|(taken, _)| !is_same_name(taken, name));
        match pending.iter().position(|(_, to)| is_free(to)) {
            Some(at) => renames.push(pending.remove(at)),
            // The remaining renames form cycles, so one table goes through a temporary name.
            None => {
                let from = pending[0].0.clone();
                pending[0].0.table = Name::new(format!("_ilmenite_undo_{job}"));
                renames.push((from, pending[0].0.clone()));
            }
        }
    }
    Ok(DdlStatement::RenameTables { renames }.into())
}
