use std::time::Duration;

use super::fill::{fill, read};
use super::*;
use crate::keyspaces::VersionedKeyspace;
use crate::staged::StagedCommit;
use crate::tests::{SMALL_THRESHOLDS, open, test_options};
use crate::{EmbeddedOptions, EmbeddedStore};
use ilmenite_storage_testing::conformance::{mutation, scan_all, write};
use ilmenite_store::{Check, CommitRequest, Error, KeyRange, ScanOptions, Store};

fn key(i: usize) -> String {
    format!("pA{i:04}")
}

fn stored_key(i: usize) -> Vec<u8> {
    key(i).as_bytes()[2..].to_vec()
}

/// Fills a cached range from the first row. Returns the keyspace and that row's stored key.
fn filled(s: &EmbeddedStore) -> (Arc<VersionedKeyspace>, Vec<u8>) {
    let (keyspace, stored) = (cache_of(s), stored_key(0));
    fill(&s.core.keyspaces, &keyspace, &stored);
    (keyspace, stored)
}

async fn write_often(store: &EmbeddedStore, rows: usize, times: usize) {
    for time in 0..times {
        for i in 0..rows {
            write(store, &[(&key(i), Some(&time.to_string()))]).await;
        }
    }
}

async fn rows(store: &EmbeddedStore, ts: Timestamp) -> Vec<(String, String)> {
    scan_all(store, KeyRange::prefix(b"pA"), ts, ScanOptions::default()).await
}

fn cache_of(store: &EmbeddedStore) -> Arc<VersionedKeyspace> {
    store.core.keyspaces.lookup(b"pA").unwrap()
}

fn len(store: &EmbeddedStore) -> usize {
    cache_of(store).cache.ranges.read().len()
}

#[tokio::test]
async fn range_with_many_old_versions_is_cached_and_updated_by_commits() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write_often(&s, 10, 8).await;
    let ts = s.timestamp().await.unwrap();
    let before = rows(&s, ts).await;
    assert!(
        len(&s) >= 10 / SMALL_THRESHOLDS.cache_range_rows,
        "{} ranges",
        len(&s)
    );
    let keyspace = cache_of(&s);
    let stored = stored_key(9);
    assert_eq!(
        keyspace.cache.lookup(&stored, ts).unwrap().get(&stored),
        Some(&b"7"[..])
    );

    let changed = write(&*s, &[(&key(9), Some("new")), (&key(8), None)]).await;
    let cached = keyspace.cache.lookup(&stored, changed).unwrap();
    assert_eq!(cached.get(&stored), Some(&b"new"[..]));
    let mut after = before.clone();
    after[9].1 = "new".into();
    after.remove(8);
    assert_eq!(rows(&s, changed).await, after);
    // A reader with an older timestamp still sees the old rows.
    assert_eq!(rows(&s, ts).await, before);
    assert!(
        keyspace.cache.lookup_newest(&stored, ts).is_none(),
        "it was written since"
    );
}

#[tokio::test]
async fn unread_ranges_are_evicted_and_their_memory_is_released() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write_often(&s, 10, 8).await;
    let ts = s.timestamp().await.unwrap();
    rows(&s, ts).await;
    let shared = s.core.keyspaces.range_cache.clone();
    assert!(shared.used_bytes() > 0);
    let keyspace = cache_of(&s);
    for _ in 0..IDLE_TICKS {
        keyspace.cache.tick();
        assert!(len(&s) > 0, "they have been read not long ago");
    }
    keyspace.cache.tick();
    assert_eq!((len(&s), shared.used_bytes()), (0, 0));
}

#[tokio::test]
async fn reads_fall_back_to_storage_when_the_cache_is_full() {
    let dir = tempfile::tempdir().unwrap();
    let options = EmbeddedOptions {
        cache_bytes: 8 * RANGE_BYTES as u64,
        ..test_options()
    };
    let s = EmbeddedStore::open(dir.path().join("db"), options).unwrap();
    write_often(&s, 10, 8).await;
    let ts = s.timestamp().await.unwrap();
    let first = rows(&s, ts).await;
    // The cache has capacity for only one range.
    assert_eq!(len(&s), 1);
    assert_eq!(rows(&s, ts).await, first);
}

