//! Determines how the statements of a file are reversed, for a rollback, an undo and their previews.

use ilmenite_alter::{JobRequest, JobSettings, ScriptRun, StepRole};
use ilmenite_catalog::SchemaView;
use ilmenite_ddl::{Job, JobState, JobStep, Reversal};
use ilmenite_error::Result;
use ilmenite_session::SessionContext;

/// Returns the jobs that reverse a file's finished `job` on the schema `view`, or `None` if none can. They get
/// the session's `settings`.
pub async fn reversal_requests(
    ctx: &SessionContext,
    (run, settings): (ScriptRun, JobSettings),
    step: &JobStep,
    job: &Job,
    view: &SchemaView,
) -> Result<Option<Vec<JobRequest>>> {
    let mut settings = JobSettings {
        foreign_key_checks: ctx.vars.foreign_key_checks && !job.loose_foreign_keys,
        postpones: false,
        session: None,
        parent: Some((run, StepRole::Reversal)),
        ..settings
    };
    let statements = match &step.reversal {
        _ if job.state != JobState::Synced || job.last_schema_version == 0 || job.undone_by().is_some() => {
            Vec::new()
        }
        Reversal::Statements(statements) => statements.clone(),
        Reversal::Undo if job.undo.is_some() => vec![
            ctx.engine
                .ddl
                .prepare_simulated_undo(job.id, view, &mut settings)
                .await?,
        ],
        Reversal::Undo | Reversal::Impossible => return Ok(None),
    };
    let request = |statement| JobRequest {
        statement,
        query: format!("/* reverses job {} */", job.id),
        settings: settings.clone(),
    };
    Ok(Some(statements.into_iter().map(request).collect()))
}
