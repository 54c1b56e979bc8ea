//! The committer thread, which merges queued write requests into one fjall batch. An uncontended caller runs
//! the same code on its own thread.

use std::collections::HashSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Instant;

use ahash::RandomState;
use bytes::Bytes;
use fjall::{OwnedWriteBatch, PersistMode, UserKey, UserValue};
use parking_lot::RwLockReadGuard;

use super::queue::QueuedRequest;
use super::write::{CommitAt, VersionWrite, WriteRequest};
use crate::change_feed::subscribers::CommittedKeys;
use crate::core::Core;
use crate::disk_health::RunningWrite;
use crate::disk_space::WritePurpose;
use crate::format;
use crate::keyspaces::{DataSize, Keyspaces, VersionedKeyspace};
use crate::log::LogRecordBuilder;
use crate::meta;
use crate::metrics::{METRICS, count_conflict};
use crate::read;
use crate::read_watch::ReadWatch;
use ilmenite_store::{Error, KvBatch, Result, Timestamp};

/// The approximate number of bytes that a commit batch adds to the journal in addition to the writes of its
/// requests.
const MARK_BYTES: usize = 80;

/// Runs the committer thread until the queue is closed and empty.
pub(crate) fn run(core: &Core) {
    loop {
        let requests = core.queue.take();
        if requests.is_empty() {
            return;
        }
        let flushing = core.keyspaces.health.begin_write();
        core.memtable_limit.enforce(&core.keyspaces, &core.shutdown);
        drop(flushing);
        write(core, requests);
    }
}

/// Writes the requests as one batch. Only one thread at a time may write batches, and the commit queue must
/// have granted that role to the caller. This function releases the role by calling `Queue::written`.
pub(crate) fn write(core: &Core, requests: Vec<QueuedRequest>) {
    // A panic must not block all later commits forever. The requests of this batch fail as undetermined, and
    // later batches proceed.
    let outcome = std::panic::catch_unwind(AssertUnwindSafe(|| process(core, requests)));
    if outcome.is_err() {
        tracing::error!("panic while writing a commit batch; the outcome of its transactions is unknown");
        for keyspace in core.keyspaces.all() {
            keyspace.clear_caches();
        }
        core.subscribers.mark_incomplete();
        core.oracle.end_commit_batch(None);
    }
    // The release of a two-phase lock can advance a feed whose queue has not changed.
    core.subscribers.wake(core.options.two_phase);
    core.queue.written();
}

fn process(core: &Core, requests: Vec<QueuedRequest>) {
    let writing = core.keyspaces.health.begin_write();
    let mut requests = refuse_without_space(core, requests);
    let mut at = 0;
    while let Some(queued) = requests.get(at) {
        match prepare(&core.keyspaces, &queued.request) {
            Ok(()) => at += 1,
            Err(e) => requests.remove(at).reject(e),
        }
    }
    let mut group = match GroupCommitBatch::begin(core, &requests) {
        Ok(group) => group,
        Err(e) => return reject_all(requests, &e),
    };
    for request in requests {
        group.add(request);
    }
    group.write(writing);
}

/// Promotes the partitions that the request would make too large for the shared keyspace. This must precede
/// the batch, which pins the keyspaces.
fn prepare(keyspaces: &Keyspaces, request: &WriteRequest) -> Result<()> {
    let of_one =
        |a: &VersionWrite, b: &VersionWrite| keyspaces.partition_of(&a.key) == keyspaces.partition_of(&b.key);
    for writes in request.versions.chunk_by(of_one) {
        let mut size = DataSize::default();
        writes.iter().for_each(|write| size.add(write.entry_bytes()));
        keyspaces.prepare_write(keyspaces.partition_of(&writes[0].key), size)?;
    }
    Ok(())
}

