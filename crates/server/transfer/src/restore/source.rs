//! Identifies the source of a RESTORE statement, and loads its data into private tables.

use std::sync::Arc;

use ilmenite_backup::log_archive::{ArchiveState, LogArchive, RecoveryPlan, TableCopies};
use ilmenite_backup::{
    BackupJobRequest, BackupOperation, Backups, Error as BackupError, Manifest, TableIdMapping, back_up_log,
    pinned,
};
use ilmenite_catalog::{DatabaseProgram, EventSchedule, EventStatus, TableId};
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_objstore::ObjectStorage;
use ilmenite_parser::Transfer;
use ilmenite_replica::{RecoveryOptions, roll_forward};
use ilmenite_session::SessionContext;
use ilmenite_session::backup_error::{archive_error, failed};
use ilmenite_session::scratch::StatementTempDir;
use ilmenite_source::BinaryLog;
use ilmenite_store::Timestamp;
use ilmenite_task::Task;

use super::request::{RestorePoint, RestoreRequest};

pub(super) enum RestoreSource {
    Backup,
    /// A backup in a temporary directory, which was built from the log that a store has shipped.
    ShippedLog(StatementTempDir),
    /// A backup that is rolled forward through the archived binary log.
    BinaryLog(Box<RecoveryPlan>),
}

impl RestoreSource {
    /// Returns the source, and a manifest with the definitions at the time that the statement selects.
    pub(super) async fn open(
        ctx: &mut SessionContext,
        request: &RestoreRequest,
        storage: &ObjectStorage,
    ) -> Result<(Manifest, RestoreSource)> {
        let (cancel, scope) = (&ctx.statement.cancel, &request.scope);
        let refused = |error| failed(ctx, Transfer::Restore, error);
        let at = match request.point {
            RestorePoint::Until(at) => at,
            RestorePoint::Backup(snapshot) => {
                let manifest = Manifest::read(storage, Some(snapshot), cancel)
                    .await
                    .map_err(refused)?;
                // If the backup has been deleted, an older one must not be restored instead.
                return match manifest.snapshot == snapshot {
                    true => Ok((manifest, RestoreSource::Backup)),
                    false => Err(refused(BackupError::Unknown(format!(
                        "backup at timestamp {snapshot} any more"
                    )))),
                };
            }
        };
        let archive = LogArchive::new(storage, cancel);
        if !archive.exists().await.map_err(refused)? {
            let scratch = StatementTempDir::new(&ctx.engine.spill_dir)?;
            return match back_up_log(storage, at, scope, scratch.path(), cancel).await {
                Ok(manifest) => Ok((manifest, RestoreSource::ShippedLog(scratch))),
                Err(error) => Err(refused(match Backups::check_free(storage, cancel).await {
                    Err(BackupError::Exists) => BackupError::Refused(format!(
                        "{error}; the location has a backup but no archived binary log (see BACKUP LOGS), so omit \
                         UNTIL to restore the backup"
                    )),
                    _ => error,
                })),
            };
        }
        let caught_up = ctx.statement.until_stopped(catch_up(ctx, &archive, at)).await;
        ctx.statement.check()?;
        let (mut manifest, mut plan) = archive.plan_recovery(at, scope).await.map_err(refused)?;
        let mut warnings = std::mem::take(&mut plan.warnings);
        if let Err(error) = caught_up {
            warnings.push(format!(
                "the latest commits are not archived yet: {}",
                error.message
            ));
        }
        disable_past_events(&mut manifest, plan.until, &mut warnings);
        for warning in warnings {
            ctx.warnings.push(WarningLevel::Warning, code::unknown, warning);
        }
        Ok((manifest, RestoreSource::BinaryLog(Box::new(plan))))
    }

    /// Returns the number of private ids that the tables of `manifest` need.
    pub(super) fn id_count(&self, manifest: &Manifest) -> usize {
        self.ids(manifest, 0).all_new().end as usize
    }

    /// Assigns the ids from `first_id` on. A recovery keeps the first one for its progress.
    fn ids(&self, manifest: &Manifest, first_id: TableId) -> TableIdMapping {
        match self {
            RestoreSource::BinaryLog(plan) => TableIdMapping::new(plan.ids(), first_id + 1),
            _ => TableIdMapping::new(
                TableIdMapping::in_keys_of(manifest.tables().map(|table| &table.info)),
                first_id,
            ),
        }
    }

