//! Finds the keys that other transactions have locked or prewritten.

use std::collections::BTreeMap;

use ahash::AHashSet;
use bytes::Bytes;
use futures::future::{Either, ready, try_join, try_join_all};
use ilmenite_proto::kvrpcpb::{LockInfo, Op};
use ilmenite_store::{Error, KeyRange, LockKind, RangeLockRequest, Result, Timestamp, key_successor};

use super::Engine;
use crate::lock_scan::{LockPage, is_shared};
use crate::resolve::{ReadView, has_same_owner};

/// Returns the parts of `range` that a scan visits before and after `key`.
fn split_around(range: &KeyRange, key: &Bytes, reverse: bool) -> (KeyRange, KeyRange) {
    let below = KeyRange::new(range.start.clone(), key.clone());
    let above = KeyRange::new(key_successor(key), range.end.clone());
    if reverse { (above, below) } else { (below, above) }
}

enum RangeScan {
    /// The first locks of other transactions in scan order, if there are any.
    Locks(Vec<LockInfo>),
    /// A key that a one-phase commit is writing. It need not be the first locked key.
    Committing(Bytes),
}

impl Engine {
    /// Implements `Store::lock_range`. The locks of transactions that have ended are resolved.
    pub(crate) async fn first_blocked_key(&self, request: &RangeLockRequest<'_>) -> Result<Option<Bytes>> {
        if request.acquire {
            return Err(Error::Bug("TiKV cannot lock a key range".into()));
        }
        // Every step shrinks the range.
        let (mut range, mut committing) = (request.range.clone(), None);
        while !range.is_empty() {
            let mut part = range.clone();
            if request.reverse {
                // TiKV scans locks only forwards, so a reverse scan reads one region at a time.
                let mut backoff = self.cluster.backoff("scanning locks");
                let region = self
                    .cluster
                    .regions
                    .locate_before(&range.end, &mut backoff)
                    .await?;
                part.start = part.start.max(region.start.clone());
            }
            let locks = match self.scan_for_others(part.clone(), request).await? {
                RangeScan::Locks(locks) => locks,
                RangeScan::Committing(key) => {
                    (range, _) = split_around(&range, &key, request.reverse);
                    committing = Some(key);
                    continue;
                }
            };
            for locks in locks.chunk_by(has_same_owner) {
                if self.is_owner_alive(locks).await? {
                    return Ok(Some(locks[0].key.clone()));
                }
            }
            match locks.last() {
                Some(last) => (_, range) = split_around(&range, &last.key, request.reverse),
                None if part.start == range.start => break,
                None => range.end = part.start,
            }
        }
        Ok(committing)
    }

    /// Implements `Store::contended_keys`. It takes two round trips, because a slower answer would be outdated.
    pub(crate) async fn contended_keys(
        &self,
        start_ts: Timestamp,
        known: &BTreeMap<Bytes, Option<Bytes>>,
        kind: LockKind,
    ) -> Result<Vec<Bytes>> {
        let (cluster, keys) = (&self.cluster, Vec::from_iter(known.keys().cloned()));
        let (mut locks, now) = try_join(cluster.locks_on(&keys, Timestamp::MAX), cluster.timestamp()).await?;
        let is_read = |key: &Bytes| known.get(key).is_some_and(Option::is_some);
        let locked = AHashSet::from_iter(locks.iter().map(|lock| lock.key.clone()));
        let unlocked = Vec::from_iter(
            keys.iter()
                .filter(|key| is_read(key) && !locked.contains(*key))
                .cloned(),
        );
        locks.retain(|lock| lock.lock_version != start_ts.0 && !(kind.is_shared() && is_shared(lock)));
        locks.sort_by_key(|lock| lock.lock_version);
        let owners = Vec::from_iter(locks.chunk_by(has_same_owner));
        // The caller's read would have resolved the write of a transaction that had ended by then.
        let is_write = |lock: &LockInfo| is_read(&lock.key) && matches!(lock.lock_type(), Op::Put | Op::Del);
        let checks = Vec::from_iter(owners.iter().map(|locks| match locks.iter().any(is_write) {
            true => Either::Left(ready(Ok(true))),
            false => Either::Right(self.is_owner_alive(locks)),
        }));
        let reading = cluster.batch_get(&unlocked, now, ReadView::default());
        let (alive, values) = try_join(try_join_all(checks), reading).await?;
        let mut contended = self.claims.of_others(start_ts, &keys, &self.registry);
        for (locks, _) in owners.iter().zip(alive).filter(|(_, is_alive)| *is_alive) {
            contended.extend(locks.iter().map(|lock| lock.key.clone()));
        }
        let changed = unlocked
            .into_iter()
            .zip(values)
            .filter(|(key, value)| known[key] != *value);
        contended.extend(changed.map(|(key, _)| key));
        contended.sort_unstable();
        contended.dedup();
        Ok(contended)
    }

    async fn scan_for_others(&self, range: KeyRange, request: &RangeLockRequest<'_>) -> Result<RangeScan> {
        let (mut next, mut found) = (Some(range), Vec::new());
        while let Some(range) = next.take_if(|_| request.reverse || found.is_empty()) {
            // The maximum timestamp selects all transactions, and TiKV does not record it as a read
            // timestamp.
            match self.cluster.lock_page(&range, Timestamp::MAX).await? {
                LockPage::Committing(lock) => return Ok(RangeScan::Committing(lock.key)),
                LockPage::Locks(mut locks, rest) => {
                    locks.retain(|lock| lock.lock_version != request.start_ts.0 && !is_shared(lock));
                    if !locks.is_empty() {
                        found = locks;
                    }
                    next = rest;
                }
            }
        }
        if request.reverse {
            found.reverse();
        }
        Ok(RangeScan::Locks(found))
    }
}
