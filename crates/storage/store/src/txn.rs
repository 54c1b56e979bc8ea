//! Engine-independent transactions: a write buffer over a snapshot, with savepoints. The buffer is a map of single
//! writes, above the sorted `runs` of large batches. A transaction that
//! outgrows its buffer moves its writes into the store (`staging`) or to the node's disk (`spilling`),
//! depending on the engine.

mod changes;
mod held_values;
mod lock_batch;
mod locker;
mod locking;
mod merged_scan;
mod nesting;
mod point_reads;
mod read_checks;
mod runs;
mod snapshot_corrections;
mod spilling;
mod staging;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::ops::Bound;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::RetryPolicy;

use merged_scan::{MergedScan, Overlay};
use read_checks::ReadTracking;
use snapshot_corrections::SnapshotCorrections;
use spilling::SpillState;
use staging::{ROOM_BYTES, StagingState};

pub use lock_batch::LockBatch;
pub use locker::Locker;
pub use nesting::{ReadMark, SuspendedStatement};

use crate::spill::{RunSet, Write};
use crate::write_run::RunBuffer;
use crate::{
    Check, CommitRequest, Durability, Error, KeyRange, LeaseEnd, Precondition, Result, Scan, ScanOptions,
    StoreRef, Timestamp,
};

/// The default limit on a transaction's buffered keys and values, the same as TiDB's.
const DEFAULT_LIMIT_BYTES: usize = 100 << 20;
/// The approximate memory overhead of a buffered write, in addition to its key and value.
const WRITE_OVERHEAD_BYTES: usize = 96;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TxnMode {
    /// Conflicts are detected at commit.
    Optimistic,
    /// Keys are locked before they are written.
    Pessimistic,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct CommitOptions {
    /// The upper bound on the commit timestamp. See `CommitRequest::max_commit_ts`.
    pub max_commit_ts: Option<Timestamp>,
    pub durability: Durability,
}

/// A state of the write buffer to roll back to. It becomes invalid when the transaction rolls back to an
/// earlier savepoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Savepoint {
    undo: usize,
    preconditions: usize,
    write_locks: usize,
    /// The number of times that the buffer had been staged or spilled when the savepoint was taken.
    times: usize,
    /// The epoch of the first writes after the savepoint.
    epoch: u64,
}

struct Undo {
    key: Bytes,
    before: Option<Write>,
}

/// A transaction. Dropping it without `commit` or `rollback` rolls it back and releases its locks.
pub struct Transaction {
    store: StoreRef,
    mode: TxnMode,
    start_ts: Timestamp,
    snapshot: Option<Box<SnapshotCorrections>>,
    writes: BTreeMap<Bytes, Write>,
    runs: RunBuffer,
    /// See `keep_old_values`.
    old_values: Option<RunBuffer>,
    /// A number that changes with every write and rollback.
    version: u64,
    preconditions: Vec<Precondition>,
    undo: Vec<Undo>,
    /// The keys from `note_write_locks` since the oldest savepoint.
    write_locks: Vec<Bytes>,
    /// The number of savepoints and spills so far. Within an epoch, only the first write to a key needs an
    /// undo record.
    epoch: u64,
    /// The epoch of the oldest valid savepoint.
    oldest_savepoint: Option<u64>,
    /// Whether writes are recorded in the undo log, which is needed while a savepoint exists.
    notes_undo: bool,
    /// The size of `writes` and `undo`.
    bytes: usize,
    /// The size up to which the buffer may grow before `reserve_buffer` must be called again.
    room_bytes: usize,
    limit_bytes: usize,
    large: StagingState,
    spill: SpillState,
    locker: Arc<Locker>,
    /// The values that `prefetch` read at the start timestamp.
    prefetched: HashMap<Bytes, Option<Bytes>>,
    reads: ReadTracking,
    /// Key ranges whose writes are visible only to this transaction and never reach the store.
    private: Vec<KeyRange>,
    publishes: Option<Timestamp>,
    lease: Option<LeaseEnd>,
    defers_key_checks: bool,
    ended: bool,
}

