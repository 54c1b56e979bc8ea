//! Locks on keys, in memory: pessimistic ones, held by a transaction until it ends, and those a commit takes for the
//! moment between its checks and its being applied.
//!
//! Waiters of a key are served in order: a lock given back passes straight to the first of them. Several transactions may
//! share a key; whoever wants it for himself waits for all of them, and those who want to share it then wait behind him. Who
//! waits for whom is a graph in which the request that would close a cycle is refused. A commit never waits for a pessimistic lock,
//! so only lock requests can be in a cycle.

mod guards;
mod stamps;
mod waits;

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ahash::RandomState;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::metrics::METRICS;
use ilmenite_store::{Error, KeyRange, Result, Timestamp};

use guards::Reserved;
use stamps::Stamps;
use waits::WaitGraph;

pub(crate) use guards::{CommitLocks, HeldKeys, Taken};
pub use waits::LockWait;

const SHARDS: usize = 64;
/// A shard that grew for a large transaction keeps room for about so many locks.
const SHARD_KEPT_LOCKS: usize = 512;
/// What a lock takes besides the bytes of its key, about.
const LOCK_OVERHEAD_BYTES: usize = 160;
/// A commit that finds other commits on its keys this often in a row gives up.
const COMMIT_ATTEMPTS: usize = 1000;

type Map<K, V> = HashMap<K, V, RandomState>;

#[derive(Clone, PartialEq, Eq)]
enum Holder {
    /// A pessimistic lock, until its transaction ends.
    Txn(Timestamp),
    /// Transactions that keep others from writing the key. None only while it passes on.
    Shared(Vec<Timestamp>),
    /// A commit under way, until it is applied.
    Commit(Timestamp),
}

impl Holder {
    fn new(start_ts: Timestamp, shared: bool) -> Self {
        match shared {
            true => Holder::Shared(vec![start_ts]),
            false => Holder::Txn(start_ts),
        }
    }

    /// Those that the transaction has to wait for.
    fn others(&self, start_ts: Timestamp) -> Vec<Timestamp> {
        match self {
            Holder::Txn(ts) | Holder::Commit(ts) => vec![*ts],
            Holder::Shared(sharers) => sharers.iter().copied().filter(|ts| *ts != start_ts).collect(),
        }
    }

    /// One of them, to be named.
    fn other(&self, start_ts: Timestamp) -> Timestamp {
        self.others(start_ts).first().copied().unwrap_or(start_ts)
    }

    /// A transaction that shares the key with no other takes it for itself. Whether it has it now.
    fn take_over(&mut self, start_ts: Timestamp) -> bool {
        if matches!(self, Holder::Shared(sharers) if sharers[..] == [start_ts]) {
            *self = Holder::Txn(start_ts);
        }
        *self == Holder::Txn(start_ts)
    }
}

struct Lock {
    holder: Holder,
    waiters: VecDeque<Waiter>,
    /// Commits that wait for a commit here to end; they then look again.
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
    /// It was the transaction's before.
    Own,
    /// Another transaction's.
    Busy(Timestamp),
    /// A commit under way holds it; the receiver is told when it is worth looking again.
    Committing(oneshot::Receiver<()>),
}

/// What a transaction holds: each key, and whether it had a value when it was locked (once that was read).
#[derive(Default)]
struct Held {
    keys: Map<Bytes, bool>,
    bytes: usize,
}

