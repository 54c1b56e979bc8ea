//! Tests of the change feed beyond the conformance suite: large transactions, overflow, restarts, garbage
//! collection and durability.

use super::gc::{open_gc, settle};
use super::staged::stage;
use super::*;
use crate::LogOptions;
use ilmenite_storage_testing::conformance::changes::{CheckedFeed, change, feed_request};
use ilmenite_storage_testing::conformance::mutation;
use ilmenite_storage_testing::fjall_control;
use ilmenite_store::{Durability, FeedEvent};

const HOUR: Duration = Duration::from_secs(3600);

async fn now(s: &EmbeddedStore) -> Timestamp {
    s.timestamp().await.unwrap()
}

/// Opens a feed that has finished its first scan.
async fn live_feed(s: &EmbeddedStore) -> CheckedFeed {
    let mut feed = CheckedFeed::open(s, now(s).await).await;
    assert_eq!(feed.next_commit().await, None);
    feed
}

#[tokio::test]
async fn staged_writes_and_pending_ingests_appear_in_the_commit_that_publishes_them() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write(&s, &[("pA1", Some("0")), ("pA2", Some("0")), ("pA3", Some("0"))]).await;
    let [large, abandoned] = [
        s.begin_timestamp().await.unwrap(),
        s.begin_timestamp().await.unwrap(),
    ];
    stage(
        &s,
        large,
        &[("pA1", Some("1")), ("pA2", None), ("pA3", Some("1"))],
    )
    .await
    .unwrap();
    stage(&s, abandoned, &[("pA7", Some("never"))]).await.unwrap();
    let ingests = s.pending_ingests().unwrap();
    let pending = ingests.timestamp().await.unwrap();
    ingests.open(pending, &[b("pB")]).await.unwrap();
    ingest(&*s, KeyRange::default(), pending, &[("pB2", "imported")]).await;
    let before_restart = {
        // The feed starts after this sequence mark, although it needs the SSTs that were written before it.
        s.run_gc().unwrap();
        let mut feed = live_feed(&s).await;
        let start = feed.position;
        stage(&s, large, &[("pA1", Some("2")), ("pA3", Some("0"))])
            .await
            .unwrap();
        s.unlock(abandoned, None).await.unwrap();
        let small = write(&s, &[("pA4", Some("small"))]).await;
        let commit = |start_ts, key, publishes| CommitRequest {
            start_ts,
            mutations: vec![mutation(key, Some("last"), Check::None)],
            publishes,
            ..CommitRequest::default()
        };
        let large = s.commit(commit(large, "a", None)).await.unwrap();
        let publisher = s.begin_timestamp().await.unwrap();
        let published = s.commit(commit(publisher, "pB1", Some(pending))).await.unwrap();
        let of_large = vec![
            change("a", None, Some("last")),
            change("pA1", Some("0"), Some("2")),
            change("pA2", Some("0"), None),
        ];
        let imported = vec![
            change("pB1", None, Some("last")),
            change("pB2", None, Some("imported")),
        ];
        let small = (small, vec![change("pA4", None, Some("small"))]);
        let expected = vec![small, (large, of_large), (published, imported)];
        assert_eq!(feed.read_to(published).await, expected);
        (start, expected)
    };
    let at = s.ingest_timestamp().await.unwrap();
    ingest(&*s, KeyRange::default(), at, &[("pA9", "backfilled")]).await;
    drop(s);

    let (s, (start, expected)) = (open(&dir), before_restart);
    let mut feed = CheckedFeed::open(&*s, start).await;
    assert_eq!(feed.read_to(now(&s).await).await, expected);
}

#[tokio::test]
async fn slow_consumer_falls_back_to_stored_versions() {
    let dir = tempfile::tempdir().unwrap();
    let options = EmbeddedOptions {
        sync: false,
        ..test_options()
    };
    let s = open_with(&dir, options);
    let mut feed = live_feed(&s).await;
    let watch = s.watch_commits();
    let (mut expected, mut old) = (Vec::new(), None);
    for round in 0..300 {
        let new = round.to_string();
        let ts = write(&s, &[("pA1", Some(&new))]).await;
        expected.push((ts, vec![change("pA1", old.as_deref(), Some(&new))]));
        old = Some(new);
    }
    let queued = watch.take();
    assert!(queued.is_incomplete && queued.commits.is_empty());
    assert_eq!(feed.read_to(now(&s).await).await, expected);
    drop((feed, watch));
    assert!(!s.core.subscribers.has_any());
}

