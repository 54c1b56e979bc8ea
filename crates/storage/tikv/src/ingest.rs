//! Bulk ingest. Writes sorted pairs directly into SST files on the stores, region by region, bypassing
//! transactions. All pairs get the same commit timestamp.
//!
//! Pairs are buffered up to `ingest_job_bytes`. A job (`job`) then ingests them into their regions while the
//! next pairs are buffered, so memory use is about twice that size. A job can be retried in full after any
//! failure, because ingesting the same pairs at the same timestamp is idempotent.
//!
//! Unlike in the embedded engine, the data becomes visible job by job, before `finish`, and a dropped ingest
//! leaves the already ingested pairs behind. The trait's contract allows this: the range is not yet readable,
//! and a caller that abandons the ingest deletes the range.
//!
//! If a store is unreachable, the regions with a peer on that store receive their pairs through the Raft log
//! instead (see `raft_log`).

mod job;
mod placement;
mod raft_log;

use std::sync::Arc;

use ilmenite_boxed_async::boxed_async;
use ilmenite_store::{Error, Ingest, IngestSummary, KeyRange, KvBatch, Result, StallCallback, Timestamp};
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::Cluster;
use crate::key::check_key;
use crate::lock::Engine;
use crate::metrics::METRICS;
use crate::registry::Registry;
use job::{IngestPlacement, PairChunk};

/// The maximum size of the key-value pairs sent as one message to each store of a region. A larger pair is
/// sent in a message of its own.
const PIECE_BYTES: usize = 128 << 10;
/// The maximum protobuf overhead per pair: three tags and three lengths.
const FRAMING_BYTES: usize = 18;

/// A guard that protects the versions at the ingest's timestamp from garbage collection.
struct IngestGcGuard {
    registry: Arc<Registry>,
    id: u64,
}

impl Drop for IngestGcGuard {
    fn drop(&mut self) {
        self.registry.end_ingest(self.id);
    }
}

impl Cluster {
    /// Fails if garbage collection has passed `ts`. It may then have removed a newer deletion of a key, which
    /// the ingest would undo. The check is repeated for each region and batch, because a node's service safe
    /// point expires while the node is frozen.
    async fn check_may_ingest(&self, ts: Timestamp) -> Result<()> {
        let safe_point = self.pd.gc_safe_point().await?;
        if ts < safe_point {
            return Err(Error::SnapshotTooOld { ts, safe_point });
        }
        Ok(())
    }
}

pub(crate) struct TikvIngest {
    engine: Arc<Engine>,
    range: KeyRange,
    ts: Timestamp,
    pieces: Vec<PairChunk>,
    piece: PairChunk,
    bytes: usize,
    /// The last key written. It is empty before the first write, which is unambiguous because keys are never
    /// empty.
    last_key: Vec<u8>,
    summary: IngestSummary,
    /// The background task that is currently ingesting the previously buffered pairs.
    running: Option<AbortOnDropHandle<Result<IngestPlacement>>>,
    placed: IngestPlacement,
    stall_callback: Option<StallCallback>,
    /// Set if a write failed or was cancelled midway.
    broken: bool,
    _hold: IngestGcGuard,
}

impl TikvIngest {
    pub(crate) async fn open(engine: Arc<Engine>, range: KeyRange, ts: Timestamp) -> Result<Self> {
        let hold = IngestGcGuard {
            id: engine.registry.begin_ingest(ts.prev()),
            registry: engine.registry.clone(),
        };
        if ts > engine.cluster.pd.last_timestamp() && ts > engine.cluster.timestamp().await? {
            return Err(Error::IngestOrder(format!(
                "the ingest timestamp {ts} is in the future"
            )));
        }
        engine.cluster.check_may_ingest(ts).await?;
        Ok(TikvIngest {
            engine,
            range,
            ts,
            pieces: Vec::new(),
            piece: PairChunk::default(),
            bytes: 0,
            last_key: Vec::new(),
            summary: IngestSummary::default(),
            running: None,
            placed: IngestPlacement::default(),
            stall_callback: None,
            broken: false,
            _hold: hold,
        })
    }

    fn check(&mut self, batch: &KvBatch) -> Result<()> {
        let mut last = &self.last_key[..];
        for (at, (key, _)) in batch.iter().enumerate() {
            check_key(key)?;
            // The keys are sorted, so only the first and last need a range check.
            if (at == 0 || at + 1 == batch.len()) && !self.range.contains(key) {
                return Err(Error::IngestOrder(format!(
                    "key {key:02x?} is outside the ingest range {:?}",
                    self.range
                )));
            }
            if key <= last {
                return Err(Error::IngestOrder(format!(
                    "keys must be strictly ascending, but {key:02x?} follows {last:02x?}"
                )));
            }
            last = key;
        }
        self.last_key = last.to_vec();
        Ok(())
    }

    async fn add(&mut self, batch: &KvBatch) -> Result<()> {
        self.check(batch)?;
        for (key, value) in batch.iter() {
            let bytes = key.len() + value.len();
            if self.piece.plain_bytes() + bytes + FRAMING_BYTES > PIECE_BYTES {
                self.end_piece();
                self.piece.reserve(PIECE_BYTES.max(bytes + FRAMING_BYTES));
            }
            self.piece.push_plain(key, value);
            self.summary.entries += 1;
            self.summary.bytes += bytes as u64;
            self.bytes += bytes;
            if self.bytes >= self.engine.cluster.options.ingest_job_bytes {
                self.send().await?;
            }
        }
        Ok(())
    }

    fn end_piece(&mut self) {
        if !self.piece.is_empty() {
            self.pieces.push(std::mem::take(&mut self.piece).into_shared());
        }
    }

    /// Waits until the previously buffered pairs have been ingested, then starts a background task that
    /// ingests the current buffer.
    async fn send(&mut self) -> Result<()> {
        self.end_piece();
        self.settle().await?;
        if self.pieces.is_empty() {
            return Ok(());
        }
        self.bytes = 0;
        let work = job::run(
            self.engine.cluster.clone(),
            std::mem::take(&mut self.pieces),
            self.ts,
            self.range.end.clone(),
            self.placed,
            self.stall_callback.clone(),
        );
        self.running = Some(AbortOnDropHandle::new(tokio::spawn(work)));
        Ok(())
    }

    async fn settle(&mut self) -> Result<()> {
        if let Some(mut running) = self.running.take() {
            let ended = (&mut running).await;
            self.placed = ended
                .unwrap_or_else(|e| Err(Error::Bug(format!("the ingest task ended unexpectedly: {e}"))))?;
        }
        Ok(())
    }
}

#[boxed_async]
impl Ingest for TikvIngest {
    fn on_stall(&mut self, stall_callback: StallCallback) {
        self.stall_callback = Some(stall_callback);
    }

    async fn write(&mut self, batch: &KvBatch) -> Result<()> {
        if self.broken {
            return Err(Error::IngestOrder(
                "an earlier write to this ingest failed or was cancelled".into(),
            ));
        }
        // Mark the ingest as broken during the write, so that it stays marked if this future is dropped
        // midway.
        self.broken = true;
        self.add(batch).await?;
        self.broken = false;
        Ok(())
    }

    async fn finish(mut self: Box<Self>) -> Result<IngestSummary> {
        if self.broken {
            return Err(Error::IngestOrder(
                "an earlier write to this ingest failed or was cancelled".into(),
            ));
        }
        self.send().await?;
        self.settle().await?;
        METRICS.ingest_entries.inc_by(self.summary.entries);
        METRICS.ingest_bytes.inc_by(self.summary.bytes);
        Ok(self.summary)
    }
}