/// A commit to a range that is being filled invalidates the range, because the fill's snapshot may lack the
/// commit.
#[tokio::test]
async fn commit_during_a_cache_fill_is_not_lost() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write_often(&s, 2, 1).await;
    let keyspace = cache_of(&s);
    let stored = stored_key(0);
    let (range, limit) = keyspace.cache.announce(&stored).unwrap();
    let view = s.core.keyspaces.view();
    let ts = write(&*s, &[(&key(1), Some("new"))]).await;
    assert!(matches!(*range.state.lock(), State::Stale));
    let read = read(&s.core.keyspaces, &view, &keyspace, &stored, limit);
    assert_eq!(read.unwrap().unwrap().pairs.len(), 2);
    assert!(keyspace.cache.lookup(&stored, ts).is_none());
    // A later fill of the same range succeeds.
    fill(&s.core.keyspaces, &keyspace, &stored);
    let second = stored_key(1);
    assert_eq!(
        keyspace.cache.lookup(&second, ts).unwrap().get(&second),
        Some(&b"new"[..])
    );
}

/// Two-phase commits can be applied out of timestamp order. The cache cannot reconstruct the intermediate
/// states, so it must invalidate the range.
#[tokio::test]
async fn out_of_order_commit_invalidates_the_cached_range() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let old = s.timestamp().await.unwrap();
    write_often(&s, 2, 2).await;
    let (keyspace, stored) = filled(&s);
    let now = s.timestamp().await.unwrap();
    assert!(keyspace.cache.lookup(&stored, now).is_some());
    let second = stored_key(1);
    keyspace
        .cache
        .write([(&second[..], old, Some(&b"late"[..]))].into_iter());
    assert!(keyspace.cache.lookup(&stored, now).is_none());
}

/// When a large transaction commits, another transaction can immediately lock one of its keys and read the
/// row from the range cache. A stale cached row would cause the large transaction's update to be lost.
#[tokio::test]
async fn cache_is_cleared_before_a_large_transaction_appears_committed() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write_often(&s, 2, 1).await;
    let large = s.begin_timestamp().await.unwrap();
    let piece = vec![mutation(&key(0), Some("new"), Check::Unchanged)];
    s.stage(large).unwrap().write(piece).await.unwrap();
    let (keyspace, _) = filled(&s);
    let commit_ts = s.begin_timestamp().await.unwrap();

    let keyspaces = &s.core.keyspaces;
    let commit = StagedCommit::begin(keyspaces, large).unwrap();
    let (seen_ended, ended) = std::sync::mpsc::channel();
    std::thread::scope(|threads| {
        let copies = keyspace.cache.ranges.read();
        assert_eq!(copies.len(), 1);
        threads.spawn(|| commit.applied(commit_ts));
        threads.spawn(move || {
            while keyspaces.view().times.has_other_active_writers() {
                std::thread::yield_now();
            }
            seen_ended.send(()).unwrap();
        });
        assert!(ended.recv_timeout(Duration::from_millis(200)).is_err());
    });
    assert_eq!((ended.try_recv(), len(&s)), (Ok(()), 0));
}

async fn commit_row(
    s: &EmbeddedStore,
    start_ts: Timestamp,
    i: usize,
    check: Check,
) -> Result<Timestamp, Error> {
    let request = CommitRequest {
        start_ts,
        mutations: vec![mutation(&key(i), Some("mine"), check)],
        ..CommitRequest::default()
    };
    s.commit(request).await
}

