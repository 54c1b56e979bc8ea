//! Positions in the replication log.

use ilmenite_base::rng;
use serde::{Deserialize, Serialize};

/// A position between two records of the replication log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// The id of the timeline, which is a stretch of the log without gaps. The id is chosen randomly when the
    /// timeline begins.
    pub timeline: u64,
    /// The number of record bytes that precede this position in the timeline.
    pub offset: u64,
}

impl LogPosition {
    pub(super) fn of_new_timeline() -> LogPosition {
        LogPosition {
            timeline: u64::from_le_bytes(rng::bytes()),
            offset: 0,
        }
    }

    /// Returns whether this position is at or after `other` on the same timeline.
    pub fn has_reached(self, other: LogPosition) -> bool {
        self.timeline == other.timeline && self.offset >= other.offset
    }
}
