//! Implements `Store::lock` and `Store::lock_range`, which combine the lock table with the stored versions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::AHashSet;
use bytes::Bytes;
use ilmenite_store::{
    DeadlockCost, Error, GapWait, KeyRange, KvBatch, LockKind, LockRequest, LockedKeys, RangeLockRequest,
    Result, ScanOptions, Store, Timestamp, WriteBlock,
};

use crate::core::Core;
use crate::metrics::count_conflict;
use crate::store::EmbeddedStore;
use crate::{format, lookup, read, staged};

/// The maximum number of times that a range request finds new overlaps with other transactions' ranges.
const RANGE_ATTEMPTS: usize = 10_000;
/// The longest waits for `GapWait::Always` and `GapWait::AfterDeadlocks`.
const LONG_GAP_WAIT: Duration = Duration::from_secs(1);
const SHORT_GAP_WAIT: Duration = Duration::from_millis(100);

pub(crate) async fn lock_keys(core: &Core, mut request: LockRequest) -> Result<LockedKeys> {
    let (keyspaces, locks) = (&core.keyspaces, &core.transactions.locks);
    core.check_open()?;
    request.keys.iter().try_for_each(|key| format::check_key(key))?;
    if request.kind == LockKind::BlindWrite {
        // The lock on the key's row has already waited for any staged write.
        let acquired = locks.lock(&request).await?.keep();
        return Ok(LockedKeys {
            values: Vec::new(),
            acquired,
        });
    }
    let (taken, view) = staged::lock(core, &mut request).await?;
    let (keys, for_update_ts) = (&request.keys, request.for_update_ts);
    // The range cache does not contain the transaction's staged writes.
    let uses_cache = !view.times.has_own();
    let (mut values, mut existing, mut missed) = (vec![None; keys.len()], Vec::new(), Vec::new());
    for (at, key) in keys.iter().enumerate() {
        match uses_cache
            .then(|| read::get_unchanged(keyspaces, key, for_update_ts))
            .flatten()
        {
            Some(value) => {
                existing.extend(value.is_some().then_some(key));
                values[at] = value;
            }
            None => missed.push(at),
        }
    }
    // The first key in the request's order that has a newer version, and that version's timestamp.
    let mut newer: Option<(usize, Timestamp)> = None;
    let wanted = Vec::from_iter(missed.iter().map(|at| &keys[*at]));
    lookup::for_each_version((keyspaces, &view), &wanted, Timestamp::MAX, |at, ts, value| {
        if ts > for_update_ts && newer.is_none_or(|(first, _)| at < first) {
            newer = Some((at, ts));
        }
        existing.push(wanted[at]);
        values[missed[at]] = value.map(Bytes::copy_from_slice);
        true
    })?;
    let conflict = newer.map(|(at, conflict_ts)| Error::WriteConflict {
        key: wanted[at].to_vec(),
        start_ts: for_update_ts,
        conflict_ts,
    });
    conflict.iter().for_each(count_conflict);
    if let Some(conflict) = conflict.as_ref().filter(|_| !request.keep_on_conflict) {
        return Err(conflict.clone());
    }
    locks.set_existing(&existing);
    let acquired = taken.keep();
    conflict.map_or(Ok(LockedKeys { values, acquired }), Err)
}

/// Implements `RunSupport::try_lock_blocks`. The locks on the keys' rows have already waited for any staged write, and
/// `are_absent` finds those of new keys.
pub(crate) fn try_lock_blocks(core: &Core, start_ts: Timestamp, blocks: &[Arc<WriteBlock>]) -> bool {
    let is_valid = |block: &Arc<WriteBlock>| {
        core.keyspaces.partition_of(block.key(0)) == block.prefix()
            && block.bytes() <= format::MAX_VALUE_BYTES
            && block.keys().all(|key| format::check_key(key).is_ok())
    };
    blocks.iter().all(is_valid) && core.transactions.locks.try_lock_blocks(start_ts, blocks)
}

/// Implements `RunSupport::are_absent`.
pub(crate) fn are_absent(core: &Core, start_ts: Timestamp, keys: &[&[u8]]) -> Result<bool> {
    core.check_open()?;
    let view = core.keyspaces.view_of(start_ts);
    let mut are_absent = staged::find_holder(core, &view, keys)?.is_none();
    lookup::for_each_version((&core.keyspaces, &view), keys, Timestamp::MAX, |_, _, value| {
        are_absent &= value.is_none();
        are_absent
    })?;
    Ok(are_absent)
}

