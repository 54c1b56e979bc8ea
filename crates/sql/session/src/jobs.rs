//! The session's side of a durable job: the settings that the job takes from it, and the wait for the job.

pub mod registered;

use std::convert::Infallible;
use std::time::Duration;

use ilmenite_alter::{DdlError, ForcePolicy, JobId, JobSettings, StepRole, VerifyLevel};
use ilmenite_ddl::Ddl;
use ilmenite_error::{Error, Result, WarningLevel};
use ilmenite_executor::{ResultSink, StatementContext, StatementOutcome, StopReason};
use ilmenite_expr::SqlMode;
use ilmenite_parser::literal_value;
use ilmenite_parser::sql::Expr;
use ilmenite_types::{Datum, portable_zone_name};
use ilmenite_vars::{Scope, SetValue, find};

use crate::context::SessionContext;
use crate::rowset::{RowSet, int_column};

/// The interval at which a waiting statement updates its progress.
const EVERY: Duration = Duration::from_secs(1);

/// Builds a job's settings from the session and global variables.
pub fn job_settings(ctx: &SessionContext) -> Result<JobSettings> {
    let number = |name: &str| -> Result<u64> {
        let text = ctx.variable(name, Scope::Any)?;
        text.parse()
            .map_err(|_| Error::bug(format!("{name} is '{text}'")))
    };
    let globals = &ctx.engine.globals;
    // Global sort through object storage requires both distributed tasks (`tidb_enable_dist_task`) and fast
    // reorg (ingestion of sorted index entries). If either is off, each index is sorted locally.
    let through_storage = globals.flag("tidb_enable_dist_task") && globals.flag("tidb_ddl_enable_fast_reorg");
    let cloud_storage_uri = if through_storage {
        globals.get("tidb_cloud_storage_uri").to_string()
    } else {
        String::new()
    };
    Ok(JobSettings {
        concurrency: number("tidb_ddl_reorg_worker_cnt")? as u32,
        batch_size: number("tidb_ddl_reorg_batch_size")? as u32,
        max_write_speed_bytes: number("tidb_ddl_reorg_max_write_speed")?,
        cloud_storage_uri,
        verify: match &*globals.get("ilmenite_ddl_verify") {
            "sort" => VerifyLevel::Sort,
            "off" => VerifyLevel::Off,
            _ => VerifyLevel::Full,
        },
        service_scope: ctx.engine.catalog.task_scope(),
        session: Some(ctx.txn.session_id()),
        submitted_by: format!("{}@{}", ctx.user, ctx.host),
        by_administrator: ctx.is_administrator(),
        foreign_key_checks: ctx.vars.foreign_key_checks,
        time_zone: match &*ctx.variable("time_zone", Scope::Session)? {
            "SYSTEM" => portable_zone_name(&ctx.vars.time_zone),
            named => named.to_owned(),
        },
        truncates_fractions: ctx.vars.sql_mode.has(SqlMode::TIME_TRUNCATE_FRACTIONAL),
        is_strict: ctx.vars.sql_mode.is_strict(),
        forbids_zero_dates: ctx.vars.sql_mode.has(SqlMode::NO_ZERO_DATE),
        postpones: &*ctx.variable("ilmenite_ddl_postpone_publish", Scope::Any)? == "ON",
        announces: ctx.engine.webhook().is_some(),
        window: ctx.variable("ilmenite_ddl_window", Scope::Any)?.to_string(),
        manual_recovery: &*ctx.variable("ilmenite_ddl_manual_recovery", Scope::Any)? == "ON",
        shuffles: globals.flag("ilmenite_ddl_shuffle"),
        max_block_ms: number("ilmenite_ddl_max_block_ms")?,
        block_ceiling_ms: match ctx.vars.is_assigned(globals, "ilmenite_ddl_max_block_ms") {
            true => 0,
            false => number("ilmenite_ddl_block_ceiling_ms")?,
        },
        force: match number("ilmenite_ddl_force_after")? {
            0 => None,
            after_seconds => Some(ForcePolicy {
                after_seconds,
                only_user: ctx.kills_only(),
            }),
        },
        undo_seconds: number("ilmenite_ddl_undo_hours")? * 3600,
        lock_wait_seconds: Some(ctx.vars.table_lock_wait_timeout.as_secs()),
        origin: ctx.job_origin,
        session_settings: None,
        undoes: None,
        parent: ctx
            .txn
            .recorder
            .as_ref()
            .map(|recorder| (recorder.journal.run, StepRole::Statement)),
    })
}

/// Returns whether a statement returns as soon as it has queued its job (`ilmenite_ddl_async`).
pub fn runs_async(ctx: &SessionContext) -> Result<bool> {
    // A job can rely on the session's table locks to exclude writers, so the session must not write meanwhile.
    Ok(!ctx.table_locks.hold() && &*ctx.variable("ilmenite_ddl_async", Scope::Any)? == "ON")
}