/// Rejects the requests for which there is too little free disk space (see `disk_space`), and returns the
/// others.
fn refuse_without_space(core: &Core, requests: Vec<QueuedRequest>) -> Vec<QueuedRequest> {
    if core.check_space(WritePurpose::Data).is_ok() {
        return requests;
    }
    let mut accepted = Vec::with_capacity(requests.len());
    for queued in requests {
        match core.check_space(queued.request.purpose(&core.keyspaces)) {
            Ok(()) => accepted.push(queued),
            Err(e) => queued.reject(e),
        }
    }
    accepted
}

/// A group commit batch under construction, with its accepted and deferred requests.
struct GroupCommitBatch<'c> {
    core: &'c Core,
    /// A guard that prevents partitions from being dropped or promoted until the batch is applied.
    pin: RwLockReadGuard<'c, ()>,
    /// The next commit timestamp to assign and, if this batch must persist one, the new upper bound on the
    /// timestamps that the oracle may allocate.
    next_ts: Timestamp,
    new_bound: Option<Timestamp>,
    batch: OwnedWriteBatch,
    /// The replication log record with the same writes as the batch, if the log is enabled.
    record: Option<LogRecordBuilder>,
    sync: bool,
    accepted: Vec<AcceptedRequest>,
    put_off: Vec<QueuedRequest>,
    /// The keys that the batch writes. They are tracked only if a request after the first one has preconditions.
    written: Option<HashSet<Bytes, RandomState>>,
}

/// A request accepted into the batch.
struct AcceptedRequest {
    queued: QueuedRequest,
    commit_ts: Timestamp,
    keyspaces: Vec<Arc<VersionedKeyspace>>,
    /// The stored key and value of each version, in the same order as `keyspaces`.
    entries: Vec<(UserKey, UserValue)>,
}

impl<'c> GroupCommitBatch<'c> {
    /// Starts a batch for up to the given requests, and reserves their commit timestamps.
    fn begin(core: &'c Core, requests: &[QueuedRequest]) -> Result<Self> {
        let pin = core.keyspaces.pin();
        let takes_next = |queued: &&QueuedRequest| matches!(queued.request.at, CommitAt::Next(_));
        let flight = match requests.iter().filter(takes_next).count() {
            0 => None,
            count => Some(core.oracle.begin_commit_batch(count)?),
        };
        let has_preconditions = |queued: &QueuedRequest| !queued.request.preconditions.is_empty();
        let entries = requests.iter().map(|queued| queued.request.entries());
        // Each batch has up to three metadata entries: its batch number, the upper bound on allocated
        // timestamps, and its position in the replication log.
        let capacity = entries.sum::<usize>() + 3;
        Ok(GroupCommitBatch {
            core,
            pin,
            next_ts: flight.as_ref().map_or(Timestamp::ZERO, |flight| flight.first),
            new_bound: flight.and_then(|flight| flight.new_bound),
            batch: OwnedWriteBatch::with_capacity(core.keyspaces.db.clone(), capacity),
            record: core.batch_record(),
            sync: false,
            accepted: Vec::with_capacity(requests.len()),
            put_off: Vec::new(),
            written: requests
                .iter()
                .skip(1)
                .any(has_preconditions)
                .then(HashSet::default),
        })
    }

    /// Adds the request to the batch, rejects it, or defers it to the next batch.
    fn add(&mut self, mut queued: QueuedRequest) {
        let commit_ts = match queued.request.at {
            CommitAt::Given(ts) => ts,
            CommitAt::Next(_) => {
                let ts = self.next_ts;
                self.next_ts = ts.next();
                ts
            }
        };
        // If an earlier request in this batch writes a key that this request has a precondition on, defer the
        // request until that write is applied.
        let depends = |written: &HashSet<Bytes, RandomState>| {
            let mut preconditions = queued.request.preconditions.iter();
            preconditions.any(|p| written.contains(&p.key))
        };
        // The same applies to the keys that the request's transaction has read.
        let is_touched = |watch: &ReadWatch| {
            let mut earlier = self.accepted.iter().map(|accepted| &accepted.queued.request);
            earlier.any(|other| other.staged.is_some() || other.versions.iter().any(|w| watch.covers(&w.key)))
        };
        if self.written.as_ref().is_some_and(depends)
            || queued.request.watch.as_deref().is_some_and(is_touched)
        {
            self.put_off.push(queued);
            return;
        }
        if let Err(e) = check(self.core, &queued.request, commit_ts) {
            count_conflict(&e);
            queued.reject(e);
            return;
        }
        match self.targets(&queued.request) {
            Ok(targets) => {
                let entries = self.insert(&mut queued.request, commit_ts, &targets);
                self.accepted.push(AcceptedRequest {
                    queued,
                    commit_ts,
                    keyspaces: targets,
                    entries,
                });
            }
            Err(e) => queued.reject(e),
        }
    }

