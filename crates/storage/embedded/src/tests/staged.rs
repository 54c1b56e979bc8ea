//! Tests of transactions that are too large for memory. The visibility of their writes is tested in `model`.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use super::*;
use ilmenite_storage_testing::conformance::mutation;
use ilmenite_store::{LockRequest, Result};

pub(super) async fn stage(
    s: &EmbeddedStore,
    start_ts: Timestamp,
    pairs: &[(&str, Option<&str>)],
) -> Result<()> {
    let mutations = pairs.iter().map(|(k, v)| mutation(k, *v, Check::Unchanged));
    let kept = s.stage(start_ts).unwrap().write(mutations.collect()).await?;
    assert!(kept.is_empty());
    Ok(())
}

pub(super) async fn commit(s: &EmbeddedStore, start_ts: Timestamp) -> Timestamp {
    let request = CommitRequest {
        start_ts,
        ..CommitRequest::default()
    };
    s.commit(request).await.unwrap()
}

pub(super) async fn lock(
    s: &EmbeddedStore,
    start_ts: Timestamp,
    key: &str,
    wait: Duration,
) -> Result<Vec<Option<Bytes>>> {
    let request = LockRequest {
        start_ts,
        keys: vec![b(key)],
        for_update_ts: s.timestamp().await.unwrap(),
        wait,
        ..LockRequest::default()
    };
    Ok(s.lock(request).await?.values)
}

/// Waits until garbage collection can remove the rolled-back staged writes. Their writer thread must have
/// exited, which can happen shortly after the write returns.
pub(super) async fn until_garbage(s: &EmbeddedStore) {
    let began = std::time::Instant::now();
    while s.core.keyspaces.staged.garbage(b"pA").is_empty() {
        assert!(began.elapsed().as_secs() < 60, "it is still being written");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn staging_does_not_retain_the_input_buffer() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let batch = Bytes::from(b"pA1value".to_vec());
    let written = Mutation {
        key: batch.slice(..3),
        value: Some(batch.slice(3..)),
        check: Check::Unchanged,
    };
    let large = s.begin_timestamp().await.unwrap();
    s.stage(large).unwrap().write(vec![written]).await.unwrap();
    let committed = commit(&s, large).await;
    assert_eq!(s.get(b"pA1", committed).await.unwrap(), Some(b("value")));
    assert!(batch.is_unique());
}

#[tokio::test]
async fn pieces_in_key_order_do_not_wait_for_a_merge_that_is_not_due() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let keys = Vec::from_iter((10..40).map(|number| format!("pA{number}")));
    let load = s.begin_timestamp().await.unwrap();
    let rows = Vec::from_iter(keys.iter().map(|key| (key.as_str(), Some("old"))));
    stage(&s, load, &rows).await.unwrap();
    commit(&s, load).await;

    // The pieces overlap the loaded rows, but not each other. A futile wait takes ten seconds for each piece.
    let large = s.begin_timestamp().await.unwrap();
    let mut staged = s.stage(large).unwrap();
    let pieces = async {
        for key in &keys {
            let piece = vec![mutation(key, Some("new"), Check::Unchanged)];
            staged.write(piece).await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(60), pieces)
        .await
        .expect("the pieces are written without sleeping");
    commit(&s, large).await;
    assert_eq!(get_now(&s, "pA39").await.unwrap(), Some(b("new")));
}

#[tokio::test]
async fn lock_on_a_staged_key_waits_for_the_transaction_to_end() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write(&s, &[("pA1", Some("old")), ("pA2", Some("old"))]).await;
    let large = s.begin_timestamp().await.unwrap();
    lock(&s, large, "pA1", Duration::ZERO).await.unwrap();
    stage(&s, large, &[("pA1", Some("new"))]).await.unwrap();

    let other = s.begin_timestamp().await.unwrap();
    let refused = lock(&s, other, "pA1", Duration::ZERO).await;
    assert!(
        matches!(refused, Err(Error::LockNotAvailable { key, holder }) if key == b"pA1" && holder == large)
    );
    let refused = lock(&s, other, "pA1", Duration::from_millis(30)).await;
    assert!(matches!(refused, Err(Error::LockTimeout { key, .. }) if key == b"pA1"));
    let request = CommitRequest {
        start_ts: other,
        mutations: vec![mutation("pA1", Some("x"), Check::Unchanged)],
        ..CommitRequest::default()
    };
    assert!(matches!(
        s.commit(request).await,
        Err(Error::WriteConflict { .. })
    ));
    // The large transaction is not blocked by its own staged write.
    let own = lock(&s, large, "pA1", Duration::ZERO).await.unwrap();
    assert_eq!(own, [Some(b("new"))]);

    let waiting = tokio::spawn({
        let s = s.clone();
        async move { lock(&s, other, "pA1", Duration::from_secs(60)).await }
    });
    // The large transaction requests a key that the waiting transaction holds, which is a deadlock.
    lock(&s, other, "pA2", Duration::ZERO).await.unwrap();
    while s.core.transactions.locks.waits().is_empty() && !waiting.is_finished() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(!waiting.is_finished());
    let circle = lock(&s, large, "pA2", Duration::from_secs(60)).await;
    assert!(matches!(circle, Err(Error::Deadlock { .. })), "{circle:?}");
    commit(&s, large).await;
    // The waiter gets a write conflict, because the committed version is newer than its `for_update_ts`.
    assert!(matches!(waiting.await.unwrap(), Err(Error::WriteConflict { .. })));
    assert_eq!(
        lock(&s, other, "pA1", Duration::ZERO).await.unwrap(),
        [Some(b("new"))]
    );
    s.unlock(other, None).await.unwrap();
    assert_eq!(s.unfinished(), crate::OpenResourceCounts::default());
}

