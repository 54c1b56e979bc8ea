//! Tests of stores with many partitions, which keep the small ones in the shared keyspace.

use std::sync::atomic::{AtomicBool, Ordering};

use super::staged::{stage, until_garbage};
use super::*;
use crate::{LogOptions, Replica, meta};
use ilmenite_fjall_internals::{layout, merges};
use ilmenite_storage_testing::fjall_control;

const SLOT_BYTES: u64 = 4 << 10;

fn is_shared(s: &EmbeddedStore, prefix: &str) -> bool {
    s.core.keyspaces.lookup(prefix.as_bytes()).unwrap().is_shared()
}

async fn rows(s: &EmbeddedStore, prefix: &str) -> Vec<(String, String)> {
    let now = s.timestamp().await.unwrap();
    scan_all(
        s,
        KeyRange::prefix(prefix.as_bytes()),
        now,
        ScanOptions::default(),
    )
    .await
}

/// Compacts the shared keyspace, which discards the retired slots. Returns the number of entries left.
fn compact(s: &EmbeddedStore, shared: &fjall::Keyspace) -> usize {
    fjall_control::flush_active(shared);
    merges::merge_all(&s.core.keyspaces.db, shared).unwrap();
    shared.len().unwrap()
}

#[tokio::test]
async fn new_partition_costs_the_same_writes_and_no_files_however_many_exist() {
    let dir = tempfile::tempdir().unwrap();
    let options = EmbeddedOptions {
        partition: |key| key.starts_with(b"t").then_some(6),
        sync: false,
        gc_interval: Duration::from_secs(3600),
        ..sharing_options(4, SLOT_BYTES)
    };
    let s = open_with(&dir, options.clone());
    let work = || {
        let keyspaces = &s.core.keyspaces;
        let folders = std::fs::read_dir(s.core.path.join(layout::KEYSPACES)).unwrap();
        let entries = keyspaces
            .of_engine()
            .iter()
            .map(|of| of.approximate_len())
            .sum::<usize>();
        (folders.count(), entries)
    };
    let (tables, mut first) = (by_tier(1_000, 50_000), None);
    for table in 0..tables {
        let (key, before) = (format!("t{table:05}1"), work());
        match table % 50 {
            49 => {
                ingest(
                    &s,
                    KeyRange::default(),
                    s.timestamp().await.unwrap(),
                    &[(&key, "v")],
                )
                .await
            }
            _ => drop(write(&s, &[(&key, Some("v"))]).await),
        }
        if table > 4 {
            let (folders, entries) = work();
            assert_eq!(folders, *first.get_or_insert(folders), "table {table}");
            assert!(entries.saturating_sub(before.1) <= 6, "table {table}");
        }
    }
    drop(s);
    let s = open_with(&dir, options);
    assert_eq!(rows(&s, "t").await.len(), tables);
    assert_eq!(s.core.keyspaces.dedicated().len(), 4);
}

#[tokio::test]
async fn dropped_slot_is_discarded_and_never_reappears() {
    let dir = tempfile::tempdir().unwrap();
    let mut s = open_with(&dir, sharing_options(0, SLOT_BYTES));
    write(&s, &[("pA1", Some("a")), ("pB1", Some("old"))]).await;
    s.delete_range(KeyRange::prefix(b"pB")).await.unwrap();
    drop(s);
    s = open_with(&dir, sharing_options(0, SLOT_BYTES));
    write(&s, &[("pB2", Some("new"))]).await;
    assert_eq!(rows(&s, "p").await, pairs(&[("pA1", "a"), ("pB2", "new")]));
    assert_eq!(compact(&s, &s.core.keyspaces.lookup(b"pA").unwrap().inner), 2);
}

