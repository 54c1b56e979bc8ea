//! Bulk ingestion: writes sorted pairs directly to SSTs, bypassing the journal and the memtable.
//!
//! Each ingest has a thread that writes the files while the caller prepares the next batch. The caller's side
//! validates key order and range. It then sends copies of the batches to the thread through a small bounded
//! channel.
//!
//! The shared keyspace gets no SSTs. A small ingest into one of its partitions is written as an ordinary
//! batch, and a large ingest first promotes the partition.

mod incremental_sync;

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use fjall::{PersistMode, UserKey, UserValue};
use ilmenite_boxed_async::boxed_async;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::compaction::IngestPriorityGuard;
use crate::core::Core;
use crate::disk_space::WritePurpose;
use crate::format;
use crate::keyspaces::{DataSize, VersionedKeyspace};
use crate::log::LoggedIngest;
use crate::metrics::METRICS;
use crate::staged::pending;
use ilmenite_base::background;
use ilmenite_fjall_internals::hidden_api;
use ilmenite_fjall_internals::map_io;
use ilmenite_fjall_internals::merges;
use ilmenite_fjall_internals::sst_writer::SstWriter;
use ilmenite_store::key_order::order;
use ilmenite_store::{Error, Ingest, IngestSummary, KeyRange, KvBatch, Result, Timestamp};
use incremental_sync::IncrementalSstSync;

/// The maximum number of batches queued for the writer thread, excluding the batch being written.
const QUEUED_BATCHES: usize = 2;
/// The polling interval and the maximum number of polls while waiting for small SSTs to be compacted.
const MERGE_PAUSE: Duration = Duration::from_millis(20);
const MERGE_PAUSES: usize = 500;

enum Message {
    Batch(KvBatch),
    /// The mode applies if the ingest is small enough to be written through the journal.
    Finish(PersistMode, oneshot::Sender<Result<()>>),
}

struct Writer {
    messages: mpsc::Sender<Message>,
    prefix: Vec<u8>,
    thread: JoinHandle<()>,
    /// The error that stopped the writer thread early.
    failed: Arc<Mutex<Option<Error>>>,
    /// Batches that the writer thread has finished with, whose buffers can be reused.
    pool: Arc<Mutex<Vec<KvBatch>>>,
}

pub(crate) struct EmbeddedIngest {
    core: Arc<Core>,
    range: KeyRange,
    ts: Timestamp,
    gc_hold: GcHoldGuard,
    writer: Option<Writer>,
    last_key: Vec<u8>,
    /// Whether the values are already in their stored encoding, with a kind byte.
    encoded: bool,
    purpose: WritePurpose,
    /// A token that the writer thread holds until it exits. While the token is alive, garbage collection
    /// assumes that the ingest may still add versions. See `StagedPiece::writing`.
    keeps: Option<Arc<()>>,
    /// Whether this is a pending ingest, whose versions stay invisible until they are published.
    is_pending: bool,
    summary: IngestSummary,
    /// Whether a write failed or was cancelled partway, which makes the ingest unusable.
    broken: bool,
}

/// A guard that keeps the GC safe point at or below the ingest's timestamp, and delays compactions while the
/// ingest runs.
struct GcHoldGuard {
    core: Arc<Core>,
    id: u64,
    _compactions_wait: IngestPriorityGuard,
}

impl Drop for GcHoldGuard {
    fn drop(&mut self) {
        self.core.gc.end_ingest(self.id);
    }
}

impl EmbeddedIngest {
    pub(crate) fn new(core: Arc<Core>, range: KeyRange, ts: Timestamp) -> Result<Self> {
        if ts > core.oracle.last() {
            return Err(Error::IngestOrder(format!("the timestamp {ts} is in the future")));
        }
        let id = core.gc.begin_ingest(ts)?;
        Ok(EmbeddedIngest {
            gc_hold: GcHoldGuard {
                _compactions_wait: core.keyspaces.compactions.ingest(),
                core: core.clone(),
                id,
            },
            core,
            range,
            ts,
            writer: None,
            last_key: Vec::new(),
            encoded: false,
            purpose: WritePurpose::Data,
            keeps: None,
            is_pending: false,
            summary: IngestSummary::default(),
            broken: false,
        })
    }

