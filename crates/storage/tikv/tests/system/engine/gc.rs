//! Tests GC holds and the GC safe point, including cases where PD's service safe points and the stored hold
//! rows disagree.

use std::time::{Duration, Instant};

use ilmenite_fake_tikv::mvcc::Lock;
use ilmenite_fake_tikv::{FakeCluster, FakeFault, options};
use ilmenite_storage_testing::conformance::{b, mutation, write};
use ilmenite_store::{Check, CommitRequest, Error, GcHold, LockRequest, Store, Timestamp};

fn eager() -> ilmenite_tikv::TikvOptions {
    let mut eager = options();
    eager.gc_life_time = Duration::ZERO;
    eager
}

fn hold(id: &str, ts: Timestamp) -> GcHold {
    GcHold { id: id.into(), ts }
}

async fn settle() {
    tokio::time::sleep(Duration::from_millis(5)).await;
}

/// Polls until `done` returns true, to wait for the nodes' periodic work.
async fn until(what: &str, done: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !done() {
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        settle().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gc_hold_sets_a_service_safe_point_and_a_row() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect_with(eager()).await;
    let ts = write(&*s, &[("a", Some("1"))]).await;
    s.set_gc_hold(hold("ddl/42", ts)).await.unwrap();
    let service = |fake: &FakeCluster| fake.world.lock().services.get("ilmenite/hold/ddl/42").copied();
    assert_eq!(service(&fake), Some((ts.0, i64::MAX)));
    assert_eq!(s.gc_holds().await.unwrap(), vec![hold("ddl/42", ts)]);
    // Setting the same GC hold again moves it to the new timestamp.
    let later = s.timestamp().await.unwrap();
    s.set_gc_hold(hold("ddl/42", later)).await.unwrap();
    assert_eq!(s.gc_holds().await.unwrap(), vec![hold("ddl/42", later)]);
    settle().await;
    assert_eq!(s.run_gc().await.unwrap(), Some(later));
    assert_eq!(s.run_gc().await.unwrap(), None);
    assert!(matches!(
        s.set_gc_hold(hold("ddl/43", ts)).await,
        Err(Error::SnapshotTooOld { .. })
    ));
    assert!(matches!(s.get(b"a", ts).await, Err(Error::SnapshotTooOld { .. })));
    s.release_gc_hold("ddl/42").await.unwrap();
    s.release_gc_hold("ddl/42").await.unwrap();
    assert_eq!(service(&fake), None);
    assert!(s.gc_holds().await.unwrap().is_empty());
}

/// The stored row of a GC hold still limits garbage collection if PD has lost the hold's service safe point.
#[tokio::test(flavor = "multi_thread")]
async fn hold_row_limits_gc_without_its_service_safe_point() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect_with(eager()).await;
    let ts = s.timestamp().await.unwrap();
    s.set_gc_hold(hold("x", ts)).await.unwrap();
    fake.world.lock().services.remove("ilmenite/hold/x");
    settle().await;
    assert_eq!(s.run_gc().await.unwrap(), Some(ts));
}

/// A crash can leave a GC hold's service safe point in PD without the stored row that records the hold. That
/// safe point is honoured for one GC round and then removed.
#[tokio::test(flavor = "multi_thread")]
async fn orphaned_service_safe_point_is_removed() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect_with(eager()).await;
    let ts = s.timestamp().await.unwrap();
    fake.world
        .lock()
        .services
        .insert("ilmenite/hold/gone".into(), (ts.0, i64::MAX));
    settle().await;
    assert_eq!(s.run_gc().await.unwrap(), Some(ts));
    settle().await;
    assert_eq!(s.run_gc().await.unwrap(), None);
    settle().await;
    assert!(s.run_gc().await.unwrap().is_some_and(|to| to > ts));
    assert!(!fake.world.lock().services.contains_key("ilmenite/hold/gone"));
}

/// Locks of dead transactions are resolved before the safe point advances past them.
#[tokio::test(flavor = "multi_thread")]
async fn old_locks_are_resolved_before_the_safe_point_advances() {
    let fake = FakeCluster::start(2).await;
    fake.world.lock().split(b"m");
    let s = fake.connect_with(eager()).await;
    write(&*s, &[("a", Some("1"))]).await;
    write(&*s, &[("z", Some("1"))]).await;
    let start_ts = s.timestamp().await.unwrap();
    for key in ["b", "z"] {
        fake.world.lock().mvcc.keys.entry(b(key)).or_default().lock = Some(Lock {
            op: ilmenite_proto::kvrpcpb::Op::Put,
            start_ts: start_ts.0,
            primary: b("b"),
            value: b("left"),
            // The lock is far from expiring, but GC resolves it anyway because it is older than the safe
            // point.
            ttl_ms: 3_600_000,
            for_update_ts: 0,
            min_commit_ts: 0,
            txn_size: 2,
        });
    }
    settle().await;
    let safe_point = s.run_gc().await.unwrap().unwrap();
    assert!(safe_point > start_ts);
    assert_eq!(fake.world.lock().mvcc.locks(), 0);
    assert_eq!(s.get(b"z", safe_point).await.unwrap(), Some(b("1")));
}

