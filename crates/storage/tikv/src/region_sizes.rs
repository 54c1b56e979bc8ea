//! Lists regions with their estimated sizes, and estimates the size of a range of any number of regions.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use ilmenite_proto::debugpb::{GetRegionPropertiesRequest, RegionSizeRequest};
use ilmenite_proto::kvrpcpb::ScanRequest;
use ilmenite_store::{Error, KeyRange, RangeSize, Region, RegionReplicas, Result};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Request;

use crate::cluster::Cluster;
use crate::pd::REGION_PAGE;
use crate::{key, region};

/// The maximum row count of a region whose exact size is requested. TiKV scans the whole region to compute
/// the exact size.
const EXACT_ROWS: u64 = 200_000;
/// The maximum number of regions in a range for which exact sizes are requested.
const EXACT_REGIONS: usize = 64;
/// The number of regions whose sizes are requested concurrently.
const SIZE_CONCURRENCY: usize = 8;
const SIZE_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of rows sampled to estimate a region's average row size.
const SAMPLE_ROWS: u32 = 64;
/// The default sizes of a row (`ROW_BYTES`) and of a region (`REGION_BYTES`), used when the store reports
/// none.
const ROW_BYTES: u64 = 100;
const REGION_BYTES: u64 = 64 << 20;
/// The time for which the size of a range of many regions is reused. It is longer if measuring takes long.
const SIZE_LIFE: Duration = Duration::from_secs(10);
/// The delay before such a range is measured, so that the statement that asked for it finishes first.
const MEASUREMENT_DELAY: Duration = Duration::from_millis(200);
const MAX_CACHED_SIZES: usize = 10_000;

/// The sizes of the ranges that have more regions than a statement asks for their sizes.
#[derive(Default)]
pub(crate) struct SizeCache(Mutex<HashMap<KeyRange, CachedSize>>);

/// A size, and the time at which it is due to be measured again, or `None` while that is in progress.
type CachedSize = (RangeSize, Option<Instant>);

#[derive(Default, Clone, Copy)]
struct RegionSizeEstimate {
    bytes: Option<u64>,
    keys: Option<u64>,
}

impl Cluster {
    pub(crate) async fn regions_of(&self, range: &KeyRange, limit: usize) -> Result<Vec<Region>> {
        let found = self.first_regions(range, limit).await?;
        Ok(self.with_sizes(range, &found, found.len() <= EXACT_REGIONS).await)
    }

    async fn first_regions(&self, range: &KeyRange, limit: usize) -> Result<Vec<Arc<region::Region>>> {
        if range.is_empty() {
            return Err(Error::Bug("regions were requested for an empty key range".into()));
        }
        let mut backoff = self.backoff("regions");
        self.regions
            .scan_first(&range.start, &range.end, limit, &mut backoff)
            .await
    }

    /// Implements `Store::approximate_size`. The first estimate of a large range covers only its first regions. A
    /// background task then measures the whole range, and again whenever an outdated size is used.
    pub(crate) async fn approximate_size(self: &Arc<Self>, range: &KeyRange) -> Result<RangeSize> {
        if let Some((size, due)) = self.sizes.0.lock().get_mut(range) {
            if due.take_if(|due| *due <= Instant::now()).is_some() {
                self.measure_in_background(range.clone());
            }
            return Ok(*size);
        }
        let found = self.first_regions(range, REGION_PAGE as usize).await?;
        let size = self.extrapolate(range, &found, SIZE_CONCURRENCY).await;
        if found.len() > SIZE_CONCURRENCY {
            let mut sizes = self.sizes.0.lock();
            if sizes.len() >= MAX_CACHED_SIZES {
                sizes.clear();
            }
            if sizes.insert(range.clone(), (size, None)).is_none() {
                self.measure_in_background(range.clone());
            }
        }
        Ok(size)
    }

    fn measure_in_background(self: &Arc<Self>, range: KeyRange) {
        let cluster = self.clone();
        let measuring = async move {
            tokio::time::sleep(MEASUREMENT_DELAY).await;
            let began = Instant::now();
            let measured = match cluster.first_regions(&range, usize::MAX).await {
                Ok(found) => Some(cluster.extrapolate(&range, &found, EXACT_REGIONS).await),
                Err(error) => {
                    tracing::debug!(%error, "cannot measure a key range; keeping its previous size");
                    None
                }
            };
            if let Some(entry) = cluster.sizes.0.lock().get_mut(&range) {
                let due = Instant::now() + SIZE_LIFE.max(100 * began.elapsed());
                *entry = (measured.unwrap_or(entry.0), Some(due));
            }
        };
        self.background
            .spawn(self.stop.clone().run_until_cancelled_owned(measuring));
    }

