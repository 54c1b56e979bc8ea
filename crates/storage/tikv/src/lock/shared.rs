//! Adds deadlock detection, upgrades and a check at the commit to TiKV's shared locks.
//!
//! **The anchor.** A key with a shared lock cannot be a primary key. Before its first shared lock, a
//! transaction therefore locks its *anchor* exclusively: a key that has no value and is derived from the
//! start timestamp. Its shared locks point to the anchor, which stays locked until the transaction ends.
//!
//! **Waits.** TiKV's deadlock detector ignores waits for shared locks. A blocked request therefore waits for
//! the holders' anchors, which gives the detector an edge to each holder. An exclusive request makes a shared
//! lock *shrink-only*: it admits no new holders until all present ones have left, so writers do not starve.
//!
//! **Upgrades.** TiKV has none. A transaction waits until it is the only holder, releases the shared lock and
//! takes an exclusive one. The release does not wake the requests that wait for its anchor, so the
//! transaction usually gets the lock. Otherwise it waits, and fails if the wait times out or the value has
//! changed.
//!
//! **Commits.** A prewritten shared lock would become a Lock record, which can hide an ingested version.
//! Shared locks are therefore never prewritten. The commit checks that they still exist after it has
//! prewritten its writes, and finally releases them with a pessimistic rollback, which leaves no record.

use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use ilmenite_base::off_the_runtime;
use ilmenite_proto::kvrpcpb::{LockInfo, Op, PessimisticLockRequest};
use ilmenite_store::{Error, LockKind, Result, Timestamp, prefix_end};

use super::{Engine, KEYS_PER_STEP, LockParams, Values, primary_or};
use crate::key_error::to_error;
use crate::lock_scan::is_shared;
use crate::registry::Txn;

const ANCHOR_PREFIX: &[u8] = b"i/txn/";
const ANCHOR_REGIONS: usize = 8;
/// The maximum time for one wait on an anchor. A waiter notices only after this time that a holder has
/// released its shared lock before the end of its transaction.
const ANCHOR_WAIT: Duration = Duration::from_millis(200);
/// The time for which even a NOWAIT upgrade waits for a transaction that has taken the key between its two
/// steps, because the alternative is to fail the whole transaction.
const INTERRUPTED_UPGRADE_WAIT: Duration = Duration::from_secs(1);
const UPGRADE_FAILED: &str = "a shared lock could not be upgraded before another transaction took the key";

/// Returns a key that only the transaction `start_ts` locks, and that never has a value.
pub(crate) fn anchor_key(start_ts: Timestamp) -> Bytes {
    // The leading byte is a multiplicative hash, so that consecutive transactions use different regions.
    let shard = start_ts.0.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()[0];
    [ANCHOR_PREFIX, &[shard], &start_ts.0.to_be_bytes()]
        .concat()
        .into()
}

/// Returns the bounds of the regions over which the anchors are spread.
pub(crate) fn anchor_boundaries() -> Vec<Bytes> {
    let start = |shard: u8| Bytes::from([ANCHOR_PREFIX, &[shard]].concat());
    let starts = (0..=u8::MAX).step_by(256 / ANCHOR_REGIONS).map(start);
    starts.chain([prefix_end(ANCHOR_PREFIX)]).collect()
}

/// A guard that fails the transaction if an upgrade fails or is cancelled after it has released shared locks.
struct UnfinishedUpgrade<'t>(Option<&'t Txn>);

impl UnfinishedUpgrade<'_> {
    fn finish(mut self) {
        self.0 = None;
    }
}

impl Drop for UnfinishedUpgrade<'_> {
    fn drop(&mut self) {
        if let Some(txn) = self.0 {
            txn.lose_locks(UPGRADE_FAILED);
        }
    }
}

impl Engine {
    /// Returns the transaction's anchor, and locks it if necessary.
    pub(super) async fn lock_anchor(self: &Arc<Self>, txn: &Arc<Txn>) -> Result<Bytes> {
        if let Some(anchor) = txn.locks.lock().anchor.clone() {
            return Ok(anchor);
        }
        let (anchor, params) = (
            anchor_key(txn.start_ts),
            LockParams::no_wait(LockKind::BlindWrite),
        );
        self.lock_new(txn, anchor.clone(), from_ref(&anchor), params)
            .await?;
        txn.locks.lock().anchor = Some(anchor.clone());
        Ok(anchor)
    }

