//! Finds existing rows that have no parent, to validate a new foreign key.

use std::collections::BTreeSet;

use bytes::Bytes;
use ilmenite_catalog::{SchemaState, TableInfo};
use ilmenite_codec::{HandleRef, IndexEncoder, RowDecoder};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, StoreRef, Timestamp};

use super::foreign_key::{ForeignKeyLink, ForeignKeySide};
use crate::duplicate::values_text;
use crate::encoding::{handle_layout, row_column};
use crate::error::Result;

/// A child row whose parent row does not exist.
#[derive(Debug)]
pub struct Orphan {
    /// The row's position in the batch that was checked.
    pub row: usize,
    pub foreign_key: i64,
    /// The row's foreign key values, formatted as `v1-v2`.
    pub values: String,
}

/// A validator that checks existing rows against foreign keys, normally those that are enforced for writes
/// but not yet public.
pub struct OrphanRowFinder {
    table: TableInfo,
    links: Vec<(ForeignKeyLink, IndexEncoder)>,
}

impl OrphanRowFinder {
    /// Returns a validator for the table's non-public foreign keys or, if `all` is set, for all of them.
    /// Returns `None` if there are none.
    pub fn for_table(table: &TableInfo, all: bool) -> Result<Option<Self>> {
        let is_new = |link: &ForeignKeyLink| {
            let key = table.foreign_keys.by_id(link.foreign_key);
            link.side == ForeignKeySide::Child
                && key.is_some_and(|key| all || key.state != SchemaState::Public)
        };
        let mut links = Vec::new();
        for link in ForeignKeyLink::all(table)?.into_iter().filter(is_new) {
            let encoder = link.encoder()?;
            links.push((link, encoder));
        }
        Ok((!links.is_empty()).then(|| OrphanRowFinder {
            table: table.clone(),
            links,
        }))
    }

    /// Returns the first row whose parent does not exist at `ts`. Rows with a NULL in the foreign key are
    /// skipped.
    pub async fn first(
        &mut self,
        store: &StoreRef,
        ts: Timestamp,
        rows: &[(HandleRef<'_>, Bytes)],
    ) -> Result<Option<Orphan>> {
        Ok(self
            .all(store, ts, rows)
            .await?
            .into_iter()
            .min_by_key(|orphan| orphan.row))
    }

    /// Works like `first`, and returns all such rows for each foreign key.
    pub async fn all(
        &mut self,
        store: &StoreRef,
        ts: Timestamp,
        rows: &[(HandleRef<'_>, Bytes)],
    ) -> Result<Vec<Orphan>> {
        let mut found = Vec::new();
        for (link, encoder) in &mut self.links {
            let mut references: Vec<(usize, Bytes)> = Vec::with_capacity(rows.len());
            for (at, (handle, stored)) in rows.iter().enumerate() {
                let mut key = Vec::new();
                if encoder.encode_row_key(stored, *handle, &mut key)? {
                    link.to_lookup_key(&mut key);
                    references.push((at, key.into()));
                }
            }
            let keys: BTreeSet<Bytes> = references.iter().map(|(_, key)| key.clone()).collect();
            let missing = missing(store, ts, keys.into_iter().collect(), link.is_exact()).await?;
            let orphans = references.iter().filter(|(_, key)| missing.contains(key));
            found.extend(orphans.map(|(at, _)| (*at, link.foreign_key)));
        }
        let describe = |(row, foreign_key): (usize, i64)| {
            let (handle, stored) = &rows[row];
            Ok(Orphan {
                row,
                foreign_key,
                values: self.values(foreign_key, *handle, stored)?,
            })
        };
        found.into_iter().map(describe).collect()
    }

    fn values(&self, foreign_key: i64, handle: HandleRef<'_>, stored: &Bytes) -> Result<String> {
        let key = self.table.foreign_keys.by_id(foreign_key);
        let columns = key
            .and_then(|key| key.columns_in(&self.table))
            .unwrap_or_default();
        let readers = columns
            .iter()
            .map(|column| row_column(column))
            .collect::<Result<Vec<_>>>()?;
        let mut values = Vec::new();
        RowDecoder::new(&readers, &handle_layout(&self.table)?)?.decode(stored, handle, None, &mut values)?;
        Ok(values_text(
            columns.iter().map(|column| &column.field_type).zip(&values),
        ))
    }
}

async fn missing(store: &StoreRef, ts: Timestamp, keys: Vec<Bytes>, exact: bool) -> Result<BTreeSet<Bytes>> {
    if exact {
        let values = store.batch_get(&keys, ts).await?;
        let absent = keys.into_iter().zip(values).filter(|(_, value)| value.is_none());
        return Ok(absent.map(|(key, _)| key).collect());
    }
    let options = ScanOptions {
        key_only: true,
        limit: 1,
        ..ScanOptions::default()
    };
    let mut missing = BTreeSet::new();
    let mut batch = KvBatch::new();
    for key in keys {
        let mut scan = store.scan(KeyRange::prefix(&key), ts, options)?;
        if !scan.next_batch(&mut batch).await? || batch.is_empty() {
            missing.insert(key);
        }
    }
    Ok(missing)
}
