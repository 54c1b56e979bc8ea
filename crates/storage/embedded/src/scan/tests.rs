//! Tests of how scans switch between read paths, using the production thresholds.

use super::*;
use crate::EmbeddedStore;
use crate::tests::production_options;
use ilmenite_storage_testing::conformance::{ingest, scan_all, write};
use ilmenite_storage_testing::fjall_control;
use ilmenite_store::Store;

const ROWS: usize = 10_000;
/// The number of rows that are updated repeatedly.
const HOT: usize = 20;

fn key(i: usize) -> String {
    format!("pA{i:05}")
}

/// Creates a store with rows in SSTs, and newer versions of the hot rows and every seventh row in the
/// memtable. Also returns the expected scan result.
async fn filled(dir: &tempfile::TempDir) -> (EmbeddedStore, Vec<(String, String)>) {
    let options = crate::EmbeddedOptions {
        sync: false,
        ..production_options()
    };
    let s = EmbeddedStore::open(dir.path().join("db"), options).unwrap();
    let at = s.timestamp().await.unwrap();
    let keys: Vec<String> = (0..ROWS).map(key).collect();
    let old: Vec<_> = keys.iter().map(|k| (k.as_str(), "old")).collect();
    ingest(&s, KeyRange::prefix(b"pA"), at, &old).await;
    let new: Vec<_> = keys
        .iter()
        .step_by(7)
        .map(|k| (k.as_str(), Some("new")))
        .collect();
    write(&s, &new).await;
    for round in 0..100 {
        let value = round.to_string();
        let hot: Vec<_> = keys[..HOT]
            .iter()
            .map(|k| (k.as_str(), Some(&value[..])))
            .collect();
        write(&s, &hot).await;
    }
    let expected = keys.into_iter().enumerate().map(|(i, key)| {
        let value = match i {
            0..HOT => "99",
            _ if i.is_multiple_of(7) => "new",
            _ => "old",
        };
        (key, value.to_owned())
    });
    (s, expected.collect())
}

/// Returns all rows in the range, and whether the scan was reading SSTs directly at the end. If `renew` is
/// set, the snapshot is renewed after each batch.
fn read(
    s: &EmbeddedStore,
    view: View,
    ts: Timestamp,
    range: &KeyRange,
    renew: bool,
) -> (Vec<(String, String)>, bool) {
    let options = ScanOptions {
        batch_bytes: 1 << 10,
        bypass_cache: true,
        ..ScanOptions::default()
    };
    let mut scan = EmbeddedScan::new(s.core.keyspaces.clone(), view, range, ts, options);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (mut rows, mut in_tables) = (Vec::new(), false);
    let mut batch = KvBatch::new();
    while scan.read_batch(&mut batch).unwrap() {
        rows.extend(batch.iter().map(|(k, v)| (text(k), text(v))));
        let entries = scan.cursor.as_ref().and_then(|cursor| cursor.iter.as_ref());
        if let Some(entries) = entries {
            in_tables = matches!(entries, EntryIter::Tables(_));
        }
        if renew {
            scan.renew(|_| true);
        }
    }
    (rows, in_tables)
}

#[tokio::test]
async fn scan_reads_ssts_directly_unless_they_are_newer_than_its_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let (s, expected) = filled(&dir).await;
    let ts = s.timestamp().await.unwrap();
    let keyspaces = &s.core.keyspaces;
    let keyspace = keyspaces.lookup(b"pA").unwrap();
    for (from, to) in [(0, ROWS), (5000, 5300)] {
        let (range, old) = (KeyRange::new(key(from), key(to)), keyspaces.view());
        write(&s, &[(&key(5100), None)]).await;
        fjall_control::compact(&keyspace.inner);
        // Retry, because a background compaction can force a scan to use fjall's iterator.
        let reads = (0..100).map(|_| read(&s, keyspaces.view(), ts, &range, false));
        let mut reads = reads.inspect(|(rows, _)| assert_eq!(*rows, expected[from..to]));
        assert!(reads.any(|(_, in_tables)| in_tables));
        assert_eq!(
            read(&s, old, ts, &range, false),
            (expected[from..to].to_vec(), false)
        );
    }
}

