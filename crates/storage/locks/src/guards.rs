//! RAII guards that release key locks when a request fails, is cancelled or completes.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_store::{Result, Timestamp};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::state::Owner;
use crate::table::LockTable;

/// The locks that a request has newly acquired. Dropping the guard releases them, unless `keep` is called.
pub struct AcquiredLocks<'t> {
    pub(crate) table: &'t LockTable,
    pub(crate) start_ts: Timestamp,
    pub(crate) keys: Vec<Bytes>,
}

impl AcquiredLocks<'_> {
    /// Keeps the locks, and returns their keys.
    pub fn keep(mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.keys)
    }
}

impl Drop for AcquiredLocks<'_> {
    fn drop(&mut self) {
        if !self.keys.is_empty() {
            self.table.unlock(self.start_ts, Some(&self.keys));
        }
    }
}

/// A request in the queue of a key. Dropping it before its outcome is received cancels the request.
pub(crate) struct QueuedRequest<'t> {
    pub table: &'t LockTable,
    pub txn: Timestamp,
    pub id: u64,
    pub key: Bytes,
    /// A transaction that blocked the request when it was queued.
    pub holder: Timestamp,
    pub outcome: oneshot::Receiver<Result<bool>>,
}

impl Drop for QueuedRequest<'_> {
    fn drop(&mut self) {
        let mut state = self.table.state.lock();
        if state.dequeue(&self.key, self.id).is_some() {
            // Later waiters may have been blocked only by this request.
            state.wake(&self.key);
        } else if let Ok(Ok(true)) = self.outcome.try_recv() {
            // The lock was granted just as the request was cancelled.
            state.release(Owner::of(self.txn), &self.key);
        }
    }
}

/// A guard for keys locked with `try_lock` or `lock`. Dropping it releases the keys, except those
/// retained with `keep`.
pub struct HeldKeys {
    table: Arc<LockTable>,
    start_ts: Timestamp,
    keys: Mutex<Vec<Bytes>>,
}

impl HeldKeys {
    pub fn new(table: &Arc<LockTable>, start_ts: Timestamp) -> Self {
        HeldKeys {
            table: table.clone(),
            start_ts,
            keys: Mutex::default(),
        }
    }

    pub fn add(&self, key: Bytes) {
        self.keys.lock().push(key);
    }

    pub fn has(&self, key: &Bytes) -> bool {
        self.keys.lock().contains(key)
    }

    /// Removes the keys that match `keep` from the guard, so that the transaction keeps their locks.
    pub fn keep(&self, keep: impl Fn(&Bytes) -> bool) {
        self.keys.lock().retain(|key| !keep(key));
    }

    /// Releases the guarded locks immediately.
    pub fn release(&self) {
        let keys = std::mem::take(&mut *self.keys.lock());
        self.table.unlock(self.start_ts, Some(&keys));
    }
}

impl Drop for HeldKeys {
    fn drop(&mut self) {
        self.release();
    }
}

/// A guard for the commit locks of a commit in progress. It is dropped when the commit is applied or aborted.
pub struct CommitLocks(pub(crate) Option<(Arc<LockTable>, Owner)>);

impl Drop for CommitLocks {
    fn drop(&mut self) {
        if let Some((table, owner)) = &self.0 {
            table.release_all(*owner);
        }
    }
}
