//! The Placement Driver (PD) client: leader discovery, timestamps (`tso`), region and store lookups, and GC
//! safe points.
//!
//! Only the PD leader serves requests. When a call fails, the client asks all members concurrently for the
//! current leader, at most ten times per second, and retries the call within its retry budget.

mod core;
mod message;
mod store_admin;
mod tso;

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_proto::metapb::Store;
use ilmenite_proto::pdpb;
use ilmenite_proto::pdpb::pd_client::PdClient;
use ilmenite_store::{Error, Result, Timestamp};

use crate::channel::Dialer;
use crate::metrics::METRICS;
use crate::options::TikvOptions;
use core::PdCore;
use tso::Tso;

/// The maximum number of regions fetched in one call.
pub(crate) const REGION_PAGE: i32 = 128;

/// A region's metadata and leader, as reported by PD.
#[derive(Debug, Clone)]
pub(crate) struct PdRegion {
    pub meta: ilmenite_proto::metapb::Region,
    pub leader: Option<ilmenite_proto::metapb::Peer>,
}

/// The minimum service safe point and the service that holds it.
#[derive(Debug, Clone)]
pub(crate) struct ServiceMinimum {
    pub service_id: String,
    pub safe_point: Timestamp,
}

pub(crate) struct Pd {
    core: Arc<PdCore>,
    tso: Tso,
}

impl Pd {
    /// Connects to PD within `options.connect_timeout`. On failure, the error lists the problem with each
    /// endpoint.
    pub(crate) async fn connect(
        endpoints: Vec<String>,
        dialer: Dialer,
        options: Arc<TikvOptions>,
    ) -> Result<Self> {
        let core = PdCore::connect(endpoints, dialer, options).await?;
        let tso = Tso::start(core.clone());
        Ok(Pd { core, tso })
    }

    /// Returns a unique timestamp that is greater than all previously allocated timestamps.
    pub(crate) async fn timestamp(&self) -> Result<Timestamp> {
        self.timestamps(1).await
    }

    /// Allocates `count` consecutive timestamps and returns the last.
    pub(crate) async fn timestamps(&self, count: usize) -> Result<Timestamp> {
        self.tso.get(count, self.core.options.retry_time).await
    }

    /// Returns the greatest timestamp received so far, without calling PD.
    pub(crate) fn last_timestamp(&self) -> Timestamp {
        self.tso.last()
    }

    pub(crate) fn cluster_id(&self) -> u64 {
        self.core.header().cluster_id
    }

    pub(crate) async fn region(&self, encoded_key: Bytes) -> Result<Option<PdRegion>> {
        METRICS.region_lookups.inc();
        let request = pdpb::GetRegionRequest {
            region_key: encoded_key,
            ..Default::default()
        };
        let call = |mut c: PdClient<_>, r| async move { c.get_region(r).await };
        let answer: pdpb::GetRegionResponse = self.core.call("GetRegion", request, call).await?;
        Ok(found(answer))
    }

    /// Returns the region that precedes the region containing the key.
    pub(crate) async fn previous_region(&self, encoded_key: Bytes) -> Result<Option<PdRegion>> {
        METRICS.region_lookups.inc();
        let request = pdpb::GetRegionRequest {
            region_key: encoded_key,
            ..Default::default()
        };
        let call = |mut c: PdClient<_>, r| async move { c.get_prev_region(r).await };
        let answer: pdpb::GetRegionResponse = self.core.call("GetPrevRegion", request, call).await?;
        Ok(found(answer))
    }

    /// Returns one page of the regions from `start` to `end`, in key order.
    pub(crate) async fn scan_regions(&self, start: Bytes, end: Bytes) -> Result<Vec<PdRegion>> {
        METRICS.region_lookups.inc();
        let request = pdpb::ScanRegionsRequest {
            start_key: start,
            end_key: end,
            limit: REGION_PAGE,
            ..Default::default()
        };
        let call = |mut c: PdClient<_>, r| async move { c.scan_regions(r).await };
        let answer: pdpb::ScanRegionsResponse = self.core.call("ScanRegions", request, call).await?;
        if !answer.regions.is_empty() {
            let regions = answer.regions.into_iter();
            return Ok(regions.filter_map(|r| with_leader(r.region, r.leader)).collect());
        }
        let mut leaders = answer.leaders.into_iter();
        let regions = answer.region_metas.into_iter();
        Ok(regions
            .filter_map(|meta| with_leader(Some(meta), leaders.next()))
            .collect())
    }

    pub(crate) async fn store(&self, store_id: u64) -> Result<Store> {
        let request = pdpb::GetStoreRequest {
            store_id,
            ..Default::default()
        };
        let call = |mut c: PdClient<_>, r| async move { c.get_store(r).await };
        let answer: pdpb::GetStoreResponse = self.core.call("GetStore", request, call).await?;
        answer
            .store
            .ok_or_else(|| Error::Unavailable(format!("store {store_id} was not found in PD")))
    }

