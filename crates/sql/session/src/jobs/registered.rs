//! Submits the job of a registered kind, such as that of a BACKUP, and waits for it.

use ilmenite_alter::{JobId, JobRequest, JobSettings};
use ilmenite_error::{Error, Result};
use ilmenite_job::{JobKind, registered_job};
use ilmenite_store::cluster_version::REGISTERED_JOBS;
use serde::de::DeserializeOwned;

use super::{job_settings, wait_for_end};
use crate::context::SessionContext;

/// Returns whether a statement can get such a job. Otherwise the session does the job's work itself: in a migration
/// file, whose journal must record that work, and during an upgrade, because older nodes cannot read such a job.
pub async fn is_available(ctx: &SessionContext) -> Result<bool> {
    Ok(ctx.txn.recorder.is_none() && ctx.engine.catalog.has_version(REGISTERED_JOBS).await?)
}

/// Queues a job that starts from `state`. `task_key` names the task that pauses and stops with the job.
pub async fn submit<K: JobKind>(
    ctx: &SessionContext,
    kind: &K,
    state: &K::State,
    task_key: String,
) -> Result<JobId> {
    // The other settings, such as the time window, apply only to changes of tables.
    let session = job_settings(ctx)?;
    let request = JobRequest {
        statement: registered_job(kind, state, ctx.users.account.clone(), task_key)?,
        query: ctx.statement.text.to_string(),
        settings: JobSettings {
            submitted_by: session.submitted_by,
            announces: session.announces,
            ..JobSettings::default()
        },
    };
    Ok(ctx.engine.ddl.submit(request).await?)
}

/// Waits for the job and returns its result. KILL cancels it, while a disconnect or a shutdown ends only the wait.
pub async fn wait<T: DeserializeOwned>(ctx: &mut SessionContext, id: JobId) -> Result<T> {
    wait_for_end(ctx, id, false).await?;
    let job = ctx.engine.ddl.job_details(id).await?;
    let result = job.and_then(|job| T::deserialize(&job.statement.registered()?.result).ok());
    result.ok_or_else(|| Error::bug(format!("job {id} has succeeded without a result")))
}

/// Works like `wait`, for a job that changes nothing that a semi-synchronous replica could acknowledge.
pub async fn wait_unlogged<T: DeserializeOwned>(ctx: &mut SessionContext, id: JobId) -> Result<T> {
    let last_commit = *ctx.txn.last_commit.get_mut();
    let waited = wait(ctx, id).await;
    *ctx.txn.last_commit.get_mut() = last_commit;
    waited
}
