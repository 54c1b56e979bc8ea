//! Tests pipelined transactions, which flush their writes before they commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_base::memory::MemoryTracker;
use ilmenite_store::conformance::{b, mutation, scan_all, write};
use ilmenite_store::{
    Check, CommitOptions, CommitRequest, Error, KeyRange, KvBatch, LockRequest, Result, ScanOptions,
    StagedWrites, Store, StoreRef, Timestamp, Transaction, TxnMode,
};
use ilmenite_testkit::by_tier;
use tokio_util::sync::CancellationToken;

use crate::served::fault_injection::nuisance;
use crate::served::support::{RestartableStoreServer, options};

async fn flush(stage: &mut dyn StagedWrites, pairs: &[(&str, Option<&str>, Check)]) -> Result<()> {
    let mutations = pairs.iter().map(|(k, v, check)| mutation(k, *v, *check));
    let kept = stage.write(mutations.collect()).await?;
    assert!(kept.is_empty());
    Ok(())
}

async fn commit(s: &dyn Store, start_ts: Timestamp) -> Result<Timestamp> {
    s.commit(CommitRequest {
        start_ts,
        ..CommitRequest::default()
    })
    .await
}

async fn lock(s: &dyn Store, key: &str, wait: Duration) -> (Timestamp, Result<Vec<Option<Bytes>>>) {
    let start_ts = s.begin_timestamp().await.unwrap();
    let request = LockRequest {
        start_ts,
        keys: vec![b(key)],
        for_update_ts: start_ts,
        wait,
        shared: false,
        keep_on_conflict: false,
    };
    (start_ts, s.lock(request).await)
}

async fn value(s: &dyn Store, key: &str) -> Option<Bytes> {
    let ts = s.timestamp().await.unwrap();
    s.get(key.as_bytes(), ts).await.unwrap()
}

async fn scanned(
    stage: &dyn StagedWrites,
    range: &KeyRange,
    ts: Timestamp,
    options: ScanOptions,
) -> Vec<(Bytes, Bytes)> {
    let mut scan = stage.scan(range.clone(), ts, options).unwrap();
    let mut batch = KvBatch::new();
    let mut found = Vec::new();
    while scan.next_batch(&mut batch).await.unwrap() {
        found.extend(batch.iter().map(|(k, v)| (b(k), b(v))));
    }
    found
}

/// Starts a server with three regions, with one boundary in the middle of the test keys.
async fn served() -> RestartableStoreServer {
    let served = RestartableStoreServer::start().await;
    for at in ["pA0500", "pB"] {
        served.split(at).await;
    }
    served
}

const ROW_BYTES: usize = 1 << 20;

/// Writes `rows` rows of 1 MiB each through a transaction's write buffer.
async fn write_rows(s: &StoreRef, rows: usize) -> Transaction {
    let mut txn = Transaction::begin(s, TxnMode::Pessimistic).await.unwrap();
    txn.count_memory(&Arc::new(MemoryTracker::default()));
    txn.set_of_one_statement();
    for row in 0..rows {
        let key = format!("pA{row:04}");
        if txn.mode() == TxnMode::Pessimistic {
            let ts = s.timestamp().await.unwrap();
            txn.lock(vec![b(&key)], ts, Duration::ZERO).await.unwrap();
        }
        txn.put(key, vec![row as u8; ROW_BYTES], Check::None).unwrap();
        txn.stage_large().await.unwrap();
    }
    txn
}

