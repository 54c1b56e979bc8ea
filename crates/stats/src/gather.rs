//! Reads a table on all cores, and adds up what there is.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ilmenite_base::off_the_runtime;
use ilmenite_catalog::TableRef;
use ilmenite_codec::record_range;
use ilmenite_store::{KeyRange, KvBatch, StoreRef};
use ilmenite_table::{Error, Piece, Result, cut_range, stored_scan_options};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::part::{Part, Reader};
use crate::{Detail, TableStatistics};

/// What gathering holds in memory at most.
pub const SAMPLE_BYTES: u64 = 64 << 20;

/// A table whose statistics are wanted.
pub struct Gathering {
    pub store: StoreRef,
    pub table: TableRef,
    pub detail: Detail,
    pub cancel: CancellationToken,
}

struct Work<F> {
    of: Gathering,
    ranges: Mutex<VecDeque<KeyRange>>,
    sample_bytes: usize,
    rows: AtomicU64,
    seen: F,
}

impl Gathering {
    /// Reads every row. `seen` is told how many they are by now.
    ///
    /// Each range is read as of when it is begun, so that no snapshot is held for long: rows that are written meanwhile may count or
    /// not, which changes little.
    pub async fn run(self, seen: impl Fn(u64) + Send + Sync + 'static) -> Result<TableStatistics> {
        let version = self.store.timestamp().await?.0;
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let (mut ranges, mut stored_rows) = (Vec::new(), 0);
        for id in self.table.physical_ids() {
            let (start, end) = record_range(id);
            let whole = KeyRange::new(start, end);
            let regions = self.store.regions(&whole).await?;
            stored_rows += regions.iter().map(|region| region.approximate_keys).sum::<u64>();
            let pieces: Vec<Piece> = regions.into_iter().map(Piece::of).collect();
            ranges.extend(cut_range(&whole, &pieces, cores as u32));
        }
        let workers = cores.min(ranges.len()).max(1);
        let (cancel, detail) = (self.cancel.clone(), self.detail);
        let mut gathered = Part::new(&self.table, detail, SAMPLE_BYTES as usize / 2)?;
        let work = Arc::new(Work {
            of: self,
            ranges: Mutex::new(ranges.into()),
            sample_bytes: SAMPLE_BYTES as usize / 2 / workers,
            rows: AtomicU64::new(0),
            seen,
        });
        // Dropped with this future, however it ends.
        let mut tasks = JoinSet::new();
        for _ in 0..workers {
            let work = work.clone();
            tasks.spawn(async move { work.read_ranges().await });
        }
        loop {
            let done = tokio::select! {
                // F257: whatever the others wait for, and though they are done as well.
                biased;
                _ = cancel.cancelled() => return Err(ilmenite_store::Error::Cancelled.into()),
                done = tasks.join_next() => done,
            };
            let Some(done) = done else { break };
            gathered.merge(done.map_err(|e| Error::Bug(format!("gathering failed: {e}")))??)?;
        }
        let made = off_the_runtime(|| gathered.statistics(detail));
        Ok(TableStatistics {
            version,
            stored_rows,
            ..made
        })
    }
}

impl<F: Fn(u64)> Work<F> {
    async fn read_ranges(&self) -> Result<Part> {
        let Gathering { store, table, .. } = &self.of;
        let mut part = Part::new(table, self.of.detail, self.sample_bytes)?;
        let mut reader = Reader::new(table)?;
        let mut batch = KvBatch::new();
        while let Some(range) = self.next() {
            let ts = store.timestamp().await?;
            let mut scan = store.scan(range, ts, stored_scan_options())?;
            while scan.next_batch(&mut batch).await? {
                part.add(&mut reader, &batch)?;
                let rows = batch.len() as u64;
                (self.seen)(self.rows.fetch_add(rows, Ordering::Relaxed) + rows);
                // A scan over memory is always ready: others on this thread get their turn.
                tokio::task::yield_now().await;
            }
        }
        Ok(part)
    }

    fn next(&self) -> Option<KeyRange> {
        self.ranges.lock().pop_front()
    }
}
