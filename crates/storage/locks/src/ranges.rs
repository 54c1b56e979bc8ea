//! Range locks. They are grouped by table or index, so that a writer checks only those of its own index.

use std::ops::Range;
use std::time::{Duration, Instant};

use ahash::{AHashMap, AHashSet};
use bytes::Bytes;
use ilmenite_store::{KeyRange, LockKind, RangeLockRequest, Result, Timestamp};
use rangemap::RangeSet;

use crate::state::{LOCK_OVERHEAD_BYTES, Owner, State};

/// The end of a range that has no upper bound. No key starts with these bytes.
const UNBOUNDED: Bytes = Bytes::from_static(&[0xff; 64]);

/// The time for which an index is remembered after a deadlock between inserts into a locked gap.
const GAP_DEADLOCK_MEMORY: Duration = Duration::from_secs(600);

/// The ranges that one transaction has locked in one mode in one index. Adjacent ranges are merged, so a scan
/// takes constant memory.
pub(crate) struct HeldRanges {
    pub txn: Timestamp,
    is_shared: bool,
    set: RangeSet<Bytes>,
}

impl HeldRanges {
    pub(crate) fn excludes(&self, kind: LockKind) -> bool {
        !(self.is_shared && kind.is_shared())
    }
}

pub(crate) struct RangeLocks {
    prefix_len: fn(&[u8]) -> Option<usize>,
    by_partition: AHashMap<Bytes, Vec<HeldRanges>>,
    /// The time of the last such deadlock, by index.
    gap_deadlocks: AHashMap<Vec<u8>, Instant>,
}

/// A part of a requested range that another transaction has locked or waits for. It is a conflict only if it
/// contains a key that exists, which the lock table does not know.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Overlap {
    pub txn: Timestamp,
    pub range: KeyRange,
    pub is_exclusive: bool,
}

/// The reasons why a range was not locked.
#[derive(Debug, Default)]
pub struct RangeConflicts {
    /// The first key in scan order that another transaction has locked exclusively, or else a blocked key of
    /// `RangeLockRequest::next_keys`.
    pub key: Option<Bytes>,
    pub overlaps: Vec<Overlap>,
}

fn bounded(range: &KeyRange) -> Range<Bytes> {
    range.start.clone()..if range.end.is_empty() {
        UNBOUNDED
    } else {
        range.end.clone()
    }
}

impl RangeLocks {
    pub(crate) fn new(prefix_len: fn(&[u8]) -> Option<usize>) -> Self {
        RangeLocks {
            prefix_len,
            by_partition: AHashMap::new(),
            gap_deadlocks: AHashMap::new(),
        }
    }

    fn partition_of<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        (self.prefix_len)(key)
            .and_then(|len| key.get(..len))
            .unwrap_or_default()
    }

    fn in_partition_of(&self, key: &[u8]) -> &[HeldRanges] {
        if self.by_partition.is_empty() {
            return &[];
        }
        self.by_partition
            .get(self.partition_of(key))
            .map_or(&[], Vec::as_slice)
    }

    pub(crate) fn covering<'r>(&'r self, key: &'r Bytes) -> impl Iterator<Item = &'r HeldRanges> {
        self.in_partition_of(key)
            .iter()
            .filter(|ranges| ranges.set.contains(key))
    }

    /// Returns the parts of `range` that other transactions have locked in a mode that excludes `kind`.
    pub(crate) fn overlaps(&self, txn: Timestamp, range: &KeyRange, kind: LockKind) -> Vec<Overlap> {
        let (wanted, mut overlaps) = (bounded(range), Vec::new());
        for held in self.in_partition_of(&range.start) {
            if held.txn != txn && held.excludes(kind) {
                overlaps.extend(held.set.overlapping(&wanted).map(|found| Overlap {
                    txn: held.txn,
                    is_exclusive: !held.is_shared,
                    range: KeyRange::new(
                        (&found.start).max(&wanted.start).clone(),
                        (&found.end).min(&wanted.end).clone(),
                    ),
                }));
            }
        }
        overlaps
    }

    /// Remembers the index of a deadlock's key, if several transactions have locked its gap exclusively.
    pub(crate) fn note_deadlock(&mut self, key: &Bytes) {
        if self.covering(key).filter(|ranges| !ranges.is_shared).count() > 1 {
            self.gap_deadlocks
                .retain(|_, at| at.elapsed() < GAP_DEADLOCK_MEMORY);
            self.gap_deadlocks
                .insert(self.partition_of(key).to_vec(), Instant::now());
        }
    }

    pub(crate) fn had_gap_deadlock(&self, key: &[u8]) -> bool {
        self.gap_deadlocks
            .get(self.partition_of(key))
            .is_some_and(|at| at.elapsed() < GAP_DEADLOCK_MEMORY)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_partition
            .values()
            .flatten()
            .map(|held| held.set.len())
            .sum()
    }
}

