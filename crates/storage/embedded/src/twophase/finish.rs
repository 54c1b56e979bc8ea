//! Finishes two-phase transactions: commit, rollback and lock resolution.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::OwnedMutexGuard;

use super::error::{TxnError, TxnResult, aborted};
use super::persistence::{FinalStatus, lock_value, status_row, version_of};
use super::record::{LockInfo, LockRecord};
use super::{Guard, SharedLock, TwoPhase};
use crate::commit;
use crate::commit::write::{CommitAt, PlainWrite, WriteRequest};
use crate::transactions::Transactions;
use ilmenite_locks::HeldKeys;
use ilmenite_store::{KeyRange, Timestamp};

/// The maximum number of locks resolved in one batch.
const RESOLVE_KEYS: usize = 4096;

/// The commit timestamp of a committed transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommittedAt(pub Timestamp);

impl TwoPhase {
    /// Converts the transaction's prewrite locks on the keys into versions. The first successful call decides
    /// the transaction's outcome.
    pub async fn commit(
        &self,
        start_ts: Timestamp,
        keys: &[Bytes],
        commit_ts: Timestamp,
    ) -> TxnResult<CommittedAt> {
        self.core.check_open()?;
        if commit_ts <= start_ts || commit_ts > self.core.oracle.last() {
            return Err(aborted(format!(
                "InvalidTxnTso: start_ts {start_ts}, commit_ts {commit_ts}"
            )));
        }
        let latch = self.latch(start_ts).await;
        let status = self.final_status(start_ts)?;
        let not_found = |key: &Bytes| TxnError::LockNotFound {
            key: key.clone(),
            start_ts,
        };
        let commit_ts = match status {
            Some(FinalStatus::RolledBack) => {
                return Err(not_found(keys.first().unwrap_or(&Bytes::new())));
            }
            Some(FinalStatus::Committed(ts)) => ts,
            None => commit_ts,
        };
        for key in keys {
            match self.index().own(key, start_ts) {
                Some(lock) if status.is_none() && commit_ts < lock.min_commit_ts => {
                    return Err(TxnError::CommitTooEarly {
                        key: key.clone(),
                        start_ts,
                        commit_ts,
                        min_commit_ts: lock.min_commit_ts,
                    });
                }
                Some(_) => {}
                None if status.is_some() => {}
                None => return Err(not_found(key)),
            }
        }
        self.finish(start_ts, keys, FinalStatus::Committed(commit_ts), status, latch)
            .await?;
        Ok(CommittedAt(commit_ts))
    }

    /// Rolls back the transaction's locks on the keys and marks the transaction as rolled back, so that a
    /// delayed prewrite fails.
    pub async fn rollback(&self, start_ts: Timestamp, keys: &[Bytes]) -> TxnResult<()> {
        self.core.check_open()?;
        let latch = self.latch(start_ts).await;
        self.roll_back(start_ts, keys, latch).await
    }

    async fn roll_back(
        &self,
        start_ts: Timestamp,
        keys: &[Bytes],
        latch: OwnedMutexGuard<()>,
    ) -> TxnResult<()> {
        let status = self.final_status(start_ts)?;
        if let Some(FinalStatus::Committed(ts)) = status {
            return Err(aborted(format!(
                "Committed: transaction {start_ts} is committed at {ts}"
            )));
        }
        self.finish(start_ts, keys, FinalStatus::RolledBack, status, latch)
            .await
    }

