//! Handles the sequences and parent tables that backed-up tables need.

use std::collections::BTreeSet;

use ilmenite_alter::schema::{default_sequences, missing_parent};
use ilmenite_backup::{BackupScope, Manifest};
use ilmenite_catalog::{SchemaView, TableInfo};
use ilmenite_error::Result;
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;

use crate::result::warn;
use crate::selection::add_sequences;

/// Works like `add_sequences` for the sequences that the backup has and the server lacks.
pub(super) fn add_missing_sequences(view: &SchemaView, manifest: &Manifest, scope: &mut BackupScope) {
    add_sequences(scope, |database, name| {
        find(manifest, database, name).filter(|_| view.table(database, name).is_none())
    });
}

fn find<'a>(manifest: &'a Manifest, database: &str, name: &str) -> Option<&'a TableInfo> {
    let database = manifest
        .databases
        .iter()
        .find(|one| one.info.name.lower == database)?;
    database
        .tables
        .iter()
        .map(|table| &table.info)
        .find(|table| table.name.lower == name)
}

/// Checks the objects outside the restore that its tables refer to, before any row is loaded.
pub(super) fn check(ctx: &mut SessionContext, manifest: &Manifest) -> Result<()> {
    let view = ctx.engine.catalog.view();
    let restored = BTreeSet::from_iter(manifest.tables().map(|table| table.info.id));
    for table in manifest.tables().map(|table| &table.info) {
        let keys = table.foreign_keys.own.iter();
        for key in keys.filter(|key| !restored.contains(&key.parent_key().table)) {
            let (database, name) = (&key.ref_schema.original, &key.ref_table.original);
            if view.table(database, name).is_some() {
                ctx.check(Privilege::References, database, name)?;
            } else if key.parent.is_some() && ctx.vars.foreign_key_checks {
                return Err(missing_parent(table, key));
            }
        }
        for sequence in table.columns.iter().flat_map(default_sequences) {
            let (database, name) = (&sequence.schema.lower, &sequence.table.lower);
            if view.table(database, name).is_none() && find(manifest, database, name).is_none() {
                let message = format!(
                    "a default of table {} needs the sequence {sequence}, which is not part of this restore; \
                     restore or create it",
                    table.name
                );
                warn(ctx, message);
            }
        }
    }
    Ok(())
}
