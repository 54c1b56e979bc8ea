//! Resolves leftover locks that no reader or writer has encountered, before garbage collection, range
//! deletion or an ingest.
//!
//! Only the record at a transaction's primary key shows that the transaction committed. Its secondary locks
//! must be resolved before garbage collection or range deletion removes that record. Otherwise, a later
//! reader would roll them back.
//!
//! Also, a reader that reads through the lock of a committed transaction assumes that the lock holds the
//! key's newest version. An ingest bypasses locks and could break that assumption.

use std::collections::BTreeMap;

use futures::stream::{self, TryStreamExt};
use ilmenite_proto::kvrpcpb::{LockInfo, ScanLockRequest};
use ilmenite_store::{Error, KeyRange, Result, Timestamp};

use crate::backoff::BackoffReason;
use crate::cluster::Cluster;
use crate::key;
use crate::key_error::to_error;
use crate::resolve::{LockOwnerStatus, is_pessimistic};

const LOCKS_PER_PAGE: u32 = 1024;
const WHAT: &str = "resolving leftover locks";

impl Cluster {
    /// Resolves the locks that match `wanted` and belong to transactions that started at or before `began`.
    /// Live transactions among them are rolled back. Scans every region of the cluster.
    pub(crate) async fn resolve_left(
        &self,
        began: Timestamp,
        wanted: impl Fn(&LockInfo) -> bool + Sync,
    ) -> Result<()> {
        let regions = self.regions.scan(&[], &[], &mut self.backoff(WHAT)).await?;
        let ranges: Vec<_> = regions
            .iter()
            .map(|region| Ok(KeyRange::new(region.start.clone(), region.end.clone())))
            .collect();
        let wanted = &wanted;
        let resolve = |range| async move {
            let mut rest = Some(range);
            while let Some(range) = rest {
                let mut locks;
                (locks, rest) = self.first_locks(range, began).await?;
                locks.retain(wanted);
                self.resolve_owners(locks, None).await?;
            }
            Ok(())
        };
        stream::iter(ranges)
            .try_for_each_concurrent(self.options.concurrency.max(1), resolve)
            .await
    }

    /// Prepares `range` for an ingest at `ts`. After this call, no lock in the range can commit at a
    /// timestamp older than `ts`.
    pub(crate) async fn resolve_under(&self, range: KeyRange, ts: Timestamp) -> Result<()> {
        // Exclude the ingest's own locks, which start at `ts - 1` when it writes through the Raft log.
        let began = ts.prev().prev();
        let mut rest = Some(range);
        while let Some(range) = rest {
            let mut locks;
            (locks, rest) = self.first_locks(range, began).await?;
            locks.retain(|lock| !is_pessimistic(lock));
            self.resolve_owners(locks, Some(ts)).await?;
        }
        Ok(())
    }

    /// Returns the first page of locks in `range` from transactions that started at or before `began`, and
    /// the part of the range that remains to be scanned.
    pub(crate) async fn first_locks(
        &self,
        range: KeyRange,
        began: Timestamp,
    ) -> Result<(Vec<LockInfo>, Option<KeyRange>)> {
        let mut backoff = self.backoff(WHAT);
        loop {
            let region = self.regions.locate(&range.start, &mut backoff).await?;
            let end = key::least_end(&range.end, &region.end);
            let request = ScanLockRequest {
                max_version: began.0,
                start_key: range.start.clone(),
                end_key: end.clone(),
                limit: LOCKS_PER_PAGE,
                ..ScanLockRequest::default()
            };
            let answer = match self.send(&region, request, self.options.call_timeout).await {
                Ok(answer) => answer,
                Err(failure) => {
                    self.react(&region, &failure, &mut backoff).await?;
                    continue;
                }
            };
            if let Some(e) = answer.error {
                // TiKV reports a one-phase commit in progress as a lock. That lock needs no resolution, so
                // wait and retry.
                let is_committing = e.locked.is_some();
                let error = to_error(*e, began);
                if !is_committing {
                    return Err(error);
                }
                backoff.wait(BackoffReason::Lock, "lock", error).await?;
                continue;
            }
            let next = match answer.locks.last() {
                Some(last) if answer.locks.len() >= LOCKS_PER_PAGE as usize => key::after(&last.key),
                _ => end,
            };
            let rest = (next != range.end).then(|| KeyRange::new(next, range.end));
            return Ok((answer.locks, rest));
        }
    }

    /// Resolves the locks of finished transactions. If `after` is set, live transactions may continue, but
    /// must commit after that timestamp. If it is `None`, they are rolled back.
    async fn resolve_owners(&self, locks: Vec<LockInfo>, after: Option<Timestamp>) -> Result<()> {
        // Group a transaction's locks by primary key and lock kind. A pessimistic lock may point to a key
        // that is no longer the transaction's primary, and that key's status does not apply to the other
        // locks.
        let mut alike: BTreeMap<_, Vec<LockInfo>> = BTreeMap::new();
        for lock in locks {
            let owner = (
                lock.lock_version,
                is_pessimistic(&lock),
                lock.primary_lock.clone(),
            );
            alike.entry(owner).or_default().push(lock);
        }
        for ((start_ts, ..), locks) in alike {
            let mut backoff = self.backoff(WHAT);
            loop {
                let reader = after.unwrap_or(Timestamp::ZERO);
                match self
                    .txn_status(&locks[0], reader, after.is_none(), &mut backoff)
                    .await?
                {
                    LockOwnerStatus::Ended(outcome) => {
                        break self.clear_locks(&locks, outcome, &mut backoff).await?;
                    }
                    LockOwnerStatus::Alive { pushed: true, .. } if after.is_some() => break,
                    LockOwnerStatus::Alive { .. } => {
                        let why = Error::Unavailable(format!(
                            "transaction {start_ts} is still active and its locks cannot be resolved"
                        ));
                        backoff.wait(BackoffReason::Lock, "lock", why).await?;
                    }
                }
            }
        }
        Ok(())
    }
}
