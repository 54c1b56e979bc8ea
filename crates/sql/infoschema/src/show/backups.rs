//! Implements SHOW BACKUPS, SHOW RESTORES, SHOW EXPORTS and SHOW BACKUP LOGS STATUS.

use ilmenite_backup::JobStatus;
use ilmenite_error::Result;
use ilmenite_parser::Transfer;
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::backup_error::failed;
use ilmenite_session::rowset::{
    RowSet, datetime_column, int_column, maybe_datetime, text_column, uint_column,
};
use ilmenite_store::Timestamp;
use ilmenite_task::TaskState;
use ilmenite_types::Datum;

/// Executes SHOW BACKUP LOGS STATUS. Returns no row if this process does not archive its log.
pub(crate) async fn show_log(ctx: &SessionContext) -> Result<RowSet> {
    ctx.check(Privilege::BackupAdmin, "", "")?;
    let mut shown = RowSet::new(vec![
        text_column("Destination", 255),
        text_column("Mode", 5),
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
    Ok(shown)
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
            Datum::text(message.unwrap_or_default()),
        ]);
    }
    Ok(shown)
}

fn state(state: TaskState) -> &'static str {
    match state {
        TaskState::Pending => "Wait",
        TaskState::Succeed => "Finished",
        TaskState::Reverted | TaskState::Failed => "Failed",
        _ => "Running",
    }
}
