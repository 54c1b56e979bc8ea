//! What building indexes takes.

use serde::{Deserialize, Serialize};

/// The steps of a build, in their order.
pub(crate) const BUILD_STEPS: [&str; 5] = ["read-index", "merge-sort", "write&ingest", "reconcile", "verify"];

/// In figures: as it was reckoned when a build began, or as it was.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildCost {
    /// Rows read, and their bytes.
    pub rows: u64,
    pub row_bytes: u64,
    /// Of all its indexes: entries, and the bytes of their keys and values.
    pub entries: u64,
    pub bytes: u64,
    /// On object storage; what is sorted on a disk of the node's own has none.
    pub objects: u64,
    /// Sorted runs that the scan wrote, to object storage or to a local disk.
    pub runs: u64,
    pub requests: u64,
    /// To it and from it.
    pub object_bytes: u64,
    /// Entries go straight to the nodes that sort them, and not through runs.
    pub is_shuffled: bool,
    /// What the work of each step would take on some machine, with the threads that it can keep busy and at this load and share: by it
    /// builds of different kind and size are compared. 0: the step will have nothing to do.
    pub supposed_seconds: [f64; BUILD_STEPS.len()],
    /// What statements and their clients took of the processors before it began, from 0 to 1.
    pub load: f64,
    /// What its threads were to have of the time as it began, above 0 and up to 1.
    pub share: f64,
    /// To so many processors of each node its threads were to keep, since many statements came; 0: to none in particular.
    pub processors: u32,
    /// What the work of each step was to take here without a limit of speed. Writing counts for write&ingest, also where read-index
    /// does it.
    pub free_seconds: [f64; BUILD_STEPS.len()],
    /// The limit as it began, in bytes a second for each of the nodes that were to write; 0: none.
    pub write_speed: u64,
    pub writing_nodes: u32,
    /// During which subtasks of each step were at work; as reckoned, without the waits that any build has. All of them 0: not known.
    pub step_seconds: [f64; BUILD_STEPS.len()],
    /// Of the whole change, without waiting for its turn; 0: not known.
    pub seconds: f64,
}

impl BuildCost {
    /// Writing takes so long at least under a limit; 0 without one.
    pub(crate) fn least_writing_seconds(&self, write_speed: u64) -> f64 {
        match write_speed {
            0 => 0.0,
            speed => self.bytes as f64 / speed as f64 / f64::from(self.writing_nodes.max(1)),
        }
    }

    /// `free_seconds` under the limit with which it began.
    pub(crate) fn planned_seconds(&self) -> [f64; BUILD_STEPS.len()] {
        let [reading, merging, writing, reconciling, verifying] = self.free_seconds;
        let writing = writing.max(self.least_writing_seconds(self.write_speed));
        [reading, merging, writing, reconciling, verifying]
    }
}

#[cfg(test)]
#[test]
fn a_limit_holds_only_writing_and_each_node_by_itself() {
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
