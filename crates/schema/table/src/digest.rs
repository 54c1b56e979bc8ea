//! Computes digests of key ranges: either of the index entries that a range of rows requires, or of the
//! entries actually stored.

use ilmenite_codec::key::{decode_record_handle, decode_table_id};
use ilmenite_store::EntryDigest;
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, StoreRef, Timestamp};

use crate::error::Result;
use crate::expired_values::ExpiredValueFilter;
use crate::index_entries::IndexEntries;
use crate::limiter::ByteRateLimiter;
use crate::projection::Projection;
use crate::repartition_copier::RepartitionCopier;
use crate::snapshot_correction::is_record_key;

/// A scan that computes the digest of a key range at a snapshot.
pub struct RangeDigest<'a> {
    pub store: &'a StoreRef,
    pub range: KeyRange,
    pub ts: Timestamp,
    pub options: ScanOptions,
    /// An optional limit on the read rate.
    pub limiter: Option<&'a ByteRateLimiter>,
}

impl RangeDigest<'_> {
    /// Returns the digest of the stored key-value pairs that `include` accepts. `on_batch` is called for each
    /// batch and can abort the scan by returning an error.
    pub async fn digest_entries(
        self,
        include: impl Fn(&[u8], &[u8]) -> Result<bool>,
        mut on_batch: impl FnMut(&KvBatch) -> Result<()>,
    ) -> Result<EntryDigest> {
        let mut digest = EntryDigest::default();
        self.for_each_batch(None, |batch| {
            on_batch(batch)?;
            for (key, value) in batch.iter() {
                if include(key, value)? {
                    digest.add(key, value);
                }
            }
            Ok(())
        })
        .await?;
        Ok(digest)
    }

    /// Returns the digest of the stored copies of rows. It disregards their expired values, because the copy
    /// may have been made by a release that did not remove them.
    pub async fn digest_stored_copies(
        self,
        expired: &mut ExpiredValueFilter,
        mut on_batch: impl FnMut(&KvBatch) -> Result<()>,
    ) -> Result<EntryDigest> {
        let mut digest = EntryDigest::default();
        self.for_each_batch(None, |batch| {
            on_batch(batch)?;
            for (key, value) in batch.iter() {
                digest.add(
                    key,
                    if is_record_key(key) {
                        expired.filter(value)
                    } else {
                        value
                    },
                );
            }
            Ok(())
        })
        .await?;
        Ok(digest)
    }

    /// Returns, for each index of `entries`, the digest of the entries that the rows in the range require. With a
    /// `projection` for those indexes, `on_batch` may receive rows that lack other columns.
    pub async fn digest_expected_entries(
        self,
        projection: Option<&Projection>,
        entries: &mut IndexEntries,
        mut on_batch: impl FnMut(&KvBatch) -> Result<()>,
    ) -> Result<Vec<EntryDigest>> {
        let mut digests = vec![EntryDigest::default(); entries.index_count()];
        self.for_each_batch(projection, |batch| {
            on_batch(batch)?;
            let mut cursor = entries.for_batch(batch);
            while let Some((at, entries)) = cursor.next_entries()? {
                let digest = &mut digests[at];
                entries.iter().for_each(|(key, value)| digest.add(key, value));
            }
            Ok(())
        })
        .await?;
        Ok(digests)
    }

    /// Returns the digest of the records and index entries that the rows in the range will have after
    /// repartitioning.
    pub async fn digest_copies(
        self,
        copier: &mut RepartitionCopier,
        mut on_batch: impl FnMut(&KvBatch) -> Result<()>,
    ) -> Result<EntryDigest> {
        let mut digest = EntryDigest::default();
        let mut pairs = KvBatch::new();
        self.for_each_batch(None, |batch| {
            on_batch(batch)?;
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

    async fn for_each_batch(
        self,
        projection: Option<&Projection>,
        mut on_batch: impl FnMut(&KvBatch) -> Result<()>,
    ) -> Result<()> {
        let options = ScanOptions {
            reads_old_versions: true,
            ..self.options
        };
        let mut scan = match projection {
            Some(projection) => projection.scan_for_verification(self.store, self.range, self.ts, options)?,
            None => self.store.scan(self.range, self.ts, options)?,
        };
        let mut batch = KvBatch::new();
        while scan.next_batch(&mut batch).await? {
            on_batch(&batch)?;
            while let Some(wait) = self
                .limiter
                .and_then(|limiter| limiter.take(batch.bytes() as u64))
            {
                tokio::time::sleep(wait).await;
            }
            // Yield to other tasks on this thread, because an in-memory scan never waits.
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
