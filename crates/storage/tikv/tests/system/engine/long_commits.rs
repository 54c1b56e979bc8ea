//! Tests commits that wait for another transaction's lock for longer than a lease or a heartbeat interval.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_fake_tikv::FakeCluster;
use ilmenite_fake_tikv::mvcc::Lock;
use ilmenite_proto::kvrpcpb::Op;
use ilmenite_storage_testing::conformance::{b, mutation};
use ilmenite_store::{Check, CommitRequest, Error, LeaseEnd, Result, Store, Timestamp};

/// Commits `keys` under a lease of 200 ms, while a dead transaction's lock on `a` takes a second to expire.
async fn commit_after_waiting(keys: &[&str], renewed: Option<Timestamp>) -> Result<Timestamp> {
    let fake = FakeCluster::start(1).await;
    fake.world.lock().split(b"m");
    let s = fake.connect().await;
    let dead = s.timestamp().await.unwrap();
    fake.world.lock().mvcc.keys.entry(b("a")).or_default().lock = Some(Lock {
        op: Op::Put,
        start_ts: dead.0,
        primary: b("a"),
        value: b("dead"),
        ttl_ms: 1000,
        for_update_ts: 0,
        min_commit_ts: 0,
        txn_size: 1,
    });
    let start_ts = s.begin_timestamp().await.unwrap();
    let request = CommitRequest {
        start_ts,
        mutations: keys
            .iter()
            .map(|key| mutation(key, Some("1"), Check::None))
            .collect(),
        max_commit_ts: Some(start_ts.plus(Duration::from_millis(200))),
        lease: Some(LeaseEnd(Arc::new(move || renewed))),
        ..CommitRequest::default()
    };
    let committed = s.commit(request).await;
    assert_eq!(
        fake.calls("KvTxnHeartBeat"),
        0,
        "a heartbeat before the primary was locked"
    );
    committed
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_deadline_extends_when_the_lease_is_renewed() {
    for keys in [&["a"][..], &["a", "z"]] {
        commit_after_waiting(keys, Some(Timestamp::MAX)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_is_refused_once_its_lease_has_lapsed() {
    let refused = commit_after_waiting(&["a", "z"], None).await;
    assert!(matches!(refused, Err(Error::CommitTooLate { .. })), "{refused:?}");
}
