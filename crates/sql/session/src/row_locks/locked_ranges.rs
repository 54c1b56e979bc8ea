//! The key ranges that one transaction has locked, merged where they touch, in bounded memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_error::KeyLocation;
use ilmenite_store::{KeyRange, LockKind};

use super::listing::Extent;
use super::locked_keys::{EXACT_BYTES_MAX, NEARLY_FULL_BYTES};

/// The number of latest ranges that a new range can extend immediately. A join alternates between its scans.
const RECENT_RANGES: usize = 4;

/// An index, and whether the locks are shared. Only the ranges of one group are merged.
type RangeGroup = (Option<KeyLocation>, bool);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct LockedRange {
    group: RangeGroup,
    start: Vec<u8>,
    end: Vec<u8>,
}

impl LockedRange {
    fn touches(&self, group: RangeGroup, start: &[u8], end: &[u8]) -> bool {
        self.group == group && start <= &self.end[..] && &self.start[..] <= end
    }

    fn widen(&mut self, start: &[u8], end: &[u8]) {
        if start < &self.start[..] {
            start.clone_into(&mut self.start);
        }
        if end > &self.end[..] {
            end.clone_into(&mut self.end);
        }
    }

    fn bytes(&self) -> usize {
        self.start.capacity() + self.end.capacity()
    }

    fn entry(&self, is_summary: bool) -> (&[u8], Extent, LockKind) {
        let ((_, is_shared), end) = (self.group, Bytes::copy_from_slice(&self.end));
        let extent = match end.strip_suffix(&[0]) == Some(&self.start[..]) {
            true => Extent::MissingKey,
            false => Extent::Range { end, is_summary },
        };
        (
            &self.start,
            extent,
            if is_shared {
                LockKind::Shared
            } else {
                LockKind::Exclusive
            },
        )
    }
}

#[derive(Clone, Default)]
pub(super) struct LockedRanges {
    exact: Vec<LockedRange>,
    exact_bytes: usize,
    is_full: bool,
    /// The outer bounds of the ranges that were locked while `exact` was full.
    summaries: BTreeMap<RangeGroup, LockedRange>,
}

impl LockedRanges {
    pub(super) fn clear(&mut self) {
        if !self.exact.is_empty() {
            *self = LockedRanges::default();
        }
    }

    pub(super) fn add(&mut self, KeyRange { start, end }: &KeyRange, kind: LockKind) {
        let group = (KeyLocation::of(start), kind.is_shared());
        let copy = || LockedRange {
            group,
            start: start.to_vec(),
            end: end.to_vec(),
        };
        let mut recent = self.exact.iter_mut().rev().take(RECENT_RANGES);
        if let Some(range) = recent.find(|range| range.touches(group, start, end)) {
            let before = range.bytes();
            range.widen(start, end);
            self.exact_bytes += range.bytes() - before;
        } else if self.is_full {
            self.summaries.entry(group).or_insert_with(copy).widen(start, end);
        } else {
            self.exact.push(copy());
            self.exact_bytes += start.len() + end.len();
            if self.exact_bytes >= EXACT_BYTES_MAX {
                self.merge();
            }
        }
    }

    fn merge(&mut self) {
        self.exact.sort_unstable();
        self.exact.dedup_by(|next, range| {
            let touches = range.touches(next.group, &next.start, &next.end);
            if touches {
                range.widen(&next.start, &next.end);
            }
            touches
        });
        self.exact_bytes = self.exact.iter().map(LockedRange::bytes).sum();
        self.is_full = self.exact_bytes > NEARLY_FULL_BYTES;
    }

    pub(super) fn list(&mut self) -> impl Iterator<Item = (&[u8], Extent, LockKind)> {
        self.merge();
        let summaries = self.summaries.values().map(|range| range.entry(true));
        self.exact.iter().map(|range| range.entry(false)).chain(summaries)
    }
}
