//! The stored state of a cut-over or fall-back.

use serde::{Deserialize, Serialize};

use super::ObjectName;

/// The durable steps of a cut-over or fall-back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SwitchStep {
    /// Writes are being stopped and drained. The new primary takes no writes yet.
    #[default]
    Draining,
    /// The new primary has every write and may already take more, so the switch can only be completed.
    Opening,
    /// The switch has failed or was cancelled, and the former primary is being reopened.
    Reverting,
}

/// The values of `read_only` and `super_read_only` on the old server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WriteMode {
    pub read_only: bool,
    pub super_read_only: bool,
}

/// The state of the latest cut-over or fall-back.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct Switch {
    pub step: SwitchStep,
    pub timeout_seconds: u64,
    /// The host and port at which the old server reaches this one, or `None` without a reverse stream.
    pub reverse: Option<(String, u16)>,
    /// The old server's mode before the cut-over. It is stored before the mode is changed.
    pub former_mode: Option<WriteMode>,
    /// Whether the old server may have been configured as a replica of this one.
    pub is_reversed: bool,
    /// The lag of the old server in seconds, while it is a replica of this one.
    pub reverse_lag: Option<u64>,
    /// Whether the old server's `event_scheduler` was on before the cut-over. It is stored before the change.
    #[serde(default)]
    pub had_scheduler: bool,
    /// The events that ran on the former primary, which the new one must enable.
    #[serde(default)]
    pub events: Vec<ObjectName>,
    /// The reason why the old server is not a healthy replica, after a cut-over.
    #[serde(default)]
    pub reverse_error: Option<String>,
    /// The accounts, as `user@host`, that the user trusts not to write to the read-only old server.
    #[serde(default)]
    pub trusted_accounts: Vec<String>,
    /// Whether the user accepts that some columns of a MariaDB source mean something else here.
    #[serde(default)]
    pub accepts_differences: bool,
    /// Whether the cut-over has closed the old server with `super_read_only`.
    #[serde(default)]
    pub uses_super_read_only: bool,
    /// Whether the old server was found writable after the cut-over, so that the tables here are read-only.
    #[serde(default)]
    pub is_reopened: bool,
    /// Whether the old server was seen with a filter, so that a fall-back must compare the rows first.
    #[serde(default)]
    pub may_lack_writes: bool,
    /// The number of the verification that this switch has started.
    #[serde(default)]
    pub verification: Option<u64>,
    /// This server's global variables that the cut-over has changed, with their earlier values.
    #[serde(default)]
    pub former_settings: Vec<(String, String)>,
    /// The definers, as `user@host`, that the old server's objects had at the cut-over.
    #[serde(default)]
    pub definers: Vec<String>,
}
