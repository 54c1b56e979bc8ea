//! Scans a table to collect statistics, on all local cores or in pieces on several nodes, and merges the
//! results.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use ilmenite_catalog::{ColumnId, TableRef};
use ilmenite_codec::record_range;
use ilmenite_store::{KeyRange, KvBatch, StoreRef};
use ilmenite_table::{Error, Result, SizedKeyRange, live_scan_options, split_range};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::partial::{PartialStatistics, SLACK};
use crate::{StatisticsDetail, TableStatistics};

/// The memory, in bytes, that is enough to collect one table's statistics with a full-size sample.
pub const SAMPLE_BYTES: u64 = 64 << 20;
/// The minimum memory for sampling one piece of a table, however many pieces the scan is split into. With
/// less, a piece that happens to have more rows would have to lower its sampling rate, which would shrink the
/// merged sample.
const LEAST_PIECE_BYTES: u64 = 2 << 20;

/// A request to collect statistics for one table.
pub struct StatisticsCollector {
    pub store: StoreRef,
    pub table: TableRef,
    /// If set, only these columns are analyzed, and the stored statistics of other columns are retained.
    pub only: Option<Vec<ColumnId>>,
    pub detail: StatisticsDetail,
    /// The memory that this node may use, which the caller has already reserved. With less than
    /// [`SAMPLE_BYTES`], the sample may be smaller.
    pub memory_bytes: u64,
    pub cancel: CancellationToken,
}

/// The table's region layout and estimated key count, fetched from the store before the scan.
pub struct TableSurvey {
    version: u64,
    stored_rows: u64,
    /// The record key range of the table, or of each partition, with the regions that cover it.
    wholes: Vec<(KeyRange, Vec<SizedKeyRange>)>,
}

impl TableSurvey {
    /// Splits the table into key ranges for `workers` concurrent readers.
    pub fn cut(&self, workers: u32) -> Vec<SizedKeyRange> {
        let mut ranges = Vec::new();
        for (whole, pieces) in &self.wholes {
            let mut rest = &pieces[..];
            for range in split_range(whole, pieces, workers) {
                let (within, behind) = rest.split_at(rest.partition_point(|of| of.range.start < range.end));
                let bytes = within.iter().map(|piece| piece.bytes).sum();
                ranges.push(SizedKeyRange { range, bytes });
                rest = behind;
            }
        }
        ranges
    }
}

struct SharedScanState<F> {
    of: StatisticsCollector,
    ranges: Mutex<VecDeque<KeyRange>>,
    rows: AtomicU64,
    seen: F,
}

impl StatisticsCollector {
    /// Scans every row and returns the statistics. `seen` is called with the number of rows read so far.
    ///
    /// Each range is read at a fresh snapshot, so that no snapshot is held for long. Concurrent writes may or
    /// may not be counted, which has little effect on the result.
    pub async fn run(
        self,
        survey: TableSurvey,
        seen: impl Fn(u64) + Send + Sync + 'static,
    ) -> Result<TableStatistics> {
        let cores = ilmenite_base::cpu::count();
        let ranges = survey.cut(cores as u32);
        let workers = cores.min(ranges.len()).max(1);
        let share = self.memory_bytes / workers as u64;
        let cancel = self.cancel.clone();
        let mut sum = self.sum()?;
        let work = Arc::new(SharedScanState {
            of: self,
            ranges: Mutex::new(ranges.into_iter().map(|piece| piece.range).collect()),
            rows: AtomicU64::new(0),
            seen,
        });
        // Dropping this future drops the set, which aborts all workers.
        let mut tasks = JoinSet::new();
        for _ in 0..workers {
            // Size each worker's sample for the whole table, because any one worker may end up reading most
            // of the rows.
            let (work, part) = (work.clone(), work.of.part(1, share)?);
            tasks.spawn(async move { work.read_ranges(part).await });
        }
        loop {
            let done = tokio::select! {
                // Check cancellation first, so that it takes effect even if the workers are blocked or have
                // also finished.
                biased;
                _ = cancel.cancelled() => return Err(ilmenite_store::Error::Cancelled.into()),
                done = tasks.join_next() => done,
            };
            let Some(done) = done else { break };
            let part =
                done.map_err(|e| Error::Bug(format!("a statistics collection task failed: {e}")))??;
            sum.merge(part)?;
        }
        work.of.conclude(sum, &survey).await
    }

