//! Executes RESTORE.
//!
//! 1. `request` resolves the statement's names and its time in the client's session. `job` runs the rest on the DDL
//!    owner, under the client's account.
//! 2. `prepare` reads the manifest from the `source`, checks it and adapts it: `rename`, `programs`, `dependencies` and
//!    `file_history`.
//! 3. `load` fills private tables. One schema change then makes all of them visible.

mod dependencies;
mod file_history;
mod job;
mod load;
mod prepare;
mod programs;
mod rename;
mod request;
mod source;

use std::sync::Arc;

use ilmenite_backup::{Backups, Error as BackupError};
use ilmenite_error::Result;
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_parser::{Backup, Transfer};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::backup_error::failed;
use ilmenite_session::jobs::{registered, runs_async, send_job_ids, wait_for_end};
use ilmenite_session::journal::SavedSession;

use crate::result::TransferSummary;
pub(crate) use job::RestoreJob;
use job::{RestoreState, SubmittedRestore};
use request::RestoreRequest;

pub(crate) async fn run(
    ctx: &mut SessionContext,
    statement: &Backup,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    ctx.check(Privilege::RestoreAdmin, "", "")?;
    ctx.check_writable()?;
    ctx.table_locks.check_none()?;
    let request = RestoreRequest::new(ctx, statement).await?;
    if !registered::is_available(ctx).await? {
        return Box::pin(run_in_session(ctx, &request))
            .await?
            .send(ctx, sink)
            .await;
    }
    check_alone(ctx, &request.target()).await?;
    let session = SavedSession::new(ctx)?;
    let state = RestoreState::Loading(Box::new(SubmittedRestore { session, request }));
    let kind = RestoreJob(Arc::downgrade(&ctx.engine));
    let id = registered::submit(ctx, &kind, &state, Backups::new_task_key()).await?;
    if runs_async(ctx)? {
        return send_job_ids(&[id], sink).await;
    }
    let summary: TransferSummary = registered::wait(ctx, id).await?;
    summary.send(ctx, sink).await
}

/// Fails if an earlier job is restoring the same objects, because a client that lost its connection tends to repeat its
/// statement. If two jobs pass this check at the same moment, the slower one fails when it finds the tables.
async fn check_alone(ctx: &SessionContext, target: &str) -> Result<()> {
    for job in ctx.engine.ddl.unfinished_jobs().await? {
        if job
            .statement
            .registered()
            .and_then(|job| job.description.target.as_deref())
            == Some(target)
        {
            let id = job.id;
            let reason =
                format!("job {id} is already restoring {target}; ADMIN WAIT FOR DDL JOBS {id} waits for it");
            return Err(failed(ctx, Transfer::Restore, BackupError::Refused(reason)));
        }
    }
    Ok(())
}

/// Runs the steps of the job without one. The restore then ends with the session.
async fn run_in_session(ctx: &mut SessionContext, request: &RestoreRequest) -> Result<TransferSummary> {
    let prepared = prepare::prepare(ctx, request).await?;
    let claimed = ctx
        .claim_tables(prepared.source.id_count(&prepared.manifest), None)
        .await?;
    let published = async {
        let task_key = Backups::new_task_key();
        let (publication, loaded) = prepared.load(ctx, request, &task_key, claimed.ids.start).await?;
        let id = ctx.engine.ddl.submit(publication).await?;
        wait_for_end(ctx, id, false).await.map(|()| loaded)
    };
    match published.await {
        Ok(loaded) => loaded.finish(ctx).await.map(|()| loaded.summary),
        Err(error) => {
            // This also stops the task.
            claimed.discard(&ctx.engine.catalog).await;
            Err(error)
        }
    }
}
