//! What sorting will put on the storage, and in how many requests, before there is anything to sort: by the sizes that writers
//! and readers choose, for keys that come in any order.

use crate::buffer::entries_held;
use crate::error::Result;
use crate::format::BLOCK_RAW_BYTES;
use crate::merge::{fan_in_for, merge_read_budget};
use crate::reader::{ReadOptions, ReaderNeeds};
use crate::storage::ObjectStorage;
use crate::writer::{RunEncoder, WriterOptions, ZSTD_LEVEL};

/// What an entry takes in a block beside its bytes: its lengths.
const LENGTH_BYTES: u64 = 2;
/// What a block takes in a run's footer beside its first key.
const BLOCK_INFO_BYTES: u64 = 30;

/// Entries that are to be sorted, and how.
#[derive(Debug, Clone, Copy)]
pub struct Unsorted {
    pub entries: u64,
    /// Of keys and values.
    pub bytes: u64,
    /// Those who sort about equal parts of them, each with so much memory.
    pub sorters: u64,
    pub sorter_bytes: usize,
    /// What is sorted in memory by a single one need not be written.
    pub in_memory_allowed: bool,
    /// Of each who merges runs, where they are too many.
    pub merger_bytes: usize,
    /// Ranges in which runs are read in the end, each with so much memory.
    pub ranges: u64,
    pub reader_bytes: usize,
    /// Stored bytes for each of keys and values.
    pub stored_share: f64,
}

/// What comes of it on the storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Forecast {
    pub objects: u64,
    pub stored_bytes: u64,
    pub requests: u64,
    /// Groups of runs that are merged before they can be read at once.
    pub merges: u64,
}

impl std::ops::AddAssign for Forecast {
    fn add_assign(&mut self, other: Forecast) {
        self.objects += other.objects;
        self.stored_bytes += other.stored_bytes;
        self.requests += other.requests;
        self.merges += other.merges;
    }
}

/// Runs of about equal length, each over all keys.
#[derive(Clone, Copy)]
struct Runs {
    number: u64,
    /// That each consists of; and the raw bytes of one of them.
    files: u64,
    file_bytes: u64,
    part_bytes: u64,
    needs: ReaderNeeds,
}

impl Runs {
    fn new(number: u64, of: &Unsorted, writer: &WriterOptions) -> Runs {
        let raw_bytes = (of.bytes + of.entries * LENGTH_BYTES).div_ceil(number);
        let stored_bytes = of.stored_bytes().div_ceil(number);
        let files = stored_bytes.div_ceil(writer.target_run_bytes).max(1);
        let (file_bytes, key_bytes) = (raw_bytes / files, of.bytes / of.entries);
        let footer = file_bytes.div_ceil(BLOCK_RAW_BYTES as u64) * (key_bytes + BLOCK_INFO_BYTES);
        Runs {
            number,
            files,
            file_bytes,
            // Whole blocks.
            part_bytes: writer.part_bytes.next_multiple_of(BLOCK_RAW_BYTES) as u64,
            needs: ReaderNeeds {
                max_block_bytes: BLOCK_RAW_BYTES + key_bytes as usize,
                footer_bytes: footer as usize,
                // At most: blocks are compressed only while the storage is slower than who writes.
                stored_bytes: file_bytes as usize,
            },
        }
    }

    /// Each is one request, too.
    fn objects(&self) -> u64 {
        self.number * self.files * (self.file_bytes / self.part_bytes + 1)
    }

    /// Requests that read all of them in so many ranges.
    fn read(&self, ranges: u64, budget_bytes: usize) -> u64 {
        let options = ReadOptions::for_budget(budget_bytes, self.number as usize, self.needs);
        let request = options.map_or(ReadOptions::MIN_REQUEST_BYTES, |options| options.request_bytes) as u64;
        let (parts, rest) = (
            self.file_bytes / self.part_bytes,
            self.file_bytes % self.part_bytes,
        );
        // And one for the footer.
        let of_file = parts * self.part_bytes.div_ceil(request) + rest.div_ceil(request) + 1;
        // Where a range ends, a footer and an object are asked for once more.
        self.number * (self.files * of_file + 2 * (ranges - 1))
    }
}

/// What is stored for each byte of these entries, which are in order, while the storage is slower than who writes.
pub fn stored_share<'e>(entries: impl IntoIterator<Item = (&'e [u8], &'e [u8])>) -> Result<f64> {
    let mut encoder = RunEncoder::new(BLOCK_RAW_BYTES, Some(ZSTD_LEVEL))?;
    for (key, value) in entries {
        encoder.push(key, value)?;
    }
    let (_, run) = encoder.finish(String::new())?;
    Ok(run.stored_bytes as f64 / run.raw_bytes().max(1) as f64)
}

impl Unsorted {
    fn stored_bytes(&self) -> u64 {
        (self.bytes as f64 * self.stored_share) as u64
    }

    pub fn forecast(&self, storage: &ObjectStorage) -> Forecast {
        if self.entries == 0 {
            return Forecast::default();
        }
        let writer = WriterOptions::for_budget(self.sorter_bytes, storage);
        let sorters = self.sorters.max(1);
        let buffer = self.sorter_bytes.saturating_sub(writer.memory_bytes());
        let held = entries_held(buffer, self.bytes.div_ceil(self.entries) as usize);
        // Each full buffer is a run.
        let spills = self.entries.div_ceil(sorters).div_ceil(held as u64);
        if spills == 1 && sorters == 1 && self.in_memory_allowed {
            return Forecast::default();
        }
        let mut runs = Runs::new(sorters * spills, self, &writer);
        let (mut objects, mut gets, mut merges) = (runs.objects(), 0, 0);
        if runs.number > fan_in_for(self.reader_bytes, runs.needs) as u64 {
            // Merged in groups first.
            let budget = merge_read_budget(self.merger_bytes);
            let groups = runs.number.div_ceil(fan_in_for(budget, runs.needs).max(2) as u64);
            gets += runs.read(1, budget * groups as usize);
            runs = Runs::new(
                groups,
                self,
                &WriterOptions::for_budget(self.merger_bytes, storage),
            );
            objects += runs.objects();
            merges = groups;
        }
        Forecast {
            objects,
            stored_bytes: self.stored_bytes(),
            requests: objects + gets + runs.read(self.ranges.max(1), self.reader_bytes),
            merges,
        }
    }
}
