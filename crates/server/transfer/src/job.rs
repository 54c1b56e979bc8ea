//! Submits the job of a BACKUP, RESTORE or EXPORT statement, and waits for it.

use bytes::Bytes;
use ilmenite_alter::{DdlStatement, JobId, JobRequest, JobSettings, RegisteredJob};
use ilmenite_error::{Result, code};
use ilmenite_executor::StopReason;
use ilmenite_parser::Transfer;
use ilmenite_session::SessionContext;
use ilmenite_session::jobs::{job_settings, wait_for_end};
use ilmenite_store::cluster_version::REGISTERED_JOBS;

/// Returns the name of the statement's kind of job.
pub(crate) fn kind_name(what: Transfer) -> &'static str {
    match what {
        Transfer::Backup => "backup",
        Transfer::Restore => "restore",
        Transfer::Export => "export",
    }
}

/// Returns whether the statement gets a job. Otherwise the session does the job's work itself: in a migration file,
/// whose journal must record a restore's tables, and during an upgrade, because older nodes cannot read such a job.
pub(crate) async fn is_available(ctx: &SessionContext) -> Result<bool> {
    Ok(ctx.txn.recorder.is_none() && ctx.engine.catalog.has_version(REGISTERED_JOBS).await?)
}

pub(crate) async fn submit(
    ctx: &SessionContext,
    what: Transfer,
    target: Option<String>,
    task_key: String,
    state: Bytes,
) -> Result<JobId> {
    let job = RegisteredJob {
        kind: kind_name(what).into(),
        target,
        account: ctx.users.account.clone(),
        task_key,
        child: None,
        result: serde_json::Value::Null,
        state,
    };
    // The other settings, such as the time window, apply only to changes of tables.
    let session = job_settings(ctx)?;
    let request = JobRequest {
        statement: DdlStatement::Registered(Box::new(job)),
        query: ctx.statement.text.to_string(),
        settings: JobSettings {
            submitted_by: session.submitted_by,
            announces: session.announces,
            ..JobSettings::default()
        },
    };
    Ok(ctx.engine.ddl.submit(request).await?)
}

/// Waits for the job. KILL cancels it, while a disconnect or a shutdown ends only the wait.
pub(crate) async fn wait(ctx: &mut SessionContext, id: JobId) -> Result<()> {
    let waited = wait_for_end(ctx, id, false).await;
    match waited {
        Err(error) if error.code == code::ddl_job_cancelled && is_killed(ctx) => {
            Err(ctx.statement.stop_error())
        }
        waited => waited,
    }
}

pub(crate) fn is_killed(ctx: &SessionContext) -> bool {
    ctx.statement.stop_reason() == Some(StopReason::Killed)
}
