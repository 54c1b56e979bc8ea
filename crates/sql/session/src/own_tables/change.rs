//! What DDL does to a session's own tables: no job, no schema version, nobody to wait for.

use ilmenite_catalog::{ColumnInfo, Name, TableInfo};
use ilmenite_ddl::schema::{begin_alter, build_table, copy_table, finished_table, leaves_clustered_key};
use ilmenite_ddl::{AlterAction as Action, DdlStatement, PartitionChange};
use ilmenite_error::{Error, Result, WarningLevel};
use ilmenite_executor::StatementOutcome;
use ilmenite_parser::{CreateTable, Ddl, TableName};
use ilmenite_types::FieldFlags;

use super::select::{copy_rows, create_like, create_with_rows};
use crate::context::SessionContext;
use crate::ddl_translate::{run, translated};
use crate::quote::{identifier, quoted};
use crate::statement::Discard;
use crate::variables::Scope;

/// Where a table is while it is filled: no table's name ends with a blank.
pub(super) const BEING_FILLED: &str = "#filled ";

/// What the statement does to tables of the session's own; `None` where it is about others.
pub(crate) async fn run_own(ctx: &mut SessionContext, ddl: &Ddl) -> Result<Option<StatementOutcome>> {
    let done = Some(StatementOutcome::default());
    Ok(match ddl {
        Ddl::CreateTable(create) => match &create.select {
            Some(query) => Some(create_with_rows(ctx, create, query).await?),
            None if create.temporary => {
                if let Some((database, info)) = temporary_table(ctx, create)? {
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

/// The session's own table of that name, and its database.
pub(super) fn own(ctx: &SessionContext, table: &TableName) -> Result<Option<(String, TableInfo)>> {
    if ctx.own_tables.tables.is_empty() {
        return Ok(None);
    }
    let database = ctx.database_of(table)?.to_owned();
    let found = ctx.own_tables.find(&database, &table.name);
    Ok(found.map(|info| (database, TableInfo::clone(info))))
}

/// The table that was filled stands for the name from now on.
pub(super) async fn take_place(ctx: &mut SessionContext, database: &str, before: &str, to: (&str, &str)) {
    ctx.drop_own(database, before).await;
    if let Some(at) = ctx.own_tables.position(database, BEING_FILLED) {
        let table = &mut ctx.own_tables.tables[at];
        (table.database, table.name) = (to.0.to_owned(), to.1.to_owned());
    }
}

/// 1050 where the session has such a table already; with IF NOT EXISTS a note, and nothing is to be done.
pub(super) fn is_there(ctx: &mut SessionContext, exists: bool, create: &CreateTable) -> Result<bool> {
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

/// What CREATE TEMPORARY TABLE makes, and its database. `None`: it is there already, and may be.
pub(super) fn temporary_table(
    ctx: &mut SessionContext,
    create: &CreateTable,
) -> Result<Option<(String, TableInfo)>> {
    let database = ctx.database_of(&create.table)?.to_owned();
    let exists = ctx.own_tables.find(&database, &create.table.name).is_some();
    if is_there(ctx, exists, create)? {
        return Ok(None);
    }
    if ctx.engine.catalog.view().schema(&database).is_none() {
        return Err(Error::unknown_database(database));
    }
    let info = match translated(ctx, &Ddl::CreateTable(create.clone()))? {
        DdlStatement::CreateTable(new) => build_table(&new)?,
        DdlStatement::CreateTableLike { like, .. } => {
            let (schema, table) = (&like.schema.original, &like.table.original);
            let view = ctx.engine.catalog.view();
            let found = ctx
                .own_tables
                .find(schema, table)
                .or_else(|| view.table(schema, table));
            let found = found.ok_or_else(|| Error::no_such_table(schema, table))?;
            if found.kind() != "BASE TABLE" {
                return Err(Error::wrong_object(&like, "BASE TABLE"));
            }
            copy_table(found, &Name::new(&create.table.name))?
        }
        _ => return Err(Error::bug("CREATE TABLE is something else")),
    };
    Ok(Some((database, info)))
}

/// What a DROP TABLE is about.
pub(super) struct ToDrop {
    /// Databases and names of the session's own.
    pub(super) owned: Vec<(String, String)>,
    /// The statement for the rest.
    pub(super) others: Option<Ddl>,
}

/// DROP TABLE means the session's own table where there is one, with TEMPORARY no other. `None`: it is only about others.
pub(super) fn to_drop(
    ctx: &mut SessionContext,
    tables: &[TableName],
    if_exists: bool,
    temporary: bool,
) -> Result<Option<ToDrop>> {
    let mut others = Vec::new();
    let mut owned = Vec::new();
    for table in tables {
        let database = ctx.database_of(table)?.to_owned();
        match ctx.own_tables.find(&database, &table.name) {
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
    Ok(Some(ToDrop { owned, others }))
}

async fn drop_tables(
    ctx: &mut SessionContext,
    tables: &[TableName],
    if_exists: bool,
    temporary: bool,
) -> Result<Option<StatementOutcome>> {
    let Some(ToDrop { owned, others }) = to_drop(ctx, tables, if_exists, temporary)? else {
        return Ok(None);
    };
    if let Some(others) = others {
        Box::pin(run(ctx, &others, &mut Discard)).await?;
    }
    for (database, name) in owned {
        ctx.drop_own(&database, &name).await;
    }
    Ok(Some(StatementOutcome::default()))
}

/// What an ALTER TABLE does, unless that is nothing for a temporary table.
fn own_actions(statement: DdlStatement) -> Result<Vec<Action>> {
    let refers = |action: &Action| matches!(action, Action::AddForeignKey(_));
    match statement {
        DdlStatement::AlterTable { actions, .. } if actions.iter().any(refers) => {
            Err(Error::cannot_add_foreign_key())
        }
        DdlStatement::AlterTable { actions, .. } => Ok(actions),
        DdlStatement::AlterPartitions {
            change: PartitionChange::Divide(_),
            ..
        } => Err(Error::partitioned_temporary()),
        DdlStatement::AlterPartitions { .. } => Err(Error::not_partitioned()),
        _ => Err(Error::bug("ALTER TABLE is something else")),
    }
}

/// A table as ALTER TABLE leaves it.
pub(super) struct Altered {
    new: TableInfo,
    moved: String,
    renamed: String,
    /// The columns whose values go over, and what gives each.
    kept: Vec<(String, String)>,
    /// Descriptions of the data that the change discards.
    pub discarded: Vec<String>,
}

/// Changes nothing.
pub(super) fn altered(
    ctx: &mut SessionContext,
    ddl: &Ddl,
    database: &str,
    name: &str,
    old: TableInfo,
) -> Result<Altered> {
    let actions = own_actions(translated(ctx, ddl)?)?;
    let mut new = old.clone();
    let (subjobs, after) = begin_alter(&mut new, 0, &actions, "UTC")?;
    let mut new = finished_table(&new, leaves_clustered_key(&old, &after), &subjobs)?;
    for note in subjobs.iter().filter_map(|subjob| subjob.skipped.as_ref()) {
        ctx.warnings
            .push(WarningLevel::Note, note.code, note.message.clone());
    }
    // The ids of rows that are gone are not given out again.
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
                if ctx.engine.catalog.view().schema(&moved).is_none() {
                    return Err(Error::unknown_database(moved));
                }
                let there = ctx.own_tables.find(&moved, &to.table.original);
                if there.is_some_and(|there| there.id != old.id) {
                    return Err(Error::table_exists(&to.table));
                }
                renamed.clone_from(&to.table.original);
                new.name = to.table.clone();
            }
            Action::AutoIncrement(next) => new.auto_inc_id = *next,
            _ => {}
        }
    }
    // A column of another type may have another id.
    let id_before = |id| {
        let mut copies = subjobs.iter().filter(|subjob| subjob.added_column() == Some(id));
        copies.find_map(|copy| copy.stands_in_for).unwrap_or(id)
    };
    let stored = new.public_columns().filter(|c| c.generated.expression.is_empty());
    let kept = stored.filter_map(|column| {
        let value = match old.column_by_id(id_before(column.id)) {
            Some(before) => identifier(&before.name.original),
            None if counts(column) => return None,
            // Of NOT NULL without a default: what rows of any table would read as.
            None => quoted(
                column
                    .origin_default
                    .as_ref()
                    .filter(|_| column.default.is_none())?,
            ),
        };
        Some((identifier(&column.name.original), value))
    });
    let kept = kept.collect();
    Ok(Altered {
        new,
        moved,
        renamed,
        kept,
        discarded: ilmenite_ddl::discarded_by_alter(&old, &actions)?.0,
    })
}

/// The table is made anew as it is to be, and its rows go over.
async fn alter(
    ctx: &mut SessionContext,
    ddl: &Ddl,
    database: &str,
    name: &str,
    old: TableInfo,
) -> Result<StatementOutcome> {
    let table = altered(ctx, ddl, database, name, old)?;
    let (to, from): (Vec<String>, Vec<String>) = table.kept.into_iter().unzip();
    ctx.add_own(database, BEING_FILLED, table.new).await?;
    let from = format!(
        "SELECT {} FROM {}.{}",
        from.join(","),
        identifier(database),
        identifier(name)
    );
    // Ids stay what they are, 0 too, and none of them is the session's last.
    let (vars, last_insert_id) = (ctx.vars.clone(), ctx.last_insert_id);
    let mode = format!("{},NO_AUTO_VALUE_ON_ZERO", ctx.variable("sql_mode", Scope::Any)?);
    ctx.vars.set_by_name("sql_mode", mode.trim_start_matches(','));
    let copied = copy_rows(ctx, database, &to, &from).await;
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
