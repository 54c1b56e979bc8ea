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
mod tests {
    use super::*;

    fn peer(id: u64) -> Peer {
        Peer {
            id,
            store_id: id,
            ..Peer::default()
        }
    }

    /// The error must name the unreachable follower's store, and that store's address must be fetched again.
    #[test]
    fn follower_failure_is_not_attributed_to_the_leader() {
        let away = RequestFailure::Peer {
            store_id: 3,
            failure: Box::new(RequestFailure::Call(Status::unavailable("connection refused"))),
        };
        assert_eq!((away.store(1), away.outcome_unknown()), (3, true));
        let text = away.error(1, 12).to_string();
        assert!(text.contains("store 3") && !text.contains("store 1"), "{text}");
        assert!(plan(&away, 1).forget_store);
        assert_eq!(
            (away.unreachable_follower(1), away.unreachable_follower(3)),
            (Some(3), None)
        );
        let of_leader = RequestFailure::Call(Status::unavailable(""));
        assert_eq!(of_leader.store(1), 1);
    }

    type Fill = fn(&mut errorpb::Error);

    fn planned(fill: Fill) -> FailureAction {
        let mut e = errorpb::Error::default();
        fill(&mut e);
        plan(&RequestFailure::Region(Box::new(e)), 1)
    }

    /// Each case lists a region error, the expected cache update, whether the store's address is fetched
    /// again, and the backoff kind (`None` if the request fails).
    #[test]
    fn each_region_error_has_the_expected_retry_policy() {
        use BackoffReason::*;
        let current = metapb::Region {
            id: 7,
            ..metapb::Region::default()
        };
        let cases: Vec<(&str, Fill, RegionCacheUpdate, bool, Option<BackoffReason>)> = vec![
            (
                "not_leader",
                |e| {
                    e.not_leader = Some(errorpb::NotLeader {
                        region_id: 1,
                        leader: Some(peer(2)),
                    })
                },
                RegionCacheUpdate::Leader(peer(2)),
                false,
                Some(Region),
            ),
            (
                "not_leader",
                |e| e.not_leader = Some(Default::default()),
                RegionCacheUpdate::Forget,
                false,
                Some(Settle),
            ),
            (
                "epoch_not_match",
                |e| {
                    e.epoch_not_match = Some(errorpb::EpochNotMatch {
                        current_regions: vec![metapb::Region {
                            id: 7,
                            ..Default::default()
                        }],
                    })
                },
                RegionCacheUpdate::Current(vec![current]),
                false,
                Some(Region),
            ),
            (
                "epoch_not_match",
                |e| e.epoch_not_match = Some(Default::default()),
                RegionCacheUpdate::Forget,
                false,
                Some(Region),
            ),
            (
                "server_is_busy",
                |e| e.server_is_busy = Some(Default::default()),
                RegionCacheUpdate::Keep,
                false,
                Some(Busy),
            ),
            (
                "disk_full",
                |e| e.disk_full = Some(Default::default()),
                RegionCacheUpdate::Keep,
                false,
                None,
            ),
            (
                "raft_entry_too_large",
                |e| e.raft_entry_too_large = Some(Default::default()),
                RegionCacheUpdate::Keep,
                false,
                None,
            ),
            (
                "store_not_match",
                |e| e.store_not_match = Some(Default::default()),
                RegionCacheUpdate::Forget,
                true,
                Some(Region),
            ),
            (
                "region_not_found",
                |e| e.region_not_found = Some(Default::default()),
                RegionCacheUpdate::Forget,
                false,
                Some(Region),
            ),
            (
                "key_not_in_region",
                |e| e.key_not_in_region = Some(Default::default()),
                RegionCacheUpdate::Forget,
                false,
                Some(Region),
            ),
            (
                "mismatch_peer_id",
                |e| e.mismatch_peer_id = Some(Default::default()),
                RegionCacheUpdate::Forget,
                false,
                Some(Region),
            ),
            (
                "is_witness",
                |e| e.is_witness = Some(Default::default()),
                RegionCacheUpdate::Forget,
                false,
                Some(Region),
            ),
            (
                "bucket_version_not_match",
                |e| e.bucket_version_not_match = Some(Default::default()),
                RegionCacheUpdate::Keep,
                false,
                Some(Region),
            ),
            (
                "stale_command",
                |e| e.stale_command = Some(Default::default()),
                RegionCacheUpdate::Keep,
                false,
                Some(Region),
            ),
            (
                "max_timestamp_not_synced",
                |e| e.max_timestamp_not_synced = Some(Default::default()),
                RegionCacheUpdate::Keep,
                false,
                Some(Settle),
            ),
            (
                "read_index_not_ready",
                |e| e.read_index_not_ready = Some(Default::default()),
                RegionCacheUpdate::Keep,
                false,
                Some(Settle),
            ),
            (
                "proposal_in_merging_mode",
                |e| e.proposal_in_merging_mode = Some(Default::default()),
                RegionCacheUpdate::Forget,
                false,
                Some(Settle),
            ),
            (
                "data_is_not_ready",
                |e| e.data_is_not_ready = Some(Default::default()),
                RegionCacheUpdate::Keep,
                false,
                Some(Settle),
            ),
            (
                "region_not_initialized",
                |e| e.region_not_initialized = Some(Default::default()),
                RegionCacheUpdate::Forget,
                false,
                Some(Settle),
            ),
            (
                "recovery_in_progress",
                |e| e.recovery_in_progress = Some(Default::default()),
                RegionCacheUpdate::Forget,
                false,
                Some(Busy),
            ),
            (
                "flashback_in_progress",
                |e| e.flashback_in_progress = Some(Default::default()),
                RegionCacheUpdate::Keep,
                false,
                None,
            ),
            (
                "undetermined_result",
                |e| e.undetermined_result = Some(Default::default()),
                RegionCacheUpdate::Forget,
                false,
                Some(Settle),
            ),
            (
                "other_region_error",
                |e| e.message = "raft: proposal dropped".into(),
                RegionCacheUpdate::Forget,
                false,
                Some(Settle),
            ),
        ];
        for (reason, fill, cached, forget_store, pause) in cases {
            let r = planned(fill);
            assert_eq!(
                (r.reason, &r.cached, r.forget_store),
                (reason, &cached, forget_store)
            );
            match (&r.next, pause) {
                (RetryDecision::Retry { pause, .. }, Some(expected)) => {
                    assert_eq!(*pause, expected, "{reason}")
                }
                (RetryDecision::Fail(_), None) => {}
                other => panic!("{reason}: {other:?}"),
            }
        }
    }

