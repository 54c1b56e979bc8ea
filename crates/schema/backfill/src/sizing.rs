//! Computes the memory budgets and batch sizes of a build. These are pure functions, so that estimates can
//! use them before the build starts.

use ilmenite_sort::{MergeResources, SubtaskSize};

/// The part of a subtask's memory budget that is reserved for scan and ingest batches, in bytes.
pub(crate) const SCAN_BYTES: u64 = 2 << 20;

/// Returns how many indexes one scan can sort within a subtask's memory budget (`slot_bytes`), and the budget
/// of each sorter in bytes. Every sorter gets at least `min_bytes`.
pub fn sorters_per_scan(slot_bytes: u64, indexes: usize, min_bytes: u64) -> (usize, u64) {
    let bytes = slot_bytes.saturating_sub(SCAN_BYTES);
    let indexes_per_scan = (bytes / min_bytes.max(1)).clamp(1, indexes.max(1) as u64);
    (
        indexes_per_scan as usize,
        (bytes / indexes_per_scan).max(min_bytes),
    )
}

/// The size of one batch written to the store, in bytes.
pub(crate) const BATCH_BYTES: usize = 256 << 10;
/// The number of batches in flight during an ingest: the batch that the merge is filling and the batches that
/// the store is processing.
const BATCHES_IN_FLIGHT: u64 = 4;

/// Returns the part of a subtask's memory budget that write&ingest uses for reading sorted runs. Planning and
/// execution must use the same value.
pub fn merge_budget_bytes(slot_bytes: u64) -> usize {
    slot_bytes.saturating_sub(BATCHES_IN_FLIGHT * BATCH_BYTES as u64) as usize
}

/// The bounds on the size of a subtask, in bytes. The upper bound is exceeded only to stay within
/// `MAX_SUBTASKS`.
const MIN_SCAN_BYTES: u64 = 16 << 20;
const MAX_SUBTASK_BYTES: u64 = 1 << 30;
/// The minimum size of an ingest, in bytes. Each ingest briefly stalls writers, so a few large ingests are
/// better than many small ones.
const MIN_INGEST_BYTES: u64 = 64 << 20;
/// The number of subtasks in a step or merge pass beyond which subtasks grow instead. Checkpoints limit the
/// work that the interruption of a large subtask loses.
const MAX_SUBTASKS: u64 = 16_384;
/// The number of subtasks per slot. A step ends with its slowest slot, so about half a subtask's time is lost
/// on each. More subtasks reduce that loss, once they are large enough (`BALANCED_BYTES`) that their own
/// overhead does not matter.
const SUBTASKS_PER_SLOT: u64 = 4;
const BALANCED_SUBTASKS_PER_SLOT: u64 = 10;
const BALANCED_BYTES: u64 = 128 << 20;
/// For any number of slots, `n * n` times this size is split into at least `n` subtasks, so that workers
/// that join later find work.
const ELASTIC_BYTES: u64 = 4 << 20;

/// The maximum number of overlapping runs that one subtask reads, however much memory it has. This bounds the
/// outputs and manifests that the subtask loads.
const MAX_FAN_IN: u64 = 1024;

/// Returns the size of a subtask that scans a part of `total_bytes`, if `slots` subtasks can run
/// concurrently now.
pub fn scan_bytes(total_bytes: u64, slots: u32) -> u64 {
    let per_slot = total_bytes / u64::from(slots.max(1));
    let balanced = (per_slot / BALANCED_SUBTASKS_PER_SLOT).max(BALANCED_BYTES);
    let elastic = (u128::from(total_bytes) * u128::from(ELASTIC_BYTES)).isqrt() as u64;
    let bytes = (per_slot / SUBTASKS_PER_SLOT).min(balanced).min(elastic);
    bytes
        .clamp(MIN_SCAN_BYTES, MAX_SUBTASK_BYTES)
        .max(min_subtask_bytes(total_bytes, slots))
}

