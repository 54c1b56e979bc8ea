//! Records when each key was last locked, but not written, by a transaction that committed writes.
//!
//! A transaction that runs `SELECT MAX(n) … FOR UPDATE` and then inserts a row locks the last row without
//! creating a new version of it. Another transaction that reads before that commit and locks the row
//! afterwards must read again, or it would choose the same number. TiKV writes a lock record to detect this
//! conflict. In the embedded store no reader outlives the process, so a bounded in-memory table is used
//! instead. When the table forgets keys, it remembers their latest commit timestamp, so that forgetting
//! causes a needless retry rather than a stale result.

use bytes::Bytes;
use parking_lot::Mutex;

use super::{LockTable, Map, SHARDS};
use ilmenite_store::Timestamp;

/// The number of keys in one generation of one shard. It is the capacity of a hash map with 2,048 buckets.
const GENERATION_KEYS: usize = 1792;
/// The number of locks above which a transaction is not retried because of forgotten keys. A bulk statement
/// can outlast the table's memory, and would then be restarted for every batch of rows that it locks.
const BULK_LOCKS: usize = 1024;

/// The latest commit timestamps of the transactions that locked a key.
#[derive(Clone, Copy, Default)]
struct Stamp {
    any: Timestamp,
    exclusive: Timestamp,
}

impl Stamp {
    fn max(self, other: Stamp) -> Stamp {
        Stamp {
            any: self.any.max(other.any),
            exclusive: self.exclusive.max(other.exclusive),
        }
    }
}

/// Stamps by key hash, in two generations. The older generation is forgotten when the newer one is full.
#[derive(Default)]
struct Shard {
    newer: Map<u64, Stamp>,
    older: Map<u64, Stamp>,
    forgotten: Stamp,
}

pub(super) struct LockHistory(Vec<Mutex<Shard>>);

impl LockHistory {
    pub(super) fn new() -> Self {
        LockHistory((0..SHARDS).map(|_| Mutex::default()).collect())
    }

    fn shard(&self, hash: u64) -> &Mutex<Shard> {
        &self.0[hash as usize % SHARDS]
    }
}

/// The hashes of the keys that a transaction has locked but not written, and whether each lock is exclusive.
pub(crate) struct UnwrittenLocks(Vec<(u64, bool)>);

impl LockTable {
    pub(crate) fn unwritten_locks(
        &self,
        start_ts: Timestamp,
        is_written: impl Fn(&Bytes) -> bool,
    ) -> UnwrittenLocks {
        let shard = self.held(start_ts).lock();
        let keys = shard.get(&start_ts).into_iter().flat_map(|held| held.keys.keys());
        let keys: Vec<Bytes> = keys.filter(|key| !is_written(key)).cloned().collect();
        drop(shard);
        let entry = |key: &Bytes| (self.hasher.hash_one(&key[..]), self.holds(start_ts, key));
        UnwrittenLocks(keys.iter().map(entry).collect())
    }

    /// Records the commit timestamp for the keys. It is called after the commit and before the locks are
    /// released.
    pub(crate) fn stamp(&self, locks: UnwrittenLocks, commit_ts: Timestamp) {
        for (hash, is_exclusive) in locks.0 {
            let shard = &mut *self.stamps.shard(hash).lock();
            if shard.newer.len() == GENERATION_KEYS {
                let stamps = shard.older.drain().map(|(_, stamp)| stamp);
                shard.forgotten = stamps.fold(shard.forgotten, Stamp::max);
                std::mem::swap(&mut shard.newer, &mut shard.older);
            }
            let stamp = shard.newer.entry(hash).or_default();
            stamp.any = commit_ts;
            if is_exclusive {
                stamp.exclusive = commit_ts;
            }
        }
    }

    /// Returns the first of the keys on which a transaction that committed after `ts` may have held a lock
    /// that conflicts with the requested one, and that commit's timestamp.
    pub(crate) fn stamped_after<'k>(
        &self,
        start_ts: Timestamp,
        keys: &'k [Bytes],
        shared: bool,
        ts: Timestamp,
    ) -> Option<(&'k Bytes, Timestamp)> {
        let is_bulk = || {
            let shard = self.held(start_ts).lock();
            let held = shard.get(&start_ts);
            held.is_some_and(|held| held.keys.len() > BULK_LOCKS)
        };
        let conflict = |stamp: Stamp| {
            let commit_ts = if shared { stamp.exclusive } else { stamp.any };
            (commit_ts > ts).then_some(commit_ts)
        };
        keys.iter().find_map(|key| {
            let hash = self.hasher.hash_one(&key[..]);
            let shard = self.stamps.shard(hash).lock();
            let stamps = [&shard.newer, &shard.older].map(|stamps| stamps.get(&hash).copied());
            let forgotten = shard.forgotten;
            drop(shard);
            let known = stamps.into_iter().flatten().find_map(conflict);
            let commit_ts = known.or_else(|| conflict(forgotten).filter(|_| !is_bulk()))?;
            Some((key, commit_ts))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_key_still_conflicts_with_earlier_reads() {
        let table = LockTable::new(1 << 20, 1 << 20);
        let keys = [Bytes::from("last row")];
        let hash = table.hasher.hash_one(&keys[0][..]);
        let conflicts = |shared, ts| {
            let found = table.stamped_after(Timestamp(1), &keys, shared, Timestamp(ts));
            found.is_some()
        };
        table.stamp(UnwrittenLocks(vec![(hash, false)]), Timestamp(10));
        assert!(conflicts(false, 9) && !conflicts(false, 10) && !conflicts(true, 9));
        table.stamp(UnwrittenLocks(vec![(hash, true)]), Timestamp(20));
        let same_shard = (1..3 * GENERATION_KEYS).map(|n| (hash.wrapping_add((n * SHARDS) as u64), false));
        table.stamp(UnwrittenLocks(same_shard.collect()), Timestamp(30));
        assert!(conflicts(true, 19) && !conflicts(true, 20) && !conflicts(false, 30));
    }
}
