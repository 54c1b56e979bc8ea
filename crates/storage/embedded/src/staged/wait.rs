//! Waits for large transactions. A staged write acts as an implicit lock on its key until the transaction
//! ends, so the lock table needs no entry for the key.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::View;
use crate::core::Core;
use crate::locks::AcquiredLocks;
use crate::read;
use ilmenite_store::{Error, Result, Timestamp};

/// Returns the internal key that a large transaction locks from its first staged write until it ends. Other
/// transactions wait for its end by locking this key, which cannot collide with a user key.
pub(super) fn end_key(txn: Timestamp) -> Bytes {
    [b"\0transaction/", &txn.0.to_be_bytes()[..]].concat().into()
}

/// Locks all the keys or none, waiting until no other active transaction has staged writes to them. Returns
/// the locks and a snapshot taken after they were acquired.
pub(crate) async fn lock<'c>(
    core: &'c Core,
    start_ts: Timestamp,
    keys: &[Bytes],
    wait: Duration,
    shared: bool,
) -> Result<(AcquiredLocks<'c>, View)> {
    let locks = &core.transactions.locks;
    let began = Instant::now();
    let mut left = wait;
    loop {
        let taken = locks.lock(start_ts, keys, left, shared).await?;
        // This snapshot includes all earlier commits on these keys, because a commit holds its locks until it
        // is applied.
        let view = core.keyspaces.view_of(start_ts);
        let Some((key, holder)) = find_holder(core, &view, keys)? else {
            return Ok((taken, view));
        };
        drop(taken);
        let end = end_key(holder);
        let of_key = |error| match error {
            Error::LockTimeout { holder, .. } => Error::LockTimeout { key, holder },
            Error::LockNotAvailable { holder, .. } => Error::LockNotAvailable { key, holder },
            Error::Deadlock { waiting_for, .. } => Error::Deadlock { key, waiting_for },
            other => other,
        };
        let ended = locks
            .lock(start_ts, std::slice::from_ref(&end), left, false)
            .await;
        drop(ended.map_err(of_key)?);
        if !wait.is_zero() {
            // Keep the remaining wait above zero, because zero means NOWAIT.
            left = wait.saturating_sub(began.elapsed()).max(Duration::from_millis(1));
        }
    }
}

/// Returns the first key that has a staged write from another active transaction, and that transaction's
/// start timestamp.
fn find_holder(core: &Core, view: &View, keys: &[Bytes]) -> Result<Option<(Vec<u8>, Timestamp)>> {
    if !view.times.has_other_active_writers() {
        return Ok(None);
    }
    for key in keys {
        if let Some(holder) = read::staged_by(&core.keyspaces, view, key)? {
            return Ok(Some((key.to_vec(), holder)));
        }
    }
    Ok(None)
}
