//! Executes BACKUP: resolves the names, checks the privileges and the destination, and submits the task that copies the
//! data.

use ilmenite_backup::log_archive::LogArchive;
use ilmenite_backup::{
    BackupJobRequest, BackupOperation, BackupSpec, Backups, Error as BackupError, Manifest,
};
use ilmenite_error::{Error, Result};
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_objstore::ObjectStorage;
use ilmenite_parser::{Backup, Transfer};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::backup_error::failed;
use ilmenite_session::jobs::send_job_ids;
use ilmenite_store::Timestamp;
use tokio_util::sync::CancellationToken;

use crate::result::{TransferSummary, warn, warn_of_damaged_models};
use crate::selection::{add_sequences, check_there, scope, snapshot_of, timestamp_of};
use crate::settings;
use crate::storage::{StorageAccess, open_storage};
use crate::task_job::{self, TaskOutcome};

pub(crate) async fn run(
    ctx: &mut SessionContext,
    backup: &Backup,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    ctx.check(Privilege::BackupAdmin, "", "")?;
    let with_settings = settings::are_backed_up(ctx, backup)?;
    let mut scope = scope(ctx, &backup.of)?;
    if backup.snapshot.is_none() {
        let view = ctx.engine.catalog.view();
        check_there(&view, &scope)?;
        add_sequences(&mut scope, |database, name| {
            view.table(database, name).map(|table| &**table)
        });
    }
    let storage = open_storage(
        ctx,
        &backup.uri,
        StorageAccess::ReadAndWrite,
        Error::backup_failed,
    )
    .await?;
    let snapshot = snapshot_of(ctx, &backup.snapshot, Transfer::Backup).await?;
    let (former, cancel) = (
        timestamp_of(ctx, &backup.former).await?,
        ctx.statement.cancel.clone(),
    );
    let checked = async {
        let archive = LogArchive::new(&storage, &cancel);
        let head = archive
            .own_head(&ctx.engine.store, &ctx.engine.node.cluster_id)
            .await?;
        let former = match &backup.former {
            None => Backups::check_free(&storage, &cancel).await.map(|()| None)?,
            Some(_) => follows(&storage, former, snapshot, &cancel).await?,
        };
        if backup.snapshot.is_some() {
            scope.read_known(&ctx.engine.store, snapshot).await?;
        }
        Ok((head, former))
    };
    let (head, former) = checked
        .await
        .map_err(|error| failed(ctx, Transfer::Backup, error))?;
    let request = BackupJobRequest {
        task_key: Backups::new_task_key(),
        work: BackupOperation::Backup(BackupSpec {
            scope,
            snapshot: backup.snapshot.as_ref().map(|_| snapshot),
            former,
            keep: backup.keep,
            checksum: backup.checksum,
            with_settings,
        }),
        uri: backup.uri.clone(),
        bytes_per_second: backup.bytes_per_second,
        concurrency: backup.concurrency,
        connection: ctx.connection_id,
    };
    let task = match task_job::run(ctx, Transfer::Backup, request).await? {
        TaskOutcome::Queued(id) => return send_job_ids(&[id], sink).await,
        TaskOutcome::Succeeded(task) => task,
    };
    let manifest = Manifest::read(&storage, None, &cancel).await;
    let manifest = manifest.map_err(|error| failed(ctx, Transfer::Backup, error))?;
    if head.is_some_and(|head| !manifest.is_continued_by(head.since)) {
        let warning = "this backup cannot start a point-in-time recovery, because the binary log was not being \
                       archived to its destination; see SHOW BACKUP LOGS STATUS";
        warn(ctx, warning.into());
    }
    warn_of_damaged_models(ctx, &manifest);
    TransferSummary::new(&storage, &manifest, &task)
        .send(ctx, sink)
        .await
}

/// Chooses the base of an incremental backup taken at `snapshot`: the earlier backup whose data files it
/// reuses. Returns the base's snapshot timestamp. The base is the backup at `named` if given, otherwise the
/// newest backup in the destination, if there is one.
async fn follows(
    storage: &ObjectStorage,
    named: Option<Timestamp>,
    snapshot: Timestamp,
    cancel: &CancellationToken,
) -> std::result::Result<Option<Timestamp>, BackupError> {
    match Manifest::read(storage, None, cancel).await {
        Err(BackupError::Missing) if named.is_none() => Ok(None),
        Ok(newest) if newest.snapshot >= snapshot => Err(BackupError::Refused(format!(
            "the destination already has a backup at timestamp {}; an incremental backup needs a later \
             snapshot",
            newest.snapshot
        ))),
        newest if named.is_none() => Ok(Some(newest?.snapshot)),
        _ => Ok(Some(Manifest::read(storage, named, cancel).await?.snapshot)),
    }
}
