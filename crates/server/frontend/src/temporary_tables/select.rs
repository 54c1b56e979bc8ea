//! Implements CREATE TABLE … SELECT.
//!
//! The table is private to the session while it is filled. It then becomes visible atomically with all its
//! rows, and a failure leaves nothing behind. `statement::bulk_copy` may first have tried to run the
//! statement as an import.

use std::sync::Arc;

use ilmenite_alter::schema::copy_table;
use ilmenite_alter::{AdoptTable, AdoptTables, DdlStatement};
use ilmenite_catalog::{Name, TableInfo, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_executor::StatementOutcome;
use ilmenite_parser::sql::{ColumnRef, Insert, InsertSource, Query, QueryText, Statement, deep_clone};
use ilmenite_parser::{CreateTable, Ddl, OnDuplicate, TableName};
use ilmenite_session::SessionContext;
use ilmenite_session::statement::{DiscardSink, column_definitions, describe_for_view, run_query_or_dml};
use ilmenite_types::FieldFlags;

use super::change::{BEING_FILLED, is_there, own, take_place};
use crate::schema_change::{submit_and_wait, table_with};

/// The table that CREATE TABLE … SELECT will create, and the columns that the query fills.
pub(crate) struct CreateSelectPlan {
    database: String,
    pub(crate) info: TableInfo,
    columns: Vec<String>,
}

/// Plans CREATE TABLE … SELECT without creating anything. Returns `None` if the table exists and IF NOT
/// EXISTS is given.
pub(crate) async fn to_fill(
    ctx: &mut SessionContext,
    create: &CreateTable,
    select: &QueryText,
) -> Result<Option<CreateSelectPlan>> {
    let database = ctx.database_of(&create.table)?.to_owned();
    let name = &create.table.name;
    let view = ctx.schema();
    let exists = match create.temporary {
        true => ctx.temp_tables.find(&database, name).is_some(),
        false => view.table(&database, name).is_some(),
    };
    if is_there(ctx, exists, create)? {
        return Ok(None);
    }
    if view.schema(&database).is_none() {
        return Err(Error::unknown_database(database));
    }
    let params = ctx.bound_params.clone();
    let (planned, tables) = describe_for_view(ctx, &select.statement, &params).await?;
    let selected = column_definitions(&planned, &tables)?;
    let columns: Vec<String> = selected.iter().map(|c| c.name.original.clone()).collect();
    Ok(Some(CreateSelectPlan {
        database,
        info: table_with(ctx, create, selected).await?,
        columns,
    }))
}

/// A planned permanent table that has no id yet.
pub(crate) struct NewTable {
    pub database: String,
    pub info: TableRef,
    /// The INSERT … SELECT that would fill the table once it exists.
    pub insert: Statement,
}

/// Converts CREATE TABLE … SELECT into a table definition and an INSERT. The only side effect is adding
/// warnings. Returns `None` if the statement does not create a permanent table from a query, or if a
/// temporary table has the same name.
pub(crate) async fn as_insert(ctx: &mut SessionContext, ddl: &Ddl) -> Result<Option<NewTable>> {
    let Ddl::CreateTable(create) = ddl else {
        return Ok(None);
    };
    let Some(select) = &create.select else {
        return Ok(None);
    };
    if create.temporary || own(ctx, &create.table)?.is_some() {
        return Ok(None);
    }
    let Some(new) = to_fill(ctx, create, select).await? else {
        return Ok(None);
    };
    let table = (new.database.as_str(), new.info.name.original.as_str());
    let insert = insert_of(table, &new.columns, select.query(), create.on_duplicate);
    Ok(Some(NewTable {
        database: new.database,
        info: Arc::new(new.info),
        insert,
    }))
}

pub(crate) async fn create_with_rows(
    ctx: &mut SessionContext,
    create: &CreateTable,
    select: &QueryText,
) -> Result<StatementOutcome> {
    let Some(new) = to_fill(ctx, create, select).await? else {
        return Ok(StatementOutcome::default());
    };
    let (database, name) = (new.database, &create.table.name);
    if create.temporary {
        ilmenite_session::temporary_tables::check_no_fulltext(&new.info)?;
    }
    ctx.add_own(&database, BEING_FILLED, new.info).await?;
    let filled = fill(ctx, &database, &new.columns, select.query(), create.on_duplicate).await;
    let published = match filled {
        Ok(outcome) if create.temporary => {
            take_place(ctx, &database, name, (&database, name)).await;
            return Ok(outcome);
        }
        // With autocommit off, the rows are in an open transaction. Commit it, as any DDL statement does.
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

/// Creates a permanent table LIKE a temporary table. It is created privately and then published, like a
/// CREATE TABLE … SELECT with no rows.
pub(crate) async fn create_like(
    ctx: &mut SessionContext,
    create: &CreateTable,
    like: &TableInfo,
) -> Result<StatementOutcome> {
    let database = ctx.database_of(&create.table)?.to_owned();
    if let Some(info) = table_like(ctx, create, like)? {
        ctx.add_own(&database, BEING_FILLED, info).await?;
        if let Err(error) = publish(ctx, &database).await {
            ctx.drop_own(&database, BEING_FILLED).await;
            return Err(error);
        }
    }
    Ok(StatementOutcome::default())
}

/// Returns the definition that `create_like` creates, or `None` if the table exists and IF NOT EXISTS is
/// given.
pub(crate) fn table_like(
    ctx: &mut SessionContext,
    create: &CreateTable,
    like: &TableInfo,
) -> Result<Option<TableInfo>> {
    let (view, name) = (ctx.schema(), &create.table.name);
    let exists = view.table(ctx.database_of(&create.table)?, name).is_some();
    match is_there(ctx, exists, create)? {
        true => Ok(None),
        false => Ok(Some(copy_table(like, &Name::new(name))?)),
    }
}

/// Turns the session-private table that CREATE TABLE … SELECT has filled into a permanent table that all
/// sessions can see.
async fn publish(ctx: &mut SessionContext, database: &str) -> Result<()> {
    let catalog = ctx.engine.catalog.clone();
    let filled = ctx.temp_tables.find(database, BEING_FILLED);
    let mut table =
        (**filled.ok_or_else(|| Error::bug("the newly filled table is missing from the session"))?).clone();
    let id = table.id;
    let (auto_id, row_ids) = catalog.private_counters(id);
    // Discard the table's in-memory row ID and AUTO_INCREMENT counters before the table becomes public. Other
    // sessions can write to it before this session learns that the DDL job has finished. If they took IDs
    // from these counters, the counters in the store would later allocate the same IDs again.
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
        programs: Vec::new(),
        histories: Vec::new(),
    }));
    ctx.table_locks.check_ddl(&statement)?;
    submit_and_wait(ctx, statement).await?;
    // The table is public, so the session must no longer treat it as private.
    ctx.temp_tables.tables.retain(|table| table.info.id != id);
    Ok(())
}

/// Inserts the query's rows into the table that is being filled.
pub(super) async fn fill(
    ctx: &mut SessionContext,
    database: &str,
    columns: &[String],
    query: &Query,
    on_duplicate: Option<OnDuplicate>,
) -> Result<StatementOutcome> {
    let insert = insert_of((database, BEING_FILLED), columns, query, on_duplicate);
    let params = ctx.bound_params.clone();
    run_query_or_dml(ctx, &insert, &params, &mut DiscardSink).await
}

fn insert_of(
    (database, table): (&str, &str),
    columns: &[String],
    query: &Query,
    on_duplicate: Option<OnDuplicate>,
) -> Statement {
    let table = TableName {
        database: Some(database.to_owned()),
        name: table.to_owned(),
    };
    let columns = columns.iter().map(ColumnRef::unqualified).collect();
    Statement::Insert(Box::new(Insert {
        ignore: on_duplicate == Some(OnDuplicate::Ignore),
        replace: on_duplicate == Some(OnDuplicate::Replace),
        ..Insert::new(table, columns, InsertSource::Query(Box::new(deep_clone(query))))
    }))
}
