//! Locks that nobody has met. Only the record at a transaction's primary key says that it is committed: before garbage collection
//! or the deletion of a range removes that, its other locks must have become versions. Whoever met one later would roll it back.
//!
//! And who reads through the lock of a committed transaction takes it for the newest version of its key, which an ingest, passing by
//! locks, would make untrue.

use std::collections::BTreeMap;

use futures::stream::{self, TryStreamExt};
use ilmenite_proto::kvrpcpb::{LockInfo, ScanLockRequest};
use ilmenite_store::{Error, KeyRange, Result, Timestamp};

use crate::backoff::Pause;
use crate::cluster::Cluster;
use crate::key;
use crate::key_error::to_error;
use crate::resolve::{Status, is_pessimistic};

const LOCKS_PER_PAGE: u32 = 1024;
const WHAT: &str = "resolving locks that were left";

impl Cluster {
    /// Removes the `wanted` locks of transactions that began at or before `began`, which end now if they have not. It asks every
    /// region of the cluster.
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

    /// Before pairs are ingested at `ts`: afterwards no lock in the range becomes an older version.
    pub(crate) async fn resolve_under(&self, range: KeyRange, ts: Timestamp) -> Result<()> {
        // Not those of the ingest itself, where it goes through the log.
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

    /// Those of one request, and what is left of the range.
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
                // TiKV reports a one-phase commit in progress as a lock. It ends without help.
                let is_committing = e.locked.is_some();
                let error = to_error(*e, began);
                if !is_committing {
                    return Err(error);
                }
                backoff.wait(Pause::Lock, "lock", error).await?;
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

    /// Transactions that live may go on, to commit `after` that; `None`: they end now.
    async fn resolve_owners(&self, locks: Vec<LockInfo>, after: Option<Timestamp>) -> Result<()> {
        // A pessimistic lock may name a key that is the primary no more: what is found there says nothing of the others.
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
                    Status::Ended(outcome) => break self.clear_locks(&locks, outcome, &mut backoff).await?,
                    Status::Alive { pushed: true, .. } if after.is_some() => break,
                    Status::Alive { .. } => {
                        let why = Error::Unavailable(format!("the transaction {start_ts} does not end"));
                        backoff.wait(Pause::Lock, "lock", why).await?;
                    }
                }
            }
        }
        Ok(())
    }
}
