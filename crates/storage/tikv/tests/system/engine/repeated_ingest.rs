//! Tests ingests through the Raft log whose attempts repeat, overlap, or stop between prewrite and commit.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_fake_tikv::{FakeCluster, FakeFault, options};
use ilmenite_storage_testing::conformance::{b, write};
use ilmenite_store::{Error, KeyRange, KvBatch, Store, StoreRef, Timestamp, Transaction, TxnMode};
use ilmenite_tikv::{TikvOptions, TikvStore};
use tokio_util::sync::CancellationToken;

use crate::engine::ingest::{check, ingest, rows, until_called, without_a_store};

/// Ingests ten rows, and abandons a second attempt while it holds locks on them.
async fn with_locks_on_committed_keys() -> (FakeCluster, Arc<TikvStore>, Timestamp) {
    let (fake, s) = without_a_store().await;
    let (rows, ts) = (rows(10), s.ingest_timestamp().await.unwrap());
    ingest(&s, ts, &rows).await.unwrap();
    fake.plan("KvCommit", 1, FakeFault::Hold(CancellationToken::new()));
    let commits = fake.calls("KvCommit");
    tokio::select! {
        ended = ingest(&s, ts, &rows) => panic!("{ended:?}"),
        () = until_called(&fake, "KvCommit", commits) => {}
    }
    assert_eq!(fake.world.lock().mvcc.locks(), 10);
    (fake, s, ts)
}

async fn lock_without_waiting(s: &Arc<TikvStore>, keys: &[&str]) -> Transaction {
    let store: StoreRef = s.clone();
    let mut txn = Transaction::begin(&store, TxnMode::Pessimistic).await.unwrap();
    txn.lock(
        keys.iter().copied().map(b).collect(),
        Timestamp::MAX,
        Duration::ZERO,
    )
    .await
    .unwrap();
    txn
}

#[tokio::test(flavor = "multi_thread")]
async fn writer_commits_the_expired_locks_of_a_repeated_attempt() {
    let (fake, s, ts) = with_locks_on_committed_keys().await;
    for lock in fake
        .world
        .lock()
        .mvcc
        .keys
        .values_mut()
        .filter_map(|key| key.lock.as_mut())
    {
        lock.ttl_ms = 1;
    }
    let now = write(&*s, &[("i00003", Some("new"))]).await;
    assert_eq!(s.get(b"i00003", now).await.unwrap(), Some(b("new")));
    assert_eq!(
        fake.world.lock().mvcc.locks(),
        9,
        "a writer resolves only its own keys"
    );
    check(&s, ts, &rows(10)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_locks_block_neither_readers_nor_nowait() {
    let (fake, s, ts) = with_locks_on_committed_keys().await;
    check(&s, ts, &rows(10)).await;
    assert_eq!(fake.calls("KvResolveLock"), 0);
    let _holder = lock_without_waiting(&s, &["i00003", "i00004", "i00005", "i00007"]).await;
    assert!(fake.calls("KvResolveLock") <= 2, "the keys are resolved together");
}

#[tokio::test(flavor = "multi_thread")]
async fn range_deletion_resolves_abandoned_locks_for_change_feeds() {
    let (mut fake, s, _) = with_locks_on_committed_keys().await;
    fake.revive_store(3);
    s.delete_range(KeyRange::prefix(b"i0")).await.unwrap();
    assert_eq!(fake.calls("KvResolveLock"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_collection_commits_abandoned_locks() {
    let (fake, s, ts) = with_locks_on_committed_keys().await;
    s.close().await.unwrap();
    let s = fake
        .connect_with(TikvOptions {
            gc_life_time: Duration::ZERO,
            ..options()
        })
        .await;
    // The safe point has a precision of one millisecond.
    tokio::time::sleep(Duration::from_millis(2)).await;
    assert!(s.run_gc().await.unwrap() > Some(ts));
    assert!(fake.world.lock().mvcc.keys[&b("i00003")].lock.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn straggler_stops_after_garbage_collection_has_passed_it() {
    let fake = FakeCluster::start(3).await;
    let s = fake.connect().await;
    let ts = s.ingest_timestamp().await.unwrap();
    let mut straggler = s.ingest(KeyRange::prefix(b"i"), ts).await.unwrap();
    let mut batch = KvBatch::new();
    batch.push(b"i1", b"deleted since");
    straggler.write(&batch).await.unwrap();
    fake.world.lock().safe_point = ts.next().0;
    let refused = straggler.finish().await;
    assert!(
        matches!(refused, Err(Error::SnapshotTooOld { .. })),
        "{refused:?}"
    );
}

/// TiKV answers such a prewrite with success, but writes none of its keys.
#[tokio::test(flavor = "multi_thread")]
async fn repeated_attempt_passes_a_committed_key_that_a_client_has_locked() {
    let (_fake, s) = without_a_store().await;
    let ts = s.ingest_timestamp().await.unwrap();
    ingest(&s, ts, &rows(5)).await.unwrap();
    let _holder = lock_without_waiting(&s, &["i00003"]).await;
    ingest(&s, ts, &rows(20)).await.unwrap();
    check(&s, ts, &rows(20)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn locked_key_does_not_delay_the_rest_of_its_batch() {
    let (fake, s) = without_a_store().await;
    let (rows, ts) = (rows(10), s.ingest_timestamp().await.unwrap());
    let holder = lock_without_waiting(&s, &["i00003"]).await;
    let release = async {
        until_called(&fake, "KvCommit", 0).await;
        holder.rollback().await
    };
    tokio::try_join!(ingest(&s, ts, &rows), release).unwrap();
    check(&s, ts, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "a store has panicked")]
async fn rollback_of_such_a_lock_fails_the_test() {
    let (fake, s, _) = with_locks_on_committed_keys().await;
    for lock in fake
        .world
        .lock()
        .mvcc
        .keys
        .values_mut()
        .filter_map(|key| key.lock.as_mut())
    {
        (lock.ttl_ms, lock.primary) = (1, b("i00000"));
    }
    tokio::select! {
        _ = write(&*s, &[("i00003", None)]) => {}
        () = async { while fake.world.lock().panicked.is_none() { tokio::task::yield_now().await } } => {}
    }
}
