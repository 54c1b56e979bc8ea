//! The holders and waiters of each key, and the rules for granting a lock on a key.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use ahash::AHashMap;
use bytes::Bytes;
use ilmenite_store::{DeadlockCost, Error, LockKind, Result, Timestamp};
use smallvec::SmallVec;
use tokio::sync::oneshot;

use crate::key_list::KeyList;
use crate::ranges::RangeLocks;
use crate::runs::RunLocks;

/// The approximate memory overhead of a lock, in addition to its key.
pub(crate) const LOCK_OVERHEAD_BYTES: usize = 160;
/// The approximate capacity, in locks, to which the table shrinks after a large transaction has enlarged it.
pub(crate) const RETAINED_CAPACITY: usize = 1 << 15;

/// A holder of locks: a transaction, or one of its commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Owner {
    pub txn: Timestamp,
    /// The id of the commit, or zero for the transaction itself.
    pub commit: u64,
}

impl Owner {
    pub(crate) fn of(txn: Timestamp) -> Self {
        Owner { txn, commit: 0 }
    }

    pub(crate) fn is_commit(self) -> bool {
        self.commit != 0
    }
}

pub(crate) struct KeyLock {
    pub holders: SmallVec<Owner, 1>,
    pub is_exclusive: bool,
    /// Whether the key had a version when it was last read under the lock.
    pub existed: bool,
    /// Whether the lock counts against the memory limits. The size of the transaction's writes already
    /// bounds its locks for blind writes.
    is_charged: bool,
}

#[derive(Default)]
pub(crate) struct OwnedLocks {
    /// The locked keys, and possibly some that have been released.
    pub keys: KeyList,
    held: usize,
    pub bytes: usize,
    /// The prefixes of the tables and indexes in which the owner has range locks.
    pub partitions: Vec<Bytes>,
    /// Channels that close when a commit releases its locks.
    pub watchers: Vec<oneshot::Sender<()>>,
}

pub(crate) struct Waiter {
    pub id: u64,
    pub txn: Timestamp,
    pub kind: LockKind,
    pub cost: DeadlockCost,
    pub since: Instant,
    /// Receives whether the granted lock is new, or the error of a deadlock victim.
    pub outcome: oneshot::Sender<Result<bool>>,
}

pub(crate) struct State {
    pub keys: AHashMap<Bytes, KeyLock>,
    pub owners: AHashMap<Owner, OwnedLocks>,
    pub ranges: RangeLocks,
    pub runs: RunLocks,
    /// The waiters of each key, by ascending id.
    pub queues: BTreeMap<Bytes, VecDeque<Waiter>>,
    /// The key of each waiter, by transaction and id.
    pub waiting: BTreeMap<(Timestamp, u64), Bytes>,
    pub last_id: u64,
    pub bytes: usize,
    pub max_transaction_bytes: usize,
    pub max_bytes: usize,
}

impl State {
    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(crate) fn lock_of(&self, owner: Owner, key: &[u8]) -> Option<&KeyLock> {
        self.keys.get(key).filter(|lock| lock.holders.contains(&owner))
    }

    /// Returns the owners for which a request must wait: the conflicting holders, or else the first
    /// conflicting waiter whose id is below `id`.
    pub(crate) fn blockers(
        &self,
        txn: Timestamp,
        key: &Bytes,
        kind: LockKind,
        id: u64,
    ) -> SmallVec<Owner, 1> {
        let (mut found, mut is_holder) = (SmallVec::new(), false);
        if let Some(holder) = self.runs.holder(key) {
            found.extend((holder != txn).then_some(Owner::of(holder)));
            return found;
        }
        if let Some(lock) = self.keys.get(key) {
            is_holder = lock.holders.contains(&Owner::of(txn));
            if is_holder && (lock.is_exclusive || kind.is_shared()) {
                return found;
            }
            if lock.is_exclusive || !kind.is_shared() {
                found.extend(
                    lock.holders
                        .iter()
                        .copied()
                        .filter(|owner| *owner != Owner::of(txn)),
                );
            }
        }
        for ranges in self.ranges.covering(key) {
            if ranges.txn == txn && kind.is_shared() {
                // A conflicting range can also contain the key only if the key does not exist.
                return SmallVec::new();
            } else if ranges.txn == txn {
                is_holder = true;
            } else if ranges.excludes(kind) {
                found.push(Owner::of(ranges.txn));
            }
        }
        if found.is_empty()
            && !is_holder
            && let Some(queue) = self.queues.get(key)
        {
            let mut earlier = queue.iter().take_while(|waiter| waiter.id < id);
            let first =
                earlier.find(|waiter| waiter.txn != txn && !(waiter.kind.is_shared() && kind.is_shared()));
            found.extend(first.map(|waiter| Owner::of(waiter.txn)));
        }
        found
    }

    /// Returns one of the owners for which a new request must wait.
    pub(crate) fn blocker(&self, txn: Timestamp, key: &Bytes, kind: LockKind) -> Option<Owner> {
        self.blockers(txn, key, kind, u64::MAX).first().copied()
    }

    /// Fails if `more` bytes of locks would exceed a memory limit.
    pub(crate) fn check_memory(&self, owner: Owner, more: usize) -> Result<()> {
        let total = self.bytes + more;
        if total <= self.max_transaction_bytes.min(self.max_bytes) {
            return Ok(());
        }
        let own = self.owners.get(&owner).map_or(0, |owned| owned.bytes) + more;
        let (what, size, limit) = if own > self.max_transaction_bytes {
            ("a transaction's locks", own, self.max_transaction_bytes)
        } else if total > self.max_bytes {
            ("the lock table", total, self.max_bytes)
        } else {
            return Ok(());
        };
        Err(Error::TooLarge { what, size, limit })
    }

