//! Acquires and releases the pessimistic locks of two-phase transactions.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::error::{ConflictReason, TxnError, TxnResult, aborted};
use super::record::{LockInfo, LockKind, LockRecord};
use super::{BUSY_LIMIT, BUSY_PAUSE, TwoPhase};
use crate::metrics::METRICS;
use crate::{format, read};
use ilmenite_locks::{HeldKeys, TryLock};
use ilmenite_store::{Error, KeyRange, Timestamp};

#[derive(Debug, Clone)]
pub struct PessimisticLock {
    pub start_ts: Timestamp,
    pub primary: Bytes,
    pub keys: Vec<Bytes>,
    /// For each key at the same index in `keys`, whether the request fails if that key exists.
    pub must_not_exist: Vec<bool>,
    pub ttl_ms: u64,
    /// The statement's read timestamp. A newer version of a key is a write conflict.
    pub for_update_ts: Timestamp,
    /// The maximum time to wait for other transactions' locks. Zero means no waiting.
    pub wait: Duration,
    pub min_commit_ts: Timestamp,
    /// Whether to lock only the keys that exist.
    pub only_if_exists: bool,
    /// Whether to lock a key despite a newer version, and report the conflict in `LockedKey::conflict_ts`.
    pub force: bool,
    pub is_shared: bool,
}

/// The state of a key at the time it was locked.
#[derive(Debug, Clone)]
pub struct LockedKey {
    pub value: Option<Bytes>,
    /// The commit timestamp of the key's newest put or delete, or zero if there is none.
    pub changed_ts: Timestamp,
    /// The commit timestamp of the key's newest version, if it is newer than `for_update_ts`. It is set only
    /// for requests with `force`.
    pub conflict_ts: Option<Timestamp>,
}

impl TwoPhase {
    /// Takes pessimistic locks on all the requested keys, or on none of them.
    pub async fn lock(&self, request: &PessimisticLock) -> TxnResult<Vec<LockedKey>> {
        self.core.check_open()?;
        for key in &request.keys {
            format::check_key(key)?;
        }
        self.check_age(request.start_ts)?;
        let start_ts = request.start_ts;
        let holds = HeldKeys::new(self.lock_table(), start_ts);
        self.wait_for_sharers(request, &holds).await?;

        let _latch = self.latch(start_ts).await;
        if self.final_status(start_ts)?.is_some() {
            return Err(aborted(format!(
                "PessimisticLockRolledBack: transaction {start_ts} has ended"
            )));
        }
        let snapshot = self.core.keyspaces.view();
        let mut results = Vec::with_capacity(request.keys.len());
        let mut new = Vec::with_capacity(request.keys.len());
        for (i, key) in request.keys.iter().enumerate() {
            let own = self.index().own(key, start_ts);
            if !self.lock_table().holds(start_ts, key) {
                return Err(aborted(
                    "another request released the transaction's lock while this request was waiting",
                ));
            }
            if own.as_ref().is_some_and(|own| own.is_prewrite()) {
                return Err(aborted(format!(
                    "LockTypeNotMatch: transaction {start_ts} has prewritten the key"
                )));
            }
            let (newest, written) = read::newest_write(&self.core.keyspaces, &snapshot, key, Timestamp::MAX)?;
            let conflict = || {
                METRICS.conflicts.with_label_values(&["write_conflict"]).inc();
                TxnError::WriteConflict {
                    key: key.clone(),
                    start_ts,
                    conflict_ts: written.unwrap_or_default(),
                    primary: request.primary.clone(),
                    reason: ConflictReason::PessimisticRetry,
                }
            };
            // If the transaction already holds a lock on the key, versions up to that lock's `for_update_ts`
            // are not conflicts, so use the later of the two timestamps.
            let since = own.as_ref().map_or(request.for_update_ts, |own| {
                own.for_update_ts.max(request.for_update_ts)
            });
            let conflict_ts = written.filter(|&ts| ts > since);
            if conflict_ts.is_some() && !request.force {
                return Err(conflict());
            }
            let value = newest.as_ref().and_then(|v| v.value.clone());
            if request.must_not_exist.get(i) == Some(&true) && value.is_some() {
                return Err(match conflict_ts {
                    Some(_) => conflict(),
                    None => TxnError::AlreadyExists { key: key.clone() },
                });
            }
            if request.only_if_exists && value.is_none() && own.is_none() {
                if conflict_ts.is_some() {
                    return Err(conflict());
                }
            } else {
                let lock = LockRecord {
                    kind: LockKind::Pessimistic,
                    start_ts,
                    primary: request.primary.clone(),
                    ttl_ms: own.as_ref().map_or(0, |own| own.ttl_ms).max(request.ttl_ms),
                    for_update_ts: conflict_ts.unwrap_or(since),
                    txn_size: 0,
                    min_commit_ts: own.as_ref().map_or(request.min_commit_ts, |own| {
                        own.min_commit_ts.max(request.min_commit_ts)
                    }),
                    hides: written.is_some(),
                    generation: 0,
                };
                new.push((key.clone(), lock));
            }
            // Like TiKV, return no value to a transaction that already shares the lock.
            let is_repeated = request.is_shared
                && self
                    .index()
                    .shared
                    .get(key)
                    .is_some_and(|lock| lock.has(start_ts));
            results.push(LockedKey {
                value: value.filter(|_| !is_repeated),
                changed_ts: newest.map_or(Timestamp::ZERO, |version| version.ts),
                conflict_ts,
            });
        }
        if request.is_shared {
            self.index().shared.add(new, self.core.options.max_lock_bytes)?;
            return Ok(results);
        }
        for (key, lock) in new {
            self.index().put(key, lock);
        }
        holds.keep(|key| self.index().own(key, start_ts).is_some());
        Ok(results)
    }

