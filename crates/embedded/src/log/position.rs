//! Where in the log something is.

use ilmenite_base::rng;
use serde::{Deserialize, Serialize};

/// A place between two records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Drawn when it begins.
    pub timeline: u64,
    /// Bytes of its records before.
    pub offset: u64,
}

impl Position {
    pub(super) fn of_new_timeline() -> Position {
        Position {
            timeline: u64::from_le_bytes(rng::bytes()),
            offset: 0,
        }
    }

    /// Is everything before `other` before this, too?
    pub fn has_reached(self, other: Position) -> bool {
        self.timeline == other.timeline && self.offset >= other.offset
    }
}
