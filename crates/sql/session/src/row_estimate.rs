//! Estimates the current number of rows in a table.
//!
//! The store's own estimate includes old versions. On a remote store it also includes the indexes and the other
//! tables in the same regions. Statistics correct it by a ratio, which garbage collection outdates. In both cases, a
//! small table is counted, and the estimate of a larger one is bounded by the number of writes since its last analysis.

use std::time::Duration;

use futures::stream::{self, StreamExt, TryStreamExt};
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_stats::TableStatistics;
use ilmenite_stats::write_counters::WriteCounters;
use ilmenite_store::{KeyRange, KvBatch, Result, ScanOptions, StoreRef};

use crate::modified_row_counts::ModifiedRowCounts;

/// The number of rows at which counting stops. Partitions share it, but each gets `MIN_COUNTED_ROWS`.
const COUNTED_ROWS: usize = 2_000;
const MIN_COUNTED_ROWS: usize = 32;
/// The time after which counting is abandoned, because planning must not wait for another transaction's locks.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of partitions that are examined concurrently. Each takes a round trip to a remote store.
const CONCURRENT_PARTITIONS: usize = 64;

pub(crate) struct RowEstimate {
    pub rows: f64,
    /// The approximate number of rows in each partition. Only their proportions are meaningful.
    pub partitions: Vec<f64>,
}

impl RowEstimate {
    pub(crate) async fn of(
        store: &StoreRef,
        table: &TableInfo,
        statistics: Option<&TableStatistics>,
        written_rows: &ModifiedRowCounts,
    ) -> Result<RowEstimate> {
        if store.exclusive() && statistics.is_none() {
            let stored = RowEstimate::of_regions(store, table, statistics).await?;
            // Full-text relevance depends on the number of rows, so old versions must not hide a small table.
            if stored.rows > COUNTED_ROWS as f64 && table.indexes.iter().any(|index| index.is_fulltext()) {
                return Ok(RowEstimate::exact(&count(store, table).await).unwrap_or(stored));
            }
            return Ok(stored);
        }
        let counts = count(store, table).await;
        if let Some(exact) = RowEstimate::exact(&counts) {
            return Ok(exact);
        }
        let mut estimate = RowEstimate::of_regions(store, table, statistics).await?;
        let written = written_rows.counters(store, table).await?;
        let counted = counts.iter().map(|count| count.rows).sum();
        estimate.rows = limited(estimate.rows, counted, &written, table.partition.is_some());
        for (rows, count) in estimate.partitions.iter_mut().zip(counts) {
            *rows = match count.is_complete {
                true => count.rows as f64,
                false => rows.min(estimate.rows).max(count.rows as f64),
            };
        }
        Ok(estimate)
    }

    async fn of_regions(
        store: &StoreRef,
        table: &TableInfo,
        statistics: Option<&TableStatistics>,
    ) -> Result<RowEstimate> {
        let keys = table.physical_ids().map(|id| stored_keys(store, id));
        let partitions: Vec<f64> = stream::iter(keys)
            .buffered(CONCURRENT_PARTITIONS)
            .try_collect()
            .await?;
        let all = partitions.iter().sum();
        Ok(RowEstimate {
            rows: statistics.map_or(all, |statistics| statistics.rows_now(all)),
            partitions,
        })
    }

    fn exact(counts: &[RowCount]) -> Option<RowEstimate> {
        let partitions = counts
            .iter()
            .map(|count| count.is_complete.then_some(count.rows as f64));
        let partitions: Vec<f64> = partitions.collect::<Option<_>>()?;
        Some(RowEstimate {
            rows: partitions.iter().sum(),
            partitions,
        })
    }
}

/// Limits `estimate` to the row counts that are possible for a table with at least `counted` rows.
fn limited(estimate: f64, counted: u64, written: &WriteCounters, is_partitioned: bool) -> f64 {
    let (analyzed, changed) = (
        written.analyzed.map_or(0, |analyzed| analyzed.rows),
        written.since_analyzed(),
    );
    // The counters lag behind the writes of other nodes.
    if analyzed + changed < counted.max(1) {
        return estimate.max(counted as f64);
    }
    // Dropping a partition removes rows without writing any.
    let remaining = if is_partitioned {
        0
    } else {
        analyzed.saturating_sub(changed)
    };
    estimate.clamp(remaining.max(counted) as f64, (analyzed + changed) as f64)
}

fn records(physical: TableId) -> KeyRange {
    let (start, end) = ilmenite_codec::record_range(physical);
    KeyRange::new(start, end)
}

async fn stored_keys(store: &StoreRef, physical: TableId) -> Result<f64> {
    Ok(store.approximate_size(&records(physical)).await?.keys as f64)
}

#[derive(Clone, Default)]
struct RowCount {
    rows: u64,
    is_complete: bool,
}

/// Counts the first rows of each partition. A failure yields incomplete counts, because the statement that is
/// being planned may not need the rows that cannot be read.
async fn count(store: &StoreRef, table: &TableInfo) -> Vec<RowCount> {
    let partitions = table.physical_ids().count();
    let limit = (COUNTED_ROWS / partitions.max(1)).max(MIN_COUNTED_ROWS);
    let counts = table.physical_ids().map(|id| count_partition(store, id, limit));
    let counts = stream::iter(counts).buffered(CONCURRENT_PARTITIONS).try_collect();
    match tokio::time::timeout(COUNT_TIMEOUT, counts).await {
        Ok(Ok(counts)) => counts,
        _ => vec![RowCount::default(); partitions],
    }
}

async fn count_partition(store: &StoreRef, physical: TableId, limit: usize) -> Result<RowCount> {
    let options = ScanOptions {
        key_only: true,
        limit,
        first_pairs: limit,
        ..ScanOptions::default()
    };
    let mut scan = store.scan(records(physical), store.timestamp().await?, options)?;
    let (mut rows, mut batch) = (0, KvBatch::new());
    while scan.next_batch(&mut batch).await? {
        rows += batch.len();
    }
    Ok(RowCount {
        rows: rows as u64,
        is_complete: rows < limit,
    })
}
