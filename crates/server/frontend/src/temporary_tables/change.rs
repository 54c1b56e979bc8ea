//! Runs DDL on temporary tables. These changes need no job or schema version, and do not wait for other
//! sessions.

use ilmenite_alter::schema::{
    begin_alter, build_table, copy_table, finished_table, leaves_clustered_key, reset_row_keys,
};
use ilmenite_alter::{AlterAction as Action, DdlStatement, PartitionChange};
use ilmenite_catalog::{ColumnInfo, Name, TableInfo};
use ilmenite_error::{Error, Result, WarningLevel};
use ilmenite_executor::StatementOutcome;
use ilmenite_parser::sql::{Expr, OrderItem, Query};
use ilmenite_parser::{CreateTable, Ddl, TableName};
use ilmenite_session::SessionContext;
use ilmenite_session::statement::DiscardSink;
use ilmenite_types::FieldFlags;
use ilmenite_vars::Scope;

use super::select::{create_like, create_with_rows, fill};
use crate::schema_change::{run, translated};

/// The placeholder name of a session-private table while rows are copied into it by CREATE TABLE … SELECT or
/// ALTER TABLE. It cannot collide with a real table, because table names cannot end with a space.
pub(crate) const BEING_FILLED: &str = "#filled ";

/// Runs a DDL statement that involves session-private tables. Returns `None` if the statement must run as an
/// ordinary DDL job.
pub(crate) async fn run_own(ctx: &mut SessionContext, ddl: &Ddl) -> Result<Option<StatementOutcome>> {
    let done = Some(StatementOutcome::default());
    Ok(match ddl {
        Ddl::CreateTable(create) => match &create.select {
            Some(query) => Some(create_with_rows(ctx, create, query).await?),
            None if create.temporary => {
                if let Some((database, info)) = temporary_table(ctx, create)? {
                    ilmenite_session::temporary_tables::check_no_fulltext(&info)?;
                    ctx.add_own(&database, &create.table.name, info).await?;
                }
                done
            }
            None => match create.like.as_ref().map(|like| own(ctx, like)).transpose()? {
                Some(Some((_, like))) => Some(create_like(ctx, create, &like).await?),
                _ => None,
            },
        },
        Ddl::DropTables {
            tables,
            if_exists,
            temporary,
            global: false,
        } => drop_tables(ctx, tables, *if_exists, *temporary).await?,
        Ddl::Truncate(table) => match own(ctx, table)? {
            Some((database, mut info)) => {
                info.auto_inc_id = 0;
                ctx.add_own(&database, BEING_FILLED, info).await?;
                take_place(ctx, &database, &table.name, (&database, &table.name)).await;
                done
            }
            None => None,
        },
        Ddl::AlterTable { table, .. } | Ddl::CreateIndex { table, .. } | Ddl::DropIndex { table, .. } => {
            match own(ctx, table)? {
                Some((database, info)) => Some(alter(ctx, ddl, &database, &table.name, info).await?),
                None => None,
            }
        }
        _ => None,
    })
}

/// Looks up a temporary table and returns its database name and definition.
pub(crate) fn own(ctx: &SessionContext, table: &TableName) -> Result<Option<(String, TableInfo)>> {
    if ctx.temp_tables.tables.is_empty() {
        return Ok(None);
    }
    let database = ctx.database_of(table)?.to_owned();
    let found = ctx.temp_tables.find(&database, &table.name);
    Ok(found.map(|info| (database, TableInfo::clone(info))))
}

/// Drops the temporary table named `before`, and renames the table that was filled under the placeholder name
/// `BEING_FILLED` to the database and name in `to`.
pub(crate) async fn take_place(ctx: &mut SessionContext, database: &str, before: &str, to: (&str, &str)) {
    ctx.drop_own(database, before).await;
    if let Some(at) = ctx.temp_tables.position(database, BEING_FILLED) {
        let table = &mut ctx.temp_tables.tables[at];
        (table.database, table.name) = (to.0.to_owned(), to.1.to_owned());
    }
}

/// Handles CREATE TABLE when the table `exists`: fails with error 1050 or, with IF NOT EXISTS, adds a note
/// and returns true.
pub(crate) fn is_there(ctx: &mut SessionContext, exists: bool, create: &CreateTable) -> Result<bool> {
    if !exists {
        return Ok(false);
    }
    let error = Error::table_exists(&create.table.name);
    if !create.if_not_exists {
        return Err(error);
    }
    ctx.warnings.note(&error);
    Ok(true)
}

