//! Waits for large transactions. A staged write acts as an implicit lock on its key until the transaction
//! ends, so the lock table needs no entry for the key.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::View;
use crate::core::Core;
use crate::entries::EntryIter;
use crate::segment::segments;
use crate::{format, read};
use ilmenite_fjall_internals::sst::ReadBounds;
use ilmenite_locks::AcquiredLocks;
use ilmenite_store::{Error, KeyRange, LockRequest, Result, Timestamp};

/// Returns the internal key that a large transaction locks from its first staged write until it ends. Other
/// transactions wait for its end by locking this key, which cannot collide with a user key.
pub(super) fn end_key(txn: Timestamp) -> Bytes {
    [b"\0transaction/", &txn.0.to_be_bytes()[..]].concat().into()
}

/// Locks all the keys or none, waiting until no other active transaction has staged writes to them. Returns
/// the locks and a snapshot taken after they were acquired. The time spent is subtracted from `request.wait`.
pub(crate) async fn lock<'c>(core: &'c Core, request: &mut LockRequest) -> Result<(AcquiredLocks<'c>, View)> {
    let locks = &core.transactions.locks;
    loop {
        let taken = locks.lock(request).await?;
        // This snapshot includes all earlier commits on these keys, because a commit holds its locks until it
        // is applied.
        let view = core.keyspaces.view_of(request.start_ts);
        let Some((key, holder)) = find_holder(core, &view, &request.keys)? else {
            return Ok((taken, view));
        };
        drop((taken, view));
        let of_key = |error| match error {
            Error::LockTimeout { holder, .. } => Error::LockTimeout { key, holder },
            Error::LockNotAvailable { holder, .. } => Error::LockNotAvailable { key, holder },
            Error::Deadlock {
                waiting_for, cycle, ..
            } => Error::Deadlock {
                key,
                waiting_for,
                cycle,
            },
            other => other,
        };
        let began = Instant::now();
        let end = LockRequest {
            keys: vec![end_key(holder)],
            ..*request
        };
        drop(Box::pin(locks.lock(&end)).await.map_err(of_key)?);
        if !request.wait.is_zero() {
            // Keep the remaining wait above zero, because zero means NOWAIT.
            request.wait = request
                .wait
                .saturating_sub(began.elapsed())
                .max(Duration::from_millis(1));
        }
    }
}

/// Returns the first key of `range` in scan order that has a staged write of an active transaction other than
/// the view's reader. If `writer` is set, only that transaction's writes count.
pub(crate) fn first_staged(
    core: &Core,
    view: &View,
    range: &KeyRange,
    reverse: bool,
    writer: Option<Timestamp>,
) -> Result<Option<Bytes>> {
    if !view
        .times
        .has_other_writers_in(core.keyspaces.partition_of(&range.start))
    {
        return Ok(None);
    }
    for segment in segments(&core.keyspaces, view, range) {
        let keyspace = &segment.keyspace;
        if keyspace.is_default() {
            continue;
        }
        let bounds = ReadBounds {
            end: segment.end.as_deref(),
            ..ReadBounds::onward(&segment.start)
        };
        let entries = EntryIter::open(&core.keyspaces, view, keyspace, bounds);
        let mut entries = entries.map_err(|e| keyspace.read_error(e))?;
        let mut found = Vec::new();
        while (reverse || found.is_empty()) && entries.advance().map_err(|e| keyspace.read_error(e))? {
            let Some((key, ts)) = entries.entry().and_then(|(entry, _)| format::split(entry)) else {
                return Err(keyspace.damaged("an entry is not a valid MVCC version"));
            };
            if segment.end.as_ref().is_some_and(|end| *key >= **end) {
                break;
            }
            let holder = view.times.holder(ts);
            if *key >= *segment.start && holder.is_some() && (writer.is_none() || writer == holder) {
                found.clear();
                found.extend(keyspace.prefix.iter().chain(key));
            }
        }
        if !found.is_empty() {
            return Ok(Some(found.into()));
        }
    }
    Ok(None)
}

/// Returns the first key that has a staged write from another active transaction, and that transaction's
/// start timestamp.
pub(crate) fn find_holder(
    core: &Core,
    view: &View,
    keys: &[impl AsRef<[u8]>],
) -> Result<Option<(Vec<u8>, Timestamp)>> {
    if !view.times.has_other_active_writers() {
        return Ok(None);
    }
    let may_be_staged = |key: &&[u8]| view.times.has_other_writers_in(core.keyspaces.partition_of(key));
    for key in keys.iter().map(AsRef::as_ref).filter(may_be_staged) {
        if let Some(holder) = read::staged_by(&core.keyspaces, view, key)? {
            return Ok(Some((key.to_vec(), holder)));
        }
    }
    Ok(None)
}