/// Checks bulk row copying on blocks that contain every condition that must end a run: old versions, delete
/// markers, range ends and limits.
#[tokio::test]
async fn bulk_copy_respects_versions_deletes_bounds_and_limits() {
    let dir = tempfile::tempdir().unwrap();
    let (s, mut expected) = filled(&dir).await;
    let gone: Vec<_> = expected.iter().step_by(11).map(|(key, _)| key.clone()).collect();
    write(&s, &Vec::from_iter(gone.iter().map(|key| (&key[..], None)))).await;
    expected.retain(|(key, _)| gone.binary_search(key).is_err());
    let ts = s.timestamp().await.unwrap();
    let later: Vec<_> = (0..ROWS).step_by(13).map(key).collect();
    write(
        &s,
        &Vec::from_iter(later.iter().map(|key| (&key[..], Some("later")))),
    )
    .await;
    let keyspace = s.core.keyspaces.lookup(b"pA").unwrap();
    for in_one_run in [false, true] {
        if in_one_run {
            fjall_control::flush_and_wait(&keyspace.inner);
            fjall_control::compact(&keyspace.inner);
        }
        for (from, to, limit) in [
            (0, 9000, usize::MAX),
            (100, 103, 9),
            (100, 900, 3),
            (2000, 7001, 4000),
        ] {
            let options = ScanOptions {
                limit,
                bypass_cache: true,
                ..ScanOptions::default()
            };
            let range = KeyRange::new(expected[from].0.clone(), expected[to].0.clone());
            let rows = scan_all(&s, range, ts, options).await;
            assert_eq!(rows, expected[from..to][..limit.min(to - from)]);
        }
        // Read as an index join does: ranges of 1 to 40 rows, in batches that sometimes end in the middle of
        // a range.
        let spans = Vec::from_iter((0..200usize).map(|nth| (40 * nth, 40 * nth + 1 + nth % 40)));
        let range =
            |(from, to): &(usize, usize)| KeyRange::new(expected[*from].0.clone(), expected[*to].0.clone());
        let mut ranges: VecDeque<KeyRange> = spans.iter().map(range).collect();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (mut rows, mut batch) = (Vec::<(String, String)>::new(), KvBatch::new());
        while !ranges.is_empty() {
            s.read_ranges(&mut ranges, ts, &mut batch, 1000, false)
                .await
                .unwrap();
            rows.extend(batch.iter().map(|(k, v)| (text(k), text(v))));
        }
        let wanted = spans.iter().flat_map(|(from, to)| &expected[*from..*to]);
        assert_eq!(rows, wanted.cloned().collect::<Vec<_>>());
    }
}

/// Renewing a scan's snapshot must not change its results. Renewal is needed because a fjall snapshot pins
/// all later writes in memory.
#[tokio::test]
async fn snapshot_renewal_does_not_change_scan_results() {
    let dir = tempfile::tempdir().unwrap();
    let (s, expected) = filled(&dir).await;
    let ts = s.timestamp().await.unwrap();
    let newer: Vec<_> = expected
        .iter()
        .step_by(3)
        .map(|(key, _)| (&key[..], None))
        .collect();
    write(&s, &newer).await;
    let (rows, _) = read(&s, s.core.keyspaces.view(), ts, &KeyRange::prefix(b"pA"), true);
    assert_eq!(rows, expected);

    let options = ScanOptions {
        batch_bytes: 1 << 10,
        bypass_cache: true,
        ..ScanOptions::default()
    };
    let range = KeyRange::prefix(b"pA");
    let mut scan = EmbeddedScan::new(
        s.core.keyspaces.clone(),
        s.core.keyspaces.view(),
        &range,
        ts,
        options,
    );
    let mut batch = KvBatch::new();
    let mut count = 0;
    while scan.read_batch(&mut batch).unwrap() {
        count += batch.len();
        let first = std::str::from_utf8(batch.key(0)).unwrap().to_owned();
        write(
            &s,
            &[(&first, Some("later")), (&expected[ROWS - 1].0, Some("later"))],
        )
        .await;
        scan.renew(|_| true);
    }
    assert_eq!(count, ROWS);
}

