//! Writes the versions of a registered piece to files, on threads of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use fjall::PersistMode;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::core::Core;
use crate::disk_space::WritePurpose;
use crate::format;
use crate::ingest::writer::{EntryEncoder, Input, write_all};
use crate::ingest::{GcHoldGuard, wait_for_merges};
use crate::keyspaces::Keyspaces;
use crate::metrics::METRICS;
use ilmenite_base::background;
use ilmenite_store::{Check, Error, KvBatch, Mutation, Result, RunMerge, Timestamp, WriteKind, WriteRun};

/// The approximate size of each batch passed to the writer.
const BATCH_BYTES: usize = 128 << 10;
/// The most tables and indexes of a piece that are written concurrently.
const MAX_THREADS: usize = 4;

enum Source {
    Runs(RunMerge),
    Mutations(std::vec::IntoIter<Mutation>),
}

/// The writes of a piece to one table or index, in key order.
pub(super) struct PartitionWrites {
    /// A copy, because it stays in the registry long after the commit, and a slice would keep a large buffer alive.
    pub prefix: Bytes,
    source: Source,
    only_deletes: bool,
}

impl PartitionWrites {
    pub(super) fn of_runs(runs: &[WriteRun]) -> Vec<PartitionWrites> {
        let of_partition = |runs: &[WriteRun]| PartitionWrites {
            prefix: Bytes::copy_from_slice(runs[0].prefix()),
            source: Source::Runs(RunMerge::of_all(runs)),
            only_deletes: (runs.iter().flat_map(WriteRun::blocks))
                .all(|block| (0..block.len()).all(|at| block.kind(at) == WriteKind::Delete)),
        };
        runs.chunk_by(|a, b| a.prefix() == b.prefix())
            .map(of_partition)
            .collect()
    }

    pub(super) fn of_mutations(keyspaces: &Keyspaces, mutations: Vec<Mutation>) -> Vec<PartitionWrites> {
        let (mut all, mut rest) = (Vec::new(), mutations.into_iter().peekable());
        while let Some(first) = rest.peek() {
            let prefix = Bytes::copy_from_slice(keyspaces.partition_of(&first.key));
            let own = Vec::from_iter(std::iter::from_fn(|| {
                rest.next_if(|next| keyspaces.partition_of(&next.key) == prefix)
            }));
            all.push(PartitionWrites {
                prefix,
                only_deletes: own.iter().all(|mutation| mutation.value.is_none()),
                source: Source::Mutations(own.into_iter()),
            });
        }
        all
    }

    pub(super) fn only_deletes(&self) -> bool {
        self.only_deletes
    }

    /// Replaces the batch with the next writes, whose values get their kind bytes. Returns the number of those that
    /// may supersede a version.
    fn fill(&mut self, batch: &mut KvBatch) -> u64 {
        let mut garbage = 0;
        let mut push = |batch: &mut KvBatch, key: &[u8], value: Option<&[u8]>, is_insert: bool| {
            batch.push_tagged(key, format::kind_of(value), value.unwrap_or_default());
            garbage += u64::from(!is_insert);
        };
        batch.clear();
        while batch.bytes() < BATCH_BYTES {
            match &mut self.source {
                Source::Runs(merge) => {
                    let Some((block, at)) = merge.next_write() else {
                        break;
                    };
                    push(
                        batch,
                        block.key(at),
                        block.value(at),
                        block.kind(at) == WriteKind::Insert,
                    );
                }
                Source::Mutations(rest) => {
                    let Some(Mutation { key, value, check }) = rest.next() else {
                        break;
                    };
                    push(
                        batch,
                        &key,
                        value.as_deref(),
                        value.is_some() && check == Check::MustNotExist,
                    );
                }
            }
        }
        garbage
    }
}

/// The state that the threads of a piece share.
struct PieceWork {
    core: Arc<Core>,
    ts: Timestamp,
    purpose: WritePurpose,
    remaining: Mutex<Vec<PartitionWrites>>,
    is_cancelled: Arc<AtomicBool>,
    _gc_hold: GcHoldGuard,
    /// See `StagedPiece::writing`.
    _writing: Arc<()>,
}

impl PieceWork {
    fn run(&self) -> Result<()> {
        loop {
            let Some(writes) = self.remaining.lock().pop() else {
                return Ok(());
            };
            self.write(writes)?;
        }
    }

    fn write(&self, mut writes: PartitionWrites) -> Result<()> {
        let (core, keyspaces, prefix) = (&*self.core, &self.core.keyspaces, writes.prefix.clone());
        let (keyspace, mut garbage) = (keyspaces.obtain(&prefix, &keyspaces.pin())?, 0);
        write_all(core, keyspace, EntryEncoder::new(self.ts, true), |batch| {
            if self.is_cancelled.load(Ordering::Relaxed) {
                return Err(Error::Cancelled);
            }
            core.check_open()?;
            core.check_space(self.purpose)?;
            garbage += writes.fill(batch);
            if batch.is_empty() {
                wait_for_merges(keyspaces, &prefix);
                return Ok(Input::Finish(PersistMode::SyncData));
            }
            METRICS.ingest_entries.inc_by(batch.len() as u64);
            METRICS.ingest_bytes.inc_by(batch.bytes() as u64);
            Ok(Input::Batch)
        })?;
        if let Some(keyspace) = keyspaces.lookup(&prefix) {
            keyspace.garbage.add(garbage, self.ts);
        }
        Ok(())
    }
}

/// Stops the threads of a piece when it is dropped.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Begins to write the piece at `ts`, and returns a future for its end. Dropping the future cancels the work.
pub(super) fn begin(
    core: &Arc<Core>,
    ts: Timestamp,
    purpose: WritePurpose,
    writes: Vec<PartitionWrites>,
    writing: Arc<()>,
) -> Result<BoxFuture<'static, Result<()>>> {
    let (threads, cancel) = (writes.len().min(MAX_THREADS), CancelOnDrop(Arc::default()));
    let work = Arc::new(PieceWork {
        core: core.clone(),
        ts,
        purpose,
        remaining: Mutex::new(writes),
        is_cancelled: cancel.0.clone(),
        _gc_hold: GcHoldGuard::new(core, ts)?,
        _writing: writing,
    });
    let (mut outcomes, in_background) = (Vec::new(), background::is_background_thread());
    for work in std::iter::repeat_n(work, threads) {
        let (done, outcome) = oneshot::channel();
        let thread = std::thread::Builder::new()
            .name("store-piece".into())
            .spawn(move || {
                if in_background {
                    background::enter();
                }
                let written = work.run();
                drop(work);
                // The transaction may have stopped waiting.
                let _ = done.send(written);
            });
        thread.map_err(|e| Error::Unavailable(format!("cannot start a thread for staged writes: {e}")))?;
        outcomes.push(outcome);
    }
    Ok(Box::pin(async move {
        let _cancel = cancel;
        for outcome in outcomes {
            let panicked = |_| Err(Error::Bug("a thread for staged writes panicked".into()));
            outcome.await.unwrap_or_else(panicked)?;
        }
        Ok(())
    }))
}
