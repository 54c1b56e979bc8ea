//! Counts the transactions that have moved rows of a table to other keys.
//!
//! A backfill and its undo know a row only by its key. They compare two counts to learn whether a missing row may
//! have been moved instead of deleted. Each such transaction writes a marker of its own, so writers do not conflict.
//! A marker's key is `i/moved/<table's first id><start timestamp>`, and its value is a count. The DDL owner adds the
//! markers of a table to the one with the timestamp zero.

use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_catalog::{Catalog, TableId, TableInfo};
use ilmenite_store::{Check, KeyRange, ScanOptions, StoreRef, Timestamp, Transaction, TxnMode, rows};

use crate::error::Result;

const PREFIX: &[u8] = b"i/moved/";
const ONE: &[u8] = &1_u64.to_be_bytes();
/// The number of markers that one transaction adds up.
const FOLDED_MARKERS: usize = 4096;

fn table_prefix(table: TableId) -> Vec<u8> {
    [PREFIX, &table.to_be_bytes()].concat()
}

fn marker_key(table: TableId, ts: Timestamp) -> Bytes {
    [&table_prefix(table)[..], &ts.0.to_be_bytes()].concat().into()
}

fn count_in(marker: &[u8]) -> u64 {
    marker.try_into().map_or(1, u64::from_be_bytes)
}

/// Returns whether `txn` has moved a row of `table`.
pub fn moves_rows(txn: &Transaction, table: &TableInfo) -> Result<bool> {
    let key = marker_key(table.first_id(), txn.start_ts());
    Ok(!txn.own_values(&[key])?.is_empty())
}

pub(crate) fn note_moved_row(txn: &mut Transaction, table: &TableInfo) -> Result<()> {
    let key = marker_key(table.first_id(), txn.start_ts());
    if !table.ends_with_transaction && txn.buffered(&key).is_none() {
        txn.put(key, ONE, Check::None)?;
    }
    Ok(())
}

/// Returns the number of committed transactions that have moved rows of `table`.
pub async fn count_row_moves(store: &StoreRef, table: &TableInfo) -> Result<u64> {
    let (range, ts) = (
        KeyRange::prefix(&table_prefix(table.first_id())),
        store.timestamp().await?,
    );
    let markers = rows::pairs_at(store, range, ts, ScanOptions::default()).await?;
    Ok(markers.iter().map(|(_, marker)| count_in(marker)).sum())
}

/// Replaces the markers of each table with their sum, and deletes those of the tables that no longer exist.
pub async fn fold_row_moves(catalog: &Catalog) -> ilmenite_catalog::Result<()> {
    let (store, mut rest) = (catalog.store(), KeyRange::prefix(PREFIX));
    let options = ScanOptions {
        limit: FOLDED_MARKERS,
        ..ScanOptions::default()
    };
    loop {
        let mut txn = Transaction::begin(store, TxnMode::Optimistic).await?;
        let markers = rows::pairs_at(store, rest.clone(), txn.start_ts(), options).await?;
        let (view, mut sums) = (catalog.view(), BTreeMap::new());
        for (key, marker) in &markers {
            let id = key[PREFIX.len()..].first_chunk().copied();
            let id = id.map_or(0, TableId::from_be_bytes);
            let exists = view.table_by_lineage(id).is_some();
            if exists && *key == marker_key(id, Timestamp::ZERO) {
                continue;
            } else if exists {
                *sums.entry(id).or_insert(0) += count_in(marker);
            }
            txn.delete(key.clone(), Check::Unchanged)?;
        }
        for (id, added) in sums {
            let key = marker_key(id, Timestamp::ZERO);
            let sum = added + txn.get(&key).await?.map_or(0, |marker| count_in(&marker));
            txn.put(key, sum.to_be_bytes().to_vec(), Check::Unchanged)?;
        }
        if !txn.is_read_only() {
            txn.commit(catalog.commit_options()?).await?;
        }
        match markers.get(FOLDED_MARKERS - 1) {
            Some((last, _)) => rest.start = [&last[..], &[0]].concat().into(),
            None => return Ok(()),
        }
    }
}
