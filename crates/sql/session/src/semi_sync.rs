//! Holds the state of semisynchronous replication, which dumps and committing sessions share. The `source`
//! crate implements the protocol and the wait.

use ilmenite_store::Timestamp;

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

impl SemiSyncState {
    /// Returns the status variables, under their current names and their names before MySQL 8.0.26.
    pub fn status(&self, is_enabled: bool) -> Vec<(String, String)> {
        let is_on = is_enabled && self.degraded_until.is_none();
        let numbers = [
            ("clients", self.replicas),
            ("no_times", self.timeouts),
            ("no_tx", self.unacknowledged_commits),
            (
                "tx_avg_wait_time",
                self.wait_micros / self.acknowledged_commits.max(1),
            ),
            ("tx_wait_time", self.wait_micros),
            ("tx_waits", self.acknowledged_commits),
            ("wait_sessions", self.waiting_sessions),
            ("yes_tx", self.acknowledged_commits),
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
