//! Resolves other transactions' locks that reads and writes encounter. The status of a lock's owner is read
//! from its primary key, and the locks are removed once the owner has ended.
//!
//! A reader does not wait for the locks of a committed or rolled-back transaction to be removed. It tells the
//! store to return the values in those locks or to ignore them, and the locks are removed in the background. A
//! lock whose owner has sent no heartbeat within the lock's TTL is rolled back. The locks of an ingest have
//! their own rules (see `ingest_lock`).
//!
//! A reader normally passes the lock of a live transaction by pushing that transaction's commit timestamp
//! past its own. A transaction that validates its reads must then validate them again, and would never commit
//! on a frequently read key. Readers therefore first wait for such a transaction. Two validating transactions
//! cannot wait for each other, because the older one always pushes. This affects only progress, not results.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_proto::kvrpcpb::{
    Action, CheckSecondaryLocksRequest, CheckTxnStatusRequest, CheckTxnStatusResponse, LockInfo, Op,
    PessimisticRollbackRequest, ResolveLockRequest,
};
use ilmenite_store::{Error, KeyRange, Result, Timestamp, key_successor};
use tokio::time::Instant;

use crate::backoff::{Backoff, BackoffReason};
use crate::cluster::Cluster;
use crate::ingest_lock;
use crate::lock_scan::{holders, is_shared};
use crate::metrics::METRICS;
use crate::outcome::Outcome;

/// The transaction size, in keys per region, below which locks are resolved key by key instead of by scanning
/// the region.
const LITE_KEYS: u64 = 64;
/// The maximum total size of the keys in one request.
const BATCH_BYTES: usize = 64 << 10;
/// A flag in a lock's `txn_size`, which TiKV only stores. It marks a transaction that validates its reads.
pub(crate) const VALIDATING: u64 = 1 << 62;
/// The time for which a reader waits for validating transactions before it pushes them.
const VALIDATION_WAIT: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LockOwnerStatus {
    Ended(Outcome),
    Alive {
        left: Duration,
        /// Whether the lock's owner has been forced to commit, if at all, after the reader's timestamp. The
        /// reader may then ignore the lock.
        pushed: bool,
    },
}

/// The status of the transactions whose locks a reader has encountered at its timestamp. It is sent with each
/// of the reader's requests.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReadView {
    /// The start timestamps of transactions whose locks the reader ignores.
    pub resolved: Vec<u64>,
    /// The start timestamps of committed transactions whose locks hold values that are visible to the reader.
    pub committed: Vec<u64>,
    /// The reader's own start timestamp, if it is a transaction that is validating its reads.
    pub validator: Option<Timestamp>,
    /// The time at which the reader first waited for a validating transaction.
    pub waiting: Option<Instant>,
}

impl ReadView {
    /// Returns whether a read at `ts` should wait for the owner of `lock` instead of pushing it.
    fn waits_for(&mut self, lock: &LockInfo, ts: Timestamp) -> bool {
        let owner = lock.lock_version;
        // The size in a lock of TiKV's pipelined DML has all bits set. A read at the maximum timestamp never
        // pushes.
        if lock.txn_size / VALIDATING != 1
            || ts == Timestamp::MAX
            || self.validator.is_some_and(|own| own.0 < owner)
        {
            return false;
        }
        self.waiting.get_or_insert_with(Instant::now).elapsed() < VALIDATION_WAIT
    }

    fn knows(&self, start_ts: u64) -> bool {
        self.resolved.contains(&start_ts) || self.committed.contains(&start_ts)
    }
}

/// The result of a writer's attempt to resolve a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LockResolution {
    /// The lock was removed.
    Cleared,
    Alive {
        start_ts: Timestamp,
        pessimistic: bool,
    },
}

pub(crate) fn is_pessimistic(lock: &LockInfo) -> bool {
    matches!(lock.lock_type(), Op::PessimisticLock | Op::SharedPessimisticLock)
}

pub(crate) fn locked(lock: &LockInfo) -> Error {
    Error::Unavailable(format!(
        "a key is locked by transaction {}, which is still active",
        lock.lock_version
    ))
}