/// The transaction writes far more than its buffer or a single commit can hold.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn transaction_above_the_size_limit_is_atomic() {
    const ROWS: usize = 200;
    let served = served().await;
    let s: StoreRef = served.connect().await;
    write(&*s, &[("pA0007", Some("old"))]).await;
    let count = async || {
        let ts = s.timestamp().await.unwrap();
        let keys = ScanOptions {
            key_only: true,
            ..ScanOptions::default()
        };
        scan_all(&*s, KeyRange::prefix(b"pA"), ts, keys).await.len()
    };

    let txn = write_rows(&s, ROWS).await;
    assert_eq!(txn.mode(), TxnMode::Optimistic, "it has no locks any more");
    assert!(txn.buffered_bytes() < 80 << 20, "{}", txn.buffered_bytes());
    assert_eq!(count().await, 1);
    txn.rollback().await.unwrap();
    assert_eq!(count().await, 1);
    assert_eq!(value(&*s, "pA0007").await, Some(b("old")));

    let mut txn = write_rows(&s, ROWS).await;
    assert!(txn.buffered_bytes() > ROW_BYTES);
    txn.before_commit().await.unwrap();
    assert_eq!(
        txn.buffered_bytes(),
        0,
        "nothing that takes long is left for the commit"
    );
    assert_eq!(count().await, 1);
    txn.commit(CommitOptions::default()).await.unwrap();
    assert_eq!(count().await, ROWS);
    let last = value(&*s, "pA0199").await.unwrap();
    assert!(last.len() == ROW_BYTES && last.iter().all(|byte| *byte == 199));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_transactions_without_partial_rollback_can_flush() {
    let served = RestartableStoreServer::start().await;
    let s = served.connect().await;
    let start_ts = s.begin_timestamp().await.unwrap();
    assert!(s.stage(start_ts, false).is_none());
    assert!(s.stage(start_ts, true).is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn flushed_locks_block_writers_but_not_readers() {
    let served = served().await;
    let s = served.connect().await;
    let other = served.connect().await;
    write(&*s, &[("pA1", Some("old")), ("pB1", Some("old"))]).await;
    let large = s.begin_timestamp().await.unwrap();
    let mut stage = s.stage(large, true).unwrap();
    let changes = [
        ("pA1", Some("new"), Check::Unchanged),
        ("pB1", None, Check::Unchanged),
        ("pB2", Some("new"), Check::MustNotExist),
    ];
    flush(&mut *stage, &changes).await.unwrap();

    // Readers bypass the flushed locks without waiting.
    let began = std::time::Instant::now();
    assert_eq!(value(&*other, "pA1").await, Some(b("old")));
    assert_eq!(value(&*other, "pB1").await, Some(b("old")));
    assert_eq!(value(&*other, "pB2").await, None);
    assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());

    // Writers wait for the transaction to end, subject to the usual lock timeout.
    let (waiter, refused) = lock(&*other, "pA1", Duration::from_millis(200)).await;
    assert!(matches!(refused, Err(Error::LockTimeout { holder, .. }) if holder == large));
    let request = CommitRequest {
        start_ts: waiter,
        mutations: vec![
            mutation("pA2", Some("x"), Check::None),
            mutation("pB2", Some("x"), Check::Unchanged),
        ],
        ..CommitRequest::default()
    };
    let refused = other.commit(request).await;
    assert!(matches!(refused, Err(Error::WriteConflict { .. })), "{refused:?}");
    other.unlock(waiter, None).await.unwrap();

    let waiting = tokio::spawn(async move { lock(&*other, "pB1", Duration::from_secs(60)).await.1 });
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(!waiting.is_finished());
    let committed = commit(&*s, large).await.unwrap();
    let found = waiting.await.unwrap();
    // The waiting transaction started before the lock holder committed, so it gets a write conflict and must
    // retry with a newer timestamp.
    assert!(matches!(found, Err(Error::WriteConflict { .. })), "{found:?}");
    let other = served.connect().await;
    assert_eq!(other.get(b"pA1", committed).await.unwrap(), Some(b("new")));
    assert_eq!(other.get(b"pA1", committed.prev()).await.unwrap(), Some(b("old")));
    assert_eq!(value(&*other, "pB1").await, None);
    assert_eq!(value(&*other, "pB2").await, Some(b("new")));
}

#[tokio::test(flavor = "multi_thread")]
async fn flush_conflicts_with_newer_writes_and_other_locks() {
    let served = served().await;
    let s = served.connect().await;
    let large = s.begin_timestamp().await.unwrap();
    write(&*s, &[("pA1", Some("newer"))]).await;
    for check in [Check::Unchanged, Check::None, Check::MustNotExist] {
        let mut stage = s.stage(large, true).unwrap();
        let refused = flush(&mut *stage, &[("pA1", Some("x"), check)]).await;
        assert!(
            matches!(refused, Err(Error::WriteConflict { .. })),
            "{check:?}: {refused:?}"
        );
    }
    s.unlock(large, None).await.unwrap();

    // A flush also conflicts with another transaction's pessimistic lock.
    let (holder, locked) = lock(&*s, "pA2", Duration::ZERO).await;
    locked.unwrap();
    let large = s.begin_timestamp().await.unwrap();
    let mut stage = s.stage(large, true).unwrap();
    let refused = flush(&mut *stage, &[("pA2", Some("x"), Check::Unchanged)]).await;
    assert!(
        matches!(refused, Err(Error::WriteConflict { conflict_ts, .. }) if conflict_ts == holder),
        "{refused:?}"
    );
    s.unlock(large, None).await.unwrap();
    assert_eq!(value(&*s, "pA1").await, Some(b("newer")));
}

/// Each reader that encounters a lock pushes the commit timestamp. Many readers must not starve the commit.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn many_readers_do_not_starve_the_commit() {
    let served = served().await;
    let s = served.connect().await;
    write(&*s, &[("pA1", Some("old"))]).await;
    let large = s.begin_timestamp().await.unwrap();
    let mut stage = s.stage(large, true).unwrap();
    flush(&mut *stage, &[("pA1", Some("new"), Check::Unchanged)])
        .await
        .unwrap();
    let stop = CancellationToken::new();
    let mut readers = Vec::new();
    for _ in 0..64 {
        let (s, stop) = (served.connect().await, stop.clone());
        readers.push(tokio::spawn(async move {
            let mut reads = 0;
            while !stop.is_cancelled() {
                assert!(value(&*s, "pA1").await.is_some());
                reads += 1;
            }
            reads
        }));
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    let committed = commit(&*s, large).await;
    stop.cancel();
    for reader in readers {
        assert!(reader.await.unwrap() > 0);
    }
    committed.unwrap();
    assert_eq!(value(&*s, "pA1").await, Some(b("new")));
}

/// After a dead client's locks expire, a transaction that encounters them rolls the client's transaction
/// back.
#[tokio::test(flavor = "multi_thread")]
async fn flushed_writes_of_a_dead_client_are_rolled_back() {
    let served = served().await;
    let mut mortal = options();
    mortal.lock_ttl = Duration::from_millis(600);
    mortal.heartbeat_interval = Duration::from_millis(100);
    let dying = served.connect_with(mortal).await;
    let s = served.connect().await;
    write(&*s, &[("pA1", Some("old"))]).await;
    let large = dying.begin_timestamp().await.unwrap();
    let mut stage = dying.stage(large, true).unwrap();
    let changes = [
        ("pA1", Some("new"), Check::Unchanged),
        ("pB1", Some("new"), Check::None),
    ];
    flush(&mut *stage, &changes).await.unwrap();
    // Heartbeats keep the locks alive while the client runs.
    tokio::time::sleep(Duration::from_millis(1200)).await;
    let (_, refused) = lock(&*s, "pB1", Duration::ZERO).await;
    assert!(
        matches!(refused, Err(Error::LockNotAvailable { .. })),
        "{refused:?}"
    );

    dying.close().await.unwrap();
    let (taker, locked) = lock(&*s, "pB1", Duration::from_secs(10)).await;
    assert_eq!(locked.unwrap(), [None]);
    s.unlock(taker, None).await.unwrap();
    assert_eq!(value(&*s, "pA1").await, Some(b("old")));
    write(&*s, &[("pA1", Some("mine"))]).await;
}

/// A transaction reads its own writes from every flush, through point reads and every kind of scan.
#[tokio::test(flavor = "multi_thread")]
async fn transaction_reads_its_own_flushed_writes() {
    let served = served().await;
    let s = served.connect().await;
    let mut expected: BTreeMap<String, String> = BTreeMap::new();
    for i in (0..900).step_by(3) {
        expected.insert(format!("pA{i:04}"), "old".into());
    }
    let old: Vec<_> = expected
        .iter()
        .map(|(k, v)| (k.as_str(), Some(v.as_str())))
        .collect();
    write(&*s, &old).await;

    let large = s.begin_timestamp().await.unwrap();
    let mut stage = s.stage(large, true).unwrap();
    // Later writes of other transactions are not visible.
    write(&*s, &[("pA0001", Some("another's")), ("pA0003", None)]).await;
    for round in 0..4 {
        let mut changes = Vec::new();
        for i in (2 + round..900).step_by(5 + round) {
            let key = format!("pA{i:04}");
            if i == 3 || i == 1 {
                continue;
            }
            let before = expected.get(&key);
            let change = match (before, i % 4) {
                // The key was deleted earlier or never existed.
                (None, _) => (Some(format!("in {round}")), Check::MustNotExist),
                (Some(_), 0 | 1) => (None, Check::Unchanged),
                (Some(_), _) => (Some(format!("again {round}")), Check::Unchanged),
            };
            match &change.0 {
                Some(value) => expected.insert(key.clone(), value.clone()),
                None => expected.remove(&key),
            };
            changes.push((key, change));
        }
        let changes: Vec<_> = changes
            .iter()
            .map(|(k, (v, check))| (k.as_str(), v.as_deref(), *check))
            .collect();
        flush(&mut *stage, &changes).await.unwrap();

        let keys: Vec<Bytes> = (0..900).map(|i| b(format!("pA{i:04}"))).collect();
        let values = stage.batch_get(&keys, large).await.unwrap();
        for (key, value) in keys.iter().zip(values) {
            let expected = expected.get(std::str::from_utf8(key).unwrap());
            assert_eq!(value, expected.map(b), "round {round}, {key:?}");
        }
        for (from, to) in [("pA", "pB"), ("pA0333", "pA0666"), ("pC", "pD")] {
            let range = KeyRange::new(b(from), b(to));
            let within = expected.range(from.to_owned()..to.to_owned());
            let within: Vec<(Bytes, Bytes)> = within.map(|(k, v)| (b(k), b(v))).collect();
            for (reverse, key_only, limit, batch_bytes) in [
                (false, false, usize::MAX, 256 << 10),
                (true, false, usize::MAX, 100),
                (false, true, 7, 20),
                (true, true, 7, 256 << 10),
            ] {
                let options = ScanOptions {
                    reverse,
                    key_only,
                    limit,
                    batch_bytes,
                    ..ScanOptions::default()
                };
                let mut within = within.clone();
                if reverse {
                    within.reverse();
                }
                within.truncate(limit);
                if key_only {
                    within.iter_mut().for_each(|(_, value)| value.clear());
                }
                assert_eq!(
                    scanned(&*stage, &range, large, options).await,
                    within,
                    "round {round}, {options:?}"
                );
            }
        }
    }
    // Inserting an existing key is still a duplicate key error.
    let (key, _) = expected.first_key_value().unwrap();
    let refused = flush(&mut *stage, &[(key, Some("x"), Check::MustNotExist)]).await;
    assert!(matches!(refused, Err(Error::KeyExists { .. })), "{refused:?}");
    s.unlock(large, None).await.unwrap();
}

/// Pipelined transactions stay atomic while requests fail, responses are lost and regions move.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn flushes_survive_injected_faults() {
    const METHODS: &[&str] = &["", "KvFlush", "KvResolveLock", "KvCommit", "KvBufferBatchGet"];
    let served = served().await;
    let s = served.connect().await;
    let stop = CancellationToken::new();
    let other = served.connect().await;
    let running = nuisance(served.chaos().await, other, METHODS, stop.clone());
    let mut left = String::new();
    for round in 0..by_tier(3, 12) {
        let start_ts = s.begin_timestamp().await.unwrap();
        let mut stage = s.stage(start_ts, true).unwrap();
        let value = format!("of {round}");
        for piece in 0..4 {
            let keys: Vec<String> = (piece * 100..piece * 100 + 200)
                .map(|i| format!("pA{i:06}"))
                .collect();
            let changes: Vec<_> = keys
                .iter()
                .map(|k| (k.as_str(), Some(value.as_str()), Check::Unchanged))
                .collect();
            flush(&mut *stage, &changes).await.unwrap();
        }
        if round % 3 == 2 {
            s.unlock(start_ts, None).await.unwrap();
        } else {
            commit(&*s, start_ts).await.unwrap();
            left = value;
        }
        let ts = s.timestamp().await.unwrap();
        let rows = scan_all(&*s, KeyRange::prefix(b"pA"), ts, ScanOptions::default()).await;
        assert_eq!(rows.len(), 500);
        assert!(rows.iter().all(|(_, value)| *value == left), "round {round}");
    }
    stop.cancel();
    running.await.unwrap();
}

/// A scan that runs while a commit's locks are being resolved sees the committed values and never the
/// previous ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn scan_right_after_a_commit_sees_all_of_its_writes() {
    let served = served().await;
    let s = served.connect().await;
    let keys: Vec<String> = (0..300).map(|i| format!("pA{i:06}")).collect();
    for round in 0..by_tier(20, 200) {
        let start_ts = s.begin_timestamp().await.unwrap();
        let mut stage = s.stage(start_ts, true).unwrap();
        let value = format!("of {round}");
        let changes: Vec<_> = keys
            .iter()
            .map(|k| (k.as_str(), Some(value.as_str()), Check::Unchanged))
            .collect();
        flush(&mut *stage, &changes).await.unwrap();
        commit(&*s, start_ts).await.unwrap();
        let scans = (0..4).map(|_| async {
            let ts = s.timestamp().await.unwrap();
            scan_all(&*s, KeyRange::prefix(b"pA"), ts, ScanOptions::default()).await
        });
        for rows in futures::future::join_all(scans).await {
            let others = rows.iter().filter(|(_, found)| *found != value).count();
            assert_eq!((rows.len(), others), (keys.len(), 0), "round {round}");
        }
    }
}