    /// Returns the keyspace of each version in the request, creating missing keyspaces. Consecutive versions
    /// usually share a keyspace. Fails if a keyspace of the request rejects writes.
    fn targets(&self, request: &WriteRequest) -> Result<Vec<Arc<VersionedKeyspace>>> {
        let keyspaces = &self.core.keyspaces;
        keyspaces.check_writable(&keyspaces.meta, &[])?;
        for row in &request.rows {
            keyspaces.check_writable(&row.keyspace, &[])?;
        }
        if let Some(two_phase) = request.status_of.and(keyspaces.two_phase.as_ref()) {
            keyspaces.check_writable(&two_phase.status, &[])?;
        }
        let mut targets: Vec<Arc<VersionedKeyspace>> = Vec::with_capacity(request.versions.len());
        for w in &request.versions {
            let partition = keyspaces.partition_of(&w.key);
            targets.push(match targets.last() {
                Some(last) if last.prefix == partition => last.clone(),
                _ => {
                    let keyspace = keyspaces.obtain(partition, &self.pin)?;
                    keyspaces.check_writable(&keyspace.inner, partition)?;
                    keyspace
                }
            });
        }
        Ok(targets)
    }

    /// Adds the request's writes to the batch. Returns the stored key and value of each version.
    fn insert(
        &mut self,
        request: &mut WriteRequest,
        commit_ts: Timestamp,
        targets: &[Arc<VersionedKeyspace>],
    ) -> Vec<(UserKey, UserValue)> {
        let (mut entries, mut buffer) = (Vec::with_capacity(targets.len()), Vec::new());
        for (w, keyspace) in request.versions.iter_mut().zip(targets) {
            let (stored, raw) = w.take(keyspace, commit_ts, &mut buffer);
            if let Some(record) = &mut self.record {
                record.write(&keyspace.name, &stored, Some(&raw[..]));
            }
            keyspace.insert(&mut self.batch, stored.clone(), raw.clone());
            entries.push((stored, raw));
            if let Some(written) = &mut self.written {
                written.insert(w.key.clone());
            }
        }
        // Write the unversioned rows, which include removals of prewrite locks, after the MVCC versions. A
        // reader that finds a lock removed expects the committed version to be present.
        for row in std::mem::take(&mut request.rows) {
            self.put(&row.keyspace, row.key.into(), row.value.map(Into::into));
        }
        if let (Some(start_ts), Some(two_phase)) = (request.status_of, &self.core.keyspaces.two_phase) {
            let (key, value) = (start_ts.0.to_be_bytes(), commit_ts.0.to_be_bytes());
            self.put(&two_phase.status, key.into(), Some(value.into()));
        }
        if let Some(staged) = &request.staged {
            for (key, value) in staged.rows(commit_ts) {
                self.put(&self.core.keyspaces.meta, key.into(), Some(value.into()));
            }
        }
        self.sync |= request.sync;
        entries
    }

    /// Adds an unversioned write to the batch and to its log record. A `None` value removes the key.
    fn put(&mut self, keyspace: &fjall::Keyspace, key: UserKey, value: Option<UserValue>) {
        if let Some(record) = &mut self.record {
            record.write(keyspace.name(), &key, value.as_deref());
        }
        match value {
            Some(value) => self.batch.insert(keyspace, key, value),
            None => self.batch.remove(keyspace, key),
        }
    }