impl Transaction {
    pub async fn begin(store: &StoreRef, mode: TxnMode) -> Result<Self> {
        let start_ts = store.begin_timestamp().await?;
        Ok(Transaction {
            store: store.clone(),
            mode,
            start_ts,
            snapshot: None,
            writes: BTreeMap::new(),
            runs: RunBuffer::default(),
            old_values: None,
            version: 0,
            preconditions: Vec::new(),
            undo: Vec::new(),
            write_locks: Vec::new(),
            epoch: 0,
            oldest_savepoint: None,
            notes_undo: false,
            bytes: 0,
            room_bytes: ROOM_BYTES,
            limit_bytes: DEFAULT_LIMIT_BYTES,
            large: StagingState::default(),
            spill: SpillState::default(),
            locker: Arc::new(Locker::new(store.clone(), start_ts)),
            prefetched: HashMap::new(),
            reads: ReadTracking::default(),
            private: Vec::new(),
            publishes: None,
            lease: None,
            defers_key_checks: false,
            ended: false,
        })
    }

    /// Lets the writers of an optimistic transaction presume that the keys they insert are new. If one is not, the
    /// commit fails with `KeyExists`.
    pub fn defer_key_checks(&mut self) {
        self.defers_key_checks = true;
    }

    pub fn defers_key_checks(&self) -> bool {
        self.defers_key_checks
    }

    pub fn mode(&self) -> TxnMode {
        self.mode
    }

    /// Makes a transaction that has not been used yet pessimistic.
    pub fn set_pessimistic(&mut self) {
        self.mode = TxnMode::Pessimistic;
    }

    /// Returns the start timestamp, which identifies the transaction and is its default read snapshot.
    pub fn start_ts(&self) -> Timestamp {
        self.start_ts
    }

    pub fn store(&self) -> &StoreRef {
        &self.store
    }

    /// Sets the size limit of the write buffer. A write that exceeds it fails with `TooLarge`.
    pub fn set_limit_bytes(&mut self, limit_bytes: usize) {
        self.limit_bytes = limit_bytes;
        self.room_bytes = limit_bytes.min(ROOM_BYTES);
    }

    /// Returns the size of the write buffer, including the undo records of savepoints.
    pub fn buffered_bytes(&self) -> usize {
        self.bytes + self.runs.bytes()
    }

