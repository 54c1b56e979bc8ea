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

use futures::stream::{FuturesUnordered, StreamExt};
use ilmenite_proto::kvrpcpb::LockInfo;
use ilmenite_store::{Error, KeyRange, Result, Timestamp};

use crate::backoff::BackoffReason;
use crate::cluster::Cluster;
use crate::resolve::{LockOwnerStatus, is_pessimistic};

const WHAT: &str = "resolving leftover locks";
/// The number of failed regions at which a sweep ends, because each takes the whole retry time.
const MAX_FAILED_REGIONS: usize = 16;

impl Cluster {
    /// Resolves the locks that match `wanted` and belong to transactions that started at or before `began`.
    /// Live transactions among them are rolled back. It scans every region of the `remaining` ranges, and
    /// leaves only those that have failed.
    pub(crate) async fn resolve_left(
        &self,
        remaining: &mut Vec<KeyRange>,
        began: Timestamp,
        wanted: impl Fn(&LockInfo) -> bool + Sync,
    ) -> Result<()> {
        let mut ranges = Vec::new();
        for range in &*remaining {
            let regions = self
                .regions
                .scan(&range.start, &range.end, &mut self.backoff(WHAT))
                .await?;
            ranges.extend(
                regions
                    .iter()
                    .map(|region| KeyRange::new(region.start.clone(), region.end.clone())),
            );
        }
        let resolve = async |range: KeyRange| {
            let mut rest = Some(range);
            while let Some(range) = rest {
                let mut locks;
                (locks, rest) = self.first_locks(range, began).await?;
                locks.retain(&wanted);
                self.resolve_owners(locks, None).await?;
            }
            Ok(())
        };
        let (resolve, mut waiting) = (&resolve, ranges.into_iter());
        let attempt =
            |range: KeyRange| async move { resolve(range.clone()).await.map_err(|error| (range, error)) };
        let mut running = FuturesUnordered::from_iter(
            waiting
                .by_ref()
                .take(self.options.concurrency.max(1))
                .map(attempt),
        );
        let (mut failed, mut outcome) = (Vec::new(), Ok(()));
        while let Some(ended) = running.next().await {
            if let Err((range, error)) = ended {
                failed.push(range);
                outcome = Err(error);
            }
            if failed.len() < MAX_FAILED_REGIONS {
                running.extend(waiting.next().map(attempt));
            }
        }
        *remaining = failed.into_iter().chain(waiting).collect();
        outcome
    }

    /// Prepares `range` for an ingest at `ts`. After this call, no lock in the range can commit at a
    /// timestamp older than `ts`.
    pub(crate) async fn resolve_under(&self, range: KeyRange, ts: Timestamp) -> Result<()> {
        // This includes the locks that an earlier attempt has left while writing through the Raft log.
        let began = ts.prev();
        let mut rest = Some(range);
        while let Some(range) = rest {
            let mut locks;
            (locks, rest) = self.first_locks(range, began).await?;
            locks.retain(|lock| !is_pessimistic(lock));
            self.resolve_owners(locks, Some(ts)).await?;
        }
        Ok(())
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