    /// Writes the batch, updates the range caches and the oracle, and notifies the callers. `writing` ends
    /// before any wait for the log archive.
    fn write(mut self, writing: RunningWrite<'_>) {
        let core = self.core;
        if !self.put_off.is_empty() {
            core.queue.put_back(self.put_off);
        }
        if self.accepted.is_empty() {
            core.oracle.end_commit_batch(None);
            return;
        }
        let mut batch = self.batch;
        let mark = core.batches.next();
        batch.insert(&core.keyspaces.meta, meta::BATCH, mark.encode());
        if let Some(bound) = self.new_bound {
            batch.insert(&core.keyspaces.meta, meta::TIMESTAMP_BOUND, bound.0.to_be_bytes());
        }
        let is_durable = self.sync;
        self.sync &= core.options.sync;
        let mode = match self.sync {
            true => PersistMode::SyncData,
            false => PersistMode::Buffer,
        };
        // The changes are noted first, because the batch may be written despite an error.
        for accepted in &self.accepted {
            for same in accepted.keyspaces.chunk_by(Arc::ptr_eq) {
                core.keyspaces
                    .change_times
                    .note(&same[0].prefix, accepted.commit_ts);
            }
        }
        let began = Instant::now();
        let batch = batch.durability(Some(mode));
        let outcome = core.commit_batch(self.record, batch, self.sync, |batch| apply(core, batch));
        drop(writing);
        METRICS
            .commit_batch_seconds
            .observe(began.elapsed().as_secs_f64());
        METRICS.commit_batch_size.observe(self.accepted.len() as f64);
        if let Err(e) = outcome {
            // The batch may have been written despite the error, so the range caches may be stale.
            let keyspaces = self.accepted.iter().flat_map(|a| &a.keyspaces);
            keyspaces.for_each(|keyspace| keyspace.clear_caches());
            // Decide the outcome of staged writes before a change feed looks for them.
            for accepted in &mut self.accepted {
                accepted.queued.request.staged = None;
            }
            drop(self.pin);
            core.subscribers.mark_incomplete();
            core.oracle.end_commit_batch(None);
            return reject_all(self.accepted.into_iter().map(|a| a.queued).collect(), &e);
        }
        if is_durable && let Some(log) = core.sync_log() {
            // The pin is released, because shipping may need a base backup, which waits for running ingests.
            RwLockReadGuard::unlocked(&mut self.pin, || log.block_until_shipped(&core.shutdown));
        }
        // Mark the writes that large transactions staged earlier as committed, and update the range caches,
        // before readers can use the commit timestamps.
        let mut has_staged = false;
        for accepted in &mut self.accepted {
            if let Some(staged) = accepted.queued.request.staged.take() {
                has_staged = true;
                staged.applied(accepted.commit_ts);
            }
        }
        self.accepted.iter().for_each(AcceptedRequest::write_to_caches);
        drop(self.pin);
        if core.subscribers.has_any() {
            notify_feeds(core, &self.accepted, has_staged, self.sync);
        }
        core.batches.applied(mark.number, self.sync);
        core.oracle.end_commit_batch(self.new_bound);
        let versions = self.accepted.iter().flat_map(|a| &a.queued.request.versions);
        let keys = versions.map(|w| &w.key);
        core.transactions.watches.applied(keys, has_staged);
        METRICS.commits.inc_by(self.accepted.len() as u64);
        let mut bytes = 0;
        for accepted in self.accepted {
            bytes += accepted.queued.bytes();
            accepted.count_garbage();
            accepted.queued.finish(&core.transactions, accepted.commit_ts);
        }
        if self.sync {
            let keyspaces = &core.keyspaces;
            core.preallocation.synced(
                &keyspaces.path,
                &keyspaces.db,
                &keyspaces.meta,
                bytes + MARK_BYTES,
            );
        }
    }
}

