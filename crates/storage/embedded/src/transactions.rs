//! Tracks active transactions in memory: their start timestamps, locks and latches.

use std::collections::BTreeSet;
use std::sync::Arc;

use ahash::AHashMap;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use crate::read_watch::ReadWatches;
use crate::twophase::index::LockIndex;
use ilmenite_locks::LockTable;
use ilmenite_store::Timestamp;

/// The minimum number of new latches between two purges of unused latches.
const SPARE_LATCHES: usize = 64;

pub(crate) struct Transactions {
    /// The lock table, which records the holders of each key.
    pub locks: Arc<LockTable>,
    /// The details of the locks of two-phase transactions, by key.
    pub index: LockIndex,
    pub watches: ReadWatches,
    /// One latch per two-phase transaction, which serializes that transaction's requests. Sharing latches
    /// between transactions could deadlock: a transaction that holds the latch may wait for a key whose
    /// holder needs the same latch to release it.
    latches: Mutex<AHashMap<Timestamp, Arc<tokio::sync::Mutex<()>>>>,
    /// The start timestamps of the transactions that began in this process and have not ended.
    active: Mutex<BTreeSet<Timestamp>>,
    /// The transactions with a queued commit, and whether their callers have asked to end them.
    queued: Mutex<AHashMap<Timestamp, bool>>,
}

/// A guard that keeps a transaction's locks until its queued commit is applied or rejected. The caller may stop
/// waiting earlier, but the commit can still take effect.
pub(crate) struct QueuedCommitGuard(Arc<Transactions>, Timestamp);

impl Drop for QueuedCommitGuard {
    fn drop(&mut self) {
        let is_ended = self.0.queued.lock().remove(&self.1);
        if is_ended == Some(true) {
            self.0.end(self.1);
        }
    }
}

impl Transactions {
    pub(crate) fn new(locks: LockTable) -> Self {
        Transactions {
            locks: Arc::new(locks),
            index: LockIndex::default(),
            watches: ReadWatches::default(),
            latches: Mutex::default(),
            active: Mutex::default(),
            queued: Mutex::default(),
        }
    }

    pub(crate) fn begin(&self, start_ts: Timestamp) {
        self.active.lock().insert(start_ts);
    }

    pub(crate) fn queue_commit(self: &Arc<Self>, start_ts: Timestamp) -> QueuedCommitGuard {
        self.queued.lock().insert(start_ts, false);
        QueuedCommitGuard(self.clone(), start_ts)
    }

    /// Ends the transaction: releases all its locks and stops it from blocking garbage collection. If it has a
    /// `QueuedCommitGuard`, that happens when the guard is dropped.
    pub(crate) fn end(&self, start_ts: Timestamp) {
        if let Some(is_ended) = self.queued.lock().get_mut(&start_ts) {
            *is_ended = true;
            return;
        }
        self.locks.unlock(start_ts, None);
        self.active.lock().remove(&start_ts);
    }

    /// Returns the start timestamp of the oldest transaction that blocks garbage collection. Transactions
    /// that began before `since` have exceeded the maximum age and no longer count, unless they have prewrite
    /// locks.
    pub(crate) fn oldest(&self, since: Timestamp) -> Option<Timestamp> {
        let mut active = self.active.lock();
        *active = active.split_off(&since);
        let first = active.first().copied();
        drop(active);
        [first, self.index.oldest()].into_iter().flatten().min()
    }

    /// Acquires the latch that serializes the requests of a two-phase transaction.
    pub(crate) async fn latch(&self, start_ts: Timestamp) -> OwnedMutexGuard<()> {
        let latch = {
            let mut latches = self.latches.lock();
            if latches.len() == latches.capacity() {
                latches.retain(|_, latch| Arc::strong_count(latch) > 1);
                let in_use = latches.len();
                latches.reserve(in_use + SPARE_LATCHES);
            }
            latches.entry(start_ts).or_default().clone()
        };
        latch.lock_owned().await
    }

    pub(crate) fn count(&self) -> usize {
        self.active.lock().len()
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn latch_blocks_only_requests_of_the_same_transaction() {
        let transactions = Transactions::new(LockTable::new(1 << 20, 1 << 20, |_| None));
        let at_once = |start_ts| {
            let latch = std::pin::pin!(transactions.latch(Timestamp(start_ts)));
            match latch.poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(latch) => Some(latch),
                Poll::Pending => None,
            }
        };
        let held = at_once(1).unwrap();
        assert!((2..10_000).all(|other| at_once(other).is_some()));
        assert!(transactions.latches.lock().len() < 1000, "they are forgotten");
        assert!(at_once(1).is_none());
        drop(held);
        assert!(at_once(1).is_some());
    }
}
