//! Lists the locks in the stores, including in-memory pessimistic locks and the holders of shared locks.

use bytes::Bytes;
use futures::future::try_join_all;
use ilmenite_proto::kvrpcpb::{LockInfo, Op, ScanLockRequest};
use ilmenite_store::{KeyRange, Result, Timestamp, key_successor};

use crate::backoff::BackoffReason;
use crate::cluster::Cluster;
use crate::key;
use crate::key_error::to_error;
use crate::resolve::{is_pessimistic, locked};

const LOCKS_PER_PAGE: u32 = 1024;
const WHAT: &str = "scanning locks";

pub(crate) fn is_shared(lock: &LockInfo) -> bool {
    matches!(lock.lock_type(), Op::SharedLock | Op::SharedPessimisticLock)
}

/// Returns one lock for each holder. TiKV reports a shared lock as a wrapper that has no owner of its own.
pub(crate) fn holders(lock: LockInfo) -> Vec<LockInfo> {
    if lock.shared_lock_infos.is_empty() {
        return vec![lock];
    }
    let mut holders = lock.shared_lock_infos;
    for holder in &mut holders {
        holder.lock_type = match is_pessimistic(holder) {
            true => Op::SharedPessimisticLock as i32,
            false => Op::SharedLock as i32,
        };
    }
    holders
}

pub(crate) enum LockPage {
    /// The locks in key order, and the part of the range that remains to be scanned.
    Locks(Vec<LockInfo>, Option<KeyRange>),
    /// TiKV refuses the scan while a one-phase commit writes a key in the range.
    Committing(Box<LockInfo>),
}

impl Cluster {
    /// Returns the first page of locks in `range` from transactions that started at or before `began`.
    pub(crate) async fn lock_page(&self, range: &KeyRange, began: Timestamp) -> Result<LockPage> {
        let mut backoff = self.backoff(WHAT);
        let (mut limit, mut end) = (LOCKS_PER_PAGE, range.end.clone());
        loop {
            let region = self.regions.locate(&range.start, &mut backoff).await?;
            end = key::least_end(&end, &region.end);
            let request = ScanLockRequest {
                max_version: began.0,
                start_key: range.start.clone(),
                end_key: end.clone(),
                limit,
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
                return match e.locked {
                    Some(lock) => Ok(LockPage::Committing(Box::new(lock))),
                    None => Err(to_error(*e, began)),
                };
            }
            let mut locks: Vec<LockInfo> = answer.locks.into_iter().flat_map(holders).collect();
            if limit > 0 && locks.len() >= limit as usize {
                // The limit counts holders, so the last key's list may be incomplete.
                end = locks[locks.len() - 1].key.clone();
                locks.retain(|lock| lock.key < end);
                if locks.is_empty() {
                    (limit, end) = (0, key_successor(&end));
                    continue;
                }
            }
            let rest = (end != range.end).then(|| KeyRange::new(end, range.end.clone()));
            return Ok(LockPage::Locks(locks, rest));
        }
    }

    /// Works like `lock_page`, but waits for one-phase commits, whose locks need no resolution.
    pub(crate) async fn first_locks(
        &self,
        range: KeyRange,
        began: Timestamp,
    ) -> Result<(Vec<LockInfo>, Option<KeyRange>)> {
        let mut backoff = self.backoff(WHAT);
        loop {
            match self.lock_page(&range, began).await? {
                LockPage::Locks(locks, rest) => return Ok((locks, rest)),
                LockPage::Committing(lock) => {
                    backoff.wait(BackoffReason::Lock, "lock", locked(&lock)).await?
                }
            }
        }
    }

    /// Returns the locks on the sorted `keys` from transactions that started at or before `began`.
    pub(crate) async fn locks_on(&self, keys: &[Bytes], began: Timestamp) -> Result<Vec<LockInfo>> {
        let (mut backoff, of) = (self.backoff(WHAT), |key: &Bytes| (key.clone(), 0));
        let batches = self
            .regions
            .group(keys.to_vec(), of, usize::MAX, &mut backoff)
            .await?;
        let mut found = Vec::new();
        for batches in batches.chunks(self.options.concurrency.max(1)) {
            let scans = Vec::from_iter(
                batches
                    .iter()
                    .map(|batch| self.scan_locks_on(&batch.items, began)),
            );
            found.extend(try_join_all(scans).await?.into_iter().flatten());
        }
        Ok(found)
    }

    async fn scan_locks_on(&self, keys: &[Bytes], began: Timestamp) -> Result<Vec<LockInfo>> {
        let (mut found, mut parts) = (Vec::new(), vec![keys]);
        while let Some(keys) = parts.pop() {
            let (Some(first), Some(last)) = (keys.first(), keys.last()) else {
                continue;
            };
            let range = KeyRange::new(first.clone(), key_successor(last));
            match self.lock_page(&range, began).await? {
                LockPage::Locks(locks, rest) => {
                    found.extend(
                        locks
                            .into_iter()
                            .filter(|lock| keys.binary_search(&lock.key).is_ok()),
                    );
                    parts.extend(rest.map(|rest| &keys[keys.partition_point(|key| *key < rest.start)..]));
                }
                // Scan around the commit, because a busy range may never be free of commits.
                LockPage::Committing(lock) => match keys.binary_search(&lock.key) {
                    Ok(at) => {
                        parts.extend([&keys[at + 1..], &keys[..at]]);
                        found.push(*lock);
                    }
                    Err(at) => {
                        parts.extend([&keys[at..], &keys[..at]]);
                    }
                },
            }
        }
        Ok(found)
    }
}
