//! The record in a job's row that `ADMIN UNDO DDL JOBS` uses to undo the job.

use ilmenite_store::Timestamp;
use serde::{Deserialize, Serialize};

use crate::ids::JobId;
use crate::statement::Reversible;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Undoable {
    /// The end of the undo window, in Unix milliseconds on the store's clock.
    pub until_ms: u64,
    /// The job's changes, in the order in which they were made.
    pub changes: Vec<Reversible>,
    /// The job that has undone these changes, if any.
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
