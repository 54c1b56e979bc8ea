//! Estimates the objects, bytes and requests of a sort before it starts. The model uses the same sizes as the
//! real writers and readers, and assumes that keys arrive in random order.

use ilmenite_objstore::ObjectStorage;

use crate::buffer::entries_held;
use crate::error::Result;
use crate::format::BLOCK_RAW_BYTES;
use crate::merge::{fan_in_for, merge_read_budget};
use crate::reader::{ReadOptions, ReaderMemoryFactors};
use crate::writer::{RunEncoder, WriterOptions, ZSTD_LEVEL};

/// The per-entry overhead in a block, for the key and value lengths.
const LENGTH_BYTES: u64 = 2;
/// The per-block overhead in a run's footer, excluding the block's first key.
const BLOCK_INFO_BYTES: u64 = 30;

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
    /// The memory budget of each merge subtask, used if there are too many runs to read together.
    pub merger_bytes: usize,
    /// The number of key ranges in which the final runs are read, each with `reader_bytes` of memory.
    pub ranges: u64,
    pub reader_bytes: usize,
    /// The ratio of stored bytes to raw key and value bytes.
    pub stored_share: f64,
}

/// The estimated object storage usage of a sort.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SortCostEstimate {
    pub objects: u64,
    pub stored_bytes: u64,
    pub requests: u64,
    /// The number of groups of runs that must be merged before the final read.
    pub merges: u64,
}

impl std::ops::AddAssign for SortCostEstimate {
    fn add_assign(&mut self, other: SortCostEstimate) {
        self.objects += other.objects;
        self.stored_bytes += other.stored_bytes;
        self.requests += other.requests;
        self.merges += other.merges;
    }
}

/// A modelled set of equally sized runs, each spanning the whole key space.
#[derive(Clone, Copy)]
struct EstimatedRuns {
    number: u64,
    /// The number of files per run. `file_bytes` is the uncompressed size of each file.
    files: u64,
    file_bytes: u64,
    part_bytes: u64,
    needs: ReaderMemoryFactors,
}

impl EstimatedRuns {
    fn new(number: u64, of: &SortWorkload, writer: &WriterOptions) -> EstimatedRuns {
        let raw_bytes = (of.bytes + of.entries * LENGTH_BYTES).div_ceil(number);
        let stored_bytes = of.stored_bytes().div_ceil(number);
        let files = stored_bytes.div_ceil(writer.target_run_bytes).max(1);
        let (file_bytes, key_bytes) = (raw_bytes / files, of.bytes / of.entries);
        let footer = file_bytes.div_ceil(BLOCK_RAW_BYTES as u64) * (key_bytes + BLOCK_INFO_BYTES);
        EstimatedRuns {
            number,
            files,
            file_bytes,
            // Round the size of each uploaded object up to whole blocks, because a run file is split into
            // objects only at block boundaries.
            part_bytes: writer.part_bytes.next_multiple_of(BLOCK_RAW_BYTES) as u64,
            needs: ReaderMemoryFactors {
                max_block_bytes: BLOCK_RAW_BYTES + key_bytes as usize,
                footer_bytes: footer as usize,
                // The uncompressed size is an upper bound on the stored size. Compression cannot be assumed,
                // because blocks are compressed only while uploads are slower than the writer.
                stored_bytes: file_bytes as usize,
            },
        }
    }

    /// Returns the number of objects, which is also the number of put requests.
    fn objects(&self) -> u64 {
        self.number * self.files * (self.file_bytes / self.part_bytes + 1)
    }

    /// Returns the number of get requests needed to read all runs in `ranges` key ranges.
    fn read(&self, ranges: u64, budget_bytes: usize) -> u64 {
        let options = ReadOptions::for_budget(budget_bytes, self.number as usize, self.needs);
        let request = options.map_or(ReadOptions::MIN_REQUEST_BYTES, |options| options.request_bytes) as u64;
        let (parts, rest) = (
            self.file_bytes / self.part_bytes,
            self.file_bytes % self.part_bytes,
        );
        // Add one request for the footer.
        let of_file = parts * self.part_bytes.div_ceil(request) + rest.div_ceil(request) + 1;
        // At each boundary between key ranges, one footer and one object of each run are requested a second
        // time.
        self.number * (self.files * of_file + 2 * (ranges - 1))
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
    fn stored_bytes(&self) -> u64 {
        (self.bytes as f64 * self.stored_share) as u64
    }

    pub fn forecast(&self, storage: &ObjectStorage) -> SortCostEstimate {
        if self.entries == 0 {
            return SortCostEstimate::default();
        }
        let writer = WriterOptions::for_budget(self.sorter_bytes, storage);
        let sorters = self.sorters.max(1);
        let buffer = self.sorter_bytes.saturating_sub(writer.memory_bytes());
        let held = entries_held(buffer, self.bytes.div_ceil(self.entries) as usize);
        // Each full buffer is spilled as one run.
        let spills = self.entries.div_ceil(sorters).div_ceil(held as u64);
        if spills == 1 && sorters == 1 && self.in_memory_allowed {
            return SortCostEstimate::default();
        }
        let mut runs = EstimatedRuns::new(sorters * spills, self, &writer);
        let (mut objects, mut gets, mut merges) = (runs.objects(), 0, 0);
        if runs.number > fan_in_for(self.reader_bytes, runs.needs) as u64 {
            // There are too many runs to read together, so they are merged in groups first.
            let budget = merge_read_budget(self.merger_bytes);
            let groups = runs.number.div_ceil(fan_in_for(budget, runs.needs).max(2) as u64);
            gets += runs.read(1, budget * groups as usize);
            runs = EstimatedRuns::new(
                groups,
                self,
                &WriterOptions::for_budget(self.merger_bytes, storage),
            );
            objects += runs.objects();
            merges = groups;
        }
        SortCostEstimate {
            objects,
            stored_bytes: self.stored_bytes(),
            requests: objects + gets + runs.read(self.ranges.max(1), self.reader_bytes),
            merges,
        }
    }
}
