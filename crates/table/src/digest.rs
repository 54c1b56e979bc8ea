//! Adding up a range: what its rows ought to have in the indexes, or what is there.

use ilmenite_base::background;
use ilmenite_codec::IndexEncoder;
use ilmenite_codec::key::{decode_record_handle, decode_table_id};
use ilmenite_store::EntryDigest;
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, StoreRef, Timestamp};

use crate::copier::Copier;
use crate::derive::Extension;
use crate::error::Result;
use crate::limiter::Limiter;

/// What a range at a snapshot adds up to.
pub struct RangeDigest<'a> {
    pub store: &'a StoreRef,
    pub range: KeyRange,
    pub ts: Timestamp,
    pub options: ScanOptions,
    /// Not faster than this.
    pub limiter: Option<&'a Limiter>,
}

impl RangeDigest<'_> {
    /// The pairs of the range that count, as they are. `seen` is called with each batch and may end it.
    pub async fn of_entries(
        self,
        counts: impl Fn(&[u8], &[u8]) -> Result<bool>,
        mut seen: impl FnMut(&KvBatch) -> Result<()>,
    ) -> Result<EntryDigest> {
        let mut digest = EntryDigest::default();
        self.batches(|batch| {
            seen(batch)?;
            for (key, value) in batch.iter() {
                if counts(key, value)? {
                    digest.add(key, value);
                }
            }
            Ok(())
        })
        .await?;
        Ok(digest)
    }

    /// The entries that the rows of the range ought to have, for each encoder. `extension` is that of their indexes.
    pub async fn of_rows(
        self,
        extension: &mut Extension,
        encoders: &mut [IndexEncoder],
        mut seen: impl FnMut(&KvBatch) -> Result<()>,
    ) -> Result<Vec<EntryDigest>> {
        let mut digests = vec![EntryDigest::default(); encoders.len()];
        let (mut key, mut value, mut extended) = (Vec::new(), Vec::new(), Vec::new());
        self.batches(|batch| {
            seen(batch)?;
            for (index, (record_key, row)) in batch.iter().enumerate() {
                background::at(index);
                let handle = decode_record_handle(record_key)?;
                let row = extension.extend(row, handle, &mut extended)?;
                for (at, (encoder, digest)) in encoders.iter_mut().zip(&mut digests).enumerate() {
                    if !extension.has(at) {
                        continue;
                    }
                    let mut entries = encoder.entries(row, handle)?;
                    while entries.next(&mut key, &mut value)?.is_some() {
                        digest.add(&key, &value);
                    }
                }
            }
            Ok(())
        })
        .await?;
        Ok(digests)
    }

    /// What the rows of the range will have in the table that is divided otherwise.
    pub async fn of_copies(
        self,
        copier: &mut Copier,
        mut seen: impl FnMut(&KvBatch) -> Result<()>,
    ) -> Result<EntryDigest> {
        let mut digest = EntryDigest::default();
        let mut pairs = KvBatch::new();
        self.batches(|batch| {
            seen(batch)?;
            for (key, row) in batch.iter() {
                pairs.clear();
                let from = decode_table_id(key).unwrap_or_default();
                copier.copy(from, row, decode_record_handle(key)?, &mut pairs)?;
                pairs.iter().for_each(|(key, value)| digest.add(key, value));
            }
            Ok(())
        })
        .await?;
        Ok(digest)
    }

    async fn batches(self, mut each: impl FnMut(&KvBatch) -> Result<()>) -> Result<()> {
        let mut scan = self.store.scan(self.range, self.ts, self.options)?;
        let mut batch = KvBatch::new();
        while scan.next_batch(&mut batch).await? {
            each(&batch)?;
            while let Some(wait) = self
                .limiter
                .and_then(|limiter| limiter.take(batch.bytes() as u64))
            {
                tokio::time::sleep(wait).await;
            }
            // A scan over memory is always ready: others on this thread get their turn.
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
