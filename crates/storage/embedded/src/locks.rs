//! The in-memory lock table. It holds pessimistic locks, which last until their transaction ends, and commit
//! locks, which last from a commit's conflict checks until the commit is applied.
//!
//! Waiters for a key are served in FIFO order, and a released lock passes directly to the first waiter.
//! Several transactions can hold a shared lock on a key. An exclusive request waits for all of them, and
//! later shared requests queue after the exclusive request.
//!
//! Deadlocks are detected with a wait-for graph, which rejects the request that would close a cycle. A commit
//! never waits for a pessimistic lock, so only lock requests can be part of a cycle.

mod guards;
mod lock_history;
mod wait_graph;

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ahash::RandomState;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::metrics::METRICS;
use ilmenite_store::{Error, KeyRange, Result, Timestamp};

use guards::LockReservation;
use lock_history::LockHistory;
use wait_graph::WaitGraph;

pub(crate) use guards::{AcquiredLocks, CommitLocks, HeldKeys};
pub use wait_graph::LockWait;

const SHARDS: usize = 64;
/// The approximate capacity, in locks, to which a shard shrinks after a large transaction has enlarged it.
const SHARD_KEPT_LOCKS: usize = 512;
/// The approximate memory overhead of a lock, in addition to its key.
const LOCK_OVERHEAD_BYTES: usize = 160;
/// The maximum number of times that a commit tries to lock its keys while other commits hold them.
const COMMIT_ATTEMPTS: usize = 1000;

type Map<K, V> = HashMap<K, V, RandomState>;

#[derive(Clone, PartialEq, Eq)]
enum Holder {
    /// An exclusive pessimistic lock, held until its transaction ends.
    Txn(Timestamp),
    /// A shared lock, whose holders prevent other transactions from writing the key. The list is empty only
    /// while the lock is being passed to waiters.
    Shared(Vec<Timestamp>),
    /// A commit lock, held until the commit is applied.
    Commit(Timestamp),
}

impl Holder {
    fn new(start_ts: Timestamp, shared: bool) -> Self {
        match shared {
            true => Holder::Shared(vec![start_ts]),
            false => Holder::Txn(start_ts),
        }
    }

    /// Returns the lock holders that the transaction `start_ts` must wait for.
    fn others(&self, start_ts: Timestamp) -> Vec<Timestamp> {
        match self {
            Holder::Txn(ts) | Holder::Commit(ts) => vec![*ts],
            Holder::Shared(sharers) => sharers.iter().copied().filter(|ts| *ts != start_ts).collect(),
        }
    }

    /// Returns one of the blocking transactions, for use in error reports.
    fn other(&self, start_ts: Timestamp) -> Timestamp {
        self.others(start_ts).first().copied().unwrap_or(start_ts)
    }

    /// Upgrades a shared lock to an exclusive lock if the transaction is its only holder. Returns whether the
    /// transaction now holds the exclusive lock.
    fn try_upgrade(&mut self, start_ts: Timestamp) -> bool {
        if matches!(self, Holder::Shared(sharers) if sharers[..] == [start_ts]) {
            *self = Holder::Txn(start_ts);
        }
        *self == Holder::Txn(start_ts)
    }
}

struct Lock {
    holder: Holder,
    waiters: VecDeque<Waiter>,
    /// Channels that notify waiting requests when the commit that has locked this key releases it, so that
    /// they can retry.
    watchers: Vec<oneshot::Sender<()>>,
}

impl Lock {
    fn new(holder: Holder) -> Self {
        Lock {
            holder,
            waiters: VecDeque::new(),
            watchers: Vec::new(),
        }
    }
}

struct Waiter {
    id: u64,
    start_ts: Timestamp,
    shared: bool,
    granted: oneshot::Sender<()>,
}

/// The outcome of `try_lock`.
pub(crate) enum TryLock {
    New,
    /// The transaction already held the lock.
    Own,
    /// The transaction with this start timestamp holds the lock.
    Busy(Timestamp),
    /// A commit in progress holds the lock. The receiver is notified when the caller should retry.
    Committing(oneshot::Receiver<()>),
}