    #[test]
    fn non_retryable_errors_keep_their_error_class() {
        use ilmenite_base::ErrorClass::*;
        let class = |fill: Fill| match planned(fill).next {
            RetryDecision::Fail(e) => e.class(),
            next => panic!("{next:?}"),
        };
        assert_eq!(class(|e| e.disk_full = Some(Default::default())), Resource);
        assert_eq!(class(|e| e.raft_entry_too_large = Some(Default::default())), User);
        assert_eq!(
            class(|e| e.flashback_in_progress = Some(Default::default())),
            Transient
        );
    }

    #[test]
    fn busy_backoff_follows_the_store_up_to_a_limit() {
        let least = |fill: Fill| match planned(fill).next {
            RetryDecision::Retry { least, .. } => least.as_millis(),
            next => panic!("{next:?}"),
        };
        let busy: Fill = |e| {
            e.server_is_busy = Some(errorpb::ServerIsBusy {
                backoff_ms: 300,
                ..Default::default()
            })
        };
        assert_eq!(least(busy), 300);
        let too_busy: Fill = |e| {
            e.server_is_busy = Some(errorpb::ServerIsBusy {
                backoff_ms: 3_600_000,
                ..Default::default()
            })
        };
        assert_eq!(least(too_busy), 5000);
    }

    #[test]
    fn lost_response_has_unknown_outcome_but_rejection_does_not() {
        let lost = RequestFailure::Call(Status::unavailable("connection reset"));
        assert!(lost.outcome_unknown());
        let r = plan(&lost, 4);
        assert_eq!(
            (r.reason, r.cached, r.forget_store),
            ("unreachable", RegionCacheUpdate::Forget, true)
        );
        assert!(lost.error(4, 9).to_string().contains("store 4"));

        let mut e = Box::<errorpb::Error>::default();
        e.not_leader = Some(Default::default());
        assert!(!RequestFailure::Region(e.clone()).outcome_unknown());
        e.not_leader = None;
        e.stale_command = Some(Default::default());
        assert!(RequestFailure::Region(e.clone()).outcome_unknown());
        e.stale_command = None;
        e.undetermined_result = Some(Default::default());
        assert!(RequestFailure::Region(e).outcome_unknown());

        let unknown = RequestFailure::Call(Status::unimplemented("?"));
        assert!(!unknown.outcome_unknown());
        assert!(matches!(plan(&unknown, 1).next, RetryDecision::Fail(_)));
        assert!(!RequestFailure::NotSent(Error::Unavailable("no address".into())).outcome_unknown());
    }
}
