//! Tests of pending ingests, which write into ranges that are in use.

use std::sync::atomic::{AtomicBool, Ordering};

use super::staged::{lock, stage, until_garbage};
use super::*;
use ilmenite_storage_testing::conformance::mutation;
use ilmenite_store::{PendingIngests, Precondition, Result};

const NOW: Duration = Duration::ZERO;

fn pending(s: &EmbeddedStore) -> &dyn PendingIngests {
    s.pending_ingests().unwrap()
}

async fn begin(s: &EmbeddedStore) -> Timestamp {
    let ts = pending(s).timestamp().await.unwrap();
    pending(s).open(ts, &[b("pB"), b("pA")]).await.unwrap();
    ts
}

async fn add(s: &EmbeddedStore, ts: Timestamp, keys: &[&str]) {
    let rows: Vec<_> = keys.iter().map(|key| (*key, "new")).collect();
    ingest(s, KeyRange::default(), ts, &rows).await;
}

/// Returns the number of ingested pairs, and each conflicting key with its committed value.
async fn read_back(s: &EmbeddedStore, ranges: Vec<KeyRange>, ts: Timestamp) -> (usize, Vec<String>) {
    let (mut batch, mut clashes, mut all) = (KvBatch::new(), Vec::new(), (0, Vec::new()));
    for range in ranges {
        let mut read = pending(s).read_back(range, ts).await.unwrap();
        while read.next_batch(&mut batch, &mut clashes).await.unwrap() {
            assert!(batch.iter().all(|(_, value)| value == b"new"));
            all.0 += batch.len();
            for clash in &clashes {
                let parts = [&clash.key[..], clash.committed.as_deref().unwrap_or(b"-")];
                all.1.push(String::from_utf8(parts.join(&b' ')).unwrap());
            }
        }
    }
    all
}

async fn check(s: &EmbeddedStore, ts: Timestamp) -> (usize, Vec<String>) {
    read_back(s, pending(s).ranges(ts), ts).await
}

/// Publishes the pending ingest, with the precondition that the key `needs` does not exist.
async fn publish(s: &EmbeddedStore, ts: Timestamp, needs: &str) -> Result<Timestamp> {
    let request = CommitRequest {
        start_ts: s.begin_timestamp().await.unwrap(),
        preconditions: vec![Precondition {
            key: b(needs),
            value: None,
        }],
        publishes: Some(ts),
        ..CommitRequest::default()
    };
    s.commit(request).await
}

async fn keys(s: &EmbeddedStore, ts: Timestamp) -> Vec<String> {
    let all = scan_all(s, KeyRange::prefix(b"p"), ts, ScanOptions::default()).await;
    all.into_iter().map(|(key, _)| key).collect()
}

async fn keys_now(s: &EmbeddedStore) -> Vec<String> {
    keys(s, Store::timestamp(s).await.unwrap()).await
}

async fn is_free(s: &EmbeddedStore, key: &str) -> bool {
    let start_ts = s.begin_timestamp().await.unwrap();
    let locked = lock(s, start_ts, key, NOW).await;
    s.unlock(start_ts, None).await.unwrap();
    assert!(matches!(locked, Ok(_) | Err(Error::LockNotAvailable { .. })));
    locked.is_ok()
}

async fn reopen(s: Arc<EmbeddedStore>, dir: &tempfile::TempDir) -> Arc<EmbeddedStore> {
    s.close().await.unwrap();
    drop(s);
    open(dir)
}

#[tokio::test]
async fn pending_ingest_survives_restarts_and_failed_commits_and_publishes_atomically() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write(&s, &[("pA2", Some("old")), ("there", Some(""))]).await;
    let ts = begin(&s).await;
    add(&s, ts, &["pA1", "pA3"]).await;
    assert_eq!(pending(&s).ranges(ts), [KeyRange::new("pA1", "pA3\0")]);
    let s = reopen(s, &dir).await;
    add(&s, ts, &["pB1"]).await;
    // Ingesting the same key twice is idempotent.
    add(&s, ts, &["pA3"]).await;
    write(&s, &[("pA4", Some("meanwhile"))]).await;
    assert_eq!(check(&s, ts).await, (3, vec![]));
    assert!(publish(&s, ts, "there").await.is_err());
    s.run_gc().unwrap();
    assert_eq!(keys_now(&s).await, ["pA2", "pA4"]);
    assert!(is_free(&s, "pA2").await && !is_free(&s, "pA1").await);

    let (writer, before) = (
        s.begin_timestamp().await.unwrap(),
        Store::timestamp(&*s).await.unwrap(),
    );
    let waits = lock(&s, writer, "pA1", Duration::from_secs(60));
    let (waited, published) = tokio::join!(biased; waits, publish(&s, ts, "absent"));
    let commit_ts = published.unwrap();
    assert!(matches!(waited, Err(Error::WriteConflict { conflict_ts, .. }) if conflict_ts == commit_ts));
    pending(&s).abandon(ts).await.unwrap();
    let s = reopen(s, &dir).await;
    assert_eq!(keys(&s, before).await, ["pA2", "pA4"]);
    assert_eq!(keys_now(&s).await, ["pA1", "pA2", "pA3", "pA4", "pB1"]);
    assert!(is_free(&s, "pA1").await);
    assert!(s.ingest(KeyRange::default(), ts).await.is_err());
}

