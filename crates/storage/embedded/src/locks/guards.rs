//! RAII guards that release key locks when a request fails, is cancelled or completes.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Holder, LockTable};
use ilmenite_store::Timestamp;

/// The locks that a request has newly acquired. Dropping the guard releases them, unless `keep` is called.
pub(crate) struct AcquiredLocks<'t> {
    pub(crate) table: &'t LockTable,
    pub(crate) start_ts: Timestamp,
    pub(crate) keys: Vec<Bytes>,
}

impl AcquiredLocks<'_> {
    pub(crate) fn keep(mut self) {
        self.keys.clear();
    }
}

impl Drop for AcquiredLocks<'_> {
    fn drop(&mut self) {
        if !self.keys.is_empty() {
            self.table.unlock(self.start_ts, Some(&self.keys));
        }
    }
}

/// A guard for a key that is recorded in a transaction's list of locks but is not locked yet. Unless the
/// guard has been disarmed, dropping it cancels the lock request.
pub(crate) struct LockReservation<'t> {
    pub(crate) table: &'t LockTable,
    pub(crate) start_ts: Timestamp,
    /// Whether the reservation is new. It is `false` when the request upgrades the transaction's shared lock.
    pub(crate) new: bool,
    pub(crate) key: Bytes,
    pub(crate) waiting: Option<u64>,
    pub(crate) armed: bool,
}

impl Drop for LockReservation<'_> {
    fn drop(&mut self) {
        if !self.armed {
            return;
        }
        if self.new {
            self.table.unreserve(self.start_ts, &self.key);
        }
        let Some(id) = self.waiting else {
            return;
        };
        let mut shard = self.table.shard(&self.key).lock();
        let waited = self.table.waits.remove(id);
        let Some(lock) = shard.get_mut(&self.key) else {
            return;
        };
        match lock.waiters.iter().position(|w| w.id == id) {
            Some(i) => {
                debug_assert!(waited, "whoever is in a queue is in the graph");
                lock.waiters.remove(i);
                // Try to grant the lock, because later waiters may have been blocked only by the request that
                // was just removed from the queue.
                self.table.pass_on(&mut shard, &self.key);
            }
            // The request is no longer queued, so the lock was granted just as the request was cancelled.
            // Release the lock.
            None if self.new => {
                let holder = Holder::Txn(self.start_ts);
                self.table.release_in(&mut shard, &holder, &self.key);
            }
            None => {}
        }
    }
}

/// A guard for keys locked with `try_lock` or `lock_one`. Dropping it releases the keys, except those
/// retained with `keep`.
pub(crate) struct HeldKeys {
    table: Arc<LockTable>,
    start_ts: Timestamp,
    keys: Mutex<Vec<Bytes>>,
}

impl HeldKeys {
    pub(crate) fn new(table: &Arc<LockTable>, start_ts: Timestamp) -> Self {
        HeldKeys {
            table: table.clone(),
            start_ts,
            keys: Mutex::default(),
        }
    }

    pub(crate) fn add(&self, key: Bytes) {
        self.keys.lock().push(key);
    }

    pub(crate) fn has(&self, key: &Bytes) -> bool {
        self.keys.lock().contains(key)
    }

    /// Removes the keys that match `keep` from the guard, so that the transaction keeps their locks.
    pub(crate) fn keep(&self, keep: impl Fn(&Bytes) -> bool) {
        self.keys.lock().retain(|key| !keep(key));
    }

    /// Releases the guarded locks immediately.
    pub(crate) fn release(&self) {
        for key in std::mem::take(&mut *self.keys.lock()) {
            // Release the lock directly and not through `unlock`. `unlock` releases only keys in the
            // transaction's list of locks, which a concurrent request may have cleared by ending the
            // transaction.
            self.table.unreserve(self.start_ts, &key);
            self.table.release(Holder::Txn(self.start_ts), &key);
        }
    }
}

impl Drop for HeldKeys {
    fn drop(&mut self) {
        self.release();
    }
}

/// A guard for the commit locks of a commit in progress. It is dropped when the commit is applied or aborted.
pub(crate) struct CommitLocks {
    pub(crate) table: Arc<LockTable>,
    pub(crate) start_ts: Timestamp,
    pub(crate) keys: Vec<Bytes>,
}

impl Drop for CommitLocks {
    fn drop(&mut self) {
        for key in &self.keys {
            debug_assert!(
                self.table.holder(key) == Some(Holder::Commit(self.start_ts)),
                "nobody takes a key from a commit"
            );
            self.table.release(Holder::Commit(self.start_ts), key);
        }
    }
}