#[tokio::test]
async fn partition_is_promoted_by_its_total_size_across_restarts() {
    let (dir, value) = (tempfile::tempdir().unwrap(), noise(SLOT_BYTES as usize / 3));
    for row in 0..3 {
        let s = open_with(&dir, sharing_options(0, SLOT_BYTES));
        write(&s, &[(&format!("pA{row}"), Some(&value))]).await;
        assert_eq!(is_shared(&s, "pA"), row < 2);
        let regions = s.regions(&KeyRange::prefix(b"pA")).await.unwrap();
        assert_eq!(regions[0].approximate_keys, row + 1);
    }
    let s = open_with(&dir, sharing_options(0, SLOT_BYTES));
    assert!(!is_shared(&s, "pA"));
    assert_eq!(rows(&s, "pA").await.len(), 3);
}

#[tokio::test]
async fn large_ingest_promotes_its_partition() {
    let (dir, value) = (tempfile::tempdir().unwrap(), noise(SLOT_BYTES as usize));
    let s = open_with(&dir, sharing_options(0, SLOT_BYTES));
    let ts = write(&s, &[("pA1", Some("1"))]).await;
    ingest(&s, KeyRange::default(), ts, &[("pA2", "2")]).await;
    assert!(is_shared(&s, "pA"));
    ingest(&s, KeyRange::default(), ts, &[("pA3", &value)]).await;
    assert!(!is_shared(&s, "pA"));
    assert_eq!(
        rows(&s, "pA").await,
        pairs(&[("pA1", "1"), ("pA2", "2"), ("pA3", &value)])
    );
}