#[tokio::test]
async fn abandoned_ingest_cannot_be_reopened_and_is_garbage_collected() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let ts = begin(&s).await;
    add(&s, ts, &["pA1", "pA2"]).await;
    let mut elsewhere = s.ingest(KeyRange::default(), ts).await.unwrap();
    let mut batch = KvBatch::new();
    batch.push(b"pC1", b"new");
    assert!(matches!(
        elsewhere.write(&batch).await,
        Err(Error::IngestOrder(_))
    ));
    drop(elsewhere);
    let writer = s.begin_timestamp().await.unwrap();
    let waits = lock(&s, writer, "pA1", Duration::from_secs(60));
    let (waited, abandoned) = tokio::join!(biased; waits, pending(&s).abandon(ts));
    assert_eq!((waited.unwrap(), abandoned.is_ok()), (vec![None], true));

    let s = reopen(s, &dir).await;
    assert!(is_free(&s, "pA1").await);
    assert!(pending(&s).open(ts, &[b("pA")]).await.is_err());
    assert!(publish(&s, ts, "absent").await.is_err());
    until_garbage(&s).await;
    assert_eq!(s.run_gc().unwrap(), 2);
    assert!(keys_now(&s).await.is_empty());

    // Abandoning the ingest again after garbage collection must not change its metadata row, because a
    // replica that has not collected garbage yet needs the row's list of tables and indexes.
    let ts = begin(&s).await;
    add(&s, ts, &["pA1"]).await;
    pending(&s).abandon(ts).await.unwrap();
    let key = [crate::meta::STAGED, &ts.0.to_be_bytes()].concat();
    let row = || s.core.keyspaces.meta.get(&key).unwrap().unwrap();
    let before = row();
    until_garbage(&s).await;
    assert_eq!(s.run_gc().unwrap(), 1);
    pending(&s).abandon(ts).await.unwrap();
    assert_eq!(row(), before);
}

#[tokio::test]
async fn read_back_reports_every_conflicting_key() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let old = ["pA1", "pA2", "pA3", "pA4", "pAx"].map(|key| (key, Some("old")));
    write(&s, &old).await;
    write(&s, &[("pA2", None)]).await;
    let (large, undone) = (
        s.begin_timestamp().await.unwrap(),
        s.begin_timestamp().await.unwrap(),
    );
    stage(&s, large, &[("pA7", Some("staged"))]).await.unwrap();
    stage(&s, undone, &[("pA9", Some("staged"))]).await.unwrap();
    let ts = begin(&s).await;
    let later = Some("later");
    write(
        &s,
        &[
            ("pA3", later),
            ("pA4", None),
            ("pA5", later),
            ("pA6", later),
            ("pAx", later),
        ],
    )
    .await;
    write(&s, &[("pA6", None)]).await;
    stage(&s, large, &[("pA8", Some("staged"))]).await.unwrap();
    stage(&s, undone, &[("pAa", Some("staged"))]).await.unwrap();
    s.unlock(undone, None).await.unwrap();
    let all = "0123456789az"
        .chars()
        .map(|c| format!("pA{c}"))
        .collect::<Vec<_>>();
    add(&s, ts, &all.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let clashes = [
        "pA1 old",
        "pA3 later",
        "pA4 -",
        "pA5 later",
        "pA6 -",
        "pA7 -",
        "pA8 -",
    ];
    let expected = (all.len(), clashes.map(String::from).to_vec());
    assert_eq!(check(&s, ts).await, expected);
    for cut in ["pA3", "pA3\0", "pAx"] {
        let ranges = vec![KeyRange::new("p", cut), KeyRange::new(cut, "q")];
        assert_eq!(read_back(&s, ranges, ts).await, expected, "{cut:?}");
    }
}

