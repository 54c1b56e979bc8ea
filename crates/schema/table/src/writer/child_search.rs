//! Finds the child rows that reference a parent row, for the cascades of DML and of replication.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_catalog::{KeyPath, TableInfo};
use ilmenite_codec::{IndexEncoder, key};
use ilmenite_store::{KeyRange, KvBatch, Scan, ScanOptions, Timestamp, Transaction};
use ilmenite_types::Datum;

use super::TableWriter;
use super::foreign_key::{ForeignKeyLink, ForeignKeySide};
use crate::encoding::IndexCodec;
use crate::error::{Error, Result};
use crate::referential_actions::referencing_columns;

/// The size of a search's batches. Each level of a cascade holds one.
const SCAN_BYTES: usize = 64 << 10;

/// The search for child rows through one foreign key.
pub struct ChildRowSearch<'w> {
    link: &'w ForeignKeyLink,
    encoder: IndexEncoder,
    /// The codec of the index that finds the rows, or `None` if they are found by their record keys.
    index: Option<IndexCodec>,
    /// The offsets of the foreign key's columns in the child table.
    pub columns: Vec<usize>,
}

impl<'w> ChildRowSearch<'w> {
    /// Prepares the search for the foreign key at position `at` of the parent's `referred_by`.
    pub fn new(parent: &'w TableWriter, at: usize, child: &TableInfo) -> Result<Self> {
        let mut links = parent
            .foreign_keys
            .iter()
            .filter(|link| link.side != ForeignKeySide::Child);
        let missing = || {
            Error::Bug(format!(
                "table {} has no child at position {at}",
                parent.table.name
            ))
        };
        let link = links.nth(at).ok_or_else(missing)?;
        Ok(ChildRowSearch {
            link,
            encoder: link.encoder()?,
            index: path_codec(child, link.other.path)?,
            columns: referencing_columns(child, &parent.table.foreign_keys.referred_by[at])?,
        })
    }

    /// Locks the values of parent keys that the transaction has removed without foreign key checks, so that no
    /// child of theirs can be added. The keys must contain no NULL.
    pub async fn lock_removed(
        &self,
        txn: &mut Transaction,
        keys: &[Vec<Datum>],
        wait: Duration,
    ) -> Result<()> {
        let mut locks = Vec::with_capacity(keys.len());
        for values in keys {
            let mut key = Vec::new();
            self.encoder.encode_values(values, None, &mut key)?;
            locks.push(Bytes::from(key));
        }
        locks.sort_unstable();
        locks.dedup();
        txn.lock(locks, Timestamp::MAX, wait).await?;
        Ok(())
    }

    /// Starts to search for the rows that reference `key`, which must contain no NULL. The search reads at `ts`
    /// with the transaction's earlier writes, and ends after one row if `only_first` is set.
    pub fn scan(
        &self,
        txn: &Transaction,
        key: &[Datum],
        ts: Timestamp,
        only_first: bool,
    ) -> Result<ChildRowKeys<'_>> {
        let mut prefix = Vec::new();
        self.encoder.encode_values(key, None, &mut prefix)?;
        self.link.to_lookup_key(&mut prefix);
        let mut options = ScanOptions {
            key_only: self.index.is_none(),
            batch_bytes: SCAN_BYTES,
            ..ScanOptions::default()
        };
        if only_first {
            options.limit = 1;
        }
        Ok(ChildRowKeys {
            index: self.index.as_ref(),
            scan: txn.scan_at(KeyRange::prefix(&prefix), ts, options)?,
            batch: KvBatch::new(),
        })
    }
}

/// A running search for the children of one parent row.
pub struct ChildRowKeys<'s> {
    index: Option<&'s IndexCodec>,
    scan: Box<dyn Scan>,
    batch: KvBatch,
}

impl ChildRowKeys<'_> {
    /// Returns the record keys of some more child rows, or `None` at the end.
    pub async fn next_keys(&mut self) -> Result<Option<Vec<Bytes>>> {
        if !self.scan.next_batch(&mut self.batch).await? {
            return Ok(None);
        }
        record_keys(self.index, &self.batch).map(Some)
    }

    /// Returns the key of the index entry or the record through which the first child row is found.
    pub async fn first_entry(mut self) -> Result<Option<Bytes>> {
        self.scan.next_batch(&mut self.batch).await?;
        Ok(self
            .batch
            .iter()
            .next()
            .map(|(key, _)| Bytes::copy_from_slice(key)))
    }
}

/// Returns the codec of the index of `table` that `path` uses, or `None` if it uses the record keys.
pub(super) fn path_codec(table: &TableInfo, path: KeyPath) -> Result<Option<IndexCodec>> {
    let (KeyPath::Unique(id) | KeyPath::Index(id)) = path else {
        return Ok(None);
    };
    let index = table
        .index_by_id(id)
        .ok_or_else(ilmenite_error::Error::schema_changed)?;
    IndexCodec::new(table, index).map(Some)
}

/// Returns the record keys for a batch of entries of `index`, or for a batch of rows if there is no index.
pub(super) fn record_keys(index: Option<&IndexCodec>, batch: &KvBatch) -> Result<Vec<Bytes>> {
    let mut keys = Vec::with_capacity(batch.len());
    for (entry, value) in batch.iter() {
        keys.push(match index {
            Some(index) => key::record_key_beside(entry, index.handle_of(entry, value)?.as_ref()).into(),
            None => Bytes::copy_from_slice(entry),
        });
    }
    Ok(keys)
}
