//! Runs and previews ADMIN UNDO DDL JOBS.

use std::cmp::Reverse;

use ilmenite_alter::{DdlError, DdlStatement, JobId, JobRequest, ScriptRun};
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_explain::preview::PreviewRow;
use ilmenite_infoschema::{check_job_control, check_statement_privileges};
use ilmenite_script::{reversal_requests, source_of};
use ilmenite_session::SessionContext;
use ilmenite_session::jobs::{job_settings, runs_async, wait_for_end};
use ilmenite_session::table_locks::renames_of;

use crate::schema_change::{Previewer, broken_objects, submit, warn_of_breakage};

/// Undoes the jobs, and returns their outcomes in the order of `ids`. The newest job is undone first, because
/// it may depend on the others. For the same reason, a failure leaves the older jobs alone.
///
/// With `ilmenite_ddl_async`, the last undo is only queued, and each outcome has the id of the undo's own job.
pub(super) async fn undo_jobs(
    ctx: &mut SessionContext,
    ids: &[JobId],
) -> Result<Vec<(JobId, Result<&'static str>)>> {
    ctx.check_writable()?;
    ctx.txn.commit().await?;
    let mut results = Vec::from_iter(ids.iter().map(|id| (*id, Ok("successful"))));
    let mut newest_first = Vec::from_iter(&mut results);
    newest_first.sort_by_key(|(id, _)| Reverse(*id));
    let (is_async, oldest) = (runs_async(ctx)?, ids.iter().min().copied());
    let mut failed = None;
    for (id, result) in newest_first {
        if let Some(failed) = failed {
            let reason = format!("it was not attempted, because the undo of job {failed} has failed");
            *result = Err(Error::from(DdlError::CannotUndo { id: *id, reason }));
            continue;
        }
        let before = ctx.engine.catalog.view();
        let waits = !is_async || Some(*id) != oldest;
        let undo = Box::pin(undo_job(ctx, *id, waits)).await;
        match undo {
            Ok(undo) if is_async => (*id, *result) = (undo, Ok(if waits { "successful" } else { "queued" })),
            Ok(_) => {}
            Err(error) => *result = Err(error),
        }
        ctx.statement.check()?;
        if result.is_ok() && waits {
            // A program that was created after the change can depend on it.
            let broken = Box::pin(broken_objects(ctx, &before, &ctx.engine.catalog.view())).await?;
            for row in broken {
                let message = format!(
                    "The undo has broken {}: {}",
                    row.change,
                    row.info.trim_start_matches("warning: ")
                );
                ctx.warnings.push(WarningLevel::Warning, code::unknown, message);
            }
        }
        if let Err(error) = result {
            ctx.warnings.warn(error);
            failed = Some(*id);
        }
    }
    Ok(results)
}

/// Queues the undo of job `id`, and returns the undo's job. With `waits`, it also waits for all attempts of the undo.
async fn undo_job(ctx: &mut SessionContext, id: JobId, waits: bool) -> Result<JobId> {
    let mut settings = job_settings(ctx)?;
    settings.session = settings.session.filter(|_| waits);
    let mut statement = ctx.engine.ddl.prepare_undo(id, &mut settings).await?;
    check_statement_privileges(ctx, &statement)?;
    if let DdlStatement::Script(script) = &mut statement {
        ctx.table_locks.check_none()?;
        script.source = source_of(ctx, b"")?;
        // An undo that is sure to stop halfway does not begin.
        let (warnings, mut previewer) = (ctx.warnings.clone(), Previewer::begin(ctx).await?);
        Box::pin(preview_steps(ctx, &mut previewer, id)).await?;
        ctx.warnings = warnings;
    }
    ctx.table_locks.check_ddl(&statement)?;
    let renames = renames_of(&statement);
    let request = JobRequest {
        statement,
        query: ctx.statement.text.to_string(),
        settings,
    };
    let mut attempt = submit(ctx, request).await?;
    while waits && let Err(error) = Box::pin(wait_for_end(ctx, attempt, false)).await {
        let failed = ctx.engine.ddl.job_details(attempt).await?;
        attempt = failed.and_then(|job| job.retried_by).ok_or(error)?;
    }
    ctx.table_locks.follow(&renames);
    Ok(attempt)
}

/// Returns the EXPLAIN rows for undoing the jobs, newest first. Fails if an undo would be rejected.
pub(crate) async fn preview_undo(ctx: &mut SessionContext, ids: &[JobId]) -> Result<Vec<PreviewRow>> {
    let mut newest_first = ids.to_vec();
    newest_first.sort_by_key(|id| Reverse(*id));
    let (mut previewer, mut rows) = (Previewer::begin(ctx).await?, Vec::new());
    for id in newest_first {
        check_job_control(ctx, id).await?;
        let (mut settings, view) = (job_settings(ctx)?, previewer.simulation.schema());
        let statement = ctx
            .engine
            .ddl
            .prepare_simulated_undo(id, &view, &mut settings)
            .await?;
        check_statement_privileges(ctx, &statement)?;
        if statement.script().is_some() {
            let info = "each column that still has the job's value gets its old one; later writes are kept";
            rows.push(PreviewRow::new("restore rows", "online", info));
            rows.extend(preview_steps(ctx, &mut previewer, id).await?);
            continue;
        }
        let request = JobRequest {
            statement,
            query: String::new(),
            settings,
        };
        rows.extend(previewer.apply_request(ctx, &request, false).await?);
    }
    warn_of_breakage(ctx, &rows);
    Ok(rows)
}

/// Returns the EXPLAIN rows for reversing the jobs that the file of job `id` has submitted.
async fn preview_steps(
    ctx: &mut SessionContext,
    previewer: &mut Previewer,
    id: JobId,
) -> Result<Vec<PreviewRow>> {
    let (ddl, mut rows) = (ctx.engine.ddl.clone(), Vec::new());
    let (steps, mut reversed) = ddl.steps_of(id).await?;
    for step in steps.iter().rev() {
        let job = ddl
            .job_details(step.job)
            .await?
            .ok_or(DdlError::JobNotFound { id: step.job })?;
        let Some(requests) = reversal_requests(
            ctx,
            (ScriptRun::PREVIEW, job_settings(ctx)?),
            step,
            &job,
            &previewer.simulation.schema(),
        )
        .await?
        else {
            rows.push(PreviewRow::new(
                format!("job {}", job.id),
                "is final",
                "it remains in effect",
            ));
            continue;
        };
        for request in requests.iter().skip(std::mem::take(&mut reversed)) {
            rows.extend(previewer.apply_request(ctx, request, false).await?);
        }
    }
    Ok(rows)
}
