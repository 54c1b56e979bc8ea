//! Releases the locks of a lock request that failed or was cancelled.

use std::sync::Arc;
use std::time::Duration;

use ahash::AHashSet;
use bytes::Bytes;
use ilmenite_store::Timestamp;

use super::Engine;
use crate::registry::Txn;

/// The time that an unanswered request may take in addition to its lock wait.
const LATE_REQUEST_MARGIN: Duration = Duration::from_millis(100);

/// A guard for locks that may exist in the store but are not registered to the transaction. Dropping the
/// guard releases them in the background, including locks that an in-flight request may still acquire.
pub(super) struct PendingLocks {
    engine: Arc<Engine>,
    txn: Arc<Txn>,
    pub keys: AHashSet<Bytes>,
    pub for_update_ts: Timestamp,
    /// The number of requests that are in flight or have an unknown outcome.
    pub unanswered: usize,
    pub longest_wait: Duration,
}

impl PendingLocks {
    pub(super) fn new(engine: &Arc<Engine>, txn: &Arc<Txn>, for_update_ts: Timestamp) -> Self {
        PendingLocks {
            engine: engine.clone(),
            txn: txn.clone(),
            keys: AHashSet::new(),
            for_update_ts,
            unanswered: 0,
            longest_wait: Duration::ZERO,
        }
    }

    /// Keeps the locks, and returns the greatest timestamp at which they were taken.
    pub(super) fn keep(mut self) -> Timestamp {
        self.keys.clear();
        self.for_update_ts
    }

    /// Releases the locks and waits for the release. The caller must hold `txn.turn`.
    pub(super) async fn undo(mut self) {
        if self.keys.is_empty() {
            return;
        }
        let keys = self.begin_release();
        self.engine
            .release_locks(&self.txn, self.for_update_ts, keys)
            .await;
        if self.unanswered == 0 {
            self.keys.clear();
        }
    }

    fn begin_release(&self) -> Vec<Bytes> {
        self.txn.forget_primary_without_locks();
        let mut locks = self.txn.locks.lock();
        locks.released_ts = locks.for_update_ts;
        self.keys.iter().cloned().collect()
    }
}

impl Drop for PendingLocks {
    fn drop(&mut self) {
        if self.keys.is_empty() {
            return;
        }
        let (engine, txn, keys) = (self.engine.clone(), self.txn.clone(), self.begin_release());
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        let (for_update_ts, delay) = (self.for_update_ts, self.longest_wait + LATE_REQUEST_MARGIN);
        let work = async move {
            engine.release_unheld(&txn, for_update_ts, &keys).await;
            // Release again, because an abandoned request may still be waiting in the store.
            tokio::select! {
                biased;
                _ = engine.cluster.stop.cancelled() => {}
                _ = tokio::time::sleep(delay) => engine.release_unheld(&txn, for_update_ts, &keys).await,
            }
        };
        self.engine.cluster.background.spawn_on(work, &runtime);
    }
}
