//! Tests of range deletion, regions, restarts, the directory lock and batched reads.

use super::*;

#[tokio::test]
async fn delete_range_removes_all_versions() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write(&s, &[("a", Some("1")), ("b", Some("2")), ("pA1", Some("3"))]).await;
    write(
        &s,
        &[
            ("b", Some("22")),
            ("pB1", Some("4")),
            ("pB2", Some("5")),
            ("pC1", Some("6")),
        ],
    )
    .await;
    let dropped = s.core.keyspaces.lookup(b"pA").unwrap().inner.path().to_owned();
    for _ in 0..2 {
        // The range covers part of the default keyspace, all of partition A and part of partition B.
        s.delete_range(KeyRange::new("b", "pB2")).await.unwrap();
        let now = s.timestamp().await.unwrap();
        assert_eq!(
            scan_all(&*s, KeyRange::default(), now, ScanOptions::default()).await,
            pairs(&[("a", "1"), ("pB2", "5"), ("pC1", "6")])
        );
    }
    assert!(s.core.keyspaces.lookup(b"pA").is_none());
    assert!(!dropped.exists(), "the keyspace's folder is gone");
    // Writing to the dropped partition creates a new, empty keyspace.
    let ts = write(&s, &[("pA9", Some("new"))]).await;
    assert_eq!(
        scan_all(&*s, KeyRange::prefix(b"pA"), ts, ScanOptions::default()).await,
        pairs(&[("pA9", "new")])
    );
    drop(s);
    let s = open(&dir);
    let now = s.timestamp().await.unwrap();
    assert_eq!(
        scan_all(&*s, KeyRange::default(), now, ScanOptions::default())
            .await
            .len(),
        4
    );
}

#[tokio::test]
async fn regions_cover_the_range_in_similar_parts() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let empty = s.regions(&KeyRange::prefix(b"pA")).await.unwrap();
    assert_eq!(empty.len(), 1);
    assert_eq!(empty[0].range, KeyRange::prefix(b"pA"));

    let at = s.timestamp().await.unwrap();
    let mut writer = s.ingest(KeyRange::prefix(b"pA"), at).await.unwrap();
    // Four regions need more than 786,432 rows.
    let rows = by_tier(850_000u64, 1_200_000);
    let mut batch = KvBatch::new();
    for i in 0..rows {
        let mut key = b"pA".to_vec();
        key.extend_from_slice(&(i | 1 << 63).to_be_bytes());
        batch.push(&key, b"value");
        if batch.len() == 10_000 {
            writer.write(&batch).await.unwrap();
            batch.clear();
        }
    }
    writer.finish().await.unwrap();
    for range in [
        KeyRange::prefix(b"pA"),
        KeyRange::default(),
        KeyRange::new("o", "pA\u{ff}"),
    ] {
        let regions = s.regions(&range).await.unwrap();
        assert_eq!(regions[0].range.start, range.start);
        assert_eq!(regions[regions.len() - 1].range.end, range.end);
        assert!(regions.windows(2).all(|w| w[0].range.end == w[1].range.start));
        assert!(regions.iter().all(|r| !r.range.is_empty()));
        let large: Vec<_> = regions.iter().filter(|r| r.approximate_keys > 0).collect();
        assert!(large.len() >= 4, "{regions:?}");
        let now = s.timestamp().await.unwrap();
        for r in &large {
            let n = scan_all(&*s, r.range.clone(), now, ScanOptions::default())
                .await
                .len() as f64;
            let fair = rows as f64 / large.len() as f64;
            assert!((0.6..1.5).contains(&(n / fair)), "{n} of {fair} in {r:?}");
        }
    }
}

