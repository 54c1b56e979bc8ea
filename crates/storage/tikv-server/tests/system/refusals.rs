//! Tests the requests that the server fails on purpose: for an injected fault, and after a drain.

use std::time::Duration;

use crate::support::*;
use ilmenite_proto::ilmenitepb::{self, chaos_request::Action as Chaos};
use ilmenite_proto::kvrpcpb::*;

#[tokio::test(flavor = "multi_thread")]
async fn injected_faults_trigger_and_expire() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    c.write(&[("a", Some("1"))]).await;
    let fault = |kind: ilmenitepb::FaultKind, method: &str| ilmenitepb::ChaosRequest {
        action: Some(Chaos::AddFault(ilmenitepb::Fault {
            kind: kind.into(),
            method: method.into(),
            requests: 1,
            backoff_ms: 7,
            ..Default::default()
        })),
    };
    let add = |request| {
        let mut chaos = c.chaos.clone();
        async move { chaos.chaos(request).await.expect("added") }
    };
    use ilmenitepb::FaultKind::*;
    add(fault(ServerIsBusy, "KvGet")).await;
    let error = c.get("a", c.ts().await).await.region_error.expect("struck");
    assert_eq!(error.server_is_busy.expect("busy").backoff_ms, 7);
    add(fault(EpochNotMatch, "KvGet")).await;
    let error = c.get("a", c.ts().await).await.region_error.expect("struck");
    assert_eq!(error.epoch_not_match.expect("epoch").current_regions.len(), 1);
    for (kind, check) in [(NotLeader, 0), (StaleCommand, 1), (RegionNotFound, 2)] {
        add(fault(kind, "")).await;
        let e = c.get("a", c.ts().await).await.region_error.expect("struck");
        let is = [
            e.not_leader.is_some(),
            e.stale_command.is_some(),
            e.region_not_found.is_some(),
        ];
        assert!(is[check], "{kind:?}");
    }
    // The response is lost, but the commit takes effect.
    add(fault(LostReply, "KvPrewrite")).await;
    let start_ts = c.ts().await;
    let request = PrewriteRequest {
        context: c.context(b"a").await,
        try_one_pc: true,
        ..prewrite(start_ts, &[("a", Some("2"))])
    };
    let lost = c.kv.clone().kv_prewrite(request.clone()).await.expect_err("lost");
    assert_eq!(lost.code(), tonic::Code::Unavailable);
    assert_eq!(c.value("a", c.ts().await).await.as_deref(), Some("2"));
    let again = c.kv.clone().kv_prewrite(request).await;
    let again = again.expect("answers").into_inner();
    assert!(again.one_pc_commit_ts > start_ts && again.errors.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_store_grants_no_lock_that_its_successor_would_lack() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    let start_ts = c.ts().await;
    served.server.drain(Duration::from_secs(60)).await;
    let refused = c.lock(lock(start_ts, start_ts, &["a"])).await.region_error;
    assert!(refused.is_some_and(|error| error.not_leader.is_some()));
}
