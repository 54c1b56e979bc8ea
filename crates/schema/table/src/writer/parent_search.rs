//! Looks up the parents of values, for callers that check foreign keys after their writes.

use bytes::Bytes;
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, StoreRef, Timestamp, Transaction, rows};
use ilmenite_types::Datum;

use super::TableWriter;
use super::foreign_key::{ForeignKeyLink, ForeignKeySide, lock_parents};
use crate::change::WriteOptions;
use crate::error::Result;

fn first_key() -> ScanOptions {
    ScanOptions {
        key_only: true,
        limit: 1,
        ..ScanOptions::default()
    }
}

impl TableWriter {
    fn link_to_parent(&self, id: i64) -> Option<&ForeignKeyLink> {
        let mut links = self.foreign_keys.iter();
        links.find(|link| link.side == ForeignKeySide::Child && link.foreign_key == id)
    }

    /// Returns whether `values` are known to have had no parent under the table's foreign key `id` at the time `ts`.
    pub async fn lacked_parent(
        &self,
        store: &StoreRef,
        id: i64,
        values: &[Datum],
        ts: Timestamp,
    ) -> Result<bool> {
        let Some(link) = self.link_to_parent(id) else {
            return Ok(false);
        };
        let mut lookup = Vec::new();
        link.encoder()?.encode_values(values, None, &mut lookup)?;
        link.to_lookup_key(&mut lookup);
        match rows::pairs_at(store, KeyRange::prefix(&lookup), ts, first_key()).await {
            Err(ilmenite_store::Error::SnapshotTooOld { .. }) => Ok(false),
            parents => Ok(parents?.is_empty()),
        }
    }

    /// Returns whether each of `keys` has a parent under the table's foreign key `id`, and locks the parents as a
    /// write of the child does. The keys must contain no NULL.
    pub async fn find_parents(
        &self,
        txn: &Transaction,
        id: i64,
        keys: &[Vec<Datum>],
        options: WriteOptions<'_>,
    ) -> Result<Vec<bool>> {
        let Some(link) = self.link_to_parent(id) else {
            // The key is not enforced yet.
            return Ok(vec![true; keys.len()]);
        };
        let (encoder, mut locks, mut lookups) = (link.encoder()?, Vec::new(), Vec::new());
        for values in keys {
            let mut key = Vec::new();
            encoder.encode_values(values, None, &mut key)?;
            let mut lookup = key.clone();
            link.to_lookup_key(&mut lookup);
            locks.push(Bytes::from(if link.is_exact() { lookup.clone() } else { key }));
            lookups.push(lookup);
        }
        locks.sort_unstable();
        locks.dedup();
        let parents = lock_parents(txn, &locks, options).await?.values;
        let (ts, mut found) = (txn.store().timestamp().await?, Vec::with_capacity(keys.len()));
        for lookup in lookups {
            found.push(if link.is_exact() {
                let at = locks.binary_search_by(|key| key[..].cmp(&lookup));
                at.is_ok_and(|at| parents[at].is_some())
            } else {
                let mut scan = txn.scan_at(KeyRange::prefix(&lookup), ts, first_key())?;
                let mut batch = KvBatch::new();
                scan.next_batch(&mut batch).await? && !batch.is_empty()
            });
        }
        Ok(found)
    }
}