    /// Creates an ingest for a piece, which is a set of writes that a large transaction stores before it
    /// commits. Its values are already encoded and may include delete markers.
    pub(crate) fn of_piece(
        core: Arc<Core>,
        range: KeyRange,
        ts: Timestamp,
        purpose: WritePurpose,
        writing: Arc<()>,
    ) -> Result<Self> {
        Ok(EmbeddedIngest {
            encoded: true,
            purpose,
            keeps: Some(writing),
            ..EmbeddedIngest::new(core, range, ts)?
        })
    }

    /// Marks the ingest as pending (invisible until a commit publishes it) if `writing` is `Some`. `writing`
    /// is the token from `PendingIngestTable::join`, which shows that versions may still be added.
    pub(crate) fn pending(self, writing: Option<Arc<()>>) -> Self {
        EmbeddedIngest {
            is_pending: writing.is_some(),
            keeps: writing,
            ..self
        }
    }

    /// Waits for a limited time while the keyspace's compactions are behind. Each ingest flushes the
    /// keyspace's memtable, which adds an SST if there were concurrent writes, and fjall stalls writers when
    /// too many SSTs overlap.
    async fn wait_for_merges(&self, prefix: &[u8]) {
        let keyspaces = &self.core.keyspaces;
        let is_behind = || {
            let keyspace = keyspaces.lookup(prefix);
            keyspace.is_some_and(|of| !of.is_shared() && merges::is_behind(&of.inner))
        };
        let mut hurry = None;
        for _ in (0..MERGE_PAUSES).take_while(|_| is_behind()) {
            hurry.get_or_insert_with(|| keyspaces.compactions.hurry());
            tokio::time::sleep(MERGE_PAUSE).await;
        }
    }

    /// Validates the batch's key order, key range and sizes, and that all keys belong to the partition
    /// `prefix`.
    fn check(&self, batch: &KvBatch, prefix: &[u8]) -> Result<()> {
        let mut last: &[u8] = &self.last_key;
        for (at, (key, value)) in batch.iter().enumerate() {
            if order(key, last).is_le() {
                return Err(Error::IngestOrder(format!(
                    "keys are not in ascending order: key {} is not greater than the previous key {}",
                    hex::encode(key),
                    hex::encode(last)
                )));
            }
            // The keys are sorted, so if the first and last key belong to one table or index, all keys do. In
            // the default keyspace every key must be checked, because keys of a table or index can sort
            // between two of its keys.
            let may_be_other = prefix.is_empty() || at == 0 || at + 1 == batch.len();
            if may_be_other && self.core.keyspaces.partition_of(key) != prefix {
                return Err(Error::IngestOrder(format!(
                    "key {} is not in the same table or index as the ingest's first key (prefix {})",
                    hex::encode(key),
                    hex::encode(prefix)
                )));
            }
            format::check_key(key)?;
            format::check_value(value)?;
            last = key;
        }
        // The keys are ascending, so checking the first and last key covers the whole batch.
        for key in [batch.key(0), last] {
            if !self.range.contains(key) {
                return Err(Error::IngestOrder(format!(
                    "key {} is outside the ingest range {:?}",
                    hex::encode(key),
                    self.range
                )));
            }
        }
        Ok(())
    }

    fn start(&self, prefix: Vec<u8>) -> Result<Writer> {
        let (messages, receiver) = mpsc::channel(QUEUED_BATCHES);
        let failed = Arc::new(Mutex::new(None));
        let pool = Arc::new(Mutex::new(Vec::new()));
        let keyspace = {
            let pin = self.core.keyspaces.pin();
            self.core.keyspaces.obtain(&prefix, &pin)?
        };
        let thread = std::thread::Builder::new().name("store-ingest".into()).spawn({
            let (core, ts, encoded) = (self.core.clone(), self.ts, self.encoded);
            let keeps = self.keeps.clone();
            let (failed, pool) = (failed.clone(), pool.clone());
            let in_background = background::is_background_thread();
            move || {
                if in_background {
                    background::enter();
                }
                let encoder = EntryEncoder::new(ts, encoded);
                if let Err(e) = write_all(&core, keyspace, encoder, receiver, &pool) {
                    *failed.lock() = Some(e);
                }
                drop(keeps);
            }
        });
        Ok(Writer {
            messages,
            prefix,
            thread: thread
                .map_err(|e| Error::Unavailable(format!("cannot start the ingest writer thread: {e}")))?,
            failed,
            pool,
        })
    }
}

