//! Bulk ingestion: writes sorted pairs directly to SSTs, bypassing the journal and the memtable.
//!
//! Each ingest has a thread that writes the files while the caller prepares the next batch. The caller's side
//! validates key order and range. It then sends copies of the batches to the thread through a small bounded
//! channel.
//!
//! The shared keyspace gets no SSTs. A small ingest into one of its partitions is written as an ordinary
//! batch, and a large ingest first promotes the partition.

mod incremental_sync;
pub(crate) mod writer;

use std::sync::Arc;
use std::time::Duration;

use fjall::PersistMode;
use ilmenite_boxed_async::boxed_async;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::compaction::IngestPriorityGuard;
use crate::core::Core;
use crate::disk_space::WritePurpose;
use crate::format;
use crate::keyspaces::Keyspaces;
use crate::metrics::METRICS;
use crate::staged::pending;
use ilmenite_base::background;
use ilmenite_fjall_internals::merges;
use ilmenite_store::key_order::order;
use ilmenite_store::{Error, Ingest, IngestSummary, KeyRange, KvBatch, Result, Timestamp};
use writer::{EntryEncoder, Input, write_all};

/// The maximum number of batches queued for the writer thread, excluding the batch being written.
const QUEUED_BATCHES: usize = 2;
/// The polling interval and the maximum number of polls while waiting for small SSTs to be compacted.
const MERGE_PAUSE: Duration = Duration::from_millis(20);
const MERGE_PAUSES: usize = 500;

enum Message {
    Batch(KvBatch),
    /// See `Input::Finish`.
    Finish(PersistMode),
}

struct Writer {
    messages: mpsc::Sender<Message>,
    prefix: Vec<u8>,
    /// The result of the writer thread.
    outcome: oneshot::Receiver<Result<()>>,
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
pub(crate) struct GcHoldGuard {
    core: Arc<Core>,
    id: u64,
    _compactions_wait: IngestPriorityGuard,
}

impl GcHoldGuard {
    pub(crate) fn new(core: &Arc<Core>, ts: Timestamp) -> Result<Self> {
        Ok(GcHoldGuard {
            id: core.gc.begin_ingest(ts)?,
            _compactions_wait: core.keyspaces.compactions.ingest(),
            core: core.clone(),
        })
    }
}

impl Drop for GcHoldGuard {
    fn drop(&mut self) {
        self.core.gc.end_ingest(self.id);
    }
}

/// Blocks for a limited time while the compactions of a table or index are behind. Each ingest flushes the
/// keyspace's memtable, which adds an SST if there were concurrent writes, and fjall stalls writers when
/// too many SSTs overlap.
pub(crate) fn wait_for_merges(keyspaces: &Keyspaces, prefix: &[u8]) {
    let is_behind = || {
        let keyspace = keyspaces.lookup(prefix);
        keyspace.is_some_and(|of| !of.is_shared() && merges::is_behind(&of.inner))
    };
    let mut hurry = None;
    for _ in (0..MERGE_PAUSES).take_while(|_| is_behind()) {
        hurry.get_or_insert_with(|| keyspaces.compactions.hurry());
        std::thread::sleep(MERGE_PAUSE);
    }
}

impl EmbeddedIngest {
    pub(crate) fn new(core: Arc<Core>, range: KeyRange, ts: Timestamp) -> Result<Self> {
        if ts > core.oracle.last() {
            return Err(Error::IngestOrder(format!("the timestamp {ts} is in the future")));
        }
        Ok(EmbeddedIngest {
            gc_hold: GcHoldGuard::new(&core, ts)?,
            core,
            range,
            ts,
            writer: None,
            last_key: Vec::new(),
            keeps: None,
            is_pending: false,
            summary: IngestSummary::default(),
            broken: false,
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
        let ((messages, mut receiver), (done, outcome)) = (mpsc::channel(QUEUED_BATCHES), oneshot::channel());
        let pool = Arc::new(Mutex::new(Vec::new()));
        let keyspace = {
            let pin = self.core.keyspaces.pin();
            self.core.keyspaces.obtain(&prefix, &pin)?
        };
        let (core, ts, keeps, spare) = (self.core.clone(), self.ts, self.keeps.clone(), pool.clone());
        let (in_background, is_pending) = (background::is_background_thread(), self.is_pending);
        let write = move || {
            if in_background {
                background::enter();
            }
            let prefix = keyspace.prefix.clone();
            let next = |batch: &mut KvBatch| match receiver.blocking_recv().ok_or(Error::Cancelled)? {
                Message::Batch(next) => {
                    spare.lock().push(std::mem::replace(batch, next));
                    Ok(Input::Batch)
                }
                Message::Finish(mode) => {
                    if is_pending {
                        wait_for_merges(&core.keyspaces, &prefix);
                    }
                    Ok(Input::Finish(mode))
                }
            };
            let written = write_all(&core, keyspace, EntryEncoder::new(ts, false), next);
            drop(keeps);
            // The caller may have stopped waiting, which does not change the outcome.
            let _ = done.send(written);
        };
        let thread = std::thread::Builder::new()
            .name("store-ingest".into())
            .spawn(write);
        thread.map_err(|e| Error::Unavailable(format!("cannot start the ingest writer thread: {e}")))?;
        Ok(Writer {
            messages,
            prefix,
            outcome,
            pool,
        })
    }
}

impl Writer {
    /// Waits for the end of the writer thread.
    async fn end(self) -> Result<()> {
        let panicked = |_| Err(Error::Bug("the ingest writer thread panicked".into()));
        self.outcome.await.unwrap_or_else(panicked)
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
        self.core.check_space(WritePurpose::Data)?;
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
            writer.end().await?;
            return Err(Error::Bug("the ingest writer thread exited unexpectedly".into()));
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
        // If the thread has ended already, its outcome has the reason.
        let _ = writer.messages.send(Message::Finish(mode)).await;
        writer.end().await?;
        background::restart_time_slice();
        METRICS.ingest_entries.inc_by(self.summary.entries);
        METRICS.ingest_bytes.inc_by(self.summary.bytes);
        drop(self.gc_hold);
        Ok(self.summary)
    }
}
