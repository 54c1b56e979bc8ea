//! The stages that a job can be in. `plan` puts them in order.

use serde::{Deserialize, Serialize};

/// The next step of a job. Each step is one transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobStage {
    /// Resolves names, checks the statement and makes the first schema change.
    #[default]
    Begin,
    /// Like `Begin`, but the job has asked for the table locks that its first change needs.
    Locked,
    /// Writers give restored columns their defaults. Does the same for the rows inserted since the drop.
    FillDefaults,
    /// New constraints are enforced for all writes. Takes a snapshot and submits the task that validates the
    /// existing rows. A job that builds indexes validates the rows during its table scan instead.
    Validate,
    /// The validation task is running.
    Validating,
    /// Trains the models of the new VECTOR indexes, which are delete-only.
    Train,
    /// New indexes are delete-only. Moves them to write-only.
    DeleteOnly,
    /// New indexes are write-only. Takes the snapshot, moves them to write-reorganization and submits the
    /// backfill task.
    WriteOnly,
    /// The backfill task is running.
    Backfill,
    /// All index entries are ingested. Waits for every transaction that checked a unique key before the
    /// ingestion finished.
    Barrier,
    /// Submits the task that reconciles unique keys and verifies the indexes.
    Reconcile,
    /// The reconciliation and verification task is running.
    Verify,
    /// Starts enforcing the new foreign keys, whose indexes are now built.
    ForeignKeys,
    /// Takes a snapshot and submits the task that numbers the rows that have no number.
    Number,
    /// The numbering task is running.
    Numbering,
    /// Makes writers number the rows that they write.
    AllocateNumbers,
    /// All rows have numbers. Makes the new indexes delete-only.
    Numbered,
    /// Adds the delete-only destination of a copy with another key or encoding.
    PrepareCopy,
    /// A script job runs its statements, or reverts those of another job. A registered kind runs its steps.
    Statements,
    /// Turns to the other table of an exchange.
    OtherTable,
    /// The work on the rows is done, but the change is still invisible. The job waits for
    /// `ADMIN COMPLETE DDL JOBS`.
    Postponed,
    /// Makes the whole change visible.
    Publish,
    /// Removes the objects that the statement drops, one schema state per step.
    Dropping,
    /// Removes the objects that the statement added, one schema state per step, after an error or a
    /// cancellation.
    RollingBack,
    /// Moves the job to the history.
    Finish,
}

impl JobStage {
    /// Returns whether the stage prepares, runs or checks a scan of the rows.
    pub(crate) fn works_on_rows(self) -> bool {
        use JobStage::*;
        !matches!(
            self,
            Begin | Locked | Postponed | Publish | Dropping | RollingBack | Finish
        )
    }

    pub(crate) fn takes_snapshot(self) -> bool {
        matches!(self, JobStage::Validate | JobStage::WriteOnly | JobStage::Number)
    }
}
