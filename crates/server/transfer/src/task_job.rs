//! The jobs of BACKUP and EXPORT, whose whole work is one distributed task.
//!
//! The session submits the task before the job. The task's record therefore holds the only copy of the credentials, and a
//! copy of the store cannot start a backup to the original's destination.

use std::sync::Arc;

use ilmenite_alter::{JobDescription, JobId};
use ilmenite_backup::{BackupJobRequest, Backups, Error as BackupError};
use ilmenite_error::Result;
use ilmenite_job::{JobContext, JobKind, RevertOutcome, StepOutcome};
use ilmenite_parser::Transfer;
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::backup_error::{failed, transfer_error};
use ilmenite_session::jobs::{is_killed, registered, runs_async};
use ilmenite_task::{Task, TaskId, TaskState, Tasks};

pub(crate) struct TaskJob {
    pub what: Transfer,
    pub tasks: Arc<Tasks>,
}

impl JobKind for TaskJob {
    type State = TaskId;

    fn name(&self) -> &'static str {
        match self.what {
            Transfer::Export => "export",
            _ => "backup",
        }
    }

    fn describe(&self, _: &TaskId) -> JobDescription {
        let privilege = match self.what {
            Transfer::Export => Privilege::File,
            _ => Privilege::BackupAdmin,
        };
        JobDescription {
            privilege: privilege.as_str().into(),
            ..JobDescription::default()
        }
    }

    async fn step(&self, context: &mut JobContext, task: &mut TaskId) -> Result<StepOutcome> {
        let ended = Backups::wait(&self.tasks, *task, &context.stop).await;
        ended.map_err(|error| transfer_error(self.what, error))?;
        Ok(StepOutcome::Done(serde_json::Value::Null))
    }

    /// A task that has not succeeded has deleted its own files.
    async fn revert(&self, _: &JobContext, task: &TaskId) -> Result<RevertOutcome> {
        let status = self.tasks.get(*task).await;
        match status.map_err(|error| transfer_error(self.what, error.into()))? {
            Some(status) if status.task.state == TaskState::Succeed => Ok(RevertOutcome::TooLate),
            _ => Ok(RevertOutcome::Reverted),
        }
    }
}

pub(crate) enum TaskOutcome {
    /// The statement does not wait for this job.
    Queued(JobId),
    Succeeded(Box<Task>),
}

/// Submits the task and its job, and waits for them unless `ilmenite_ddl_async` is on.
pub(crate) async fn run(
    ctx: &mut SessionContext,
    what: Transfer,
    request: BackupJobRequest,
) -> Result<TaskOutcome> {
    let engine = ctx.engine.clone();
    let (backups, tasks) = (&engine.node.backups, &engine.node.tasks);
    let (has_job, task_key) = (registered::is_available(ctx).await?, request.task_key.clone());
    let submitted = backups.submit(tasks, request).await;
    let task = submitted.map_err(|error| failed(ctx, what, error))?;
    let cancel = async || {
        backups
            .mark_cancelled(task)
            .await
            .map_err(|error| transfer_error(what, error))
    };
    if has_job {
        let kind = TaskJob {
            what,
            tasks: tasks.clone(),
        };
        let id = match registered::submit(ctx, &kind, &task, task_key).await {
            Ok(id) => id,
            Err(error) => return cancel().await.and(Err(error)),
        };
        if runs_async(ctx)? {
            return Ok(TaskOutcome::Queued(id));
        }
        registered::wait_unlogged::<()>(ctx, id).await?;
    }
    match Backups::wait(tasks, task, &ctx.statement.cancel).await {
        Ok(task) => Ok(TaskOutcome::Succeeded(Box::new(task))),
        Err(BackupError::Cancelled) if is_killed(ctx) => cancel().await.and(Err(ctx.statement.stop_error())),
        Err(error) => Err(failed(ctx, what, error)),
    }
}
