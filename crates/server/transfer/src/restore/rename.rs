//! Renames restored objects so that a copy can coexist with the original. The copy gets distinct constraint
//! names, and its references are redirected away from the original.

use std::collections::BTreeSet;

use ilmenite_alter::schema::{
    DatabaseObjects, check_database_name, check_table_name, detach_database, detach_table,
    rename_constraints, rename_database,
};
use ilmenite_backup::Manifest;
use ilmenite_catalog::{Name, TableInfo};
use ilmenite_error::Result;
use ilmenite_session::SessionContext;

use super::request::NewName;
use crate::result::warn;

/// Applies the `TO` clause of RESTORE, which renames the single restored database or table.
pub(super) fn rename(ctx: &mut SessionContext, to: Option<&NewName>, manifest: &mut Manifest) -> Result<()> {
    let (Some(to), Some(only)) = (to, manifest.databases.first_mut()) else {
        return Ok(());
    };
    let (from, mut messages) = (only.info.name.clone(), Vec::new());
    match to {
        NewName::Table { database, name } => {
            only.info.name = Name::new(database);
            check_table_name(name)?;
            for table in only.tables.iter_mut().map(|table| &mut table.info) {
                let old = std::mem::replace(&mut table.name, Name::new(name));
                rename_constraints(table, &old);
                if (&old.lower, &from.lower) != (&table.name.lower, &only.info.name.lower) {
                    messages.extend(detach_table(&only.info.name, table));
                }
            }
        }
        NewName::Database(name) => {
            only.info.name = Name::new(name);
            let mut objects = DatabaseObjects {
                tables: only.tables.iter_mut().map(|table| &mut table.info).collect(),
                programs: &mut only.programs,
            };
            if from.lower != only.info.name.lower {
                let view = ctx.engine.catalog.view();
                rename_database(&view, &mut objects, &from, &only.info.name);
                let omitted;
                (messages, omitted) = detach_database(&view, &mut objects, &from, &only.info.name);
                only.tables.retain(|table| !omitted.contains(&table.info.name));
            }
        }
    }
    messages.into_iter().for_each(|message| warn(ctx, message));
    Ok(check_database_name(&only.info.name.original)?)
}

/// A kind of constraint whose names must be unique within a database.
struct ConstraintKind {
    description: &'static str,
    /// The part of a generated name between the table's name and the number.
    infix: &'static str,
    names: fn(&TableInfo) -> Vec<String>,
    names_mut: fn(&mut TableInfo) -> Vec<&mut Name>,
}

const FOREIGN_KEYS: ConstraintKind = ConstraintKind {
    description: "foreign key",
    infix: "ibfk",
    names: |table| {
        table
            .foreign_keys
            .own
            .iter()
            .map(|key| key.name.lower.clone())
            .collect()
    },
    names_mut: |table| {
        table
            .foreign_keys
            .own
            .iter_mut()
            .map(|key| &mut key.name)
            .collect()
    },
};

const CHECKS: ConstraintKind = ConstraintKind {
    description: "CHECK constraint",
    infix: "chk",
    names: |table| {
        table
            .checks
            .list
            .iter()
            .map(|check| check.name.lower.clone())
            .collect()
    },
    names_mut: |table| {
        table
            .checks
            .list
            .iter_mut()
            .map(|check| &mut check.name)
            .collect()
    },
};

/// Gives a generated name to each restored constraint whose name an existing table already uses. The names of
/// CHECK constraints must be unique only while the binary log is on.
pub(super) fn free_constraint_names(ctx: &mut SessionContext, manifest: &mut Manifest) {
    free_names(ctx, manifest, &FOREIGN_KEYS);
    if ctx.engine.catalog.view().binary_log().is_some() {
        free_names(ctx, manifest, &CHECKS);
    }
}

fn free_names(ctx: &mut SessionContext, manifest: &mut Manifest, kind: &ConstraintKind) {
    let view = ctx.engine.catalog.view();
    for database in &mut manifest.databases {
        let Some(schema) = view.schema(&database.info.name.lower) else {
            continue;
        };
        let taken: BTreeSet<String> = view
            .tables_of(schema.id)
            .flat_map(|table| (kind.names)(table))
            .collect();
        for table in database.tables.iter_mut().map(|table| &mut table.info) {
            let (own, table_name) = ((kind.names)(table), table.name.clone());
            let made = (1..).map(|number| Name::new(format!("{table_name}_{}_{number}", kind.infix)));
            let free = made.filter(|name| !taken.contains(&name.lower) && !own.contains(&name.lower));
            let names = (kind.names_mut)(table).into_iter();
            for (old, new) in names.filter(|name| taken.contains(&name.lower)).zip(free) {
                let message = format!(
                    "{} {old} of table {table_name} was renamed to {new}, because its name is already used in \
                     the database",
                    kind.description
                );
                warn(ctx, message);
                *old = new;
            }
        }
    }
}
