//! Sends a transaction's lock requests to the store.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::held_values::HeldValues;
use super::spilling::support;
use crate::{
    DeadlockCost, Error, KvBatch, LockKind, LockObserver, LockRequest, LockedKeys, RangeLockRequest, Result,
    SpillDir, StoreRef, Timestamp,
};

/// The maximum number of locked keys that a transaction remembers, so that undoing a later statement's staged
/// writes does not release those locks.
pub(super) const REMEMBERED_LOCKS: usize = 1 << 16;
/// The approximate memory that an engine needs for a lock, in addition to its key.
const LOCK_OVERHEAD_BYTES: usize = 160;

/// The handle through which a transaction takes locks. It is separate from the write buffer, so that a scan
/// can lock rows while its statement writes. The values that it returns do not include buffered writes.
pub struct Locker {
    store: StoreRef,
    start_ts: Timestamp,
    pub(super) observer: OnceLock<Box<dyn LockObserver>>,
    pub(super) state: Mutex<LockerState>,
}

#[derive(Default)]
pub(super) struct LockerState {
    pub is_autocommit: bool,
    pub has_staged_writes: bool,
    rows_written: u64,
    /// The timestamp of the latest read under a lock.
    read_ts: Timestamp,
    /// Whether the transaction may have seen data that is newer than `read_ts`.
    has_newer_reads: bool,
    /// The locked keys in locking order, up to `REMEMBERED_LOCKS`. They are copied, because they may be
    /// slices that keep a whole batch of rows in memory.
    pub remembered: KvBatch,
    /// The values from recent exclusive requests. A statement that locks a row and then writes it thereby needs only
    /// one request.
    pub held: HeldValues,
    /// During a lock batch, the keys of the blind writes that are not locked yet.
    pub deferred: Option<Vec<Bytes>>,
    /// The spill directory and the size at which locks are spilled to it, if the engine spills them.
    pub spill: Option<(Arc<SpillDir>, usize)>,
    unspilled_bytes: usize,
    pub has_spilled: bool,
}

/// A requested key whose value is known, with its position in the request.
type KnownKey = (usize, Bytes, Option<Bytes>);

impl LockerState {
    /// Removes from the request the keys that the store has locked already, and whose values are known.
    fn take_known(&self, request: &mut LockRequest) -> Vec<KnownKey> {
        let (mut known, mut positions) = (Vec::new(), 0..);
        if request.for_update_ts == Timestamp::MAX {
            let is_too_strong = |key: &Bytes| request.kind.is_shared() && self.held.spare.contains(key);
            request.keys.retain(|key| {
                let (at, value) = (
                    positions.next(),
                    self.held.get(key).filter(|_| !is_too_strong(key)),
                );
                known.extend(at.zip(value).map(|(at, value)| (at, key.clone(), value.clone())));
                value.is_none()
            });
        }
        known
    }
}

impl Locker {
    pub(super) fn new(store: StoreRef, start_ts: Timestamp) -> Self {
        Locker {
            store,
            start_ts,
            observer: OnceLock::new(),
            state: Mutex::default(),
        }
    }

    pub fn start_ts(&self) -> Timestamp {
        self.start_ts
    }

    /// Returns whether the values from `lock` can include writes that the transaction has staged.
    pub fn has_staged_writes(&self) -> bool {
        self.state.lock().has_staged_writes
    }

    /// Makes later lock requests read their values from the store, also for keys that are locked already.
    pub fn forget_values(&self) {
        self.state.lock().held.clear();
    }

    pub fn is_autocommit(&self) -> bool {
        self.state.lock().is_autocommit
    }

    /// Adds to the number of written rows, by which deadlock victims are chosen.
    pub fn count_written_rows(&self, rows: u64) {
        self.state.lock().rows_written += rows;
    }

    /// Returns a timestamp at which the keys and ranges that are locked now have their latest values.
    pub async fn advance_read_ts(&self) -> Result<Timestamp> {
        let ts = self.store.timestamp().await?;
        let mut state = self.state.lock();
        (state.read_ts, state.has_newer_reads) = (ts, false);
        Ok(ts)
    }

    /// Returns the last result of `advance_read_ts`, or zero.
    pub fn read_ts(&self) -> Timestamp {
        self.state.lock().read_ts
    }

    /// Returns a timestamp at which everything that the transaction has locked had the values that it saw,
    /// if one is known.
    pub(super) fn lock_point(&self) -> Option<Timestamp> {
        let state = self.state.lock();
        (!state.has_newer_reads).then_some(state.read_ts)
    }

    /// Returns a request to lock the latest versions of `keys`.
    pub fn request(&self, keys: Vec<Bytes>, kind: LockKind, wait: Duration) -> LockRequest {
        let state = self.state.lock();
        LockRequest {
            start_ts: self.start_ts,
            keys,
            for_update_ts: Timestamp::MAX,
            wait,
            kind,
            keep_on_conflict: false,
            skips_locked: false,
            were_free: false,
            deadlock_cost: DeadlockCost::Rollback {
                rows_written: state.rows_written,
                fails_client: !state.is_autocommit,
            },
        }
    }