pub(crate) async fn lock_range(
    store: &EmbeddedStore,
    request: &RangeLockRequest<'_>,
) -> Result<Option<Bytes>> {
    let core = &*store.core;
    core.check_open()?;
    let first_staged = || {
        let view = core.keyspaces.view_of(request.start_ts);
        staged::first_staged(core, &view, request.range, request.reverse, None)
    };
    let staged = first_staged()?;
    let request = &RangeLockRequest {
        acquire: request.acquire && staged.is_none(),
        ..*request
    };
    let (mut empty, mut gap_deadline) = (AHashSet::new(), None);
    for _ in 0..RANGE_ATTEMPTS {
        let Some(conflicts) = core.transactions.locks.try_lock_range(request, &empty)? else {
            // A large transaction may have replaced its locks by staged writes since the first check.
            return if staged.is_some() {
                Ok(staged)
            } else {
                first_staged()
            };
        };
        let outside = conflicts.key.clone().filter(|key| !request.range.contains(key));
        let mut blocked = Vec::from_iter(conflicts.key.filter(|_| outside.is_none()));
        blocked.extend(staged.clone());
        let gap = conflicts
            .overlaps
            .iter()
            .find(|overlap| overlap.is_exclusive)
            .map(|overlap| overlap.range.start.clone());
        for overlap in conflicts.overlaps {
            // An empty overlap stays empty while it is locked. Only its holder can insert there, and that
            // transaction then has an exclusive lock on the new key.
            match first_key(store, overlap.range.clone(), request.reverse).await? {
                Some(key) => blocked.push(key),
                None => drop(empty.insert(overlap)),
            }
        }
        let blocked = blocked.into_iter();
        let first = if request.reverse {
            blocked.max()
        } else {
            blocked.min()
        };
        if let Some(key) = first.or(outside) {
            return Ok(Some(key));
        }
        if let Some(key) = gap {
            Box::pin(wait_for_gap(core, request, key, &mut gap_deadline)).await?;
        }
    }
    Err(Error::Unavailable(
        "too many concurrent lock requests for the same range; retry the statement".into(),
    ))
}

/// Waits for the exclusive locks on the gap at `key`, as far as `request.gap_wait` allows. The first call of a
/// request sets the `deadline`.
async fn wait_for_gap(
    core: &Core,
    request: &RangeLockRequest<'_>,
    key: Bytes,
    deadline: &mut Option<Instant>,
) -> Result<()> {
    let locks = &core.transactions.locks;
    let limit = match request.gap_wait {
        GapWait::Always => LONG_GAP_WAIT,
        GapWait::AfterDeadlocks if locks.had_gap_deadlock(&key) => SHORT_GAP_WAIT,
        _ => return Ok(()),
    };
    let now = Instant::now();
    // The lock is shared, because other scans would take an exclusive lock for an uncommitted row.
    let waiting = LockRequest {
        start_ts: request.start_ts,
        keys: vec![key],
        kind: LockKind::Shared,
        wait: deadline.get_or_insert(now + limit).saturating_duration_since(now),
        deadlock_cost: DeadlockCost::Nothing,
        ..LockRequest::default()
    };
    match locks.lock(&waiting).await {
        Err(Error::LockTimeout { .. } | Error::LockNotAvailable { .. } | Error::Deadlock { .. }) => Ok(()),
        granted => granted.map(drop),
    }
}

/// Returns the first key of `range` in scan order that has a committed value.
async fn first_key(store: &EmbeddedStore, range: KeyRange, reverse: bool) -> Result<Option<Bytes>> {
    let now = store.timestamp().await?;
    if range.is_point() {
        return Ok(store.get(&range.start, now).await?.map(|_| range.start));
    }
    let options = ScanOptions {
        reverse,
        key_only: true,
        limit: 1,
        ..ScanOptions::default()
    };
    let mut batch = KvBatch::new();
    store.scan(range, now, options)?.next_batch(&mut batch).await?;
    Ok(batch.iter().next().map(|(key, _)| Bytes::copy_from_slice(key)))
}
