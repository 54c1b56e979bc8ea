//! Estimates the objects, bytes and requests of a sort before it starts. The model uses the same sizes as the
//! real writers and readers, and assumes that keys arrive in random order.

use ilmenite_objstore::ObjectStorage;

use crate::error::Result;
use crate::format::BLOCK_RAW_BYTES;
use crate::schedule::{MergeResources, RunLayout};
use crate::sorter::RunSorter;
use crate::writer::{RunEncoder, WriterOptions, ZSTD_LEVEL};

/// The per-entry overhead in a block, for the key and value lengths.
const LENGTH_BYTES: u64 = 2;

/// The input size and the resources of a planned sort.
#[derive(Debug, Clone, Copy)]
pub struct SortWorkload {
    pub entries: u64,
    /// The total size of the keys and values.
    pub bytes: u64,
    /// The number of sorters. Each sorts an equal share of the input in `sorter_bytes` of memory.
    pub sorters: u64,
    pub sorter_bytes: usize,
    /// Whether a single sorter may skip writing runs if all entries fit in its memory.
    pub in_memory_allowed: bool,
    pub merging: MergeResources,
    /// The ratio of stored bytes to raw key and value bytes.
    pub stored_share: f64,
}

/// The estimated object storage usage of a sort.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SortCostEstimate {
    /// The number of objects, which is also the number of put requests.
    pub objects: u64,
    /// The stored size of one copy of the entries.
    pub stored_bytes: u64,
    pub requests: u64,
    /// The number of merge passes before the final read, and the number of their subtasks.
    pub passes: u32,
    pub merges: u64,
    /// The number of key ranges in which the final runs are read.
    pub ranges: u64,
}

impl std::ops::AddAssign for SortCostEstimate {
    fn add_assign(&mut self, other: SortCostEstimate) {
        self.objects += other.objects;
        self.stored_bytes += other.stored_bytes;
        self.requests += other.requests;
        self.passes = self.passes.max(other.passes);
        self.merges += other.merges;
        self.ranges += other.ranges;
    }
}

/// Returns the ratio of stored bytes to raw bytes for a sorted sample of entries, assuming that all blocks
/// are compressed.
pub fn stored_share<'e>(entries: impl IntoIterator<Item = (&'e [u8], &'e [u8])>) -> Result<f64> {
    let mut encoder = RunEncoder::new(BLOCK_RAW_BYTES, Some(ZSTD_LEVEL))?;
    for (key, value) in entries {
        encoder.push(key, value)?;
    }
    let (_, run) = encoder.finish(String::new())?;
    Ok(run.stored_bytes as f64 / run.raw_bytes().max(1) as f64)
}

impl SortWorkload {
    pub fn estimate_cost(&self, storage: &ObjectStorage) -> SortCostEstimate {
        if self.entries == 0 {
            return SortCostEstimate::default();
        }
        let (sorters, entry_bytes) = (self.sorters.max(1), self.bytes.div_ceil(self.entries));
        let entries_per_run = RunSorter::run_entries(storage, self.sorter_bytes, entry_bytes as usize);
        // Each full buffer is spilled as one run.
        let spills = self.entries.div_ceil(sorters).div_ceil(entries_per_run);
        if spills == 1 && sorters == 1 && self.in_memory_allowed {
            return SortCostEstimate::default();
        }
        let raw_bytes = self.bytes + self.entries * LENGTH_BYTES;
        let runs = RunLayout::from_sequences(sorters * spills, raw_bytes, entry_bytes);
        // The subtask sizes refer to the keys and values, without their lengths.
        let mut merging = self.merging;
        for bytes in [&mut merging.size.preferred_bytes, &mut merging.size.max_bytes] {
            *bytes = (*bytes as f64 * raw_bytes as f64 / self.bytes.max(1) as f64).ceil() as u64;
        }
        let schedule = merging.schedule(storage, runs);
        let part_bytes = WriterOptions::for_budget(self.sorter_bytes, storage).part_bytes;
        let objects = runs.puts(part_bytes as u64) + schedule.puts;
        SortCostEstimate {
            objects,
            stored_bytes: (self.bytes as f64 * self.stored_share) as u64,
            requests: objects + schedule.gets,
            passes: schedule.passes,
            merges: schedule.merges,
            ranges: schedule.ranges,
        }
    }
}
