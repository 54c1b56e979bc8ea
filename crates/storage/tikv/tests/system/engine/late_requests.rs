//! Tests requests that reach the store after the client has abandoned them.

use ilmenite_fake_tikv::{FakeCluster, FakeFault, SHORT_RETRY_TIME, options};
use ilmenite_storage_testing::conformance::mutation;
use ilmenite_store::{Check, CommitRequest, Error, Store};

/// No commit may take effect after `unlock` has succeeded, because the node then stops blocking schema
/// changes. A row committed later would be missing from a new index.
#[tokio::test(flavor = "multi_thread")]
async fn undetermined_commit_cannot_take_effect_after_unlock() {
    let fake = FakeCluster::start(1).await;
    let mut options = options();
    options.retry_time = SHORT_RETRY_TIME;
    let (s, late) = (fake.connect_with(options).await, fake.connect().await);
    let start_ts = s.begin_timestamp().await.unwrap();
    let request = CommitRequest {
        start_ts,
        mutations: vec![mutation("a", Some("1"), Check::Unchanged)],
        ..CommitRequest::default()
    };
    fake.plan("KvPrewrite", usize::MAX, FakeFault::Fail);
    fake.plan("KvCheckTxnStatus", usize::MAX, FakeFault::Fail);
    let unknown = s.commit(request.clone()).await.unwrap_err();
    assert!(matches!(unknown, Error::Undetermined(_)), "{unknown}");
    s.unlock(start_ts, None).await.unwrap_err();
    fake.calm();
    s.unlock(start_ts, None).await.unwrap();
    // Simulate the original request arriving late.
    late.commit(request).await.unwrap_err();
    let now = s.timestamp().await.unwrap();
    assert_eq!(s.get(b"a", now).await.unwrap(), None);
}