impl State {
    /// Returns the conflicts of a request, without the overlaps that are known to be `empty`.
    pub(crate) fn range_conflicts(
        &self,
        request: &RangeLockRequest<'_>,
        empty: &AHashSet<Overlap>,
    ) -> Option<RangeConflicts> {
        let RangeLockRequest {
            start_ts,
            range,
            kind,
            ..
        } = *request;
        let mut overlaps = self.ranges.overlaps(start_ts, range, kind);
        let mut add_point = |owner: Owner, key: &Bytes| {
            overlaps.push(Overlap {
                txn: owner.txn,
                is_exclusive: false,
                range: KeyRange::point(&key[..]),
            });
        };
        let foreign_runs = self.runs.around(&range.start).filter(|(txn, _)| *txn != start_ts);
        let in_runs = foreign_runs.filter_map(|(_, run)| run.first_in(range, request.reverse));
        let in_runs = if request.reverse {
            in_runs.max()
        } else {
            in_runs.min()
        };
        let mut first = in_runs.as_ref();
        for (owner, owned) in self.owners.iter().filter(|(owner, _)| owner.txn != start_ts) {
            for key in owned.keys.within(range) {
                if first.is_some_and(|first| (key < first) == request.reverse) {
                    continue;
                }
                match self.lock_of(*owner, key) {
                    Some(lock) if lock.is_exclusive => first = Some(key),
                    Some(_) if !kind.is_shared() => add_point(*owner, key),
                    _ => {}
                }
            }
        }
        // Shared ranges queue behind a waiting writer, which they could otherwise starve.
        for (key, _) in self.queues.range(bounded(range)).filter(|_| kind.is_shared()) {
            self.blocker(start_ts, key, kind)
                .into_iter()
                .for_each(|owner| add_point(owner, key));
        }
        overlaps.retain(|overlap| !empty.contains(overlap));
        let is_blocked = |key: &&Bytes| self.blocker(start_ts, key, kind).is_some();
        let key = first
            .or_else(|| request.next_keys.iter().find(is_blocked))
            .cloned();
        (key.is_some() || !overlaps.is_empty()).then_some(RangeConflicts { key, overlaps })
    }

    pub(crate) fn grant_range(&mut self, txn: Timestamp, range: &KeyRange, kind: LockKind) -> Result<()> {
        let bytes = range.start.len() + range.end.len() + LOCK_OVERHEAD_BYTES;
        self.check_memory(Owner::of(txn), bytes)?;
        let prefix = range.start.slice(..self.ranges.partition_of(&range.start).len());
        let owned = self.owners.entry(Owner::of(txn)).or_default();
        let all = self.ranges.by_partition.entry(prefix.clone()).or_default();
        let is_shared = kind.is_shared();
        let position = all
            .iter()
            .position(|held| (held.txn, held.is_shared) == (txn, is_shared));
        let position = position.unwrap_or_else(|| {
            owned.partitions.push(prefix);
            all.push(HeldRanges {
                txn,
                is_shared,
                set: RangeSet::new(),
            });
            all.len() - 1
        });
        let set = &mut all[position].set;
        let before = set.len();
        set.insert(bounded(range));
        if set.len() > before {
            owned.bytes += bytes;
            self.bytes += bytes;
        }
        Ok(())
    }

    /// Releases the transaction's range locks in the table or index with this prefix.
    pub(crate) fn release_ranges(&mut self, txn: Timestamp, prefix: &Bytes) {
        let Some(all) = self.ranges.by_partition.get_mut(prefix) else {
            return;
        };
        all.retain(|held| held.txn != txn);
        if all.is_empty() {
            self.ranges.by_partition.remove(prefix);
        }
        let queued = self.queues.range::<Bytes, _>(prefix..).map(|(key, _)| key);
        let queued: Vec<Bytes> = queued
            .take_while(|key| key.starts_with(prefix))
            .cloned()
            .collect();
        queued.iter().for_each(|key| self.wake(key));
    }
}
