//! The interface between the driver of jobs and a kind of job.
//!
//! The driver stores the kind's state, retries transient errors, and carries out ADMIN PAUSE, RESUME and CANCEL on the
//! job, its task and the schema change that it has submitted. A kind only does the work.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_alter::{DdlStatement, JobDescription, JobRequest, JobWarning, RegisteredJob};
use ilmenite_error::{Error, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;

use crate::RunningJob;

/// The job for which a kind is called.
pub struct JobContext {
    pub job: Arc<RunningJob>,
    /// The job's statement, without its secrets.
    pub query: String,
    /// See `RegisteredJob::task_key`.
    pub task_key: String,
    /// Fires when the job is paused or cancelled, or must continue on another node. The call's result is then ignored.
    pub stop: CancellationToken,
    /// The warnings for the client. They are recorded if the step succeeds.
    pub warnings: Vec<JobWarning>,
}

pub enum StepOutcome {
    /// The driver queues the schema change in the transaction that stores the new state. The next step runs after the
    /// change has succeeded. If the change fails, so does the job.
    Submit(Box<JobRequest>),
    /// The job has succeeded. The result stays in its record, so it must contain no secrets.
    Done(serde_json::Value),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RevertOutcome {
    Reverted,
    /// The work has already taken effect, so the job runs its remaining step and succeeds.
    TooLate,
}

pub trait JobKind: Send + Sync + 'static {
    type State: Serialize + DeserializeOwned + Send + Sync;

    /// Returns the name under which jobs of this kind are stored and listed.
    fn name(&self) -> &'static str;

    /// Describes a job that starts from `state`.
    fn describe(&self, state: &Self::State) -> JobDescription;

    /// Continues the job from `state`. A step that was interrupted or has failed with a transient error is repeated
    /// from the same state, possibly on another node.
    fn step(
        &self,
        context: &mut JobContext,
        state: &mut Self::State,
    ) -> impl Future<Output = Result<StepOutcome>> + Send;

    /// Removes the work of a job that has failed or was cancelled. The job's task has ended, and the schema change that
    /// it has submitted has failed. The call is repeated until it succeeds.
    fn revert(
        &self,
        context: &JobContext,
        state: &Self::State,
    ) -> impl Future<Output = Result<RevertOutcome>> + Send;
}

/// A [`JobKind`] as the driver calls it, with its state in the stored form.
pub trait UntypedJobKind: Send + Sync {
    fn kind_name(&self) -> &'static str;

    /// Returns the outcome of a step, and the state after it.
    fn step_stored<'a>(
        &'a self,
        context: &'a mut JobContext,
        state: &'a [u8],
    ) -> BoxFuture<'a, Result<(StepOutcome, Bytes)>>;

    fn revert_stored<'a>(
        &'a self,
        context: &'a JobContext,
        state: &'a [u8],
    ) -> BoxFuture<'a, Result<RevertOutcome>>;
}

impl<K: JobKind> UntypedJobKind for K {
    fn kind_name(&self) -> &'static str {
        self.name()
    }

    fn step_stored<'a>(
        &'a self,
        context: &'a mut JobContext,
        state: &'a [u8],
    ) -> BoxFuture<'a, Result<(StepOutcome, Bytes)>> {
        Box::pin(async move {
            let mut state = decode_state(state)?;
            let outcome = self.step(context, &mut state).await?;
            Ok((outcome, encode_state(&state)?))
        })
    }

    fn revert_stored<'a>(
        &'a self,
        context: &'a JobContext,
        state: &'a [u8],
    ) -> BoxFuture<'a, Result<RevertOutcome>> {
        Box::pin(async move { self.revert(context, &decode_state(state)?).await })
    }
}

/// Builds the statement that submits a job of `kind` for `account`. See `RegisteredJob::task_key`.
pub fn registered_job<K: JobKind>(
    kind: &K,
    state: &K::State,
    account: String,
    task_key: String,
) -> Result<DdlStatement> {
    Ok(DdlStatement::Registered(Box::new(RegisteredJob {
        kind: kind.name().into(),
        description: kind.describe(state),
        account,
        task_key,
        child: None,
        result: serde_json::Value::Null,
        state: encode_state(state)?,
    })))
}

fn encode_state(state: &impl Serialize) -> Result<Bytes> {
    let text = serde_json::to_vec(state)
        .map_err(|error| Error::bug(format!("cannot store a job's state: {error}")))?;
    Ok(text.into())
}

fn decode_state<T: DeserializeOwned>(text: &[u8]) -> Result<T> {
    // The parser's message can quote a secret, so only the position is reported.
    serde_json::from_slice(text)
        .map_err(|error| Error::bug(format!("cannot read a job's state at byte {}", error.column())))
}
