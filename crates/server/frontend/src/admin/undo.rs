//! Undoes one job for ADMIN UNDO DDL JOBS.

use ilmenite_alter::{ColumnRule, JobId, JobRequest, UndoTarget};
use ilmenite_error::{Result, code};
use ilmenite_session::SessionContext;
use ilmenite_session::table_locks::renames_of;

use crate::ddl_translate::{job_settings, run_request};

/// Runs the undo of job `id`. If rows violate a rule of a column that the undo restores, a further job restores
/// the column without the rules of that kind.
pub(super) async fn undo_job(ctx: &mut SessionContext, id: JobId) -> Result<()> {
    let mut target = UndoTarget::new(id);
    let mut request = undo_request(ctx, &target).await?;
    while let Err(error) = Box::pin(run_request(ctx, request.clone())).await {
        let rule = match error.code {
            code::duplicate_entry | code::check_violated => ColumnRule::UniqueOrCheck,
            code::no_referenced_row => ColumnRule::ForeignKey,
            code::invalid_use_of_null => ColumnRule::NotNull,
            _ => return Err(error),
        };
        if target.omission_reason(rule).is_some() {
            return Err(error);
        }
        target.omitted.push((rule, error.message.clone()));
        let relaxed = undo_request(ctx, &target).await?;
        if relaxed.statement == request.statement {
            return Err(error);
        }
        request = relaxed;
    }
    ctx.table_locks.follow(&renames_of(&request.statement));
    Ok(())
}

async fn undo_request(ctx: &SessionContext, target: &UndoTarget) -> Result<JobRequest> {
    let mut settings = job_settings(ctx)?;
    settings.undoes = Some(target.clone());
    let statement = ctx.engine.ddl.prepare_undo(target.job, &mut settings).await?;
    ilmenite_infoschema::check_statement_privileges(ctx, &statement)?;
    ctx.table_locks.check_ddl(&statement)?;
    Ok(JobRequest {
        statement,
        query: ctx.statement.text.to_string(),
        settings,
    })
}
