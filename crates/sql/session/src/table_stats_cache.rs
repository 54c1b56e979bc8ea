//! A cache of the row count estimates and column statistics that the planner uses for each table.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ahash::AHashMap;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_error::Result;
use ilmenite_stats::TableStatistics;
use ilmenite_store::StoreRef;
use parking_lot::Mutex;
use tokio::time::Instant;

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

/// The node's cache of table statistics, whose entries are reloaded from the store when they expire. On a remote store,
/// one task loads a table for all sessions, and a table that is in use is reloaded in the background.
pub struct TableStatsCache {
    written_rows: Arc<ModifiedRowCounts>,
    tables: Mutex<AHashMap<TableId, Entry>>,
    /// The number of calls of `forget`.
    forgotten: AtomicU64,
    /// The turns of the tables that are being loaded.
    loading: Mutex<AHashMap<TableId, Weak<tokio::sync::Mutex<()>>>>,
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
/// The number of lifetimes for which an entry is used while it is reloaded in the background.
const STALE_LIFETIMES: u32 = 3;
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
            forgotten: AtomicU64::new(0),
            loading: Mutex::default(),
        }
    }

    pub async fn get(self: &Arc<Self>, store: &StoreRef, table: &TableInfo) -> Result<CachedTableStats> {
        if let Some(known) = self.cached(table, 1) {
            return Ok(known);
        }
        if store.exclusive() {
            return self.load(store, table).await;
        }
        let turn = self.turn_of(table.id);
        let Some(stale) = self.cached(table, STALE_LIFETIMES) else {
            let _turn = turn.lock().await;
            return match self.cached(table, 1) {
                Some(known) => Ok(known),
                None => self.load(store, table).await,
            };
        };
        if let Ok(turn) = turn.try_lock_owned() {
            let (cache, store, table) = (self.clone(), store.clone(), table.clone());
            tokio::spawn(async move {
                if let Err(error) = cache.load(&store, &table).await {
                    tracing::debug!(table = table.id, %error, "cannot reload a table's statistics");
                }
                drop(turn);
            });
        }
        Ok(stale)
    }

    /// Returns the table's entry, unless it is older than this many lifetimes or the table has changed too much.
    fn cached(&self, table: &TableInfo, lifetimes: u32) -> Option<CachedTableStats> {
        let tables = self.tables.lock();
        let entry = tables
            .get(&table.id)
            .filter(|entry| entry.version == table.update_ts)?;
        let has_changed = entry
            .known
            .expiry
            .as_ref()
            .is_some_and(EstimateExpiry::has_passed);
        (!has_changed && entry.counted.elapsed() < entry.age() * lifetimes).then(|| entry.known.clone())
    }

    fn turn_of(&self, table: TableId) -> Arc<tokio::sync::Mutex<()>> {
        let mut loading = self.loading.lock();
        loading.retain(|_, turn| turn.strong_count() > 0);
        let turn = loading.get(&table).and_then(Weak::upgrade).unwrap_or_default();
        loading.insert(table, Arc::downgrade(&turn));
        turn
    }

    async fn load(&self, store: &StoreRef, info: &TableInfo) -> Result<CachedTableStats> {
        let (now, table, version) = (Instant::now(), info.id, info.update_ts);
        let forgotten = self.forgotten.load(Ordering::SeqCst);
        let read = self.tables.lock().get(&table).and_then(|entry| {
            (entry.version == version && now - entry.read < AGE)
                .then(|| (entry.known.statistics.clone(), entry.read))
        });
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
            counted: Instant::now(),
            took: counting.elapsed(),
            read,
        };
        let mut tables = self.tables.lock();
        if tables.len() >= MAX_TABLES {
            tables.clear();
        }
        // Otherwise the statistics may have changed while they were loaded.
        if forgotten == self.forgotten.load(Ordering::SeqCst) {
            tables.insert(table, entry);
        }
        Ok(known)
    }

    /// Invalidates a table's entry and cached plans after its statistics have changed.
    pub fn forget(&self, table: TableId) {
        self.forgotten.fetch_add(1, Ordering::SeqCst);
        let entry = self.tables.lock().remove(&table);
        if let Some(expiry) = entry.and_then(|entry| entry.known.expiry) {
            expiry.force();
        }
    }
}
