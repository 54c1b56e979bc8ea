//! Group commit: one thread merges all waiting commits into one fjall batch and one journal sync. An
//! uncontended commit is written directly by its caller.
//!
//! This module is the caller's side. It takes commit locks on the keys and checks the mutations for
//! conflicts, so the checks of different commits run in parallel. The locks are held until the batch is
//! applied. Preconditions take no locks, because they refer to keys that the transaction does not write and
//! that many transactions may share. The committer checks preconditions instead, because it sees all writes
//! in order.

pub(crate) mod committer;
pub(crate) mod queue;
pub(crate) mod write;

use std::collections::HashSet;
use std::sync::Arc;

use ahash::{AHashSet, RandomState};
use bytes::Bytes;
use ilmenite_base::lanes;

use crate::core::Core;
use crate::format;
use crate::gc::HoldPin;
use crate::key_gap::KeyGapCache;
use crate::metrics::count_conflict;
use crate::read_watch::ReadWatch;
use crate::staged::{StagedCommit, View};
use crate::{delta, memtables, read};
use ilmenite_locks::CommitLocks;
use ilmenite_store::{
    Check, CommitRequest, Durability, Error, LeaseEnd, Mutation, Precondition, Result, RunMerge, Timestamp,
    WriteKind, WriteRun,
};
use queue::{PushOutcome, QueueReservation};
use write::{CommitAt, VersionWrite, WRITE_OVERHEAD_BYTES, WriteRequest};

/// Implements `Store::commit` and `RunSupport::commit_runs`. `watch` replaces the request's reads, which the caller
/// has validated.
pub(crate) async fn commit(
    core: &Core,
    request: CommitRequest,
    runs: Vec<WriteRun>,
    watch: Option<Arc<ReadWatch>>,
) -> Result<Timestamp> {
    let CommitRequest {
        start_ts,
        mutations,
        preconditions,
        reads: _,
        max_commit_ts,
        durability,
        // `is_autocommit` is ignored, because a commit in the embedded store needs no timestamp from another
        // process.
        is_autocommit: _,
        lease,
        publishes,
    } = request;
    let bytes = check_sizes(
        core.options.max_transaction_bytes,
        &mutations,
        &runs,
        &preconditions,
    )?;
    let staged = match (StagedCommit::begin(&core.keyspaces, start_ts), publishes) {
        (own, None) => own,
        (None, Some(ts)) => Some(StagedCommit::of_pending(&core.keyspaces, ts)?),
        (Some(_), Some(_)) => {
            return Err(Error::Bug(
                "a transaction with staged writes cannot also publish a pending ingest".into(),
            ));
        }
    };
    if mutations.is_empty() && runs.is_empty() && preconditions.is_empty() && staged.is_none() {
        core.transactions.end(start_ts);
        return core.oracle.timestamp();
    }
    core.sync_log().map_or(Ok(()), |log| log.check_progress())?;
    let keys = mutations
        .iter()
        .map(|m| &m.key[..])
        .chain(runs.iter().map(WriteRun::prefix));
    memtables::apply_backpressure(&core.keyspaces, bytes, keys, || core.check_open()).await?;
    let room = core.queue.room(bytes).await?;
    let (locks, existed) = core
        .transactions
        .locks
        .take_for_commit(start_ts, mutations.iter().map(|m| &m.key))
        .await
        .inspect_err(count_conflict)?;

    let view = core.keyspaces.view_of(start_ts);
    let (mut versions, mut gap) = (VersionList::new(core), KeyGapCache::for_keys(mutations.len()));
    versions.add_runs(&runs, &mutations)?;
    for (m, existed) in mutations.into_iter().zip(existed) {
        let hides = check(core, start_ts, &m, existed, &view, &mut gap).inspect_err(count_conflict)?;
        versions.add(m.key, m.value.as_deref(), hides)?;
    }
    drop((view, runs));
    let VersionList {
        versions,
        gc_pin: _gc_pin,
        ..
    } = versions;

    let queued = core.transactions.queue_commit(start_ts);
    let request = WriteRequest {
        versions,
        rows: Vec::new(),
        preconditions,
        watch,
        // Validating the reads may have taken longer than one lease period.
        at: CommitAt::Next(LeaseEnd::extend(lease.as_ref(), max_commit_ts)),
        staged,
        status_of: None,
        prewritten_by: None,
        sync: durability == Durability::Sync,
        urgent: false,
        applied: Box::new(move |transactions| {
            drop(queued);
            transactions.end(start_ts);
            publishes.into_iter().for_each(|ts| transactions.end(ts));
            // Release the commit locks only now that the batch is applied.
            drop::<CommitLocks>(locks);
        }),
    };
    queue(core, request, room, start_ts).await
}

