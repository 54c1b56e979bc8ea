//! A cache of the row count estimates and column statistics that the planner uses for each table.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ahash::AHashMap;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_error::Result;
use ilmenite_stats::TableStatistics;
use ilmenite_store::StoreRef;
use parking_lot::Mutex;

use crate::modified_row_counts::ModifiedRowCounts;
use crate::row_estimate::RowEstimate;

#[derive(Debug, Clone)]
pub struct CachedTableStats {
    pub rows: f64,
    /// The store's approximate row count for each partition.
    pub partition_rows: Option<Arc<[f64]>>,
    pub statistics: Option<Arc<TableStatistics>>,
    pub(crate) expiry: Option<EstimateExpiry>,
}

/// Detects that a table has changed too much for an estimate, and for the plans that were made with it.
#[derive(Debug, Clone)]
pub(crate) struct EstimateExpiry {
    written: Arc<AtomicU64>,
    limit: u64,
}

impl EstimateExpiry {
    pub(crate) fn has_passed(&self) -> bool {
        self.written.load(Ordering::Relaxed) > self.limit
    }

    fn force(&self) {
        self.written.fetch_max(self.limit + 1, Ordering::Relaxed);
    }
}

/// The node's cache of table statistics, whose entries are reloaded from the store when they expire.
pub struct TableStatsCache {
    written_rows: Arc<ModifiedRowCounts>,
    tables: Mutex<AHashMap<TableId, Entry>>,
}

struct Entry {
    known: CachedTableStats,
    /// The version of the table's definition. A new version invalidates the entry, because a new index comes
    /// with new statistics.
    version: u64,
    counted: Instant,
    /// The time taken to fetch the row counts.
    took: Duration,
    read: Instant,
}

impl Entry {
    /// Returns how long the row count remains valid. Counting rows or many partitions is slow, so the
    /// lifetime is extended to keep counting below 1% of the time.
    fn age(&self) -> Duration {
        let age = match self.known.rows < SMALL_ROWS {
            true => AGE_SMALL,
            false => AGE,
        };
        match self.known.partition_rows {
            Some(_) => age.max(self.took * 100),
            None => (self.took * 100).clamp(age, AGE),
        }
    }
}

impl std::fmt::Debug for TableStatsCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "KnownTables({})", self.tables.lock().len())
    }
}

const AGE: Duration = Duration::from_secs(10);
/// The lifetime of a small table's row count. It is short because a new table can grow quickly.
const AGE_SMALL: Duration = Duration::from_millis(500);
const SMALL_ROWS: f64 = 10_000.0;
/// The maximum number of cached tables. The whole cache is cleared when it is full.
const MAX_TABLES: usize = 10_000;
/// The estimate of a table with more partitions expires only by age, because it takes long.
const MANY_PARTITIONS: usize = 64;

/// An estimate expires when this node has written 1/4 as many rows.
const CHANGED_SHARE: u64 = 4;
/// A small table that is written constantly is estimated less and less often, down to once in this many writes.
const BUSY_TABLE_WRITES: u64 = 1_000;

impl TableStatsCache {
    pub(crate) fn new(written_rows: Arc<ModifiedRowCounts>) -> Self {
        TableStatsCache {
            written_rows,
            tables: Mutex::default(),
        }
    }

    pub async fn get(&self, store: &StoreRef, table: &TableInfo) -> Result<CachedTableStats> {
        let now = Instant::now();
        let mut read = None;
        let (info, table, version) = (table, table.id, table.update_ts);
        if let Some(entry) = self.tables.lock().get(&table)
            && entry.version == version
        {
            let has_changed = entry
                .known
                .expiry
                .as_ref()
                .is_some_and(EstimateExpiry::has_passed);
            if !has_changed && now.duration_since(entry.counted) < entry.age() {
                return Ok(entry.known.clone());
            }
            if now.duration_since(entry.read) < AGE {
                read = Some((entry.known.statistics.clone(), entry.read));
            }
        }
        let (statistics, read) = match read {
            Some(read) => read,
            None => {
                let statistics = ilmenite_stats::read(store, &[table]).await?.pop().flatten();
                (statistics.map(Arc::new), now)
            }
        };
        let counting = Instant::now();
        let written = self.written_rows.watch(info);
        let before = written.load(Ordering::Relaxed);
        // The future is boxed so that it does not enlarge the future of every statement.
        let estimate = Box::pin(RowEstimate::of(
            store,
            info,
            statistics.as_deref(),
            &self.written_rows,
        ))
        .await?;
        let tolerated =
            (estimate.rows as u64 / CHANGED_SHARE).max(BUSY_TABLE_WRITES.min(before / CHANGED_SHARE));
        let known = CachedTableStats {
            rows: estimate.rows,
            expiry: (estimate.partitions.len() <= MANY_PARTITIONS).then_some(EstimateExpiry {
                written,
                limit: before + tolerated,
            }),
            partition_rows: info.partition.as_ref().map(|_| estimate.partitions.into()),
            statistics,
        };
        let entry = Entry {
            known: known.clone(),
            version,
            counted: now,
            took: counting.elapsed(),
            read,
        };
        let mut tables = self.tables.lock();
        if tables.len() >= MAX_TABLES {
            tables.clear();
        }
        tables.insert(table, entry);
        Ok(known)
    }

    /// Invalidates a table's entry and cached plans after its statistics have changed.
    pub fn forget(&self, table: TableId) {
        let entry = self.tables.lock().remove(&table);
        if let Some(expiry) = entry.and_then(|entry| entry.known.expiry) {
            expiry.force();
        }
    }
}
