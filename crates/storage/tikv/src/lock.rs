//! Pessimistic locks.
//!
//! `Engine::lock` divides a request into keys that are already held, shared locks to upgrade, and new keys.
//! - `acquire` sends the requests for new keys, and `attempt` releases them after a failure.
//! - `shared` adds what TiKV's shared locks lack: deadlock detection, upgrades and a check at the commit.
//! - `queue` orders the waiters for one key, and `claims` steers SKIP LOCKED scans to different keys.
//! - `range` finds other transactions' locks in a key range.
//! - `heartbeat` keeps locks alive, `release` releases them, and `spill` moves their list to the disk.

mod acquire;
mod attempt;
mod claims;
mod heartbeat;
mod queue;
mod range;
mod release;
mod shared;
mod spill;

use std::collections::HashMap;
use std::sync::Arc;

use ahash::RandomState;
use bytes::Bytes;
use ilmenite_store::{Error, HeldLock, LockKind, LockRequest, LockedKeys, Result, Timestamp};
use tokio::time::Instant;

use acquire::{LockAcquisition, LockParams};
use attempt::PendingLocks;
pub(crate) use shared::{anchor_boundaries, anchor_key};

use crate::cluster::Cluster;
use crate::key::check_key;
use crate::metrics::METRICS;
use crate::registry::{Registry, Txn};
use crate::resolve::ReadView;

/// The number of a large transaction's locks that are read from its spill files and processed together.
pub(crate) const KEYS_PER_STEP: usize = 8192;

/// The values of those locked keys that exist.
type Values = HashMap<Bytes, Bytes, RandomState>;

/// The state that transactional operations use: the cluster client and the registry of this node's
/// transactions.
pub(crate) struct Engine {
    pub cluster: Arc<Cluster>,
    pub registry: Arc<Registry>,
    pub has_shared_locks: bool,
    pub queues: queue::LockQueues,
    pub claims: claims::Claims,
}

impl Engine {
    pub(crate) async fn lock(self: &Arc<Self>, request: LockRequest) -> Result<LockedKeys> {
        let began = Instant::now();
        let txn = self.registry.begin(request.start_ts);
        // A transaction runs one lock, unlock or commit request at a time. The wait for an earlier request is
        // included in the lock wait metric.
        let _turn = txn.turn.lock().await;
        txn.locks.lock().check()?;
        let params = LockParams::new(&request, self.has_shared_locks);
        let reads = params.kind != LockKind::BlindWrite;
        let mut unique = request.keys.clone();
        unique.sort_unstable();
        unique.dedup();
        let (mut new, mut held, mut upgraded, mut now_read) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for key in unique {
            check_key(&key)?;
            match txn.held(&key)? {
                None => new.push(key),
                Some(lock) if lock.kind.is_shared() && !params.kind.is_shared() => upgraded.push(key),
                Some(lock) if reads => {
                    if lock.kind == LockKind::BlindWrite {
                        // The transaction now depends on the value, so the commit must check the lock.
                        let kind = LockKind::Exclusive;
                        now_read.push((Bytes::copy_from_slice(&key), HeldLock { kind, ..lock }));
                    }
                    held.push(key);
                }
                Some(_) => {}
            }
        }
        self.registry.check_room(&txn, new.iter())?;
        self.check_local_sharers(&txn, &new, params)?;
        let mut values = self.read_locked(&txn, held).await?;
        if !upgraded.is_empty() {
            values.extend(Box::pin(self.upgrade(&txn, upgraded, params)).await?);
        }
        if let Some(first) = new.first() {
            let queues = new.len() == 1 && !params.wait.is_zero() && !params.kind.is_shared() && {
                let locks = txn.locks.lock();
                locks.keys.is_empty() && locks.spilled.is_empty()
            };
            let _place = match queues {
                true => Some(self.queues.join(first, params.time_left()).await),
                false => None,
            };
            let _claim = (request.skips_locked && !params.kind.is_shared())
                .then(|| self.claims.claim(txn.start_ts, &new, &self.registry));
            let primary = match params.kind {
                LockKind::Shared => Box::pin(self.lock_anchor(&txn)).await?,
                _ => primary_or(&txn, first),
            };
            values.extend(self.lock_new(&txn, primary, &new, params).await?);
        }
        self.registry.hold(&txn, Timestamp::ZERO, now_read);
        METRICS.lock_wait_seconds.observe(began.elapsed().as_secs_f64());
        Ok(LockedKeys {
            values: request.keys.iter().map(|key| values.get(key).cloned()).collect(),
            acquired: new,
        })
    }

