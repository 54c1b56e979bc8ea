//! Checks that a test fails if it sends a request on which a real TiKV panics.

use ilmenite_proto::kvrpcpb::*;

use crate::support::{Client, TestStoreServer, b, prewrite};

/// Commits the key `k`, and locks it again at the same start timestamp, which is returned.
async fn relock(c: &Client) -> u64 {
    let start_ts = c.timestamps(2).await - 1;
    let request = PrewriteRequest {
        skip_constraint_check: true,
        min_commit_ts: 0,
        ..prewrite(start_ts, &[("k", Some("v"))])
    };
    assert_eq!(c.prewrite(request.clone()).await.errors, []);
    assert_eq!(c.commit(&["k"], start_ts, start_ts + 1).await.error, None);
    assert_eq!(c.prewrite(request).await.errors, []);
    start_ts
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "the same transaction has committed")]
async fn rollback_of_a_relocked_key() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    c.rollback(&["k"], relock(&c).await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "the same transaction has committed")]
async fn expiry_of_a_relocked_primary_key() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    c.check_status(CheckTxnStatusRequest {
        primary_key: b("k"),
        lock_ts: relock(&c).await,
        current_ts: u64::MAX,
        ..Default::default()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "the same transaction has committed")]
async fn rollback_of_a_region_with_a_relocked_key() {
    let served = TestStoreServer::new().await;
    let mut c = served.client().await;
    let request = ResolveLockRequest {
        context: c.context(b"k").await,
        start_version: relock(&c).await,
        ..Default::default()
    };
    c.kv.kv_resolve_lock(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "a mutation of the wrong type")]
async fn prewrite_of_a_pessimistic_lock() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    let mut request = prewrite(c.ts().await, &[("k", None)]);
    request.mutations[0].set_op(Op::PessimisticLock);
    c.prewrite(request).await;
}
