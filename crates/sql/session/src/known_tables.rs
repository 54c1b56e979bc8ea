//! What planning is told of tables' rows: about how many there are, and the statistics of their values.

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
pub(crate) struct KnownTable {
    pub rows: f64,
    /// Of each partition, as the store counts them.
    pub partition_rows: Option<Arc<[f64]>>,
    pub statistics: Option<Arc<TableStatistics>>,
}

/// Asked of the store now and then.
#[derive(Default)]
pub(crate) struct KnownTables {
    tables: Mutex<AHashMap<TableId, Entry>>,
}

struct Entry {
    known: KnownTable,
    /// Of the table's definition: with a new index there are new statistics.
    version: u64,
    counted: Instant,
    /// How long counting took.
    took: Duration,
    read: Instant,
}

impl Entry {
    /// How long its count is good for. Thousands of partitions take a while to count: no more than a hundredth of the time goes there.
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

impl std::fmt::Debug for KnownTables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "KnownTables({})", self.tables.lock().len())
    }
}

const AGE: Duration = Duration::from_secs(10);
/// A new table grows fast.
const AGE_SMALL: Duration = Duration::from_millis(500);
const SMALL_ROWS: f64 = 10_000.0;
/// Tables known at most: beyond it all are forgotten, and asked for again.
const MAX_TABLES: usize = 10_000;

/// Partitions asked for at once: each is a round trip where the store is elsewhere.
const AT_ONCE: usize = 64;

async fn stored_rows(store: &StoreRef, physical: TableId) -> Result<f64> {
    let (start, end) = ilmenite_codec::record_range(physical);
    let regions = store.regions(&KeyRange::new(start, end)).await?;
    Ok(regions.iter().map(|region| region.approximate_keys as f64).sum())
}

impl KnownTables {
    pub(crate) async fn get(&self, store: &StoreRef, table: &TableInfo) -> Result<KnownTable> {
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
        let stored: Vec<f64> = stream::iter(counts).buffered(AT_ONCE).try_collect().await?;
        let all = stored.iter().sum();
        let rows = match &statistics {
            Some(statistics) => statistics.rows_now(all),
            None => all,
        };
        let known = KnownTable {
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

    /// Its statistics have changed.
    pub(crate) fn forget(&self, table: TableId) {
        self.tables.lock().remove(&table);
    }
}