#[tokio::test]
async fn scan_of_many_old_versions_switches_to_the_cache_with_the_same_results() {
    let dir = tempfile::tempdir().unwrap();
    let (s, expected) = filled(&dir).await;
    let ts = s.timestamp().await.unwrap();
    let keyspace = s.core.keyspaces.lookup(b"pA").unwrap();
    let in_cache = |i: usize| keyspace.cache.lookup(&key(i).as_bytes()[2..], ts).is_some();
    let cold = KeyRange::new(key(8001), key(8050));
    let options = ScanOptions::default();
    assert_eq!(scan_all(&s, cold, ts, options).await, expected[8001..8050]);
    assert!(!in_cache(8010), "most of its entries were of use");
    for _ in 0..2 {
        let rows = scan_all(&s, KeyRange::prefix(b"pA"), ts, options).await;
        assert_eq!(rows, expected);
        assert!(in_cache(HOT - 1), "100 versions of each hot row");
    }
    let reverse = ScanOptions {
        reverse: true,
        ..options
    };
    let mut rows = scan_all(&s, KeyRange::prefix(b"pA"), ts, reverse).await;
    rows.reverse();
    assert_eq!(rows, expected);
}

#[tokio::test]
async fn short_scan_does_not_reallocate_its_batch() {
    let dir = tempfile::tempdir().unwrap();
    let (s, _) = filled(&dir).await;
    let ts = s.timestamp().await.unwrap();
    for reverse in [false, true] {
        let room = |rows: usize, limit: usize| {
            let options = ScanOptions {
                reverse,
                limit,
                bypass_cache: true,
                ..ScanOptions::default()
            };
            let (keyspaces, range) = (&s.core.keyspaces, KeyRange::new(key(100), key(100 + rows)));
            let mut scan = EmbeddedScan::new(keyspaces.clone(), keyspaces.view(), &range, ts, options);
            let mut batch = KvBatch::new();
            scan.read_batch(&mut batch).unwrap();
            assert_eq!(batch.len(), rows.min(limit));
            batch.capacity_bytes()
        };
        assert_eq!(room(100, usize::MAX), room(2, usize::MAX));
        assert!(room(100, 1) < 100);
    }
}

#[tokio::test]
async fn scan_merges_rewritten_rows_in_bulk() {
    let dir = tempfile::tempdir().unwrap();
    let (s, mut expected) = filled(&dir).await;
    let before = (s.timestamp().await.unwrap(), expected.clone());
    for (step, value) in [(1, "first"), (3, "second")] {
        let rewritten = expected.iter_mut().step_by(step).map(|(key, row)| {
            value.clone_into(row);
            (&key[..], value)
        });
        let (rows, at) = (Vec::from_iter(rewritten), s.timestamp().await.unwrap());
        ingest(&s, KeyRange::prefix(b"pA"), at, &rows).await;
    }
    write(&s, &[(&expected.remove(5000).0, None)]).await;
    let after = (s.timestamp().await.unwrap(), expected);
    let range = KeyRange::new(key(0), key(9000));
    for ((ts, rows), len) in [(before, 9000), (after, 8999)] {
        // Retry, because a background compaction can force a scan to use fjall's iterator.
        let reads_ssts = (0..100).any(|_| {
            STEPS.set(0);
            let (found, in_tables) = read(&s, s.core.keyspaces.view(), ts, &range, false);
            assert_eq!(found, rows[..len]);
            in_tables && (len == 9000 || STEPS.get() < ROWS / 4)
        });
        assert!(reads_ssts, "{} steps", STEPS.get());
    }
}
