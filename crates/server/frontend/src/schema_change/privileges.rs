//! Privilege checks for schema changes.

use ilmenite_error::{Error, Result};
use ilmenite_parser::{AlterAction, CreateTable, Ddl, ForeignKeyDef, PartitionChange, Recover, TableName};
use ilmenite_plan::{Privilege, virtual_schema};
use ilmenite_planner::same_name;
use ilmenite_session::SessionContext;

use super::programs::check_program_privileges;

/// The privileges that EXCHANGE PARTITION requires on both tables.
const TO_EXCHANGE: [Privilege; 4] = [
    Privilege::Alter,
    Privilege::Insert,
    Privilege::Create,
    Privilege::Drop,
];

/// Checks that the session has the privileges for a DDL statement.
///
/// Changing a temporary table requires no privileges. That exemption applies only where `run_own`, which
/// executes DDL on temporary tables, resolves the name to the temporary table. Everywhere else the name
/// refers to the permanent table of the same name.
pub(crate) fn check_ddl_privileges(ctx: &SessionContext, ddl: &Ddl) -> Result<()> {
    let unless_own = |privilege: Privilege, table: &TableName| match is_own(ctx, table)? {
        true => Ok(()),
        false => on_table(ctx, privilege, table),
    };
    match ddl {
        Ddl::CreateDatabase { name, .. } => on_database(ctx, Privilege::Create, name),
        Ddl::AlterDatabase { name, .. } => match name {
            Some(name) => on_database(ctx, Privilege::Alter, name),
            None => on_database(ctx, Privilege::Alter, ctx.current_database()?),
        },
        Ddl::DropDatabase { name, .. } => on_database(ctx, Privilege::Drop, name),
        Ddl::CreateTable(create) => check_create(ctx, create),
        Ddl::CreateView(create) => {
            on_table(ctx, Privilege::CreateView, &create.view)?;
            match create.replace || create.alter {
                true => on_table(ctx, Privilege::Drop, &create.view),
                false => Ok(()),
            }
        }
        Ddl::DropTables {
            temporary: true,
            global: false,
            ..
        } => Ok(()),
        Ddl::DropTables {
            tables,
            global: false,
            ..
        } => tables.iter().try_for_each(|t| unless_own(Privilege::Drop, t)),
        Ddl::DropTables { tables, .. }
        | Ddl::DropViews { views: tables, .. }
        | Ddl::DropSequences {
            sequences: tables, ..
        } => tables.iter().try_for_each(|t| on_table(ctx, Privilege::Drop, t)),
        Ddl::Sequence(def) if def.alter => on_table(ctx, Privilege::Alter, &def.name),
        Ddl::Sequence(def) => on_table(ctx, Privilege::Create, &def.name),
        Ddl::Program(program) => check_program_privileges(ctx, program),
        Ddl::Truncate(table) => unless_own(Privilege::Drop, table),
        Ddl::Recover(Recover::OfJob(_)) => ctx.check(Privilege::Super, "", ""),
        // Recovering a dropped table requires the same privileges as renaming it. The table comes back with
        // its rows, possibly under a new name on which other users have privileges.
        Ddl::Recover(Recover::Table { table, to, .. }) => {
            let mut target = table.clone();
            target.name = to.clone().unwrap_or(target.name);
            check_rename(ctx, table, &target)
        }
        Ddl::Recover(Recover::Database { name, to, .. }) => {
            let to = to.as_ref().unwrap_or(name);
            on_database(ctx, Privilege::Alter, name)?;
            on_database(ctx, Privilege::Drop, name)?;
            on_database(ctx, Privilege::Create, to)?;
            on_database(ctx, Privilege::Insert, to)
        }
        Ddl::RenameTables(renames) => renames
            .iter()
            .try_for_each(|(from, to)| check_rename(ctx, from, to)),
        Ddl::AlterTable { table, actions, .. } if is_own(ctx, table)? => {
            actions.iter().try_for_each(|action| match action {
                // Renaming a temporary table requires the privilege to create a temporary table in the target
                // database.
                AlterAction::RenameTable(to) => {
                    let to = beside(table, to);
                    on_database(ctx, Privilege::CreateTemporaryTables, ctx.database_of(&to)?)
                }
                _ => Ok(()),
            })
        }
        Ddl::AlterTable { table, actions, .. } => {
            on_table(ctx, Privilege::Alter, table)?;
            actions
                .iter()
                .try_for_each(|action| check_action(ctx, table, action))
        }
        Ddl::CreateIndex { table, index, .. } if index.condition.is_some() => {
            unless_own(Privilege::Index, table).and(unless_own(Privilege::Select, table))
        }
        Ddl::CreateIndex { table, .. } | Ddl::DropIndex { table, .. } => unless_own(Privilege::Index, table),
    }
}

