//! Splits key ranges into regions of similar size, using SST metadata.

use std::ops::Bound;

use bytes::Bytes;
use fjall::{Snapshot, UserKey, UserValue};

use crate::format;
use crate::keyspaces::{ALL_ENTRIES, DataSize, Keyspaces};
use crate::segment::{Segment, segments};
use ilmenite_fjall_internals::hidden_api;
use ilmenite_store::{Error, KeyRange, Region, Result};

/// The target maximum size of a region, in bytes on disk and in entries.
const REGION_BYTES: u64 = 64 << 20;
const REGION_ENTRIES: u64 = 256 << 10;

/// Implements `Store::regions`. Each non-empty keyspace in the range yields at least one region.
///
/// A large keyspace is split into parts of about equal size, assuming that the entries of each SST are
/// distributed uniformly between its first and last key. Each split point is moved to an existing key. Only
/// the few blocks that these seeks touch are read.
pub(crate) fn regions(keyspaces: &Keyspaces, range: &KeyRange) -> Result<Vec<Region>> {
    pieces(keyspaces, range, REGION_BYTES, REGION_ENTRIES)
}

/// Works like `regions`, with the given approximate limits on the bytes and entries of each region.
pub(crate) fn pieces(
    keyspaces: &Keyspaces,
    range: &KeyRange,
    max_bytes: u64,
    max_entries: u64,
) -> Result<Vec<Region>> {
    let snapshot = keyspaces.db.snapshot();
    let mut out: Vec<Region> = Vec::new();
    for segment in segments(keyspaces, &snapshot, range) {
        let Some((size, cuts)) = split(&snapshot, &segment, max_bytes, max_entries)? else {
            continue;
        };
        let parts = cuts.len() as u64 + 1;
        let starts = std::iter::once(Bytes::from(segment.first_key())).chain(cuts);
        for start in starts {
            // The keys between two keyspaces belong to the preceding region. The first region begins at the
            // start of the range.
            let start = if out.is_empty() {
                range.start.clone()
            } else {
                start.max(range.start.clone())
            };
            if let Some(last) = out.last_mut() {
                last.range.end = start.clone();
            }
            out.push(Region {
                id: 0,
                range: KeyRange::new(start, range.end.clone()),
                approximate_bytes: size.bytes / parts,
                approximate_keys: size.entries / parts,
                replicas: None,
            });
        }
    }
    if out.is_empty() {
        out.push(Region {
            id: 0,
            range: range.clone(),
            approximate_bytes: 0,
            approximate_keys: 0,
            replicas: None,
        });
    }
    debug_assert!(
        out.is_sorted_by(|a, b| a.range.start < b.range.start),
        "regions follow each other"
    );
    for region in &mut out {
        region.id = region_id(&region.range.start);
    }
    Ok(out)
}

/// Returns the estimated size of the segment and the keys at which its second and later regions begin, or
/// `None` if it is empty.
fn split(
    snapshot: &Snapshot,
    segment: &Segment,
    max_bytes: u64,
    max_entries: u64,
) -> Result<Option<(DataSize, Vec<Bytes>)>> {
    let estimate = || {
        let Some(extent) = SegmentEstimate::of(snapshot, segment)? else {
            return Ok(None);
        };
        let size = DataSize {
            entries: extent.entries as u64,
            bytes: extent.bytes as u64,
        };
        Ok(Some((
            size,
            extent.cuts(snapshot, segment, max_bytes, max_entries)?,
        )))
    };
    match estimate() {
        // Statements that avoid a corrupt block or repair its table need estimates too.
        Err(Error::Damaged { .. }) => Ok(Some((segment.keyspace.known_size(), Vec::new()))),
        other => other,
    }
}

