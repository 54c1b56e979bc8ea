//! Runs ADMIN PURGE DDL JOBS, which ends the undo windows of finished jobs.

use ilmenite_alter::{DdlStatement, JobId, JobRequest, JobSettings};
use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result};
use ilmenite_infoschema::check_statement_privileges;
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::jobs::{job_settings, wait_for_end};

use crate::schema_change::submit;

/// The maximum number of attempts to release a job's objects. An attempt misses a table that is renamed
/// meanwhile.
const RELEASE_ATTEMPTS: usize = 3;

/// Purges the jobs, and returns their outcomes. Each failure also raises a warning.
pub(super) async fn purge_jobs(ctx: &mut SessionContext, ids: &[JobId]) -> Result<Vec<(JobId, Result<()>)>> {
    ctx.check_writable()?;
    ctx.txn.commit().await?;
    let mut results = Vec::with_capacity(ids.len());
    for id in ids {
        let result = Box::pin(purge_job(ctx, *id)).await;
        ctx.statement.check()?;
        if let Err(error) = &result {
            ctx.warnings.warn(error);
        }
        results.push((*id, result));
    }
    Ok(results)
}

async fn purge_job(ctx: &mut SessionContext, id: JobId) -> Result<()> {
    let ddl = ctx.engine.ddl.clone();
    let reversals = ddl.prepare_purge(id).await?;
    if reversals.is_empty() {
        ctx.check(Privilege::Super, "", "")?;
    }
    for statement in &reversals {
        check_statement_privileges(ctx, statement)?;
    }
    for statement in ddl.release_statements(id).await? {
        ctx.table_locks.check_ddl(&statement)?;
    }
    let (steps, _) = ddl.steps_of(id).await?;
    // The window ends first, so that no undo finds only a part of the retained data.
    ddl.end_undo_window(id).await?;
    for step in steps {
        match ddl.prepare_purge(step.job).await {
            Err(error) if error.class() == ErrorClass::User => {}
            _ => Box::pin(purge_job(ctx, step.job)).await?,
        }
    }
    for _ in 0..RELEASE_ATTEMPTS {
        for statement in ddl.release_statements(id).await? {
            run_erasing_job(ctx, statement).await?;
        }
        if ddl.release_statements(id).await?.is_empty() {
            return Ok(());
        }
    }
    let reason = "its tables were renamed meanwhile; run the statement again";
    Err(Error::cannot_purge_job(id, reason))
}

/// Runs a job that changes no visible definition, and therefore is never postponed.
pub(super) async fn run_erasing_job(ctx: &mut SessionContext, statement: DdlStatement) -> Result<()> {
    let request = JobRequest {
        statement,
        query: ctx.statement.text.to_string(),
        settings: JobSettings {
            postpones: false,
            ..job_settings(ctx)?
        },
    };
    let id = submit(ctx, request).await?;
    Box::pin(wait_for_end(ctx, id, false)).await
}