/// The versions of a commit.
struct VersionList<'c> {
    core: &'c Core,
    versions: Vec<VersionWrite>,
    /// Keeps the bases of the deltas from garbage collection until the commit has ended.
    gc_pin: Option<Option<HoldPin<'c>>>,
    raw: Vec<u8>,
}

impl<'c> VersionList<'c> {
    fn new(core: &'c Core) -> Self {
        VersionList {
            core,
            versions: Vec::new(),
            gc_pin: None,
            raw: Vec::new(),
        }
    }

    /// Adds the write of a key. `hides` is whether the key may have an older version.
    fn add(&mut self, key: Bytes, value: Option<&[u8]>, hides: bool) -> Result<()> {
        let delta = match value {
            Some(value) if value.len() >= delta::MIN_VALUE_BYTES && hides => {
                self.gc_pin.get_or_insert_with(|| self.core.gc.pin_holds());
                delta::encode(&self.core.keyspaces, &key, value)?
            }
            _ => None,
        };
        if delta.is_none() {
            self.raw.clear();
            self.raw.push(format::kind_of(value));
            self.raw.extend_from_slice(value.unwrap_or_default());
        }
        self.versions
            .push(VersionWrite::new(key, delta.as_ref().unwrap_or(&self.raw), hides));
        Ok(())
    }

    /// Adds the writes of the runs, except those that the `newer` mutations replace.
    fn add_runs(&mut self, runs: &[WriteRun], newer: &[Mutation]) -> Result<()> {
        for runs in runs.chunk_by(|a, b| a.prefix() == b.prefix()) {
            let replacing = newer
                .iter()
                .map(|m| &m.key[..])
                .filter(|key| key.starts_with(runs[0].prefix()));
            let (replaced, mut merge) = (AHashSet::from_iter(replacing), RunMerge::of_all(runs));
            self.versions.reserve(merge.max_len());
            while let Some((block, at)) = merge.next_write() {
                if replaced.is_empty() || !replaced.contains(block.key(at)) {
                    self.add(
                        block.key_bytes(at),
                        block.value(at),
                        block.kind(at) != WriteKind::Insert,
                    )?;
                }
            }
        }
        Ok(())
    }
}

/// Validates key, value and transaction sizes, and rejects duplicate keys. Returns the size of the request in
/// bytes.
fn check_sizes(
    limit: usize,
    mutations: &[Mutation],
    runs: &[WriteRun],
    preconditions: &[Precondition],
) -> Result<usize> {
    let bytes = |key: &Bytes, value: &Option<Bytes>| {
        key.len() + value.as_ref().map_or(0, Bytes::len) + WRITE_OVERHEAD_BYTES
    };
    let blocks = runs.iter().flat_map(WriteRun::blocks);
    let mut size: usize = blocks
        .map(|block| block.bytes() + block.len() * WRITE_OVERHEAD_BYTES)
        .sum();
    for m in mutations {
        format::check_key(&m.key)?;
        format::check_value(m.value.as_deref().unwrap_or_default())?;
        size += bytes(&m.key, &m.value);
    }
    // Keys from a transaction's write buffer are strictly ascending, so the duplicate check is usually
    // skipped.
    if !mutations.is_sorted_by(|a, b| a.key < b.key) {
        let mut unique: HashSet<&[u8], RandomState> = HashSet::default();
        if !mutations.iter().all(|m| unique.insert(&m.key)) {
            return Err(Error::Bug("a commit contains the same key twice".into()));
        }
    }
    if size > limit {
        return Err(Error::TooLarge {
            what: "transaction",
            size,
            limit,
        });
    }
    for p in preconditions {
        format::check_key(&p.key)?;
        size += bytes(&p.key, &p.value);
    }
    Ok(size)
}