    /// Refuses an exclusive NOWAIT request that a shared lock of this node blocks. TiKV would refuse it too,
    /// but would then admit no further holders to the shared lock.
    fn check_local_sharers(&self, txn: &Txn, keys: &[Bytes], params: LockParams) -> Result<()> {
        if !params.kind.is_shared()
            && let Some((key, holder)) = self.registry.other_sharer(txn.start_ts, keys)
        {
            txn.locks.lock().expects_shared_blocker = true;
            if params.wait.is_zero() {
                return Err(Error::LockNotAvailable {
                    key: key.to_vec(),
                    holder,
                });
            }
        }
        Ok(())
    }

    /// Reads keys that the transaction has locked. Their newest versions cannot have changed since then.
    async fn read_locked(&self, txn: &Txn, keys: Vec<Bytes>) -> Result<Values> {
        if keys.is_empty() {
            return Ok(Values::default());
        }
        let at = txn.locks.lock().for_update_ts;
        let view = ReadView {
            resolved: vec![txn.start_ts.0],
            ..ReadView::default()
        };
        let read = Box::pin(self.cluster.batch_get(&keys, at, view)).await?;
        Ok(keys
            .into_iter()
            .zip(read)
            .filter_map(|(key, value)| Some((key, value?)))
            .collect())
    }

    /// Returns a timestamp that is at least `least`. It asks PD only if this node has not received one yet.
    async fn timestamp_from(&self, least: Timestamp) -> Result<Timestamp> {
        match self.cluster.pd.last_timestamp() {
            recent if recent >= least => Ok(recent),
            _ => self.cluster.timestamp().await,
        }
    }

    /// Locks all of the sorted `keys` or none, and registers the locks. `primary` is either held already or
    /// the first key.
    async fn lock_new(
        self: &Arc<Self>,
        txn: &Arc<Txn>,
        primary: Bytes,
        keys: &[Bytes],
        params: LockParams,
    ) -> Result<Values> {
        let mut for_update_ts = params.for_update_ts;
        if for_update_ts == Timestamp::MAX {
            // A delayed rollback of an earlier lock on the same key removes only locks up to its own
            // timestamp.
            let least = txn.locks.lock().released_ts.next().max(txn.start_ts);
            for_update_ts = self.timestamp_from(least).await?;
        }
        let pending = PendingLocks::new(self, txn, for_update_ts);
        let mut acquisition = LockAcquisition::new(self, txn, primary, params, pending);
        let outcome = acquisition.run(keys).await;
        let LockAcquisition {
            pending, conflict, ..
        } = acquisition;
        let values = match outcome {
            Ok(values) => values,
            Err(e) => {
                pending.undo().await;
                return Err(e);
            }
        };
        let locked = keys.iter().map(|key| {
            let (kind, exists) = (params.kind, values.contains_key(key));
            // Copy the key, because it may be a slice that keeps a whole batch of rows in memory.
            (Bytes::copy_from_slice(key), HeldLock { kind, exists })
        });
        self.registry.hold(txn, pending.keep(), locked.collect());
        conflict.map_or(Ok(values), Err)
    }
}

/// Returns the primary key of the transaction's exclusive locks, or `first` if there is none yet.
fn primary_or(txn: &Txn, first: &[u8]) -> Bytes {
    let primary = txn.locks.lock().primary.clone();
    primary.unwrap_or_else(|| Bytes::copy_from_slice(first))
}
