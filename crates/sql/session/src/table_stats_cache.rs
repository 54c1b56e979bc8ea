//! A cache of the row count estimates and column statistics that the planner uses for each table.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::AHashMap;
use futures::stream::{self, StreamExt, TryStreamExt};
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_error::Result;
use ilmenite_stats::TableStatistics;
use ilmenite_store::{KeyRange, StoreRef};
use parking_lot::Mutex;

#[derive(Debug, Clone)]
pub struct CachedTableStats {
    pub rows: f64,
    /// The store's approximate row count for each partition.
    pub(crate) partition_rows: Option<Arc<[f64]>>,
    pub statistics: Option<Arc<TableStatistics>>,
}

/// The node's cache of table statistics, whose entries are reloaded from the store when they expire.
#[derive(Default)]
pub struct TableStatsCache {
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
    /// Returns how long the row count remains valid. Counting thousands of partitions is slow, so the
    /// lifetime is extended to keep counting below 1% of the time.
    fn age(&self) -> Duration {
        let age = match self.known.rows < SMALL_ROWS {
            true => AGE_SMALL,
            false => AGE,
        };
        match self.known.partition_rows {
            Some(_) => age.max(self.took * 100),
            None => age,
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

/// The number of partitions counted concurrently. Each count is a round trip to a remote store.
const CONCURRENT_COUNTS: usize = 64;

async fn stored_rows(store: &StoreRef, physical: TableId) -> Result<f64> {
    let (start, end) = ilmenite_codec::record_range(physical);
    let regions = store.regions(&KeyRange::new(start, end)).await?;
    Ok(regions.iter().map(|region| region.approximate_keys as f64).sum())
}

impl TableStatsCache {
    pub async fn get(&self, store: &StoreRef, table: &TableInfo) -> Result<CachedTableStats> {
        let now = Instant::now();
        let mut read = None;
        let (info, table, version) = (table, table.id, table.update_ts);
        if let Some(entry) = self.tables.lock().get(&table)
            && entry.version == version
        {
            if now.duration_since(entry.counted) < entry.age() {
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
        let counts = info.physical_ids().map(|id| stored_rows(store, id));
        let stored: Vec<f64> = stream::iter(counts)
            .buffered(CONCURRENT_COUNTS)
            .try_collect()
            .await?;
        let all = stored.iter().sum();
        let rows = match &statistics {
            Some(statistics) => statistics.rows_now(all),
            None => all,
        };
        let known = CachedTableStats {
            rows: rows.max(1.0),
            partition_rows: info.partition.as_ref().map(|_| stored.into()),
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

    /// Invalidates a table's entry after its statistics have changed.
    pub fn forget(&self, table: TableId) {
        self.tables.lock().remove(&table);
    }
}