/// Returns the database and definition of the table that CREATE TEMPORARY TABLE would create. Returns `None`
/// if the table exists and IF NOT EXISTS is given.
pub(crate) fn temporary_table(
    ctx: &mut SessionContext,
    create: &CreateTable,
) -> Result<Option<(String, TableInfo)>> {
    let database = ctx.database_of(&create.table)?.to_owned();
    let exists = ctx.temp_tables.find(&database, &create.table.name).is_some();
    if is_there(ctx, exists, create)? {
        return Ok(None);
    }
    if ctx.schema().schema(&database).is_none() {
        return Err(Error::unknown_database(database));
    }
    let info = match translated(ctx, &Ddl::CreateTable(create.clone()))? {
        DdlStatement::CreateTable(new) => build_table(&new)?,
        DdlStatement::CreateTableLike { like, .. } => {
            let (schema, table) = (&like.schema.original, &like.table.original);
            let view = ctx.schema();
            let found = ctx
                .temp_tables
                .find(schema, table)
                .or_else(|| view.table(schema, table));
            let found = found.ok_or_else(|| Error::no_such_table(schema, table))?;
            if found.kind() != "BASE TABLE" {
                return Err(Error::wrong_object(&like, "BASE TABLE"));
            }
            TableInfo {
                expiry: None,
                ..copy_table(found, &Name::new(&create.table.name))?
            }
        }
        _ => {
            return Err(Error::bug(
                "CREATE TABLE was translated to an unexpected statement type",
            ));
        }
    };
    Ok(Some((database, info)))
}

/// The targets of a DROP TABLE, split into temporary and permanent tables.
pub(crate) struct DropTargets {
    /// The database and name of each temporary table to drop.
    pub(crate) owned: Vec<(String, String)>,
    /// The statement that drops the permanent tables, if there are any.
    pub(crate) others: Option<Ddl>,
}

/// Splits a DROP TABLE into temporary and permanent tables. A name refers to the temporary table if one
/// exists, and DROP TEMPORARY TABLE never drops a permanent table. Returns `None` if only permanent tables
/// are involved.
pub(crate) fn to_drop(
    ctx: &mut SessionContext,
    tables: &[TableName],
    if_exists: bool,
    temporary: bool,
) -> Result<Option<DropTargets>> {
    let mut others = Vec::new();
    let mut owned = Vec::new();
    for table in tables {
        let database = ctx.database_of(table)?.to_owned();
        match ctx.temp_tables.find(&database, &table.name) {
            Some(_) => owned.push((database, table.name.clone())),
            None => others.push(table.clone()),
        }
    }
    if owned.is_empty() && !temporary {
        return Ok(None);
    }
    if temporary && !others.is_empty() {
        let mut names = Vec::with_capacity(others.len());
        for table in &others {
            names.push(format!("{}.{}", ctx.database_of(table)?, table.name));
        }
        let missing = Error::unknown_table_drop(names.join(","));
        if !if_exists {
            return Err(missing);
        }
        ctx.warnings.note(&missing);
    }
    let others = (!temporary && !others.is_empty()).then_some(Ddl::DropTables {
        global: false,
        tables: others,
        if_exists,
        temporary,
    });
    Ok(Some(DropTargets { owned, others }))
}

async fn drop_tables(
    ctx: &mut SessionContext,
    tables: &[TableName],
    if_exists: bool,
    temporary: bool,
) -> Result<Option<StatementOutcome>> {
    let Some(DropTargets { owned, others }) = to_drop(ctx, tables, if_exists, temporary)? else {
        return Ok(None);
    };
    if let Some(others) = others {
        Box::pin(run(ctx, &others, &mut DiscardSink)).await?;
    }
    for (database, name) in owned {
        ctx.drop_own(&database, &name).await;
    }
    Ok(Some(StatementOutcome::default()))
}

/// Returns the actions of an ALTER TABLE, and rejects foreign keys and partitioning, which temporary tables
/// do not support.
fn own_actions(statement: DdlStatement) -> Result<Vec<Action>> {
    let refers = |action: &Action| matches!(action, Action::AddForeignKey(_));
    match statement {
        DdlStatement::AlterTable { actions, .. } if actions.iter().any(refers) => {
            Err(Error::cannot_add_foreign_key())
        }
        DdlStatement::AlterTable { actions, .. } => {
            let partitioning = actions.iter().find_map(|action| match action {
                Action::Repartition(new) => Some(new.partition.is_some()),
                _ => None,
            });
            match partitioning {
                Some(true) => Err(Error::partitioned_temporary()),
                Some(false) => Err(Error::not_partitioned()),
                None => Ok(actions),
            }
        }
        DdlStatement::AlterPartitions {
            change: PartitionChange::Divide(_),
            ..
        } => Err(Error::partitioned_temporary()),
        DdlStatement::AlterPartitions { .. } => Err(Error::not_partitioned()),
        _ => Err(Error::bug(
            "ALTER TABLE was translated to an unexpected statement type",
        )),
    }
}

/// The planned result of ALTER TABLE on a temporary table.
pub(crate) struct TemporaryTableAlteration {
    pub new: TableInfo,
    pub moved: String,
    renamed: String,
    /// The columns to copy, each with the SQL expression that supplies its value.
    kept: Vec<(String, Expr)>,
    /// The order in which the rows are copied.
    order: Vec<OrderItem>,
    /// Whether the copy replaces the zeros of a column that becomes AUTO_INCREMENT.
    numbers_zeros: bool,
    /// Descriptions of the data that the change discards.
    pub discarded: Vec<String>,
}

