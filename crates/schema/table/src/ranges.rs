//! Splits a key range into parts of similar size for parallel workers.

use ilmenite_catalog::TableId;
use ilmenite_codec::table_range;
use ilmenite_store::{KeyRange, Region};
use serde::{Deserialize, Serialize};

/// The minimum target size of a part. Smaller scans are not worth splitting.
const MIN_PART_BYTES: u64 = 16 << 20;
/// The maximum target size of a part, which limits the work that is repeated when a part is retried.
const MAX_PART_BYTES: u64 = 1 << 30;
/// The number of parts per worker in a large scan. Several parts balance the load, because some finish
/// earlier than others.
const PARTS_PER_WORKER: u64 = 4;
/// A key range within a region, with its approximate size.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SizedKeyRange {
    pub range: KeyRange,
    pub bytes: u64,
}

impl SizedKeyRange {
    pub fn from_region(region: Region) -> Self {
        SizedKeyRange {
            range: region.range,
            bytes: region.approximate_bytes,
        }
    }
}

/// Returns the target size of one part when `total_bytes` are split among `workers`.
pub fn part_bytes(total_bytes: u64, workers: u32) -> u64 {
    (total_bytes / (u64::from(workers.max(1)) * PARTS_PER_WORKER)).clamp(MIN_PART_BYTES, MAX_PART_BYTES)
}

/// Splits `whole` at the boundaries of `pieces` into ranges of similar size. The ranges always cover exactly
/// `whole`, even if the pieces are inaccurate.
pub fn split_range(whole: &KeyRange, pieces: &[SizedKeyRange], workers: u32) -> Vec<KeyRange> {
    let total: u64 = pieces.iter().map(|p| p.bytes).sum();
    split_range_by_size(whole, pieces, part_bytes(total, workers))
}

/// Works like `split_range`, with ranges of at least `target` bytes, except for the last.
pub fn split_range_by_size(whole: &KeyRange, pieces: &[SizedKeyRange], target: u64) -> Vec<KeyRange> {
    let mut ranges = Vec::new();
    let mut start = whole.start.clone();
    let mut bytes = 0;
    for piece in pieces {
        let boundary = &piece.range.start;
        if bytes >= target && *boundary > start && whole.contains(boundary) {
            ranges.push(KeyRange {
                start: start.clone(),
                end: boundary.clone(),
            });
            start = boundary.clone();
            bytes = 0;
        }
        bytes += piece.bytes;
    }
    ranges.push(KeyRange {
        start,
        end: whole.end.clone(),
    });
    ranges
}

/// Returns the key ranges of these tables or partitions. Consecutive ids are merged into one range.
pub fn whole_tables(mut ids: Vec<TableId>) -> Vec<KeyRange> {
    ids.sort_unstable();
    let runs = ids.chunk_by(|a, b| a + 1 == *b);
    let ends = runs.filter_map(|run| run.first().zip(run.last()));
    ends.map(|(first, last)| KeyRange::new(table_range(*first).0, table_range(*last).1))
        .collect()
}
