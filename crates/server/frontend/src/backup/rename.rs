//! Renames restored objects so that a copy can coexist with the original. The copy gets distinct constraint
//! names, and its references are redirected away from the original.

use std::collections::BTreeSet;

use ilmenite_alter::schema::{check_database_name, check_table_name, rename_constraints};
use ilmenite_backup::Manifest;
use ilmenite_catalog::{Name, TableInfo};
use ilmenite_error::{Result, WarningLevel, code};
use ilmenite_parser::{Backup, BackupSelection};
use ilmenite_session::SessionContext;
use ilmenite_translate::with_sequences_of;

use super::database_of;

/// Applies the `TO` clause of RESTORE, which renames the single restored database or table.
pub(super) fn rename(ctx: &mut SessionContext, backup: &Backup, manifest: &mut Manifest) -> Result<()> {
    let (Some(to), Some(only)) = (&backup.to, manifest.databases.first_mut()) else {
        return Ok(());
    };
    let old_database = only.info.name.clone();
    if let BackupSelection::Tables(_) = backup.of {
        only.info.name = Name::new(database_of(ctx, to)?);
        check_table_name(&to.name)?;
        for table in &mut only.tables {
            let from = std::mem::replace(&mut table.info.name, Name::new(&to.name));
            rename_constraints(&mut table.info, &from);
        }
    } else {
        only.info.name = Name::new(&to.name);
        for table in &mut only.tables {
            leave_database(ctx, &mut table.info, &old_database, &to.name)?;
        }
    }
    super::programs::leave_database(ctx, only, &old_database);
    Ok(check_database_name(&only.info.name.original)?)
}

fn leave_database(ctx: &mut SessionContext, table: &mut TableInfo, from: &Name, to: &str) -> Result<()> {
    let computed = table.columns.iter_mut().filter(|column| column.default_is_expr);
    for default in computed.filter_map(|column| column.default.as_mut()) {
        *default = with_sequences_of(default, from, to)?;
    }
    for key in &mut table.foreign_keys.own {
        if key.ref_schema.lower == from.lower {
            key.ref_schema = Name::new(to);
        }
    }
    if let Some(view) = &mut table.view {
        // Record the view's known base table columns under the new database name. Keep the entries under the
        // old name too, because the view's SQL text may still use that name.
        let known = view.known_columns.clone().into_iter();
        view.known_columns.extend(known.filter_map(|(name, columns)| {
            let table = name.strip_prefix(&from.lower)?.strip_prefix('.')?;
            Some((format!("{}.{table}", to.to_lowercase()), columns))
        }));
    }
    if table
        .view
        .as_ref()
        .is_some_and(|view| mentions_database(&view.select, from))
    {
        let said = format!(
            "view {to}.{} was restored with its original definition, so its references to database {from} \
             still read from that database",
            table.name
        );
        ctx.warnings.push(WarningLevel::Warning, code::unknown, said);
    }
    Ok(())
}

/// Returns whether the SQL text appears to qualify a name with `database`.
pub(super) fn mentions_database(text: &str, database: &Name) -> bool {
    let text = text.to_lowercase().replace('`', "");
    text.contains(&format!("{}.", database.lower))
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
                ctx.warnings.push(WarningLevel::Warning, code::unknown, message);
                *old = new;
            }
        }
    }
}