/// Returns the remaining TTL of a lock at the time `now`.
fn time_left(start_ts: u64, ttl_ms: u64, now: Timestamp) -> Duration {
    let end = Timestamp(start_ts).millis().saturating_add(ttl_ms);
    Duration::from_millis(end.saturating_sub(now.millis()))
}

fn ended(answer: &CheckTxnStatusResponse) -> (Outcome, bool) {
    if answer.commit_version > 0 {
        return (Outcome::Committed(Timestamp(answer.commit_version)), true);
    }
    // Removing a pessimistic lock leaves no rollback record, so its transaction may lock the key again and
    // still commit. Such a rollback is not final and must not be cached.
    let for_good = matches!(
        answer.action(),
        Action::NoAction | Action::LockNotExistRollback | Action::TtlExpireRollback
    );
    (Outcome::RolledBack, for_good)
}

impl Cluster {
    /// Returns the status of the transaction that owns `lock`. If the owner is alive, the store tries to push
    /// its commit timestamp past `reader`, which is zero for a writer. With `force`, an uncommitted owner is
    /// rolled back even if it is alive.
    pub(crate) async fn txn_status(
        &self,
        lock: &LockInfo,
        reader: Timestamp,
        force: bool,
        backoff: &mut Backoff,
    ) -> Result<LockOwnerStatus> {
        if let Some(commit_ts) = ingest_lock::commit_ts(lock) {
            return Ok(LockOwnerStatus::Ended(Outcome::Committed(commit_ts)));
        }
        if let Some(outcome) = self.outcomes.get(lock.lock_version, &lock.primary_lock) {
            return Ok(LockOwnerStatus::Ended(outcome));
        }
        let pessimistic = is_pessimistic(lock);
        let mut request = CheckTxnStatusRequest {
            primary_key: lock.primary_lock.clone(),
            lock_ts: lock.lock_version,
            caller_start_ts: reader.0,
            rollback_if_not_exist: force,
            resolving_pessimistic_lock: pessimistic,
            verify_is_primary: true,
            ..CheckTxnStatusRequest::default()
        };
        loop {
            let now = self.timestamp().await?;
            request.current_ts = if force { u64::MAX } else { now.0 };
            let mut answer = self.by_key(&lock.primary_lock, &request, backoff).await?;
            match answer.error.take() {
                None => {}
                Some(e) if e.txn_not_found.is_some() => {
                    let ttl_ms = match lock.lock_ttl {
                        0 => self.ttl_of(lock).await?,
                        ttl_ms => ttl_ms,
                    };
                    let left = time_left(lock.lock_version, ttl_ms, now);
                    if left.is_zero() {
                        request.rollback_if_not_exist = true;
                        continue;
                    }
                    // The primary key has no lock or commit record, but this lock has not expired, so treat
                    // its owner as alive. Either the primary key's prewrite is still in flight or blocked by
                    // the caller, or the owner has released its primary pessimistic lock but not yet this
                    // lock.
                    return Ok(LockOwnerStatus::Alive { left, pushed: false });
                }
                Some(e) if e.primary_mismatch.is_some() && pessimistic => {
                    return Ok(LockOwnerStatus::Ended(Outcome::RolledBack));
                }
                Some(e)
                    if e.primary_mismatch
                        .iter()
                        .flat_map(|m| &m.lock_info)
                        .any(is_shared) =>
                {
                    if let Some(outcome) = Box::pin(self.outcome_under_shared_lock(lock, backoff)).await? {
                        return Ok(LockOwnerStatus::Ended(outcome));
                    }
                    backoff.wait(BackoffReason::Lock, "lock", locked(lock)).await?;
                    continue;
                }
                Some(e) => return Err(crate::key_error::to_error(*e, reader)),
            }
            if answer.lock_ttl == 0 {
                let (outcome, for_good) = ended(&answer);
                if for_good {
                    self.outcomes.put(lock.lock_version, &lock.primary_lock, outcome);
                }
                return Ok(LockOwnerStatus::Ended(outcome));
            }
            let left = time_left(lock.lock_version, answer.lock_ttl, now);
            let primary = answer.lock_info.take();
            if let Some(primary) = primary.filter(|p| p.use_async_commit && (left.is_zero() || force)) {
                match self.async_commit_outcome(&primary, backoff).await? {
                    Some(outcome) => {
                        self.outcomes.put(lock.lock_version, &lock.primary_lock, outcome);
                        return Ok(LockOwnerStatus::Ended(outcome));
                    }
                    // One of the locks is not an async commit lock, so the transaction fell back to two-phase
                    // commit.
                    None => {
                        request.force_sync_commit = true;
                        backoff
                            .wait(BackoffReason::Region, "async_commit", locked(lock))
                            .await?;
                        continue;
                    }
                }
            }
            return Ok(LockOwnerStatus::Alive {
                left,
                pushed: answer.action() == Action::MinCommitTsPushed,
            });
        }
    }

