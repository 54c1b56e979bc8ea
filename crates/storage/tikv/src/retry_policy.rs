//! The retry policy for failed region requests. It maps each region error or transport failure to a cache
//! update and to a backoff or final error.
//!
//! `plan` makes the decision and has no side effects. `cluster` applies it.

use std::time::Duration;

use ilmenite_proto::errorpb;
use ilmenite_proto::metapb::{self, Peer};
use ilmenite_store::Error;
use tonic::{Code, Status};

use crate::backoff::BackoffReason;
use crate::channel::text;
use crate::key::MAX_ENTRY_BYTES;
use crate::store_message::readable;

/// The reason why a request to a region failed.
#[derive(Debug)]
pub(crate) enum RequestFailure {
    /// The store rejected the request with a region error.
    Region(Box<errorpb::Error>),
    /// The call failed or timed out, and the request may have been executed.
    Call(Status),
    /// The request was never sent to the store.
    NotSent(Error),
    /// A failure on the store of a specific peer, which need not be the region's leader.
    Peer {
        store_id: u64,
        failure: Box<RequestFailure>,
    },
}

impl RequestFailure {
    /// Classifies a failed call to the import service. TiKV reports a rejection as the gRPC status UNKNOWN
    /// with the error's name in the message. A transport failure has the same code, but also has a source
    /// error.
    pub(crate) fn of_import(status: Status, store_id: u64) -> RequestFailure {
        if status.code() != Code::Unknown || std::error::Error::source(&status).is_some() {
            return RequestFailure::Call(status);
        }
        let message = status.message().to_owned();
        let mut error = errorpb::Error::default();
        if message.contains("DiskSpaceNotEnough") {
            error.disk_full = Some(errorpb::DiskFull {
                store_id: vec![store_id],
                reason: "not enough free disk space for an ingest".into(),
            });
        } else if message.contains("ResourceNotEnough") {
            error.server_is_busy = Some(errorpb::ServerIsBusy::default());
        }
        RequestFailure::Region(Box::new(errorpb::Error { message, ..error }))
    }

    /// Returns whether the request may have been executed despite the failure.
    pub(crate) fn outcome_unknown(&self) -> bool {
        match self {
            RequestFailure::Region(e) => !is_rejection(e),
            RequestFailure::Call(status) => status.code() != Code::Unimplemented,
            RequestFailure::NotSent(_) => false,
            RequestFailure::Peer { failure, .. } => failure.outcome_unknown(),
        }
    }

    /// Returns the ID of the store that failed. `leader` is the store ID of the region's leader.
    pub(crate) fn store(&self, leader: u64) -> u64 {
        match self {
            RequestFailure::Peer { store_id, .. } => *store_id,
            _ => leader,
        }
    }

    /// Returns the ID of the unreachable store if it holds a follower. Finding a new leader does not fix such
    /// a failure.
    pub(crate) fn unreachable_follower(&self, leader: u64) -> Option<u64> {
        match self {
            RequestFailure::Peer { store_id, failure } if *store_id != leader => {
                let away = matches!(**failure, RequestFailure::Call(_) | RequestFailure::NotSent(_));
                away.then_some(*store_id)
            }
            _ => None,
        }
    }

    /// Returns the entry size if the request was too large for one Raft log entry.
    pub(crate) fn too_large(&self) -> Option<u64> {
        match self {
            RequestFailure::Region(e) => e.raft_entry_too_large.as_ref().map(|e| e.entry_size),
            _ => None,
        }
    }

    /// Returns whether the response exceeded the maximum message size.
    pub(crate) fn answer_too_large(&self) -> bool {
        matches!(self, RequestFailure::Call(s) if matches!(s.code(), Code::OutOfRange | Code::ResourceExhausted))
    }

    pub(crate) fn error(&self, store_id: u64, region_id: u64) -> Error {
        match self {
            RequestFailure::Region(e) => {
                Error::Unavailable(format!("region {region_id} on store {store_id}: {}", describe(e)))
            }
            RequestFailure::Call(status) => Error::Unavailable(format!(
                "region {region_id} on store {store_id}: {}",
                text(status)
            )),
            RequestFailure::NotSent(error) => error.clone(),
            RequestFailure::Peer { store_id, failure } => failure.error(*store_id, region_id),
        }
    }
}