    /// Returns the size of all `found` regions, from an even sample of at most `samples`.
    async fn extrapolate(
        &self,
        range: &KeyRange,
        found: &[Arc<region::Region>],
        samples: usize,
    ) -> RangeSize {
        let count = found.len().min(samples);
        let sample = Vec::from_iter((0..count).map(|at| found[at * found.len() / count].clone()));
        let size = RangeSize::of(&self.with_sizes(range, &sample, count == found.len()).await);
        let scaled = |sum: u64| (sum as f64 * found.len() as f64 / count as f64) as u64;
        RangeSize {
            keys: scaled(size.keys),
            bytes: scaled(size.bytes),
        }
    }

    async fn with_sizes(&self, range: &KeyRange, found: &[Arc<region::Region>], exact: bool) -> Vec<Region> {
        let sizes: Vec<RegionSizeEstimate> = stream::iter(found.iter().cloned())
            .map(|region| async move { self.size_of(&region, exact).await })
            .buffered(SIZE_CONCURRENCY)
            .collect()
            .await;
        let lone = found.len() == 1;
        let regions = found.iter().zip(sizes).map(|(region, size)| {
            let start = region.start.clone().max(range.start.clone());
            let end = key::least_end(&region.end, &range.end);
            // If the store reported no size, assume that the region is empty if it is the only one in the
            // range, and otherwise that it has the default region size.
            let bytes = size.bytes.unwrap_or(if lone { 0 } else { REGION_BYTES });
            Region {
                id: region.id,
                range: KeyRange::new(start, end),
                approximate_bytes: bytes,
                approximate_keys: size.keys.unwrap_or(bytes / ROW_BYTES),
                replicas: Some(RegionReplicas {
                    leader_peer: region.leader.id,
                    leader_store: region.leader.store_id,
                    peers: region.peers.iter().map(|peer| peer.id).collect(),
                }),
            }
        });
        regions.collect()
    }

    /// Returns the size of the region, as far as its store reports it. Errors are ignored because planning
    /// can proceed without sizes.
    async fn size_of(&self, region: &region::Region, exact: bool) -> RegionSizeEstimate {
        let mut size = RegionSizeEstimate::default();
        let Ok(link) = self.links.get(region.leader.store_id).await else {
            return size;
        };
        let mut debug = link.debug();
        let request = GetRegionPropertiesRequest { region_id: region.id };
        let asked = debug.get_region_properties(Request::new(request));
        if let Ok(Ok(answer)) = tokio::time::timeout(SIZE_TIMEOUT, asked).await {
            let rows = answer
                .into_inner()
                .props
                .into_iter()
                .find(|p| p.name == "mvcc.num_rows");
            size.keys = rows.and_then(|p| p.value.parse().ok());
        }
        if exact && size.keys.is_none_or(|rows| rows <= EXACT_ROWS) {
            let request = RegionSizeRequest {
                region_id: region.id,
                cfs: vec!["default".into(), "write".into()],
            };
            let asked = debug.region_size(Request::new(request));
            if let Ok(Ok(answer)) = tokio::time::timeout(SIZE_TIMEOUT, asked).await {
                size.bytes = Some(answer.into_inner().entries.iter().map(|e| e.size).sum());
            }
        }
        if let (None, Some(rows)) = (size.bytes, size.keys) {
            let row_bytes = self.row_bytes(region).await.unwrap_or(ROW_BYTES);
            size.bytes = Some(rows.saturating_mul(row_bytes));
        }
        size
    }

    /// Returns the average size in bytes of the region's first rows.
    async fn row_bytes(&self, region: &region::Region) -> Option<u64> {
        let request = ScanRequest {
            start_key: region.start.clone(),
            end_key: region.end.clone(),
            limit: SAMPLE_ROWS,
            version: self.pd.last_timestamp().0,
            ..ScanRequest::default()
        };
        let answer = self.send(region, request, SIZE_TIMEOUT).await.ok()?;
        let rows = answer.pairs.to_vec().into_iter().filter(|p| p.error.is_none());
        let bytes: usize = rows.map(|p| p.key.len() + p.value.len()).sum();
        (bytes as u64).checked_div(answer.pairs.len() as u64)
    }
}
