//! Computes the memory budgets and batch sizes of a build. These are pure functions, so that estimates can
//! use them before the build starts.

pub use ilmenite_table::part_bytes;

/// The part of a subtask's memory budget that is reserved for scan and ingest batches, in bytes.
pub(crate) const SCAN_BYTES: u64 = 2 << 20;

/// Returns how many indexes one scan can sort within a subtask's memory budget (`slot_bytes`), and the budget
/// of each sorter in bytes. Every sorter gets at least `least_bytes`.
pub(crate) fn sorters(slot_bytes: u64, indexes: usize, least_bytes: u64) -> (usize, u64) {
    let bytes = slot_bytes.saturating_sub(SCAN_BYTES);
    let at_once = (bytes / least_bytes.max(1)).clamp(1, indexes.max(1) as u64);
    (at_once as usize, (bytes / at_once).max(least_bytes))
}

/// The size of one batch written to the store, in bytes.
pub(crate) const BATCH_BYTES: usize = 256 << 10;
/// The number of batches in flight during an ingest: the batch that the merge is filling and the batches that
/// the store is processing.
const BATCHES: u64 = 4;

/// Returns the part of a subtask's memory budget that write&ingest uses for reading sorted runs. Planning and
/// execution must use the same value.
pub fn merge_budget_bytes(slot_bytes: u64) -> usize {
    slot_bytes.saturating_sub(BATCHES * BATCH_BYTES as u64) as usize
}

/// The minimum size of an ingest, in bytes. Each ingest briefly stalls writers, so a few large ingests are
/// better than many small ones.
pub const MIN_INGEST_BYTES: u64 = 64 << 20;
const MAX_INGEST_BYTES: u64 = 1 << 30;

/// Returns the target size of one ingest subtask for an index of `total_bytes`. The target is at least
/// `least_bytes`, so a subtask is smaller only if there is no more data.
pub fn ingest_target_bytes(total_bytes: u64, slots: u32, least_bytes: u64) -> u64 {
    total_bytes
        .div_ceil(u64::from(slots.max(1)))
        .max(least_bytes)
        .min(MAX_INGEST_BYTES)
}

/// The target total size of the outgoing batches that one read-index subtask fills during a shuffle, and the
/// minimum and maximum size of one batch, in bytes.
const PARCELS_BYTES: usize = 8 << 20;
const PARCEL_BYTES: (usize, usize) = (32 << 10, 512 << 10);
/// Spare capacity in each shuffle batch, so that appending its routing metadata and the transport's overhead
/// does not reallocate the buffer.
pub(crate) const PARCEL_SPARE_BYTES: usize = 256;
pub(crate) const PARCELS_IN_FLIGHT: usize = 2;

pub(crate) fn parcel_bytes(ranges: usize) -> usize {
    (PARCELS_BYTES / ranges.max(1)).clamp(PARCEL_BYTES.0, PARCEL_BYTES.1)
}

/// Returns the memory, in bytes, that one read-index subtask needs for its outgoing batches in a shuffle with
/// `ranges` key ranges.
pub(crate) fn outbox_bytes(ranges: usize) -> u64 {
    ((ranges + PARCELS_IN_FLIGHT) * (parcel_bytes(ranges) + PARCEL_SPARE_BYTES)) as u64
}
