//! How a build is sized: pure functions, for whoever wants to know beforehand.

pub use ilmenite_table::part_bytes;

/// Of a slot's memory: batches of the scan, and of what is ingested.
pub(crate) const SCAN_BYTES: u64 = 2 << 20;

/// How many of the indexes are sorted in one scan with a slot's memory, and what each gets of it. No sorter takes less than
/// `least_bytes`.
pub(crate) fn sorters(slot_bytes: u64, indexes: usize, least_bytes: u64) -> (usize, u64) {
    let bytes = slot_bytes.saturating_sub(SCAN_BYTES);
    let at_once = (bytes / least_bytes.max(1)).clamp(1, indexes.max(1) as u64);
    (at_once as usize, (bytes / at_once).max(least_bytes))
}

/// A batch handed to the store at once.
pub(crate) const BATCH_BYTES: usize = 256 << 10;
/// Batches on their way: the merge's, and those the store has taken over.
const BATCHES: u64 = 4;

/// What of a slot's memory write&ingest has for reading runs: its plan has to reckon with the same.
pub fn merge_budget_bytes(slot_bytes: u64) -> usize {
    slot_bytes.saturating_sub(BATCHES * BATCH_BYTES as u64) as usize
}

/// Ingests are few and large: each stalls writers for a moment, and many small ones for long.
pub const MIN_INGEST_BYTES: u64 = 64 << 20;
const MAX_INGEST_BYTES: u64 = 1 << 30;

/// What one subtask ingests of an index of `total_bytes`; no less than `least_bytes`, unless there is no more.
pub fn ingest_target_bytes(total_bytes: u64, slots: u32, least_bytes: u64) -> u64 {
    total_bytes
        .div_ceil(u64::from(slots.max(1)))
        .max(least_bytes)
        .min(MAX_INGEST_BYTES)
}

/// Of all parcels that a reader of a shuffle fills, and the bounds of one.
const PARCELS_BYTES: usize = 8 << 20;
const PARCEL_BYTES: (usize, usize) = (32 << 10, 512 << 10);
/// For the label, and what a transport adds: so that a parcel is not moved for them.
pub(crate) const PARCEL_SPARE_BYTES: usize = 256;
pub(crate) const PARCELS_IN_FLIGHT: usize = 2;

pub(crate) fn parcel_bytes(ranges: usize) -> usize {
    (PARCELS_BYTES / ranges.max(1)).clamp(PARCEL_BYTES.0, PARCEL_BYTES.1)
}

/// What a reader's parcels take, for so many ranges.
pub(crate) fn outbox_bytes(ranges: usize) -> u64 {
    ((ranges + PARCELS_IN_FLIGHT) * (parcel_bytes(ranges) + PARCEL_SPARE_BYTES)) as u64
}