impl AcceptedRequest {
    /// Applies the request's writes to the range caches and the dead spans.
    fn write_to_caches(&self) {
        debug_assert_eq!(
            self.keyspaces.len(),
            self.entries.len(),
            "each entry has its keyspace"
        );
        let mut at = 0;
        for same in self.keyspaces.chunk_by(Arc::ptr_eq) {
            let entries = &self.entries[at..at + same.len()];
            at += same.len();
            let keyspace = &same[0];
            keyspace.dead_spans.write(&keyspace.prefix, entries);
            for (entry, _) in entries
                .iter()
                .filter(|(_, raw)| format::split_delta(raw).is_some())
            {
                keyspace
                    .cache
                    .invalidate(&entry[..entry.len() - format::SUFFIX_LEN]);
            }
            keyspace.cache.write(entries.iter().filter_map(|(entry, raw)| {
                let (key, ts) = format::split(entry)?;
                Some((key, ts, format::decode_value(raw)?))
            }));
        }
    }

    fn count_garbage(&self) {
        let mut versions = self.queued.request.versions.iter();
        for same in self.keyspaces.chunk_by(Arc::ptr_eq) {
            let garbage = versions.by_ref().take(same.len()).filter(|write| write.garbage);
            same[0].garbage.add(garbage.count() as u64, self.commit_ts);
        }
    }
}

/// Passes the keys of an applied batch to the change feeds. It must precede the end of the flight, because a
/// feed relies on having all commits up to a read timestamp.
fn notify_feeds(core: &Core, batch: &[AcceptedRequest], has_staged: bool, is_synced: bool) {
    if has_staged {
        return core.subscribers.mark_incomplete();
    }
    for accepted in batch {
        let request = &accepted.queued.request;
        let commit = CommittedKeys {
            start_ts: request.prewritten_by.or(request.status_of).unwrap_or_default(),
            commit_ts: accepted.commit_ts,
            is_two_phase: request.prewritten_by.is_some(),
            keys: KvBatch::new(),
        };
        // The write that decides a two-phase transaction is synced, and the others are repeated after a
        // crash.
        let is_durable = is_synced || (commit.is_two_phase && core.options.sync);
        let keys = request.versions.iter().map(|write| &write.key[..]);
        core.subscribers.queue(&commit, keys, is_durable);
    }
}

fn apply(core: &Core, batch: OwnedWriteBatch) -> Result<()> {
    fail::fail_point!("embedded::commit::before", |kind| Err(Error::injected(
        kind,
        Error::Io("injected before the batch was written".into())
    )));
    core.keyspaces.commit(batch)?;
    fail::fail_point!("embedded::commit::after", |_| Err(Error::Undetermined(
        "injected after the batch was written".into()
    )));
    Ok(())
}

/// Checks that the commit timestamp does not exceed the request's `max_commit_ts` (the end of the node's
/// lease), and validates the request's preconditions and reads against the latest committed values.
fn check(core: &Core, request: &WriteRequest, commit_ts: Timestamp) -> Result<()> {
    if let CommitAt::Next(Some(max_commit_ts)) = request.at
        && commit_ts > max_commit_ts
    {
        return Err(Error::CommitTooLate {
            commit_ts,
            max_commit_ts,
        });
    }
    if request.preconditions.is_empty() && request.watch.is_none() {
        return Ok(());
    }
    let view = core.keyspaces.view();
    if let Some(watch) = &request.watch {
        watch.check(|key, ts| {
            core.gc.check_readable(ts)?;
            Ok(read::newest(&core.keyspaces, &view, key, ts)?.and_then(|version| version.value))
        })?;
    }
    for p in &request.preconditions {
        let newest = read::newest(&core.keyspaces, &view, &p.key, Timestamp::MAX)?;
        if newest.as_ref().and_then(|v| v.value.as_deref()) != p.value.as_deref() {
            return Err(Error::PreconditionFailed { key: p.key.to_vec() });
        }
    }
    Ok(())
}

fn reject_all(requests: Vec<QueuedRequest>, error: &Error) {
    for queued in requests {
        queued.reject(error.clone());
    }
}