    /// Determines the outcome of a transaction on whose primary key others now hold a shared lock. TiKV
    /// refuses `CheckTxnStatus` on such a key, but `CheckSecondaryLocks` also finds the commit record or
    /// writes a rollback record. Returns `None` if the transaction has prewritten the key in the meantime.
    async fn outcome_under_shared_lock(
        &self,
        lock: &LockInfo,
        backoff: &mut Backoff,
    ) -> Result<Option<Outcome>> {
        let request = CheckSecondaryLocksRequest {
            keys: vec![lock.primary_lock.clone()],
            start_version: lock.lock_version,
            ..CheckSecondaryLocksRequest::default()
        };
        let answer = self.by_key(&lock.primary_lock, &request, backoff).await?;
        let outcome = match (answer.error, answer.commit_ts) {
            (Some(e), _) => return Err(crate::key_error::to_error(*e, Timestamp::ZERO)),
            _ if !answer.locks.is_empty() => return Ok(None),
            (None, 0) => Outcome::RolledBack,
            (None, ts) => Outcome::Committed(Timestamp(ts)),
        };
        self.outcomes.put(lock.lock_version, &lock.primary_lock, outcome);
        Ok(Some(outcome))
    }

    /// Determines the outcome of this node's own commit after a failure. Checks the primary key and rolls the
    /// transaction back if it has not committed. An error means that the outcome is still unknown.
    pub(crate) async fn decide(&self, primary: &Bytes, start_ts: Timestamp) -> Result<Outcome> {
        let own = LockInfo {
            primary_lock: primary.clone(),
            lock_version: start_ts.0,
            key: primary.clone(),
            ..LockInfo::default()
        };
        let mut backoff = self.backoff("checking the outcome of a commit");
        match self.txn_status(&own, Timestamp::ZERO, true, &mut backoff).await {
            Ok(LockOwnerStatus::Ended(outcome)) => Ok(outcome),
            Ok(LockOwnerStatus::Alive { .. }) => Err(Error::Undetermined(
                "the store still reports the transaction as active after a forced rollback".into(),
            )),
            Err(e) => Err(Error::Undetermined(e.to_string())),
        }
    }

    /// Fetches a lock's TTL when the store omitted it, as it does in responses to pessimistic transactions. A
    /// lock that has since disappeared is reported as never expiring, so that the caller retries its request.
    async fn ttl_of(&self, lock: &LockInfo) -> Result<u64> {
        // Scan for the lock, because `MvccGetByKey` reports a TTL of zero for a pessimistic lock.
        let range = KeyRange::point(lock.key.to_vec());
        let (found, _) = self.first_locks(range, Timestamp(lock.lock_version)).await?;
        let same = found.iter().find(|l| l.lock_version == lock.lock_version);
        Ok(same.map_or(u64::MAX, |l| l.lock_ttl))
    }

