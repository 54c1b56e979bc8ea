//! Tests of MVCC garbage collection.

use super::*;
use crate::read;
use ilmenite_storage_testing::fjall_control;
use ilmenite_store::{StoreRef, Transaction, TxnMode};

pub(super) fn open_gc(dir: &tempfile::TempDir) -> Arc<EmbeddedStore> {
    let options = EmbeddedOptions {
        gc_life_time: Duration::ZERO,
        // The tests run garbage collection explicitly.
        gc_interval: Duration::from_secs(3600),
        ..test_options()
    };
    Arc::new(EmbeddedStore::open(dir.path().join("db"), options).unwrap())
}

async fn versions(s: &EmbeddedStore, key: &str) -> usize {
    // Read the versions directly, to bypass the safe point check.
    let view = s.core.keyspaces.view();
    read::versions(&s.core.keyspaces, &view, key.as_bytes(), Timestamp::ZERO)
        .unwrap()
        .len()
}

pub(super) async fn settle() {
    // The safe point has millisecond granularity, so the clock must advance even with a GC life time of zero.
    tokio::time::sleep(Duration::from_millis(5)).await;
}

#[tokio::test]
async fn scan_below_the_safe_point_ignores_rows_cached_after_gc() {
    let dir = tempfile::tempdir().unwrap();
    let s = open_gc(&dir);
    let ts = write(&s, &[("pA1", Some("1")), ("pA2", Some("2"))]).await;
    let range = KeyRange::prefix(b"pA");
    let mut scan = s.scan(range, ts, ScanOptions::default()).unwrap();
    write(&s, &[("pA2", None)]).await;
    settle().await;
    assert_eq!(s.run_gc().unwrap(), 2);
    let keyspaces = &s.core.keyspaces;
    crate::range_cache::fill::fill(keyspaces, &keyspaces.lookup(b"pA").unwrap(), b"");
    let mut batch = KvBatch::new();
    assert!(scan.next_batch(&mut batch).await.unwrap());
    assert_eq!(batch.len(), 2);
}

#[tokio::test]
async fn gc_removes_unreachable_versions() {
    let dir = tempfile::tempdir().unwrap();
    let s = open_gc(&dir);
    let first = write(&s, &[("a", Some("1")), ("pA1", Some("1")), ("pA2", Some("1"))]).await;
    for i in 2..6 {
        let v = i.to_string();
        write(&s, &[("a", Some(&v)), ("pA1", Some(&v))]).await;
    }
    write(&s, &[("pA2", None)]).await;
    settle().await;
    assert_eq!(s.run_gc().unwrap(), 4 + 4 + 2);
    assert_eq!(versions(&s, "a").await, 1);
    assert_eq!(
        versions(&s, "pA2").await,
        0,
        "a delete marker goes with what it hides"
    );
    let now = s.timestamp().await.unwrap();
    assert_eq!(
        scan_all(&*s, KeyRange::default(), now, ScanOptions::default()).await,
        pairs(&[("a", "5"), ("pA1", "5")])
    );
    assert!(matches!(
        s.get(b"a", first).await,
        Err(Error::SnapshotTooOld { ts, .. }) if ts == first
    ));
    assert!(matches!(
        s.scan(KeyRange::default(), first, ScanOptions::default()),
        Err(Error::SnapshotTooOld { .. })
    ));
    assert!(s.ingest(KeyRange::prefix(b"pA"), first).await.is_err());
    settle().await;
    assert_eq!(s.run_gc().unwrap(), 0);
    // The safe point survives a restart.
    let safe = s.gc_safe_point().await.unwrap();
    drop(s);
    let s = open_gc(&dir);
    assert_eq!(s.gc_safe_point().await.unwrap(), safe);
}

/// Guards against garbage collection removing versions that a long-running job, transaction or ingest still
/// needs at its old timestamp.
#[tokio::test]
async fn gc_retains_versions_needed_by_holds_transactions_and_ingests() {
    let dir = tempfile::tempdir().unwrap();
    let s = open_gc(&dir);
    let held = write(&s, &[("a", Some("1"))]).await;
    let hold = |ts| GcHold {
        id: "ddl/7".into(),
        ts,
    };
    s.set_gc_hold(hold(held)).await.unwrap();
    for v in ["2", "3"] {
        write(&s, &[("a", Some(v))]).await;
    }
    let by_txn = s.timestamp().await.unwrap();
    let store: StoreRef = s.clone();
    let txn = Transaction::begin(&store, TxnMode::Optimistic).await.unwrap();
    for v in ["4", "5"] {
        write(&s, &[("a", Some(v))]).await;
    }
    settle().await;
    assert_eq!(s.run_gc().unwrap(), 0, "the hold");
    assert_eq!(s.get(b"a", held).await.unwrap(), Some(b("1")));
    // A restart discards active transactions but preserves GC holds.
    drop((txn, store, s));
    let s = open_gc(&dir);
    settle().await;
    assert_eq!(s.run_gc().unwrap(), 0, "the hold, after a restart");
    assert_eq!(s.get(b"a", held).await.unwrap(), Some(b("1")));

    let store: StoreRef = s.clone();
    let txn = Transaction::begin(&store, TxnMode::Optimistic).await.unwrap();
    write(&s, &[("a", Some("6"))]).await;
    s.release_gc_hold("ddl/7").await.unwrap();
    settle().await;
    assert!(s.run_gc().unwrap() >= 4, "what only the hold had kept");
    assert!(s.get(b"a", by_txn).await.is_err());
    assert_eq!(
        txn.get(b"a").await.unwrap(),
        Some(b("5")),
        "the transaction reads on"
    );
    assert!(matches!(
        s.set_gc_hold(hold(held)).await,
        Err(Error::SnapshotTooOld { .. })
    ));
    assert!(s.gc_holds().await.unwrap().is_empty());
    txn.rollback().await.unwrap();

    // While an ingest is running, a newer delete marker must be retained, because it hides a version that the
    // ingest has not written yet.
    let at = s.timestamp().await.unwrap();
    let mut ingest = s.ingest(KeyRange::prefix(b"pA"), at).await.unwrap();
    write(&s, &[("pA1", None)]).await;
    settle().await;
    s.run_gc().unwrap();
    let mut batch = KvBatch::new();
    batch.push(b"pA1", b"hidden");
    ingest.write(&batch).await.unwrap();
    ingest.finish().await.unwrap();
    let now = s.timestamp().await.unwrap();
    assert_eq!(s.get(b"pA1", now).await.unwrap(), None);
    settle().await;
    s.run_gc().unwrap();
    assert_eq!(versions(&s, "pA1").await, 0);
}

