//! CREATE TABLE … SELECT. The table is the session's own until its rows are there; then it becomes visible with all of them, or,
//! where anything fails, nothing was.

use ilmenite_catalog::{Name, TableInfo};
use ilmenite_ddl::schema::copy_table;
use ilmenite_ddl::{AdoptTable, AdoptTables, DdlStatement};
use ilmenite_error::{Error, Result};
use ilmenite_executor::StatementOutcome;
use ilmenite_parser::{CreateTable, LexMode, OnDuplicate, Statement as Parsed, parse_single};
use ilmenite_types::FieldFlags;
use sqlparser::ast::{Query, Statement};

use super::change::{BEING_FILLED, is_there, take_place};
use crate::context::SessionContext;
use crate::ddl_translate::{submit_and_wait, table_with};
use crate::quote::identifier;
use crate::statement::{Discard, column_definitions, describe_for_view, run_query_or_dml};

pub(super) async fn create_with_rows(
    ctx: &mut SessionContext,
    create: &CreateTable,
    text: &str,
) -> Result<StatementOutcome> {
    let database = ctx.database_of(&create.table)?.to_owned();
    let name = &create.table.name;
    let view = ctx.engine.catalog.view();
    let exists = match create.temporary {
        true => ctx.own_tables.find(&database, name).is_some(),
        false => view.table(&database, name).is_some(),
    };
    if is_there(ctx, exists, create)? {
        return Ok(StatementOutcome::default());
    }
    if view.schema(&database).is_none() {
        return Err(Error::unknown_database(database));
    }
    let parsed = parse_single(text.as_bytes(), ctx.lex_mode())?;
    let no_query = || Error::syntax(format!("near '{text}' at line 1"));
    let Parsed::Query(statement) = &parsed.statement else {
        return Err(no_query());
    };
    let Statement::Query(query) = &**statement else {
        return Err(no_query());
    };
    if parsed.params > 0 {
        return Err(Error::unsupported_in_prepare());
    }
    let (planned, tables) = describe_for_view(ctx, statement).await?;
    let selected = column_definitions(&planned, &tables)?;
    let columns: Vec<String> = selected.iter().map(|c| identifier(&c.name.original)).collect();
    let info = table_with(ctx, create, selected)?;
    ctx.add_own(&database, BEING_FILLED, info).await?;
    let filled = fill(ctx, &database, &columns, query, create.on_duplicate).await;
    let published = match filled {
        Ok(outcome) if create.temporary => {
            take_place(ctx, &database, name, (&database, name)).await;
            return Ok(outcome);
        }
        // Without autocommit the rows are in a transaction that this ends, as any DDL would.
        Ok(outcome) => match ctx.txn.commit().await {
            Ok(()) => publish(ctx, &database).await.map(|()| outcome),
            Err(error) => Err(error),
        },
        Err(error) => Err(error),
    };
    if published.is_err() {
        ctx.drop_own(&database, BEING_FILLED).await;
    }
    published
}

/// A table of the schema, like one of the session's own: it is made as one that was filled with nothing.
pub(super) async fn create_like(
    ctx: &mut SessionContext,
    create: &CreateTable,
    like: &TableInfo,
) -> Result<StatementOutcome> {
    let database = ctx.database_of(&create.table)?.to_owned();
    let view = ctx.engine.catalog.view();
    if !is_there(ctx, view.table(&database, &create.table.name).is_some(), create)? {
        let info = copy_table(like, &Name::new(&create.table.name))?;
        ctx.add_own(&database, BEING_FILLED, info).await?;
        if let Err(error) = publish(ctx, &database).await {
            ctx.drop_own(&database, BEING_FILLED).await;
            return Err(error);
        }
    }
    Ok(StatementOutcome::default())
}

/// The table that was filled becomes one of the schema.
async fn publish(ctx: &mut SessionContext, database: &str) -> Result<()> {
    let catalog = ctx.engine.catalog.clone();
    let filled = ctx.own_tables.find(database, BEING_FILLED);
    let mut table = (**filled.ok_or_else(|| Error::bug("the table that was filled is gone"))?).clone();
    let id = table.id;
    let (auto_id, row_ids) = catalog.private_counters(id);
    // Others write to it before this session hears of the job's end: what they got from these, the store would give out again.
    catalog.forget_private_counters(id);
    let counts = |flags: FieldFlags| flags.has(FieldFlags::AUTO_INCREMENT);
    if table.columns.iter().any(|column| counts(column.field_type.flags)) {
        table.auto_inc_id = auto_id.saturating_add(1) as i64;
    }
    let filled = AdoptTable {
        schema: Name::new(database),
        table,
        row_ids,
    };
    let statement = DdlStatement::AdoptTables(Box::new(AdoptTables {
        databases: Vec::new(),
        tables: vec![filled],
    }));
    ctx.table_locks.check_ddl(&statement)?;
    submit_and_wait(ctx, statement).await?;
    // Its rows are everybody's now.
    ctx.own_tables.tables.retain(|table| table.info.id != id);
    Ok(())
}

/// Rows of the query into the table that is being filled.
async fn fill(
    ctx: &mut SessionContext,
    database: &str,
    columns: &[String],
    query: &Query,
    on_duplicate: Option<OnDuplicate>,
) -> Result<StatementOutcome> {
    let insert = match on_duplicate {
        Some(OnDuplicate::Ignore) => "INSERT IGNORE",
        Some(OnDuplicate::Replace) => "REPLACE",
        Some(OnDuplicate::Default | OnDuplicate::Capture) | None => "INSERT",
    };
    let text = format!(
        "{insert} INTO {}.{} ({}) SELECT 1",
        identifier(database),
        identifier(BEING_FILLED),
        columns.join(",")
    );
    let parsed = parse_single(text.as_bytes(), LexMode::default())?;
    let Parsed::Query(mut statement) = parsed.statement else {
        return Err(Error::bug("INSERT is something else"));
    };
    if let Statement::Insert(insert) = &mut *statement {
        insert.source = Some(Box::new(query.clone()));
    }
    Box::pin(run_query_or_dml(ctx, &statement, &[], &mut Discard)).await
}

/// The same, for a query of ours.
pub(super) async fn copy_rows(
    ctx: &mut SessionContext,
    database: &str,
    columns: &[String],
    query: &str,
) -> Result<StatementOutcome> {
    let parsed = parse_single(query.as_bytes(), LexMode::default())?;
    let Parsed::Query(statement) = parsed.statement else {
        return Err(Error::bug("SELECT is something else"));
    };
    let Statement::Query(query) = &*statement else {
        return Err(Error::bug("SELECT is something else"));
    };
    fill(ctx, database, columns, query, None).await
}