    /// Works like `wait_for_all`, and also waits for the shared locks that refuse the request.
    async fn wait_for_sharers(&self, request: &PessimisticLock, holds: &HeldKeys) -> TxnResult<()> {
        let (start_ts, began) = (request.start_ts, Instant::now());
        loop {
            self.wait_for_all(request, began, holds).await?;
            // The transaction's own exclusive lock also refuses a shared request.
            let own = |key: &Bytes| Some((key.clone(), (*self.index().own(key, start_ts)?).clone()));
            if request.is_shared
                && let Some((key, lock)) = request.keys.iter().find_map(own)
            {
                return Err(TxnError::Locked(LockInfo { key, lock }.into()));
            }
            let Some(lock) = self
                .index()
                .shared
                .refuse(start_ts, &request.keys, request.is_shared)
            else {
                return Ok(());
            };
            // The request that makes a lock shrink-only does not wait.
            if !lock.is_shrink_only || began.elapsed() >= request.wait {
                return Err(TxnError::SharedLocked(lock));
            }
            holds.release();
            tokio::time::sleep(BUSY_PAUSE).await;
        }
    }

    /// Acquires all the keys in the lock table. While it waits for one key, it releases the keys that this
    /// request has acquired but not yet recorded as pessimistic locks.
    async fn wait_for_all(
        &self,
        request: &PessimisticLock,
        began: Instant,
        holds: &HeldKeys,
    ) -> TxnResult<()> {
        let start_ts = request.start_ts;
        let deadline = began + request.wait;
        let mut keys: Vec<&Bytes> = request.keys.iter().collect();
        keys.sort_unstable();
        keys.dedup();
        'again: loop {
            for key in &keys {
                let holder =
                    match self
                        .lock_table()
                        .try_lock(start_ts, key, ilmenite_store::LockKind::Exclusive)?
                    {
                        TryLock::New => {
                            holds.add((*key).clone());
                            continue;
                        }
                        TryLock::Own if holds.has(key) || self.index().own(key, start_ts).is_some() => {
                            continue;
                        }
                        TryLock::Own => start_ts,
                        TryLock::Busy(other) => other,
                        TryLock::Committing(ended) => {
                            holds.release();
                            // A closed channel also means that the lock was released.
                            let _ = tokio::time::timeout(BUSY_LIMIT, ended).await;
                            self.check_busy(began, request.wait)?;
                            continue 'again;
                        }
                    };
                holds.release();
                let lock = self.index().own(key, holder).map(|lock| LockInfo {
                    key: (*key).clone(),
                    lock: (*lock).clone(),
                });
                if Instant::now() >= deadline
                    && let Some(lock) = lock
                {
                    return Err(TxnError::Locked(lock.into()));
                }
                if holder == start_ts || request.wait.is_zero() {
                    // Another request holds the key briefly. It will soon either record a prewrite or
                    // pessimistic lock for the key or release the key, so retry.
                    tokio::time::sleep(BUSY_PAUSE).await;
                    self.check_busy(began, request.wait)?;
                    continue 'again;
                }
                let waiting = ilmenite_store::LockRequest {
                    start_ts,
                    keys: vec![(*key).clone()],
                    wait: deadline.saturating_duration_since(Instant::now()).max(BUSY_PAUSE),
                    ..Default::default()
                };
                match self.lock_table().lock(&waiting).await {
                    Ok(acquired) => acquired.keep().into_iter().for_each(|key| holds.add(key)),
                    Err(Error::Deadlock {
                        waiting_for, cycle, ..
                    }) => {
                        return Err(TxnError::Deadlock {
                            lock_ts: waiting_for,
                            key: (*key).clone(),
                            circle: cycle,
                        });
                    }
                    Err(Error::LockTimeout { holder, .. }) => {
                        let Some(lock) = self.index().get(key) else {
                            // The lock was just released, or its new holder has not yet recorded it in
                            // `LockIndex`, so retry.
                            tokio::time::sleep(BUSY_PAUSE).await;
                            self.check_busy(began, request.wait)?;
                            continue 'again;
                        };
                        tracing::debug!(%start_ts, %holder, "lock wait timed out");
                        let lock = LockInfo {
                            key: (*key).clone(),
                            lock: (*lock).clone(),
                        };
                        return Err(TxnError::Locked(lock.into()));
                    }
                    Err(e) => return Err(e.into()),
                }
                // This key is now held, but the other keys were released during the wait, so start again.
                continue 'again;
            }
            return Ok(());
        }
    }

    fn check_busy(&self, began: Instant, wait: Duration) -> TxnResult<()> {
        if began.elapsed() > wait + BUSY_LIMIT {
            return Err(
                Error::Unavailable("timed out waiting for other requests on the same keys".into()).into(),
            );
        }
        Ok(())
    }

    /// Releases the transaction's pessimistic locks that were taken at or before `for_update_ts`. If `keys`
    /// is empty, it applies to all keys of the transaction.
    pub async fn unlock(
        &self,
        start_ts: Timestamp,
        for_update_ts: Timestamp,
        keys: &[Bytes],
    ) -> TxnResult<()> {
        self.core.check_open()?;
        let _latch = self.latch(start_ts).await;
        let is_own = |lock: &LockRecord| lock.start_ts == start_ts && lock.for_update_ts <= for_update_ts;
        self.index().shared.remove(keys, is_own);
        let all;
        let keys = if keys.is_empty() {
            self.index().shared.remove_in(&KeyRange::default(), is_own);
            all = self.lock_table().keys_of(start_ts);
            &all
        } else {
            keys
        };
        for key in keys {
            let lock = self.index().own(key, start_ts);
            if lock.is_some_and(|lock| !lock.is_prewrite() && lock.for_update_ts <= for_update_ts) {
                self.drop_pessimistic(key, start_ts);
            }
        }
        Ok(())
    }

    /// Removes a pessimistic lock from the index and the lock table. The caller must hold the transaction's
    /// latch and have verified that the lock is pessimistic.
    pub(crate) fn drop_pessimistic(&self, key: &Bytes, start_ts: Timestamp) {
        self.index().remove(key, start_ts);
        self.lock_table()
            .unlock(start_ts, Some(std::slice::from_ref(key)));
    }
}