fn check_create(ctx: &SessionContext, create: &CreateTable) -> Result<()> {
    if create.temporary {
        let database = ctx.database_of(&create.table)?;
        on_database(ctx, Privilege::CreateTemporaryTables, database)?;
    } else {
        on_table(ctx, Privilege::Create, &create.table)?;
        if create.select.is_some() {
            on_table(ctx, Privilege::Insert, &create.table)?;
        }
        for key in &create.foreign_keys {
            check_references(ctx, &create.table, key)?;
        }
    }
    match &create.like {
        Some(like) if !is_own(ctx, like)? => on_table(ctx, Privilege::Select, like),
        _ => Ok(()),
    }
}

/// Checks the privileges that an ALTER TABLE clause requires in addition to ALTER.
fn check_action(ctx: &SessionContext, table: &TableName, action: &AlterAction) -> Result<()> {
    match action {
        // A partial index requires SELECT, because its size reveals how many rows match the condition.
        AlterAction::AddIndex(index) if index.condition.is_some() => on_table(ctx, Privilege::Select, table),
        AlterAction::AddForeignKey(key) => check_references(ctx, table, key),
        // A TTL deletes rows by a condition.
        AlterAction::Options(options)
            if options.expiry.lifetime.is_some() || options.expiry.is_enabled == Some(true) =>
        {
            on_table(ctx, Privilege::Select, table).and(on_table(ctx, Privilege::Delete, table))
        }
        AlterAction::Partitions(PartitionChange::Exchange { with, .. }) => {
            let on_both = |privilege| on_table(ctx, privilege, table).and(on_table(ctx, privilege, with));
            TO_EXCHANGE.into_iter().try_for_each(on_both)
        }
        AlterAction::Partitions(
            PartitionChange::Drop(_) | PartitionChange::First(_) | PartitionChange::Truncate(_),
        ) => on_table(ctx, Privilege::Drop, table),
        AlterAction::RenameTable(to) => check_rename(ctx, table, &beside(table, to)),
        _ => Ok(()),
    }
}

/// Requires REFERENCES on the parent table, because a foreign key reveals the parent's key values and can
/// block their deletion.
fn check_references(ctx: &SessionContext, table: &TableName, key: &ForeignKeyDef) -> Result<()> {
    let parent = beside(table, &key.ref_table);
    let is_itself =
        same_name(ctx.database_of(&parent)?, ctx.database_of(table)?) && same_name(&parent.name, &table.name);
    match is_itself {
        true => Ok(()),
        false => on_table(ctx, Privilege::References, &parent),
    }
}

/// Requires ALTER and DROP on the old name, and CREATE and INSERT on the new name.
fn check_rename(ctx: &SessionContext, from: &TableName, to: &TableName) -> Result<()> {
    on_table(ctx, Privilege::Alter, from)?;
    on_table(ctx, Privilege::Drop, from)?;
    on_table(ctx, Privilege::Create, to)?;
    on_table(ctx, Privilege::Insert, to)
}

/// Qualifies `name` with the database of `table`, unless `name` is already qualified.
fn beside(table: &TableName, name: &TableName) -> TableName {
    TableName {
        database: name.database.clone().or_else(|| table.database.clone()),
        name: name.name.clone(),
    }
}

fn is_own(ctx: &SessionContext, table: &TableName) -> Result<bool> {
    let database = ctx.database_of(table)?;
    Ok(ctx.temp_tables.find(database, &table.name).is_some())
}

pub(super) fn on_database(ctx: &SessionContext, privilege: Privilege, database: &str) -> Result<()> {
    refuse_virtual(ctx, database)?;
    ctx.check(privilege, database, "")
}

fn on_table(ctx: &SessionContext, privilege: Privilege, table: &TableName) -> Result<()> {
    let database = ctx.database_of(table)?;
    refuse_virtual(ctx, database)?;
    ctx.check(privilege, database, &table.name)
}

/// Rejects changes to virtual schemas such as `information_schema` with error 1044, regardless of privileges.
pub(super) fn refuse_virtual(ctx: &SessionContext, database: &str) -> Result<()> {
    if virtual_schema(database).is_some() && !database.eq_ignore_ascii_case("mysql") {
        return Err(Error::db_access_denied(&ctx.user, &ctx.host, database));
    }
    Ok(())
}
