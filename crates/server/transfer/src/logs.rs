//! Executes BACKUP LOGS, STOP BACKUP LOGS and SHOW BACKUP LOGS METADATA.

use ilmenite_backup::log_archive::LogArchive;
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_parser::{BackupLogs, Transfer};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::backup_error::failed;
use ilmenite_session::rowset::{RowSet, datetime, datetime_column, text_column, uint_column};
use ilmenite_source::BinaryLog;
use ilmenite_types::Datum;

use crate::storage::{StorageAccess, open_storage};

pub async fn run(
    ctx: &mut SessionContext,
    statement: &BackupLogs,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    let uri = match statement {
        BackupLogs::ShowMetadata(uri) => return ranges(ctx, uri).await?.send(sink).await,
        BackupLogs::Start(uri) => Some(uri),
        BackupLogs::Stop => None,
    };
    ctx.check(Privilege::BackupAdmin, "", "")?;
    ctx.txn.commit().await?;
    let warning = match uri {
        Some(uri) => start(ctx, uri).await?,
        None => {
            ctx.statement
                .until_stopped(BinaryLog::stop_archive(&ctx.engine.catalog))
                .await?
        }
    };
    if let Some(warning) = warning {
        ctx.warnings.push(WarningLevel::Warning, code::unknown, warning);
    }
    Ok(StatementOutcome::default())
}

/// Starts archiving. Returns a warning if the archive needs a backup.
async fn start(ctx: &SessionContext, uri: &str) -> Result<Option<String>> {
    let is_off = || Error::backup_failed("the binary log is off; start the SQL nodes with --log-bin");
    let log = BinaryLog::of(&ctx.engine.catalog).ok_or_else(is_off)?;
    let storage = open_storage(ctx, uri, StorageAccess::ReadAndWrite, Error::backup_failed).await?;
    let archive = LogArchive::new(&storage, &ctx.statement.cancel);
    let started = ctx
        .statement
        .until_stopped(log.start_archive(&archive, uri, &ctx.engine.node.cluster_id))
        .await;
    ctx.statement.check()?;
    started.map_err(|error| Error::backup_failed(&error.message).with_class(error.class()))?;
    let coverage = archive
        .coverage()
        .await
        .map_err(|error| failed(ctx, Transfer::Backup, error))?;
    let warning = "point-in-time recovery needs a new backup; run BACKUP to this destination";
    Ok(coverage.current_range().is_none().then(|| warning.to_owned()))
}

/// Lists the times to which each backup at a destination can be rolled forward.
async fn ranges(ctx: &mut SessionContext, uri: &str) -> Result<RowSet> {
    ctx.check(Privilege::BackupAdmin, "", "")
        .or_else(|_| ctx.check(Privilege::RestoreAdmin, "", ""))?;
    let storage = open_storage(ctx, uri, StorageAccess::Read, Error::restore_failed).await?;
    let coverage = LogArchive::new(&storage, &ctx.statement.cancel).coverage().await;
    let mut shown = RowSet::new(vec![
        datetime_column("Restorable_from"),
        datetime_column("Restorable_until"),
        uint_column("From_TS"),
        uint_column("Until_TS"),
        text_column("Contents", 1024),
        text_column("Message", 1024),
    ]);
    let coverage = coverage.map_err(|error| failed(ctx, Transfer::Restore, error))?;
    for damage in coverage.damage {
        ctx.warnings.push(WarningLevel::Warning, code::unknown, damage);
    }
    for range in coverage.ranges {
        shown.rows.push(vec![
            datetime(range.from, &ctx.vars.time_zone)?,
            datetime(range.last_time(), &ctx.vars.time_zone)?,
            Datum::UInt(range.from.0),
            Datum::UInt(range.until.0),
            Datum::text(range.scope.to_string()),
            Datum::text(range.gap.unwrap_or_default()),
        ]);
    }
    Ok(shown)
}
