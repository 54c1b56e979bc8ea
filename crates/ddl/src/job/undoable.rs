//! The record in a job's row from which `ADMIN UNDO DDL JOBS` works.

use ilmenite_store::Timestamp;
use serde::{Deserialize, Serialize};

use crate::ids::JobId;
use crate::statement::Reversible;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Undoable {
    /// Milliseconds since 1970, in store time.
    pub until_ms: u64,
    /// In the order in which it was done.
    pub changes: Vec<Reversible>,
    /// The job that has undone it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undone_by: Option<JobId>,
}

impl Undoable {
    pub(crate) fn new(changes: Vec<Reversible>, seconds: u64, now: Timestamp) -> Self {
        Undoable {
            until_ms: now.millis() + seconds * 1000,
            changes,
            undone_by: None,
        }
    }
}