/// Plans an ALTER TABLE on a temporary table without applying it.
pub(crate) fn altered(
    ctx: &mut SessionContext,
    ddl: &Ddl,
    database: &str,
    name: &str,
    old: TableInfo,
) -> Result<TemporaryTableAlteration> {
    let mut actions = own_actions(translated(ctx, ddl)?)?;
    let numbers_zeros = actions.iter().any(|action| {
        matches!(action, Action::ModifyColumn { column, .. } if column.generated.pending_rules.numbers_zeros)
    });
    // The INSERT that copies the rows also numbers them.
    actions.iter_mut().for_each(Action::withdraw_numbering);
    let mut order = Vec::new();
    let mut new = old.clone();
    let (subjobs, after) = begin_alter(&mut new, 0, &actions, "UTC")?;
    let mut new = finished_table(&new, leaves_clustered_key(&old, &after), &subjobs)?;
    // The copy gives all rows new keys.
    reset_row_keys(&mut new);
    for note in subjobs.iter().filter_map(|subjob| subjob.skipped.as_ref()) {
        ctx.warnings
            .push(WarningLevel::Note, note.code, note.message.clone());
    }
    // Carry the AUTO_INCREMENT counter over to the rebuilt table, so that the values of deleted rows are not
    // reused.
    let counts = |column: &ColumnInfo| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT);
    if old.columns.iter().any(counts) && new.columns.iter().any(counts) {
        let (given_out, _) = ctx.engine.catalog.private_counters(old.id);
        new.auto_inc_id = given_out.saturating_add(1) as i64;
    }
    let (mut moved, mut renamed) = (database.to_owned(), name.to_owned());
    for action in &actions {
        match action {
            Action::RenameTable(to) => {
                moved.clone_from(&to.schema.original);
                if ctx.schema().schema(&moved).is_none() {
                    return Err(Error::unknown_database(moved));
                }
                let there = ctx.temp_tables.find(&moved, &to.table.original);
                if there.is_some_and(|there| there.id != old.id) {
                    return Err(Error::table_exists(&to.table));
                }
                renamed.clone_from(&to.table.original);
                new.name = to.table.clone();
            }
            Action::AutoIncrement(next) => new.auto_inc_id = *next,
            Action::OrderRows(columns) => order.extend(columns.iter().map(|(name, descending)| OrderItem {
                expr: Expr::column(&name.original),
                descending: *descending,
                nulls_first: None,
            })),
            _ => {}
        }
    }
    // A column whose type changes may get a new id, so map it back to the old id.
    let id_before = |id| {
        let mut copies = subjobs.iter().filter(|subjob| subjob.added_column() == Some(id));
        copies.find_map(|copy| copy.shadow_of).unwrap_or(id)
    };
    let stored = new.public_columns().filter(|c| c.generated.expression.is_empty());
    let kept = stored.filter_map(|column| {
        let value = match old.column_by_id(id_before(column.id)) {
            Some(before) => Expr::column(&before.name.original),
            None if counts(column) => return None,
            // For a new NOT NULL column without a default, use the implicit value that existing rows of a
            // permanent table would get.
            None => Expr::string(
                column
                    .origin_default
                    .as_ref()
                    .filter(|_| column.default.is_none())?,
            ),
        };
        Some((column.name.original.clone(), value))
    });
    let kept = kept.collect();
    Ok(TemporaryTableAlteration {
        new,
        moved,
        renamed,
        kept,
        order,
        numbers_zeros,
        discarded: ilmenite_ddl::discarded_by_alter(&old, &actions)?,
    })
}

/// Alters a temporary table by creating a table with the new definition and copying the rows into it.
async fn alter(
    ctx: &mut SessionContext,
    ddl: &Ddl,
    database: &str,
    name: &str,
    old: TableInfo,
) -> Result<StatementOutcome> {
    let table = altered(ctx, ddl, database, name, old)?;
    let (to, from): (Vec<String>, Vec<Expr>) = table.kept.into_iter().unzip();
    ilmenite_session::temporary_tables::check_no_fulltext(&table.new)?;
    ctx.add_own(database, BEING_FILLED, table.new).await?;
    let source = TableName {
        database: Some(database.to_owned()),
        name: name.to_owned(),
    };
    let mut from = Query::of_values(from, Some(source));
    from.order_by = table.order;
    // The copy must preserve existing AUTO_INCREMENT values, including 0, and must not change
    // LAST_INSERT_ID().
    let (vars, last_insert_id) = (ctx.vars.clone(), ctx.last_insert_id);
    if !table.numbers_zeros {
        let mode = format!("{},NO_AUTO_VALUE_ON_ZERO", ctx.variable("sql_mode", Scope::Any)?);
        ctx.vars.set_by_name("sql_mode", mode.trim_start_matches(','));
    }
    let copied = fill(ctx, database, &to, &from, None).await;
    (ctx.vars, ctx.last_insert_id) = (vars, last_insert_id);
    let copied = match copied {
        Ok(_) => ctx.txn.commit().await,
        Err(error) => Err(error),
    };
    if let Err(error) = copied {
        ctx.drop_own(database, BEING_FILLED).await;
        return Err(error);
    }
    take_place(ctx, database, name, (&table.moved, &table.renamed)).await;
    Ok(StatementOutcome::default())
}
