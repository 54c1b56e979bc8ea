//! Describes the standbys of a store that ships its log, and a switchover to one of them.

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// The store that serves requests, and the standbys that follow its log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreGroup {
    /// The id of the leader's data directory.
    pub leader_id: String,
    /// The leader epoch, which increases with every restart and failover.
    pub epoch: u64,
    pub standbys: Vec<StandbyStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyStatus {
    /// The id of the standby's data directory.
    pub id: String,
    /// The standby's host name and client port.
    pub name: String,
    /// The release that the standby runs.
    pub version: String,
    /// The newest cluster version that this release supports.
    #[serde(default)]
    pub newest_version: u32,
    pub state: StandbyState,
    /// The age of the oldest archived commit that the standby lacks, at most. `None` until it has a base backup.
    pub lag_ms: Option<u64>,
    /// The time since the leader saw the standby's last report.
    pub silent_ms: u64,
    pub last_error: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StandbyState {
    /// The standby needs a base backup, or is loading one.
    #[default]
    Loading,
    Following,
    /// The standby's last attempt to read or apply the log has failed.
    Failing,
    /// The standby has stopped reporting.
    Missing,
}

impl StandbyState {
    pub const ALL: [StandbyState; 4] = [Self::Loading, Self::Following, Self::Failing, Self::Missing];

    pub fn as_str(self) -> &'static str {
        match self {
            StandbyState::Loading => "loading",
            StandbyState::Following => "following",
            StandbyState::Failing => "failing",
            StandbyState::Missing => "missing",
        }
    }
}

/// A switchover that has begun, and can no longer be cancelled.
pub struct Switchover {
    /// The standby that is to take over.
    pub successor: StandbyStatus,
    /// Completes when the standby has taken over, or fails if it has not done so in time.
    pub completion: BoxFuture<'static, Result<()>>,
}

impl Switchover {
    /// Returns the error for a store that cannot have standbys.
    pub fn unavailable() -> Error {
        Error::Invalid("cannot switch over, because the store does not ship its log; see --ship-to".into())
    }
}