    /// Fetches the regions of the table or of each partition. This is done once per analysis, however many
    /// nodes read the table.
    pub async fn survey(&self) -> Result<TableSurvey> {
        let version = self.store.timestamp().await?.0;
        let (mut wholes, mut stored_rows) = (Vec::new(), 0);
        for id in self.table.physical_ids() {
            let (start, end) = record_range(id);
            let whole = KeyRange::new(start, end);
            let regions = self.store.regions(&whole).await?;
            stored_rows += regions.iter().map(|region| region.approximate_keys).sum::<u64>();
            wholes.push((
                whole,
                regions.into_iter().map(SizedKeyRange::from_region).collect(),
            ));
        }
        Ok(TableSurvey {
            version,
            stored_rows,
            wholes,
        })
    }

    /// Returns the memory budget for scanning one piece of a table whose scan is split into `pieces` pieces.
    ///
    /// A piece's row sample takes half of its budget. While it is merged, the sample exists twice (serialized
    /// and deserialized) alongside the merged result, which takes half of `memory_bytes`.
    pub fn piece_memory_bytes(&self, pieces: u32) -> u64 {
        let share = SLACK as u64 * self.memory_bytes / u64::from(pieces.max(1));
        share.max(LEAST_PIECE_BYTES).min(self.memory_bytes / 2)
    }

    /// Scans `ranges`, which form one of the table's `pieces` pieces, and returns the serialized result for
    /// [`PartialStatistics::merge_packed`]. Uses at most about `memory_bytes` of memory.
    pub async fn read_piece(
        self,
        ranges: Vec<KeyRange>,
        pieces: u32,
        memory_bytes: u64,
        seen: impl Fn(u64) + Send + Sync,
    ) -> Result<Bytes> {
        let part = self.part(pieces, memory_bytes)?;
        let work = SharedScanState {
            of: self,
            ranges: Mutex::new(ranges.into()),
            rows: AtomicU64::new(0),
            seen,
        };
        let read = work.of.cancel.run_until_cancelled(work.read_ranges(part)).await;
        let part = read.ok_or(ilmenite_store::Error::Cancelled)??;
        Ok(part.pack())
    }

    /// Returns an empty accumulator into which the partial statistics of all pieces of the table are merged.
    pub fn sum(&self) -> Result<PartialStatistics> {
        self.part(1, self.memory_bytes)
    }

    fn part(&self, parts: u32, memory_bytes: u64) -> Result<PartialStatistics> {
        PartialStatistics::new(
            &self.table,
            self.only.as_deref(),
            self.detail,
            parts,
            memory_bytes,
        )
    }

    /// Builds the final statistics after all ranges have been merged into `sum`.
    pub async fn conclude(&self, sum: PartialStatistics, survey: &TableSurvey) -> Result<TableStatistics> {
        let mut made = sum.statistics();
        if self.only.is_some() {
            let before = crate::storage::read(&self.store, &[self.table.id]).await?.pop();
            made.keep_others(before.flatten().unwrap_or_default(), &self.table);
        }
        Ok(TableStatistics {
            version: survey.version,
            stored_rows: survey.stored_rows,
            ..made
        })
    }
}

impl<F: Fn(u64)> SharedScanState<F> {
    async fn read_ranges(&self, mut part: PartialStatistics) -> Result<PartialStatistics> {
        let store = &self.of.store;
        let mut batch = KvBatch::new();
        while let Some(range) = self.next() {
            let ts = store.timestamp().await?;
            let mut scan = store.scan(range, ts, live_scan_options())?;
            while scan.next_batch(&mut batch).await? {
                part.add(&batch)?;
                let rows = batch.len() as u64;
                (self.seen)(self.rows.fetch_add(rows, Ordering::Relaxed) + rows);
                // An in-memory scan never returns pending, so yield to let other tasks on this thread run.
                tokio::task::yield_now().await;
            }
        }
        Ok(part)
    }

    fn next(&self) -> Option<KeyRange> {
        self.ranges.lock().pop_front()
    }
}
