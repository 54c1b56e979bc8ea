//! Moves a large transaction's lock set into spill files.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_store::{Result, SpillDir, Timestamp};

use super::Engine;

impl Engine {
    /// Implements `SpillSupport::spill_locks`.
    pub(crate) async fn spill_locks(&self, start_ts: Timestamp, dir: &Arc<SpillDir>) -> Result<()> {
        let txn = self.registry.begin(start_ts);
        let _turn = txn.turn.lock().await;
        let (spilled, moved) = {
            let mut locks = txn.locks.lock();
            locks.check()?;
            locks.is_large = true;
            let primaries = locks.primaries();
            // The primary locks stay in memory, so that `keys` is empty only if the transaction has no locks.
            let mut moved = Vec::with_capacity(locks.keys.len());
            for (key, held) in &locks.keys {
                if !primaries.contains(key) {
                    moved.push((key.clone(), *held));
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
}
