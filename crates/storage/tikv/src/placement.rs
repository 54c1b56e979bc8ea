//! Splits regions, and lets PD spread the new ones over the stores.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use ilmenite_proto::kvrpcpb::SplitRegionRequest;
use ilmenite_store::{Error, RegionSplit, Result, Timestamp, key_successor};

use crate::backoff::{Backoff, BackoffReason};
use crate::cluster::Cluster;
use crate::key::{self, check_key};
use crate::lock::anchor_boundaries;
use crate::region::Region;

/// The time for splitting or scattering one region, after which it is used as it is.
pub(crate) const PLACEMENT_TIME: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The number of requests to scatter a region. PD refuses while the region lacks replicas or is being moved.
const SCATTER_ATTEMPTS: u32 = 5;
/// The maximum number of keys in one split request, which a store applies while it blocks the region.
const KEYS_PER_SPLIT: usize = 128;
/// The time after which `split_and_scatter` stops scattering, as TiDB's `tidb_wait_split_region_timeout`.
const SCATTER_ALL_TIME: Duration = Duration::from_secs(300);
/// The delay lets a node find out first whether it may use the cluster at all, and a new cluster add its replicas.
const FIRST_SEPARATION_DELAY: Duration = Duration::from_secs(30);
const SEPARATION_INTERVAL: Duration = Duration::from_secs(600);
/// The lowest key of any table.
const TABLES_START: &[u8] = b"t";

impl Cluster {
    /// Implements `Store::split_regions`.
    pub(crate) async fn split_and_scatter(&self, mut keys: Vec<Bytes>) -> Result<RegionSplit> {
        keys.iter().try_for_each(|key| check_key(key))?;
        keys.sort_unstable();
        keys.dedup();
        let (starts, group) = (self.split_at(&keys).await?, self.timestamp().await?);
        let scatter = |start: Bytes| async move {
            let scattered = self.scatter(&start, group).await;
            scattered
                .inspect_err(|error| tracing::warn!(%error, "cannot scatter a new region"))
                .is_ok()
        };
        let outcomes = stream::iter(starts.clone())
            .map(scatter)
            .buffer_unordered(self.options.concurrency.max(1));
        let outcomes = outcomes.take_until(tokio::time::sleep(SCATTER_ALL_TIME));
        Ok(RegionSplit {
            regions: starts.len(),
            scattered: outcomes
                .filter(|is_scattered| std::future::ready(*is_scattered))
                .count()
                .await,
        })
    }

    /// Separates the leases, the anchors of transactions and the users' tables, so that load on one cannot delay the
    /// others. This must be repeated, because PD merges small regions that have been idle for an hour.
    pub(crate) fn keep_system_ranges_separate(self: &Arc<Self>) {
        let cluster = self.clone();
        let separating = async move {
            tokio::time::sleep(FIRST_SEPARATION_DELAY).await;
            loop {
                let separated = async {
                    cluster.split_at(&[Bytes::from_static(TABLES_START)]).await?;
                    cluster.split_and_scatter(anchor_boundaries()).await
                };
                if let Err(error) = separated.await {
                    tracing::warn!(%error, "cannot give the cluster's own keys separate regions; retrying later");
                }
                tokio::time::sleep(SEPARATION_INTERVAL).await;
            }
        };
        self.background
            .spawn(self.stop.clone().run_until_cancelled_owned(separating));
    }

    /// Makes each of the sorted keys the start of a region. Returns those that were not.
    pub(crate) async fn split_at(&self, mut keys: &[Bytes]) -> Result<Vec<Bytes>> {
        let new_backoff = || Backoff::new("splitting a region", PLACEMENT_TIME);
        let (mut starts, mut backoff) = (Vec::new(), new_backoff());
        while let Some(first) = keys.first() {
            // The region cache does not learn of a merge until a request fails.
            let region = self
                .regions
                .scan_first(first, &key_successor(first), 1, &mut backoff)
                .await?
                .remove(0);
            if region.start == first {
                keys = &keys[1..];
                continue;
            }
            let (inside, rest) = keys.split_at(
                keys.partition_point(|key| region.contains(key))
                    .min(KEYS_PER_SPLIT),
            );
            let request = SplitRegionRequest {
                split_keys: inside.to_vec(),
                ..SplitRegionRequest::default()
            };
            match self.send(&region, request, self.options.call_timeout).await {
                Ok(answer) => {
                    self.regions.learn_current(answer.regions, region.leader.store_id);
                    starts.extend_from_slice(inside);
                    (keys, backoff) = (rest, new_backoff());
                }
                Err(failure) => self.react(&region, &failure, &mut backoff).await?,
            }
        }
        Ok(starts)
    }

    /// Lets PD move the new region that begins at `start`, and waits until it has done so. PD spreads the regions
    /// of one `group` evenly.
    pub(crate) async fn scatter(&self, start: &Bytes, group: Timestamp) -> Result<()> {
        let mut backoff = Backoff::new("scattering a region", PLACEMENT_TIME);
        let region = self.regions.locate(start, &mut backoff).await?;
        while !self.pd_knows(&region).await? {
            let unknown = Error::Unavailable(format!("PD does not know region {} yet", region.id));
            backoff
                .wait(BackoffReason::Region, "region_unknown", unknown)
                .await?;
        }
        let mut attempts = 1;
        while !self.pd.scatter(region.id, group).await? {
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
            if backoff.remaining().is_zero() {
                return Err(Error::Unavailable(format!(
                    "PD has not moved region {} in time",
                    region.id
                )));
            }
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