/// Returns the FNV-1a hash of a region's start key. The id is stable, so that a region can be recognized
/// across log messages.
fn region_id(start: &[u8]) -> u64 {
    start.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &b| {
        (hash ^ u64::from(b)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// The estimated size and key distribution of the part of a key range that is in one keyspace, derived from
/// SST metadata.
struct SegmentEstimate {
    /// The common prefix of all entries. A key's position is the 16 bytes after this prefix, read as an
    /// integer.
    common: Vec<u8>,
    /// The first key, last key and entry count of each SST, clipped to the range being estimated. Keys are
    /// represented as 128-bit integers (see `common`).
    pieces: Vec<(u128, u128, f64)>,
    entries: f64,
    bytes: f64,
}

fn position(common: usize, key: &[u8]) -> u128 {
    let rest = key.get(common..).unwrap_or_default();
    let mut bytes = [0; 16];
    let n = rest.len().min(16);
    bytes[..n].copy_from_slice(&rest[..n]);
    u128::from_be_bytes(bytes)
}

impl SegmentEstimate {
    /// Estimates the size and key distribution of `segment`, which is the part of a key range in one
    /// keyspace. Returns `None` if it is empty.
    fn of(snapshot: &Snapshot, segment: &Segment) -> Result<Option<SegmentEstimate>> {
        let keyspace = &segment.keyspace;
        let key_of = |entry: fjall::Result<(UserKey, UserValue)>| match entry {
            Ok((key, _)) => Ok(key),
            Err(error) => Err(keyspace.read_error(error)),
        };
        let end = match &segment.end {
            Some(end) => Bound::Excluded(&end[..]),
            None => Bound::Unbounded,
        };
        let start = Bound::Included(&segment.start[..]);
        if segment.end.as_ref().is_some_and(|end| segment.start >= *end) {
            return Ok(None);
        }
        let mut entries = keyspace.range(snapshot, (start, end));
        let Some(first) = entries.next() else {
            return Ok(None);
        };
        let first = key_of(first)?;
        let last = match entries.next_back() {
            Some(last) => key_of(last)?,
            None => first.clone(),
        };
        drop(entries);
        let common = first.iter().zip(last.iter()).take_while(|(a, b)| a == b).count();
        let (low, high) = (position(common, &first), position(common, &last));
        let mut extent = SegmentEstimate {
            common: first[..common].to_vec(),
            pieces: Vec::new(),
            entries: 0.0,
            bytes: 0.0,
        };
        let (mut in_tables, mut table_bytes) = (0.0, 0);
        hidden_api::for_each_sst(&keyspace.inner, |sst| {
            // The SSTs of the shared keyspace say nothing about one partition.
            if keyspace.is_shared() {
                return;
            }
            let (min, max) = (sst.first_key, sst.last_key);
            in_tables += sst.entries as f64;
            table_bytes += sst.file_bytes;
            if max[..] < first[..] || min[..] > last[..] {
                return;
            }
            let from = if min[..] < first[..] {
                low
            } else {
                position(common, min)
            };
            let to = if max[..] > last[..] {
                high
            } else {
                position(common, max)
            };
            // An SST that extends beyond the range being estimated is counted in proportion to the part of
            // its keys that is inside the range.
            let share = share_within(min, max, &first, &last);
            let count = sst.entries as f64 * share;
            extent.pieces.push((from, to.max(from), count));
            extent.entries += count;
            extent.bytes += sst.file_bytes as f64 * share;
        });
        // The other entries are in memtables or in the shared keyspace. Assume that they are distributed
        // uniformly over the keyspace, and count the share that falls in the range being estimated.
        let size = keyspace.size(|| snapshot.clone())?;
        let in_memory = (size.entries as f64 - in_tables).max(0.0);
        if in_memory > 0.0 {
            let mut all = keyspace.range(snapshot, ALL_ENTRIES);
            let bounds = (all.next(), all.next_back());
            let share = match bounds {
                (Some(min), Some(max)) => {
                    let min = key_of(min)?;
                    let max = key_of(max)?;
                    share_within(&min, &max, &first, &last)
                }
                _ => 1.0,
            };
            extent.pieces.push((low, high, in_memory * share));
            extent.entries += in_memory * share;
            extent.bytes += size.bytes.saturating_sub(table_bytes) as f64 * share;
        }
        Ok(Some(extent))
    }

    /// Returns the user keys at which the second and later regions begin.
    fn cuts(
        &self,
        snapshot: &Snapshot,
        segment: &Segment,
        max_bytes: u64,
        max_entries: u64,
    ) -> Result<Vec<Bytes>> {
        let by_bytes = self.bytes / max_bytes as f64;
        let by_entries = self.entries / max_entries as f64;
        let parts = by_bytes.max(by_entries).ceil() as usize;
        let mut cuts: Vec<Bytes> = Vec::new();
        let mut key = Vec::new();
        for position in self.quantiles(parts) {
            let mut target = self.common.clone();
            target.extend_from_slice(&position.to_be_bytes());
            let onward = (Bound::Included(&target[..]), Bound::Unbounded);
            let Some(entry) = segment.keyspace.range(snapshot, onward).next() else {
                break;
            };
            let (entry, _) = entry.map_err(|e| segment.keyspace.read_error(e))?;
            let Some((stored, _)) = format::split(&entry) else {
                continue;
            };
            let beyond = segment.end.as_ref().is_some_and(|end| stored >= &end[..]);
            if beyond || stored <= &segment.start[..] {
                continue;
            }
            segment.decode_key(stored, &mut key)?;
            if cuts.last().is_none_or(|last| last[..] < key[..]) {
                cuts.push(Bytes::copy_from_slice(&key));
            }
        }
        Ok(cuts)
    }

    /// Returns the keys, represented as 128-bit integers, that split the entries into `parts` equal parts, in
    /// ascending order.
    fn quantiles(&self, parts: usize) -> Vec<u128> {
        if parts < 2 {
            return Vec::new();
        }
        // Use a sweep line over the keys: each SST adds its entry density at its first key and subtracts it
        // at its last key.
        let mut events: Vec<(u128, f64)> = Vec::with_capacity(self.pieces.len() * 2);
        for &(from, to, count) in &self.pieces {
            let to = to.max(from + 1);
            let density = count / (to - from) as f64;
            events.push((from, density));
            events.push((to, -density));
        }
        events.sort_by_key(|&(at, _)| at);
        let each = self.entries / parts as f64;
        let mut out = Vec::with_capacity(parts - 1);
        let (mut density, mut seen) = (0.0f64, 0.0f64);
        let mut at = events.first().map_or(0, |e| e.0);
        for (next, change) in events {
            let count = density * (next - at) as f64;
            while out.len() + 1 < parts && density > 0.0 && seen + count >= each * (out.len() + 1) as f64 {
                let missing = each * (out.len() + 1) as f64 - seen;
                out.push(at + ((missing / density).max(0.0) as u128).min(next - at));
            }
            seen += count;
            density = (density + change).max(0.0);
            at = next;
        }
        out
    }
}

/// Estimates the fraction of an SST with keys from `min` to `max` that is between `first` and `last`.
fn share_within(min: &[u8], max: &[u8], first: &[u8], last: &[u8]) -> f64 {
    let common = min.iter().zip(max.iter()).take_while(|(a, b)| a == b).count();
    let (from, to) = (position(common, min), position(common, max));
    if to <= from {
        return 1.0;
    }
    let clamp = |key: &[u8]| {
        if key <= min {
            from
        } else if key >= max {
            to
        } else {
            position(common, key)
        }
    };
    let width = clamp(last).saturating_sub(clamp(first)) as f64 / (to - from) as f64;
    width.clamp(0.0, 1.0)
}
