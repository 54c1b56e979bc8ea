//! Implements EXPLAIN for the statements that `run_own` executes. It performs the same checks but changes
//! nothing, except for the definitions in a simulating context.

use ilmenite_alter::{AdoptTable, AdoptTables, DdlStatement};
use ilmenite_catalog::{Name, TableInfo};
use ilmenite_error::Result;
use ilmenite_explain::preview::PreviewRow;
use ilmenite_parser::{CreateTable, Ddl};
use ilmenite_session::SessionContext;
use ilmenite_session::temporary_tables::{check_no_fulltext, check_own};

use super::change::{altered, own, temporary_table, to_drop};
use super::select::{table_like, to_fill};

const ONLY_HERE: &str =
    "the table is private to this session, so no DDL job, schema version or metadata lock is needed";

/// The part of a statement that needs a DDL job.
pub(crate) enum RemainingChange {
    Nothing,
    Statement(Box<Ddl>),
    /// The job that publishes a table which the session has filled.
    Publish(Box<DdlStatement>),
}

/// Returns the EXPLAIN rows for the part of a statement that the session runs itself, and the remaining
/// statement that needs a DDL job, if any.
pub(crate) async fn preview_own(
    ctx: &mut SessionContext,
    ddl: &Ddl,
) -> Result<(Vec<PreviewRow>, RemainingChange)> {
    let row = match ddl {
        Ddl::CreateTable(create) => of_new_table(ctx, create).await?,
        Ddl::DropTables {
            tables,
            if_exists,
            temporary,
            global: false,
        } => match to_drop(ctx, tables, *if_exists, *temporary)? {
            Some(dropped) => {
                let info = format!("{ONLY_HERE}; tables: {}", dropped.owned.len());
                let row = PreviewRow::new("drop temporary table", "instant", info);
                for (database, name) in &dropped.owned {
                    ctx.simulate_drop_own(database, name);
                }
                let others = dropped
                    .others
                    .map(Box::new)
                    .map_or(RemainingChange::Nothing, RemainingChange::Statement);
                return Ok((vec![row, permanent_loss("all rows")], others));
            }
            None => None,
        },
        Ddl::Truncate(table) if own(ctx, table)?.is_some() => {
            let row = PreviewRow::new("truncate temporary table", "instant", ONLY_HERE);
            return Ok((vec![row, permanent_loss("all rows")], RemainingChange::Nothing));
        }
        Ddl::AlterTable { table, .. } | Ddl::CreateIndex { table, .. } | Ddl::DropIndex { table, .. } => {
            match own(ctx, table)? {
                Some((database, info)) => {
                    let change = altered(ctx, ddl, &database, &table.name, info)?;
                    check_no_fulltext(&change.new)?;
                    ctx.simulate_drop_own(&database, &table.name);
                    ctx.simulate_own(&change.moved, change.new);
                    let info = format!("the table is rebuilt and all rows are copied; {ONLY_HERE}");
                    let mut rows = vec![PreviewRow::new("alter temporary table", "copied", info)];
                    rows.extend(change.discarded.iter().map(|what| permanent_loss(what)));
                    return Ok((rows, RemainingChange::Nothing));
                }
                None => None,
            }
        }
        _ => None,
    };
    Ok(match row {
        Some((row, remaining)) => (vec![row], remaining),
        None => (Vec::new(), RemainingChange::Statement(Box::new(ddl.clone()))),
    })
}

fn permanent_loss(what: &str) -> PreviewRow {
    PreviewRow::destructive(format!(
        "discards {what} of a temporary table; it cannot be undone"
    ))
}

/// Returns the EXPLAIN row for CREATE TABLE, or `None` if an ordinary DDL job would create the table.
async fn of_new_table(
    ctx: &mut SessionContext,
    create: &CreateTable,
) -> Result<Option<(PreviewRow, RemainingChange)>> {
    let new = match &create.select {
        Some(query) => to_fill(ctx, create, query).await?.map(|new| new.info),
        None if create.temporary => temporary_table(ctx, create)?.map(|(_, info)| info),
        None => match create.like.as_ref().map(|like| own(ctx, like)).transpose()? {
            Some(Some((_, like))) => table_like(ctx, create, &like)?,
            _ => return Ok(None),
        },
    };
    let (change, seen) = match create.temporary {
        true => ("create temporary table", ONLY_HERE),
        false => (
            "create table",
            "the table becomes visible to other sessions when it is complete; schema versions: at least 1",
        ),
    };
    let Some(new) = new else {
        let info = "the table already exists, so nothing changes";
        return Ok(Some((
            PreviewRow::new(change, "instant", info),
            RemainingChange::Nothing,
        )));
    };
    check_own(&new)?;
    let database = ctx.database_of(&create.table)?.to_owned();
    let remaining = if create.temporary {
        check_no_fulltext(&new)?;
        ctx.simulate_own(&database, new);
        RemainingChange::Nothing
    } else {
        let table = AdoptTable {
            schema: Name::new(database),
            table: TableInfo { id: 0, ..new },
            row_ids: 0,
        };
        RemainingChange::Publish(Box::new(DdlStatement::AdoptTables(Box::new(AdoptTables {
            databases: Vec::new(),
            tables: vec![table],
            programs: Vec::new(),
            histories: Vec::new(),
        }))))
    };
    let row = match create.select {
        Some(_) => {
            let info = format!(
                "the query's rows are inserted (run EXPLAIN on the query for a row estimate); {seen}"
            );
            PreviewRow::new(change, "copied", info)
        }
        None => PreviewRow::new(change, "instant", seen),
    };
    Ok(Some((row, remaining)))
}