    pub(crate) async fn stores(&self) -> Result<Vec<Store>> {
        let request = pdpb::GetAllStoresRequest {
            exclude_tombstone_stores: true,
            ..Default::default()
        };
        let call = |mut c: PdClient<_>, r| async move { c.get_all_stores(r).await };
        let answer: pdpb::GetAllStoresResponse = self.core.call("GetAllStores", request, call).await?;
        Ok(answer.stores)
    }

    /// Asks PD to move a new region to the stores that have received the fewest of its `group`, and returns whether
    /// PD has agreed. Without a group of its own, a job would only make up for the imbalance of earlier ones.
    pub(crate) async fn scatter(&self, region_id: u64, group: Timestamp) -> Result<bool> {
        let request = pdpb::ScatterRegionRequest {
            regions_id: vec![region_id],
            group: format!("ilmenite/{group}"),
            // The limit is meant for moving data, and the region is empty.
            skip_store_limit: true,
            ..Default::default()
        };
        let call = |mut c: PdClient<_>, r| async move { c.scatter_region(r).await };
        let answer: pdpb::ScatterRegionResponse = self.core.call("ScatterRegion", request, call).await?;
        Ok(answer.finished_percentage == 100)
    }

    pub(crate) async fn is_scattering(&self, region_id: u64) -> Result<bool> {
        let request = pdpb::GetOperatorRequest {
            region_id,
            ..Default::default()
        };
        let call = |mut c: PdClient<_>, r| async move {
            let mut answer = c.get_operator(r).await?;
            // This error means that the region has no operator, because it was well placed already.
            if let Some(header) = &mut answer.get_mut().header {
                header
                    .error
                    .take_if(|error| error.r#type() == pdpb::ErrorType::RegionNotFound);
            }
            Ok(answer)
        };
        let answer: pdpb::GetOperatorResponse = self.core.call("GetOperator", request, call).await?;
        Ok(answer.desc == "scatter-region" && answer.status() == pdpb::OperatorStatus::Running)
    }

    pub(crate) async fn gc_safe_point(&self) -> Result<Timestamp> {
        let request = pdpb::GetGcSafePointRequest::default();
        let call = |mut c: PdClient<_>, r| async move { c.get_gc_safe_point(r).await };
        let answer: pdpb::GetGcSafePointResponse = self.core.call("GetGCSafePoint", request, call).await?;
        Ok(Timestamp(answer.safe_point))
    }

    /// Advances the GC safe point. Returns the effective safe point, which may be later than the requested
    /// value.
    pub(crate) async fn update_gc_safe_point(&self, safe_point: Timestamp) -> Result<Timestamp> {
        let request = pdpb::UpdateGcSafePointRequest {
            safe_point: safe_point.0,
            ..Default::default()
        };
        let call = |mut c: PdClient<_>, r| async move { c.update_gc_safe_point(r).await };
        let answer: pdpb::UpdateGcSafePointResponse =
            self.core.call("UpdateGCSafePoint", request, call).await?;
        Ok(Timestamp(answer.new_safe_point))
    }

    /// Sets the service safe point of `service_id`, which keeps the GC safe point at or before `safe_point`
    /// for `ttl_seconds`. A TTL of 0 removes it, and `i64::MAX` never expires. The update took effect if the
    /// returned minimum is not greater than `safe_point`.
    pub(crate) async fn update_service_safe_point(
        &self,
        service_id: &str,
        safe_point: Timestamp,
        ttl_seconds: i64,
    ) -> Result<ServiceMinimum> {
        let request = pdpb::UpdateServiceGcSafePointRequest {
            service_id: Bytes::copy_from_slice(service_id.as_bytes()),
            ttl: ttl_seconds,
            safe_point: safe_point.0,
            ..Default::default()
        };
        let call = |mut c: PdClient<_>, r| async move { c.update_service_gc_safe_point(r).await };
        let answer: pdpb::UpdateServiceGcSafePointResponse =
            self.core.call("UpdateServiceGCSafePoint", request, call).await?;
        Ok(ServiceMinimum {
            service_id: String::from_utf8_lossy(&answer.service_id).into_owned(),
            safe_point: Timestamp(answer.min_safe_point),
        })
    }
}

fn with_leader(
    meta: Option<ilmenite_proto::metapb::Region>,
    leader: Option<ilmenite_proto::metapb::Peer>,
) -> Option<PdRegion> {
    Some(PdRegion {
        meta: meta?,
        leader: leader.filter(|peer| peer.id != 0),
    })
}

fn found(answer: pdpb::GetRegionResponse) -> Option<PdRegion> {
    with_leader(answer.region, answer.leader)
}
