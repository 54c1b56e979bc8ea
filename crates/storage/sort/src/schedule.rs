//! The cost model that chooses the number of merge passes and their fan-in.
//!
//! A merge pass reads and writes every byte once more. Without it, more runs share the memory of each reader,
//! and each key range takes a smaller slice of each run, so the requests get smaller and more numerous. The
//! model counts a request as a fixed number of bytes, and chooses the schedule with the lowest total.

use ilmenite_objstore::ObjectStorage;

use crate::format::BLOCK_RAW_BYTES;
use crate::memory_plan::{MergeMemory, ReadOptions, RunShape};
use crate::writer::{MAX_PART_BYTES, TARGET_RUN_BYTES};

/// The cost of one request, as the number of bytes that one connection could transfer during its latency.
const REQUEST_COST_BYTES: u64 = 2 << 20;
const SCRATCH_REQUEST_COST_BYTES: u64 = 32 << 10;

/// The slice of each run that a subtask should read, so that the requests for footers and for partial objects
/// at the ends of the slice remain a minority.
const SLICE_BYTES: u64 = 4 * MAX_PART_BYTES as u64;

/// The properties of a set of runs that determine the cost of reading them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RunLayout {
    /// The uncompressed size.
    pub bytes: u64,
    /// The number of run files.
    pub runs: u64,
    /// The maximum number of runs that cover any one key.
    pub overlap: u64,
    pub shape: RunShape,
}

impl RunLayout {
    /// Predicts the layout of `overlap` sorted sequences of equal size that each span all keys.
    pub fn from_sequences(overlap: u64, bytes: u64, key_bytes: u64) -> RunLayout {
        let runs = overlap * bytes.div_ceil(overlap).div_ceil(TARGET_RUN_BYTES).max(1);
        RunLayout {
            bytes,
            runs,
            overlap,
            shape: RunShape::for_file(bytes.div_ceil(runs), key_bytes),
        }
    }

    /// Adds runs that overlap none of these.
    pub fn append(&mut self, other: RunLayout) {
        self.bytes += other.bytes;
        self.runs += other.runs;
        self.overlap = self.overlap.max(other.overlap);
        self.shape = self.shape.covering(other.shape);
    }

    /// Returns the layout after `groups` groups were each merged in `ranges` key ranges.
    fn merged(&self, groups: u64, ranges: u64) -> RunLayout {
        let mut layout = RunLayout::from_sequences(groups * ranges, self.bytes, 0);
        let growth = layout.shape.stored_bytes as f64 * self.runs as f64 / self.bytes.max(1) as f64;
        layout.shape.max_block_bytes = layout.shape.max_block_bytes.max(self.shape.max_block_bytes);
        layout.shape.footer_bytes = (self.shape.footer_bytes as f64 * growth) as usize;
        RunLayout {
            overlap: groups,
            ..layout
        }
    }

    /// Returns the size of a run file's objects, the number of its full objects, and the size of the rest.
    fn objects_per_file(&self, part_bytes: u64) -> (u64, u64, u64) {
        // A run file is split into objects only at block boundaries.
        let part_bytes = part_bytes.next_multiple_of(BLOCK_RAW_BYTES as u64);
        let file_bytes = self.bytes / self.runs.max(1);
        (part_bytes, file_bytes / part_bytes, file_bytes % part_bytes)
    }

    /// Returns the number of put requests that write the runs, which is also their number of objects.
    pub fn puts(&self, part_bytes: u64) -> u64 {
        self.runs * (self.objects_per_file(part_bytes).1 + 1)
    }

    /// Returns the number of get requests that read the runs in `ranges` key ranges, if each reader has
    /// `read_bytes` of memory for `fan_in` runs.
    pub fn gets(&self, part_bytes: u64, read_bytes: usize, fan_in: u64, ranges: u64) -> u64 {
        let options = ReadOptions::for_budget(read_bytes, fan_in as usize, self.shape);
        let request = options.map_or(ReadOptions::MIN_REQUEST_BYTES, |options| options.request_bytes);
        let request = request.max(1).next_multiple_of(BLOCK_RAW_BYTES) as u64;
        let (part_bytes, parts, rest) = self.objects_per_file(part_bytes);
        // Add one request for the footer.
        let gets_per_file = parts * part_bytes.div_ceil(request) + rest.div_ceil(request) + 1;
        // At each boundary between key ranges, one footer and one object of each run are requested a second
        // time.
        self.runs * gets_per_file + 2 * self.overlap * (ranges - 1)
    }
}

