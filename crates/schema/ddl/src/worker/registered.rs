//! Drives the jobs of registered kinds. See `ilmenite_job::JobKind` for the contract with a kind.
//!
//! A job stays in one stage while its kind runs. The kind's state is in a row of its own, which changes only in the
//! transaction that submits the job's child. A rollback first cancels that child. If the child succeeds anyway, the job
//! cannot be reverted, and finishes instead.

use bytes::Bytes;
use ilmenite_alter::{DdlError, JobId, JobRequest};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::SchemaState;
use ilmenite_job::{
    JobContext, RevertOutcome, RunningJob, StepError, StepOutcome, StepResult, UntypedJobKind, queue,
};
use ilmenite_store::rows::StoredMetadataRow;
use ilmenite_task::TaskState;
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::action::StepAction;
use super::driver::from_sql_layer;
use super::submit::{ParentLink, Submitter};
use crate::job::{Job, JobStage, JobState, StageJump, source_key};

impl Worker {
    /// Runs one step or the rollback of the job, and commits `next` with the outcome.
    pub(super) async fn run_registered(
        &self,
        stored: &StoredMetadataRow<Job>,
        mut next: Job,
        live: &RunningJob,
        interrupt: &CancellationToken,
    ) -> StepResult<()> {
        let work = next.registered_mut()?.clone();
        let kind = self.kind(&work.kind).await?;
        let state = self.store.newest(&source_key(next.id)).await?.unwrap_or_default();
        let term = &live.term;
        let mut context = JobContext {
            job: self.engine.running(live.id).ok_or(StepError::Lost)?,
            query: next.query.clone(),
            task_key: work.task_key,
            stop: interrupt.child_token(),
            warnings: Vec::new(),
        };
        let advanced = self
            .advance_registered(kind, &next, work.child, &mut context, &state)
            .await;
        if interrupt.is_cancelled() {
            return Err(StepError::Interrupted);
        }
        next.warnings.append(&mut context.warnings);
        match advanced? {
            None => next.jump(StageJump::Finish(JobState::RollbackDone)),
            Some((StepOutcome::Done(result), _)) => {
                next.registered_mut()?.result = result;
                next.row_count = live.status.lock().rows;
                next.error = None;
                next.schema_state = SchemaState::Public;
                next.jump(StageJump::Finish(JobState::Done));
            }
            Some((StepOutcome::Submit(request), state)) => {
                let parent = ParentLink {
                    stored,
                    next,
                    state,
                    term,
                };
                return self.submit_child(*request, &parent).await;
            }
        }
        self.write(stored, next, term, StepAction::JobOnly)
            .await
            .map(drop)
    }

    async fn kind(&self, name: &str) -> StepResult<&dyn UntypedJobKind> {
        let kinds = from_sql_layer(&self.kinds).await?;
        let kind = kinds.iter().find(|kind| kind.kind_name() == name);
        Ok(&**kind.ok_or_else(|| DdlError::bug(format!("no kind of job is registered as '{name}'")))?)
    }

    /// Returns the outcome of the kind's next step and its new state, or `None` if the job has been reverted.
    async fn advance_registered(
        &self,
        kind: &dyn UntypedJobKind,
        job: &Job,
        child: Option<JobId>,
        context: &mut JobContext,
        state: &[u8],
    ) -> StepResult<Option<(StepOutcome, Bytes)>> {
        let mut reverts = job.stage == JobStage::RollingBack;
        if let Some(child) = child {
            if reverts {
                self.cancel_child(child).await?;
            }
            match self.wait_for_outcome(child, &context.stop).await {
                Ok(outcome) => {
                    context.warnings.extend(outcome.warnings);
                    reverts = false;
                }
                Err(DdlError::Detached { .. }) => return Err(StepError::Interrupted),
                Err(_) if reverts => {}
                Err(error) => return Err(StepError::Final(error)),
            }
        }
        if reverts {
            let outcome = kind.revert_stored(context, state).await;
            if outcome.map_err(kind_failure)? == RevertOutcome::Reverted {
                return Ok(None);
            }
        }
        if let Some(status) = self.tasks.get_by_key(&context.task_key).await?
            && status.task.state == TaskState::Paused
        {
            self.tasks.resume(status.task.id, &context.job.term).await?;
        }
        Ok(Some(
            kind.step_stored(context, state).await.map_err(kind_failure)?,
        ))
    }

    async fn submit_child(&self, mut request: JobRequest, parent: &ParentLink<'_>) -> StepResult<()> {
        request.settings.origin = self.origin_of(&request.statement)?;
        match self.submit_job(&request, Submitter::Job(parent)).await {
            Ok(_) => Ok(()),
            // The parent's row or the owner has changed.
            Err(error) if error.class() == ErrorClass::Cancelled => Err(StepError::Lost),
            Err(error) => Err(error.into()),
        }
    }

    /// Cancels a child, unless it is past its irreversible step or is already rolling back.
    async fn cancel_child(&self, id: JobId) -> StepResult<()> {
        let Some(stored) = self.rows.job(id).await? else {
            return Ok(());
        };
        let mut next = stored.value.clone();
        if next.request_cancellation(None).is_ok() {
            if !queue::replace(&self.catalog, &stored, &next).await? {
                return Err(StepError::Lost);
            }
            self.interrupt(id);
        }
        Ok(())
    }
}

/// Converts a kind's error. One that is not retried keeps its code for the client.
fn kind_failure(error: ilmenite_error::Error) -> StepError {
    StepError::Failed(match error.class() {
        ErrorClass::Transient => error.into(),
        _ => DdlError::Expression {
            code: error.code,
            message: error.message,
        },
    })
}
