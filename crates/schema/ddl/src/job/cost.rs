//! The estimated and measured cost of an index build.

use serde::{Deserialize, Serialize};

/// The names of a build's steps, in execution order.
pub(crate) const BUILD_STEPS: [&str; 5] = ["read-index", "merge-sort", "write&ingest", "reconcile", "verify"];

/// The size, duration and resource use of a build, either estimated at its start or measured.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildCost {
    /// The number of rows scanned. `row_bytes` is their total size.
    pub rows: u64,
    pub row_bytes: u64,
    /// The number of entries in all the built indexes. `bytes` is the total size of their keys and values.
    pub entries: u64,
    pub bytes: u64,
    /// The number of objects written to object storage. It is 0 for a sort on local disk.
    pub objects: u64,
    /// Sorted runs that the scan wrote, to object storage or to a local disk.
    pub runs: u64,
    pub requests: u64,
    /// The bytes uploaded to and downloaded from object storage.
    pub object_bytes: u64,
    /// Whether entries are sent directly to the nodes that sort them, instead of being written to sorted
    /// runs.
    pub is_shuffled: bool,
    /// The duration of each step that the cost model predicts for a reference machine, given the step's
    /// parallelism, the CPU load and the throttling. Measured durations are divided by it, which makes builds
    /// of different kinds and sizes comparable. 0 means that the step has no work.
    pub supposed_seconds: [f64; BUILD_STEPS.len()],
    /// The CPU utilization of statements and their clients before the build started, from 0 to 1.
    pub load: f64,
    /// The fraction of time for which throttling let build threads run when the build started, above 0 and at
    /// most 1.
    pub share: f64,
    /// The number of CPUs per node to which build threads were restricted because the statement rate was
    /// high. 0 means no restriction.
    pub processors: u32,
    /// The estimated duration of each step on this cluster without a write speed limit. Ingestion is
    /// attributed to write&ingest, even if read-index performs it.
    pub free_seconds: [f64; BUILD_STEPS.len()],
    /// The write speed limit when the build started, in bytes per second for each of the `writing_nodes`. 0
    /// means no limit.
    pub write_speed: u64,
    pub writing_nodes: u32,
    /// For each step, the time during which its subtasks were running. In an estimate, these times exclude
    /// the fixed overhead that every build has. If all are 0, the times are unknown.
    pub step_seconds: [f64; BUILD_STEPS.len()],
    /// The duration of the whole schema change, excluding time in the queue. 0 means unknown.
    pub seconds: f64,
}

impl BuildCost {
    /// Returns the minimum ingestion time under a write speed limit, or 0 if there is no limit.
    pub(crate) fn min_ingest_seconds(&self, write_speed: u64) -> f64 {
        match write_speed {
            0 => 0.0,
            speed => self.bytes as f64 / speed as f64 / f64::from(self.writing_nodes.max(1)),
        }
    }

    /// Returns the estimated duration of each step under the write speed limit with which the build started.
    pub(crate) fn planned_seconds(&self) -> [f64; BUILD_STEPS.len()] {
        let [reading, merging, writing, reconciling, verifying] = self.free_seconds;
        let writing = writing.max(self.min_ingest_seconds(self.write_speed));
        [reading, merging, writing, reconciling, verifying]
    }
}

#[cfg(test)]
#[test]
fn write_speed_limit_applies_per_node_and_only_to_ingestion() {
    let cost = BuildCost {
        bytes: 1000,
        free_seconds: [1.0, 0.0, 2.0, 0.0, 0.5],
        writing_nodes: 2,
        ..BuildCost::default()
    };
    for (write_speed, writing) in [(0, 2.0), (1000, 2.0), (20, 25.0)] {
        let planned = BuildCost { write_speed, ..cost }.planned_seconds();
        assert_eq!(planned, [1.0, 0.0, writing, 0.0, 0.5]);
    }
}
