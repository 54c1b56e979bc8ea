//! Computes the table definitions before and after a schema change, which `EXPLAIN FORMAT = JSON` reports and
//! the console shows as a diff.

use ilmenite_alter::schema::{begin_alter, build_table, change_partitions, copy_table, divide};
use ilmenite_alter::{AlterAction, DdlStatement, JobRequest, PartitionChange, TableName};
use ilmenite_catalog::{SchemaView, TableInfo};
use ilmenite_infoschema::show::create_table_text;
use ilmenite_session::SessionContext;
use serde::Serialize;

/// One table's CREATE TABLE statement before and after a change. A side is `None` if the table does not exist
/// at that point.
#[derive(Serialize)]
pub(crate) struct DefinitionChange {
    table: String,
    before: Option<String>,
    after: Option<String>,
}

/// Returns the definitions that a validated request would change. A table is omitted unless the user may run
/// SHOW CREATE TABLE on it.
pub(super) fn definition_changes(ctx: &SessionContext, request: &JobRequest) -> Vec<DefinitionChange> {
    let view = ctx.engine.catalog.view();
    let may_see = |name: &TableName| {
        let grants = &ctx.privileges.grants;
        grants.sees_all_of(&name.schema.original, &name.table.original)
    };
    let change = |name: &TableName, after: Option<TableInfo>| {
        let text =
            |table: &TableInfo| create_table_text(table, &name.schema.original, None, &ctx.vars.time_zone);
        let (before, after) = (base_table(&view, name).map(text), after.as_ref().map(text));
        (may_see(name) && before != after).then(|| DefinitionChange {
            table: format!("{}.{}", name.schema.original, name.table.original),
            before,
            after,
        })
    };
    match &request.statement {
        DdlStatement::DropTables { tables, .. } => {
            tables.iter().filter_map(|name| change(name, None)).collect()
        }
        DdlStatement::CreateTableLike { like, .. } if !may_see(like) => Vec::new(),
        _ => {
            let result = resulting_table(&view, request);
            Vec::from_iter(result.and_then(|(name, after)| change(&name, Some(after))))
        }
    }
}

fn base_table<'a>(view: &'a SchemaView, name: &TableName) -> Option<&'a TableInfo> {
    let table: &TableInfo = view.table(&name.schema.original, &name.table.original)?;
    (table.view.is_none() && table.sequence.is_none()).then_some(table)
}

/// Returns the current name and the final definition of the one table that the request creates or alters.
/// Returns `None` for other statements, and if a concurrent change has invalidated the request.
fn resulting_table(view: &SchemaView, request: &JobRequest) -> Option<(TableName, TableInfo)> {
    let current = |name: &TableName| base_table(view, name).cloned();
    // CREATE TABLE IF NOT EXISTS leaves an existing table unchanged.
    let created = |name: TableName, table: TableInfo| {
        let exists = view.table(&name.schema.original, &name.table.original).is_some();
        (!exists).then_some((name, table))
    };
    match &request.statement {
        DdlStatement::CreateTable(create) => {
            let name = TableName::new(&create.schema.original, &create.table.name.original);
            created(name, build_table(create).ok()?)
        }
        DdlStatement::CreateTableLike { table, like, .. } => {
            created(table.clone(), copy_table(&current(like)?, &table.table).ok()?)
        }
        DdlStatement::AlterTable { table, actions } => {
            let zone = &request.settings.time_zone;
            let (_, mut after) = begin_alter(&mut current(table)?, 0, actions, zone).ok()?;
            if let Some(to) = actions.iter().rev().find_map(AlterAction::new_name) {
                after.name = to.table.clone();
            }
            Some((table.clone(), after))
        }
        DdlStatement::RenameTables { renames } if renames.len() == 1 => {
            let (from, to) = &renames[0];
            let mut after = current(from)?;
            after.name = to.table.clone();
            Some((from.clone(), after))
        }
        DdlStatement::AlterPartitions {
            table,
            change,
            indexes,
        } if !matches!(change, PartitionChange::Exchange { .. }) => {
            let mut after = current(table)?;
            if change.copies_rows() {
                after = divide(&after, change, indexes).ok()?;
            } else {
                change_partitions(&mut after, change).ok()?;
            }
            Some((table.clone(), after))
        }
        _ => None,
    }
}