    /// Determines the outcome of another client's expired async commit transaction. It is committed if all of
    /// its keys are locked, at the greatest of their `min_commit_ts` values. Returns `None` if the
    /// transaction fell back to two-phase commit.
    async fn async_commit_outcome(
        &self,
        primary: &LockInfo,
        backoff: &mut Backoff,
    ) -> Result<Option<Outcome>> {
        let mut commit_ts = primary.min_commit_ts;
        let mut decided = None;
        let mut ordinary = false;
        let start_version = primary.lock_version;
        self.by_keys(
            primary.secondaries.clone(),
            BATCH_BYTES,
            backoff,
            |keys| CheckSecondaryLocksRequest {
                keys: keys.to_vec(),
                start_version,
                ..CheckSecondaryLocksRequest::default()
            },
            |keys, answer| {
                let result = match answer.error {
                    Some(e) => Err(crate::key_error::to_error(*e, Timestamp::ZERO)),
                    None => Ok(Vec::new()),
                };
                if answer.locks.len() < keys.len() {
                    decided = Some(match answer.commit_ts {
                        0 => Outcome::RolledBack,
                        ts => Outcome::Committed(Timestamp(ts)),
                    });
                }
                for lock in answer.locks {
                    ordinary |= !lock.use_async_commit;
                    commit_ts = commit_ts.max(lock.min_commit_ts);
                }
                std::future::ready(result)
            },
        )
        .await?;
        Ok(match decided {
            Some(outcome) => Some(outcome),
            None if ordinary => None,
            None => Some(Outcome::Committed(Timestamp(commit_ts))),
        })
    }

    /// Resolves locks that all belong to one finished transaction.
    pub(crate) async fn clear_locks(
        &self,
        locks: &[LockInfo],
        outcome: Outcome,
        backoff: &mut Backoff,
    ) -> Result<()> {
        let mut locks = Cow::Borrowed(locks);
        loop {
            match self.send_resolutions(&locks, outcome, backoff).await {
                // Another client has committed one of the locks, and an SST file has replaced its commit record.
                Err(Error::LocksLost(why)) if ingest_lock::commit_ts(&locks[0]).is_some() => {
                    backoff
                        .wait(BackoffReason::Lock, "lock", Error::Unavailable(why))
                        .await?;
                    let keys = locks.iter().map(|lock| lock.key.clone()).collect();
                    locks = Cow::Owned(self.locks_of_same_owner(&locks[0], keys).await?);
                }
                cleared => return cleared,
            }
        }
    }

    /// Returns the current locks on `keys` that have the same owner as `lock`.
    pub(crate) async fn locks_of_same_owner(
        &self,
        lock: &LockInfo,
        mut keys: Vec<Bytes>,
    ) -> Result<Vec<LockInfo>> {
        keys.sort_unstable();
        let mut locks = Box::pin(self.locks_on(&keys, Timestamp(lock.lock_version))).await?;
        locks.retain(|other| has_same_owner(lock, other));
        Ok(locks)
    }

    async fn send_resolutions(
        &self,
        locks: &[LockInfo],
        outcome: Outcome,
        backoff: &mut Backoff,
    ) -> Result<()> {
        let Some(first) = locks.first() else {
            return Ok(());
        };
        let start_version = first.lock_version;
        let keys = |pessimistic| -> Vec<Bytes> {
            let of_kind = locks.iter().filter(|l| is_pessimistic(l) == pessimistic);
            of_kind.map(|l| l.key.clone()).collect()
        };
        let (pessimistic, written) = (keys(true), keys(false));
        if !pessimistic.is_empty() {
            let greatest = locks
                .iter()
                .map(|l| l.lock_for_update_ts)
                .max()
                .unwrap_or_default();
            let for_update_ts = if greatest == 0 { u64::MAX } else { greatest };
            self.pessimistic_rollback(start_version, for_update_ts, pessimistic, backoff)
                .await?;
        }
        if !written.is_empty() {
            let size = locks.iter().map(|l| l.txn_size).max().unwrap_or_default();
            let lite = (size & !VALIDATING) < LITE_KEYS;
            let commit_version = match outcome {
                Outcome::Committed(ts) => ts.0,
                Outcome::RolledBack => 0,
            };
            self.by_keys(
                written,
                BATCH_BYTES,
                backoff,
                |keys| ResolveLockRequest {
                    start_version,
                    commit_version,
                    keys: if lite { keys.to_vec() } else { Vec::new() },
                    ..ResolveLockRequest::default()
                },
                |_, answer| {
                    std::future::ready(match answer.error {
                        Some(e) => Err(crate::key_error::to_error(*e, Timestamp::ZERO)),
                        None => Ok(Vec::new()),
                    })
                },
            )
            .await?;
        }
        Ok(())
    }

