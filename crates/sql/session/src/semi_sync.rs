//! Holds the state of semisynchronous replication, which dumps and committing sessions share. The `source`
//! crate implements the protocol and the wait.

use ilmenite_store::Timestamp;

use crate::NodeServices;

/// The variable that makes commits wait for a replica.
pub const SEMI_SYNC_ENABLED: &str = "rpl_semi_sync_source_enabled";

#[derive(Debug, Clone, Copy, Default)]
pub struct SemiSyncState {
    /// A replica has received all commits up to this timestamp.
    pub acknowledged: Timestamp,
    /// After a timeout, the commit that a replica must receive before commits wait again.
    pub degraded_until: Option<Timestamp>,
    pub replicas: u64,
    pub waiting_sessions: u64,
    pub timeouts: u64,
    pub acknowledged_commits: u64,
    pub unacknowledged_commits: u64,
    /// The total time for which the acknowledged commits have waited.
    pub wait_micros: u64,
}

impl NodeServices {
    /// Returns the status variables, under their current names and their names before MySQL 8.0.26.
    pub fn semi_sync_status(&self) -> Vec<(String, String)> {
        let state = *self.semi_sync.borrow();
        let is_on = self.globals.flag(SEMI_SYNC_ENABLED)
            && state.degraded_until.is_none()
            && self.catalog.view().binary_log().is_some();
        let numbers = [
            ("clients", state.replicas),
            ("no_times", state.timeouts),
            ("no_tx", state.unacknowledged_commits),
            (
                "tx_avg_wait_time",
                state.wait_micros / state.acknowledged_commits.max(1),
            ),
            ("tx_wait_time", state.wait_micros),
            ("tx_waits", state.acknowledged_commits),
            ("wait_sessions", state.waiting_sessions),
            ("yes_tx", state.acknowledged_commits),
        ];
        let values = numbers
            .into_iter()
            .map(|(name, number)| (name, number.to_string()));
        let values = values.chain([("status", if is_on { "ON" } else { "OFF" }.to_owned())]);
        values
            .flat_map(|(name, value)| {
                ["source", "master"].map(|term| (format!("Rpl_semi_sync_{term}_{name}"), value.clone()))
            })
            .collect()
    }
}
