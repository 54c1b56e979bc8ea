//! The actions that a job step can perform, and the ways in which a step can fail.

use ilmenite_alter::DdlError;

use crate::job::{Job, JobStage};

/// The reason why a step did not commit.
#[derive(Debug)]
pub(super) enum StepError {
    /// The job's row changed, the owner's term or the node's lease ended, or the commit's outcome is unknown.
    /// The driver rereads the job.
    Lost,
    /// A wait was interrupted. The driver rereads the job.
    Interrupted,
    /// Transactions blocked the job for longer than `lock_wait_timeout`.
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

pub(super) type StepResult<T> = Result<T, StepError>;

/// The change that a step's transaction makes to the job and the schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepAction {
    Begin,
    FillDefaults,
    Train,
    MakeWriteOnly,
    StartValidation,
    StartBuild,
    /// Makes the job wait for the table's transactions, and then repeat its stage.
    AwaitWriters,
    Barrier,
    StartFinish,
    /// Adds the foreign keys that were deferred until the indexes were built.
    AddForeignKeys,
    StartNumbering,
    AllocateNumbers,
    EndNumbering,
    PrepareCopy,
    SwitchTable,
    /// Releases the locks of a lock attempt that has taken too long.
    Unlock,
    Publish,
    Postpone,
    Drop,
    BeginRollback,
    RollBack,
    RollBackImmediately,
    /// Writes only the job's row, with the caller's changes.
    JobOnly,
}

impl StepAction {
    /// Returns the action of a stage. A stage that waits for a task changes only the job's row.
    pub(super) fn for_stage(stage: JobStage) -> StepAction {
        match stage {
            JobStage::Begin | JobStage::Locked => StepAction::Begin,
            JobStage::FillDefaults => StepAction::FillDefaults,
            JobStage::Train => StepAction::Train,
            JobStage::Validate => StepAction::StartValidation,
            JobStage::DeleteOnly => StepAction::MakeWriteOnly,
            JobStage::WriteOnly => StepAction::StartBuild,
            JobStage::Barrier => StepAction::Barrier,
            JobStage::Reconcile => StepAction::StartFinish,
            JobStage::ForeignKeys => StepAction::AddForeignKeys,
            JobStage::Number => StepAction::StartNumbering,
            JobStage::AllocateNumbers => StepAction::AllocateNumbers,
            JobStage::Numbered => StepAction::EndNumbering,
            JobStage::PrepareCopy => StepAction::PrepareCopy,
            JobStage::OtherTable => StepAction::SwitchTable,
            JobStage::Postponed => StepAction::Postpone,
            JobStage::Publish => StepAction::Publish,
            JobStage::Dropping => StepAction::Drop,
            JobStage::RollingBack => StepAction::RollBack,
            JobStage::Validating
            | JobStage::Numbering
            | JobStage::Backfill
            | JobStage::Verify
            | JobStage::Statements
            | JobStage::Finish => StepAction::JobOnly,
        }
    }

    /// Moves a job whose task has succeeded to its next stage, and returns that stage's action.
    pub(super) fn after_task(job: &mut Job) -> StepAction {
        job.advance();
        StepAction::for_stage(job.stage)
    }

    /// Returns whether the job moves to the next stage of its plan after this action. The other actions choose
    /// the plan, end the job or stay in their stage.
    pub(super) fn ends_stage(self) -> bool {
        use StepAction::*;
        matches!(
            self,
            FillDefaults
                | Train
                | MakeWriteOnly
                | StartValidation
                | StartBuild
                | Barrier
                | StartFinish
                | AddForeignKeys
                | StartNumbering
                | AllocateNumbers
                | EndNumbering
                | PrepareCopy
                | SwitchTable
        )
    }
}
