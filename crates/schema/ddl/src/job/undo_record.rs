//! The record in a job's row that `ADMIN UNDO DDL JOBS` uses to undo the job.

use ilmenite_alter::{JobId, ReversibleChange};
use ilmenite_catalog::TableId;
use ilmenite_store::Timestamp;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UndoRecord {
    /// The end of the undo window, in Unix milliseconds on the store's clock.
    pub until_ms: u64,
    /// The job's changes, in the order in which they were made.
    pub changes: Vec<ReversibleChange>,
    /// The job that has undone these changes, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undone_by: Option<JobId>,
    /// Whether ADMIN PURGE DDL JOBS has ended the window. A job that dropped tables has a record only then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_purged: bool,
    /// Whether the job is a script of which only some changes have been reverted. Its window then stays open.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_incomplete: bool,
}

impl UndoRecord {
    pub(crate) fn new(changes: Vec<ReversibleChange>, seconds: u64, now: Timestamp) -> Self {
        UndoRecord {
            until_ms: now.millis() + seconds * 1000,
            changes,
            undone_by: None,
            is_purged: false,
            is_incomplete: false,
        }
    }

    pub(crate) fn has_expired(&self, now: Timestamp) -> bool {
        now.millis() >= self.until_ms && !self.is_incomplete
    }

    /// Returns the first id of the table, if the job is an ALTER TABLE of its columns, indexes or options.
    pub(crate) fn altered_table(&self) -> Option<TableId> {
        match &self.changes[..] {
            [ReversibleChange::AlterTable(change)] => Some(change.table),
            _ => None,
        }
    }
}