impl Writer {
    /// Joins the writer thread and returns the error that stopped it.
    fn failure(self) -> Error {
        let panicked = self.thread.join().is_err();
        match self.failed.lock().take() {
            Some(e) => e,
            None if panicked => Error::Bug("the ingest writer thread panicked".into()),
            None => Error::Bug("the ingest writer thread exited unexpectedly".into()),
        }
    }
}

#[boxed_async]
impl Ingest for EmbeddedIngest {
    async fn write(&mut self, batch: &KvBatch) -> Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        if std::mem::replace(&mut self.broken, true) {
            return Err(Error::Bug(
                "cannot write to an ingest that has already failed".into(),
            ));
        }
        self.core.check_space(self.purpose)?;
        let writer = match self.writer.take() {
            Some(writer) => {
                self.check(batch, &writer.prefix)?;
                writer
            }
            None => {
                let prefix = self.core.keyspaces.partition_of(batch.key(0)).to_vec();
                self.check(batch, &prefix)?;
                if self.is_pending {
                    pending::check_partition(&self.core, self.ts, &prefix)?;
                }
                self.start(prefix)?
            }
        };
        if self.is_pending {
            let (first, last) = (batch.key(0), batch.key(batch.len() - 1));
            self.core.pending.note_span(self.ts, &writer.prefix, first, last);
        }
        self.last_key.clear();
        self.last_key.extend_from_slice(batch.key(batch.len() - 1));
        self.summary.entries += batch.len() as u64;
        self.summary.bytes += batch.bytes() as u64;
        let mut copy = writer.pool.lock().pop().unwrap_or_default();
        copy.copy_from(batch);
        // Background work is throttled according to the time that it spends working. Count the time up to
        // here, but not the following wait for channel capacity.
        background::yield_if_due();
        if writer.messages.send(Message::Batch(copy)).await.is_err() {
            return Err(writer.failure());
        }
        background::restart_time_slice();
        self.writer = Some(writer);
        self.broken = false;
        Ok(())
    }

    async fn finish(self: Box<Self>) -> Result<IngestSummary> {
        self.finish_with(PersistMode::SyncData).await
    }

    async fn finish_deferred(self: Box<Self>) -> Result<IngestSummary> {
        self.finish_with(PersistMode::Buffer).await
    }
}

impl EmbeddedIngest {
    async fn finish_with(mut self: Box<Self>, mode: PersistMode) -> Result<IngestSummary> {
        if self.broken {
            return Err(Error::Bug(
                "cannot finish an ingest that has already failed".into(),
            ));
        }
        let Some(writer) = self.writer.take() else {
            return Ok(self.summary);
        };
        if self.is_pending || self.encoded {
            self.wait_for_merges(&writer.prefix).await;
        }
        let (done, outcome) = oneshot::channel();
        if writer.messages.send(Message::Finish(mode, done)).await.is_err() {
            return Err(writer.failure());
        }
        match outcome.await {
            Ok(outcome) => outcome?,
            Err(_) => return Err(writer.failure()),
        }
        background::restart_time_slice();
        METRICS.ingest_entries.inc_by(self.summary.entries);
        METRICS.ingest_bytes.inc_by(self.summary.bytes);
        drop(self.gc_hold);
        Ok(self.summary)
    }
}

/// Converts the pairs of an ingest to entries.
struct EntryEncoder {
    ts: Timestamp,
    entries: u64,
    suffix: [u8; format::SUFFIX_LEN],
    /// The kind byte to put before each value, or `None` if the values already have one.
    kind: Option<u8>,
    /// The keys of the first and of the latest entry.
    first_entry: Vec<u8>,
    entry: Vec<u8>,
    raw: Vec<u8>,
}