#[tokio::test]
async fn readers_that_began_before_a_promotion_see_all_rows() {
    let dir = tempfile::tempdir().unwrap();
    let s = open_with(&dir, sharing_options(0, SLOT_BYTES));
    let ts = write(&s, &[("pA1", Some("1")), ("pA2", Some("2"))]).await;
    let keyspaces = &s.core.keyspaces;
    let (view, slot) = (keyspaces.view(), keyspaces.lookup(b"pA").unwrap());
    let options = ScanOptions {
        batch_bytes: 1,
        ..ScanOptions::default()
    };
    let mut scan = s.scan(KeyRange::prefix(b"pA"), ts, options).unwrap();
    let mut batch = KvBatch::new();
    assert!(scan.next_batch(&mut batch).await.unwrap() && batch.len() == 1);
    keyspaces.promote(&slot).unwrap();
    assert_eq!(compact(&s, &slot.inner), 0);
    assert_eq!(
        crate::read::get(keyspaces, &view, b"pA2", ts).unwrap(),
        Some(b("2"))
    );
    // Wait until the scan would renew its snapshot.
    tokio::time::sleep(Duration::from_millis(600)).await;
    assert!(scan.next_batch(&mut batch).await.unwrap());
    assert_eq!(batch.key(0), b"pA2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_readers_miss_no_commit_during_promotions() {
    let dir = tempfile::tempdir().unwrap();
    let options = EmbeddedOptions {
        sync: false,
        ..sharing_options(0, 1 << 10)
    };
    let (s, done) = (
        Arc::new(open_with(&dir, options)),
        Arc::new(AtomicBool::new(false)),
    );
    let reader = tokio::spawn({
        let (s, done) = (s.clone(), done.clone());
        async move {
            while !done.load(Ordering::Relaxed) {
                let all = rows(&s, "").await;
                let inside = all.iter().filter(|(key, _)| key.starts_with('p')).count();
                assert_eq!(inside * 2, all.len());
                tokio::task::yield_now().await;
            }
        }
    });
    for partition in ('A'..='Z').take(by_tier(8, 26)) {
        for row in 0..20 {
            let (inside, outside) = (format!("p{partition}{row:02}"), format!("x{partition}{row:02}"));
            write(&s, &[(&inside, Some("v")), (&outside, Some("v"))]).await;
        }
        assert!(!is_shared(&s, &format!("p{partition}")));
    }
    done.store(true, Ordering::Relaxed);
    reader.await.unwrap();
}

#[tokio::test]
async fn rolled_back_writes_stay_invisible_after_a_promotion() {
    let dir = tempfile::tempdir().unwrap();
    let options = EmbeddedOptions {
        gc_life_time: Duration::ZERO,
        ..sharing_options(0, SLOT_BYTES)
    };
    let s = open_with(&dir, options);
    write(&s, &[("pA1", Some("1"))]).await;
    let txn = s.begin_timestamp().await.unwrap();
    stage(&s, txn, &[("pA2", Some("2"))]).await.unwrap();
    s.unlock(txn, None).await.unwrap();
    until_garbage(&s).await;
    let keyspaces = &s.core.keyspaces;
    let (slot, garbage) = (keyspaces.lookup(b"pA").unwrap(), keyspaces.staged.garbage(b"pA"));
    keyspaces.promote(&slot).unwrap();
    // This sweep found the slot before the promotion.
    crate::sweep::sweep(keyspaces, &slot, Timestamp::ZERO, &garbage, &s.core.shutdown).unwrap();
    super::gc::settle().await;
    assert_eq!(s.run_gc().unwrap(), 1);
    assert_eq!(rows(&s, "pA").await, pairs(&[("pA1", "1")]));
}

#[tokio::test]
async fn replica_places_partitions_independently_of_its_primary() {
    let value = noise(SLOT_BYTES as usize);
    for (of_primary, of_replica) in [(0, 256), (256, 0), (0, 0)] {
        let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let logged = EmbeddedOptions {
            log: Some(LogOptions {
                sync: false,
                spool_bytes: 1 << 20,
                shipped: None,
            }),
            ..sharing_options(of_primary, SLOT_BYTES)
        };
        let s = open_with(&dir, logged);
        let ts = write(&s, &[("k", Some("1")), ("pA1", Some("1")), ("pB1", Some("1"))]).await;
        // The base backup of an older program has an older format row.
        s.core.keyspaces.meta.insert(meta::FORMAT, "1").unwrap();
        let log = s.log().unwrap();
        let mut base = log.base().unwrap();
        write(&s, &[("pA2", Some(&value)), ("pC1", Some("1"))]).await;
        ingest(&s, KeyRange::default(), ts, &[("pD1", "1")]).await;
        s.delete_range(KeyRange::prefix(b"pB")).await.unwrap();

        let options = sharing_options(of_replica, SLOT_BYTES);
        let mut replica = Replica::open(&copy.path().join("db"), &options).unwrap();
        let records = base.read(usize::MAX).unwrap();
        replica.apply(&records, Timestamp::MAX).unwrap();
        let shipped = log.read().unwrap();
        let after_base = (base.position.offset - shipped.from.offset) as usize;
        replica
            .apply(&shipped.bytes[after_base..], Timestamp::MAX)
            .unwrap();
        replica.reached(log.end(), s.timestamp().await.unwrap()).unwrap();
        drop(replica);
        let db = fjall_control::open_with_workers(&copy.path().join("db"), 1);
        let format = db
            .keyspace("meta", merges::keyspace_options)
            .unwrap()
            .get(meta::FORMAT);
        assert!(format.unwrap().unwrap().starts_with(b"6 "));
        drop(db);

        let restored = open_with(&copy, options);
        assert_eq!(rows(&restored, "").await, rows(&s, "").await);
        assert_eq!(rows(&restored, "").await.len(), 5);
        assert_eq!(is_shared(&restored, "pC"), of_replica == 0);
        assert!(!is_shared(&restored, "pA"));
    }
}

#[tokio::test]
async fn many_tiny_partitions_share_a_keyspace_until_they_grow() {
    let dir = tempfile::tempdir().unwrap();
    let partition = |key: &[u8]| key.starts_with(b"p").then_some(3);
    let s = open_with(
        &dir,
        EmbeddedOptions {
            partition,
            ..test_options()
        },
    );
    for number in 10..50 {
        write(&s, &[(&format!("p{number}a"), Some("tiny"))]).await;
    }
    assert!(!is_shared(&s, "p10") && is_shared(&s, "p49"));
    write(&s, &[("p49b", Some(&noise(40 << 10)))]).await;
    assert!(!is_shared(&s, "p49"));
}