    /// Returns a number that is the same as before only if the transaction's writes are.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn is_read_only(&self) -> bool {
        self.writes.is_empty()
            && self.runs.is_empty()
            && self.preconditions.is_empty()
            && !self.has_unbuffered_writes()
    }

    /// Returns whether some writes may be missing from the buffer, because they were staged or spilled.
    pub fn has_unbuffered_writes(&self) -> bool {
        self.has_pieces() || !self.spill.runs.is_empty()
    }

    /// Returns `false` only if reads of `range` through this transaction return exactly what the store has.
    pub fn may_have_written(&self, range: &KeyRange) -> bool {
        if range.is_empty() {
            return false;
        }
        let corrections = self.snapshot_ts().and_then(|ts| self.corrections(ts));
        self.has_pieces()
            || self.writes.range::<Bytes, _>(bounds(range)).next().is_some()
            || self.runs.scan(range, false).is_some()
            || corrections.is_some_and(|corrections| corrections.within(bounds(range)).next().is_some())
            || !self
                .spill
                .runs
                .scan(range, false)
                .is_ok_and(|writes| writes.is_finished())
    }

    /// Returns the transaction's buffered write of `key`, if any. `Some(None)` is a deletion.
    pub fn buffered(&self, key: &[u8]) -> Option<Option<Bytes>> {
        // Fast path for loading rows in key order, where each key is greater than all buffered keys.
        let may_be_single = self
            .writes
            .last_key_value()
            .is_some_and(|(last, _)| *key <= last[..]);
        match may_be_single.then(|| self.writes.get(key)).flatten() {
            Some(write) => Some(write.value.clone()),
            None => self.runs.get(key),
        }
    }

    /// Returns the transaction's buffered or spilled write of `key`, if any. `Some(None)` is a deletion.
    fn written(&self, key: &[u8]) -> Result<Option<Option<Bytes>>> {
        match self.buffered(key) {
            Some(value) => Ok(Some(value)),
            None => self.spill.runs.get(key),
        }
    }

    /// Returns the buffered writes. Those of one table or index are mostly adjacent, and a key can occur several times,
    /// newest last. A `None` value is a deletion.
    pub fn buffered_writes(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let blocks = self.runs.runs().flat_map(|run| run.blocks());
        let of_runs = blocks.flat_map(|block| (0..block.len()).map(|at| (block.key(at), block.value(at))));
        of_runs.chain(
            self.writes
                .iter()
                .map(|(key, write)| (&key[..], write.value.as_deref())),
        )
    }

    /// Scans the snapshot overlaid with the transaction's current writes. Later writes are not visible to the
    /// scan.
    pub fn scan(&self, range: KeyRange, options: ScanOptions) -> Result<Box<dyn Scan>> {
        self.scan_at(range, self.start_ts, options)
    }

    pub fn scan_at(&self, range: KeyRange, ts: Timestamp, options: ScanOptions) -> Result<Box<dyn Scan>> {
        let (mut buffered, mut corrections) = (Vec::new(), BTreeMap::new());
        if !range.is_empty() {
            let within = self.writes.range::<Bytes, _>(bounds(&range));
            buffered.extend(within.map(|(key, w)| (key.clone(), w.value.clone())));
            if let Some(all) = self.corrections(ts) {
                corrections.extend(all.within(bounds(&range)));
            }
        }
        let spilled = self.spill.runs.scan(&range, options.reverse)?;
        // The layers are in order of precedence.
        let layers = [
            Overlay::of_sorted(buffered, options.reverse),
            self.runs.scan(&range, options.reverse).map(Overlay::of_runs),
            Overlay::of_spilled(spilled),
            Overlay::of_sorted(Vec::from_iter(corrections), options.reverse),
        ];
        let mut below = options;
        for layer in layers.iter().flatten() {
            below.limit = below.limit.saturating_add(layer.max_len);
        }
        let mut scan = match &self.large.stage {
            Some(stage) => stage.scan(range, ts, below)?,
            None => self.store.scan(range, ts, below)?,
        };
        let mut layers = layers.into_iter().flatten().rev().peekable();
        while let Some(layer) = layers.next() {
            let options = if layers.peek().is_some() { below } else { options };
            scan = Box::new(MergedScan::new(scan, layer, options));
        }
        Ok(scan)
    }

    /// Makes a key range private to the transaction. Its keys are not locked, and writes to them never reach
    /// the store and are discarded when the transaction ends.
    pub fn keep_private(&mut self, range: KeyRange) {
        if !self.private.contains(&range) {
            self.large.in_memory = true;
            self.private.push(range);
        }
    }

    fn is_private(&self, key: &Bytes) -> bool {
        self.private.iter().any(|range| range.contains(key))
    }

    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>, check: Check) -> Result<()> {
        self.write(key.into(), Some(value.into()), check)
    }

    pub fn delete(&mut self, key: impl Into<Bytes>, check: Check) -> Result<()> {
        self.write(key.into(), None, check)
    }

    #[inline]
    fn make_room(&mut self, more_bytes: usize) -> Result<()> {
        match self.buffered_bytes() + more_bytes {
            size if size > self.room_bytes => self.reserve_buffer(size),
            _ => Ok(()),
        }
    }

    fn write(&mut self, key: Bytes, value: Option<Bytes>, check: Check) -> Result<()> {
        let added = write_bytes(&key, value.as_ref());
        self.make_room(added)?;
        (self.bytes, self.version) = (self.bytes + added, self.version + 1);
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.note(&key);
        }
        let epoch = self.epoch;
        let write = Write { value, check, epoch };
        match self.writes.entry(key) {
            Entry::Vacant(entry) => {
                if self.notes_undo {
                    let key = entry.key().clone();
                    self.bytes += write_bytes(&key, None);
                    self.undo.push(Undo { key, before: None });
                }
                entry.insert(write);
            }
            Entry::Occupied(mut entry) => {
                let write = write.after(entry.get());
                let before = entry.insert(write);
                let key = entry.key();
                if self.notes_undo && before.epoch < epoch {
                    let key = key.clone();
                    let before = Some(before);
                    self.undo.push(Undo { key, before });
                } else {
                    self.bytes -= write_bytes(key, before.value.as_ref());
                }
            }
        }
        Ok(())
    }

    /// Creates a savepoint. This is cheap enough to do for every statement.
    pub fn savepoint(&mut self) -> Savepoint {
        self.epoch += 1;
        self.notes_undo = true;
        self.oldest_savepoint.get_or_insert(self.epoch);
        Savepoint {
            undo: self.undo.len(),
            preconditions: self.preconditions.len(),
            write_locks: self.write_locks.len(),
            times: self.large.times,
            epoch: self.epoch,
        }
    }

    /// Undoes all writes made after the savepoint. Locks are kept.
    pub fn rollback_to(&mut self, savepoint: Savepoint) {
        self.version += 1;
        if savepoint.times != self.large.times && self.spill.is_enabled() {
            self.undo_spilled(savepoint.epoch);
        } else if savepoint.times != self.large.times {
            self.undo_staged(savepoint);
            if let Some(snapshot) = &mut self.snapshot {
                snapshot.note_corrected();
            }
        }
        self.roll_back_runs(savepoint.epoch);
        while self.undo.len() > savepoint.undo
            && let Some(Undo { key, before }) = self.undo.pop()
        {
            if let Some(snapshot) = &mut self.snapshot {
                snapshot.note(&key);
            }
            let noted = match &before {
                // The earlier write that is being restored is still counted in the buffer size, so the size
                // needs no adjustment for it.
                Some(_) => 0,
                None => write_bytes(&key, None),
            };
            let undone = match before {
                Some(before) => self.writes.insert(key.clone(), before),
                None => self.writes.remove(&key),
            };
            let undone = undone.map_or(0, |w| write_bytes(&key, w.value.as_ref()));
            self.bytes = self.bytes.saturating_sub(noted + undone);
        }
        self.preconditions.truncate(savepoint.preconditions);
    }

    /// Discards all writes but keeps the locks. Returns `false` and does nothing if some writes are staged in
    /// the store, because only a full rollback removes those.
    pub fn start_over(&mut self) -> bool {
        if self.has_pieces() {
            return false;
        }
        self.spill.runs = RunSet::default();
        self.large.forget_write_counts();
        self.version += 1;
        self.roll_back_runs(0);
        self.writes.clear();
        self.undo.clear();
        self.preconditions.clear();
        self.discard_attempt_reads();
        self.bytes = 0;
        true
    }

    /// Invalidates all savepoints and frees their undo records. Called between statements if the user has no
    /// savepoints.
    pub fn forget_savepoints(&mut self) {
        self.drop_undo();
        self.notes_undo = false;
        self.end_statement();
    }

    fn drop_undo(&mut self) {
        self.oldest_savepoint = None;
        self.write_locks.clear();
        let kept: usize = self
            .undo
            .drain(..)
            .map(|undo| write_bytes(&undo.key, undo.before.as_ref().and_then(|w| w.value.as_ref())))
            .sum();
        self.bytes = self.bytes.saturating_sub(kept);
    }

    /// Makes the commit fail with `PreconditionFailed` unless `key` has exactly this value at commit time.
    /// `None` means that the key must not exist.
    pub fn require(&mut self, key: impl Into<Bytes>, value: Option<Bytes>) {
        self.preconditions.push(Precondition {
            key: key.into(),
            value,
        });
    }

    /// Makes the commit also publish the data ingested at `pending_ts`. See `CommitRequest::publishes`.
    pub fn publish(&mut self, pending_ts: Timestamp) {
        self.publishes = Some(pending_ts);
    }

    /// Lets lease renewals extend the commit timestamp limit. See `CommitRequest::lease`.
    pub fn set_lease(&mut self, lease: LeaseEnd) {
        self.lease = Some(lease);
    }

    /// Commits atomically (see `Store::commit`). On any error the transaction is rolled back.
    pub fn commit(self, options: CommitOptions) -> BoxFuture<'static, Result<Timestamp>> {
        Box::pin(self.commit_writes(options))
    }

    async fn commit_writes(mut self, options: CommitOptions) -> Result<Timestamp> {
        self.before_commit().await?;
        let reads = self.take_reads_to_validate()?;
        let is_spilled = self.commits_from_spill();
        let mut writes = std::mem::take(&mut self.writes);
        let mut request = CommitRequest {
            start_ts: self.start_ts,
            mutations: Vec::new(),
            preconditions: std::mem::take(&mut self.preconditions),
            reads,
            max_commit_ts: options.max_commit_ts,
            lease: self.lease.take(),
            durability: options.durability,
            is_autocommit: self.large.of_one_statement,
            publishes: self.publishes,
        };
        let commit_ts = if is_spilled {
            self.commit_spilled(request, writes).await?
        } else {
            if !self.private.is_empty() {
                writes.retain(|key, _| !self.is_private(key));
            }
            let writes = writes.into_iter();
            request.mutations = writes.map(|(key, write)| write.into_mutation(key)).collect();
            match self.runs.is_empty() {
                true => self.store.commit(request).await?,
                false => {
                    let runs = self.runs.runs().cloned().collect();
                    self.run_support()?.commit_runs(request, runs).await?
                }
            }
        };
        self.ended = true;
        Ok(commit_ts)
    }

    pub async fn rollback(mut self) -> Result<()> {
        let unlocked = self.store.unlock(self.start_ts, None).await;
        self.ended = unlocked.is_ok();
        unlocked
    }
}

