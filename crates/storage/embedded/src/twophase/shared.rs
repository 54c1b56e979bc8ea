//! The shared pessimistic locks of two-phase transactions, with TiKV's rules: they cannot be upgraded, and
//! deadlock detection ignores them. They are therefore not in the lock table. A request holds a key there
//! only while it checks or adds a shared lock.

use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_store::{Error, KeyRange, Result, Timestamp};
use parking_lot::Mutex;

use super::error::{TxnError, aborted};
use super::record::LockRecord;

/// The approximate memory for one holder, in addition to the key and the primary key.
const HOLDER_BYTES: usize = 160;

/// A key with the transactions that share its lock.
#[derive(Debug, Clone, Default)]
pub struct SharedLock {
    pub key: Bytes,
    pub holders: Vec<LockRecord>,
    /// Whether the lock has refused an exclusive request, after which it admits no new holders.
    pub(super) is_shrink_only: bool,
}

impl SharedLock {
    pub(super) fn has(&self, start_ts: Timestamp) -> bool {
        self.holders.iter().any(|holder| holder.start_ts == start_ts)
    }

    pub(super) fn prewrite_error(self, start_ts: Timestamp) -> TxnError {
        match self.has(start_ts) {
            true => aborted("a transaction cannot prewrite a key on which it has a shared lock"),
            false => TxnError::SharedLocked(self),
        }
    }

    /// Removes the matching holders, and returns the memory that they used.
    fn remove(&mut self, matches: impl Fn(&LockRecord) -> bool) -> usize {
        let removed = self.holders.extract_if(.., |holder| matches(holder));
        removed.map(|holder| size(&self.key, &holder)).sum()
    }
}

fn size(key: &[u8], holder: &LockRecord) -> usize {
    key.len() + holder.primary.len() + HOLDER_BYTES
}

/// The shared locks by key, and their memory in bytes.
#[derive(Default)]
pub(crate) struct SharedLocks(Mutex<(BTreeMap<Bytes, SharedLock>, usize)>);

impl SharedLocks {
    pub(super) fn get(&self, key: &[u8]) -> Option<SharedLock> {
        self.0.lock().0.get(key).cloned()
    }

    /// Returns the first lock that refuses a request, in its state before the request made it shrink-only.
    pub(super) fn refuse(&self, start_ts: Timestamp, keys: &[Bytes], is_shared: bool) -> Option<SharedLock> {
        let (locks, _) = &mut *self.0.lock();
        keys.iter().find_map(|key| {
            let lock = locks.get_mut(key)?;
            let refuses = !is_shared || (lock.is_shrink_only && !lock.has(start_ts));
            let before = refuses.then(|| lock.clone());
            lock.is_shrink_only |= refuses;
            before
        })
    }

    /// Adds or renews holders, unless the shared locks would then use more than `limit` bytes.
    pub(super) fn add(&self, new: Vec<(Bytes, LockRecord)>, limit: usize) -> Result<()> {
        let (locks, bytes) = &mut *self.0.lock();
        let total = *bytes + new.iter().map(|(key, holder)| size(key, holder)).sum::<usize>();
        if total > limit {
            return Err(Error::TooLarge {
                what: "the lock table",
                size: total,
                limit,
            });
        }
        for (key, holder) in new {
            let lock = locks.entry(key.clone()).or_default();
            lock.key = key;
            *bytes -= lock
                .remove(|own| own.start_ts == holder.start_ts && own.for_update_ts < holder.for_update_ts);
            if !lock.has(holder.start_ts) {
                *bytes += size(&lock.key, &holder);
                lock.holders.reserve_exact(1);
                lock.holders.push(holder);
            }
        }
        Ok(())
    }

    pub(super) fn remove(&self, keys: &[Bytes], matches: impl Fn(&LockRecord) -> bool) {
        let (locks, bytes) = &mut *self.0.lock();
        for key in keys {
            let Some(lock) = locks.get_mut(key) else { continue };
            *bytes -= lock.remove(&matches);
            if lock.holders.is_empty() {
                locks.remove(key);
            }
        }
    }

    pub(super) fn remove_in(&self, range: &KeyRange, matches: impl Fn(&LockRecord) -> bool) {
        let locks = self.scan(range, usize::MAX, &matches);
        self.remove(&Vec::from_iter(locks.into_iter().map(|lock| lock.key)), matches);
    }

    /// Returns the locks in `range` with only their matching holders, of which there are at most `limit`.
    pub(super) fn scan(
        &self,
        range: &KeyRange,
        mut limit: usize,
        matches: impl Fn(&LockRecord) -> bool,
    ) -> Vec<SharedLock> {
        let mut found = Vec::new();
        for (key, lock) in self.0.lock().0.range(range.start.clone()..) {
            if limit == 0 || !range.contains(key) {
                break;
            }
            let holders = Vec::from_iter(lock.holders.iter().filter(|h| matches(h)).take(limit).cloned());
            if !holders.is_empty() {
                limit -= holders.len();
                found.push(SharedLock {
                    key: key.clone(),
                    holders,
                    ..*lock
                });
            }
        }
        found
    }
}