    pub(crate) async fn pessimistic_rollback(
        &self,
        start_version: u64,
        for_update_ts: u64,
        keys: Vec<Bytes>,
        backoff: &mut Backoff,
    ) -> Result<()> {
        self.by_keys(
            keys,
            BATCH_BYTES,
            backoff,
            |keys| PessimisticRollbackRequest {
                start_version,
                for_update_ts,
                keys: keys.to_vec(),
                ..PessimisticRollbackRequest::default()
            },
            |_, answer| {
                std::future::ready(match answer.errors.into_iter().next() {
                    Some(e) => Err(crate::key_error::to_error(e, Timestamp::ZERO)),
                    None => Ok(Vec::new()),
                })
            },
        )
        .await
    }

    /// Handles the locks that a read at `ts` encountered, after which the caller retries the read with the
    /// updated `view`. Backs off if any of the locks still blocks the read.
    pub(crate) async fn meet_for_read(
        self: &Arc<Self>,
        locks: Vec<LockInfo>,
        ts: Timestamp,
        view: &mut ReadView,
        backoff: &mut Backoff,
    ) -> Result<()> {
        let mut by_txn: BTreeMap<u64, Vec<LockInfo>> = BTreeMap::new();
        for lock in locks {
            by_txn.entry(lock.lock_version).or_default().push(lock);
        }
        let mut in_the_way = None;
        for (start_ts, locks) in by_txn {
            let Some(first) = locks.first().cloned() else {
                continue;
            };
            if ingest_lock::commit_ts(&first).is_some() && !view.knows(start_ts) {
                view.resolved.push(start_ts);
                continue;
            }
            let waits = view.waits_for(&first, ts);
            let reader = if waits { Timestamp::ZERO } else { ts };
            let status = self.txn_status(&first, reader, false, backoff).await?;
            count_met(status);
            let again = view.knows(start_ts);
            match status {
                LockOwnerStatus::Ended(outcome) => {
                    // A transaction that committed at `start_ts + 1` may be an ingest of an earlier release,
                    // whose locks have no marker. They may be older than committed versions of the same keys,
                    // so the reader must not take the values in those locks as the newest.
                    let may_be_ingest = outcome == Outcome::Committed(Timestamp(start_ts).next());
                    if !again && !may_be_ingest {
                        match outcome {
                            Outcome::Committed(commit_ts) if commit_ts <= ts => view.committed.push(start_ts),
                            _ => view.resolved.push(start_ts),
                        }
                        self.clear_in_background(locks, outcome).await;
                    } else {
                        // The reader cannot bypass this lock, so it must wait until the lock is removed.
                        self.clear_locks(&locks, outcome, backoff).await?;
                        in_the_way = Some(first);
                    }
                }
                LockOwnerStatus::Alive { pushed: true, .. } if !again && !waits => {
                    view.resolved.push(start_ts)
                }
                LockOwnerStatus::Alive { .. } => in_the_way = Some(first),
            }
        }
        match in_the_way {
            Some(lock) => backoff.wait(BackoffReason::Lock, "lock", locked(&lock)).await,
            None => Ok(()),
        }
    }

    async fn clear_in_background(self: &Arc<Self>, locks: Vec<LockInfo>, outcome: Outcome) {
        let cluster = self.clone();
        self.in_background(async move {
            let mut backoff = cluster.backoff("resolving locks");
            if let Err(e) = cluster.clear_locks(&locks, outcome, &mut backoff).await {
                tracing::debug!(error = %e, "removing another transaction's locks failed");
            }
        })
        .await;
    }

