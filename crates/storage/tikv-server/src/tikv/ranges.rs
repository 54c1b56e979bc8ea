//! Handlers for range deletion, garbage collection and region splits.

use std::sync::Arc;

use ilmenite_embedded::twophase::TxnError;
use ilmenite_proto::kvrpcpb::*;
use ilmenite_store::{KeyRange, Store};
use tonic::Status;

use crate::convert::{self, RegionResult, key_error};
use crate::faults::FaultTarget;
use crate::keys::own;
use crate::region_request::{TikvService, target, with_faults};
use crate::regions::RegionInfo;

async fn remove(s: &TikvService, range: KeyRange) -> Result<(), TxnError> {
    s.0.txns.drop_locks(&range).await?;
    Ok(s.0.store.delete_range(range).await?)
}

pub(super) async fn delete(
    s: TikvService,
    region: Arc<RegionInfo>,
    request: DeleteRangeRequest,
) -> RegionResult<DeleteRangeResponse> {
    if !request.start_key.is_empty() {
        region.check_key(&request.start_key)?;
    }
    if request.notify_only {
        return Ok(DeleteRangeResponse::default());
    }
    let range = region.clip(&KeyRange::new(own(&request.start_key), own(&request.end_key)));
    Ok(DeleteRangeResponse {
        error: match remove(&s, range).await {
            Ok(()) => String::new(),
            Err(e) => convert::error_text(e)?,
        },
        ..Default::default()
    })
}

/// Handles `UnsafeDestroyRange`, which deletes a range across all regions without a region check.
pub(super) async fn destroy(
    s: &TikvService,
    request: UnsafeDestroyRangeRequest,
) -> Result<UnsafeDestroyRangeResponse, Status> {
    let is_bounded = !request.start_key.is_empty() && !request.end_key.is_empty();
    s.0.tikv_asserts(is_bounded, "an UnsafeDestroyRange with an empty bound")
        .map_err(|e| Status::invalid_argument(e.message))?;
    let target = FaultTarget {
        method: "UnsafeDestroyRange",
        ..target("", request.context.as_ref())
    };
    let refuse = |e| UnsafeDestroyRangeResponse {
        region_error: Some(e),
        ..Default::default()
    };
    let work = async {
        let range = KeyRange::new(own(&request.start_key), own(&request.end_key));
        let error = match remove(s, range).await {
            Ok(()) => Ok(String::new()),
            Err(e) => convert::error_text(e),
        };
        match error {
            Ok(error) => UnsafeDestroyRangeResponse {
                error,
                ..Default::default()
            },
            Err(e) => UnsafeDestroyRangeResponse {
                region_error: Some(e),
                ..Default::default()
            },
        }
    };
    with_faults(&s.0, target, refuse, work).await
}

/// Does nothing, because the engine collects old versions automatically up to the safe point set through the
/// PD service.
pub(super) async fn gc(_: TikvService, _: Arc<RegionInfo>, _: GcRequest) -> RegionResult<GcResponse> {
    Ok(GcResponse::default())
}

pub(super) async fn split(
    s: TikvService,
    region: Arc<RegionInfo>,
    request: SplitRegionRequest,
) -> RegionResult<SplitRegionResponse> {
    let mut cuts = Vec::with_capacity(request.split_keys.len());
    for key in &request.split_keys {
        let key = if request.is_raw_kv {
            crate::keys::decode(key).unwrap_or_else(|| own(key))
        } else {
            own(key)
        };
        region.check_key(&key)?;
        cuts.push(key);
    }
    let range = region.range.clone();
    if cuts.iter().all(|cut| *cut == range.start) {
        return Err(Box::new(ilmenite_proto::errorpb::Error {
            message: "no valid key found for split".into(),
            ..Default::default()
        }));
    }
    let cluster = s.0.clone();
    let split = tokio::task::spawn_blocking(move || cluster.regions.split(&cuts)).await;
    let split = split.unwrap_or_else(|e| Err(ilmenite_store::Error::Bug(e.to_string())));
    if let Err(e) = split {
        // Report the failure as a region error, because a split response has no other error field.
        let error = key_error(TxnError::Store(e))?;
        return Err(Box::new(ilmenite_proto::errorpb::Error {
            message: error.abort,
            ..Default::default()
        }));
    }
    let regions = s.0.regions.scan(&range, usize::MAX);
    Ok(SplitRegionResponse {
        regions: regions.iter().map(|r| r.meta.clone()).collect(),
        ..Default::default()
    })
}