/// Returns the bounds of a range, which must not be empty.
fn bounds(range: &KeyRange) -> (Bound<&Bytes>, Bound<&Bytes>) {
    let end = match range.end.is_empty() {
        true => Bound::Unbounded,
        false => Bound::Excluded(&range.end),
    };
    (Bound::Included(&range.start), end)
}

fn write_bytes(key: &Bytes, value: Option<&Bytes>) -> usize {
    key.len() + value.map_or(0, Bytes::len) + WRITE_OVERHEAD_BYTES
}

impl Drop for Transaction {
    /// Releases the locks of an unfinished transaction. The embedded engine does this synchronously. For
    /// other engines the release continues in a Tokio task or, without a runtime, the locks expire by their
    /// TTL.
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        let (store, start_ts) = (self.store.clone(), self.start_ts);
        let mut unlock: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(async move {
            if let Err(e) = store.unlock(start_ts, None).await {
                tracing::warn!(error = %e, %start_ts, "cannot release the locks of a dropped transaction");
            }
        });
        let polled = unlock.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        if let (Poll::Pending, Ok(runtime)) = (polled, tokio::runtime::Handle::try_current()) {
            runtime.spawn(unlock);
        }
    }
}

/// The retry policy of `run_txn`.
const RUN: RetryPolicy = RetryPolicy {
    max_attempts: 30,
    max_elapsed: Duration::from_secs(10),
    base_delay: Duration::from_millis(2),
    max_delay: Duration::from_millis(100),
};

/// Runs `body` in a small optimistic transaction and commits it, retrying from the start on a write conflict.
/// It is meant for catalog, job and task metadata.
///
/// `body` must read with `txn.get`, write with `Check::Unchanged`, and have no side effects that are unsafe
/// to repeat. When the retries are exhausted, the last conflict is returned.
pub async fn run_txn<T, E, F>(
    store: &StoreRef,
    options: CommitOptions,
    mut body: F,
) -> std::result::Result<T, E>
where
    E: From<Error>,
    F: for<'t> FnMut(&'t mut Transaction) -> BoxFuture<'t, std::result::Result<T, E>> + Send,
{
    let mut attempts = RUN.begin();
    loop {
        let mut txn = Transaction::begin(store, TxnMode::Optimistic).await?;
        txn.set_of_one_statement();
        let value = body(&mut txn).await?;
        match txn.commit(options).await {
            Ok(_) => return Ok(value),
            Err(conflict @ Error::WriteConflict { .. }) => {
                if !attempts.wait_for_retry().await {
                    return Err(conflict.into());
                }
            }
            Err(e) => return Err(e.into()),
        }
    }
}
