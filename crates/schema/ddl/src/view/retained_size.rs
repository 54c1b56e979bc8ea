//! Estimates the space that the indexes and column values which a job retains for its undo occupy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{JobId, Result};
use ilmenite_catalog::{ColumnId, TableId, TableInfo};
use ilmenite_codec::RowView;
use ilmenite_codec::key::{index_range, record_range};
use ilmenite_codec::row::Cell;
use ilmenite_store::{KeyRange, KvBatch, ScanOptions};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::ddl::Ddl;

/// The maximum number of rows, and their approximate maximum size, in the sample of a table.
const SAMPLE_ROWS: u64 = 1024;
const SAMPLE_BYTES: u64 = 4 << 20;
/// The time for which an estimate is reused, because monitoring tools list the jobs every few seconds.
const CACHE_TIME: Duration = Duration::from_secs(60);

/// The estimated bytes of each retained column of one table.
type ColumnSizes = Arc<BTreeMap<ColumnId, u64>>;

/// The recent estimates and their times, by table and by the time of that table's last schema change.
pub(crate) type ColumnSizeCache = Mutex<BTreeMap<(TableId, u64), (Instant, ColumnSizes)>>;

impl Ddl {
    /// Describes each index and column that `table` retains for the undo of `job`, with its size.
    pub(super) async fn describe_retained(&self, table: &TableInfo, job: JobId) -> Result<Vec<String>> {
        let mut parts = Vec::new();
        for retained in table.retained_indexes.iter().filter(|index| index.job == job) {
            let index = &retained.index;
            let ranges = table.ids_of_index(index).into_iter().map(|id| {
                let (start, end) = index_range(id, index.id);
                KeyRange::new(start, end)
            });
            let kib = self.worker.bytes_in(ranges.collect()).await?.div_ceil(1024);
            parts.push(format!(
                "index {} is maintained until then and uses about {kib} KiB",
                index.name
            ));
        }
        for retained in table.kept_columns.iter().filter(|column| column.job == job) {
            let (column, sizes) = (&retained.column, self.column_sizes(table).await?);
            let kib = sizes.get(&column.id).map_or(0, |bytes| bytes.div_ceil(1024));
            let values = if retained.is_converted {
                "old values"
            } else {
                "values"
            };
            parts.push(format!(
                "the {values} of column {} are retained until then and use about {kib} KiB",
                column.name
            ));
        }
        Ok(parts)
    }

    async fn column_sizes(&self, table: &TableInfo) -> Result<ColumnSizes> {
        let key = (table.id, table.update_ts);
        {
            let mut cache = self.column_sizes.lock();
            cache.retain(|_, (at, _)| at.elapsed() < CACHE_TIME);
            if let Some((_, sizes)) = cache.get(&key) {
                return Ok(sizes.clone());
            }
        }
        let sizes = Arc::new(self.estimate_column_sizes(table).await?);
        self.column_sizes
            .lock()
            .insert(key, (Instant::now(), sizes.clone()));
        Ok(sizes)
    }

    /// Measures the retained values in the table's first rows, and extrapolates to all rows.
    async fn estimate_column_sizes(&self, table: &TableInfo) -> Result<BTreeMap<ColumnId, u64>> {
        let store = &self.worker.store;
        let ranges = Vec::from_iter(table.physical_ids().map(|id| {
            let (start, end) = record_range(id);
            KeyRange::new(start, end)
        }));
        let mut sizes = BTreeMap::from_iter(table.kept_columns.iter().map(|kept| (kept.column.id, 0)));
        let (ts, mut batch, mut rows, mut bytes) = (store.timestamp().await?, KvBatch::new(), 0, 0);
        let is_full = |rows, bytes| rows >= SAMPLE_ROWS || bytes >= SAMPLE_BYTES;
        for range in &ranges {
            if is_full(rows, bytes) {
                break;
            }
            let options = ScanOptions {
                limit: (SAMPLE_ROWS - rows) as usize,
                ..ilmenite_table::live_scan_options()
            };
            let mut scan = store.scan(range.clone(), ts, options)?;
            while !is_full(rows, bytes) && scan.next_batch(&mut batch).await? {
                (rows, bytes) = (rows + batch.len() as u64, bytes + batch.bytes() as u64);
                // A damaged row must not fail the listing of jobs.
                for cells in batch.iter().filter_map(|(_, row)| RowView::new(row).ok()) {
                    for (id, size) in &mut sizes {
                        if let Ok(Cell::Value(value)) = cells.find(*id) {
                            *size += value.len() as u64;
                        }
                    }
                }
            }
        }
        if is_full(rows, bytes) {
            let mut regions = Vec::new();
            for range in &ranges {
                regions.extend(store.regions(range).await?);
            }
            let (regions, estimator) = (Vec::from_iter(&regions), self.worker.estimator());
            let (all_rows, _) = estimator.count_rows(table, &regions, 8 * rows).await?;
            for size in sizes.values_mut() {
                *size = (u128::from(*size) * u128::from(all_rows.max(rows)) / u128::from(rows)) as u64;
            }
        }
        Ok(sizes)
    }
}