/// Runs the conflict check that the mutation requests. The key must be locked. Returns whether the key may
/// have an older version. `existed` comes from `LockTable::take_for_commit`.
pub(crate) fn check(
    core: &Core,
    start_ts: Timestamp,
    m: &Mutation,
    existed: Option<bool>,
    view: &View,
    gap: &mut KeyGapCache,
) -> Result<bool> {
    if m.check == Check::None {
        return Ok(existed.unwrap_or_else(|| core.keyspaces.partition_of(&m.key).is_empty()));
    }
    if gap.has(&core.keyspaces, view, &m.key)? {
        return Ok(false);
    }
    let conflict = |conflict_ts| Error::WriteConflict {
        key: m.key.to_vec(),
        start_ts,
        conflict_ts,
    };
    if view.times.has_other_active_writers()
        && let Some(holder) = read::staged_by(&core.keyspaces, view, &m.key)?
    {
        return Err(conflict(holder));
    }
    // A key that the transaction has read is often in the range cache. The cache lacks the writes that this
    // transaction has staged (stored before its commit), so it is used only if there are none.
    if !view.times.has_own()
        && let Some(value) = read::get_unchanged(&core.keyspaces, &m.key, start_ts)
    {
        return match m.check == Check::MustNotExist && value.is_some() {
            true => Err(Error::KeyExists { key: m.key.to_vec() }),
            false => Ok(value.is_some()),
        };
    }
    let newest = read::newest(&core.keyspaces, view, &m.key, Timestamp::MAX)?;
    // If the transaction holds a pessimistic lock on the key, the newest version is the version it locked.
    // That is no conflict, even if the version is newer than `start_ts`.
    if let Some(v) = &newest
        && v.ts > start_ts
        && existed.is_none()
    {
        return Err(conflict(v.ts));
    }
    if m.check == Check::MustNotExist && newest.as_ref().is_some_and(|v| v.value.is_some()) {
        return Err(Error::KeyExists { key: m.key.to_vec() });
    }
    Ok(newest.is_some())
}

/// Submits the request for group commit and returns its commit timestamp. Once queued, the request is written
/// even if the future is dropped.
pub(crate) async fn submit(core: &Core, request: WriteRequest) -> Result<Timestamp> {
    core.sync_log().map_or(Ok(()), |log| log.check_progress())?;
    let room = core.queue.room(request.bytes()).await?;
    queue(core, request, room, Timestamp::ZERO).await
}

async fn queue(
    core: &Core,
    request: WriteRequest,
    room: QueueReservation,
    start_ts: Timestamp,
) -> Result<Timestamp> {
    let log = core.log.as_ref().filter(|_| request.sync);
    let may_stall = core.sync_log().is_some() || core.memtable_limit.is_exceeded(&core.keyspaces);
    let outcome = match core.queue.push(request, room, may_stall)? {
        PushOutcome::Queued(outcome) => outcome,
        PushOutcome::Yours(queued, outcome) => {
            lanes::run_blocking(|| committer::write(core, vec![queued]));
            outcome
        }
    };
    let gave_up = |_| {
        Err(Error::Undetermined(
            "the commit thread dropped the request without reporting a result".into(),
        ))
    };
    let outcome = match core.sync_log() {
        // The future is boxed because few commits wait for log shipping, and it would otherwise enlarge every
        // commit's future.
        Some(log) => Box::pin(log.await_commit(start_ts, outcome, &core.shutdown)).await?,
        None => outcome.await,
    };
    let commit_ts = outcome.unwrap_or_else(gave_up)?;
    if let Some(log) = log {
        log.check_lease()
            .map_err(|e| Error::Undetermined(e.to_string()))?;
    }
    Ok(commit_ts)
}