#[tokio::test]
async fn conflict_check_uses_the_cache_only_if_the_range_is_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let begin = async || s.begin_timestamp().await.unwrap();
    write_often(&s, 2, 1).await;
    let before_the_copy = begin().await;
    write(&*s, &[(&key(1), None)]).await;
    let (keyspace, _) = filled(&s);
    let refused = commit_row(&s, before_the_copy, 1, Check::Unchanged).await;
    assert!(matches!(refused, Err(Error::WriteConflict { .. })), "{refused:?}");
    let refused = commit_row(&s, begin().await, 0, Check::MustNotExist).await;
    assert!(matches!(refused, Err(Error::KeyExists { .. })), "{refused:?}");

    let (first, second, beside) = (begin().await, begin().await, begin().await);
    commit_row(&s, first, 1, Check::MustNotExist).await.unwrap();
    let refused = commit_row(&s, second, 1, Check::Unchanged).await;
    assert!(matches!(refused, Err(Error::WriteConflict { .. })), "{refused:?}");
    let last = commit_row(&s, beside, 0, Check::Unchanged).await.unwrap();

    // Remove the row from the cache only. The insert succeeds, which proves that the check does not read
    // fjall, where the row still exists.
    let gone = stored_key(1);
    keyspace.cache.write([(&gone[..], last, None)].into_iter());
    commit_row(&s, begin().await, 1, Check::MustNotExist)
        .await
        .unwrap();
}

#[tokio::test]
async fn commit_conflicts_with_a_staged_write_that_is_not_in_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write_often(&s, 2, 1).await;
    let large = s.begin_timestamp().await.unwrap();
    let piece = vec![mutation(&key(0), Some("new"), Check::Unchanged)];
    let mut stage = s.stage(large).unwrap();
    stage.write(piece).await.unwrap();
    filled(&s);
    let start_ts = s.begin_timestamp().await.unwrap();
    let refused = commit_row(&s, start_ts, 0, Check::Unchanged).await;
    assert!(matches!(refused, Err(Error::WriteConflict { .. })), "{refused:?}");
}

#[tokio::test]
async fn scan_with_bypass_cache_ignores_cached_rows() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write_often(&s, 2, 4).await;
    let (keyspace, _) = filled(&s);
    let ts = s.timestamp().await.unwrap();
    // The scan starts in fjall and then finds the second row in the cache.
    let second = stored_key(1);
    keyspace
        .cache
        .write([(&second[..], ts, Some(&b"never stored"[..]))].into_iter());
    assert_eq!(rows(&s, ts).await[1].1, "never stored");
    let options = ScanOptions {
        bypass_cache: true,
        ..ScanOptions::default()
    };
    let read = scan_all(&*s, KeyRange::prefix(b"pA"), ts, options).await;
    assert_eq!(read[1], (key(1), "3".to_owned()));
}

#[tokio::test]
async fn repeated_nearby_point_reads_fill_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write_often(&s, 10, 1).await;
    let ts = s.timestamp().await.unwrap();
    let get = async |i: usize| s.get(key(i).as_bytes(), ts).await.unwrap();
    assert_eq!(get(4).await.as_deref(), Some(&b"0"[..]));
    assert_eq!(len(&s), 0, "one read says nothing");
    assert_eq!(get(5).await.as_deref(), Some(&b"0"[..]));
    assert_eq!(len(&s), 1);
    let keyspace = cache_of(&s);
    let stored = stored_key(6);
    assert!(
        keyspace.cache.lookup(&stored, ts).is_some(),
        "those behind it are copied, too"
    );
    assert_eq!(get(6).await.as_deref(), Some(&b"0"[..]));
}

#[tokio::test]
async fn cached_range_has_no_spare_capacity_and_scans_respect_the_end_bound() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write_often(&s, 3, 1).await;
    let (keyspace, stored) = filled(&s);
    let ts = s.timestamp().await.unwrap();
    let copy = keyspace.cache.lookup(&stored, ts).unwrap();
    let exact = KvBatch::with_capacity(3, copy.pairs.bytes());
    assert_eq!(copy.pairs.capacity_bytes(), exact.capacity_bytes());
    for (end, count) in [(key(1), 1), (key(1) + "\0", 2), (key(2), 2), (key(9), 3)] {
        let range = KeyRange::new(key(0), end);
        assert_eq!(
            scan_all(&*s, range, ts, ScanOptions::default()).await.len(),
            count
        );
    }
}