    /// Fills the private tables, or continues to if the task exists. Afterwards, `manifest` has the counters and the
    /// timestamp of their contents.
    pub(super) async fn load(
        &self,
        ctx: &SessionContext,
        request: &RestoreRequest,
        storage: &ObjectStorage,
        manifest: &mut Manifest,
        (task_key, first_id): (&str, TableId),
    ) -> Result<(Task, TableIdMapping)> {
        let ids = self.ids(manifest, first_id);
        let (start, copies) = match self {
            RestoreSource::BinaryLog(plan) => plan.starting_rows(manifest),
            _ => (manifest.clone(), TableCopies::default()),
        };
        let (uri, is_local) = match self {
            RestoreSource::ShippedLog(scratch) => (&scratch.uri, true),
            _ => (&request.uri, false),
        };
        let (snapshot, checksum) = (start.snapshot, request.checksum);
        let work = BackupOperation::Restore {
            manifest: start,
            ids: ids.clone(),
            copies,
            is_local,
            checksum,
        };
        let submission = BackupJobRequest {
            task_key: task_key.to_owned(),
            work,
            uri: uri.clone(),
            bytes_per_second: request.bytes_per_second,
            concurrency: request.concurrency,
            connection: request.connection,
        };
        let loading = async {
            let task = run_task(ctx, submission, &ids).await;
            let task = task.map_err(|error| failed(ctx, Transfer::Restore, error))?;
            if let RestoreSource::BinaryLog(plan) = self {
                let options = RecoveryOptions {
                    ids: &ids,
                    progress_table: first_id,
                    bytes_per_second: request.bytes_per_second,
                    checksum,
                    cancel: &ctx.statement.cancel,
                };
                let applied = ctx
                    .statement
                    .until_stopped(roll_forward(&ctx.engine, plan, manifest, &options))
                    .await;
                ctx.statement.check()?;
                applied.map_err(|error| Error::restore_failed(&error.message).with_class(error.class()))?;
                plan.complete(manifest);
            }
            Ok(task)
        };
        let task = match is_local {
            true => loading.await,
            false => pinned(storage, snapshot, loading).await,
        };
        task.map(|task| (task, ids))
    }
}

/// Submits the task unless it exists, and waits for it.
async fn run_task(
    ctx: &SessionContext,
    request: BackupJobRequest,
    ids: &TableIdMapping,
) -> std::result::Result<Task, BackupError> {
    let node = &ctx.engine.node;
    let id = match node.tasks.get_by_key(&request.task_key).await? {
        Some(status) => status.task.id,
        None => node.backups.submit(&node.tasks, request).await?,
    };
    let task = Backups::wait(&node.tasks, id, &ctx.statement.cancel).await?;
    // A former DDL owner may have submitted the task, and its rows are then in other tables.
    match Backups::restored_ids(&task)? == *ids {
        true => Ok(task),
        false => Err(BackupError::Refused(
            "the restore moved to another node as it began; run it again".into(),
        )),
    }
}

/// If this cluster writes the archive, waits until the archive reaches `until` or the current time.
async fn catch_up(ctx: &SessionContext, archive: &LogArchive, until: Option<Timestamp>) -> Result<()> {
    // Planning the recovery reports a head that cannot be read.
    let Ok(Some(head)) = archive.head().await else {
        return Ok(());
    };
    let store = &ctx.engine.store;
    let target = store.timestamp().await?.min(until.unwrap_or(Timestamp::MAX));
    let state = ArchiveState::read(store).await.map_err(archive_error)?;
    let is_own = state.is_some_and(|state| state.value.head.since == head.since);
    match BinaryLog::of(&ctx.engine.catalog) {
        Some(log) if is_own && head.until < target => log.wait_for_archive(target).await,
        _ => Ok(()),
    }
}

/// Disables the one-time events that were due at `until`, because the archive does not record whether they had
/// started.
fn disable_past_events(manifest: &mut Manifest, until: Timestamp, warnings: &mut Vec<String>) {
    for database in &mut manifest.databases {
        for program in &mut database.programs {
            if let DatabaseProgram::Event(event) = program
                && let EventSchedule::Once { at_seconds } = event.schedule
                && at_seconds <= (until.millis() / 1000) as i64
                && event.status == EventStatus::Enabled
            {
                Arc::make_mut(event).status = EventStatus::Disabled;
                warnings.push(format!(
                    "event {}.{} was disabled, because it was due and may already have run",
                    database.info.name, event.name
                ));
            }
        }
    }
}
