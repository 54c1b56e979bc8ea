//! The results of a job's step.

use ilmenite_alter::DdlError;

/// The driver's next action after a successful step.
pub enum DriverControl {
    Next,
    /// The job has ended, or waits for a command.
    End,
}

/// The reason why a step did not commit.
#[derive(Debug)]
pub enum StepError {
    /// The job's row changed, the owner's term or the node's lease ended, or the commit's outcome is unknown.
    /// The driver rereads the job.
    Lost,
    /// A wait was interrupted. The driver rereads the job.
    Interrupted,
    /// Transactions blocked the job for longer than `lock_wait_timeout`. The driver rereads the job.
    Outlasted,
    Failed(DdlError),
    /// An error that is never retried, regardless of its class. It typically comes from a failed task, which
    /// has already exhausted its own retries.
    Final(DdlError),
}

impl From<DdlError> for StepError {
    fn from(error: DdlError) -> Self {
        StepError::Failed(error)
    }
}

impl From<ilmenite_store::Error> for StepError {
    fn from(error: ilmenite_store::Error) -> Self {
        use ilmenite_store::Error as E;
        match error {
            E::PreconditionFailed { .. } | E::CommitTooLate { .. } | E::Undetermined(_) => StepError::Lost,
            other => StepError::Failed(other.into()),
        }
    }
}

impl From<ilmenite_catalog::Error> for StepError {
    fn from(error: ilmenite_catalog::Error) -> Self {
        use ilmenite_catalog::Error as E;
        match error {
            E::NotOwner | E::LeaseLost => StepError::Lost,
            E::Store(error) => error.into(),
            other => StepError::Failed(other.into()),
        }
    }
}

impl From<ilmenite_task::Error> for StepError {
    fn from(error: ilmenite_task::Error) -> Self {
        use ilmenite_task::Error as E;
        match error {
            E::NotOwner => StepError::Lost,
            E::Store(error) => error.into(),
            other => StepError::Failed(other.into()),
        }
    }
}

pub type StepResult<T> = Result<T, StepError>;
