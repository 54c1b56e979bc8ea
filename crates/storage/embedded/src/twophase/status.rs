//! Checks the status of a two-phase transaction through its primary key or its secondary keys.

use std::sync::Arc;

use bytes::Bytes;

use super::TwoPhase;
use super::error::{TxnError, TxnResult};
use super::persistence::FinalStatus;
use super::record::{LockInfo, LockRecord};
use ilmenite_store::Timestamp;

#[derive(Debug, Clone)]
pub struct CheckStatusRequest {
    pub primary: Bytes,
    pub start_ts: Timestamp,
    /// The reader's timestamp. If possible, the lock's `min_commit_ts` is raised so that the transaction
    /// commits after this timestamp.
    pub caller_start_ts: Timestamp,
    /// The current time, which determines whether the primary lock has expired.
    pub now: Timestamp,
    pub rollback_if_not_exist: bool,
    /// Whether the caller is resolving a pessimistic lock. If so, a missing primary lock or an expired
    /// pessimistic primary lock does not roll back the transaction.
    pub resolving_pessimistic: bool,
    pub verify_is_primary: bool,
}

#[derive(Debug, Clone)]
pub enum TxnStatus {
    Locked {
        lock: LockInfo,
        /// Whether the transaction is guaranteed not to commit at or before the caller's timestamp.
        pushed: bool,
    },
    Committed(Timestamp),
    /// The transaction had already been rolled back before this request.
    RolledBack,
    /// This request rolled back the transaction, because its primary lock had expired.
    Expired,
    /// The expired pessimistic primary lock was removed, and the transaction's outcome remains undecided.
    PessimisticExpired,
    /// The transaction had no primary lock and no status, and this request marked it as rolled back.
    NotFoundRolledBack,
    NotFoundDoNothing,
}

impl TwoPhase {
    pub async fn check_status(&self, request: &CheckStatusRequest) -> TxnResult<TxnStatus> {
        self.core.check_open()?;
        let CheckStatusRequest { start_ts, now, .. } = *request;
        let primary = &request.primary;
        // TiKV refuses even if the key has the transaction's commit record.
        if let Some(shared) = self.index().shared.get(primary) {
            return Err(TxnError::PrimaryIsShared(shared));
        }
        let keys = std::slice::from_ref(primary);
        let latch = self.latch(start_ts).await;
        let status = self.final_status(start_ts)?;
        let lock = self.index().own(primary, start_ts);
        match (status, &lock) {
            (Some(status), lock) => {
                if lock.as_ref().is_some_and(|lock| !lock.is_prewrite()) {
                    self.drop_pessimistic(primary, start_ts);
                }
                return Ok(match status {
                    FinalStatus::Committed(ts) => TxnStatus::Committed(ts),
                    FinalStatus::RolledBack => TxnStatus::RolledBack,
                });
            }
            (None, None) => {}
            (None, Some(lock)) if request.verify_is_primary && lock.primary != *primary => {
                if request.resolving_pessimistic || lock.is_prewrite() {
                    return Err(TxnError::PrimaryMismatch(info(primary, lock).into()));
                }
                // The caller found a prewrite lock that names this key as the primary, which is final. The
                // pessimistic lock here names a different, earlier primary, so it is stale and is removed.
                self.drop_pessimistic(primary, start_ts);
            }
            (None, Some(lock)) if lock.expired(now) => {
                if !lock.is_prewrite() && request.resolving_pessimistic {
                    self.drop_pessimistic(primary, start_ts);
                    return Ok(TxnStatus::PessimisticExpired);
                }
                self.finish(start_ts, keys, FinalStatus::RolledBack, None, latch)
                    .await?;
                return Ok(TxnStatus::Expired);
            }
            (None, Some(lock)) => return Ok(self.push(request, lock)),
        }
        self.check_age(start_ts)?;
        if !request.rollback_if_not_exist {
            return Err(TxnError::TxnNotFound {
                start_ts,
                primary: primary.clone(),
            });
        }
        if request.resolving_pessimistic {
            return Ok(TxnStatus::NotFoundDoNothing);
        }
        self.finish(start_ts, keys, FinalStatus::RolledBack, None, latch)
            .await?;
        Ok(TxnStatus::NotFoundRolledBack)
    }

    /// Raises an active transaction's `min_commit_ts` above the caller's timestamp, if the transaction tracks
    /// `min_commit_ts`. The change is not persisted, because recovery raises the `min_commit_ts` of primary
    /// locks above all timestamps allocated before the restart.
    fn push(&self, request: &CheckStatusRequest, lock: &Arc<LockRecord>) -> TxnStatus {
        let caller = request.caller_start_ts;
        let mut lock = LockRecord::clone(lock);
        let may_push = lock.min_commit_ts > Timestamp::ZERO && caller < Timestamp::MAX;
        if may_push && caller >= lock.min_commit_ts {
            lock.min_commit_ts = caller.next();
            if request.now < Timestamp::MAX {
                lock.min_commit_ts = lock.min_commit_ts.max(request.now);
            }
            self.index().put(request.primary.clone(), lock.clone());
        }
        let pushed = caller == Timestamp::MAX || (caller > Timestamp::ZERO && lock.min_commit_ts > caller);
        TxnStatus::Locked {
            lock: LockInfo {
                key: request.primary.clone(),
                lock,
            },
            pushed,
        }
    }

    /// Returns the transaction's prewrite locks on the keys, or its final status if it has one. If a lock is
    /// missing and the transaction is undecided, the transaction is rolled back.
    pub async fn check_secondaries(
        &self,
        start_ts: Timestamp,
        keys: &[Bytes],
    ) -> TxnResult<Result<Vec<LockInfo>, FinalStatus>> {
        self.core.check_open()?;
        let latch = self.latch(start_ts).await;
        if let Some(status) = self.final_status(start_ts)? {
            return Ok(Err(status));
        }
        let mut locks = Vec::with_capacity(keys.len());
        for key in keys {
            match self.index().own(key, start_ts) {
                Some(lock) if lock.is_prewrite() => locks.push(info(key, &lock)),
                _ => {
                    let keys = std::slice::from_ref(key);
                    self.finish(start_ts, keys, FinalStatus::RolledBack, None, latch)
                        .await?;
                    return Ok(Err(FinalStatus::RolledBack));
                }
            }
        }
        Ok(Ok(locks))
    }
}

fn info(key: &Bytes, lock: &LockRecord) -> LockInfo {
    LockInfo {
        key: key.clone(),
        lock: lock.clone(),
    }
}
