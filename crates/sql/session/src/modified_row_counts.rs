//! Counts modified rows per table, for auto-analyze. Each node counts the rows that its commits write, and
//! adds the counts to the totals in the store every few seconds. A crash loses only the counts that were not
//! yet flushed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use ahash::AHashMap;
use ilmenite_catalog::{SchemaView, TableId, TableInfo};
use ilmenite_codec::key::{TableKey, decode_table_key};
use ilmenite_error::Result;
use ilmenite_stats::write_counters::update;
use ilmenite_store::{CommitOptions, StoreRef, Transaction};
use parking_lot::Mutex;

use crate::write_key_sampler::WrittenKeySampler;

/// This node's modified row counts that have not yet been flushed to the store.
#[derive(Default)]
pub struct ModifiedRowCounts {
    tables: Mutex<AHashMap<TableId, Counts>>,
    /// Serializes flushes, so that a completed flush guarantees that all earlier counts are stored, even
    /// those that a concurrent flush had taken.
    telling: tokio::sync::Mutex<()>,
    pub keys: WrittenKeySampler,
}

/// The counts of one table or partition.
#[derive(Default)]
struct Counts {
    unflushed: u64,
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

    pub(crate) fn unflushed(&self, table: &TableInfo) -> u64 {
        let tables = self.tables.lock();
        table
            .physical_ids()
            .filter_map(|id| tables.get(&id))
            .map(|counts| counts.unflushed)
            .sum()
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
            // Writes are in key order, so the rows of one table are adjacent.
            match tables.last_mut() {
                Some((last, rows)) if *last == table_id => *rows += 1,
                _ => tables.push((table_id, 1)),
            }
            Some(&key[..])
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
        &self,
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
        let _one_at_a_time = self.telling.lock().await;
        let mut tables: AHashMap<TableId, u64> = AHashMap::new();
        self.tables.lock().retain(|id, counts| {
            let rows = std::mem::take(&mut counts.unflushed);
            if rows > 0
                && let Some(table) = table_of(*id)
            {
                *tables.entry(table).or_default() += rows;
            }
            counts.watched.strong_count() > 0
        });
        let counted: Vec<(TableId, u64)> = tables.into_iter().collect();
        for (at, (table, rows)) in counted.iter().enumerate() {
            let rows = *rows;
            let told = update(store, *table, options, move |written| written.rows += rows).await;
            if let Err(error) = told {
                self.add(&counted[at..]);
                return Err(error.into());
            }
        }
        Ok(())
    }
}
