//! The states of a job, which all kinds share.

use serde::{Deserialize, Serialize};

/// The state of a job. The numbers and the transitions are TiDB's:
///
/// - Success: queueing → running → done → synced → history.
/// - Error: running → rollingback → rollback done → history.
/// - ADMIN CANCEL: → cancelling → rollingback or cancelled.
/// - ADMIN PAUSE: → pausing → paused.
/// - ADMIN RESUME: → queueing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
#[repr(u8)]
pub enum JobState {
    #[default]
    None = 0,
    Running = 1,
    RollingBack = 2,
    RollbackDone = 3,
    Done = 4,
    Cancelled = 5,
    Synced = 6,
    Cancelling = 7,
    Queueing = 8,
    Paused = 9,
    Pausing = 10,
}

impl JobState {
    const ALL: [JobState; 11] = [
        JobState::None,
        JobState::Running,
        JobState::RollingBack,
        JobState::RollbackDone,
        JobState::Done,
        JobState::Cancelled,
        JobState::Synced,
        JobState::Cancelling,
        JobState::Queueing,
        JobState::Paused,
        JobState::Pausing,
    ];

    /// Returns the name that ADMIN SHOW DDL JOBS prints.
    pub fn as_str(self) -> &'static str {
        match self {
            JobState::None => "none",
            JobState::Running => "running",
            JobState::RollingBack => "rollingback",
            JobState::RollbackDone => "rollback done",
            JobState::Done => "done",
            JobState::Cancelled => "cancelled",
            JobState::Synced => "synced",
            JobState::Cancelling => "cancelling",
            JobState::Queueing => "queueing",
            JobState::Paused => "paused",
            JobState::Pausing => "pausing",
        }
    }

    /// Returns whether the job only remains to be moved to the history.
    pub fn is_finished(self) -> bool {
        matches!(
            self,
            JobState::Done | JobState::RollbackDone | JobState::Cancelled | JobState::Synced
        )
    }
}

impl TryFrom<u8> for JobState {
    type Error = String;

    fn try_from(n: u8) -> Result<Self, String> {
        JobState::ALL
            .into_iter()
            .find(|s| *s as u8 == n)
            .ok_or_else(|| format!("unknown job state {n}"))
    }
}

impl From<JobState> for u8 {
    fn from(state: JobState) -> u8 {
        state as u8
    }
}
