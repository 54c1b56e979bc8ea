//! Positions in the replication log.

use bytes::Bytes;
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

/// The extent of the log that an archive contains.
#[derive(Debug, Clone, Copy)]
pub struct ShippedLog {
    pub end: LogPosition,
    /// An offset after which the shipped log has no batch. A store that has reached it has every shipped
    /// commit.
    pub batches_end: u64,
}

/// The position of the next checksum, in its rotation through all partitions.
#[derive(Default)]
pub(super) struct ChecksumCursor {
    pub prefix: Bytes,
    pub entry: Vec<u8>,
}

impl LogPosition {
    pub(super) fn encode(self) -> [u8; 16] {
        (u128::from(self.timeline) << 64 | u128::from(self.offset)).to_be_bytes()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<LogPosition> {
        let both = u128::from_be_bytes(bytes.try_into().ok()?);
        Some(LogPosition {
            timeline: (both >> 64) as u64,
            offset: both as u64,
        })
    }

    pub(crate) fn of_new_timeline() -> LogPosition {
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
