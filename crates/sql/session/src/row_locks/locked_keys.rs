//! The keys that one transaction has locked, in bounded memory.
//!
//! Every write passes through here and the list is rarely read. Grants and releases are therefore only
//! appended to a log, which is compacted when it is full or listed.

use std::collections::BTreeMap;

use ahash::{AHashMap, AHashSet};
use bytes::Bytes;
use ilmenite_error::KeyLocation;
use ilmenite_store::{KvBatch, LockKind};

use super::listing::Extent;
use super::record::{RETAINED_BYTES, kinds_conflict};

/// The maximum total size of the keys that are recorded individually, which is about 3,000 integer keys.
pub(super) const EXACT_BYTES_MAX: usize = 64 << 10;
/// The size above which a compacted list counts as full. The margin keeps compactions rare.
pub(super) const NEARLY_FULL_BYTES: usize = EXACT_BYTES_MAX / 4 * 3;

const KINDS: [LockKind; 3] = [LockKind::Shared, LockKind::Exclusive, LockKind::BlindWrite];

#[derive(Clone, Default)]
pub(super) struct LockedKeyLog {
    /// The value of a grant is its `LockKind`, and the value of a release is empty. The keys are copied,
    /// because they may be slices that keep a large buffer alive.
    log: KvBatch,
    has_releases: bool,
    is_full: bool,
    /// The keys that were locked while the log was full, for each index and `LockKind`.
    summaries: BTreeMap<(Option<KeyLocation>, u8), KeySummary>,
}

#[derive(Clone)]
struct KeySummary {
    kind: LockKind,
    least: Vec<u8>,
    greatest: Vec<u8>,
    count: u64,
}

impl KeySummary {
    fn spans(&self, key: &[u8]) -> bool {
        (&self.least[..]..=&self.greatest[..]).contains(&key)
    }
}

impl LockedKeyLog {
    pub(super) fn clear(&mut self) {
        if self.log.capacity_bytes() > RETAINED_BYTES || self.has_releases || !self.summaries.is_empty() {
            *self = LockedKeyLog::default();
        } else {
            self.log.clear();
        }
    }

    pub(super) fn add(&mut self, key: &[u8], kind: LockKind) {
        if self.is_full {
            return self.summarize(key, kind);
        }
        self.log.push(key, &[kind as u8]);
        if self.log.bytes() >= EXACT_BYTES_MAX {
            match self.has_releases {
                true => self.compact(),
                false => self.is_full = true,
            }
        }
    }

    pub(super) fn release(&mut self, key: &[u8]) {
        self.log.push(key, &[]);
        self.has_releases = true;
        if self.log.bytes() >= 2 * EXACT_BYTES_MAX {
            self.compact();
        }
    }

    fn summarize(&mut self, key: &[u8], kind: LockKind) {
        let summary = self.summaries.entry((KeyLocation::of(key), kind as u8));
        let summary = summary.or_insert_with(|| KeySummary {
            kind,
            least: key.to_vec(),
            greatest: key.to_vec(),
            count: 0,
        });
        summary.count += 1;
        if key > &summary.greatest[..] {
            key.clone_into(&mut summary.greatest);
        } else if key < &summary.least[..] {
            key.clone_into(&mut summary.least);
        }
    }

    /// Removes the released and the repeated locks.
    fn compact(&mut self) {
        let log = std::mem::take(&mut self.log);
        // Each key maps to the position of its first grant of each kind.
        let mut held: AHashMap<&[u8], [Option<usize>; KINDS.len()]> = AHashMap::with_capacity(log.len());
        for (position, (key, value)) in log.iter().enumerate() {
            if let [kind] = value {
                held.entry(key).or_default()[usize::from(*kind)].get_or_insert(position);
            } else if held.remove(key).is_none() {
                self.release_summarized(key);
            }
        }
        let mut positions: Vec<usize> = held.into_values().flatten().flatten().collect();
        positions.sort_unstable();
        for position in positions {
            self.log.push(log.key(position), log.value(position));
        }
        self.has_releases = false;
        self.is_full = self.log.bytes() > NEARLY_FULL_BYTES;
    }

    /// Removes a summary with its last key. If several summaries span the key, its own is unknown, so all
    /// stay.
    fn release_summarized(&mut self, key: &[u8]) {
        let location = KeyLocation::of(key);
        let of_index = self.summaries.range_mut((location, 0)..=(location, u8::MAX));
        let mut spanning = of_index.filter(|(_, summary)| summary.spans(key));
        if let (Some((&id, summary)), None) = (spanning.next(), spanning.next()) {
            summary.count -= 1;
            if summary.count == 0 {
                self.summaries.remove(&id);
            }
        }
    }

    fn grants(&self) -> impl Iterator<Item = (&[u8], LockKind)> {
        let kind_of = |value: &[u8]| KINDS.into_iter().find(|kind| value == [*kind as u8]);
        self.log
            .iter()
            .filter_map(move |(key, value)| Some((key, kind_of(value)?)))
    }

    pub(super) fn list(&mut self) -> impl Iterator<Item = (&[u8], Extent, LockKind)> {
        self.compact();
        let summaries = self.summaries.values().map(|summary| {
            let last = Bytes::copy_from_slice(&summary.greatest);
            (&summary.least[..], Extent::KeySummary { last }, summary.kind)
        });
        self.grants()
            .map(|(key, kind)| (key, Extent::Key, kind))
            .chain(summaries)
    }

    /// Returns whether a lock on one of `keys` may conflict with `kind`. Recent releases are ignored.
    pub(super) fn may_block(&self, keys: &AHashSet<Bytes>, kind: LockKind) -> bool {
        let mut summaries = self
            .summaries
            .values()
            .filter(|summary| kinds_conflict(summary.kind, kind));
        self.grants()
            .any(|(key, held)| kinds_conflict(held, kind) && keys.contains(key))
            || summaries.any(|summary| keys.iter().any(|key| summary.spans(key)))
    }
}
