//! Gives the pairs of a large ingest a region of their own, and lets PD place it before any pair is written.
//!
//! The ranges of a job's ingests start out in one region, so all workers would otherwise write to the same stores.
//! A range that has data already, such as the rows that a job rewrites in place, is left to PD's balancing, because
//! scattering would move that data. All of this is only an optimization, so failures are logged and ignored.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_proto::kvrpcpb::SplitRegionRequest;
use ilmenite_store::{Error, KeyRange, KvBatch, Result, Scan, ScanOptions, Timestamp};

use crate::backoff::{Backoff, BackoffReason};
use crate::cluster::Cluster;
use crate::key;
use crate::region::Region;
use crate::resolve::ReadView;
use crate::scan::TikvScan;

/// The time for splitting and scattering one region, after which the ingest uses the region as it is.
const PLACEMENT_TIME: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The number of requests to scatter a region. PD refuses while the region lacks replicas or is being moved.
const SCATTER_ATTEMPTS: u32 = 5;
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
            let mut backoff = Backoff::new("placing a region", PLACEMENT_TIME);
            self.split_off(range, &mut backoff).await?;
            self.scatter(&range.start, &mut backoff).await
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

    async fn split_off(&self, range: &KeyRange, backoff: &mut Backoff) -> Result<()> {
        loop {
            let region = self.regions.locate(&range.start, backoff).await?;
            let is_inside = |key: &&Bytes| **key > region.start && region.contains(key);
            let split_keys =
                Vec::from_iter([&range.start, &range.end].into_iter().filter(is_inside).cloned());
            if split_keys.is_empty() {
                return Ok(());
            }
            let request = SplitRegionRequest {
                split_keys,
                ..SplitRegionRequest::default()
            };
            match self.send(&region, request, self.options.call_timeout).await {
                Ok(answer) => {
                    self.regions.learn_current(answer.regions, region.leader.store_id);
                    return Ok(());
                }
                Err(failure) => self.react(&region, &failure, backoff).await?,
            }
        }
    }

    async fn scatter(&self, start: &Bytes, backoff: &mut Backoff) -> Result<()> {
        let region = self.regions.locate(start, backoff).await?;
        while !self.pd_knows(&region).await? {
            let unknown = Error::Unavailable(format!("PD does not know region {} yet", region.id));
            backoff
                .wait(BackoffReason::Region, "region_unknown", unknown)
                .await?;
        }
        let mut attempts = 1;
        while !self.pd.scatter(region.id).await? {
            if attempts == SCATTER_ATTEMPTS {
                return Err(Error::Unavailable(format!(
                    "PD refuses to scatter region {}",
                    region.id
                )));
            }
            tokio::time::sleep(POLL_INTERVAL * attempts).await;
            attempts += 1;
        }
        while self.pd.is_scattering(region.id).await? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // The region probably has other peers now.
        self.regions.forget(&region);
        Ok(())
    }

    /// Returns whether PD has learnt of the split that made the region. It does so from the region's first heartbeat.
    async fn pd_knows(&self, region: &Region) -> Result<bool> {
        let known = self.pd.region(key::encode(&region.start)).await?;
        let epoch = known.and_then(|known| known.meta.region_epoch);
        Ok(epoch.is_some_and(|epoch| epoch.version >= region.epoch.version))
    }
}