    /// Resolves or waits for other transactions' shared locks on one key. The caller then tries again. This
    /// function polls with lock scans, because a lock request could interrupt a holder's upgrade.
    pub(super) async fn wait_for_sharers(
        &self,
        txn: &Txn,
        mut locks: Vec<LockInfo>,
        params: LockParams,
    ) -> Result<()> {
        loop {
            let mut alive = Vec::new();
            for lock in locks {
                if self.is_owner_alive(from_ref(&lock)).await? {
                    params.check_may_wait(&lock)?;
                    alive.push(lock);
                }
            }
            if alive.is_empty() {
                return Ok(());
            }
            let awaited = alive.len().min(self.cluster.options.concurrency.max(1));
            let has_live_holder = self.wait_for_anchors(txn, &alive[..awaited], params).await?;
            let current = self
                .cluster
                .locks_on(from_ref(&alive[0].key), Timestamp::MAX)
                .await?;
            if current.is_empty() && has_live_holder {
                // The last holder may be between the two steps of an upgrade.
                tokio::time::sleep(params.time_left().min(ANCHOR_WAIT)).await;
            }
            alive.rotate_left(awaited);
            alive.retain(|lock| {
                current
                    .iter()
                    .any(|now| now.lock_version == lock.lock_version && is_shared(now))
            });
            if !alive.is_empty() && !has_live_holder {
                // A holder's anchor is gone but its shared lock is not, so the store does not wait.
                tokio::time::sleep((params.began.elapsed() / 16).min(ANCHOR_WAIT)).await;
            }
            locks = alive;
        }
    }

    /// Waits for several holders concurrently. Returns whether one of their anchors is still locked.
    async fn wait_for_anchors(&self, txn: &Txn, locks: &[LockInfo], params: LockParams) -> Result<bool> {
        let wait = params.time_left().min(ANCHOR_WAIT);
        let waits = Vec::from_iter(locks.iter().map(|lock| self.wait_for_anchor(txn, lock, wait)));
        Ok(try_join_all(waits).await?.contains(&true))
    }

    /// Waits up to `wait` for the end of the transaction that holds `lock`. Returns whether its anchor is
    /// still locked.
    async fn wait_for_anchor(&self, txn: &Txn, lock: &LockInfo, wait: Duration) -> Result<bool> {
        let anchor = anchor_key(Timestamp(lock.lock_version));
        let request = PessimisticLockRequest {
            primary_lock: anchor.clone(),
            for_update_ts: self.cluster.pd.last_timestamp().0,
            // The request never takes the lock, because an anchor has no value.
            lock_only_if_exists: true,
            return_values: true,
            ..self.lock_request(txn, Op::PessimisticLock, from_ref(&anchor), wait)
        };
        let mut backoff = self.cluster.backoff("waiting for a shared lock");
        let Some(mut error) = self
            .cluster
            .by_key(&anchor, &request, &mut backoff)
            .await?
            .errors
            .pop()
        else {
            return Ok(false);
        };
        if error.locked.is_some() || error.conflict.is_some() {
            return Ok(error.locked.is_some());
        }
        if let Some(deadlock) = &mut error.deadlock {
            deadlock.lock_key = lock.key.clone();
            for edge in &mut deadlock.wait_chain {
                if edge.txn == txn.start_ts.0 {
                    edge.key = lock.key.clone();
                }
            }
        }
        Err(to_error(error, txn.start_ts))
    }

    /// Replaces the shared locks on the sorted `keys` with exclusive ones. After an error, the transaction
    /// either still has the shared locks or is marked as having lost its locks.
    pub(super) async fn upgrade(
        self: &Arc<Self>,
        txn: &Arc<Txn>,
        keys: Vec<Bytes>,
        params: LockParams,
    ) -> Result<Values> {
        let before = self.read_locked(txn, keys.clone()).await?;
        let locked_ts = txn.locks.lock().for_update_ts;
        // Get the timestamp for the exclusive locks in advance, to shorten the time without a lock.
        self.timestamp_from(locked_ts.next()).await?;
        self.wait_until_only_holder(txn, &keys, params).await?;
        let unfinished = UnfinishedUpgrade(Some(txn));
        txn.locks.lock().released_ts = locked_ts;
        self.release_locks(txn, locked_ts, keys.clone()).await;
        txn.locks.lock().expects_shared_blocker = true;
        let primary = primary_or(txn, &keys[0]);
        let params = LockParams {
            wait: params.time_left().max(INTERRUPTED_UPGRADE_WAIT),
            ..LockParams::no_wait(LockKind::Exclusive)
        };
        match self.lock_new(txn, primary, &keys, params).await {
            Ok(after) if after == before => {
                unfinished.finish();
                Ok(after)
            }
            Err(e @ Error::Deadlock { .. }) => Err(e),
            Ok(_) | Err(Error::LockTimeout { .. }) => Err(txn.lose_locks(UPGRADE_FAILED)),
            Err(e) => Err(txn.lose_locks(&format!("upgrading a shared lock failed: {e}"))),
        }
    }

