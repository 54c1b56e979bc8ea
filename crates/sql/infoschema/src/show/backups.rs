//! Implements SHOW BACKUPS, SHOW RESTORES, SHOW EXPORTS and SHOW BACKUP LOGS STATUS.

use std::time::Duration;

use ilmenite_backup::JobStatus;
use ilmenite_backup::log_archive::{ArchiveState, Coverage, RestorableRange};
use ilmenite_error::Result;
use ilmenite_parser::Transfer;
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::backup_error::{archive_error, failed};
use ilmenite_session::rowset::{
    RowSet, datetime_column, int_column, maybe_datetime, text_column, uint_column,
};
use ilmenite_store::Timestamp;
use ilmenite_task::TaskState;
use ilmenite_types::Datum;

const LISTING_TIMEOUT: Duration = Duration::from_secs(30);

/// Executes SHOW BACKUP LOGS STATUS. Returns a row if this process ships the log of its store, and a row if the
/// cluster archives its binary log.
pub(crate) async fn show_log(ctx: &SessionContext) -> Result<RowSet> {
    ctx.check(Privilege::BackupAdmin, "", "")?;
    let mut shown = RowSet::new(vec![
        text_column("Destination", 255),
        text_column("Mode", 6),
        text_column("State", 12),
        uint_column("Epoch"),
        datetime_column("Restorable_from"),
        datetime_column("Restorable_until"),
        uint_column("Checkpoint_TS"),
        int_column("Lag_ms"),
        uint_column("Waiting_bytes"),
        text_column("Message", 1024),
    ]);
    let Some(log) = ctx.engine.store.shipping() else {
        shown
            .rows
            .extend(ctx.statement.until_stopped(binary_log_row(ctx)).await?);
        return Ok(shown);
    };
    let at = |ts: Timestamp| maybe_datetime(Some(ts).filter(|ts| *ts > Timestamp::ZERO), &ctx.vars.time_zone);
    // Compute the log archiving lag from the wall clock. The status must also be available after the store
    // has lost its lease, when it cannot issue timestamps.
    let lag_ms = log.lag_ms(Timestamp::from_millis(ilmenite_base::clock::wall_ms()));
    shown.rows.push(vec![
        Datum::text(&log.archive_uri),
        Datum::text(if log.is_sync { "sync" } else { "async" }),
        Datum::text(match (&log.error, log.has_base) {
            (Some(_), _) => "Failing",
            (None, false) => "Copying base",
            (None, true) => "Shipping",
        }),
        Datum::UInt(log.epoch),
        at(log.since)?,
        at(log.until)?,
        Datum::UInt(log.until.0),
        lag_ms.map_or(Datum::Null, |lag_ms| Datum::Int(lag_ms as i64)),
        Datum::UInt(log.waiting_bytes),
        Datum::text(log.error.or(log.gap).unwrap_or_default()),
    ]);
    match ctx.statement.until_stopped(binary_log_row(ctx)).await {
        Ok(row) => shown.rows.extend(row),
        Err(error) => tracing::warn!(%error, "cannot read the state of the archived binary log"),
    }
    Ok(shown)
}

/// Describes the archive of the binary log. The restorable range comes from a listing of the destination, so
/// that it reflects lost objects.
async fn binary_log_row(ctx: &SessionContext) -> Result<Option<Vec<Datum>>> {
    let Some(state) = ArchiveState::read(&ctx.engine.store)
        .await
        .map_err(archive_error)?
        .map(|row| row.value)
    else {
        return Ok(None);
    };
    let listing = async { state.open(&ctx.statement.cancel)?.coverage().await };
    let coverage = match tokio::time::timeout(LISTING_TIMEOUT, listing).await {
        Ok(coverage) => coverage.map_err(|error| error.to_string()),
        Err(_) => Err(format!(
            "cannot list the destination within {} seconds",
            LISTING_TIMEOUT.as_secs()
        )),
    };
    let range = coverage.as_ref().ok().and_then(Coverage::current_range);
    let is_off = ctx.engine.catalog.view().binary_log().is_none();
    let (status, message) = match (&state.error, &coverage) {
        _ if is_off => (
            "Failing",
            "the binary log is off; start the SQL nodes with --log-bin".to_owned(),
        ),
        (Some(error), _) | (_, Err(error)) => ("Failing", error.clone()),
        (_, Ok(coverage)) if range.is_some() => ("Shipping", coverage.limitations()),
        (_, Ok(coverage)) => ("Needs backup", coverage.limitations()),
    };
    let until = coverage.as_ref().map_or(state.head.until, |coverage| {
        coverage.head.until.min(state.head.until)
    });
    let now = ctx.engine.store.timestamp().await?;
    Ok(Some(vec![
        Datum::text(&state.destination),
        Datum::text("binlog"),
        Datum::text(status),
        Datum::Null,
        maybe_datetime(range.map(|range| range.from), &ctx.vars.time_zone)?,
        maybe_datetime(range.map(RestorableRange::last_time), &ctx.vars.time_zone)?,
        Datum::UInt(until.0),
        Datum::Int(now.millis().saturating_sub(until.millis()) as i64),
        Datum::Null,
        Datum::text(message),
    ]))
}

/// Executes SHOW BACKUPS, SHOW RESTORES and SHOW EXPORTS.
pub(crate) async fn show(ctx: &SessionContext, what: Transfer) -> Result<RowSet> {
    let (privilege, kind) = match what {
        Transfer::Backup => (Privilege::BackupAdmin, "backup"),
        Transfer::Restore => (Privilege::RestoreAdmin, "restore"),
        Transfer::Export => (Privilege::File, "export"),
    };
    ctx.check(privilege, "", "")?;
    let at = |ms: Option<u64>| maybe_datetime(ms.map(Timestamp::from_millis), &ctx.vars.time_zone);
    let mut shown = RowSet::new(vec![
        text_column("Destination", 255),
        text_column("State", 12),
        int_column("Progress"),
        datetime_column("Queue_time"),
        datetime_column("Execution_time"),
        datetime_column("Finish_time"),
        uint_column("Connection"),
        text_column("Message", 1024),
    ]);
    let node = &ctx.engine.node;
    let jobs = node
        .backups
        .list(&node.tasks)
        .await
        .map_err(|error| failed(ctx, what, error))?;
    for job in jobs.into_iter().filter(|job| job.task.kind == kind) {
        let JobStatus { task, .. } = &job;
        let message = task.error.as_ref().map(|error| error.message.as_str());
        shown.rows.push(vec![
            Datum::text(&job.place),
            Datum::text(state(task.state)),
            Datum::Int((job.done * 100.0) as i64),
            at(Some(task.create_time_ms))?,
            at(task.start_time_ms)?,
            at(task.end_time_ms)?,
            Datum::UInt(job.connection),
            Datum::text(message.or(job.missing_node.as_deref()).unwrap_or_default()),
        ]);
    }
    Ok(shown)
}

fn state(state: TaskState) -> &'static str {
    match state {
        TaskState::Pending => "Wait",
        TaskState::Paused => "Paused",
        TaskState::Succeed => "Finished",
        TaskState::Reverted | TaskState::Failed => "Failed",
        _ => "Running",
    }
}