/// Sends the result of a statement that does not wait for its jobs.
pub async fn send_job_ids(ids: &[JobId], sink: &mut dyn ResultSink) -> Result<StatementOutcome> {
    let mut answer = RowSet::new(vec![int_column("JOB_ID")]);
    answer.rows.extend(ids.iter().map(|id| vec![Datum::Int(*id)]));
    answer.send(sink).await
}

/// Waits for a job that this session submitted. `locks` is true if the job only acquires or releases table
/// locks.
pub async fn wait_for_end(ctx: &mut SessionContext, id: JobId, locks: bool) -> Result<()> {
    let ddl = ctx.engine.ddl.clone();
    let following = Box::pin(follow(&ddl, id, &ctx.statement));
    let waited = beside(ddl.wait(id, &ctx.statement.cancel), following).await;
    // The session of a file is also killed when its job pauses or moves, and only the file's rollback cancels a step.
    let is_cancelled = || is_killed(ctx) && ctx.txn.recorder.is_none();
    let outcome = match waited {
        Err(DdlError::Detached { .. }) if locks || is_cancelled() => {
            for (_, result) in ddl.cancel(&[id]).await {
                match result {
                    // If it is too late to cancel, the job will finish shortly anyway.
                    Ok(()) | Err(DdlError::CannotCancel { .. } | DdlError::CancelFinished { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            let never = tokio_util::sync::CancellationToken::new();
            ddl.wait(id, &never).await
        }
        other => other,
    };
    // Reload the schema so that this session's next statement sees the change or its rollback. If the reload
    // fails, still report the job's outcome. That is safe because the node rejects statements until it has
    // loaded the current schema.
    if let Err(error) = ctx.engine.catalog.refresh().await {
        ctx.warnings.warn(&error.into());
    }
    ctx.engine.summary.follow_schema(&ctx.engine.catalog.view());
    ctx.txn.note_job_commit();
    let outcome = match outcome {
        Err(DdlError::JobCancelled) if is_killed(ctx) => return Err(ctx.statement.stop_error()),
        outcome => outcome?,
    };
    for warning in outcome.warnings {
        let level = match warning.code {
            _ if outcome.has_warnings => WarningLevel::Warning,
            ilmenite_error::code::cannot_undo_job
            | ilmenite_error::code::spatial_index_unused
            | ilmenite_error::code::unsupported_ddl => WarningLevel::Warning,
            _ => WarningLevel::Note,
        };
        ctx.warnings.push(level, warning.code, warning.message);
    }
    Ok(())
}

pub fn is_killed(ctx: &SessionContext) -> bool {
    ctx.statement.stop_reason() == Some(StopReason::Killed)
}

/// Runs `work` to completion while also polling `meanwhile`, a future that never finishes.
pub async fn beside<T>(work: impl Future<Output = T>, meanwhile: impl Future<Output = Infallible>) -> T {
    tokio::select! {
        biased;
        result = work => result,
        never = meanwhile => match never {},
    }
}

/// Periodically copies the job's progress into the statement's context.
async fn follow(ddl: &Ddl, id: JobId, statement: &StatementContext) -> Infallible {
    loop {
        tokio::time::sleep(EVERY).await;
        // Ignore store errors here. The wait for the job reports them.
        if let Ok(Some(job)) = ddl.job(id).await {
            statement.progress.set_rows(job.row_count);
            *statement.progress.build.lock() = job.progress.map(|build| (build.phase, build.percent));
        }
    }
}

/// Periodically sends the statement's progress to the client.
pub async fn report(statement: &StatementContext, sink: &mut dyn ResultSink) -> Infallible {
    loop {
        tokio::time::sleep(EVERY).await;
        let build = *statement.progress.build.lock();
        if let Some((phase, percent)) = build {
            sink.progress(phase, percent).await;
        }
    }
}

/// Validates an option of IMPORT INTO or ADMIN ALTER DDL JOBS by the rules of the system variable that
/// supplies its default. An out-of-range value is an error and is not clamped.
pub fn option_value(variable: &str, value: &Option<Expr>) -> Result<Option<u64>> {
    let Some(expr) = value else {
        return Ok(None);
    };
    let (_, def) = find(variable)?;
    let literal = literal_value(expr).ok_or_else(|| Error::wrong_value_for_variable(variable, expr))?;
    let value = SetValue::from_datum(&literal);
    let normalized = def.normalize(&value)?;
    if normalized.clamped {
        return Err(Error::wrong_value_for_variable(variable, value.text()));
    }
    normalized
        .text
        .parse()
        .map(Some)
        .map_err(|_| Error::wrong_value_for_variable(variable, value.text()))
}
