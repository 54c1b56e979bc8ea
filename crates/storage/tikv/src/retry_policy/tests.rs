//! Tests the retry policy for each kind of failure.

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
