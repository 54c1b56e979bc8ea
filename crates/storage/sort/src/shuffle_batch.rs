//! An in-memory shuffle sort that writes no runs. Entries are partitioned by key range into [`ShuffleBatch`]s
//! as they arrive. The worker that receives all batches of a range sorts them in place.
//!
//! ```text
//! batch := (key length (u32, little-endian), value length (u32, little-endian), key, value)*
//! ```

use bytes::Bytes;

use crate::buffer::{RECORD_HEADER, SLOT_BYTES, SortBuffer, put_record, records};
use crate::duplicates::{DuplicateFilter, DuplicatePolicy, Duplicates};
use crate::run::separator;
use crate::sorter::SortedEntries;

/// A shuffle batch: serialized entries in no particular order.
#[derive(Debug, Default)]
pub struct ShuffleBatch {
    bytes: Vec<u8>,
    entries: usize,
}

impl ShuffleBatch {
    /// The memory overhead per entry during sorting, in addition to its key and value.
    pub const ENTRY_BYTES: usize = RECORD_HEADER + SLOT_BYTES;

    pub fn with_capacity(capacity_bytes: usize) -> ShuffleBatch {
        ShuffleBatch {
            bytes: Vec::with_capacity(capacity_bytes),
            entries: 0,
        }
    }

    /// Parses a serialized batch. Returns `None` if the bytes are malformed.
    pub fn from_bytes(bytes: Vec<u8>) -> Option<ShuffleBatch> {
        let (mut entries, mut end) = (0, 0);
        for (offset, key, value) in records(&bytes) {
            (entries, end) = (entries + 1, offset + RECORD_HEADER + key.len() + value.len());
        }
        (end == bytes.len() && u32::try_from(end).is_ok()).then_some(ShuffleBatch { bytes, entries })
    }

    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Returns whether the batch would stay within `limit_bytes` after adding this entry.
    #[inline]
    pub fn has_capacity_for(&self, key: &[u8], value: &[u8], limit_bytes: usize) -> bool {
        self.bytes.len() + RECORD_HEADER + key.len() + value.len() <= limit_bytes
    }

    #[inline]
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        put_record(&mut self.bytes, key, value);
        self.entries += 1;
    }

    pub fn entries(&self) -> usize {
        self.entries
    }

    /// Prepares the batch for being retained by freeing spare capacity beyond 1/16 of its length. Returns the
    /// memory that the batch needs during sorting.
    pub fn shrink(&mut self) -> usize {
        self.bytes.shrink_to(self.bytes.len() + self.bytes.len() / 16);
        self.bytes.capacity() + self.entries * SLOT_BYTES
    }
}

/// Sorts the entries of all batches, and returns them with the duplicates that were removed. Uses no more
/// memory than [`ShuffleBatch::shrink`] reported.
pub fn sort_shuffle_batches(
    batches: Vec<ShuffleBatch>,
    policy: DuplicatePolicy,
) -> (SortedEntries, Duplicates) {
    let entries = batches.iter().map(ShuffleBatch::entries).sum();
    let mut buffer = SortBuffer::from_chunks(
        batches.into_iter().map(ShuffleBatch::into_bytes).collect(),
        entries,
    );
    buffer.sort();
    let mut filter = DuplicateFilter::new(policy);
    (SortedEntries::new(buffer, &mut filter), filter.found)
}

/// Returns ascending split keys that divide a sorted sample into at most `ranges` ranges of about equal size.
pub fn split_points(sample: &[&[u8]], ranges: usize) -> Vec<Bytes> {
    let keys = (1..ranges).filter_map(|nth| sample.get(nth * sample.len() / ranges));
    // Move each split point to the first occurrence of its key in the sample, so that equal keys stay in one
    // range.
    let firsts = keys.map(|key| sample.partition_point(|other| other < key));
    let mut points: Vec<Bytes> = firsts
        .filter(|at| *at > 0)
        .map(|at| separator(sample[at - 1], sample[at]))
        .collect();
    points.dedup();
    points
}