/// Returns whether a region error proves that a write was not executed. The pattern lists every field, so that
/// a new one must be classified. An error without a known field proves nothing.
fn is_rejection(e: &errorpb::Error) -> bool {
    !matches!(
        e,
        errorpb::Error {
            // TiKV reports these before it proposes the write to Raft.
            not_leader: None,
            store_not_match: None,
            mismatch_peer_id: None,
            region_not_initialized: None,
            server_is_busy: None,
            disk_full: None,
            raft_entry_too_large: None,
            max_timestamp_not_synced: None,
            read_index_not_ready: None,
            data_is_not_ready: None,
            proposal_in_merging_mode: None,
            recovery_in_progress: None,
            is_witness: None,
            bucket_version_not_match: None,
            // It also checks for these when it applies the write, and all replicas then skip the write.
            epoch_not_match: None,
            key_not_in_region: None,
            flashback_in_progress: None,
            flashback_not_prepared: None,
            // A peer that is destroyed or receives a snapshot fails all of its pending proposals with one of
            // these, including the proposals that a new leader has committed.
            region_not_found: _,
            stale_command: _,
            // TiKV reports a shutdown with only a message.
            message: _,
            undetermined_result: _,
        }
    )
}

/// The update to apply to the cached region after a failure.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum RegionCacheUpdate {
    Keep,
    /// Evict the region, so that the next request fetches it from PD.
    Forget,
    /// Cache the leader that the store reported in its region error. `Current` likewise caches the regions
    /// that the store reported.
    Leader(Peer),
    Current(Vec<metapb::Region>),
}

#[derive(Debug, Clone)]
pub(crate) enum RetryDecision {
    /// Retry after a backoff of kind `pause`, extended by `least`.
    Retry { pause: BackoffReason, least: Duration },
    /// Fail with this error, because a retry cannot succeed.
    Fail(Error),
}

#[derive(Debug, Clone)]
pub(crate) struct FailureAction {
    /// The label for the retry metric.
    pub reason: &'static str,
    pub cached: RegionCacheUpdate,
    /// Whether to drop the store's connections and fetch its address from PD again.
    pub forget_store: bool,
    pub next: RetryDecision,
}

fn retry(reason: &'static str, cached: RegionCacheUpdate, pause: BackoffReason) -> FailureAction {
    FailureAction {
        reason,
        cached,
        forget_store: false,
        next: RetryDecision::Retry {
            pause,
            least: Duration::ZERO,
        },
    }
}

fn fail(reason: &'static str, error: Error) -> FailureAction {
    FailureAction {
        reason,
        cached: RegionCacheUpdate::Keep,
        forget_store: false,
        next: RetryDecision::Fail(error),
    }
}

const OTHER_ERROR: &str = "other_region_error";
/// The upper limit on the backoff that a busy store can request.
const LONGEST_BUSY: Duration = Duration::from_secs(5);

pub(crate) fn plan(failure: &RequestFailure, store_id: u64) -> FailureAction {
    match failure {
        RequestFailure::Region(e) => plan_region(e),
        RequestFailure::Call(status) if status.code() == Code::Unimplemented => fail(
            "unimplemented",
            Error::Io(format!(
                "store {store_id} does not support this gRPC method: {}",
                status.message()
            )),
        ),
        RequestFailure::Peer { store_id, failure } => plan(failure, *store_id),
        RequestFailure::Call(_) | RequestFailure::NotSent(_) => FailureAction {
            // The store is unreachable. Evict both the region and the store's address from the caches,
            // because the leader may have moved and the store may come back at a different address.
            forget_store: true,
            ..retry("unreachable", RegionCacheUpdate::Forget, BackoffReason::Network)
        },
    }
}