    /// Commits or rolls back the transaction's locks on the keys according to `status`, and stores that
    /// status. `before` is the status that is already stored, if any.
    pub(crate) async fn finish(
        &self,
        start_ts: Timestamp,
        keys: &[Bytes],
        status: FinalStatus,
        before: Option<FinalStatus>,
        latch: OwnedMutexGuard<()>,
    ) -> TxnResult<()> {
        let locks_keyspace = self.keyspaces()?.locks.clone();
        self.index().shared.remove(keys, |lock| lock.start_ts == start_ts);
        let mut versions = Vec::new();
        let mut rows = Vec::new();
        let mut gone = Vec::new();
        for key in keys {
            let Some(lock) = self.index().own(key, start_ts) else {
                continue;
            };
            gone.push(key.clone());
            if !lock.is_prewrite() {
                // A pessimistic lock left by an aborted statement writes nothing, on either commit or
                // rollback.
                continue;
            }
            if matches!(status, FinalStatus::Committed(_)) {
                versions.push(version_of(&self.core.keyspaces, key)?);
            }
            rows.push(PlainWrite {
                keyspace: locks_keyspace.clone(),
                key: key.to_vec(),
                value: None,
            });
        }
        // A rollback always decides the transaction. A commit decides it only if at least one prewrite lock
        // is committed.
        let decides = before.is_none() && (status == FinalStatus::RolledBack || !rows.is_empty());
        if decides {
            rows.push(status_row(&self.core.keyspaces, start_ts, status)?);
        }
        if rows.is_empty() {
            for key in &gone {
                self.drop_pessimistic(key, start_ts);
            }
            return Ok(());
        }
        let guard = Guard {
            holds: HeldKeys::new(self.lock_table(), start_ts),
            _latch: latch,
        };
        let applied = Box::new(move |transactions: &Transactions| {
            for key in &gone {
                transactions.index.remove(key, start_ts);
            }
            transactions.locks.unlock(start_ts, Some(&gone));
            drop(guard);
        });
        // Sync only the write that decides the transaction. Later lock resolution can be repeated after a
        // crash.
        let mut request = WriteRequest::of_rows(rows, decides, applied);
        request.urgent = true;
        if let FinalStatus::Committed(ts) = status {
            request.at = CommitAt::Given(ts);
            request.versions = versions;
            request.prewritten_by = Some(start_ts);
        }
        commit::submit(&self.core, request).await?;
        Ok(())
    }

    /// Resolves the locks of a transaction whose final status is known: the locks on `keys` if given, and
    /// otherwise all its locks in the range.
    pub async fn resolve(
        &self,
        start_ts: Timestamp,
        status: FinalStatus,
        range: &KeyRange,
        keys: Option<&[Bytes]>,
    ) -> TxnResult<()> {
        self.core.check_open()?;
        if keys.is_none() {
            self.index()
                .shared
                .remove_in(range, |lock| lock.start_ts == start_ts);
        }
        loop {
            let found;
            let (batch, last) = match keys {
                Some(keys) => (keys, true),
                None => {
                    let own = |_: &Bytes, lock: &LockRecord| lock.start_ts == start_ts;
                    let locks = self.index().scan(range, RESOLVE_KEYS, own);
                    found = locks.into_iter().map(|l| l.key).collect::<Vec<_>>();
                    (&found[..], found.len() < RESOLVE_KEYS)
                }
            };
            if batch.is_empty() {
                return Ok(());
            }
            let latch = self.latch(start_ts).await;
            match status {
                FinalStatus::RolledBack => self.roll_back(start_ts, batch, latch).await?,
                FinalStatus::Committed(commit_ts) => {
                    if commit_ts <= start_ts {
                        return Err(aborted(format!(
                            "InvalidTxnTso: start_ts {start_ts}, commit_ts {commit_ts}"
                        )));
                    }
                    let before = self.final_status(start_ts)?;
                    if before == Some(FinalStatus::RolledBack) {
                        return Err(TxnError::LockNotFound {
                            key: batch[0].clone(),
                            start_ts,
                        });
                    }
                    let status = before.unwrap_or(status);
                    self.finish(start_ts, batch, status, before, latch).await?;
                }
            }
            if last {
                return Ok(());
            }
        }
    }

