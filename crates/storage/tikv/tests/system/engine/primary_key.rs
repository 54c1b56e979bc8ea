//! Tests that the state of the primary key decides a commit, also when keys skip the write conflict check.

use bytes::Bytes;
use ilmenite_fake_tikv::mvcc::Lock;
use ilmenite_fake_tikv::{FakeCluster, FakeFault, SHORT_RETRY_TIME, options};
use ilmenite_proto::kvrpcpb::Op;
use ilmenite_storage_testing::conformance::{b, mutation, write};
use ilmenite_store::{Check, CommitRequest, Error, Store, Timestamp};
use ilmenite_tikv::TikvStore;

use crate::engine::ingest::until_called;

/// Returns a request that writes `a` without a check, and `z` with `check`.
fn request(start_ts: Timestamp, check: Check) -> CommitRequest {
    CommitRequest {
        start_ts,
        mutations: vec![
            mutation("a", Some("new"), Check::None),
            mutation("z", Some("new"), check),
        ],
        ..CommitRequest::default()
    }
}

async fn values(s: &TikvStore) -> Vec<Option<Bytes>> {
    let now = s.timestamp().await.unwrap();
    s.batch_get(&[b("a"), b("z")], now).await.unwrap()
}

async fn impatient_client(fake: &FakeCluster) -> std::sync::Arc<TikvStore> {
    let mut options = options();
    options.retry_time = SHORT_RETRY_TIME;
    fake.connect_with(options).await
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_is_atomic_if_it_is_rolled_back_while_its_first_key_is_blocked() {
    for check in [Check::Unchanged, Check::None] {
        let fake = FakeCluster::start(1).await;
        fake.world.lock().split(b"m");
        let s = fake.connect().await;
        let blocker = s.timestamp().await.unwrap();
        fake.world.lock().mvcc.keys.entry(b("a")).or_default().lock = Some(Lock {
            op: Op::Put,
            start_ts: blocker.0,
            primary: b("a"),
            value: b("blocker"),
            ttl_ms: 600_000,
            for_update_ts: 0,
            min_commit_ts: 0,
            txn_size: 1,
        });
        let start_ts = s.begin_timestamp().await.unwrap();
        let resolve = async {
            // After three attempts on `a`, every request that was sent with the first attempt has arrived.
            until_called(&fake, "KvCheckTxnStatus", 2).await;
            let mvcc = &mut fake.world.lock().mvcc;
            // Act as a client that finds the lock on `z` expired.
            if let Some(lock) = mvcc.keys.get(&b("z")).and_then(|key| key.lock.clone()) {
                mvcc.rollback(start_ts.0, &[lock.primary, b("z")]).unwrap();
            }
            mvcc.rollback(blocker.0, &[b("a")]).unwrap();
        };
        let (committed, ()) = tokio::join!(s.commit(request(start_ts, check)), resolve);
        let expected = committed.is_ok().then(|| b("new"));
        assert_eq!(values(&s).await, vec![expected; 2], "{check:?}: {committed:?}");
    }
}

/// The caller repeats a transaction that was reported as failed, so a late commit would apply it twice.
#[tokio::test(flavor = "multi_thread")]
async fn one_phase_commit_cannot_take_effect_after_it_was_reported_as_failed() {
    for check in [Check::Unchanged, Check::None] {
        let fake = FakeCluster::start(1).await;
        let (s, late) = (impatient_client(&fake).await, fake.connect().await);
        let request = request(s.begin_timestamp().await.unwrap(), check);
        fake.plan("KvPrewrite", usize::MAX, FakeFault::Fail);
        // Only the primary key is rolled back when the late request arrives.
        fake.plan("KvBatchRollback", usize::MAX, FakeFault::Fail);
        let failed = s.commit(request.clone()).await;
        assert!(matches!(failed, Err(Error::Unavailable(_))), "{failed:?}");
        s.close().await.unwrap();
        fake.calm();
        // Simulate the original request arriving late.
        let refused = late.commit(request).await;
        assert!(
            matches!(refused, Err(Error::LocksLost(_))),
            "{check:?}: {refused:?}"
        );
        assert_eq!(values(&late).await, [None, None]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unchecked_writes_overwrite_a_newer_version_of_their_first_key() {
    for is_split in [false, true] {
        let fake = FakeCluster::start(1).await;
        if is_split {
            fake.world.lock().split(b"m");
        }
        let s = fake.connect().await;
        let start_ts = s.begin_timestamp().await.unwrap();
        write(&*s, &[("a", Some("newer"))]).await;
        s.commit(request(start_ts, Check::None)).await.unwrap();
        assert_eq!(values(&s).await, vec![Some(b("new")); 2]);
    }
}