/// Each node registers a service safe point for its oldest transaction, and removes it when the node closes.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_register_their_oldest_transaction() {
    let fake = FakeCluster::start(1).await;
    let mut quick = eager();
    quick.gc_interval = Duration::from_millis(50);
    let s = fake.connect_with(quick).await;
    let node = |fake: &FakeCluster| {
        let world = fake.world.lock();
        let found = world
            .services
            .iter()
            .find(|(id, _)| id.starts_with("ilmenite/node/"));
        found.map(|(_, (ts, ttl))| (Timestamp(*ts), *ttl))
    };
    let old = s.begin_timestamp().await.unwrap();
    until("the registration", || node(&fake) == Some((old.prev(), 120))).await;
    s.unlock(old, None).await.unwrap();
    until("a later registration", || node(&fake).unwrap().0 > old).await;
    s.close().await.unwrap();
    assert_eq!(node(&fake), None);
}

/// A transaction that exceeded the maximum age must not commit, because another transaction may have written
/// the keys that it had locked.
#[tokio::test(flavor = "multi_thread")]
async fn transaction_past_the_maximum_age_cannot_commit() {
    let fake = FakeCluster::start(1).await;
    let mut quick = eager();
    quick.gc_interval = Duration::from_millis(50);
    quick.max_transaction_age = Duration::from_secs(2);
    let s = fake.connect_with(quick).await;
    let start_ts = s.begin_timestamp().await.unwrap();
    let request = LockRequest {
        start_ts,
        keys: vec![b("a")],
        for_update_ts: start_ts,
        wait: Duration::ZERO,
        ..LockRequest::default()
    };
    s.lock(request).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    // Each registration aborts the transactions that are too old. The first may have begun during the sleep.
    for _ in 0..2 {
        let now = s.timestamp().await.unwrap();
        until("a registration", || {
            fake.world.lock().services.values().any(|(ts, _)| *ts > now.0)
        })
        .await;
    }
    let request = CommitRequest {
        start_ts,
        mutations: vec![mutation("a", Some("x"), Check::None)],
        ..CommitRequest::default()
    };
    let refused = s.commit(request).await;
    assert!(matches!(refused, Err(Error::LocksLost(_))), "{refused:?}");
    s.unlock(start_ts, None).await.unwrap();
    assert_eq!(fake.world.lock().mvcc.locks(), 0);
}

/// Only one node runs a GC round per interval, and rounds continue after another client advances the safe
/// point.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn nodes_share_gc_rounds_and_tolerate_an_external_gc_worker() {
    let fake = FakeCluster::start(1).await;
    let mut quick = eager();
    quick.gc = true;
    quick.gc_interval = Duration::from_millis(200);
    let began = Instant::now();
    let mut nodes = Vec::new();
    for _ in 0..4 {
        nodes.push(fake.connect_with(quick.clone()).await);
    }
    tokio::time::sleep(Duration::from_millis(1500)).await;
    until("two rounds", || fake.calls("UpdateGCSafePoint") >= 2).await;
    let rounds = fake.calls("UpdateGCSafePoint");
    let at_most = began.elapsed().div_duration_f64(quick.gc_interval) as usize + 1;
    assert!(rounds <= at_most, "{rounds} rounds of four nodes, not {at_most}");
    // Advance the safe point several times as another client would, because a GC round that is already in
    // progress can mistake one advance for its own.
    for _ in 0..3 {
        let moved = nodes[0].timestamp().await.unwrap().0 + 1;
        fake.world.lock().safe_point = moved;
        until("a round past the other client's safe point", || {
            fake.world.lock().safe_point > moved
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gc_round_does_not_roll_back_the_oldest_transaction() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect_with(eager()).await;
    let start_ts = s.begin_timestamp().await.unwrap();
    let lock = LockRequest {
        start_ts,
        keys: vec![b("a")],
        for_update_ts: start_ts,
        wait: Duration::ZERO,
        ..LockRequest::default()
    };
    s.lock(lock).await.unwrap();
    settle().await;
    let safe_point = s.run_gc().await.unwrap().unwrap();
    assert!(safe_point < start_ts, "another collector would roll it back");
    assert!(fake.world.lock().mvcc.keys[&b("a")].lock.is_some());
    let request = CommitRequest {
        start_ts,
        mutations: vec![mutation("a", Some("1"), Check::None)],
        ..CommitRequest::default()
    };
    s.commit(request).await.unwrap();
}

/// A GC round that fails midway does not stop later rounds.
#[tokio::test(flavor = "multi_thread")]
async fn gc_rounds_continue_after_a_failed_round() {
    let fake = FakeCluster::start(1).await;
    let mut quick = eager();
    quick.retry_time = Duration::from_secs(2);
    let s = fake.connect_with(quick.clone()).await;
    s.run_gc().await.unwrap().unwrap();
    settle().await;
    // The write by which the node claims the GC round succeeds, but all later writes to the round's record
    // fail.
    fake.plan("KvPrewrite", 1, FakeFault::Delay(Duration::ZERO));
    fake.plan("KvPrewrite", usize::MAX, FakeFault::Fail);
    s.run_gc().await.unwrap_err();
    s.close().await.unwrap();
    fake.calm();
    let reached = fake.world.lock().safe_point;
    (quick.gc, quick.gc_interval) = (true, Duration::from_millis(50));
    let _other = fake.connect_with(quick).await;
    until("the next round", || fake.world.lock().safe_point > reached).await;
}
