//! Sorting without runs, where all entries fit in memory: they are split by ranges of keys as they come, into [`Parcel`]s, and
//! whoever has all parcels of a range sorts them where they lie.
//!
//! ```text
//! parcel := (key's length (u32, little-endian), value's length (the same), key, value)*
//! ```

use bytes::Bytes;

use crate::buffer::{RECORD_HEADER, SLOT_BYTES, SortBuffer, put_record, records};
use crate::duplicates::{DuplicateFilter, DuplicatePolicy, Duplicates};
use crate::run::separator;
use crate::sorter::SortedEntries;

/// Entries in any order.
#[derive(Debug, Default)]
pub struct Parcel {
    bytes: Vec<u8>,
    entries: usize,
}

impl Parcel {
    /// What an entry takes beside key and value while it is sorted.
    pub const ENTRY_BYTES: usize = RECORD_HEADER + SLOT_BYTES;

    pub fn with_capacity(capacity_bytes: usize) -> Parcel {
        Parcel {
            bytes: Vec::with_capacity(capacity_bytes),
            entries: 0,
        }
    }

    /// `None`: these are not the bytes of one.
    pub fn from_bytes(bytes: Vec<u8>) -> Option<Parcel> {
        let (mut entries, mut end) = (0, 0);
        for (offset, key, value) in records(&bytes) {
            (entries, end) = (entries + 1, offset + RECORD_HEADER + key.len() + value.len());
        }
        (end == bytes.len() && u32::try_from(end).is_ok()).then_some(Parcel { bytes, entries })
    }

    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Would it have no more than so many bytes with that entry?
    #[inline]
    pub fn has_room(&self, key: &[u8], value: &[u8], limit_bytes: usize) -> bool {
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

    /// For keeping it: gives back the room that it does not need, unless that is little. Returns what it takes while it is sorted.
    pub fn settle(&mut self) -> usize {
        self.bytes.shrink_to(self.bytes.len() + self.bytes.len() / 16);
        self.bytes.capacity() + self.entries * SLOT_BYTES
    }
}

/// With what was left out. Takes no more memory than [`Parcel::settle`] has said.
pub fn sort_parcels(parcels: Vec<Parcel>, policy: DuplicatePolicy) -> (SortedEntries, Duplicates) {
    let entries = parcels.iter().map(Parcel::entries).sum();
    let mut buffer = SortBuffer::of_chunks(parcels.into_iter().map(Parcel::into_bytes).collect(), entries);
    buffer.sort();
    let mut filter = DuplicateFilter::new(policy);
    (SortedEntries::new(buffer, &mut filter), filter.found)
}

/// Where all but the first of at most so many ranges begin that have about equal parts of the sample, which is in order. Ascending.
pub fn split_points(sample: &[&[u8]], ranges: usize) -> Vec<Bytes> {
    let keys = (1..ranges).filter_map(|nth| sample.get(nth * sample.len() / ranges));
    // Equal keys stay together.
    let firsts = keys.map(|key| sample.partition_point(|other| other < key));
    let mut points: Vec<Bytes> = firsts
        .filter(|at| *at > 0)
        .map(|at| separator(sample[at - 1], sample[at]))
        .collect();
    points.dedup();
    points
}