/// The locks of one transaction: each key, and whether the key had a value when it was locked (`false` until
/// the key has been read).
#[derive(Default)]
struct TransactionLocks {
    keys: Map<Bytes, bool>,
    bytes: usize,
}

pub(crate) struct LockTable {
    hasher: RandomState,
    shards: Vec<Mutex<Map<Bytes, Lock>>>,
    held: Vec<Mutex<Map<Timestamp, TransactionLocks>>>,
    waits: WaitGraph,
    stamps: LockHistory,
    next_id: AtomicU64,
    bytes: AtomicUsize,
    bytes_per_txn: usize,
    bytes_in_all: usize,
}

impl LockTable {
    pub(crate) fn new(bytes_per_txn: usize, bytes_in_all: usize) -> Self {
        LockTable {
            hasher: RandomState::new(),
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            held: (0..SHARDS).map(|_| Mutex::default()).collect(),
            waits: WaitGraph::default(),
            stamps: LockHistory::new(),
            next_id: AtomicU64::new(1),
            bytes: AtomicUsize::new(0),
            bytes_per_txn,
            bytes_in_all,
        }
    }

    /// Returns the number of keys that are locked or have waiters.
    pub(crate) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().len()).sum()
    }

    fn shard(&self, key: &[u8]) -> &Mutex<Map<Bytes, Lock>> {
        &self.shards[self.hasher.hash_one(key) as usize % SHARDS]
    }

    fn held(&self, start_ts: Timestamp) -> &Mutex<Map<Timestamp, TransactionLocks>> {
        &self.held[self.hasher.hash_one(start_ts) as usize % SHARDS]
    }

    /// Locks all the keys in the given order, or none of them. Returns a guard for the newly acquired locks.
    /// If the future is dropped while waiting, the request leaves the queue and releases the locks it has
    /// acquired.
    pub(crate) async fn lock<'t>(
        &'t self,
        start_ts: Timestamp,
        keys: &[Bytes],
        wait: Duration,
        shared: bool,
    ) -> Result<AcquiredLocks<'t>> {
        let mut taken = AcquiredLocks {
            table: self,
            start_ts,
            keys: Vec::new(),
        };
        let deadline = Instant::now().checked_add(wait);
        for key in keys {
            if self
                .lock_one(start_ts, key, deadline, wait.is_zero(), shared)
                .await?
            {
                taken.keys.push(key.clone());
            }
        }
        Ok(taken)
    }

    /// Locks one key, which the caller must release with `unlock`. Returns `false` if the transaction already
    /// held a lock on the key.
    pub(crate) async fn lock_one(
        &self,
        start_ts: Timestamp,
        key: &Bytes,
        deadline: Option<Instant>,
        no_wait: bool,
        shared: bool,
    ) -> Result<bool> {
        let new = self.reserve(start_ts, key)?;
        if !new {
            match self.holder(key) {
                Some(Holder::Txn(ts)) if ts == start_ts => return Ok(false),
                Some(Holder::Shared(sharers)) if sharers.contains(&start_ts) => {
                    if shared {
                        return Ok(false);
                    }
                }
                // Another request of this transaction is already waiting for the key.
                other => {
                    return Err(Error::LockTimeout {
                        key: key.to_vec(),
                        holder: other.map_or(start_ts, |holder| holder.other(start_ts)),
                    });
                }
            }
        }
        let mut reserved = LockReservation {
            table: self,
            start_ts,
            new,
            key: key.clone(),
            waiting: None,
            armed: true,
        };
        if let Some((id, granted, holder)) = self.enter(start_ts, key, no_wait, shared)? {
            reserved.waiting = Some(id);
            METRICS.lock_waits.inc();
            let began = Instant::now();
            let given = match deadline {
                Some(deadline) => tokio::time::timeout_at(deadline.into(), granted).await,
                None => Ok(granted.await),
            };
            METRICS.lock_wait_seconds.observe(began.elapsed().as_secs_f64());
            match given {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(Error::Cancelled),
                Err(_) => {
                    METRICS.lock_timeouts.inc();
                    return Err(Error::LockTimeout {
                        key: key.to_vec(),
                        holder,
                    });
                }
            }
        }
        reserved.armed = false;
        Ok(new)
    }

    fn holder(&self, key: &[u8]) -> Option<Holder> {
        self.shard(key).lock().get(key).map(|lock| lock.holder.clone())
    }

    /// Returns whether the transaction holds an exclusive lock on the key.
    pub(crate) fn holds(&self, start_ts: Timestamp, key: &[u8]) -> bool {
        self.holder(key) == Some(Holder::Txn(start_ts))
    }

    /// Tries to lock the key exclusively for the transaction, without waiting.
    pub(crate) fn try_lock(&self, start_ts: Timestamp, key: &Bytes) -> Result<TryLock> {
        let new = self.reserve(start_ts, key)?;
        let mut shard = self.shard(key).lock();
        let outcome = match shard.get_mut(key) {
            None => {
                shard.insert(key.clone(), Lock::new(Holder::Txn(start_ts)));
                return Ok(TryLock::New);
            }
            Some(lock) => match lock.holder.try_upgrade(start_ts) {
                true => TryLock::Own,
                false if matches!(lock.holder, Holder::Commit(_)) => {
                    let (tx, rx) = oneshot::channel();
                    lock.watchers.push(tx);
                    TryLock::Committing(rx)
                }
                false => TryLock::Busy(lock.holder.other(start_ts)),
            },
        };
        drop(shard);
        if new {
            self.unreserve(start_ts, key);
        }
        Ok(outcome)
    }

    /// Returns the keys that the transaction has locked or is waiting for.
    pub(crate) fn keys_of(&self, start_ts: Timestamp) -> Vec<Bytes> {
        let shard = self.held(start_ts).lock();
        shard
            .get(&start_ts)
            .map(|held| held.keys.keys().cloned().collect())
            .unwrap_or_default()
    }

    /// Returns the locked keys in `range`. The result is not an atomic snapshot, but it includes every key
    /// that stays locked for the whole call.
    pub(crate) fn keys_in(&self, range: &KeyRange) -> Vec<Bytes> {
        let mut keys = Vec::new();
        for shard in &self.shards {
            keys.extend(shard.lock().keys().filter(|key| range.contains(key)).cloned());
        }
        keys
    }

    /// Returns all current lock waits.
    pub(crate) fn waits(&self) -> Vec<LockWait> {
        self.waits.all()
    }

    /// Returns the deadlock cycle that would form if `waiter` waited for `holder`'s lock on `key`, starting
    /// with that wait.
    pub(crate) fn cycle(&self, waiter: Timestamp, holder: Timestamp, key: &Bytes) -> Vec<LockWait> {
        self.waits.cycle(waiter, holder, key)
    }

    /// Records the key under the transaction and charges it to the lock memory limits. Returns `false` if the
    /// transaction already holds or is waiting for the key.
    fn reserve(&self, start_ts: Timestamp, key: &Bytes) -> Result<bool> {
        let bytes = key.len() + LOCK_OVERHEAD_BYTES;
        let mut shard = self.held(start_ts).lock();
        let held = shard.entry(start_ts).or_default();
        if held.keys.contains_key(key) {
            return Ok(false);
        }
        let in_all = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        debug_assert!(in_all >= held.bytes + bytes, "one transaction has more than all");
        let (what, size, limit) = if held.bytes + bytes > self.bytes_per_txn {
            ("a transaction's locks", held.bytes + bytes, self.bytes_per_txn)
        } else if in_all > self.bytes_in_all {
            ("the lock table", in_all, self.bytes_in_all)
        } else {
            held.bytes += bytes;
            held.keys.insert(key.clone(), false);
            return Ok(true);
        };
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        if held.keys.is_empty() {
            shard.remove(&start_ts);
        }
        Err(Error::TooLarge { what, size, limit })
    }

    fn unreserve(&self, start_ts: Timestamp, key: &[u8]) -> bool {
        let mut shard = self.held(start_ts).lock();
        let Some(held) = shard.get_mut(&start_ts) else {
            return false;
        };
        let had = held.keys.remove(key).is_some();
        if had {
            let bytes = key.len() + LOCK_OVERHEAD_BYTES;
            held.bytes -= bytes;
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
        if held.keys.is_empty() {
            debug_assert_eq!(held.bytes, 0, "counted as the keys' bytes");
            shard.remove(&start_ts);
        }
        had
    }

    /// Acquires the lock and returns `None`, or joins the lock's wait queue. A queued request gets its id, a
    /// receiver for the grant, and the blocking transaction.
    #[allow(clippy::type_complexity)]
    fn enter(
        &self,
        start_ts: Timestamp,
        key: &Bytes,
        no_wait: bool,
        shared: bool,
    ) -> Result<Option<(u64, oneshot::Receiver<()>, Timestamp)>> {
        let mut shard = self.shard(key).lock();
        let Some(lock) = shard.get_mut(key) else {
            shard.insert(key.clone(), Lock::new(Holder::new(start_ts, shared)));
            return Ok(None);
        };
        if !shared && lock.holder.try_upgrade(start_ts) {
            return Ok(None);
        }
        let mut shares = false;
        if let Holder::Shared(sharers) = &mut lock.holder {
            if shared && lock.waiters.is_empty() {
                sharers.push(start_ts);
                return Ok(None);
            }
            shares = sharers.contains(&start_ts);
        }
        let holders = lock.holder.others(start_ts);
        let holder = lock.holder.other(start_ts);
        // NOWAIT applies only to locks of transactions. It still waits for a commit lock, which is released
        // very soon.
        if no_wait && !matches!(lock.holder, Holder::Commit(_)) {
            return Err(Error::LockNotAvailable {
                key: key.to_vec(),
                holder,
            });
        }
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        self.waits.add(id, start_ts, holders, key)?;
        let (granted, receiver) = oneshot::channel();
        let waiter = Waiter {
            id,
            start_ts,
            shared,
            granted,
        };
        match shares {
            // A request to upgrade a shared lock goes to the front of the queue, because no other writer can
            // get the key while this transaction holds its shared lock.
            true => lock.waiters.push_front(waiter),
            false => lock.waiters.push_back(waiter),
        }
        Ok(Some((id, receiver, holder)))
    }

    /// Grants a released or shared lock to the waiters that can now have it: the first exclusive waiter, or
    /// all shared waiters at the front of the queue. Removes a lock that has no holders and no waiters.
    fn pass_on(&self, shard: &mut Map<Bytes, Lock>, key: &[u8]) {
        let Some(lock) = shard.get_mut(key) else {
            return;
        };
        while let Holder::Shared(sharers) = &lock.holder
            && !lock.waiters.is_empty()
        {
            let run = lock.waiters.iter().take_while(|waiter| waiter.shared).count();
            let next = match lock.waiters.front() {
                Some(first) if !first.shared && sharers.iter().all(|ts| *ts == first.start_ts) => 1,
                _ => run,
            };
            let next: Vec<Waiter> = lock.waiters.drain(..next).collect();
            let (ended, shared) = (next.is_empty(), next.iter().all(|waiter| waiter.shared));
            let others = lock.waiters.iter().map(|waiter| waiter.id);
            let (granted, holders) = self.waits.pass(next, sharers.clone(), others);
            lock.holder = match holders[..] {
                [only] if granted && !shared => Holder::Txn(only),
                _ => Holder::Shared(holders),
            };
            if ended {
                break;
            }
        }
        if lock.holder == Holder::Shared(Vec::new()) {
            shard.remove(key);
            if shard.capacity() > 2 * SHARD_KEPT_LOCKS && shard.len() < shard.capacity() / 8 {
                shard.shrink_to(SHARD_KEPT_LOCKS.max(2 * shard.len()));
            }
        }
    }

    fn release(&self, holder: Holder, key: &[u8]) {
        self.release_in(&mut self.shard(key).lock(), &holder, key);
    }

    fn release_in(&self, shard: &mut Map<Bytes, Lock>, holder: &Holder, key: &[u8]) {
        let Some(lock) = shard.get_mut(key) else {
            return;
        };
        match (&mut lock.holder, holder) {
            (Holder::Shared(sharers), Holder::Txn(start_ts)) if sharers.contains(start_ts) => {
                sharers.retain(|ts| ts != start_ts);
            }
            (held, holder) if held == holder => *held = Holder::Shared(Vec::new()),
            _ => return,
        }
        for watcher in lock.watchers.drain(..) {
            // Ignore send errors, because a request that has stopped waiting needs no notification.
            let _ = watcher.send(());
        }
        self.pass_on(shard, key);
    }

    /// Releases the transaction's locks on `keys`, or all of its locks if `keys` is `None`.
    pub(crate) fn unlock(&self, start_ts: Timestamp, keys: Option<&[Bytes]>) {
        match keys {
            Some(keys) => {
                for key in keys {
                    if self.unreserve(start_ts, key) {
                        self.release(Holder::Txn(start_ts), key);
                    }
                }
            }
            None => {
                let Some(held) = self.held(start_ts).lock().remove(&start_ts) else {
                    return;
                };
                self.bytes.fetch_sub(held.bytes, Ordering::Relaxed);
                for key in held.keys.keys() {
                    self.release(Holder::Txn(start_ts), key);
                }
            }
        }
    }

    /// Records which of the transaction's locked keys have a value.
    pub(crate) fn set_existence(&self, start_ts: Timestamp, keys: impl Iterator<Item = (Bytes, bool)>) {
        let mut shard = self.held(start_ts).lock();
        if let Some(held) = shard.get_mut(&start_ts) {
            for (key, has_value) in keys {
                if let Some(existed) = held.keys.get_mut(&key) {
                    *existed = has_value;
                }
            }
        }
    }

    /// Returns whether the key had a value when the transaction locked it, or `None` if the transaction has
    /// no lock on the key.
    pub(crate) fn existed(&self, start_ts: Timestamp, key: &[u8]) -> Option<bool> {
        let shard = self.held(start_ts).lock();
        shard.get(&start_ts)?.keys.get(key).copied()
    }

    /// Takes commit locks on all the keys or none, skipping keys that the transaction has already locked.
    /// Waits for other commits, but returns a write conflict if another transaction holds a pessimistic lock.
    pub(crate) async fn take_for_commit<'k>(
        self: &std::sync::Arc<Self>,
        start_ts: Timestamp,
        keys: impl Iterator<Item = &'k Bytes> + Clone,
    ) -> Result<CommitLocks> {
        for _ in 0..COMMIT_ATTEMPTS {
            let mut locks = CommitLocks {
                table: self.clone(),
                start_ts,
                keys: Vec::with_capacity(keys.size_hint().0),
            };
            let mut busy = None;
            for key in keys.clone() {
                let mut shard = self.shard(key).lock();
                match shard.get_mut(key) {
                    None => {
                        shard.insert(key.clone(), Lock::new(Holder::Commit(start_ts)));
                        locks.keys.push(key.clone());
                    }
                    Some(lock) => match lock.holder.try_upgrade(start_ts) {
                        true => {}
                        false if matches!(lock.holder, Holder::Commit(_)) => {
                            let (tx, rx) = oneshot::channel();
                            lock.watchers.push(tx);
                            busy = Some(rx);
                            break;
                        }
                        false => {
                            return Err(Error::WriteConflict {
                                key: key.to_vec(),
                                start_ts,
                                conflict_ts: lock.holder.other(start_ts),
                            });
                        }
                    },
                }
            }
            match busy {
                None => return Ok(locks),
                Some(rx) => {
                    drop(locks);
                    // A closed channel also means that the lock was released.
                    let _ = rx.await;
                }
            }
        }
        Err(Error::Unavailable(
            "too many concurrent commits on the same keys; retry the transaction".into(),
        ))
    }

    /// Returns the approximate memory usage of all locks, in bytes.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests;
