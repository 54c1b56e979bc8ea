//! The part of a job's row that all kinds share, and the changes that commands make to it.

use ilmenite_alter::{DdlError, JobId, JobSettings, JobWarning, Result};
use ilmenite_store::Timestamp;
use ilmenite_task::RetryStatus;
use serde::{Deserialize, Serialize};

use crate::{JobState, PauseHistory};

/// The durable record of a job, from its submission until it leaves the history.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct JobRecord {
    pub id: JobId,
    pub state: JobState,
    pub query: String,
    #[serde(rename = "warning", default)]
    pub warnings: Vec<JobWarning>,
    /// The error that caused the job's rollback.
    #[serde(rename = "err", default)]
    pub error: Option<DdlError>,
    /// The last error of the current step, and the time of the next attempt.
    #[serde(default)]
    pub retry: Option<RetryStatus>,
    #[serde(rename = "err_count", default)]
    pub error_count: u32,
    #[serde(default)]
    pub row_count: u64,
    /// The time of submission.
    pub start_ts: Timestamp,
    /// The time of the first step.
    #[serde(default)]
    pub real_start_ts: Timestamp,
    #[serde(rename = "finish_ts", default)]
    pub end_ts: Timestamp,
    /// The client that submitted the job, as `user@host`. Empty if the server submitted it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub submitted_by: String,
    /// Whether the waiting client may be answered before the job finishes. It is set when the outcome is
    /// certain but open transactions delay the remaining steps, and when the job starts waiting for
    /// `ADMIN COMPLETE DDL JOBS`.
    #[serde(rename = "told", default)]
    pub is_outcome_ready: bool,
    #[serde(default)]
    pub pause_reason: String,
    #[serde(default)]
    pub paused_ts: Timestamp,
    /// The most recent completed pauses, which are excluded when the job's speed is computed.
    #[serde(default, skip_serializing_if = "PauseHistory::is_empty")]
    pub pauses: PauseHistory,
    /// The time at which a paused job resumes automatically, in Unix milliseconds on the store's clock. 0
    /// means that it must be resumed manually.
    #[serde(default)]
    pub goes_on_at_ms: u64,
    /// Whether the job's events are sent to a webhook.
    #[serde(default)]
    pub announces: bool,
    /// The script job or registered job that has submitted this job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<JobId>,
}

impl JobRecord {
    pub fn new(id: JobId, query: String, settings: &JobSettings, now: Timestamp) -> Self {
        JobRecord {
            id,
            state: JobState::Queueing,
            query,
            start_ts: now,
            submitted_by: settings.submitted_by.clone(),
            announces: settings.announces,
            ..JobRecord::default()
        }
    }

    /// Asks the driver to roll the job back. The job then ends with `error`, or as cancelled.
    pub fn cancel(&mut self, can_roll_back: bool, error: Option<DdlError>) -> Result<()> {
        if !can_roll_back || matches!(self.state, JobState::Cancelling | JobState::RollingBack) {
            return Err(DdlError::CannotCancel { id: self.id });
        }
        self.state = JobState::Cancelling;
        self.error = self.error.take().or(error);
        self.pause_reason.clear();
        Ok(())
    }

    /// Asks the driver to pause the job until a command resumes it.
    pub fn pause(&mut self, can_roll_back: bool) -> Result<()> {
        match self.state {
            JobState::Paused if self.goes_on_at_ms > 0 => self.goes_on_at_ms = 0,
            JobState::Paused | JobState::Pausing => return Err(DdlError::AlreadyPaused { id: self.id }),
            JobState::Queueing | JobState::Running if can_roll_back => self.state = JobState::Pausing,
            state => {
                let reason = format!("state is {}", state.as_str());
                return Err(DdlError::CannotPause { id: self.id, reason });
            }
        }
        self.pause_reason = "paused by ADMIN PAUSE DDL JOBS".into();
        Ok(())
    }

    /// Resumes a paused job by queueing it again.
    pub fn resume(&mut self, now: Timestamp) -> Result<()> {
        if self.state != JobState::Paused {
            let reason = format!("state is {}", self.state.as_str());
            return Err(DdlError::CannotResume { id: self.id, reason });
        }
        self.state = JobState::Queueing;
        self.pause_reason.clear();
        if self.paused_ts != Timestamp::ZERO {
            self.pauses.add(self.paused_ts.millis()..now.millis());
        }
        self.paused_ts = Timestamp::ZERO;
        self.goes_on_at_ms = 0;
        Ok(())
    }

    /// Returns the start and end of each recorded pause, in Unix milliseconds. A pause in progress has no end.
    pub fn pause_intervals(&self) -> Vec<(u64, Option<u64>)> {
        let millis = |ts: Timestamp| (ts != Timestamp::ZERO).then(|| ts.millis());
        // A job that is cancelled while paused is never resumed, so its last pause ends with the job.
        let last = millis(self.paused_ts).map(|start| (start, millis(self.end_ts)));
        let resumed = self.pauses.intervals().iter();
        resumed.map(|ms| (ms.start, Some(ms.end))).chain(last).collect()
    }
}
