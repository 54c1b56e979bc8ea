//! Counts the rows written to each table, to detect when its statistics are stale. The counters are stored
//! under the key `i/rows/<table id>`, with the id in big-endian order.

use bytes::Bytes;
use ilmenite_base::json_codec;
use ilmenite_catalog::TableId;
use ilmenite_store::rows::{self, decode, encode};
use ilmenite_store::{Check, CommitOptions, KeyRange, Result, ScanOptions, StoreRef, Transaction, run_txn};
use serde::{Deserialize, Serialize};

use crate::storage;

const PREFIX: &[u8] = b"i/rows/";

/// One table's write counters, summed over all nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCounters {
    /// The total number of rows written since counting began. A row that is written twice counts twice.
    pub rows: u64,
    #[serde(default)]
    pub analyzed: Option<AnalyzeCheckpoint>,
    /// The value of `rows` when statistics collection last failed.
    #[serde(default)]
    pub failed_at: u64,
    /// Whether LOCK STATS has frozen the table's statistics.
    #[serde(default)]
    pub locked: bool,
}

json_codec!(WriteCounters);

/// A table's counters at the time when it was last analyzed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnalyzeCheckpoint {
    /// The total number of rows written up to that time.
    pub written: u64,
    /// The table's row count at that time.
    pub rows: u64,
}

impl WriteCounters {
    pub fn since_analyzed(&self) -> u64 {
        self.rows
            .saturating_sub(self.analyzed.map_or(0, |analyzed| analyzed.written))
    }

    /// Returns the fraction of the table written since the last analysis or failed attempt. Counting failures
    /// prevents an unreadable table from being retried continuously.
    pub fn part_since_tried(&self) -> f64 {
        let since = self
            .since_analyzed()
            .min(self.rows.saturating_sub(self.failed_at));
        match self.analyzed {
            None if self.failed_at == 0 => f64::INFINITY,
            None => since as f64 / self.failed_at as f64,
            Some(AnalyzeCheckpoint { rows, .. }) => since as f64 / rows.max(1) as f64,
        }
    }

    /// Returns the number of rows written since the last analysis as a fraction of the table's size at that
    /// time. The result can exceed 1.
    pub fn part_since_analyzed(&self) -> f64 {
        match self.analyzed {
            Some(AnalyzeCheckpoint { rows, .. }) => self.since_analyzed() as f64 / rows.max(1) as f64,
            None => f64::INFINITY,
        }
    }
}

fn key(table: TableId) -> Bytes {
    [PREFIX, &table.to_be_bytes()].concat().into()
}

/// Initializes the counters of a table that `txn` creates with `rows` rows.
///
/// Statistics that are already stored for the new table are assumed to describe those rows. If the table
/// replaces the table `instead_of` and that table's statistics are locked, the new table inherits them.
pub async fn begin_with(
    txn: &mut Transaction,
    table: TableId,
    rows: u64,
    instead_of: Option<TableId>,
) -> Result<()> {
    let mut written = WriteCounters::default();
    if let Some(old) = instead_of {
        let raw = txn.get(&key(old)).await?;
        let before = raw.and_then(|raw| decode::<WriteCounters>(&key(old), &raw).ok());
        if let Some(locked) = before.filter(|before| before.locked) {
            storage::hand_on(txn, old, table).await?;
            written = locked;
        }
    }
    written.rows += rows;
    if !written.locked {
        let gathered = storage::read_in(txn, table).await?;
        written.analyzed = gathered.map(|gathered| AnalyzeCheckpoint {
            written: rows,
            rows: gathered.rows,
        });
    }
    txn.put(key(table), encode(&written)?, Check::None)
}

/// Records in `txn` that `rows` rows are written to the table.
pub async fn add(txn: &mut Transaction, table: TableId, rows: u64) -> Result<()> {
    change_in(txn, table, |written| written.rows += rows).await
}

async fn change_in(txn: &mut Transaction, table: TableId, change: impl Fn(&mut WriteCounters)) -> Result<()> {
    let mut written = match txn.get(&key(table)).await? {
        // A corrupt counter restarts from zero.
        Some(raw) => decode(&key(table), &raw).unwrap_or_default(),
        None => WriteCounters::default(),
    };
    change(&mut written);
    txn.put(key(table), encode(&written)?, Check::Unchanged)
}

/// Applies `change` to a table's stored counters in a separate transaction.
pub async fn update(
    store: &StoreRef,
    table: TableId,
    options: CommitOptions,
    change: impl Fn(&mut WriteCounters) + Clone + Send + Sync + 'static,
) -> Result<()> {
    run_txn(store, options, |txn| {
        Box::pin(change_in(txn, table, change.clone()))
    })
    .await
}

pub async fn of_table(store: &StoreRef, table: TableId) -> Result<WriteCounters> {
    let ts = store.timestamp().await?;
    let raw = store.get(&key(table), ts).await?;
    Ok(raw
        .and_then(|raw| decode(&key(table), &raw).ok())
        .unwrap_or_default())
}

/// Returns the counters of all tables that have been written to.
pub async fn of_all(store: &StoreRef) -> Result<Vec<(TableId, WriteCounters)>> {
    let ts = store.timestamp().await?;
    let found = rows::pairs_at(store, KeyRange::prefix(PREFIX), ts, ScanOptions::default()).await?;
    let table = |key: &[u8]| Some(TableId::from_be_bytes(key.get(PREFIX.len()..)?.try_into().ok()?));
    let found = found
        .into_iter()
        .filter_map(|(key, raw)| Some((table(&key)?, decode(&key, &raw).ok()?)));
    Ok(found.collect())
}

/// Deletes the counters of a dropped table.
pub async fn forget(store: &StoreRef, table: TableId, options: CommitOptions) -> Result<()> {
    let mut change = rows::ConditionalWrite::default();
    change.delete(key(table));
    let _written = change.commit(store, options).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_analysis_is_retried_only_after_more_writes() {
        let mut written = WriteCounters {
            rows: 5_000,
            ..WriteCounters::default()
        };
        assert_eq!(written.part_since_tried(), f64::INFINITY);
        written.failed_at = 5_000;
        assert_eq!(written.part_since_tried(), 0.0);
        written.rows = 9_000;
        assert_eq!(written.part_since_tried(), 0.8);
        // A failed attempt to collect statistics does not reset the staleness that is shown to users.
        assert_eq!(written.part_since_analyzed(), f64::INFINITY);
    }
}
