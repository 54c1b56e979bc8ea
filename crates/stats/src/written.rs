//! How many rows were written since statistics were gathered: by that it is told when they are out of date. Of each table under
//! `i/rows/<table id>` (big-endian).

use bytes::Bytes;
use ilmenite_catalog::TableId;
use ilmenite_store::rows::{self, decode, encode};
use ilmenite_store::{Check, CommitOptions, KeyRange, Result, ScanOptions, StoreRef, Transaction, run_txn};
use serde::{Deserialize, Serialize};

use crate::stored;

const PREFIX: &[u8] = b"i/rows/";

/// Of one table, by all nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// Since the first that was counted; a row that is written twice counts twice.
    pub rows: u64,
    #[serde(default)]
    pub analyzed: Option<Analyzed>,
    /// What was written when they could not be gathered.
    #[serde(default)]
    pub failed_at: u64,
    /// LOCK STATS: they are to stay as they are.
    #[serde(default)]
    pub locked: bool,
}

/// When its statistics were gathered last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Analyzed {
    /// What was written by then.
    pub written: u64,
    /// What the table had.
    pub rows: u64,
}

impl Written {
    pub fn since_analyzed(&self) -> u64 {
        self.rows
            .saturating_sub(self.analyzed.map_or(0, |analyzed| analyzed.written))
    }

    /// How much of the table was written since they were gathered, or could not be: a table that cannot be read is not read again
    /// and again.
    pub fn part_since_tried(&self) -> f64 {
        let since = self
            .since_analyzed()
            .min(self.rows.saturating_sub(self.failed_at));
        match self.analyzed {
            None if self.failed_at == 0 => f64::INFINITY,
            None => since as f64 / self.failed_at as f64,
            Some(Analyzed { rows, .. }) => since as f64 / rows.max(1) as f64,
        }
    }

    /// How much of the table was written since; 1 and more: as much as there is.
    pub fn part_since_analyzed(&self) -> f64 {
        match self.analyzed {
            Some(Analyzed { rows, .. }) => self.since_analyzed() as f64 / rows.max(1) as f64,
            None => f64::INFINITY,
        }
    }
}

fn key(table: TableId) -> Bytes {
    [PREFIX, &table.to_be_bytes()].concat().into()
}

/// Of a table that appears with `txn`, and has so many rows from the start. Statistics that lie ready for it are of these; but where
/// it comes `instead_of` one whose statistics are locked, it has those.
pub async fn begin_with(
    txn: &mut Transaction,
    table: TableId,
    rows: u64,
    instead_of: Option<TableId>,
) -> Result<()> {
    let mut written = Written::default();
    if let Some(old) = instead_of {
        let raw = txn.get(&key(old)).await?;
        let before = raw.and_then(|raw| decode::<Written>(&key(old), &raw).ok());
        if let Some(locked) = before.filter(|before| before.locked) {
            stored::hand_on(txn, old, table).await?;
            written = locked;
        }
    }
    written.rows += rows;
    if !written.locked {
        let gathered = stored::read_in(txn, table).await?;
        written.analyzed = gathered.map(|gathered| Analyzed {
            written: rows,
            rows: gathered.rows,
        });
    }
    txn.put(key(table), encode(&written)?, Check::None)
}

/// So many rows are written with `txn`.
pub async fn add(txn: &mut Transaction, table: TableId, rows: u64) -> Result<()> {
    change_in(txn, table, |written| written.rows += rows).await
}

async fn change_in(txn: &mut Transaction, table: TableId, change: impl Fn(&mut Written)) -> Result<()> {
    let mut written = match txn.get(&key(table)).await? {
        // What is damaged is counted anew.
        Some(raw) => decode(&key(table), &raw).unwrap_or_default(),
        None => Written::default(),
    };
    change(&mut written);
    txn.put(key(table), encode(&written)?, Check::Unchanged)
}

/// Changes what the store has of a table.
pub async fn update(
    store: &StoreRef,
    table: TableId,
    options: CommitOptions,
    change: impl Fn(&mut Written) + Clone + Send + Sync + 'static,
) -> Result<()> {
    run_txn(store, options, |txn| {
        Box::pin(change_in(txn, table, change.clone()))
    })
    .await
}

pub async fn of_table(store: &StoreRef, table: TableId) -> Result<Written> {
    let ts = store.timestamp().await?;
    let raw = store.get(&key(table), ts).await?;
    Ok(raw
        .and_then(|raw| decode(&key(table), &raw).ok())
        .unwrap_or_default())
}

/// Of all tables that were written to.
pub async fn of_all(store: &StoreRef) -> Result<Vec<(TableId, Written)>> {
    let ts = store.timestamp().await?;
    let found = rows::pairs_at(store, KeyRange::prefix(PREFIX), ts, ScanOptions::default()).await?;
    let table = |key: &[u8]| Some(TableId::from_be_bytes(key.get(PREFIX.len()..)?.try_into().ok()?));
    let found = found
        .into_iter()
        .filter_map(|(key, raw)| Some((table(&key)?, decode(&key, &raw).ok()?)));
    Ok(found.collect())
}

/// The table is no more.
pub async fn forget(store: &StoreRef, table: TableId, options: CommitOptions) -> Result<()> {
    let mut change = rows::Change::default();
    change.delete(key(table));
    let _written = change.commit(store, options).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_that_could_not_be_read_waits_until_more_is_written() {
        let mut written = Written {
            rows: 5_000,
            ..Written::default()
        };
        assert_eq!(written.part_since_tried(), f64::INFINITY);
        written.failed_at = 5_000;
        assert_eq!(written.part_since_tried(), 0.0);
        written.rows = 9_000;
        assert_eq!(written.part_since_tried(), 0.8);
        // What is shown does not count the attempt.
        assert_eq!(written.part_since_analyzed(), f64::INFINITY);
    }
}
