//! Records the transactions that have moved rows of a table to other keys.
//!
//! A backfill and its undo know a row only by its key, so they must learn when a key stops standing for that row. Each
//! such transaction writes a marker of its own, so writers do not conflict. A marker's key is
//! `i/moved/<table's first id><start timestamp>`. Its value lists the keys that the rows have left or taken, each after its
//! length, or is a count of transactions in eight bytes. The DDL owner adds older markers to the one with the timestamp
//! zero.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ilmenite_catalog::{Catalog, TableId, TableInfo};
use ilmenite_codec::key::decode_table_id;
use ilmenite_store::{
    Check, KeyRange, ScanOptions, StoreRef, Timestamp, Transaction, TxnMode, key_successor, rows,
};

use crate::error::Result;

const PREFIX: &[u8] = b"i/moved/";
const ONE: &[u8] = &1_u64.to_be_bytes();
/// The number of markers that one transaction adds up.
const FOLDED_MARKERS: usize = 4096;
/// The size above which a marker lists no keys.
const MAX_MARKER_BYTES: usize = 4096;
/// The number of markers of each table that keep their keys for an undo, and the time for which they do.
const RECENT_MARKERS: usize = 256;
const RECENT_MS: u64 = 24 * 3_600_000;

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

/// Records that `txn` moves a row from or to the record key `moved`.
pub(crate) fn note_moved_row(txn: &mut Transaction, table: &TableInfo, moved: &[u8]) -> Result<()> {
    let key = marker_key(table.first_id(), txn.start_ts());
    let listed = txn.buffered(&key).flatten().unwrap_or_default();
    if table.ends_with_transaction || listed == ONE {
        return Ok(());
    }
    let marker = match listed.len() + moved.len() < MAX_MARKER_BYTES {
        true => [&listed[..], &(moved.len() as u16).to_be_bytes(), moved].concat(),
        false => ONE.to_vec(),
    };
    Ok(txn.put(key, marker, Check::None)?)
}

/// Records that `txn` returns the rows that the transaction `started` has moved, so that this no longer counts.
pub async fn cancel_row_moves(txn: &mut Transaction, table: &TableInfo, started: Timestamp) -> Result<()> {
    let key = marker_key(table.first_id(), started);
    match txn.get(&key).await? {
        Some(_) => txn.delete(key, Check::Unchanged)?,
        // The marker has been added to the sum.
        None => txn.put(key, (-1_i64).to_be_bytes().to_vec(), Check::None)?,
    }
    Ok(())
}

/// The committed markers of one table.
pub struct RowMoves {
    partitions: Vec<TableId>,
    markers: Vec<(Bytes, Bytes)>,
}

impl RowMoves {
    pub async fn read(store: &StoreRef, table: &TableInfo) -> Result<RowMoves> {
        let range = KeyRange::prefix(&table_prefix(table.first_id()));
        Ok(RowMoves {
            partitions: table.physical_ids().collect(),
            markers: rows::pairs_at(store, range, store.timestamp().await?, ScanOptions::default()).await?,
        })
    }

    /// Returns the number of transactions that have moved rows.
    pub fn count(&self) -> u64 {
        self.markers
            .iter()
            .fold(0, |sum, (_, marker)| sum.wrapping_add(count_in(marker)))
    }

    /// Returns the keys that rows have left or taken since the time `ts`, at which the count was `count`, if all are known.
    pub fn keys_moved_since(&self, count: u64, ts: Timestamp) -> Option<BTreeSet<Bytes>> {
        let (mut keys, mut missing) = (BTreeSet::new(), self.count().wrapping_sub(count));
        let is_later = |(key, marker): &&(Bytes, Bytes)| started(key) > ts && count_in(marker) == 1;
        for (_, marker) in self.markers.iter().filter(is_later) {
            let mut rest = (marker != ONE).then_some(&marker[..])?;
            while let Some((length, tail)) = rest.split_first_chunk() {
                let key;
                (key, rest) = tail.split_at_checked(u16::from_be_bytes(*length).into())?;
                // A copy of the table has other keys.
                decode_table_id(key).filter(|id| self.partitions.contains(id))?;
                keys.insert(marker.slice_ref(key));
            }
            missing = missing.wrapping_sub(1);
        }
        (missing == 0).then_some(keys)
    }
}

fn started(marker_key: &[u8]) -> Timestamp {
    Timestamp(marker_key.last_chunk().copied().map_or(0, u64::from_be_bytes))
}

/// Replaces the markers of each table with their sum, and deletes those of the tables that no longer exist.
/// `may_undo` is whether a job could need the recent ones.
pub async fn fold_row_moves(catalog: &Catalog, may_undo: bool) -> ilmenite_catalog::Result<()> {
    let (store, mut rest) = (catalog.store(), KeyRange::prefix(PREFIX));
    let options = ScanOptions {
        limit: FOLDED_MARKERS,
        ..ScanOptions::default()
    };
    loop {
        let mut txn = Transaction::begin(store, TxnMode::Optimistic).await?;
        let markers = rows::pairs_at(store, rest.clone(), txn.start_ts(), options).await?;
        let (view, mut sums) = (catalog.view(), BTreeMap::new());
        for (at, (key, marker)) in markers.iter().enumerate() {
            let id = key[PREFIX.len()..].first_chunk().copied();
            let id = id.map_or(0, TableId::from_be_bytes);
            let exists = view.table_by_lineage(id).is_some();
            let is_displaced = markers
                .get(at + RECENT_MARKERS)
                .is_some_and(|(later, _)| later.starts_with(&table_prefix(id)));
            let is_recent = !is_displaced && started(key).millis() + RECENT_MS > txn.start_ts().millis();
            if exists && (started(key) == Timestamp::ZERO || (may_undo && is_recent)) {
                continue;
            } else if exists {
                let sum: &mut u64 = sums.entry(id).or_default();
                *sum = sum.wrapping_add(count_in(marker));
            }
            txn.delete(key.clone(), Check::Unchanged)?;
        }
        for (id, added) in sums {
            let key = marker_key(id, Timestamp::ZERO);
            let sum = added.wrapping_add(txn.get(&key).await?.map_or(0, |marker| count_in(&marker)));
            txn.put(key, sum.to_be_bytes().to_vec(), Check::Unchanged)?;
        }
        if !txn.is_read_only() {
            txn.commit(catalog.commit_options()?).await?;
        }
        match markers.get(FOLDED_MARKERS - 1) {
            Some((last, _)) => rest.start = key_successor(last),
            None => return Ok(()),
        }
    }
}
