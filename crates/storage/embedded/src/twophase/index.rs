//! The in-memory index of two-phase commit locks by key, which readers check for blocking locks.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;

use super::record::{LockInfo, LockRecord};
use super::shared::SharedLocks;
use ilmenite_store::{KeyRange, Timestamp};

fn info(key: &Bytes, lock: &LockRecord) -> LockInfo {
    LockInfo {
        key: key.clone(),
        lock: lock.clone(),
    }
}

#[derive(Default)]
pub(crate) struct LockIndex {
    locks: RwLock<BTreeMap<Bytes, Arc<LockRecord>>>,
    /// The number of prewrite locks, which are the only locks that can block readers. It is usually zero, so
    /// readers can skip the index.
    prewrites: AtomicUsize,
    /// The shared locks, which the methods of this type ignore.
    pub(super) shared: SharedLocks,
}

impl LockIndex {
    pub(crate) fn get(&self, key: &[u8]) -> Option<Arc<LockRecord>> {
        self.locks.read().get(key).cloned()
    }

    /// Returns the lock on the key if it belongs to the transaction `start_ts`.
    pub(crate) fn own(&self, key: &[u8], start_ts: Timestamp) -> Option<Arc<LockRecord>> {
        self.get(key).filter(|lock| lock.start_ts == start_ts)
    }

    pub(crate) fn put(&self, key: Bytes, lock: LockRecord) {
        let mut locks = self.locks.write();
        // Update the count under the write lock, so that it is never lower than the number of visible
        // prewrite locks.
        if lock.is_prewrite() {
            self.prewrites.fetch_add(1, Ordering::SeqCst);
        }
        let start_ts = lock.start_ts;
        if let Some(old) = locks.insert(key, Arc::new(lock)) {
            debug_assert!(old.start_ts == start_ts, "a key is locked by one transaction");
            if old.is_prewrite() {
                self.prewrites.fetch_sub(1, Ordering::SeqCst);
            }
        }
    }

    /// Removes the transaction's lock on the key, if there is one.
    pub(crate) fn remove(&self, key: &[u8], start_ts: Timestamp) -> Option<Arc<LockRecord>> {
        let mut locks = self.locks.write();
        if locks.get(key)?.start_ts != start_ts {
            return None;
        }
        let lock = locks.remove(key)?;
        if lock.is_prewrite() {
            self.prewrites.fetch_sub(1, Ordering::SeqCst);
        }
        Some(lock)
    }

    /// Returns whether there are no prewrite locks, so that no reader can be blocked.
    pub(crate) fn is_clear(&self) -> bool {
        self.prewrites.load(Ordering::SeqCst) == 0
    }

    /// Calls `look` for each lock in the range until it returns `Break`. Keys are visited in ascending order,
    /// or in descending order if `reverse` is set.
    fn walk(
        &self,
        range: &KeyRange,
        reverse: bool,
        mut look: impl FnMut(&Bytes, &LockRecord) -> ControlFlow<()>,
    ) {
        if range.is_empty() {
            return;
        }
        let locks = self.locks.read();
        let end = match &range.end[..] {
            [] => Bound::Unbounded,
            end => Bound::Excluded(end),
        };
        let mut within = locks.range::<[u8], _>((Bound::Included(&range.start[..]), end));
        // The result is ignored, because `look` already knows whether it stopped the iteration.
        let _stopped_or_ended = if reverse {
            within.rev().try_for_each(|(key, lock)| look(key, lock))
        } else {
            within.try_for_each(|(key, lock)| look(key, lock))
        };
    }

    /// Returns up to `limit` locks in the range that match `filter`, in key order.
    pub(crate) fn scan(
        &self,
        range: &KeyRange,
        limit: usize,
        mut filter: impl FnMut(&Bytes, &LockRecord) -> bool,
    ) -> Vec<LockInfo> {
        let mut found = Vec::new();
        self.walk(range, false, |key, lock| {
            if found.len() >= limit {
                return ControlFlow::Break(());
            }
            if filter(key, lock) {
                found.push(info(key, lock));
            }
            ControlFlow::Continue(())
        });
        found
    }