/// Returns the subtask size below which a step over `total_bytes` would have too many subtasks.
pub(crate) fn min_subtask_bytes(total_bytes: u64, slots: u32) -> u64 {
    total_bytes / MAX_SUBTASKS.max(BALANCED_SUBTASKS_PER_SLOT * u64::from(slots))
}

/// Returns the memory and size of the subtasks that merge and ingest an index of `total_bytes`. `is_shared`
/// specifies whether the runs are in object storage, so that further nodes can join.
pub fn merge_resources(total_bytes: u64, slots: u32, slot_bytes: u64, is_shared: bool) -> MergeResources {
    let part_bytes = |parts: u64| total_bytes.div_ceil(parts.max(1)).min(MAX_SUBTASK_BYTES);
    let (preferred_bytes, max_bytes) = match is_shared {
        // Each range costs two requests for every run, so a few slots get few ranges each.
        true => {
            let per_slot = (u64::from(slots) / SUBTASKS_PER_SLOT).clamp(1, SUBTASKS_PER_SLOT);
            let parts = (per_slot * u64::from(slots)).max(SUBTASKS_PER_SLOT);
            (scan_bytes(total_bytes, slots), part_bytes(parts))
        }
        false => (
            part_bytes(slots.into()).max(min_subtask_bytes(total_bytes, slots)),
            0,
        ),
    };
    MergeResources {
        merger_bytes: slot_bytes as usize,
        reader_bytes: merge_budget_bytes(slot_bytes),
        max_fan_in: MAX_FAN_IN,
        size: SubtaskSize {
            preferred_bytes: preferred_bytes.max(MIN_INGEST_BYTES),
            max_bytes,
        },
    }
}

/// The target total size of the outgoing batches that one read-index subtask fills during a shuffle, and the
/// minimum and maximum size of one batch, in bytes.
const SHUFFLE_BUFFER_BYTES: usize = 8 << 20;
const SHUFFLE_BATCH_BYTES: (usize, usize) = (32 << 10, 512 << 10);
/// Spare capacity in each shuffle batch, so that appending its routing metadata and the transport's overhead
/// does not reallocate the buffer.
pub(crate) const SHUFFLE_BATCH_SPARE_BYTES: usize = 256;
pub(crate) const SHUFFLE_BATCHES_IN_FLIGHT: usize = 2;

pub(crate) fn shuffle_batch_bytes(ranges: usize) -> usize {
    (SHUFFLE_BUFFER_BYTES / ranges.max(1)).clamp(SHUFFLE_BATCH_BYTES.0, SHUFFLE_BATCH_BYTES.1)
}

/// Returns the memory, in bytes, that one read-index subtask reserves in a shuffle with `ranges` key ranges.
pub fn shuffle_reader_bytes(ranges: usize) -> u64 {
    SCAN_BYTES + outbox_bytes(ranges)
}

/// Returns the memory, in bytes, that one read-index subtask needs for its outgoing batches in a shuffle with
/// `ranges` key ranges.
pub(crate) fn outbox_bytes(ranges: usize) -> u64 {
    ((ranges + SHUFFLE_BATCHES_IN_FLIGHT) * (shuffle_batch_bytes(ranges) + SHUFFLE_BATCH_SPARE_BYTES)) as u64
}

#[cfg(test)]
#[test]
fn subtasks_are_numerous_enough_for_late_workers_and_few_enough_for_the_store() {
    let subtasks = |total: u64, slots| total.div_ceil(scan_bytes(total, slots));
    assert_eq!(subtasks(10 << 20, 64), 1);
    assert_eq!(subtasks(128 << 20, 2), 8);
    // A scope without a live worker is planned for one slot.
    assert_eq!(subtasks(1 << 30, 1), 16);
    assert_eq!(subtasks(16 << 30, 1), 64);
    assert_eq!(subtasks(1 << 40, 2), 1024);
    for total in [2 << 40, 200 << 40] {
        assert!((16_000..=16_400).contains(&subtasks(total, 1600)), "{total}");
    }
    assert_eq!(subtasks(200 << 40, 1), MAX_SUBTASKS);
}
