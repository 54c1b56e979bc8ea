//! Tracks which parts of a key range are registered with a store, and how far each part is resolved.
//!
//! Every key of the range is in exactly one registration or one gap, except for keys that the feed excludes.
//! A registration that ends becomes a gap with the same resolved timestamp, and a new registration starts at
//! the least resolved timestamp of the gaps that it fills. So no commit is missed when regions split, merge
//! or move, and the least timestamp of all parts is resolved for the whole range.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_store::{KeyRange, Timestamp};
use tokio::time::Instant;

use super::rows::Prewrites;
use crate::region::Region;

pub(super) struct Registration {
    pub range: KeyRange,
    pub region: Arc<Region>,
    pub request_id: u64,
    pub resolved: Timestamp,
    /// The time at which `resolved` last advanced, or at which its locks were last examined.
    pub checked: Instant,
    /// Whether the store has finished its initial scan.
    pub is_initialized: bool,
    pub prewrites: Prewrites,
}

pub(super) struct Cover {
    /// The ends and resolved timestamps of the unregistered parts, by start key.
    gaps: BTreeMap<Bytes, (Bytes, Timestamp)>,
    /// The registrations by start key.
    registered: BTreeMap<Bytes, Registration>,
    /// The start key of each region's registration.
    starts: HashMap<u64, Bytes>,
}

fn ends_after(end: &[u8], key: &[u8]) -> bool {
    end.is_empty() || end > key
}

/// Returns the entries that start before the end of `range`, last first.
fn back_from_end<'m, V>(
    map: &'m BTreeMap<Bytes, V>,
    range: &KeyRange,
) -> impl Iterator<Item = (&'m Bytes, &'m V)> + use<'m, V> {
    let end = match range.end.is_empty() {
        true => Bound::Unbounded,
        false => Bound::Excluded(range.end.clone()),
    };
    map.range::<Bytes, _>((Bound::Unbounded, end)).rev()
}

impl Cover {
    pub(super) fn new(range: &KeyRange, after: Timestamp) -> Cover {
        Cover {
            gaps: BTreeMap::from([(range.start.clone(), (range.end.clone(), after))]),
            registered: BTreeMap::new(),
            starts: HashMap::new(),
        }
    }

    /// Returns the timestamp up to which the whole range is resolved.
    pub(super) fn resolved(&self) -> Timestamp {
        let gaps = self.gaps.values().map(|(_, resolved)| *resolved);
        let registered = self.registered.values().map(|of| of.resolved);
        gaps.chain(registered).min().unwrap_or_default()
    }

    /// Returns the start of the first gap that starts after `key`, or of the first gap if `key` is `None`.
    pub(super) fn gap_after(&self, key: Option<&Bytes>) -> Option<Bytes> {
        let start = key.map_or(Bound::Unbounded, Bound::Excluded);
        let mut gaps = self.gaps.range::<Bytes, _>((start, Bound::Unbounded));
        gaps.next().map(|(start, _)| start.clone())
    }

    /// Returns whether a part other than `range` remains, which can supply the resolved timestamp.
    pub(super) fn extends_beyond(&self, range: &KeyRange) -> bool {
        let is_outside = |(start, (end, _)): (&Bytes, &(Bytes, Timestamp))| {
            *start < range.start || (!range.end.is_empty() && ends_after(end, &range.end))
        };
        !self.registered.is_empty() || self.gaps.iter().any(is_outside)
    }

    /// Returns whether the region or a part of `range` is registered. Either that registration is about to
    /// end, or the caller's information about the region is outdated.
    pub(super) fn conflicts(&self, region_id: u64, range: &KeyRange) -> bool {
        let last = back_from_end(&self.registered, range).next();
        self.starts.contains_key(&region_id)
            || last.is_some_and(|(_, of)| ends_after(&of.range.end, &range.start))
    }

    /// Removes `range` from the gaps, and returns the least resolved timestamp of the gaps that it overlaps.
    pub(super) fn fill(&mut self, range: &KeyRange) -> Timestamp {
        let overlapping =
            back_from_end(&self.gaps, range).take_while(|(_, (end, _))| ends_after(end, &range.start));
        let overlapping: Vec<_> = overlapping
            .map(|(start, gap)| (start.clone(), gap.clone()))
            .collect();
        let mut least = Timestamp::MAX;
        for (start, (end, resolved)) in overlapping {
            self.gaps.remove(&start);
            least = least.min(resolved);
            if start < range.start {
                self.gaps.insert(start, (range.start.clone(), resolved));
            }
            if !range.end.is_empty() && ends_after(&end, &range.end) {
                self.gaps.insert(range.end.clone(), (end, resolved));
            }
        }
        least
    }

    /// Adds a registration for a range that was just filled.
    pub(super) fn register(&mut self, registration: Registration) {
        let start = registration.range.start.clone();
        self.starts.insert(registration.region.id, start.clone());
        self.registered.insert(start, registration);
    }

    /// Returns the region's registration, if it is with this store.
    pub(super) fn registration(&mut self, store_id: u64, region_id: u64) -> Option<&mut Registration> {
        let found = self.registered.get_mut(self.starts.get(&region_id)?)?;
        (found.region.leader.store_id == store_id).then_some(found)
    }

    pub(super) fn registrations(&mut self) -> impl Iterator<Item = &mut Registration> {
        self.registered.values_mut()
    }

    /// Turns the region's registration into a gap.
    pub(super) fn end(&mut self, region_id: u64) -> Option<Registration> {
        let ended = self.registered.remove(&self.starts.remove(&region_id)?)?;
        let gap = (ended.range.end.clone(), ended.resolved);
        self.gaps.insert(ended.range.start.clone(), gap);
        Some(ended)
    }
}