    /// Locks all keys or none. See `Store::lock`.
    pub async fn lock(&self, mut request: LockRequest) -> Result<LockedKeys> {
        let (known, has_spare) = {
            let state = &mut *self.state.lock();
            if let (Some(deferred), LockKind::BlindWrite) = (&mut state.deferred, request.kind) {
                let values = vec![None; request.keys.len()];
                deferred.append(&mut request.keys);
                return Ok(LockedKeys {
                    values,
                    acquired: Vec::new(),
                });
            }
            (state.take_known(&mut request), !state.held.spare.is_empty())
        };
        let mut locked = match has_spare {
            _ if request.keys.is_empty() => LockedKeys::default(),
            true => Box::pin(self.send_beside_spare(request, &known)).await?,
            false => self.send(request).await?,
        };
        if known.is_empty() {
            return Ok(locked);
        }
        let (spare, mut requested) = (&mut self.state.lock().held.spare, locked.values.into_iter());
        locked.values = Vec::with_capacity(known.len() + requested.len());
        for (at, key, value) in known {
            locked
                .values
                .extend(requested.by_ref().take(at - locked.values.len()));
            locked.values.push(value);
            locked.acquired.extend(spare.take(&key));
        }
        locked.values.extend(requested);
        Ok(locked)
    }

    /// Sends a request, after releasing those spare locks that it could misuse, or hold during a wait.
    async fn send_beside_spare(&self, request: LockRequest, known: &[KnownKey]) -> Result<LockedKeys> {
        let is_spare = |key: &Bytes| self.state.lock().held.spare.contains(key);
        if !request.keys.iter().any(is_spare) {
            match self
                .send(LockRequest {
                    wait: Duration::ZERO,
                    ..request.clone()
                })
                .await
            {
                Err(Error::LockNotAvailable { .. }) if !request.wait.is_zero() => {}
                locked => return locked,
            }
        }
        let is_unwanted = |key: &Bytes| known.iter().all(|(_, wanted, _)| wanted != key);
        let unwanted = Vec::from_iter(self.state.lock().held.spare.extract_if(is_unwanted));
        self.release(&unwanted).await?;
        self.send(request).await
    }

    async fn send(&self, request: LockRequest) -> Result<LockedKeys> {
        // Where a request is cheap, only the last single key is worth remembering.
        let is_local = self.store.has_range_locks();
        let keys = (request.kind == LockKind::Exclusive && (request.keys.len() == 1 || !is_local))
            .then(|| request.keys.clone());
        let spills = {
            let state = self.state.lock();
            state
                .spill
                .as_ref()
                .is_some_and(|(_, limit)| state.unspilled_bytes >= *limit)
        };
        if spills {
            Box::pin(self.spill()).await?;
        }
        let (kind, for_update_ts) = (request.kind, request.for_update_ts);
        let locked = match self.observer.get() {
            Some(observer) => observer.lock(&*self.store, request).await?,
            None => self.store.lock(request).await?,
        };
        let state = &mut *self.state.lock();
        state.has_newer_reads |= for_update_ts > state.read_ts && !locked.acquired.is_empty();
        if let Some(keys) = keys {
            if is_local {
                state.held.clear();
            }
            if is_local || state.deferred.is_some() || state.held.make_room(&keys, &locked.values) {
                // Several keys are copied, because they may be slices that keep a whole batch of rows in memory.
                let own = |key: &Bytes| {
                    if keys.len() > 1 {
                        Bytes::copy_from_slice(key)
                    } else {
                        key.clone()
                    }
                };
                keys.iter()
                    .zip(&locked.values)
                    .for_each(|(key, value)| state.held.insert(own(key), value.clone()));
            }
        }
        let remembers = !state.is_autocommit && kind != LockKind::BlindWrite;
        for key in &locked.acquired {
            state.unspilled_bytes += key.len() + LOCK_OVERHEAD_BYTES;
            if remembers && state.remembered.len() < REMEMBERED_LOCKS {
                state.remembered.push(key, &[]);
            }
        }
        Ok(locked)
    }

    /// See `Store::lock_range`.
    pub async fn lock_range(&self, request: &RangeLockRequest<'_>) -> Result<Option<Bytes>> {
        let blocked = self.store.lock_range(request).await?;
        if let (true, None, Some(observer)) = (request.acquire, &blocked, self.observer.get()) {
            observer.range_locked(request);
        }
        Ok(blocked)
    }

    /// Releases locks from `LockedKeys::acquired` on keys that the transaction has not written.
    pub async fn unlock(&self, keys: &[Bytes]) -> Result<()> {
        if !self.is_in_batch() {
            return self.release(keys).await;
        }
        let unknown: Vec<Bytes> = {
            let held = &mut self.state.lock().held;
            let (known, unknown): (Vec<_>, _) = keys.iter().cloned().partition(|key| held.get(key).is_some());
            held.spare.extend(known);
            unknown
        };
        self.release(&unknown).await
    }

    pub(super) async fn release_spare(&self) -> Result<()> {
        let spare = Vec::from_iter(self.state.lock().held.spare.drain());
        self.release(&spare).await
    }

    async fn release(&self, keys: &[Bytes]) -> Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        {
            let mut state = self.state.lock();
            for key in keys {
                state.held.spare.remove(key);
                state.held.remove(key);
            }
            let bytes = keys.iter().map(|key| key.len() + LOCK_OVERHEAD_BYTES).sum();
            state.unspilled_bytes = state.unspilled_bytes.saturating_sub(bytes);
        }
        if let Some(observer) = self.observer.get() {
            observer.unlocked(keys);
        }
        self.store.unlock(self.start_ts, Some(keys)).await
    }

    /// Moves the engine's list of the transaction's locks to the node's disk.
    pub(super) async fn spill(&self) -> Result<()> {
        let Some((dir, _)) = self.state.lock().spill.clone() else {
            return Ok(());
        };
        self.state.lock().has_spilled = true;
        support(&self.store)?.spill_locks(self.start_ts, &dir).await?;
        self.state.lock().unspilled_bytes = 0;
        Ok(())
    }
}