#[tokio::test]
async fn restart_preserves_data_gc_holds_and_timestamp_order() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let t1 = write(&s, &[("a", Some("1")), ("pA1", Some("2"))]).await;
    ingest(&*s, KeyRange::prefix(b"pB"), t1, &[("pB1", "3")]).await;
    s.set_gc_hold(GcHold {
        id: "ddl/1".into(),
        ts: t1,
    })
    .await
    .unwrap();
    let last = s.begin_timestamp().await.unwrap();
    s.close().await.unwrap();
    assert!(s.timestamp().await.is_err(), "closed");
    s.close().await.unwrap();
    drop(s);
    let s = open(&dir);
    assert!(s.begin_timestamp().await.unwrap() > last);
    let now = s.timestamp().await.unwrap();
    let rows = scan_all(&*s, KeyRange::new("", "q"), now, ScanOptions::default()).await;
    assert_eq!(rows.len(), 4, "{rows:?}");
    assert_eq!(s.gc_holds().await.unwrap().len(), 1);
    s.release_gc_hold("ddl/1").await.unwrap();
    s.release_gc_hold("ddl/1").await.unwrap();
    assert!(s.gc_holds().await.unwrap().is_empty());
}

#[tokio::test]
async fn opening_a_locked_directory_fails() {
    let dir = tempfile::tempdir().unwrap();
    let first = open(&dir);
    let path = dir.path().join("db");
    let second = EmbeddedStore::open(&path, test_options());
    assert!(matches!(second, Err(Error::Locked { .. })), "{:?}", second.err());
    // Opening succeeds if the other store releases the directory lock shortly afterwards.
    let going = std::thread::spawn(move || {
        std::thread::sleep(std::time::Duration::from_millis(50));
        drop(first);
    });
    EmbeddedStore::open(&path, test_options()).unwrap();
    going.join().unwrap();
}

/// Batched reads and commits skip lookups in empty key ranges. Their results must match those of single-key
/// requests.
#[tokio::test]
async fn batched_requests_match_single_key_requests() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let key = |partition: &str, n: u32| Bytes::from(format!("p{partition}{n:04}"));
    let mutation = |key: Bytes, value: Option<&str>, check| Mutation {
        key,
        value: value.map(|value| Bytes::copy_from_slice(value.as_bytes())),
        check,
    };
    let commit = async |mutations: Vec<Mutation>| {
        let request = CommitRequest {
            start_ts: s.begin_timestamp().await.unwrap(),
            mutations,
            ..CommitRequest::default()
        };
        s.commit(request).await
    };
    for partition in ["A", "B"] {
        let there = (0..40).map(|n| mutation(key(partition, n * n), Some("x"), Check::MustNotExist));
        commit(there.collect()).await.unwrap();
        commit(vec![mutation(key(partition, 16), None, Check::Unchanged)])
            .await
            .unwrap();
    }
    let now = s.timestamp().await.unwrap();
    let ascending: Vec<Bytes> = ["A", "B", "C"]
        .iter()
        .flat_map(|partition| (0..1700).map(|n| key(partition, n)))
        .collect();
    let descending: Vec<Bytes> = ascending.iter().rev().cloned().collect();
    for keys in [ascending, descending] {
        let together = s.batch_get(&keys, now).await.unwrap();
        for (key, value) in keys.iter().zip(together) {
            assert_eq!(value, s.get(key, now).await.unwrap(), "{key:?}");
        }
    }
    // The commit fails if one of its many inserted keys already exists.
    let rows = |from: u32| {
        let keys = (from..from + 300).map(|n| key("A", n));
        keys.map(|key| mutation(key, Some("y"), Check::MustNotExist))
            .collect()
    };
    let refused = commit(rows(1000)).await;
    assert!(matches!(refused, Err(Error::KeyExists { key }) if key == b"pA1024"));
    commit(rows(2000)).await.unwrap();
}

#[tokio::test]
async fn timestamps_are_not_ahead_of_the_clock_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let (s, crashed) = (open(&dir), dir.path().join("crashed"));
    write(&s, &[("a", Some("1"))]).await;
    super::faults::copy(&s.core.path, &crashed);
    let s = EmbeddedStore::open(crashed, test_options()).unwrap();
    let committed = write(&s, &[("a", Some("2"))]).await;
    assert!(committed.millis() <= ilmenite_base::clock::wall_ms());
}
