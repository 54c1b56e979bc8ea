//! When a key was last held by a transaction that wrote something.
//!
//! `SELECT MAX(n) … FOR UPDATE` locks the last row and then inserts another: the row itself gets no new version. Whoever read before
//! that commit and locks the row after it has to read again all the same, or takes the same number. TiKV writes a record of the lock
//! for this. Nothing that reads outlives the process, so memory does here; it holds the latest keys only.

use parking_lot::Mutex;

use super::LockTable;
use ilmenite_store::Timestamp;

const SLOTS: usize = 1 << 14;
/// A transaction that holds more leaves only some of them, lest it push out everybody else's.
const KEYS_PER_COMMIT: usize = 64;

/// Hashes of keys with commit timestamps, each in the slot that its hash names.
pub(super) struct Stamps(Vec<Mutex<(u64, Timestamp)>>);

impl Stamps {
    pub(super) fn new() -> Self {
        Stamps((0..SLOTS).map(|_| Mutex::new((0, Timestamp::ZERO))).collect())
    }

    fn slot(&self, hash: u64) -> &Mutex<(u64, Timestamp)> {
        &self.0[hash as usize % SLOTS]
    }
}

impl LockTable {
    /// The transaction has committed, and is about to give its keys back.
    pub(crate) fn stamp(&self, start_ts: Timestamp, commit_ts: Timestamp) {
        let shard = self.held(start_ts).lock();
        let keys = shard.get(&start_ts).into_iter().flat_map(|held| held.keys.keys());
        for key in keys.take(KEYS_PER_COMMIT) {
            let hash = self.hasher.hash_one(&key[..]);
            *self.stamps.slot(hash).lock() = (hash, commit_ts);
        }
    }

    /// The commit after `ts` of a transaction that held the key.
    pub(crate) fn stamped_after(&self, key: &[u8], ts: Timestamp) -> Option<Timestamp> {
        let hash = self.hasher.hash_one(key);
        let (stamped, commit_ts) = *self.stamps.slot(hash).lock();
        (stamped == hash && commit_ts > ts).then_some(commit_ts)
    }
}