/// A transaction that locked a key before the ingest has not seen the ingested version, and commits without
/// checking again. The read-back must wait for it and report the conflict.
#[tokio::test]
async fn read_back_waits_for_locks_taken_before_the_ingest() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let (writer, idler) = (
        s.begin_timestamp().await.unwrap(),
        s.begin_timestamp().await.unwrap(),
    );
    lock(&s, writer, "pA1", NOW).await.unwrap();
    lock(&s, idler, "pA2", NOW).await.unwrap();
    let ts = begin(&s).await;
    add(&s, ts, &["pA1", "pA2", "pA3"]).await;
    let commits = s.commit(CommitRequest {
        start_ts: writer,
        mutations: vec![mutation("pA1", Some("locked"), Check::None)],
        ..CommitRequest::default()
    });
    let (checked, committed) = tokio::join!(biased; check(&s, ts), commits);
    committed.unwrap();
    assert_eq!(checked.1, ["pA1 locked", "pA2 -"]);
}

/// Inserts every second key of the round until `stop` is set, with pessimistic locks if `first` is 0 and
/// optimistically otherwise. Returns the inserted keys with their values.
async fn insert(s: Arc<EmbeddedStore>, round: usize, first: usize, stop: Arc<AtomicBool>) -> Vec<String> {
    let mut inserted = Vec::new();
    for at in (first..KEYS)
        .step_by(2)
        .take_while(|_| !stop.load(Ordering::Relaxed))
    {
        let (key, start_ts) = (key_of(round, at), s.begin_timestamp().await.unwrap());
        let check = [Check::None, Check::MustNotExist][first];
        let is_free = check != Check::None || lock(&s, start_ts, &key, NOW).await.is_ok_and(|v| v == [None]);
        tokio::task::yield_now().await;
        let request = CommitRequest {
            start_ts,
            mutations: vec![mutation(&key, Some("own"), check)],
            ..CommitRequest::default()
        };
        match is_free && s.commit(request).await.is_ok() {
            true => inserted.push(format!("{key} own")),
            false => s.unlock(start_ts, None).await.unwrap(),
        }
    }
    inserted
}

const KEYS: usize = 20_000;

fn key_of(round: usize, at: usize) -> String {
    format!("pA{round}{at:05}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn read_back_detects_all_concurrent_inserts() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    for round in 0..by_tier(1, 5) {
        let (ts, stop) = (begin(&s).await, Arc::new(AtomicBool::new(false)));
        let writers = [0, 1].map(|first| tokio::spawn(insert(s.clone(), round, first, stop.clone())));
        let all: Vec<String> = (0..KEYS).map(|at| key_of(round, at)).collect();
        add(&s, ts, &all.iter().map(String::as_str).collect::<Vec<_>>()).await;
        let (count, clashes) = check(&s, ts).await;
        stop.store(true, Ordering::Relaxed);
        let mut inserted = Vec::new();
        for writer in writers {
            inserted.extend(writer.await.unwrap());
        }
        inserted.sort();
        // Compare only the keys, because on a slow machine a writer may hold its lock longer than the
        // read-back waits.
        let keys = |all: &[String]| all.iter().map(|one| one[..8].to_owned()).collect::<Vec<_>>();
        let (clashes, inserted) = (keys(&clashes), keys(&inserted));
        assert!(inserted.iter().all(|key| clashes.binary_search(key).is_ok()));
        assert!(count == KEYS && clashes.len() <= inserted.len() + 2);
        pending(&s).abandon(ts).await.unwrap();
    }
}

/// The TiKV protocol cannot end a pending ingest, so an import that is cancelled through it would leave the
/// ingest open.
#[tokio::test]
async fn pending_ingest_is_abandoned_when_the_store_is_opened_for_the_network() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write(&s, &[("pA2", Some("old"))]).await;
    let ts = begin(&s).await;
    add(&s, ts, &["pA1", "pA3"]).await;
    assert!(!is_free(&s, "pA1").await);
    drop(s);
    let served = EmbeddedOptions {
        two_phase: true,
        gc_life_time: Duration::ZERO,
        ..test_options()
    };
    let s = open_with(&dir, served);
    assert!(is_free(&s, "pA1").await);
    drop(s);

    let s = super::gc::open_gc(&dir);
    assert!(is_free(&s, "pA3").await);
    assert!(matches!(publish(&s, ts, "absent").await, Err(Error::Aborted(_))));
    super::gc::settle().await;
    assert_eq!(s.run_gc().unwrap(), 2);
    assert!(s.gc_safe_point().await.unwrap() > ts);
    assert_eq!(keys_now(&s).await, ["pA2"]);
}
