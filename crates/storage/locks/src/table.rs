//! The public interface of the lock table.

use std::sync::{Arc, LazyLock};
use std::time::Instant;

use ahash::AHashSet;
use bytes::Bytes;
use ilmenite_store::{
    DeadlockCost, Error, KeyRange, LockKind, LockRequest, LockWait, RangeLockRequest, Result, RunMerge,
    Timestamp,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::guards::{AcquiredLocks, CommitLocks, QueuedRequest};
use crate::metrics::METRICS;
use crate::ranges::{Overlap, RangeConflicts, RangeLocks};
use crate::state::{Owner, State, Waiter};

/// The number of keys after which a request lets other threads have the mutex.
const KEYS_PER_TURN: usize = 256;
/// The maximum number of times that a commit tries to lock its keys while other commits hold them.
const COMMIT_ATTEMPTS: usize = 1000;

/// The outcome of `try_lock`.
pub enum TryLock {
    New,
    /// The transaction already had a lock on the key. A shared lock has been upgraded if necessary.
    Own,
    /// The transaction with this start timestamp holds the lock, or is queued for it.
    Busy(Timestamp),
    /// A commit in progress holds the lock. The channel closes when the caller should retry.
    Committing(oneshot::Receiver<()>),
}

pub struct LockTable {
    pub(crate) state: Mutex<State>,
}

fn yield_mutex(state: &mut MutexGuard<'_, State>, keys_done: usize) {
    if keys_done % KEYS_PER_TURN == KEYS_PER_TURN - 1 {
        MutexGuard::bump(state);
    }
}

impl State {
    fn try_lock(&mut self, owner: Owner, key: &Bytes, kind: LockKind) -> Result<TryLock> {
        Ok(match self.blocker(owner.txn, key, kind) {
            None if self.grant(owner, key, kind)? => TryLock::New,
            None => TryLock::Own,
            Some(commit) if commit.is_commit() => {
                let (watcher, ended) = oneshot::channel();
                if let Some(owned) = self.owners.get_mut(&commit) {
                    owned.watchers.push(watcher);
                }
                TryLock::Committing(ended)
            }
            Some(other) => TryLock::Busy(other.txn),
        })
    }
}

impl LockTable {
    /// Creates a table with memory limits in bytes. `prefix_len` returns the length of the prefix that a key
    /// shares with the other keys of its table or index.
    pub fn new(
        max_transaction_bytes: usize,
        max_bytes: usize,
        prefix_len: fn(&[u8]) -> Option<usize>,
    ) -> Self {
        LazyLock::force(&METRICS);
        let state = State {
            keys: Default::default(),
            owners: Default::default(),
            ranges: RangeLocks::new(prefix_len),
            runs: Default::default(),
            queues: Default::default(),
            waiting: Default::default(),
            last_id: 0,
            bytes: 0,
            max_transaction_bytes,
            max_bytes,
        };
        LockTable {
            state: Mutex::new(state),
        }
    }

    /// Returns the number of locked keys, ranges and runs.
    pub fn count(&self) -> usize {
        let state = self.state.lock();
        state.keys.len() + state.ranges.len() + state.runs.len()
    }

    /// Locks all the keys in the given order, or none of them. Returns a guard for the newly acquired locks.
    /// If the future is dropped while waiting, the request leaves the queue and releases those locks.
    pub async fn lock(&self, request: &LockRequest) -> Result<AcquiredLocks<'_>> {
        let mut acquired = AcquiredLocks {
            table: self,
            start_ts: request.start_ts,
            keys: Vec::new(),
        };
        let (mut keys, mut first_wait) = (request.keys.iter(), None);
        while let Some(mut queued) = self.lock_until_blocked(request, &mut keys, &mut acquired.keys)? {
            METRICS.lock_waits.inc();
            let began = Instant::now();
            let deadline = first_wait.get_or_insert(began).checked_add(request.wait);
            let outcome = match deadline {
                Some(deadline) => tokio::time::timeout_at(deadline.into(), &mut queued.outcome).await,
                None => Ok((&mut queued.outcome).await),
            };
            METRICS.lock_wait_seconds.observe(began.elapsed().as_secs_f64());
            let Ok(outcome) = outcome else {
                METRICS
                    .lock_timeouts
                    .inc_by(u64::from(request.deadlock_cost != DeadlockCost::Nothing));
                return Err(Error::LockTimeout {
                    key: queued.key.to_vec(),
                    holder: queued.holder,
                });
            };
            if outcome.unwrap_or(Err(Error::Cancelled))? {
                acquired.keys.push(queued.key.clone());
            }
        }
        Ok(acquired)
    }

    /// Locks `keys` up to the first that is blocked, and queues for that key.
    fn lock_until_blocked(
        &self,
        request: &LockRequest,
        keys: &mut std::slice::Iter<'_, Bytes>,
        acquired: &mut Vec<Bytes>,
    ) -> Result<Option<QueuedRequest<'_>>> {
        let (txn, kind) = (request.start_ts, request.kind);
        let mut state = self.state.lock();
        for (at, key) in keys.enumerate() {
            yield_mutex(&mut state, at);
            let Some(Owner { txn: holder, .. }) = state.blocker(txn, key, kind) else {
                if state.grant(Owner::of(txn), key, kind)? {
                    acquired.push(key.clone());
                }
                continue;
            };
            if request.wait.is_zero() {
                return Err(Error::LockNotAvailable {
                    key: key.to_vec(),
                    holder,
                });
            }
            // A client of the two-phase protocol can repeat a request that is still waiting.
            if state.waiters_of(txn).any(|(awaited, _)| awaited == key) {
                return Err(Error::LockTimeout {
                    key: key.to_vec(),
                    holder,
                });
            }
            let (id, (sender, outcome)) = (state.next_id(), oneshot::channel());
            let waiter = Waiter {
                id,
                txn,
                kind,
                cost: request.deadlock_cost,
                since: Instant::now(),
                outcome: sender,
            };
            state.enqueue(key, waiter);
            state.resolve_deadlocks(txn);
            return Ok(Some(QueuedRequest {
                table: self,
                txn,
                id,
                key: key.clone(),
                holder,
                outcome,
            }));
        }
        Ok(None)
    }

    /// Tries to lock the key for the transaction, without waiting.
    pub fn try_lock(&self, start_ts: Timestamp, key: &Bytes, kind: LockKind) -> Result<TryLock> {
        self.state.lock().try_lock(Owner::of(start_ts), key, kind)
    }

    /// Returns the conflicts of a range request, or grants the request if it has none. `empty` holds the
    /// overlaps from earlier calls in which the caller has found no key.
    pub fn try_lock_range(
        &self,
        request: &RangeLockRequest<'_>,
        empty: &AHashSet<Overlap>,
    ) -> Result<Option<RangeConflicts>> {
        if request.range.is_empty() {
            return Ok(None);
        }
        let mut state = self.state.lock();
        let conflicts = state.range_conflicts(request, empty);
        if conflicts.is_none() && request.acquire {
            state.grant_range(request.start_ts, request.range, request.kind)?;
        }
        Ok(conflicts)
    }

    /// Returns whether two transactions have recently deadlocked in the index of `key`, because both had locked
    /// a gap exclusively and then inserted into it.
    pub fn had_gap_deadlock(&self, key: &[u8]) -> bool {
        self.state.lock().ranges.had_gap_deadlock(key)
    }

    /// Returns whether the transaction holds an exclusive lock on the key.
    pub fn holds(&self, start_ts: Timestamp, key: &[u8]) -> bool {
        let state = self.state.lock();
        state
            .lock_of(Owner::of(start_ts), key)
            .is_some_and(|lock| lock.is_exclusive)
    }

    /// Returns the keys that the transaction has locked.
    pub fn keys_of(&self, start_ts: Timestamp) -> Vec<Bytes> {
        let (state, owner) = (self.state.lock(), Owner::of(start_ts));
        let listed = state.owners.get(&owner).map_or(&[][..], |owned| owned.keys.all());
        let held = listed.iter().filter(|key| state.lock_of(owner, key).is_some());
        let mut keys: Vec<Bytes> = held.cloned().collect();
        drop(state);
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Returns the locked keys in `range`, which must be within one table or index, and its locked parts.
    pub fn locks_in(&self, range: &KeyRange) -> (Vec<Bytes>, Vec<Overlap>) {
        let state = self.state.lock();
        let listed = state.owners.values().flat_map(|owned| owned.keys.within(range));
        let mut keys = Vec::from_iter(listed.filter(|key| state.keys.contains_key(*key)).cloned());
        for (_, run) in state.runs.around(&range.start) {
            let mut within = RunMerge::new([run], range, false);
            keys.extend(std::iter::from_fn(|| Some(within.next_change()?.0)));
        }
        (
            keys,
            state.ranges.overlaps(Timestamp::ZERO, range, LockKind::Exclusive),
        )
    }

    /// Returns all current lock waits.
    pub fn waits(&self) -> Vec<LockWait> {
        self.state.lock().waits()
    }

    /// Releases the transaction's locks on `keys`, or all of its locks if `keys` is `None`.
    pub fn unlock(&self, start_ts: Timestamp, keys: Option<&[Bytes]>) {
        let Some(keys) = keys else {
            return self.release_all(Owner::of(start_ts));
        };
        let mut state = self.state.lock();
        for (at, key) in keys.iter().enumerate() {
            yield_mutex(&mut state, at);
            state.release(Owner::of(start_ts), key);
        }
    }

    pub(crate) fn release_all(&self, owner: Owner) {
        let mut state = self.state.lock();
        let runs = (!owner.is_commit()).then(|| state.replace_runs(owner.txn, Vec::new()));
        let Some(owned) = state.owners.remove(&owner) else {
            return drop((state, runs));
        };
        state.bytes -= owned.bytes;
        for prefix in &owned.partitions {
            state.release_ranges(owner.txn, prefix);
        }
        for (at, key) in owned.keys.all().iter().enumerate() {
            yield_mutex(&mut state, at);
            if state.remove_holder(owner, key).is_some() {
                state.wake(key);
            }
        }
        // Free the keys and runs outside the mutex.
        drop(state);
    }

    /// Records that these locked keys have a version.
    pub fn set_existing(&self, keys: &[&Bytes]) {
        for keys in keys.chunks(KEYS_PER_TURN) {
            let mut state = self.state.lock();
            for key in keys {
                state
                    .keys
                    .get_mut(*key)
                    .into_iter()
                    .for_each(|lock| lock.existed = true);
            }
        }
    }

    /// Takes commit locks on all the keys or none, skipping keys that the transaction has already locked.
    /// Waits for other commits, but returns a write conflict if another transaction holds a lock.
    ///
    /// Also returns, for each key that the transaction had locked, whether it had a version then.
    pub async fn take_for_commit<'k>(
        self: &Arc<Self>,
        start_ts: Timestamp,
        keys: impl Iterator<Item = &'k Bytes> + Clone,
    ) -> Result<(CommitLocks, Vec<Option<bool>>)> {
        for _ in 0..COMMIT_ATTEMPTS {
            let (mut locks, mut existed) = (CommitLocks(None), Vec::with_capacity(keys.size_hint().0));
            let Some(ended) = self.try_for_commit(start_ts, keys.clone(), &mut locks, &mut existed)? else {
                return Ok((locks, existed));
            };
            drop(locks);
            let _closed = ended.await;
        }
        Err(Error::Unavailable(
            "too many concurrent commits on the same keys; retry the transaction".into(),
        ))
    }

    /// Takes commit locks until it meets another commit, and returns a channel that closes with that commit.
    fn try_for_commit<'k>(
        self: &Arc<Self>,
        start_ts: Timestamp,
        keys: impl Iterator<Item = &'k Bytes>,
        locks: &mut CommitLocks,
        existed: &mut Vec<Option<bool>>,
    ) -> Result<Option<oneshot::Receiver<()>>> {
        let mut state = self.state.lock();
        let owner = Owner {
            txn: start_ts,
            commit: state.next_id(),
        };
        for (at, key) in keys.enumerate() {
            yield_mutex(&mut state, at);
            let own = state.lock_of(Owner::of(start_ts), key);
            existed.push(own.map(|lock| lock.existed));
            if own.is_some_and(|lock| lock.is_exclusive) {
                continue;
            }
            locks.0.get_or_insert_with(|| (self.clone(), owner));
            match state.try_lock(owner, key, LockKind::BlindWrite)? {
                TryLock::New | TryLock::Own => {}
                TryLock::Committing(ended) => return Ok(Some(ended)),
                TryLock::Busy(conflict_ts) => {
                    return Err(Error::WriteConflict {
                        key: key.to_vec(),
                        start_ts,
                        conflict_ts,
                    });
                }
            }
        }
        Ok(None)
    }
}