#[tokio::test]
async fn gc_removes_rolled_back_staged_writes() {
    let dir = tempfile::tempdir().unwrap();
    let s = super::gc::open_gc(&dir);
    write(&s, &[("pA1", Some("old"))]).await;
    let large = s.begin_timestamp().await.unwrap();
    stage(&s, large, &[("pA1", None), ("pB1", Some("new"))])
        .await
        .unwrap();
    s.unlock(large, None).await.unwrap();
    let entries = |s: &EmbeddedStore| {
        let keyspaces = s.core.keyspaces.all();
        let count = keyspaces.iter().map(|keyspace| keyspace.inner.len().unwrap());
        count.sum::<usize>()
    };
    let before = entries(&s);
    until_garbage(&s).await;
    assert_eq!(s.run_gc().unwrap(), 2);
    assert_eq!(entries(&s), before - 2);
    super::gc::settle().await;
    s.run_gc().unwrap();
    assert!(s.core.keyspaces.meta.prefix(crate::meta::STAGED).next().is_none());
    assert_eq!(
        s.get(b"pA1", s.timestamp().await.unwrap()).await.unwrap(),
        Some(b("old"))
    );
}

#[tokio::test]
async fn sweep_of_a_dropped_keyspace_does_not_affect_its_replacement() {
    let dir = tempfile::tempdir().unwrap();
    let s = super::gc::open_gc(&dir);
    let (keyspaces, shutdown) = (&s.core.keyspaces, &s.core.shutdown);
    write(&s, &[("pA1", Some("old"))]).await;
    // Keep a stale reference to the keyspace, as a slow garbage collection round would.
    let dropped = keyspaces.lookup(b"pA").unwrap();
    s.delete_range(KeyRange::prefix(b"pA")).await.unwrap();
    let large = s.begin_timestamp().await.unwrap();
    stage(&s, large, &[("pA1", Some("new"))]).await.unwrap();
    s.unlock(large, None).await.unwrap();
    until_garbage(&s).await;
    let rolled_back = keyspaces.staged.garbage(b"pA");
    crate::sweep::sweep(keyspaces, &dropped, Timestamp::ZERO, &rolled_back, shutdown).unwrap();
    super::gc::settle().await;
    s.run_gc().unwrap();
    assert_eq!(s.get(b"pA1", s.timestamp().await.unwrap()).await.unwrap(), None);
}

/// A commit must record which staged writes were undone, even if garbage collection has already removed them.
/// A replica may still have those versions and would otherwise treat them as committed.
#[tokio::test]
async fn commit_detaches_an_undone_piece_that_was_already_swept() {
    let dir = tempfile::tempdir().unwrap();
    let s = super::gc::open_gc(&dir);
    let large = s.begin_timestamp().await.unwrap();
    let mut pieces = s.stage(large).unwrap();
    let piece = |key: &str| vec![mutation(key, Some("v"), Check::Unchanged)];
    pieces.write(piece("pA1")).await.unwrap();
    pieces.undo_to(0);
    until_garbage(&s).await;
    assert_eq!(s.run_gc().unwrap(), 1);
    pieces.write(piece("pA2")).await.unwrap();
    commit(&s, large).await;
    let rows = s.core.keyspaces.meta.prefix(crate::meta::STAGED);
    let rows: Vec<_> = rows.map(|row| row.into_inner().unwrap().1).collect();
    let owners: Vec<_> = rows.iter().map(|row| &row[..8]).collect();
    assert_eq!(owners, [&[0u8; 8][..], &large.0.to_be_bytes()[..]]);
}