fn plan_region(e: &errorpb::Error) -> FailureAction {
    if let Some(not_leader) = &e.not_leader {
        return match &not_leader.leader {
            Some(leader) if leader.id != 0 => retry(
                "not_leader",
                RegionCacheUpdate::Leader(*leader),
                BackoffReason::Region,
            ),
            // A leader election is in progress.
            _ => retry("not_leader", RegionCacheUpdate::Forget, BackoffReason::Settle),
        };
    }
    if let Some(mismatch) = &e.epoch_not_match {
        let cached = if mismatch.current_regions.is_empty() {
            RegionCacheUpdate::Forget
        } else {
            RegionCacheUpdate::Current(mismatch.current_regions.clone())
        };
        return retry("epoch_not_match", cached, BackoffReason::Region);
    }
    if let Some(busy) = &e.server_is_busy {
        let asked = busy.backoff_ms.max(u64::from(busy.estimated_wait_ms));
        return FailureAction {
            next: RetryDecision::Retry {
                pause: BackoffReason::Busy,
                least: Duration::from_millis(asked).min(LONGEST_BUSY),
            },
            ..retry("server_is_busy", RegionCacheUpdate::Keep, BackoffReason::Busy)
        };
    }
    if let Some(full) = &e.disk_full {
        return fail(
            "disk_full",
            Error::DiskFull(format!("stores {:?}: {}", full.store_id, full.reason)),
        );
    }
    if let Some(large) = &e.raft_entry_too_large {
        return fail(
            "raft_entry_too_large",
            Error::TooLarge {
                what: "one write to a region",
                size: large.entry_size as usize,
                limit: MAX_ENTRY_BYTES,
            },
        );
    }
    if e.store_not_match.is_some() {
        // A different store is listening at the cached address, so the address must be fetched from PD again.
        return FailureAction {
            forget_store: true,
            ..retry(
                "store_not_match",
                RegionCacheUpdate::Forget,
                BackoffReason::Region,
            )
        };
    }
    let region = |reason| retry(reason, RegionCacheUpdate::Forget, BackoffReason::Region);
    let settle = |reason| retry(reason, RegionCacheUpdate::Keep, BackoffReason::Settle);
    if e.region_not_found.is_some() {
        region("region_not_found")
    } else if e.key_not_in_region.is_some() {
        region("key_not_in_region")
    } else if e.mismatch_peer_id.is_some() {
        region("mismatch_peer_id")
    } else if e.is_witness.is_some() {
        region("is_witness")
    } else if e.bucket_version_not_match.is_some() {
        retry(
            "bucket_version_not_match",
            RegionCacheUpdate::Keep,
            BackoffReason::Region,
        )
    } else if e.stale_command.is_some() {
        // The leader changed while the request was in progress.
        retry("stale_command", RegionCacheUpdate::Keep, BackoffReason::Region)
    } else if e.max_timestamp_not_synced.is_some() {
        settle("max_timestamp_not_synced")
    } else if e.read_index_not_ready.is_some() {
        settle("read_index_not_ready")
    } else if e.proposal_in_merging_mode.is_some() {
        // The region is being merged, so its keys will belong to another region.
        retry(
            "proposal_in_merging_mode",
            RegionCacheUpdate::Forget,
            BackoffReason::Settle,
        )
    } else if e.data_is_not_ready.is_some() {
        settle("data_is_not_ready")
    } else if e.region_not_initialized.is_some() {
        retry(
            "region_not_initialized",
            RegionCacheUpdate::Forget,
            BackoffReason::Settle,
        )
    } else if e.recovery_in_progress.is_some() {
        retry(
            "recovery_in_progress",
            RegionCacheUpdate::Forget,
            BackoffReason::Busy,
        )
    } else if e.flashback_in_progress.is_some() || e.flashback_not_prepared.is_some() {
        // Do not retry, because a flashback can take arbitrarily long and reverts the data that the request
        // was based on.
        fail(
            "flashback_in_progress",
            Error::Unavailable("a flashback is in progress on the region".into()),
        )
    } else if e.undetermined_result.is_some() {
        retry(
            "undetermined_result",
            RegionCacheUpdate::Forget,
            BackoffReason::Settle,
        )
    } else {
        retry(OTHER_ERROR, RegionCacheUpdate::Forget, BackoffReason::Settle)
    }
}

/// Describes a region error. Its message is shown only if it has no known field, because the message otherwise
/// repeats that field as debug output.
fn describe(e: &errorpb::Error) -> String {
    let reason = plan_region(e).reason;
    match &e.server_is_busy {
        Some(busy) if !busy.reason.is_empty() => format!("{reason}: {}", readable(&busy.reason)),
        _ if reason == OTHER_ERROR && !e.message.is_empty() => readable(&e.message),
        _ => reason.to_owned(),
    }
}

#[cfg(test)]
mod tests;
