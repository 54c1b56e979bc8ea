//! Finds existing rows that have no parent, to validate a new foreign key.

use std::collections::BTreeSet;

use bytes::Bytes;
use ilmenite_catalog::{ForeignKeyBackReference, KeyPath, SchemaState, TableInfo};
use ilmenite_codec::key::decode_record_handle;
use ilmenite_codec::{HandleRef, IndexEncoder, RowDecoder};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, StoreRef, Timestamp};

use super::child_search::{path_codec, record_keys};
use super::foreign_key::{ForeignKeyLink, ForeignKeySide, foreign_key_layout};
use crate::duplicate::values_text;
use crate::encoding::{IndexCodec, handle_layout, row_column};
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

    /// Returns the first row that equals no row of `parent` in the child's own collations. They differ from the
    /// parent's, in which `all` compares, only while the two tables are converted one after the other.
    pub async fn first_in_own_collation(
        &mut self,
        (parent, foreign_key): (&TableInfo, i64),
        store: &StoreRef,
        ts: Timestamp,
        rows: &[(HandleRef<'_>, Bytes)],
    ) -> Result<Option<Orphan>> {
        let key = self
            .table
            .foreign_keys
            .by_id(foreign_key)
            .filter(|key| !key.parent_types.is_empty());
        let mut back_references = parent.foreign_keys.referred_by.iter();
        let back = back_references.find(|r| (r.child.table, r.foreign_key) == (self.table.id, foreign_key));
        let link = self
            .links
            .iter_mut()
            .find(|(link, _)| link.foreign_key == foreign_key);
        let (Some(key), Some(back), Some((link, lookup))) = (key, back, link) else {
            return Ok(None);
        };
        let columns = Vec::from_iter(
            key.columns_in(&self.table)
                .into_iter()
                .flatten()
                .map(|column| column.id),
        );
        let mut own = IndexEncoder::new(&foreign_key_layout(&self.table, &columns, &[], parent.id)?)?;
        let mut parents = ParentKeys::new(parent, link.other.path, back)?;
        let (mut matched, mut wanted, mut prefix) = (BTreeSet::new(), Vec::new(), Vec::new());
        for (row, (handle, stored)) in rows.iter().enumerate() {
            wanted.clear();
            if !own.encode_row_key(stored, *handle, &mut wanted)? || matched.contains(&wanted) {
                continue;
            }
            prefix.clear();
            lookup.encode_row_key(stored, *handle, &mut prefix)?;
            link.to_lookup_key(&mut prefix);
            if !parents.contains(store, ts, &prefix, &wanted).await? {
                let values = self.values(foreign_key, *handle, stored)?;
                return Ok(Some(Orphan {
                    row,
                    foreign_key,
                    values,
                }));
            }
            matched.insert(wanted.clone());
        }
        Ok(None)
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

/// The referenced keys of a parent's rows, encoded in a child's collations.
struct ParentKeys {
    /// The codec of the index that finds the rows, or `None` if they are found by their record keys.
    index: Option<IndexCodec>,
    encoder: IndexEncoder,
}

impl ParentKeys {
    fn new(parent: &TableInfo, path: KeyPath, link: &ForeignKeyBackReference) -> Result<Self> {
        let layout = foreign_key_layout(parent, &link.columns, &link.child_types, parent.id)?;
        Ok(ParentKeys {
            index: path_codec(parent, path)?,
            encoder: IndexEncoder::new(&layout)?,
        })
    }

    /// Returns whether one of the rows that the lookup key `prefix` finds has the key `wanted`.
    async fn contains(
        &mut self,
        store: &StoreRef,
        ts: Timestamp,
        prefix: &[u8],
        wanted: &[u8],
    ) -> Result<bool> {
        let mut scan = store.scan(KeyRange::prefix(prefix), ts, ScanOptions::default())?;
        let (mut batch, mut key) = (KvBatch::new(), Vec::new());
        while scan.next_batch(&mut batch).await? {
            for record in record_keys(self.index.as_ref(), &batch)? {
                let Some(stored) = store.get(&record, ts).await? else {
                    continue;
                };
                key.clear();
                self.encoder
                    .encode_row_key(&stored, decode_record_handle(&record)?, &mut key)?;
                if key == wanted {
                    return Ok(true);
                }
            }
        }
        Ok(false)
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