    /// Handles a lock that a write encountered. Removes the lock if its owner has ended, and does not wait
    /// for a live owner.
    pub(crate) async fn meet_for_write(
        &self,
        lock: &LockInfo,
        backoff: &mut Backoff,
    ) -> Result<LockResolution> {
        for holder in holders(lock.clone()) {
            let resolution = self.meet_all_for_write(&[holder], backoff).await?;
            if resolution != LockResolution::Cleared {
                return Ok(resolution);
            }
        }
        Ok(LockResolution::Cleared)
    }

    /// Like `meet_for_write`, for a non-empty list of locks that have the same owner (see `has_same_owner`).
    pub(crate) async fn meet_all_for_write(
        &self,
        locks: &[LockInfo],
        backoff: &mut Backoff,
    ) -> Result<LockResolution> {
        let lock = &locks[0];
        let status = self.txn_status(lock, Timestamp::ZERO, false, backoff).await?;
        count_met(status);
        match status {
            LockOwnerStatus::Ended(outcome) => {
                let locks = [locks, &self.expired_neighbours(lock).await?[..]].concat();
                self.clear_locks(&locks, outcome, backoff).await?;
                Ok(LockResolution::Cleared)
            }
            LockOwnerStatus::Alive { .. } => Ok(LockResolution::Alive {
                start_ts: Timestamp(lock.lock_version),
                pessimistic: is_pessimistic(lock),
            }),
        }
    }

    /// Returns the pessimistic locks that follow an expired one and have the same owner. A dead node can
    /// leave millions of them, and the store reports only one for each lock request.
    async fn expired_neighbours(&self, lock: &LockInfo) -> Result<Vec<LockInfo>> {
        let left = time_left(lock.lock_version, lock.lock_ttl, self.pd.last_timestamp());
        if !is_pessimistic(lock) || !left.is_zero() {
            return Ok(Vec::new());
        }
        let following = KeyRange::new(key_successor(&lock.key), Bytes::new());
        let (mut locks, _) = self.first_locks(following, Timestamp(lock.lock_version)).await?;
        locks.retain(|other| {
            has_same_owner(lock, other) && other.lock_for_update_ts <= lock.lock_for_update_ts
        });
        Ok(locks)
    }
}

/// Returns whether the status of one primary key applies to both locks.
pub(crate) fn has_same_owner(a: &LockInfo, b: &LockInfo) -> bool {
    (a.lock_version, &a.primary_lock, is_pessimistic(a))
        == (b.lock_version, &b.primary_lock, is_pessimistic(b))
}

fn count_met(status: LockOwnerStatus) {
    let outcome = match status {
        LockOwnerStatus::Ended(Outcome::Committed(_)) => "committed",
        LockOwnerStatus::Ended(Outcome::RolledBack) => "rolled_back",
        LockOwnerStatus::Alive { .. } => "alive",
    };
    METRICS.locks_met.with_label_values(&[outcome]).inc();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_ttl_counts_from_the_start_timestamp() {
        let start = Timestamp::from_millis(1000).0 + 5;
        let at = |ms| time_left(start, 300, Timestamp::from_millis(ms));
        assert_eq!(at(1000), Duration::from_millis(300));
        assert_eq!(at(1250), Duration::from_millis(50));
        assert_eq!(at(1300), Duration::ZERO);
        assert_eq!(at(9000), Duration::ZERO);
    }

    #[test]
    fn only_final_outcomes_are_cached() {
        let answer = |commit_version, action: Action| {
            ended(&CheckTxnStatusResponse {
                commit_version,
                action: action as i32,
                ..CheckTxnStatusResponse::default()
            })
        };
        assert_eq!(
            answer(7, Action::NoAction),
            (Outcome::Committed(Timestamp(7)), true)
        );
        assert_eq!(answer(0, Action::TtlExpireRollback), (Outcome::RolledBack, true));
        assert_eq!(
            answer(0, Action::TtlExpirePessimisticRollback),
            (Outcome::RolledBack, false)
        );
        assert_eq!(
            answer(0, Action::LockNotExistDoNothing),
            (Outcome::RolledBack, false)
        );
    }
}