    /// Rolls back the transaction's lock on the key if the lock has expired at `now`, or unconditionally if
    /// `now` is `None`. Returns the commit timestamp instead if the transaction has committed.
    pub async fn clean_up(
        &self,
        key: &Bytes,
        start_ts: Timestamp,
        now: Option<Timestamp>,
    ) -> TxnResult<Option<CommittedAt>> {
        self.core.check_open()?;
        let latch = self.latch(start_ts).await;
        if let Some(FinalStatus::Committed(ts)) = self.final_status(start_ts)? {
            return Ok(Some(CommittedAt(ts)));
        }
        if let (Some(lock), Some(now)) = (self.index().own(key, start_ts), now)
            && !lock.expired(now)
        {
            let lock = LockInfo {
                key: key.clone(),
                lock: (*lock).clone(),
            };
            return Err(TxnError::Locked(lock.into()));
        }
        self.roll_back(start_ts, std::slice::from_ref(key), latch).await?;
        Ok(None)
    }

    /// Extends the TTL of the transaction's primary lock to at least `ttl_ms`. Returns the resulting TTL in
    /// milliseconds.
    pub async fn heart_beat(&self, primary: &Bytes, start_ts: Timestamp, ttl_ms: u64) -> TxnResult<u64> {
        self.core.check_open()?;
        let latch = self.latch(start_ts).await;
        let Some(lock) = self.index().own(primary, start_ts) else {
            return Err(TxnError::TxnNotFound {
                start_ts,
                primary: primary.clone(),
            });
        };
        if lock.ttl_ms >= ttl_ms {
            return Ok(lock.ttl_ms);
        }
        let lock = LockRecord {
            ttl_ms,
            ..Arc::unwrap_or_clone(lock)
        };
        if !lock.is_prewrite() {
            self.index().put(primary.clone(), lock);
            return Ok(ttl_ms);
        }
        let value = lock_value(&self.core.keyspaces, primary)?;
        let row = PlainWrite {
            keyspace: self.keyspaces()?.locks.clone(),
            key: primary.to_vec(),
            value: Some(lock.encode(&value)),
        };
        let primary = primary.clone();
        let applied = Box::new(move |transactions: &Transactions| {
            transactions.index.put(primary, lock);
            drop(latch);
        });
        // The write is not synced. If a machine crash loses it, the lock reverts to its earlier TTL.
        let mut request = WriteRequest::of_rows(vec![row], false, applied);
        request.urgent = true;
        commit::submit(&self.core, request).await?;
        Ok(ttl_ms)
    }

    /// Returns up to `limit` locks in the range from transactions that began at or before `max_ts`, in key
    /// order.
    pub fn locks(&self, range: &KeyRange, max_ts: Timestamp, limit: usize) -> TxnResult<Vec<LockInfo>> {
        self.core.check_open()?;
        Ok(self.index().scan(range, limit, |_, lock| lock.start_ts <= max_ts))
    }

    /// Works like `locks`, for shared locks. The limit counts their holders.
    pub fn shared_locks(&self, range: &KeyRange, max_ts: Timestamp, limit: usize) -> Vec<SharedLock> {
        self.index()
            .shared
            .scan(range, limit, |lock| lock.start_ts <= max_ts)
    }

    /// Removes all locks in a range that is no longer used and is about to be deleted.
    pub async fn drop_locks(&self, range: &KeyRange) -> TxnResult<()> {
        self.index().shared.remove_in(range, |_| true);
        loop {
            let locks = self.index().scan(range, RESOLVE_KEYS, |_, _| true);
            let Some(first) = locks.first() else {
                return Ok(());
            };
            let start_ts = first.lock.start_ts;
            let latch = self.latch(start_ts).await;
            let keys: Vec<Bytes> = locks
                .into_iter()
                .filter(|l| l.lock.start_ts == start_ts)
                .map(|l| l.key)
                .collect();
            let before = self.final_status(start_ts)?;
            let status = before.unwrap_or(FinalStatus::RolledBack);
            self.finish(start_ts, &keys, status, before, latch).await?;
        }
    }
}
