//! Describes the keys of a table or index that is too large to store. The keys are consecutive 8-byte numbers
//! after a prefix, so sizes, regions and checksums can be computed for any key range.

use std::ops::Range;

use bytes::Bytes;
use ilmenite_store::{EntryDigest, KeyRange, Region};

#[derive(Debug, Clone)]
pub(crate) struct ModelledKeys {
    pub prefix: Vec<u8>,
    /// The number in the first key.
    pub first: u64,
    pub count: u64,
    /// The size of one key with its value.
    pub pair_bytes: u64,
}

impl ModelledKeys {
    /// Returns the key that has `rank` smaller keys.
    pub(crate) fn key(&self, rank: u64) -> Bytes {
        [&self.prefix[..], &(self.first + rank).to_be_bytes()]
            .concat()
            .into()
    }

    /// Returns the number of keys that are smaller than `bound`.
    fn rank(&self, bound: &[u8]) -> u64 {
        let Some(rest) = bound.strip_prefix(&self.prefix[..]) else {
            return if bound < &self.prefix[..] { 0 } else { self.count };
        };
        let mut number = [0; 8];
        let known = rest.len().min(8);
        number[..known].copy_from_slice(&rest[..known]);
        let number = u64::from_be_bytes(number).saturating_add(u64::from(rest.len() > 8));
        number.saturating_sub(self.first).min(self.count)
    }

    /// Returns the ranks of the keys in `range`.
    pub(crate) fn ranks(&self, range: &KeyRange) -> Range<u64> {
        let start = self.rank(&range.start);
        match range.end.is_empty() {
            true => start..self.count,
            false => start..self.rank(&range.end).max(start),
        }
    }

    /// Returns the first `limit` regions of `range`, or `None` if the range has none of these keys.
    pub(crate) fn regions(&self, range: &KeyRange, region_bytes: u64, limit: usize) -> Option<Vec<Region>> {
        let (ranks, each) = (self.ranks(range), region_bytes / self.pair_bytes);
        if ranks.is_empty() {
            return None;
        }
        let (first, last) = (ranks.start / each, (ranks.end - 1) / each);
        let mut start = range.start.clone();
        let region = |number: u64| {
            let end = match number == last {
                true => range.end.clone(),
                false => self.key((number + 1) * each),
            };
            let keys = each.min(self.count - number * each);
            Region {
                id: number + 1,
                range: KeyRange::new(std::mem::replace(&mut start, end.clone()), end),
                approximate_bytes: keys * self.pair_bytes,
                approximate_keys: keys,
                replicas: None,
            }
        };
        Some((first..=last).take(limit.max(1)).map(region).collect())
    }
}

/// Returns a digest of the index entries with these ranks. The digests of a plan's ranges add up to that of
/// the whole index only if the ranges have no gap and no overlap.
pub(crate) fn digest(ranks: &Range<u64>, entry_bytes: u64) -> EntryDigest {
    let entries = ranks.end - ranks.start;
    EntryDigest {
        entries,
        bytes: entries * entry_bytes,
        sum: u128::from(ranks.end).pow(2) - u128::from(ranks.start).pow(2),
    }
}
