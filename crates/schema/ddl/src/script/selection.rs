//! The input that a backfill selects before its first batch: the keys of the rows to change, or the rows to insert.
//!
//! It is stored in the job's journal, which sorts it and lets any node continue. A selection is identified by the
//! timestamp at which it was read, so one that was interrupted is never mixed with the next.

use bytes::Bytes;
use ilmenite_alter::Result;
use ilmenite_catalog::Catalog;
use ilmenite_store::{Check, GcHold, KeyRange, KvBatch, ScanOptions, Timestamp};

use super::journal::{Journal, body_key};
use crate::job::hold_prefix;

/// The size at which a batch of the selection ends early.
const BATCH_BYTES: usize = 16 << 20;

impl Journal {
    fn selection_prefix(&self, snapshot: Timestamp) -> Bytes {
        body_key(self.run.journal, b'i', &[snapshot.0])
    }

    /// Returns a new timestamp whose data stays readable until `end_selection` or the end of the job.
    pub async fn begin_selection(&self) -> Result<Timestamp> {
        let (id, ts) = (hold_prefix(self.run.job), self.store.timestamp().await?);
        self.store.set_gc_hold(GcHold { id, ts }).await?;
        Ok(ts)
    }

    pub async fn release_snapshot(&self) -> Result<()> {
        Ok(self.store.release_gc_hold(&hold_prefix(self.run.job)).await?)
    }

    pub async fn end_selection(&self, snapshot: Timestamp) -> Result<()> {
        self.release_snapshot().await?;
        let range = KeyRange::prefix(&self.selection_prefix(snapshot));
        Ok(self.store.delete_range(range).await?)
    }

    pub async fn add_selected(
        &self,
        catalog: &Catalog,
        snapshot: Timestamp,
        items: Vec<(Bytes, Bytes)>,
    ) -> Result<()> {
        let prefix = self.selection_prefix(snapshot);
        let add = |_: &mut _, txn: &mut ilmenite_store::Transaction| {
            for (key, value) in items {
                // A store may take an empty value for a deletion.
                txn.put(
                    [&prefix[..], &key].concat(),
                    [&[0], &value[..]].concat(),
                    Check::None,
                )?;
            }
            Ok(())
        };
        self.commit(catalog, add).await.map(drop)
    }

    /// Returns up to `limit` items of a selection that have keys in `keys`.
    pub async fn selected(
        &self,
        snapshot: Timestamp,
        keys: &KeyRange,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>> {
        let prefix = self.selection_prefix(snapshot);
        let mut range = KeyRange::prefix(&prefix);
        range.start = [&prefix[..], &keys.start].concat().into();
        if !keys.end.is_empty() {
            range.end = [&prefix[..], &keys.end].concat().into();
        }
        let options = ScanOptions {
            limit,
            first_pairs: limit.min(1024),
            ..ScanOptions::default()
        };
        let mut scan = self.store.scan(range, self.store.timestamp().await?, options)?;
        let (mut batch, mut items, mut bytes) = (KvBatch::new(), Vec::new(), 0);
        while bytes < BATCH_BYTES && scan.next_batch(&mut batch).await? {
            bytes += batch.bytes();
            items.extend(batch.iter().map(|(key, value)| {
                let [key, value] = [&key[prefix.len()..], &value[1..]].map(Bytes::copy_from_slice);
                (key, value)
            }));
        }
        Ok(items)
    }
}
