//! The state of a job that numbers rows, or copies them to another key or encoding.

use ilmenite_catalog::TableId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RowCopy {
    /// Whether the job numbers the rows of its first table, and of the second table of an exchange.
    pub numbers: [bool; 2],
    /// Whether the job ends by copying the rows to other keys or partitions.
    #[serde(rename = "clusters")]
    pub copies: bool,
    /// The greatest number in use after the first numbering task.
    pub last_number: u64,
    /// The destinations of a copy under a table lock, if a version up to catalog format 4 planned one. The job
    /// discards them and copies online.
    pub abandoned: Vec<TableId>,
}

impl RowCopy {
    pub(super) fn is_unused(&self) -> bool {
        *self == RowCopy::default()
    }
}