#[tokio::test]
async fn waiting_feed_wakes_for_its_own_keys_and_when_the_store_closes() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let mut feed = live_feed(&s).await.feed;
    let writes = async {
        write(&s, &[("m", Some("outside"))]).await;
        write(&s, &[("pA1", Some("1"))]).await
    };
    let woken = async {
        let (event, commit_ts) = tokio::join!(biased; feed.next(HOUR), writes);
        assert!(matches!(event, Ok(FeedEvent::Changes(batch)) if batch.commit_ts == commit_ts));
        assert!(tokio::join!(biased; feed.next(HOUR), s.close()).0.is_err());
    };
    tokio::time::timeout(Duration::from_secs(120), woken)
        .await
        .unwrap();
}

#[tokio::test]
async fn scan_skips_the_ssts_from_before_its_start() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let flush =
        |s: &EmbeddedStore| fjall_control::flush_and_wait(&s.core.keyspaces.lookup(b"pA").unwrap().inner);
    let keys: Vec<String> = (0..10_000).map(|n| format!("pA{n:05}")).collect();
    let rows: Vec<_> = keys.iter().map(|key| (key.as_str(), "old")).collect();
    ingest(
        &*s,
        KeyRange::default(),
        s.ingest_timestamp().await.unwrap(),
        &rows,
    )
    .await;
    s.run_gc().unwrap();
    let start = now(&s).await;
    write(&s, &[("pA00000", None), ("pA09999", None)]).await;
    flush(&s);
    write(&s, &[("pA05000", None)]).await;
    drop(s);

    let s = open(&dir);
    let mut scan = s.watch_commits().scan(&KeyRange::prefix(b"pA"), start).unwrap();
    // Examining the old rows would take several batches.
    assert_eq!(scan.next_batch().await.unwrap().unwrap().len(), 3);
    assert!(scan.next_batch().await.unwrap().is_none());
}

#[tokio::test]
async fn feed_below_the_safe_point_fails_and_old_metadata_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let s = open_gc(&dir);
    let mut overtaken = live_feed(&s).await;
    write(&s, &[("pA1", Some("1"))]).await;
    let at = s.ingest_timestamp().await.unwrap();
    ingest(&*s, KeyRange::default(), at, &[("pA2", "2")]).await;
    settle().await;
    s.run_gc().unwrap();
    let reopened = s.changes(feed_request(overtaken.position)).await;
    assert!(matches!(reopened, Err(Error::SnapshotTooOld { .. })));
    let next = overtaken.feed.next(HOUR).await;
    assert!(matches!(next, Err(Error::SnapshotTooOld { .. })));
    assert!(!s.watch_commits().is_ingested(at).unwrap());
}

#[tokio::test]
async fn only_unsynced_commits_need_a_sync() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let watch = s.watch_commits();
    for (durability, needs_sync) in [(Durability::Sync, false), (Durability::Relaxed, true)] {
        let request = CommitRequest {
            start_ts: s.begin_timestamp().await.unwrap(),
            mutations: vec![mutation("pA1", Some("1"), Check::None)],
            durability,
            ..CommitRequest::default()
        };
        s.commit(request).await.unwrap();
        assert_eq!(watch.take().needs_sync, needs_sync);
    }
}

#[tokio::test]
async fn commit_is_reported_only_after_it_is_shipped() {
    let dir = tempfile::tempdir().unwrap();
    let log = LogOptions {
        sync: false,
        spool_bytes: 1 << 30,
        shipped: None,
    };
    let options = EmbeddedOptions {
        log: Some(log),
        ..test_options()
    };
    let s = open_with(&dir, options);
    let log = s.log().unwrap();
    log.based(Some(log.end().timeline));
    let mut feed = live_feed(&s).await;
    let commit_ts = write(&s, &[("pA1", Some("1"))]).await;
    for _ in 0..3 {
        assert_eq!(feed.next_commit().await, None);
        assert!(feed.position < commit_ts);
    }
    log.shipped(log.end(), commit_ts);
    assert_eq!(feed.read_to(commit_ts).await.len(), 1);
}
