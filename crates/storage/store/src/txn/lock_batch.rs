//! Lets a statement process a batch of rows one by one on a remote store, without sending requests for each row.
//!
//! During a *lock batch*:
//!
//! - Releasing an exclusive lock only makes it *spare*, and a later request for the key takes it back.
//! - `Locker::reserve` takes spare locks for many rows in one request.
//! - The locks of blind writes, which return no value, are taken together at the end.
//!
//! A transaction releases its spare locks before it waits, so that they cause no deadlock.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::{Locker, Transaction};
use crate::{Error, LockKind, Result, Timestamp};

/// A guard for a lock batch. If it is dropped early, the spare locks remain until the next wait or batch.
pub struct LockBatch(Arc<Locker>);

impl Drop for LockBatch {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.deferred = None;
        state.held.make_room(&[], &[]);
    }
}

impl Locker {
    pub fn is_in_batch(&self) -> bool {
        self.state.lock().deferred.is_some()
    }

    /// Takes spare locks on all keys, and returns their values. Returns `None`, and locks nothing, if it would have to
    /// wait. It must be called during a lock batch.
    pub async fn reserve(&self, keys: Vec<Bytes>) -> Result<Option<Vec<Option<Bytes>>>> {
        match self
            .lock(self.request(keys, LockKind::Exclusive, Duration::ZERO))
            .await
        {
            Ok(locked) => self.unlock(&locked.acquired).await.map(|()| Some(locked.values)),
            Err(Error::LockNotAvailable { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Transaction {
    pub async fn begin_lock_batch(&self) -> Result<LockBatch> {
        self.locker.release_spare().await?;
        self.locker.state.lock().deferred = Some(Vec::new());
        Ok(LockBatch(self.locker.clone()))
    }

    /// Ends the batch. With `wait`, it locks the keys of the batch's blind writes; without, the caller must undo those
    /// writes. An autocommit statement keeps the spare locks for now, because its commit releases them for free.
    pub async fn end_lock_batch(&mut self, batch: LockBatch, wait: Option<Duration>) -> Result<()> {
        let mut written = self.locker.state.lock().deferred.take().unwrap_or_default();
        drop(batch);
        if !self.is_of_one_statement() {
            self.locker.release_spare().await?;
        }
        if let Some(wait) = wait {
            written.retain(|key| self.buffered(key).is_some());
            let locked = self
                .lock_as(LockKind::BlindWrite, written, Timestamp::MAX, wait)
                .await?;
            self.note_write_locks(locked.acquired.iter());
        }
        Ok(())
    }
}
