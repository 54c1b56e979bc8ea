//! Releases some or all of a transaction's pessimistic locks.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_store::{Error, LockKind, Result, Timestamp};

use super::{Engine, KEYS_PER_STEP, LockAcquisition, LockParams, PendingLocks};
use crate::registry::Txn;

impl Engine {
    /// Releases the store's pessimistic locks on keys that the transaction does not hold or no longer needs.
    /// Retries are bounded, and any remaining locks expire through their TTL.
    pub(crate) async fn release_locks(&self, txn: &Txn, for_update_ts: Timestamp, keys: Vec<Bytes>) {
        let mut backoff = self.cluster.backoff("releasing locks");
        let given = self
            .cluster
            .pessimistic_rollback(txn.start_ts.0, for_update_ts.0, keys, &mut backoff)
            .await;
        if let Err(e) = given {
            tracing::warn!(error = %e, start_ts = %txn.start_ts, "releasing locks failed; they will expire after their TTL");
        }
    }

    /// Releases the store's pessimistic locks on `keys`, like `release_locks`, but skips the keys that a
    /// later request of the transaction has locked in the meantime.
    pub(super) async fn release_unheld(&self, txn: &Txn, for_update_ts: Timestamp, keys: &[Bytes]) {
        let _turn = txn.turn.lock().await;
        let unheld = keys.iter().filter(|key| matches!(txn.held(key), Ok(None)));
        let unheld = unheld.cloned().collect();
        self.release_locks(txn, for_update_ts, unheld).await;
    }

    /// Implements `Store::unlock`.
    pub(crate) async fn unlock(self: &Arc<Self>, start_ts: Timestamp, keys: Option<&[Bytes]>) -> Result<()> {
        self.release(start_ts, keys).await?;
        // If a commit's outcome is unknown, settle it now. A one-phase commit needs no lock, so only a
        // rollback record at its primary key can stop a delayed request from committing after the unlock.
        if let (None, Some(primary)) = (keys, self.registry.undecided(start_ts)) {
            self.cluster.decide(&primary, start_ts).await?;
            self.registry.decided(start_ts);
        }
        Ok(())
    }

    async fn release(self: &Arc<Self>, start_ts: Timestamp, keys: Option<&[Bytes]>) -> Result<()> {
        let Some(txn) = self.registry.get(start_ts) else {
            return Ok(());
        };
        if keys.is_none() && txn.locks.lock().keys.is_empty() && txn.turn.try_lock().is_ok() {
            self.registry.end(start_ts);
            return Ok(());
        }
        let _turn = txn.turn.lock().await;
        match keys {
            Some(keys) => self.release_early(&txn, keys).await,
            None => self.release_all(&txn).await,
        }
    }

    /// Releases locks of a transaction that continues. Locks that were held at a spill stay in force.
    async fn release_early(self: &Arc<Self>, txn: &Arc<Txn>, keys: &[Bytes]) -> Result<()> {
        let (spilled, primary) = {
            let locks = txn.locks.lock();
            (locks.spilled.clone(), locks.primary.clone())
        };
        let mut released = Vec::with_capacity(keys.len());
        for key in keys {
            let is_in_memory = txn.locks.lock().keys.contains_key(key);
            if is_in_memory && spilled.get(key)?.is_none() {
                released.push(key.clone());
            }
        }
        released.sort_unstable();
        released.dedup();
        match primary.and_then(|primary| released.binary_search(&primary).ok()) {
            Some(_) if spilled.is_empty() => Box::pin(self.replace_primary(txn, &released)).await?,
            Some(at) => drop(released.remove(at)),
            None => {}
        }
        self.registry.release(txn, &released);
        let for_update_ts = txn.locks.lock().for_update_ts;
        let mut pending = PendingLocks::new(self, txn, for_update_ts);
        pending.keys.extend(released);
        pending.undo().await;
        Ok(())
    }

    /// Makes the exclusive locks that are not `released` point to the anchor, so that the primary key can be
    /// released. This happens at most once, because the anchor stays locked until the transaction ends.
    async fn replace_primary(self: &Arc<Self>, txn: &Arc<Txn>, released: &[Bytes]) -> Result<()> {
        let mut remaining: Vec<Bytes> = {
            let locks = txn.locks.lock();
            let exclusive = locks.keys.iter().filter(|(_, held)| !held.kind.is_shared());
            let remains =
                |key: &&Bytes| locks.anchor.as_ref() != Some(*key) && released.binary_search(key).is_err();
            exclusive.map(|(key, _)| key).filter(remains).cloned().collect()
        };
        if remaining.is_empty() {
            return Ok(());
        }
        remaining.sort_unstable();
        let anchor = self.lock_anchor(txn).await?;
        // TiKV rewrites a lock that is requested again with a greater timestamp. It would also recreate a
        // lost lock, so the locks are checked first, and a later write causes a conflict.
        let for_update_ts = self.cluster.timestamp().await?;
        self.check_held(txn, &remaining, txn.start_ts).await?;
        let params = LockParams {
            for_update_ts,
            ..LockParams::no_wait(LockKind::BlindWrite)
        };
        let pending = PendingLocks::new(self, txn, for_update_ts);
        let mut acquisition = LockAcquisition::new(self, txn, anchor.clone(), params, pending);
        let outcome = acquisition.run(&remaining).await;
        acquisition.pending.keep();
        if let Err(Error::WriteConflict { .. } | Error::LockNotAvailable { .. }) = outcome {
            return Err(txn.lose_locks("another transaction has taken one of the locked keys"));
        }
        outcome.map(|_| txn.locks.lock().primary = Some(anchor))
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
            for lock in spilled.by_ref().take(KEYS_PER_STEP) {
                keys.push(lock?.0);
            }
        }
        Ok(())
    }
}
