//! Records when each recently locked key was last held by a transaction that committed writes.
//!
//! A transaction that runs `SELECT MAX(n) … FOR UPDATE` and then inserts a row locks the last row without
//! creating a new version of it. Another transaction that reads before that commit and locks the row
//! afterwards must read again, or it would choose the same number. TiKV writes a lock record to detect this
//! conflict. In the embedded store no reader outlives the process, so a fixed-size in-memory table of the
//! most recent keys is used instead.

use parking_lot::Mutex;

use super::LockTable;
use ilmenite_store::Timestamp;

const SLOTS: usize = 1 << 14;
/// The maximum number of keys recorded for one commit, so that a large transaction does not evict all other
/// entries.
const KEYS_PER_COMMIT: usize = 64;

/// A direct-mapped table of key hashes and commit timestamps, indexed by key hash.
pub(super) struct LockHistory(Vec<Mutex<(u64, Timestamp)>>);

impl LockHistory {
    pub(super) fn new() -> Self {
        LockHistory((0..SLOTS).map(|_| Mutex::new((0, Timestamp::ZERO))).collect())
    }

    fn slot(&self, hash: u64) -> &Mutex<(u64, Timestamp)> {
        &self.0[hash as usize % SLOTS]
    }
}

impl LockTable {
    /// Records the commit timestamp for the transaction's locked keys. It is called after the commit and
    /// before the locks are released.
    pub(crate) fn stamp(&self, start_ts: Timestamp, commit_ts: Timestamp) {
        let shard = self.held(start_ts).lock();
        let keys = shard.get(&start_ts).into_iter().flat_map(|held| held.keys.keys());
        for key in keys.take(KEYS_PER_COMMIT) {
            let hash = self.hasher.hash_one(&key[..]);
            *self.stamps.slot(hash).lock() = (hash, commit_ts);
        }
    }

    /// Returns the commit timestamp of the last recorded transaction that locked the key, if it committed
    /// after `ts`.
    pub(crate) fn stamped_after(&self, key: &[u8], ts: Timestamp) -> Option<Timestamp> {
        let hash = self.hasher.hash_one(key);
        let (stamped, commit_ts) = *self.stamps.slot(hash).lock();
        (stamped == hash && commit_ts > ts).then_some(commit_ts)
    }
}
