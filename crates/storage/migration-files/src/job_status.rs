//! Describes the progress and the outcome of a file's job.

use crate::history::{HistoryRow, RowState, incomplete_remedy};

/// The columns of a row of `information_schema.ddl_jobs`. NULL is the empty string.
#[derive(Debug, Clone, Default)]
pub struct JobStatus {
    pub job: i64,
    pub state: String,
    pub comments: String,
    pub error: String,
    pub rows: i64,
    pub blocked_by: String,
}

impl JobStatus {
    pub fn has_ended(&self) -> bool {
        self.state == "synced" || self.has_failed()
    }

    pub fn has_failed(&self) -> bool {
        matches!(&*self.state, "rollback done" | "cancelled")
    }

    pub fn progress(&self) -> String {
        let line = format!("{}, {} rows: {}", self.state, self.rows, self.comments);
        match self.blocked_by.is_empty() || self.comments.contains("blocked by") {
            true => line,
            false => format!("{line}; blocked by {}", self.blocked_by),
        }
    }

    /// Describes the failure of the file at `path`. `rows` is the history after the job's end.
    pub fn failure(&self, path: &str, rows: &[HistoryRow]) -> String {
        let (job, error) = (self.job, &self.error);
        let is_incomplete = |row: &&HistoryRow| row.job == Some(job) && row.state == RowState::Incomplete;
        match rows.iter().find(is_incomplete) {
            Some(row) => format!(
                "{path} is incomplete (job {job}): {error}\nTo resolve this, {}",
                incomplete_remedy(row.job, &row.name, path)
            ),
            None if self.state == "cancelled" => format!("{path} was not applied (job {job}): {error}"),
            None => format!("{path} was rolled back (job {job}): {error}"),
        }
    }
}
