//! Tests locks left by a node that crashed after committing its primary key. The secondary keys must not be
//! lost when the primary's commit record is removed.

use std::time::Duration;

use ilmenite_fake_tikv::mvcc::Lock;
use ilmenite_fake_tikv::{FakeCluster, FakeFault, SHORT_RETRY_TIME, options};
use ilmenite_proto::kvrpcpb::Op;
use ilmenite_storage_testing::conformance::{b, ingest, write};
use ilmenite_store::{Error, KeyRange, Store, Timestamp};
use ilmenite_tikv::{TikvOptions, TikvStore};

fn eager() -> TikvOptions {
    TikvOptions {
        gc_life_time: Duration::ZERO,
        ..options()
    }
}

fn leave(fake: &FakeCluster, op: Op, start_ts: Timestamp, key: &str, primary: &str) {
    fake.world.lock().mvcc.keys.entry(b(key)).or_default().lock = Some(Lock {
        op,
        start_ts: start_ts.0,
        primary: b(primary),
        value: b("written"),
        ttl_ms: 1,
        for_update_ts: start_ts.0,
        min_commit_ts: start_ts.0 + 1,
        txn_size: 2,
    });
}

/// Creates a transaction whose primary key `d` is committed while `z` is still locked. Returns its start
/// timestamp.
async fn half_committed(fake: &FakeCluster, s: &TikvStore) -> Timestamp {
    let start_ts = s.timestamp().await.unwrap();
    leave(fake, Op::Put, start_ts, "d", "d");
    leave(fake, Op::Put, start_ts, "z", "d");
    // Skip a timestamp, because readers treat a commit at exactly `start_ts + 1` as an ingest written through
    // the Raft log.
    s.timestamp().await.unwrap();
    let commit_ts = s.timestamp().await.unwrap();
    let primary = |key: &[u8]| key == b"d";
    fake.world
        .lock()
        .mvcc
        .resolve(start_ts.0, commit_ts.0, primary, &[])
        .unwrap();
    tokio::time::sleep(Duration::from_millis(5)).await;
    start_ts
}

async fn assert_committed(s: &TikvStore) {
    let now = s.timestamp().await.unwrap();
    assert_eq!(s.get(b"z", now).await.unwrap(), Some(b("written")));
}

/// Deleting the range that contains a transaction's primary key must not lose the commit. This happens when
/// the primary is an entry of a dropped index or a record of a finished index build.
#[tokio::test(flavor = "multi_thread")]
async fn commit_survives_range_deletion_of_its_primary_key() {
    let fake = FakeCluster::start(2).await;
    fake.world.lock().split(b"m");
    let s = fake.connect().await;
    half_committed(&fake, &s).await;
    let other = s.timestamp().await.unwrap();
    leave(&fake, Op::Put, other, "y", "y");
    s.delete_range(KeyRange::new("c", "e")).await.unwrap();
    assert_committed(&s).await;
    let is_left_alone = fake.world.lock().mvcc.keys[&b("y")].lock.is_some();
    assert!(is_left_alone, "it has nothing to do with the range");
}

/// A failed statement left a pessimistic lock that points to a key that is no longer the transaction's
/// primary. That key's status must not determine the outcome of the transaction's other locks.
#[tokio::test(flavor = "multi_thread")]
async fn former_primary_key_does_not_determine_the_outcome() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect_with(eager()).await;
    let start_ts = half_committed(&fake, &s).await;
    leave(&fake, Op::PessimisticLock, start_ts, "b", "a");
    s.run_gc().await.unwrap().unwrap();
    assert_eq!(fake.world.lock().mvcc.locks(), 0);
    assert_committed(&s).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_lock_scan_ends_the_gc_round_in_time() {
    let fake = FakeCluster::start(1).await;
    let impatient = TikvOptions {
        retry_time: SHORT_RETRY_TIME,
        ..eager()
    };
    let s = fake.connect_with(impatient).await;
    fake.plan("KvScanLock", usize::MAX, FakeFault::Fail);
    let round = tokio::time::timeout(Duration::from_secs(60), s.run_gc()).await;
    assert!(matches!(round, Ok(Err(Error::Unavailable(_)))), "{round:?}");
    assert_eq!(fake.world.lock().safe_point, 0);
}

/// A reader that finds a lock of a committed transaction takes the lock's value as the key's newest version.
/// Such locks must be resolved before an ingest, or index verification would miss the ingested entry.
#[tokio::test(flavor = "multi_thread")]
async fn older_committed_locks_are_resolved_before_an_ingest() {
    for op in [Op::Del, Op::Put] {
        let fake = FakeCluster::start(1).await;
        let s = fake.connect().await;
        let start_ts = half_committed(&fake, &s).await;
        leave(&fake, op, start_ts, "z", "d");
        let living = s.timestamp().await.unwrap();
        leave(&fake, Op::Put, living, "y", "y");
        if let Some(lock) = &mut fake.world.lock().mvcc.keys.entry(b("y")).or_default().lock {
            (lock.ttl_ms, lock.min_commit_ts) = (600_000, living.0 + 1);
        }
        // Delay lock resolution. A reader resolves locks only in the background, so the test passes only if
        // the ingest itself resolved the lock.
        fake.plan(
            "KvResolveLock",
            usize::MAX,
            FakeFault::Delay(Duration::from_millis(200)),
        );
        let ts = s.ingest_timestamp().await.unwrap();
        ingest(
            &*s,
            KeyRange::new("x", "zz"),
            ts,
            &[("y", "ingested"), ("z", "ingested")],
        )
        .await;
        let now = s.timestamp().await.unwrap();
        assert_eq!(s.get(b"z", now).await.unwrap(), Some(b("ingested")));
        let world = fake.world.lock();
        let lock = world.mvcc.keys[&b("y")].lock.as_ref();
        assert!(
            lock.is_some_and(|lock| lock.min_commit_ts > ts.0),
            "it lives on, and commits later"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_log_ingest_lock_does_not_hide_a_newer_version() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect().await;
    let ts = s.ingest_timestamp().await.unwrap();
    let now = write(&*s, &[("z", Some("newer"))]).await;
    for key in ["d", "z"] {
        leave(&fake, Op::Put, ts.prev(), key, "d");
    }
    let primary = |key: &[u8]| key == b"d";
    fake.world
        .lock()
        .mvcc
        .resolve(ts.prev().0, ts.0, primary, &[])
        .unwrap();
    fake.plan(
        "KvResolveLock",
        usize::MAX,
        FakeFault::Delay(Duration::from_millis(200)),
    );
    assert_eq!(s.get(b"z", now).await.unwrap(), Some(b("newer")));
}
