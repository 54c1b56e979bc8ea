//! Resolves the abandoned locks that stop a change feed. A store keeps a region's resolved timestamp at the
//! start of its oldest prewrite lock, even after the lock has expired.

use std::collections::BTreeMap;

use ilmenite_proto::kvrpcpb::LockInfo;
use ilmenite_store::{KeyRange, Result, Timestamp};

use crate::cluster::Cluster;
use crate::resolve::{LockOwnerStatus, is_pessimistic};

impl Cluster {
    /// Resolves the prewrite locks in `range` of the finished or expired transactions that started at or
    /// before `resolved`. It stops at a live transaction, which it leaves undisturbed.
    pub(super) async fn resolve_abandoned(&self, range: KeyRange, resolved: Timestamp) -> Result<()> {
        let mut rest = Some(range);
        while let Some(range) = rest {
            let locks;
            (locks, rest) = self.first_locks(range, resolved).await?;
            let mut by_owner: BTreeMap<_, Vec<LockInfo>> = BTreeMap::new();
            for lock in locks.into_iter().filter(|lock| !is_pessimistic(lock)) {
                let owner = (lock.lock_version, lock.primary_lock.clone());
                by_owner.entry(owner).or_default().push(lock);
            }
            for locks in by_owner.into_values() {
                let mut backoff = self.backoff("resolving a lock that stops a change feed");
                match self
                    .txn_status(&locks[0], Timestamp::ZERO, false, &mut backoff)
                    .await?
                {
                    LockOwnerStatus::Ended(outcome) => {
                        self.clear_locks(&locks, outcome, &mut backoff).await?
                    }
                    LockOwnerStatus::Alive { .. } => rest = None,
                }
            }
        }
        Ok(())
    }
}
