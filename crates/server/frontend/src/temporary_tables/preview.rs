//! Implements EXPLAIN for the statements that `run_own` executes. It performs the same checks but changes
//! nothing.

use ilmenite_error::Result;
use ilmenite_parser::{CreateTable, Ddl};
use ilmenite_session::SessionContext;
use ilmenite_session::temporary_tables::{check_no_fulltext, check_own};

use super::change::{altered, own, temporary_table, to_drop};
use super::select::{table_like, to_fill};
use crate::ddl_translate::PreviewRow;

const ONLY_HERE: &str =
    "the table is private to this session, so no DDL job, schema version or metadata lock is needed";

/// Returns the EXPLAIN rows for the part of a statement that the session runs itself, and the remaining
/// statement that needs a DDL job, if any.
pub(crate) async fn preview_own(
    ctx: &mut SessionContext,
    ddl: &Ddl,
) -> Result<(Vec<PreviewRow>, Option<Ddl>)> {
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
                return Ok((vec![row, permanent_loss("all rows")], dropped.others));
            }
            None => None,
        },
        Ddl::Truncate(table) if own(ctx, table)?.is_some() => {
            let row = PreviewRow::new("truncate temporary table", "instant", ONLY_HERE);
            return Ok((vec![row, permanent_loss("all rows")], None));
        }
        Ddl::AlterTable { table, .. } | Ddl::CreateIndex { table, .. } | Ddl::DropIndex { table, .. } => {
            match own(ctx, table)? {
                Some((database, info)) => {
                    let lost = altered(ctx, ddl, &database, &table.name, info)?.discarded;
                    let info = format!("the table is rebuilt and all rows are copied; {ONLY_HERE}");
                    let mut rows = vec![PreviewRow::new("alter temporary table", "copied", info)];
                    rows.extend(lost.iter().map(|what| permanent_loss(what)));
                    return Ok((rows, None));
                }
                None => None,
            }
        }
        _ => None,
    };
    Ok(match row {
        Some(row) => (vec![row], None),
        None => (Vec::new(), Some(ddl.clone())),
    })
}

fn permanent_loss(what: &str) -> PreviewRow {
    PreviewRow::destructive(format!(
        "discards {what} of a temporary table; it cannot be undone"
    ))
}

/// Returns the EXPLAIN row for CREATE TABLE, or `None` if an ordinary DDL job would create the table.
async fn of_new_table(ctx: &mut SessionContext, create: &CreateTable) -> Result<Option<PreviewRow>> {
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
        return Ok(Some(PreviewRow::new(change, "instant", info)));
    };
    check_own(&new)?;
    if create.temporary {
        check_no_fulltext(&new)?;
    }
    Ok(Some(match create.select {
        Some(_) => {
            let info = format!(
                "the query's rows are inserted (run EXPLAIN on the query for a row estimate); {seen}"
            );
            PreviewRow::new(change, "copied", info)
        }
        None => PreviewRow::new(change, "instant", seen),
    }))
}
