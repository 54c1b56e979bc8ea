//! Each node counts the rows that its commits write, and adds them every few seconds to what the store has of the table. A node that
//! dies takes no more with it than it had not told yet.

use ahash::AHashMap;
use ilmenite_catalog::TableId;
use ilmenite_codec::key::{TableKey, decode_table_key};
use ilmenite_error::Result;
use ilmenite_stats::written::update;
use ilmenite_store::{CommitOptions, StoreRef, Transaction};
use parking_lot::Mutex;

use crate::written_keys::WrittenKeys;

/// What this node has counted and not told yet.
#[derive(Default)]
pub(crate) struct WrittenRows {
    tables: Mutex<AHashMap<TableId, u64>>,
    /// Who has told them can count on it, also where another had taken them a moment before.
    telling: tokio::sync::Mutex<()>,
    pub keys: WrittenKeys,
}

impl WrittenRows {
    /// What a transaction is about to write, by table. Its keys are noted now: a commit that is refused makes a range hot, too.
    pub(crate) fn before_commit(&self, txn: &Transaction) -> Vec<(TableId, u64)> {
        let mut tables: Vec<(TableId, u64)> = Vec::new();
        let of_rows = txn.buffered_writes().filter_map(|(key, _)| {
            let Ok(TableKey::Record { table_id, .. }) = decode_table_key(key) else {
                return None;
            };
            // In the order of the keys: those of a table come one after the other.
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

    /// A transaction with these has committed.
    pub(crate) fn add(&self, tables: &[(TableId, u64)]) {
        if tables.is_empty() {
            return;
        }
        let mut known = self.tables.lock();
        for (table, rows) in tables {
            *known.entry(*table).or_default() += rows;
        }
    }

    /// Adds them to those of all nodes. `table_of`: the table of a partition; of tables that others do not know nothing is kept.
    pub(crate) async fn tell(
        &self,
        store: &StoreRef,
        options: CommitOptions,
        table_of: impl Fn(TableId) -> Option<TableId>,
    ) -> Result<()> {
        let _one_at_a_time = self.telling.lock().await;
        let mut tables: AHashMap<TableId, u64> = AHashMap::new();
        for (id, rows) in self.tables.lock().drain() {
            if let Some(table) = table_of(id) {
                *tables.entry(table).or_default() += rows;
            }
        }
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
