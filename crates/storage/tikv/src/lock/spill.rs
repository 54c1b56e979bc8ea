//! Moves a large transaction's lock set into spill files, and releases all locks of a transaction.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_store::{Result, SpillDir, Timestamp};

use super::Engine;
use crate::registry::Txn;

/// The number of spilled locks that are read and released together.
const RELEASE_KEYS: usize = 8192;

impl Engine {
    /// Implements `SpillSupport::spill_locks`.
    pub(crate) async fn spill_locks(&self, start_ts: Timestamp, dir: &Arc<SpillDir>) -> Result<()> {
        let txn = self.registry.begin(start_ts);
        let _turn = txn.turn.lock().await;
        let (spilled, moved) = {
            let mut locks = txn.locks.lock();
            locks.check()?;
            locks.is_large = true;
            // The primary lock stays in memory, so that `keys` is empty only if the transaction has no locks.
            let mut moved = Vec::with_capacity(locks.keys.len());
            for (key, held) in &locks.keys {
                if Some(key) != locks.primary.as_ref() {
                    moved.push((key.clone(), held.exists));
                }
            }
            (locks.spilled.clone(), moved)
        };
        if !moved.is_empty() {
            let spilled = spilled.with(dir, &moved).await?;
            txn.locks.lock().spilled = spilled;
            let keys: Vec<Bytes> = moved.into_iter().map(|(key, _)| key).collect();
            self.registry.release(&txn, &keys);
        }
        Ok(())
    }

    /// Releases all pessimistic locks of the transaction and ends it, even if the release fails. The caller
    /// must hold `txn.turn`.
    pub(crate) async fn release_all(&self, txn: &Txn) -> Result<()> {
        txn.stop_heartbeat();
        let released = self.roll_back_locks(txn).await;
        self.registry.end(txn.start_ts);
        released
    }

    async fn roll_back_locks(&self, txn: &Txn) -> Result<()> {
        let (mut keys, spilled, for_update_ts) = {
            let locks = txn.locks.lock();
            let keys: Vec<Bytes> = locks.keys.keys().cloned().collect();
            (keys, locks.spilled.clone(), locks.for_update_ts)
        };
        let mut spilled = spilled.scan()?;
        while !keys.is_empty() {
            let mut backoff = self.cluster.backoff("unlock");
            self.cluster
                .pessimistic_rollback(txn.start_ts.0, for_update_ts.0, keys, &mut backoff)
                .await?;
            keys = Vec::new();
            for lock in spilled.by_ref().take(RELEASE_KEYS) {
                keys.push(lock?.0);
            }
        }
        Ok(())
    }
}
