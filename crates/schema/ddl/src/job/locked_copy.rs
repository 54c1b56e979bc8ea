//! The state of a row copy that runs while the source tables are locked against writers.

use ilmenite_catalog::TableId;
use serde::{Deserialize, Serialize};

/// The persistent state of the copy that `worker::locked_copy` performs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LockedCopy {
    /// The tables that must not be written during the copy.
    pub locked: Vec<TableId>,
    /// The new table and partition ids that receive the rows.
    pub targets: Vec<TableId>,
    /// Whether the copy is complete and verified, and the locks have been held since it began.
    pub is_complete: bool,
    /// Whether the job's new foreign keys are validated on the copied rows. If so, their parent tables are
    /// locked too, and are listed at the end of `locked`.
    #[serde(default)]
    pub validates_foreign_keys: bool,
}
