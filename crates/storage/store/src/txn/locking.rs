//! Locks keys and reads them through the transaction's own writes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::locker::REMEMBERED_LOCKS;
use super::{Locker, Savepoint, Transaction, TxnMode};
use crate::{KeyRange, LockKind, LockObserver, LockRequest, LockedKeys, Result, Timestamp};

impl Transaction {
    pub fn locker(&self) -> &Arc<Locker> {
        &self.locker
    }

    /// Sends the lock requests through the observer that `create` returns, unless there already is one.
    pub fn observe_locks(&mut self, create: impl FnOnce() -> Box<dyn LockObserver>) {
        self.locker.observer.get_or_init(create);
    }

    /// Locks all keys exclusively or none, and returns their latest values overlaid with the transaction's
    /// own writes.
    pub async fn lock(
        &mut self,
        keys: Vec<Bytes>,
        for_update_ts: Timestamp,
        wait: Duration,
    ) -> Result<Vec<Option<Bytes>>> {
        Ok(self
            .lock_as(LockKind::Exclusive, keys, for_update_ts, wait)
            .await?
            .values)
    }

    /// Works like `lock`, for any kind of lock. The keys stay unchanged until the transaction ends, even in
    /// optimistic mode.
    pub async fn lock_as(
        &self,
        kind: LockKind,
        mut keys: Vec<Bytes>,
        for_update_ts: Timestamp,
        wait: Duration,
    ) -> Result<LockedKeys> {
        let own = match kind {
            LockKind::BlindWrite => Vec::new(),
            _ => self.own_values(&keys)?,
        };
        let mut private = Vec::new();
        if !self.private.is_empty() {
            private.extend((0..keys.len()).filter(|at| self.is_private(&keys[*at])));
            keys.retain(|key| !self.is_private(key));
        }
        let request = LockRequest {
            for_update_ts,
            keep_on_conflict: self.mode == TxnMode::Pessimistic,
            ..self.locker.request(keys, kind, wait)
        };
        let mut locked = self.locker.lock(request).await?;
        if kind != LockKind::BlindWrite {
            private.into_iter().for_each(|at| locked.values.insert(at, None));
            own.into_iter().for_each(|(at, value)| locked.values[at] = value);
        }
        Ok(locked)
    }

    /// Remembers new locks that protect nothing but the transaction's writes of those keys, such as inserts.
    pub fn note_write_locks<'k>(&mut self, keys: impl Iterator<Item = &'k Bytes>) {
        if self.notes_undo && !self.has_unbuffered_writes() {
            self.write_locks
                .extend(keys.take(REMEMBERED_LOCKS - self.write_locks.len()).cloned());
        }
    }

    /// Releases the locks from `note_write_locks` after `rollback_to(savepoint)`. The future does not borrow the
    /// transaction. A failure is only logged, because the locks end with the transaction anyway.
    pub fn unlock_undone(&mut self, savepoint: Savepoint) -> BoxFuture<'static, ()> {
        let undone = self
            .write_locks
            .split_off(savepoint.write_locks.min(self.write_locks.len()));
        let locker = self.locker.clone();
        Box::pin(async move {
            if let Err(e) = locker.unlock(&undone).await {
                tracing::warn!(error = %e, "cannot release the locks of undone writes");
            }
        })
    }

    /// Returns the position and the new value of each of the `keys` that has a buffered or spilled write.
    pub fn own_values(&self, keys: &[Bytes]) -> Result<Vec<(usize, Option<Bytes>)>> {
        let mut own = Vec::new();
        // Fast path for loading rows in key order: one range lookup shows that none of the keys is buffered.
        let is_unbuffered = match (keys.iter().min(), keys.iter().max()) {
            (Some(first), Some(last)) if first < last => {
                let range = || KeyRange::new(first.clone(), KeyRange::point(&last[..]).end);
                self.writes.range::<Bytes, _>(first..=last).next().is_none()
                    && (self.runs.is_empty() || self.runs.scan(&range(), false).is_none())
            }
            _ => false,
        };
        for (at, key) in keys.iter().enumerate() {
            let written = match is_unbuffered {
                true => self.spill.runs.get(key)?,
                false => self.written(key)?,
            };
            own.extend(written.map(|value| (at, value)));
        }
        Ok(own)
    }

    /// Returns those of the locked `keys` that the transaction has not written, with their values.
    pub async fn unwritten_locks(&self, keys: Vec<Bytes>) -> Result<Vec<(Bytes, Option<Bytes>)>> {
        let mut unwritten = Vec::new();
        for key in keys {
            if self.written(&key)?.is_none() {
                unwritten.push(key);
            }
        }
        // The keys are already locked, so this request only reads them. A job may have ingested them meanwhile.
        self.locker.state.lock().held = Default::default();
        let request = self
            .locker
            .request(unwritten.clone(), LockKind::Exclusive, Duration::ZERO);
        let locked = self.locker.lock(request).await?;
        Ok(unwritten.into_iter().zip(locked.values).collect())
    }
}