pub(crate) struct LockTable {
    hasher: RandomState,
    shards: Vec<Mutex<Map<Bytes, Lock>>>,
    held: Vec<Mutex<Map<Timestamp, Held>>>,
    waits: WaitGraph,
    stamps: Stamps,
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
            stamps: Stamps::new(),
            next_id: AtomicU64::new(1),
            bytes: AtomicUsize::new(0),
            bytes_per_txn,
            bytes_in_all,
        }
    }

    /// Keys that are locked or waited for.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().len()).sum()
    }

    fn shard(&self, key: &[u8]) -> &Mutex<Map<Bytes, Lock>> {
        &self.shards[self.hasher.hash_one(key) as usize % SHARDS]
    }

    fn held(&self, start_ts: Timestamp) -> &Mutex<Map<Timestamp, Held>> {
        &self.held[self.hasher.hash_one(start_ts) as usize % SHARDS]
    }

    /// Locks all keys, or none, in order. Returns those it did not hold before.
    /// Dropped while it waits, it leaves the queue and gives back what it had taken.
    pub(crate) async fn lock<'t>(
        &'t self,
        start_ts: Timestamp,
        keys: &[Bytes],
        wait: Duration,
        shared: bool,
    ) -> Result<Taken<'t>> {
        let mut taken = Taken {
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

    /// `lock` of one key, to be given back with `unlock`. `false`: the transaction held it before.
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
                // Another request of this transaction waits for it already.
                other => {
                    return Err(Error::LockTimeout {
                        key: key.to_vec(),
                        holder: other.map_or(start_ts, |holder| holder.other(start_ts)),
                    });
                }
            }
        }
        let mut reserved = Reserved {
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

    /// Whether the transaction holds the key now.
    pub(crate) fn holds(&self, start_ts: Timestamp, key: &[u8]) -> bool {
        self.holder(key) == Some(Holder::Txn(start_ts))
    }

    /// Takes the key for the transaction, if nobody else has it.
    pub(crate) fn try_lock(&self, start_ts: Timestamp, key: &Bytes) -> Result<TryLock> {
        let new = self.reserve(start_ts, key)?;
        let mut shard = self.shard(key).lock();
        let outcome = match shard.get_mut(key) {
            None => {
                shard.insert(key.clone(), Lock::new(Holder::Txn(start_ts)));
                return Ok(TryLock::New);
            }
            Some(lock) => match lock.holder.take_over(start_ts) {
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

    /// The keys the transaction holds or waits for.
    pub(crate) fn keys_of(&self, start_ts: Timestamp) -> Vec<Bytes> {
        let shard = self.held(start_ts).lock();
        shard
            .get(&start_ts)
            .map(|held| held.keys.keys().cloned().collect())
            .unwrap_or_default()
    }

    /// The keys of `range` that anybody holds. One that is held all through the call is among them.
    pub(crate) fn keys_in(&self, range: &KeyRange) -> Vec<Bytes> {
        let mut keys = Vec::new();
        for shard in &self.shards {
            keys.extend(shard.lock().keys().filter(|key| range.contains(key)).cloned());
        }
        keys
    }

    /// All waits there are.
    pub(crate) fn waits(&self) -> Vec<LockWait> {
        self.waits.all()
    }

    /// The circle that a request of `waiter` for what `holder` holds would close, from the request on.
    pub(crate) fn circle(&self, waiter: Timestamp, holder: Timestamp, key: &Bytes) -> Vec<LockWait> {
        self.waits.circle(waiter, holder, key)
    }

    /// Counts the key as the transaction's. `false`: it holds it already.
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

    /// Takes the lock (`None`), or a place in its queue.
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
        if !shared && lock.holder.take_over(start_ts) {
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
        // A commit ends by itself within moments: NOWAIT is about transactions.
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
            // Nobody gets the key before who shares it already.
            true => lock.waiters.push_front(waiter),
            false => lock.waiters.push_back(waiter),
        }
        Ok(Some((id, receiver, holder)))
    }

    /// Gives a shared key to the waiters that may have it now: to the first, or to all who want to share it. One that nobody
    /// has nor wants is forgotten.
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
            // One that is gone no longer cares.
            let _ = watcher.send(());
        }
        self.pass_on(shard, key);
    }

    /// Gives back locks of the transaction; all of them when `keys` is `None`.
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

    /// Remembers which of the transaction's keys have a value.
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

    /// For a key the transaction holds: whether it had a value.
    pub(crate) fn existed(&self, start_ts: Timestamp, key: &[u8]) -> Option<bool> {
        let shard = self.held(start_ts).lock();
        shard.get(&start_ts)?.keys.get(key).copied()
    }

    /// Takes the keys for a commit, all at once; those the transaction holds anyway are left alone. Waits for other
    /// commits on them, never for a pessimistic lock.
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
                    Some(lock) => match lock.holder.take_over(start_ts) {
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
                    // An error means the lock is gone: the same news.
                    let _ = rx.await;
                }
            }
        }
        Err(Error::Unavailable("too many commits on the same keys".into()))
    }

    /// Bytes the locks take, about; for tests and metrics.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests;
