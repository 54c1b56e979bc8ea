//! Releases the locks of a lock request that failed or was cancelled.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_store::Timestamp;

use super::Engine;
use crate::registry::Txn;

/// A guard for locks that were requested but are not yet registered to the transaction. Dropping the guard
/// releases them in the background, including locks that an in-flight request may still acquire.
pub(super) struct PendingLocks {
    pub engine: Arc<Engine>,
    pub txn: Arc<Txn>,
    pub keys: Vec<Bytes>,
    pub for_update_ts: Timestamp,
    pub longest_wait: Duration,
    pub armed: bool,
}

impl PendingLocks {
    /// Releases the locks acquired so far and waits for the release. The release continues if this future is
    /// dropped.
    pub(super) async fn undo(mut self) {
        self.armed = false;
        self.txn.forget_primary_without_locks();
        let cluster = self.engine.cluster.clone();
        let (engine, txn, keys) = (self.engine.clone(), self.txn.clone(), self.keys.clone());
        let for_update_ts = self.for_update_ts;
        let undone = cluster.background.spawn(async move {
            engine.release_locks(&txn, for_update_ts, keys).await;
        });
        // The task that releases the locks fails only if the runtime is shutting down.
        let _ = undone.await;
        // With several keys, other requests may still be waiting in the store and acquire locks later, so
        // schedule a second release. With a single key, the only request has already been answered.
        if self.keys.len() > 1 {
            cluster.background.spawn(self.later());
        }
    }

    /// Returns a future that releases the locks again after the longest lock wait, because an abandoned
    /// request may still be waiting in the store and acquire them.
    fn later(&mut self) -> impl Future<Output = ()> + Send + 'static {
        let (engine, txn, keys) = (
            self.engine.clone(),
            self.txn.clone(),
            std::mem::take(&mut self.keys),
        );
        let (for_update_ts, wait) = (self.for_update_ts, self.longest_wait);
        async move {
            tokio::select! {
                _ = engine.cluster.stop.cancelled() => {}
                _ = tokio::time::sleep(wait + Duration::from_millis(100)) => {
                    engine.release_unheld(&txn, for_update_ts, &keys).await;
                }
            }
        }
    }
}

impl Drop for PendingLocks {
    fn drop(&mut self) {
        if !self.armed || self.keys.is_empty() {
            return;
        }
        self.txn.forget_primary_without_locks();
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        let (engine, txn, keys) = (self.engine.clone(), self.txn.clone(), self.keys.clone());
        let for_update_ts = self.for_update_ts;
        let later = self.later();
        let work = async move {
            engine.release_unheld(&txn, for_update_ts, &keys).await;
            later.await;
        };
        self.engine.cluster.background.spawn_on(work, &runtime);
    }
}