impl EntryEncoder {
    fn new(ts: Timestamp, encoded: bool) -> Self {
        EntryEncoder {
            ts,
            entries: 0,
            suffix: format::suffix(ts),
            kind: (!encoded).then_some(format::KIND_PUT),
            first_entry: Vec::new(),
            entry: Vec::new(),
            raw: Vec::new(),
        }
    }

    /// Passes the key, kind byte and value of each entry of the batch to `write`, and appends the entries to
    /// the replication log if it is enabled.
    fn write(
        &mut self,
        keyspace: &VersionedKeyspace,
        batch: &KvBatch,
        logged: Option<&LoggedIngest<'_>>,
        mut write: impl FnMut(&[u8], Option<u8>, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let mut record = logged.map(|logged| logged.record(&keyspace.name));
        for (index, (key, value)) in batch.iter().enumerate() {
            background::yield_periodically(index);
            self.entry.clear();
            keyspace.encode_key(key, &mut self.entry);
            self.entry.extend_from_slice(&self.suffix);
            if self.first_entry.is_empty() {
                self.first_entry.clone_from(&self.entry);
            }
            if let Some(record) = &mut record {
                self.raw.clear();
                self.raw.extend(self.kind);
                self.raw.extend_from_slice(value);
                record.entry(&self.entry, &self.raw);
            }
            write(&self.entry, self.kind, value)?;
        }
        if let Some((logged, record)) = logged.zip(record) {
            logged.append(record, self.kind.is_some());
        }
        self.entries += batch.len() as u64;
        Ok(())
    }

    /// Returns the number of entries in the SSTs whose key ranges overlap the entries written so far.
    fn overlapped_entries(&self, keyspace: &VersionedKeyspace) -> u64 {
        let (last, mut entries) = (format::split(&self.entry).map(|(key, _)| key), 0);
        hidden_api::for_each_sst(&keyspace.inner, |sst| {
            let first = format::split(sst.first_key).map(|(key, _)| key);
            if first <= last && *self.first_entry <= *sst.last_key {
                entries += sst.entries;
            }
        });
        entries
    }

    /// Counts the versions that the ingest may supersede, up to `max_entries`, so that garbage collection sweeps a
    /// rewritten table. A large transaction, whose values are already encoded, counts its own.
    fn count_garbage(&self, keyspace: &VersionedKeyspace, max_entries: u64) {
        if self.kind.is_some() {
            keyspace.garbage.add(self.entries.min(max_entries), self.ts);
        }
    }
}

fn range_deleted() -> Error {
    Error::Aborted("the range was deleted during the ingest, so the ingested keys were discarded".into())
}

/// Runs the writer thread. If the sender is dropped without sending `Finish`, no written data becomes
/// visible.
fn write_all(
    core: &Core,
    mut keyspace: Arc<VersionedKeyspace>,
    mut encoder: EntryEncoder,
    mut messages: mpsc::Receiver<Message>,
    pool: &Mutex<Vec<KvBatch>>,
) -> Result<()> {
    let keyspaces = &core.keyspaces;
    let (mut buffered, mut size) = (Vec::new(), DataSize::default());
    while keyspace.is_shared() {
        match messages.blocking_recv() {
            None => return Ok(()),
            Some(Message::Finish(mode, done)) => {
                background::restart_time_slice();
                // The caller may have stopped waiting, which does not change the outcome.
                let _ = done.send(write_batch(core, &keyspace, &mut encoder, &buffered, size, mode));
                return Ok(());
            }
            Some(Message::Batch(batch)) => {
                size.entries += batch.len() as u64;
                size.bytes += batch.bytes() as u64;
                buffered.push(batch);
            }
        }
        if keyspaces.exceeds_slot(size) {
            keyspaces.promote(&keyspace)?;
            let promoted = keyspaces.current(&keyspace, &keyspaces.pin());
            keyspace = promoted.ok_or_else(range_deleted)?;
        }
    }
    let received = std::iter::from_fn(|| messages.blocking_recv());
    let messages = buffered.into_iter().map(Message::Batch).chain(received);
    write_ssts(core, &keyspace, &mut encoder, messages, pool)
}

/// Writes a small ingest through the journal.
fn write_batch(
    core: &Core,
    keyspace: &Arc<VersionedKeyspace>,
    encoder: &mut EntryEncoder,
    batches: &[KvBatch],
    size: DataSize,
    mode: PersistMode,
) -> Result<()> {
    let keyspaces = &core.keyspaces;
    let mut logged = core.log.as_ref().map(|log| LoggedIngest::begin(log, keyspaces));
    let mut entries = Vec::with_capacity(size.entries as usize);
    for batch in batches {
        encoder.write(keyspace, batch, logged.as_ref(), |entry, kind, value| {
            let raw = [kind.as_slice(), value].concat();
            entries.push((UserKey::from(entry), UserValue::from(raw)));
            Ok(())
        })?;
    }
    keyspaces.prepare_write(&keyspace.prefix, size)?;
    finish(core, keyspace, |current| {
        encoder.count_garbage(current, u64::MAX);
        let mut batch = keyspaces.db.batch().durability(Some(mode));
        for (entry, raw) in entries {
            current.insert(&mut batch, entry, raw);
        }
        match &mut logged {
            Some(logged) => logged.publish(batch),
            None => keyspaces.commit(batch),
        }
    })
}

fn write_ssts(
    core: &Core,
    keyspace: &Arc<VersionedKeyspace>,
    encoder: &mut EntryEncoder,
    messages: impl Iterator<Item = Message>,
    pool: &Mutex<Vec<KvBatch>>,
) -> Result<()> {
    let keyspaces = &core.keyspaces;
    let map_err = |e| keyspaces.map_error(e);
    let not_written = |e: std::io::Error| map_io(&keyspaces.path, &e);
    let writer = keyspaces.compactions.sst_writer(&keyspace.inner);
    let writer = writer.ok_or_else(range_deleted)?;
    let (mut ssts, mut sync) = (SstWriter::new(&keyspace.inner), IncrementalSstSync::new());
    let mut logged = core.log.as_ref().map(|log| LoggedIngest::begin(log, keyspaces));
    for message in messages {
        background::restart_time_slice();
        match message {
            Message::Batch(batch) => {
                encoder.write(keyspace, &batch, logged.as_ref(), |entry, kind, value| {
                    ssts.add(entry, kind, value).map_err(map_err)
                })?;
                if let Some(file) = ssts.open_file() {
                    sync.wrote(file, batch.bytes()).map_err(not_written)?;
                }
                pool.lock().push(batch);
            }
            Message::Finish(_, done) => {
                if let Some(logged) = &mut logged {
                    logged.prepare_attachment(&keyspace.name, &encoder.first_entry, &encoder.entry)?;
                }
                let failed = |error| keyspaces.map_manifest_error(&keyspace.inner, error);
                let ssts = ssts.finish(&keyspaces.db).map_err(failed)?;
                let outcome = finish(core, keyspace, |current| {
                    encoder.count_garbage(current, encoder.overlapped_entries(current));
                    ssts.attach().map_err(failed)?;
                    logged
                        .as_mut()
                        .map_or(Ok(()), |logged| logged.publish(keyspaces.db.batch()))
                });
                if outcome.is_ok() {
                    writer.finish();
                }
                // The caller may have stopped waiting, which does not change the outcome.
                let _ = done.send(outcome);
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Makes the ingested entries visible by calling `attach` with the partition's current keyspace.
fn finish(
    core: &Core,
    keyspace: &Arc<VersionedKeyspace>,
    attach: impl FnOnce(&VersionedKeyspace) -> Result<()>,
) -> Result<()> {
    fail::fail_point!("embedded::ingest::before", |kind| Err(Error::injected(
        kind,
        Error::Io("injected before the ingest was finished".into())
    )));
    let keyspaces = &core.keyspaces;
    let pin = keyspaces.pin();
    let current = keyspaces.current(keyspace, &pin).ok_or_else(range_deleted)?;
    keyspaces.check_writable(&current.inner, &current.prefix)?;
    let attached = attach(&current);
    // The entries may be visible despite an error.
    current.clear_caches();
    attached?;
    fail::fail_point!("embedded::ingest::after", |kind| Err(Error::injected(
        kind,
        Error::Io("injected after the ingest was finished".into())
    )));
    Ok(())
}
