//! Reads the manifest of a restore, and turns it into the definitions that the restore adds.

use ilmenite_backup::{BackupScope, Error as BackupError, Manifest};
use ilmenite_catalog::SchemaView;
use ilmenite_error::{Error, Result};
use ilmenite_objstore::ObjectStorage;
use ilmenite_parser::Transfer;
use ilmenite_plan::virtual_schema;
use ilmenite_session::SessionContext;
use ilmenite_session::backup_error::failed;

use super::rename::{free_constraint_names, rename};
use super::request::RestoreRequest;
use super::source::RestoreSource;
use super::{dependencies, file_history, programs};
use crate::result::{warn, warn_of_damaged_models};
use crate::settings::{self, RestoredSettings};
use crate::storage::{StorageAccess, open_storage};

/// A restore that has passed all checks, and has loaded nothing yet.
pub(super) struct PreparedRestore {
    pub storage: ObjectStorage,
    pub source: RestoreSource,
    /// The objects to restore, under their new names.
    pub manifest: Manifest,
    pub settings: RestoredSettings,
}

/// Fails unless the session may restore the objects and none of them exists.
pub(super) async fn prepare(ctx: &mut SessionContext, request: &RestoreRequest) -> Result<PreparedRestore> {
    let mut scope = request.scope.clone();
    let storage = open_storage(ctx, &request.uri, StorageAccess::Read, Error::restore_failed).await?;
    let (mut manifest, source) = RestoreSource::open(ctx, request, &storage).await?;
    if request.to.is_none() {
        dependencies::add_missing_sequences(&ctx.engine.catalog.view(), &manifest, &mut scope);
    }
    choose(&mut manifest, &scope).map_err(|error| failed(ctx, Transfer::Restore, error))?;
    let is_rolled_forward = matches!(source, RestoreSource::BinaryLog(_));
    file_history::choose(ctx, &mut manifest, &scope, is_rolled_forward).await?;
    let settings = settings::choose(
        ctx,
        &scope,
        request.with_settings,
        &mut manifest,
        is_rolled_forward,
    )
    .await?;
    rename(ctx, request.to.as_ref(), &mut manifest)?;
    check_restorable(ctx, &manifest)?;
    let tables = manifest.tables().map(|table| &table.info).collect();
    ilmenite_alter::check_version_for_tables(&ctx.engine.catalog, tables).await?;
    check_absent(&ctx.engine.catalog.view(), &manifest)?;
    dependencies::check(ctx, &manifest)?;
    warn_of_damaged_models(ctx, &manifest);
    disable_expiry(ctx, &mut manifest);
    programs::omit_existing(ctx, &mut manifest)?;
    free_constraint_names(ctx, &mut manifest);
    programs::free_trigger_names(ctx, &mut manifest);
    Ok(PreparedRestore {
        storage,
        source,
        manifest,
        settings,
    })
}

/// Turns off the TTL of each restored table, because its rows are often restored to recover those that have expired.
fn disable_expiry(ctx: &mut SessionContext, manifest: &mut Manifest) {
    for database in &mut manifest.databases {
        for table in database.tables.iter_mut().map(|table| &mut table.info) {
            if let Some(expiry) = table.expiry.as_mut().filter(|expiry| expiry.is_enabled) {
                expiry.is_enabled = false;
                let name = format!("{}.{}", database.info.name, table.name);
                warn(
                    ctx,
                    format!("{name} is restored with TTL_ENABLE = 'OFF', so that its expired rows stay"),
                );
            }
        }
    }
}

/// Removes from the manifest all databases, tables and programs that are not to be restored.
fn choose(manifest: &mut Manifest, scope: &BackupScope) -> std::result::Result<(), BackupError> {
    let known = manifest.databases.iter();
    scope.check_known(
        known.map(|database| (&database.info, database.tables.iter().map(|table| &table.info))),
    )?;
    manifest.databases.retain_mut(|database| {
        let name = &database.info.name.lower;
        database
            .tables
            .retain(|table| scope.has_table(name, &table.info.name.lower));
        database.programs.retain(|_| scope.has_whole_databases());
        scope.has_database(name)
    });
    Ok(())
}

/// Checks that the user may create the objects in the backup. The manifest is untrusted, because anyone who
/// can write to the storage can forge it. A view or stored program with another definer therefore requires
/// SUPER, as its CREATE statement does.
fn check_restorable(ctx: &SessionContext, manifest: &Manifest) -> Result<()> {
    for database in &manifest.databases {
        // Reject a restore into a virtual schema such as `information_schema`. The exception is `mysql`,
        // which is treated as an ordinary database, as in CREATE TABLE.
        if virtual_schema(&database.info.name.lower).is_some_and(|name| name != "mysql") {
            return Err(Error::db_access_denied(&ctx.user, &ctx.host, &database.info.name));
        }
        let programs = programs::definitions(database);
        let views = database
            .tables
            .iter()
            .filter_map(|table| table.info.view.as_ref());
        let mut definers = views
            .map(|view| &view.definer)
            .chain(programs.iter().map(|program| &program.context.definer));
        definers.try_for_each(|definer| ctx.check_definer(definer))?;
        for program in &programs {
            program.check_text(&database.info.name)?;
        }
    }
    Ok(())
}

fn check_absent(view: &SchemaView, manifest: &Manifest) -> Result<()> {
    for database in &manifest.databases {
        let name = &database.info.name;
        let there = database
            .tables
            .iter()
            .find(|table| view.table(&name.lower, &table.info.name.lower).is_some());
        if let Some(table) = there {
            return Err(Error::table_exists(format!("{name}.{}", table.info.name)));
        }
    }
    Ok(())
}
