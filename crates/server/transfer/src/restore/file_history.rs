//! Decides what a restore does to the history of migration files.

use ilmenite_backup::{BackupScope, Manifest};
use ilmenite_catalog::file_history::{AppliedFile, FileState, files_at};
use ilmenite_error::{Result, WarningLevel, code};
use ilmenite_session::SessionContext;

/// Leaves the histories in `manifest` that the restore brings back. `is_rolled_forward` is whether it replays the binary
/// log, which has the changes of files but not their names.
pub(super) async fn choose(
    ctx: &mut SessionContext,
    manifest: &mut Manifest,
    scope: &BackupScope,
    is_rolled_forward: bool,
) -> Result<()> {
    let (store, view) = (ctx.engine.store.clone(), ctx.engine.catalog.view());
    for database in &mut manifest.databases {
        let name = &database.info.name;
        let history = view
            .schema(&name.lower)
            .unwrap_or(&database.info.clone().into())
            .history_id();
        let present = files_at(&store, Some(history), store.timestamp().await?).await?;
        let later = present.iter().find(|file| file.submitted > manifest.snapshot);
        if database.is_partial || !scope.has_whole_databases() {
            database.files = None;
            if let Some(file) = later {
                let message = format!(
                    "The restored tables may lack the changes of {} and of the later migration files of {name}, which stay \
                     in its history",
                    file.name
                );
                ctx.warnings.push(WarningLevel::Warning, code::unknown, message);
            }
            continue;
        }
        // A backup of an earlier release has no history.
        let is_uncertain = is_rolled_forward || database.files.is_none();
        let known = database.files.iter().flatten().chain(&present).next().cloned();
        if let Some(known) = known.filter(|_| is_uncertain) {
            database.files.get_or_insert_default().push(AppliedFile {
                name: "(restored database)".into(),
                checksum: String::new(),
                state: FileState::Unverified,
                submitted: manifest.snapshot,
                tables: Default::default(),
                drops_database: false,
                ..known
            });
        }
    }
    Ok(())
}