    async fn wait_until_only_holder(&self, txn: &Txn, keys: &[Bytes], params: LockParams) -> Result<()> {
        let limit = params.wait.saturating_add(self.cluster.options.retry_time);
        loop {
            let mut others = self.check_held(txn, keys, Timestamp::MAX).await?;
            let Some(key) = others.first().map(|lock| lock.key.clone()) else {
                return Ok(());
            };
            if params.began.elapsed() > limit {
                params.check_may_wait(&others[0])?;
            }
            if !params.wait.is_zero() {
                // This request fails, but it makes the shared lock shrink-only.
                let request = PessimisticLockRequest {
                    primary_lock: anchor_key(txn.start_ts),
                    for_update_ts: txn.locks.lock().for_update_ts.0,
                    ..self.lock_request(txn, Op::PessimisticLock, from_ref(&key), Duration::ZERO)
                };
                let mut backoff = self.cluster.backoff("upgrading a shared lock");
                self.cluster.by_key(&key, &request, &mut backoff).await?;
            }
            others.retain(|lock| lock.key == key);
            self.wait_for_sharers(txn, others, params).await?;
        }
    }

    /// Upgrades the shared locks on the sorted `keys`, which a commit writes. Another holder is a write
    /// conflict.
    pub(crate) async fn upgrade_for_commit(self: &Arc<Self>, txn: &Arc<Txn>, keys: Vec<Bytes>) -> Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        self.registry.check_room(txn, keys.iter())?;
        match Box::pin(self.upgrade(txn, keys, LockParams::no_wait(LockKind::Exclusive))).await {
            Err(Error::LockNotAvailable { key, holder }) => Err(Error::WriteConflict {
                key,
                start_ts: txn.start_ts,
                conflict_ts: holder,
            }),
            outcome => outcome.map(drop),
        }
    }

    /// Fails with `LocksLost` unless the store has the transaction's locks on all of the sorted `keys`.
    /// Returns the locks on these keys of the other transactions that started at or before `began`.
    pub(super) async fn check_held(
        &self,
        txn: &Txn,
        keys: &[Bytes],
        began: Timestamp,
    ) -> Result<Vec<LockInfo>> {
        let mut locks = self.cluster.locks_on(keys, began).await?;
        let all = locks.len();
        locks.retain(|lock| lock.lock_version != txn.start_ts.0);
        if all - locks.len() < keys.len() {
            return Err(txn.lose_locks("a lock has expired, or its store has restarted"));
        }
        Ok(locks)
    }

    /// Fails with `LocksLost` unless all of the transaction's shared locks still exist.
    pub(crate) async fn check_shared_locks(&self, txn: &Txn) -> Result<()> {
        if !txn.locks.lock().has_shared {
            return Ok(());
        }
        let is_large = txn.locks.lock().is_large;
        let mut locks = txn.sorted_locks()?;
        loop {
            let mut read = || locks.by_ref().take(KEYS_PER_STEP).collect::<Result<Vec<_>>>();
            let step = if is_large { off_the_runtime(read)? } else { read()? };
            if step.is_empty() {
                return Ok(());
            }
            let shared = step.into_iter().filter(|(_, held)| held.kind.is_shared());
            let keys: Vec<Bytes> = shared.map(|(key, _)| key).collect();
            Box::pin(self.check_held(txn, &keys, txn.start_ts)).await?;
        }
    }
}

#[cfg(test)]
#[test]
fn anchors_of_consecutive_transactions_use_all_regions() {
    let (bounds, first) = (anchor_boundaries(), Timestamp::from_millis(1_800_000_000_000));
    for step in [1, 1 << Timestamp::LOGICAL_BITS] {
        let mut counts = [0; ANCHOR_REGIONS];
        for key in (0..800).map(|at| anchor_key(Timestamp(first.0 + at * step))) {
            counts[bounds.partition_point(|bound| *bound <= key) - 1] += 1;
        }
        assert!(counts.iter().all(|count| (80..120).contains(count)), "{counts:?}");
    }
}
