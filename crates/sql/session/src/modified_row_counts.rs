//! Counts modified rows per table, for auto-analyze. Each node counts the rows that its commits write, and
//! adds the counts to the totals in the store every few seconds. A crash loses only the counts that were not
//! yet flushed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use ahash::AHashMap;
use ilmenite_catalog::{SchemaView, TableId, TableInfo};
use ilmenite_codec::key::{TableKey, decode_table_key};
use ilmenite_error::Result;
use ilmenite_stats::write_counters::{self, WriteCounters};
use ilmenite_store::{CommitOptions, StoreRef, Transaction};
use parking_lot::Mutex;

use crate::write_key_sampler::WrittenKeySampler;

/// This node's modified row counts that have not yet been flushed to the store.
#[derive(Default)]
pub struct ModifiedRowCounts {
    tables: Mutex<AHashMap<TableId, Counts>>,
    /// Serializes flushes, so that a completed flush guarantees that all earlier counts are stored, even
    /// those that a concurrent flush had taken.
    flush_lock: tokio::sync::Mutex<()>,
    pub keys: WrittenKeySampler,
}

/// The counts of one table or partition.
#[derive(Default)]
struct Counts {
    unflushed: u64,
    /// The rows of the whole table that a flush has taken, but that `flushed_total` does not include yet.
    flushing: u64,
    /// The total that the latest flush has stored, or is about to store.
    flushed_total: u64,
    /// The counter from `ModifiedRowCounts::watch`, which all partitions of a table share.
    watched: Weak<AtomicU64>,
}

impl ModifiedRowCounts {
    /// Returns a counter that grows by the rows that this node commits to the table, as long as it is held.
    pub(crate) fn watch(&self, table: &TableInfo) -> Arc<AtomicU64> {
        let mut tables = self.tables.lock();
        let counter = tables
            .entry(table.id)
            .or_default()
            .watched
            .upgrade()
            .unwrap_or_default();
        for id in table.physical_ids().chain([table.id]) {
            tables.entry(id).or_default().watched = Arc::downgrade(&counter);
        }
        counter
    }

    /// Returns the stored counters of a watched table, with this node's rows added. Each row is counted once,
    /// even during a flush.
    pub(crate) async fn counters(
        &self,
        store: &StoreRef,
        table: &TableInfo,
    ) -> ilmenite_store::Result<WriteCounters> {
        // The store is read first, so it cannot include rows that are still `unflushed` or `flushing` below.
        let mut counters = write_counters::of_table(store, table.id).await?;
        let tables = self.tables.lock();
        if let Some(counts) = tables.get(&table.id) {
            counters.rows = counters.rows.max(counts.flushed_total) + counts.flushing;
        }
        let physical = table.physical_ids().filter_map(|id| tables.get(&id));
        counters.rows += physical.map(|counts| counts.unflushed).sum::<u64>();
        Ok(counters)
    }

    /// Returns the number of rows that a transaction is about to write to each table, and samples the row
    /// keys for hot range detection. Sampling happens before the commit, because a failed commit also puts
    /// load on a key range.
    pub fn before_commit(&self, txn: &Transaction) -> Vec<(TableId, u64)> {
        let mut tables: Vec<(TableId, u64)> = Vec::new();
        let of_rows = txn.buffered_writes().filter_map(|(key, _)| {
            let Ok(TableKey::Record { table_id, .. }) = decode_table_key(key) else {
                return None;
            };
            // The rows of one table are mostly adjacent.
            match tables.last_mut() {
                Some((last, rows)) if *last == table_id => *rows += 1,
                _ => tables.push((table_id, 1)),
            }
            Some(key)
        });
        self.keys.note(txn.start_ts().millis(), of_rows);
        for (key, rows) in txn.writes_in_pieces() {
            if let Ok(TableKey::Record { table_id, .. }) = decode_table_key(key) {
                tables.push((table_id, rows));
            }
        }
        tables
    }

    /// Adds the row counts of a committed transaction.
    pub fn add(&self, tables: &[(TableId, u64)]) {
        if tables.is_empty() {
            return;
        }
        let mut known = self.tables.lock();
        for (table, rows) in tables {
            let counts = known.entry(*table).or_default();
            counts.unflushed += rows;
            if let Some(counter) = counts.watched.upgrade() {
                counter.fetch_add(*rows, Ordering::Relaxed);
            }
        }
    }

    /// Flushes the counts to the cluster-wide totals in the store. Discards the counts of tables that other
    /// nodes do not know.
    pub(crate) async fn flush(
        self: &Arc<Self>,
        store: &StoreRef,
        options: CommitOptions,
        view: &SchemaView,
    ) -> Result<()> {
        let partitioned = view.all_tables().filter(|table| table.partition.is_some());
        let partitions = partitioned.flat_map(|table| table.physical_ids().map(|id| (id, table.id)));
        let partitions: AHashMap<TableId, TableId> = partitions.collect();
        let table_of = |id: TableId| match view.table_by_id(id) {
            Some(_) => Some(id),
            None => partitions.get(&id).copied(),
        };
        let _one_at_a_time = self.flush_lock.lock().await;
        for (table, rows) in self.begin_flush(table_of) {
            let counts = self.clone();
            let add_rows = move |stored: &mut WriteCounters| {
                stored.rows += rows;
                counts.set_flush_state(table, 0, stored.rows);
            };
            if let Err(error) = write_counters::update(store, table, options, add_rows).await {
                self.set_flush_state(table, rows, 0);
                return Err(error.into());
            }
        }
        Ok(())
    }

    /// Returns the rows to be flushed for each table, including those that a failed flush has left.
    fn begin_flush(&self, table_of: impl Fn(TableId) -> Option<TableId>) -> AHashMap<TableId, u64> {
        let mut taken: AHashMap<TableId, u64> = AHashMap::new();
        let mut tables = self.tables.lock();
        tables.retain(|id, counts| {
            let rows = std::mem::take(&mut counts.unflushed) + std::mem::take(&mut counts.flushing);
            if rows > 0
                && let Some(table) = table_of(*id)
            {
                *taken.entry(table).or_default() += rows;
            }
            counts.watched.strong_count() > 0
        });
        for (table, rows) in &taken {
            tables.entry(*table).or_default().flushing = *rows;
        }
        taken
    }

    fn set_flush_state(&self, table: TableId, flushing: u64, flushed_total: u64) {
        let mut tables = self.tables.lock();
        let counts = tables.entry(table).or_default();
        (counts.flushing, counts.flushed_total) = (flushing, flushed_total);
    }
}