    /// Examines the first `most` locks in the range, or the last `most` if `reverse` is set. Returns the
    /// locks that match `filter`, and the key of the next unexamined lock.
    pub(crate) fn scan_part(
        &self,
        range: &KeyRange,
        reverse: bool,
        most: usize,
        mut filter: impl FnMut(&Bytes, &LockRecord) -> bool,
    ) -> (Vec<LockInfo>, Option<Bytes>) {
        let (mut found, mut seen, mut next) = (Vec::new(), 0, None);
        self.walk(range, reverse, |key, lock| {
            if seen == most {
                next = Some(key.clone());
                return ControlFlow::Break(());
            }
            seen += 1;
            if filter(key, lock) {
                found.push(info(key, lock));
            }
            ControlFlow::Continue(())
        });
        (found, next)
    }

    /// Returns the start timestamp of the oldest transaction that has a prewrite lock.
    pub(crate) fn oldest(&self) -> Option<Timestamp> {
        self.oldest_in(&KeyRange::default())
    }

    /// Returns the start timestamp of the oldest transaction that has a prewrite lock in `range`.
    pub(crate) fn oldest_in(&self, range: &KeyRange) -> Option<Timestamp> {
        if self.is_clear() {
            return None;
        }
        let mut oldest = None;
        self.walk(range, false, |_, lock| {
            if lock.is_prewrite() && oldest.is_none_or(|oldest| lock.start_ts < oldest) {
                oldest = Some(lock.start_ts);
            }
            ControlFlow::Continue(())
        });
        oldest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::twophase::LockKind;

    fn lock(start_ts: u64, kind: LockKind) -> LockRecord {
        LockRecord {
            kind,
            start_ts: Timestamp(start_ts),
            primary: Bytes::new(),
            ttl_ms: 0,
            for_update_ts: Timestamp::ZERO,
            txn_size: 0,
            min_commit_ts: Timestamp::ZERO,
            hides: false,
            generation: 0,
        }
    }

    fn key(s: &'static str) -> Bytes {
        Bytes::from_static(s.as_bytes())
    }

    #[test]
    fn only_prewrite_locks_count_as_blocking_readers() {
        let index = LockIndex::default();
        index.put(key("a"), lock(1, LockKind::Pessimistic));
        assert!(index.is_clear());
        index.put(key("a"), lock(1, LockKind::Put));
        index.put(key("b"), lock(2, LockKind::Lock));
        assert!(!index.is_clear());
        assert_eq!(index.oldest(), Some(Timestamp(1)));
        assert!(index.remove(b"a", Timestamp(2)).is_none(), "another's");
        assert!(index.remove(b"a", Timestamp(1)).is_some());
        assert_eq!(index.oldest(), Some(Timestamp(2)));
        assert!(index.remove(b"b", Timestamp(2)).is_some());
        assert!(index.is_clear() && index.oldest().is_none());
    }

    #[test]
    fn scans_a_range_forward_and_in_reverse() {
        let index = LockIndex::default();
        for (i, k) in ["a", "b", "c", "d"].into_iter().enumerate() {
            index.put(key(k), lock(i as u64, LockKind::Put));
        }
        let not_c = |_: &Bytes, lock: &LockRecord| lock.start_ts != Timestamp(2);
        let keys = |found: Vec<LockInfo>| -> Vec<Bytes> { found.into_iter().map(|info| info.key).collect() };
        let upto = |end| KeyRange::new(key("a"), key(end));
        assert_eq!(keys(index.scan(&upto("d"), 9, not_c)), ["a", "b"]);
        assert_eq!(keys(index.scan(&upto(""), 2, not_c)), ["a", "b"]);
        assert!(
            index
                .scan(&KeyRange::new(key("c"), key("b")), 9, not_c)
                .is_empty()
        );
        let part = |reverse, most| {
            let (found, next) = index.scan_part(&upto(""), reverse, most, not_c);
            (keys(found), next)
        };
        assert_eq!(part(false, 3), (vec![key("a"), key("b")], Some(key("d"))));
        assert_eq!(part(true, 2), (vec![key("d")], Some(key("b"))));
        assert_eq!(part(true, 4), (vec![key("d"), key("b"), key("a")], None));
    }
}
