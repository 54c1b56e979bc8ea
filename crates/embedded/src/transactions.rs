//! Transactions under way, in memory: when they began, and what they have locked.

use std::collections::BTreeSet;
use std::sync::Arc;

use ahash::AHashMap;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use crate::locks::LockTable;
use crate::twophase::index::LockIndex;
use ilmenite_store::Timestamp;

/// Latches that nobody holds are forgotten when so many more have been made, at the earliest.
const SPARE_LATCHES: usize = 64;

pub(crate) struct Transactions {
    /// Who holds which key.
    pub locks: Arc<LockTable>,
    /// Of transactions in two phases: what the locks on keys say.
    pub index: LockIndex,
    /// Each has its own: one that holds its latch may wait for a key of another that is about to take its own.
    latches: Mutex<AHashMap<Timestamp, Arc<tokio::sync::Mutex<()>>>>,
    /// Those that have begun here and not ended.
    active: Mutex<BTreeSet<Timestamp>>,
}

impl Transactions {
    pub(crate) fn new(locks: LockTable) -> Self {
        Transactions {
            locks: Arc::new(locks),
            index: LockIndex::default(),
            latches: Mutex::default(),
            active: Mutex::default(),
        }
    }

    pub(crate) fn begin(&self, start_ts: Timestamp) {
        self.active.lock().insert(start_ts);
    }

    /// Gives back all its locks, and what it kept from garbage collection.
    pub(crate) fn end(&self, start_ts: Timestamp) {
        self.locks.unlock(start_ts, None);
        self.active.lock().remove(&start_ts);
    }

    /// The oldest of which somebody may still want to know what it read and locked. Those that began before `since` have
    /// been active for too long and no longer count, unless they have prewritten locks.
    pub(crate) fn oldest(&self, since: Timestamp) -> Option<Timestamp> {
        let mut active = self.active.lock();
        *active = active.split_off(&since);
        let first = active.first().copied();
        drop(active);
        [first, self.index.oldest()].into_iter().flatten().min()
    }

    /// The latch of a transaction in two phases.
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

    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn count(&self) -> usize {
        self.active.lock().len()
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn a_latch_keeps_out_its_own_transaction_and_no_other() {
        let transactions = Transactions::new(LockTable::new(1 << 20, 1 << 20));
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
