//! Gives the pairs of a large ingest a region of their own, and lets PD place it before any pair is written.
//!
//! The ranges of a job's ingests start out in one region, so all workers would otherwise write to the same stores.
//! A range that has data already, such as the rows that a job rewrites in place, is left to PD's balancing, because
//! scattering would move that data. All of this is only an optimization, so failures are logged and ignored.

use std::sync::Arc;

use ilmenite_store::{Error, KeyRange, KvBatch, Result, Scan, ScanOptions, Timestamp};

use crate::cluster::Cluster;
use crate::placement::PLACEMENT_TIME;
use crate::resolve::ReadView;
use crate::scan::TikvScan;

/// The number of keys up to which a range can count as empty. Writers add some to an index that is being built.
const MAX_SCATTERED_KEYS: usize = 4096;

impl Cluster {
    /// Makes `range.start` the start of a region that ends at or before `range.end`, and scatters that region, unless
    /// the range has many keys at `ts` compared with the `pairs` that are about to be written.
    pub(super) async fn place(self: &Arc<Self>, range: &KeyRange, ts: Timestamp, pairs: usize) {
        let placing = async {
            if self
                .has_keys(range, ts, (pairs / 8).clamp(1, MAX_SCATTERED_KEYS))
                .await?
            {
                return Ok(());
            }
            let bounds = [range.start.clone(), range.end.clone()];
            self.split_at(&bounds[..if range.end.is_empty() { 1 } else { 2 }])
                .await?;
            self.scatter(&range.start, ts).await
        };
        let timed_out = |_| Err(Error::Unavailable("PD has not finished in time".into()));
        if let Err(error) = tokio::time::timeout(PLACEMENT_TIME, placing)
            .await
            .unwrap_or_else(timed_out)
        {
            tracing::warn!(%error, "cannot spread an ingest over the stores; continuing in the current region");
        }
    }

    async fn has_keys(self: &Arc<Self>, range: &KeyRange, ts: Timestamp, limit: usize) -> Result<bool> {
        let options = ScanOptions {
            key_only: true,
            limit,
            first_pairs: limit,
            ..ScanOptions::default()
        };
        let mut scan = TikvScan::new(self.clone(), range.clone(), ts, options, ReadView::default());
        let (mut keys, mut batch) = (0, KvBatch::new());
        while scan.next_batch(&mut batch).await? {
            keys += batch.len();
        }
        Ok(keys >= limit)
    }
}