/// The sweep takes several chunks, and the versions of some keys span chunk boundaries.
#[tokio::test]
async fn multi_chunk_sweep_retains_only_the_newest_versions() {
    let dir = tempfile::tempdir().unwrap();
    let options = EmbeddedOptions {
        sync: false,
        gc_life_time: Duration::ZERO,
        ..test_options()
    };
    let s = EmbeddedStore::open(dir.path().join("db"), options).unwrap();
    let hot = "pA0500";
    for round in 0..12 {
        let value = round.to_string();
        let keys: Vec<_> = (0..1000).map(|i| format!("pA{i:04}")).collect();
        let rows: Vec<_> = keys
            .iter()
            .enumerate()
            // Every third key is deleted in the last round.
            .map(|(i, k)| (k.as_str(), (round < 11 || i % 3 != 0).then_some(value.as_str())))
            .collect();
        write(&s, &rows).await;
    }
    for _ in 0..5000 {
        write(&s, &[(hot, Some("hot"))]).await;
    }
    let now = s.timestamp().await.unwrap();
    let before = scan_all(&s, KeyRange::prefix(b"pA"), now, ScanOptions::default()).await;
    assert_eq!(before.len(), 666);
    settle().await;
    let removed = s.run_gc().unwrap();
    assert_eq!(removed, 12_000 + 5000 - 666);
    let now = s.timestamp().await.unwrap();
    let after = scan_all(&s, KeyRange::prefix(b"pA"), now, ScanOptions::default()).await;
    assert_eq!(after, before);
}

#[tokio::test]
async fn reverse_scan_during_a_sweep_does_not_return_deleted_rows() {
    let dir = tempfile::tempdir().unwrap();
    let s = open_gc(&dir);
    for _ in 0..9 {
        write(&s, &[("pA1", Some("old"))]).await;
    }
    write(&s, &[("pA1", None), ("pA2", Some("2"))]).await;
    let (keyspaces, now) = (&s.core.keyspaces, s.timestamp().await.unwrap());
    // Make the next batch visible early, as happens when a flush of any keyspace ends while a batch is being
    // applied.
    fjall_control::publish_next_batch(&keyspaces.db);
    let options = ScanOptions {
        reverse: true,
        batch_bytes: 1,
        ..ScanOptions::default()
    };
    let mut scan = s.scan(KeyRange::prefix(b"pA"), now, options).unwrap();
    let mut batch = KvBatch::new();
    assert!(scan.next_batch(&mut batch).await.unwrap());
    let keyspace = keyspaces.lookup(b"pA").unwrap();
    let removed = crate::sweep::sweep(keyspaces, &keyspace, now, &[], &Default::default());
    assert_eq!(removed.unwrap(), 10);
    assert!(
        !scan.next_batch(&mut batch).await.unwrap(),
        "{:?}",
        batch.value(0)
    );
}

#[tokio::test]
async fn safe_point_never_passes_a_transaction_that_is_beginning() {
    let dir = tempfile::tempdir().unwrap();
    let s = open_gc(&dir);
    let deadline = std::time::Instant::now() + Duration::from_millis(ilmenite_testkit::by_tier(500, 5000));
    let is_running = move || std::time::Instant::now() < deadline;
    // Several threads make it likely that the test's thread is preempted right after it has got its timestamp.
    let collectors = [s.clone(), s.clone(), s.clone()].map(|s| {
        std::thread::spawn(move || {
            while is_running() {
                s.run_gc().unwrap();
            }
        })
    });
    while is_running() {
        let start_ts = s.begin_timestamp().await.unwrap();
        s.core.gc.check_readable(start_ts).unwrap();
        s.core.transactions.end(start_ts);
    }
    for collector in collectors {
        collector.join().unwrap();
    }
}

#[tokio::test]
async fn gc_removes_the_versions_that_an_ingest_supersedes() {
    // The partition is in a dedicated keyspace, and then in a slot.
    for dedicated_keyspaces in [8, 0] {
        let dir = tempfile::tempdir().unwrap();
        let options = EmbeddedOptions {
            gc_life_time: Duration::ZERO,
            gc_interval: Duration::from_secs(3600),
            ..sharing_options(dedicated_keyspaces, 1 << 20)
        };
        let s = open_with(&dir, options);
        for (row, superseded) in [("old", 0), ("new", 2)] {
            let ts = s.timestamp().await.unwrap();
            let mut ingest = s.ingest(KeyRange::prefix(b"pA"), ts).await.unwrap();
            let mut batch = KvBatch::new();
            batch.push(b"pA1", row.as_bytes());
            batch.push(b"pA2", row.as_bytes());
            ingest.write(&batch).await.unwrap();
            ingest.finish().await.unwrap();
            settle().await;
            assert_eq!(s.run_gc().unwrap(), superseded);
        }
        assert_eq!(versions(&s, "pA1").await, 1);
    }
}