#[tokio::test]
async fn transaction_below_the_safe_point_cannot_stage_writes() {
    let dir = tempfile::tempdir().unwrap();
    let options = EmbeddedOptions {
        gc_life_time: Duration::ZERO,
        max_transaction_age: Duration::ZERO,
        ..test_options()
    };
    let s = EmbeddedStore::open(dir.path().join("db"), options).unwrap();
    let large = s.begin_timestamp().await.unwrap();
    super::gc::settle().await;
    s.run_gc().unwrap();
    let refused = stage(&s, large, &[("pA1", Some("v"))]).await;
    assert!(matches!(refused, Err(Error::SnapshotTooOld { .. })));
}

#[tokio::test]
async fn gc_retains_old_versions_for_readers_older_than_a_staged_commit() {
    let dir = tempfile::tempdir().unwrap();
    let s = super::gc::open_gc(&dir);
    write(&s, &[("pA1", Some("older"))]).await;
    write(&s, &[("pA1", Some("old")), ("pA2", Some("old"))]).await;
    let large = s.begin_timestamp().await.unwrap();
    stage(&s, large, &[("pA1", Some("new")), ("pA2", None)])
        .await
        .unwrap();
    let reader = s.begin_timestamp().await.unwrap();
    commit(&s, large).await;
    super::gc::settle().await;
    assert_eq!(s.run_gc().unwrap(), 1);
    let read = scan_all(&*s, KeyRange::default(), reader, ScanOptions::default()).await;
    assert_eq!(read, pairs(&[("pA1", "old"), ("pA2", "old")]));
    s.unlock(reader, None).await.unwrap();
    assert_eq!(s.run_gc().unwrap(), 3);
}

#[tokio::test]
async fn staging_a_key_modified_after_start_ts_is_a_write_conflict() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let large = s.begin_timestamp().await.unwrap();
    write(&s, &[("pA1", Some("newer"))]).await;
    let refused = stage(&s, large, &[("pA1", Some("x"))]).await;
    assert!(matches!(refused, Err(Error::WriteConflict { .. })));
    s.unlock(large, None).await.unwrap();
}

/// The environment variable that passes the data directory to the child process.
const CHILD: &str = "ILMENITE_STORE_TEST_STAGED";
const PIECES: usize = 4;

/// Stages and commits transactions until the process is killed.
async fn stage_until_killed(path: String) {
    let s = EmbeddedStore::open(path, test_options()).unwrap();
    loop {
        let large = s.begin_timestamp().await.unwrap();
        for piece in 0..PIECES {
            let keys = ["pA", "pB", "pC"].map(|prefix| format!("{prefix}{large}{piece}"));
            let pairs: Vec<_> = keys.iter().map(|key| (key.as_str(), Some("v"))).collect();
            stage(&s, large, &pairs).await.unwrap();
        }
        commit(&s, large).await;
        println!("ack {large}");
    }
}

#[tokio::test]
async fn large_transactions_stay_atomic_after_kill_9() {
    // This test starts itself again as its child process.
    if let Ok(path) = std::env::var(CHILD) {
        return stage_until_killed(path).await;
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let mut acknowledged = Vec::new();
    for round in 0..rounds(3, 6) as usize {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "tests::staged::large_transactions_stay_atomic_after_kill_9",
                "--exact",
                "--nocapture",
            ])
            .env(CHILD, &path)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let acks = lines
            .by_ref()
            .map_while(|line| line.ok())
            .filter(|line| line.contains("ack "));
        acknowledged.extend(acks.take(1 + round));
        // Kill the child at a varying point in its next transaction.
        std::thread::sleep(Duration::from_millis(7 * round as u64));
        child.kill().unwrap();
        child.wait().unwrap();

        let s = EmbeddedStore::open(&path, test_options()).unwrap();
        let now = s.timestamp().await.unwrap();
        let all = scan_all(&s, KeyRange::default(), now, ScanOptions::default()).await;
        let mut transactions = std::collections::BTreeMap::<_, usize>::new();
        for (key, _) in all.iter().filter(|(key, _)| key.starts_with('p')) {
            *transactions.entry(key[2..key.len() - 1].to_owned()).or_default() += 1;
        }
        assert!(
            transactions.values().all(|keys| *keys == 3 * PIECES),
            "{transactions:?}"
        );
        for line in &acknowledged {
            let (_, start_ts) = line.split_once("ack ").unwrap();
            assert!(transactions.contains_key(start_ts), "{line} in round {round}");
        }
        s.run_gc().unwrap();
        let again = scan_all(&s, KeyRange::default(), now, ScanOptions::default()).await;
        assert_eq!(again, all);
    }
}
