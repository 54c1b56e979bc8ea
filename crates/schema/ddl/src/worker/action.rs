//! The actions that a job step can perform.

use crate::job::{Job, JobStage};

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