/// The size of the subtasks that merge or read runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubtaskSize {
    /// The size that balances the load best.
    pub preferred_bytes: u64,
    /// The size to which a subtask may grow in order to save requests.
    pub max_bytes: u64,
}

impl SubtaskSize {
    /// Returns the size of a subtask that reads `fan_in` runs concurrently.
    pub fn for_fan_in(&self, fan_in: u64) -> u64 {
        (fan_in * SLICE_BYTES)
            .min(self.max_bytes)
            .max(self.preferred_bytes)
            .max(1)
    }
}

/// The resources of the subtasks that merge runs, and of those that read the final runs.
#[derive(Debug, Clone, Copy)]
pub struct MergeResources {
    /// The memory of a merge subtask, for reading and writing together.
    pub merger_bytes: usize,
    /// The memory for reading one key range of the final runs.
    pub reader_bytes: usize,
    /// The maximum number of runs that one subtask reads concurrently, whatever its memory. At least 2.
    pub max_fan_in: u64,
    pub size: SubtaskSize,
}

/// The merge passes before the final read, and the predicted cost of both.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MergeSchedule {
    pub passes: u32,
    /// The number of overlapping runs that a subtask of the first pass merges.
    pub fan_in: u64,
    /// The highest fan-in of the first pass that fits in memory.
    pub max_fan_in: u64,
    /// The number of merge subtasks in all passes.
    pub merges: u64,
    /// The number of key ranges of the final read.
    pub ranges: u64,
    pub gets: u64,
    pub puts: u64,
}

impl MergeResources {
    /// Returns the cheapest schedule that fits in memory.
    pub fn schedule(&self, storage: &ObjectStorage, input: RunLayout) -> MergeSchedule {
        let request_bytes = match storage.is_scratch() {
            true => SCRATCH_REQUEST_COST_BYTES,
            false => REQUEST_COST_BYTES,
        };
        let cost = |schedule: &MergeSchedule| {
            let moved = u128::from(input.bytes) * u128::from(2 * schedule.passes + 1);
            moved + u128::from(schedule.gets + schedule.puts) * u128::from(request_bytes)
        };
        // Even the smallest fan-in halves the overlap, so this many passes always leave one sequence.
        let max_passes = input.overlap.max(1).next_power_of_two().ilog2();
        let schedules = (0..=max_passes).filter_map(|passes| self.with_passes(storage, input, passes));
        schedules.min_by_key(cost).unwrap_or_default()
    }

    /// Returns the schedule with the given number of passes, or `None` if that many leave more runs than can
    /// be read together. The passes and the final read have about the same fan-in, which minimizes requests.
    fn with_passes(
        &self,
        storage: &ObjectStorage,
        mut layout: RunLayout,
        passes: u32,
    ) -> Option<MergeSchedule> {
        let memory = MergeMemory::new(self.merger_bytes, storage, layout.shape);
        let part_bytes = memory.writer.part_bytes as u64;
        let fan_in_within =
            |layout: &RunLayout, bytes| (layout.shape.fan_in(bytes) as u64).min(self.max_fan_in);
        let mut schedule = MergeSchedule {
            passes,
            ..MergeSchedule::default()
        };
        for passes_left in (1..=passes).rev() {
            let balanced_fan_in = (layout.overlap as f64).powf(1.0 / f64::from(passes_left + 1));
            // What the final read cannot take must be merged by the passes.
            let last = fan_in_within(&layout, self.reader_bytes) as f64;
            let needed = (layout.overlap as f64 / last).powf(1.0 / f64::from(passes_left));
            let possible = fan_in_within(&layout, memory.read_bytes);
            let fan_in = (balanced_fan_in.max(needed).ceil() as u64).min(possible).max(2);
            let groups = layout.overlap.div_ceil(fan_in);
            let ranges = (layout.bytes / groups)
                .div_ceil(self.size.for_fan_in(fan_in))
                .max(1);
            if passes_left == passes {
                (schedule.fan_in, schedule.max_fan_in) = (fan_in, possible.max(2));
            }
            schedule.merges += groups * ranges;
            schedule.gets += layout.gets(part_bytes, memory.read_bytes, fan_in, ranges);
            layout = layout.merged(groups, ranges);
            schedule.puts += layout.puts(part_bytes);
        }
        schedule.ranges = layout.bytes.div_ceil(self.size.for_fan_in(layout.overlap)).max(1);
        schedule.gets += layout.gets(part_bytes, self.reader_bytes, layout.overlap, schedule.ranges);
        (layout.overlap <= fan_in_within(&layout, self.reader_bytes)).then_some(schedule)
    }
}