    /// Grants a lock that has no blockers. Returns `false` if the transaction already had a lock on the key.
    pub(crate) fn grant(&mut self, owner: Owner, key: &Bytes, kind: LockKind) -> Result<bool> {
        // An exclusive lock is recorded even inside the transaction's own range, because the key may be an
        // uncommitted row, for which other range requests must wait.
        if kind.is_shared() && self.ranges.covering(key).any(|ranges| ranges.txn == owner.txn) {
            return Ok(false);
        }
        let is_charged = kind != LockKind::BlindWrite;
        let bytes = usize::from(is_charged) * (key.len() + LOCK_OVERHEAD_BYTES);
        if is_charged
            && let Err(full) = self.check_memory(owner, bytes)
            && self.lock_of(owner, key).is_none()
        {
            return Err(full);
        }
        match self.keys.entry(key.clone()) {
            Entry::Occupied(mut entry) => {
                let lock = entry.get_mut();
                lock.is_exclusive |= !kind.is_shared();
                if lock.holders.contains(&Owner::of(owner.txn)) {
                    return Ok(false);
                }
                lock.holders.push(owner);
            }
            Entry::Vacant(entry) => {
                entry.insert(KeyLock {
                    holders: SmallVec::from([owner]),
                    is_exclusive: !kind.is_shared(),
                    existed: false,
                    is_charged,
                });
            }
        }
        let owned = self.owners.entry(owner).or_default();
        owned.keys.push(key.clone());
        owned.held += 1;
        owned.bytes += bytes;
        self.bytes += bytes;
        Ok(true)
    }

    /// Releases one lock of an owner that continues.
    pub(crate) fn release(&mut self, owner: Owner, key: &Bytes) {
        let Some(is_charged) = self.remove_holder(owner, key) else {
            return;
        };
        if let Entry::Occupied(mut entry) = self.owners.entry(owner) {
            let owned = entry.get_mut();
            let bytes = (usize::from(is_charged) * (key.len() + LOCK_OVERHEAD_BYTES)).min(owned.bytes);
            owned.held = owned.held.saturating_sub(1);
            owned.bytes -= bytes;
            self.bytes -= bytes;
            let is_held = |key: &Bytes| {
                self.keys
                    .get(key)
                    .is_some_and(|lock| lock.holders.contains(&owner))
            };
            owned.keys.compact(owned.held, is_held);
            if owned.keys.all().is_empty() && owned.partitions.is_empty() {
                self.bytes -= entry.remove().bytes;
            }
        }
        self.wake(key);
    }

    /// Removes the owner from the holders of a key. If it was a holder, returns whether the lock was charged.
    pub(crate) fn remove_holder(&mut self, owner: Owner, key: &Bytes) -> Option<bool> {
        let (key, mut lock) = self.keys.remove_entry(key)?;
        let position = lock.holders.iter().position(|holder| *holder == owner);
        let is_charged = position
            .map(|at| lock.holders.remove(at))
            .map(|_| lock.is_charged);
        if !lock.holders.is_empty() {
            self.keys.insert(key, lock);
        } else if self.keys.capacity() > 2 * RETAINED_CAPACITY && self.keys.len() < RETAINED_CAPACITY / 8 {
            self.keys.shrink_to(RETAINED_CAPACITY);
        }
        is_charged
    }

    /// Grants the lock on `key` to the waiters that are no longer blocked.
    pub(crate) fn wake(&mut self, key: &Bytes) {
        let mut position = 0;
        while let Some(waiter) = self.queues.get(key).and_then(|queue| queue.get(position)) {
            if !self.blockers(waiter.txn, key, waiter.kind, waiter.id).is_empty() {
                if self.keys.get(key).is_some_and(|lock| lock.is_exclusive) {
                    return;
                }
                position += 1;
            } else if let Some(waiter) = self.dequeue(key, waiter.id) {
                let granted = self.grant(Owner::of(waiter.txn), key, waiter.kind);
                // The send cannot fail, because `QueuedRequest` leaves the queue before it drops the receiver.
                let _ = waiter.outcome.send(granted);
            }
        }
    }

    pub(crate) fn enqueue(&mut self, key: &Bytes, waiter: Waiter) {
        self.waiting.insert((waiter.txn, waiter.id), key.clone());
        self.queues.entry(key.clone()).or_default().push_back(waiter);
    }

    /// Removes a waiter, unless it has already received its outcome. The caller must then call `wake`.
    pub(crate) fn dequeue(&mut self, key: &Bytes, id: u64) -> Option<Waiter> {
        let queue = self.queues.get_mut(key)?;
        let waiter = queue.remove(queue.binary_search_by_key(&id, |waiter| waiter.id).ok()?)?;
        if queue.is_empty() {
            self.queues.remove(key);
        }
        self.waiting.remove(&(waiter.txn, id));
        Some(waiter)
    }

    /// Returns the waiting requests of a transaction. Only a two-phase transaction can have several.
    pub(crate) fn waiters_of(&self, txn: Timestamp) -> impl Iterator<Item = (&Bytes, &Waiter)> {
        self.waiting
            .range((txn, 0)..=(txn, u64::MAX))
            .filter_map(|((_, id), key)| {
                let queue = self.queues.get(key)?;
                Some((
                    key,
                    &queue[queue.binary_search_by_key(id, |waiter| waiter.id).ok()?],
                ))
            })
    }
}
