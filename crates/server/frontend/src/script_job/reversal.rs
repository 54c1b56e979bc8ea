//! Determines how the statements of a file are reversed, for a rollback, an undo and their previews.

use ilmenite_alter::{JobRequest, JobSettings, ScriptRun, StepRole};
use ilmenite_catalog::SchemaView;
use ilmenite_ddl::{Job, JobState, JobStep, Reversal};
use ilmenite_error::Result;
use ilmenite_parser::{SetItem, SetScope, Statement};
use ilmenite_session::SessionContext;

use crate::schema_change::job_settings;

/// Returns whether no rollback can take the statement back.
pub(crate) fn has_lasting_effect(statement: &Statement) -> bool {
    let is_global = |item: &SetItem| {
        matches!(
            item,
            SetItem::Password { .. }
                | SetItem::Variable {
                    scope: SetScope::Global,
                    ..
                }
                | SetItem::Transaction {
                    scope: SetScope::Global,
                    ..
                }
        )
    };
    match statement {
        Statement::Set(items) => items.iter().any(is_global),
        Statement::Account(_) | Statement::Binding(_) => true,
        _ => false,
    }
}

/// Returns the jobs that reverse a file's finished `job` on the schema `view`, or `None` if none can.
pub(crate) async fn reversal_requests(
    ctx: &SessionContext,
    run: ScriptRun,
    step: &JobStep,
    job: &Job,
    view: &SchemaView,
) -> Result<Option<Vec<JobRequest>>> {
    let mut settings = JobSettings {
        foreign_key_checks: ctx.vars.foreign_key_checks && !job.loose_foreign_keys,
        postpones: false,
        session: None,
        parent: Some((run, StepRole::Reversal)),
        ..job_settings(ctx)?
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
