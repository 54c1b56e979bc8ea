//! What building indexes takes.

use serde::{Deserialize, Serialize};

/// The steps of a build, in their order.
pub(crate) const BUILD_STEPS: [&str; 5] = ["read-index", "merge-sort", "write&ingest", "reconcile", "verify"];

/// In figures: as it was reckoned when a build began, or as it was.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildCost {
    /// Rows read, and their bytes.
    pub rows: u64,
    pub row_bytes: u64,
    /// Of all its indexes: entries, and the bytes of their keys and values.
    pub entries: u64,
    pub bytes: u64,
    /// On object storage; what is sorted on a disk of the node's own has none.
    pub objects: u64,
    pub requests: u64,
    /// To it and from it.
    pub object_bytes: u64,
    /// What each step would take on some machine, with the threads that it can keep busy and at this load and share: by it builds
    /// of different kind and size are compared. 0: the step will have nothing to do.
    pub supposed_seconds: [f64; BUILD_STEPS.len()],
    /// What statements and their clients took of the processors before it began, from 0 to 1.
    pub load: f64,
    /// What its threads were to have of the time as it began, above 0 and up to 1.
    pub share: f64,
    /// During which subtasks of each step were at work. All of them 0: not known.
    pub step_seconds: [f64; BUILD_STEPS.len()],
    /// Of the whole change, without waiting for its turn; 0: not known.
    pub seconds: f64,
}
