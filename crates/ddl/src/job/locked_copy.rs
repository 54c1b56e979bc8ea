//! The state of a copy of rows that is made while their tables are locked against writers.

use ilmenite_catalog::TableId;
use serde::{Deserialize, Serialize};

/// See `worker::locked_copy`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LockedCopy {
    /// The tables that must not be written during the copy.
    pub locked: Vec<TableId>,
    /// The new table and partition ids that receive the rows.
    pub targets: Vec<TableId>,
    /// The copy is complete and verified, and the locks have been held since it began.
    pub is_complete: bool,
}
