//! Tests transactions that spill their writes and locks to the node's disk. The tests that use `for_rules`
//! also run on a real TiKV.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use bytes::Bytes;
use ilmenite_base::memory::MemoryTracker;
use ilmenite_proto::ilmenitepb::{Fault, FaultKind};
use ilmenite_storage_testing::conformance::{b, scan_all, write};
use ilmenite_store::{
    Check, CommitOptions, Error, KeyRange, KvBatch, LeaseEnd, Result, ScanOptions, SpillDir, StoreRef,
    Timestamp, Transaction, TxnMode,
};
use ilmenite_testkit::{by_tier, rounds, seed};
use ilmenite_tikv::{TikvOptions, TikvStore};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::served::fault_injection::nuisance;
use crate::served::support::{RestartableStoreServer, for_rules, options};

/// The memory quota of a transaction, which makes it spill after every 64 KiB.
const QUOTA_BYTES: u64 = 512 << 10;
const LONG: Duration = Duration::from_secs(60);

fn directory(quota_bytes: Option<u64>) -> Arc<SpillDir> {
    SpillDir::new(std::env::temp_dir(), quota_bytes, None)
}

fn key(number: usize) -> Bytes {
    b(format!("pA{number:04}"))
}

async fn begin(s: &StoreRef, mode: TxnMode, dir: &Arc<SpillDir>) -> Transaction {
    let mut txn = Transaction::begin(s, mode).await.unwrap();
    txn.count_memory(&Arc::new(MemoryTracker::default()));
    txn.allow_spilling(dir, QUOTA_BYTES);
    txn
}

async fn lock(txn: &mut Transaction, keys: Range<usize>, wait: Duration) -> Result<Vec<Option<Bytes>>> {
    let ts = txn.store().timestamp().await?;
    txn.lock(keys.map(key).collect(), ts, wait).await
}

/// Writes `value` to the keys, ten at a time.
async fn fill(txn: &mut Transaction, keys: Range<usize>, value: &Bytes) -> Result<()> {
    for first in keys.clone().step_by(10) {
        let batch = first..keys.end.min(first + 10);
        let mut check = Check::Unchanged;
        if txn.mode() == TxnMode::Pessimistic {
            lock(txn, batch.clone(), LONG).await?;
            check = Check::None;
        }
        for number in batch {
            txn.put(key(number), value.clone(), check)?;
        }
        txn.stage_large().await?;
    }
    Ok(())
}

async fn commit(txn: Transaction) -> Result<Timestamp> {
    txn.commit(CommitOptions::default()).await
}

/// Returns the number of committed keys for each value.
async fn value_counts(s: &StoreRef) -> BTreeMap<Bytes, usize> {
    let ts = s.timestamp().await.unwrap();
    let mut counts = BTreeMap::new();
    for (_, value) in scan_all(&**s, KeyRange::prefix(b"pA"), ts, ScanOptions::default()).await {
        *counts.entry(b(value)).or_default() += 1;
    }
    counts
}

async fn is_locked(s: &StoreRef, number: usize) -> bool {
    let mut txn = Transaction::begin(s, TxnMode::Pessimistic).await.unwrap();
    let locked = lock(&mut txn, number..number + 1, Duration::ZERO).await;
    txn.rollback().await.unwrap();
    match locked {
        Ok(_) => false,
        Err(Error::LockNotAvailable { .. }) => true,
        Err(e) => panic!("{e}"),
    }
}

/// Starts a server with three regions, with one boundary in the middle of the test keys.
async fn served() -> RestartableStoreServer {
    let served = RestartableStoreServer::start().await;
    for at in ["pA0100", "pB"] {
        served.split(at).await;
    }
    served
}

type Model = BTreeMap<Bytes, Bytes>;
const MODEL_KEYS: usize = 900;

async fn compare_reads(txn: &Transaction, model: &Model, rng: &mut StdRng) {
    let from = rng.random_range(0..MODEL_KEYS);
    let to = rng.random_range(from..=MODEL_KEYS);
    let keys: Vec<Bytes> = (from..to).step_by(9).map(key).collect();
    let expected: Vec<_> = keys.iter().map(|key| model.get(key).cloned()).collect();
    assert!(
        txn.batch_get(&keys).await.unwrap() == expected,
        "keys {from}..{to}"
    );
    let options = ScanOptions {
        reverse: rng.random(),
        key_only: rng.random(),
        limit: [1, 7, usize::MAX][rng.random_range(0..3)],
        batch_bytes: [4 << 10, 256 << 10][rng.random_range(0..2)],
        ..ScanOptions::default()
    };
    let pair = |(k, v): (&Bytes, &Bytes)| (b(k), if options.key_only { b("") } else { b(v) });
    let mut expected: Vec<_> = model.range(key(from)..key(to)).map(pair).collect();
    if options.reverse {
        expected.reverse();
    }
    expected.truncate(options.limit);
    let mut scan = txn.scan(KeyRange::new(key(from), key(to)), options).unwrap();
    let (mut batch, mut found) = (KvBatch::new(), Vec::new());
    while scan.next_batch(&mut batch).await.unwrap() {
        found.extend(batch.iter().map(|(k, v)| (b(k), b(v))));
    }
    assert!(found == expected, "keys {from}..{to}, {options:?}");
}

/// Locks and changes a few batches of keys, and returns the keys.
async fn random_statement(txn: &mut Transaction, model: &mut Model, rng: &mut StdRng) -> Vec<usize> {
    let mut locked = Vec::new();
    for _ in 0..rng.random_range(1..5) {
        let first = rng.random_range(0..MODEL_KEYS - 40);
        let numbers = first..first + rng.random_range(1..40);
        let values = lock(txn, numbers.clone(), LONG).await.unwrap();
        for (number, value) in numbers.zip(values) {
            assert!(value.as_ref() == model.get(&key(number)), "key {number}");
            locked.push(number);
            match rng.random_range(0..6) {
                0 => {}
                1 => {
                    model.remove(&key(number));
                    txn.delete(key(number), Check::None).unwrap();
                }
                _ => {
                    let value = b(rng.random::<u32>().to_string().repeat(rng.random_range(0..300)));
                    model.insert(key(number), value.clone());
                    txn.put(key(number), value, Check::None).unwrap();
                }
            }
        }
        txn.stage_large().await.unwrap();
    }
    locked
}

#[tokio::test(flavor = "multi_thread")]
async fn spilled_transaction_matches_a_model_with_savepoints_and_failed_statements() {
    let (_served, s) = for_rules().await;
    let (dir, mut rng) = (directory(None), StdRng::seed_from_u64(seed()));
    let mut committed = Model::new();
    for round in 0..rounds(2, 30) {
        let (mut txn, mut model) = (begin(&s, TxnMode::Pessimistic, &dir).await, committed.clone());
        let (mut savepoints, mut locked) = (Vec::new(), BTreeSet::new());
        let files = dir.created_files();
        for _ in 0..60 {
            txn.begin_statement(!savepoints.is_empty());
            let before = (txn.savepoint(), model.clone());
            locked.extend(random_statement(&mut txn, &mut model, &mut rng).await);
            match rng.random_range(0..12) {
                0 | 1 => {
                    txn.rollback_to(before.0);
                    model = before.1;
                }
                2..=4 => savepoints.push((txn.savepoint(), model.clone())),
                5 if !savepoints.is_empty() => {
                    savepoints.truncate(rng.random_range(1..=savepoints.len()));
                    let (savepoint, earlier) = savepoints[savepoints.len() - 1].clone();
                    txn.rollback_to(savepoint);
                    model = earlier;
                }
                6 => savepoints.clear(),
                _ => {}
            }
            assert!((txn.buffered_bytes() as u64) < QUOTA_BYTES / 8);
            compare_reads(&txn, &model, &mut rng).await;
        }
        assert!(dir.created_files() > files + 32, "the runs were merged");
        for number in (0..MODEL_KEYS).step_by(31) {
            assert_eq!(
                is_locked(&s, number).await,
                locked.contains(&number),
                "key {number}"
            );
        }
        if round % 3 == 1 {
            txn.rollback().await.unwrap();
        } else {
            commit(txn).await.unwrap();
            committed = model;
        }
        assert_eq!(dir.used_bytes(), 0);
        let mut reader = Transaction::begin(&s, TxnMode::Pessimistic).await.unwrap();
        let values = lock(&mut reader, 0..MODEL_KEYS, LONG).await.unwrap();
        let expected = (0..MODEL_KEYS).map(|number| committed.get(&key(number)).cloned());
        assert!(values.into_iter().eq(expected), "round {round}");
        reader.rollback().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn optimistic_checks_of_spilled_writes_apply_at_the_commit() {
    let (_served, s) = for_rules().await;
    let (dir, new) = (directory(None), b("new".repeat(1000)));
    write(&*s, &[("pA0050", Some("old"))]).await;
    let only_old = BTreeMap::from([(b("old"), 1)]);

    let mut txn = begin(&s, TxnMode::Optimistic, &dir).await;
    fill(&mut txn, 0..100, &new).await.unwrap();
    write(&*s, &[("pA0050", Some("old"))]).await;
    let refused = commit(txn).await;
    assert!(matches!(refused, Err(Error::WriteConflict { .. })), "{refused:?}");
    assert_eq!(value_counts(&s).await, only_old);

    // The first write determines the check, even if a later one deletes the key.
    for deletes in [false, true] {
        let mut txn = begin(&s, TxnMode::Optimistic, &dir).await;
        txn.put(key(50), new.clone(), Check::MustNotExist).unwrap();
        fill(&mut txn, 0..100, &new).await.unwrap();
        if deletes {
            txn.delete(key(50), Check::Unchanged).unwrap();
        }
        let refused = commit(txn).await;
        assert!(matches!(refused, Err(Error::KeyExists { .. })), "{refused:?}");
        assert_eq!(value_counts(&s).await, only_old);
    }

    let mut txn = begin(&s, TxnMode::Optimistic, &dir).await;
    txn.delete(key(50), Check::Unchanged).unwrap();
    txn.put(key(200), "unchecked", Check::None).unwrap();
    txn.keep_private(KeyRange::new(key(0), key(10)));
    fill(&mut txn, 0..50, &new).await.unwrap();
    txn.put(key(50), new.clone(), Check::MustNotExist).unwrap();
    commit(txn).await.unwrap();
    assert_eq!(
        value_counts(&s).await,
        BTreeMap::from([(new, 41), (b("unchecked"), 1)])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_survives_a_spill_that_exceeds_the_disk_quota() {
    let (_served, s) = for_rules().await;
    let (dir, value) = (directory(Some(1 << 20)), b("v".repeat(10_000)));
    let mut txn = begin(&s, TxnMode::Pessimistic, &dir).await;
    fill(&mut txn, 0..55, &value).await.unwrap();
    let before = txn.savepoint();
    let refused = fill(&mut txn, 0..200, &b("w".repeat(10_000))).await;
    assert!(
        matches!(refused, Err(Error::SpillQuotaExceeded { .. })),
        "{refused:?}"
    );
    txn.rollback_to(before);
    commit(txn).await.unwrap();
    assert_eq!(value_counts(&s).await, BTreeMap::from([(value, 55)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn spilled_locks_do_not_count_against_the_memory_limit_for_locks() {
    let served = served().await;
    let limited = TikvOptions {
        max_transaction_lock_bytes: 100 << 10,
        ..options()
    };
    let s: StoreRef = served.connect_with(limited).await;
    let mut txn = begin(&s, TxnMode::Pessimistic, &directory(None)).await;
    for first in (0..3000).step_by(100) {
        lock(&mut txn, first..first + 100, LONG).await.unwrap();
    }
    // A request that fails must not release the spilled locks among its keys.
    let mut other = Transaction::begin(&s, TxnMode::Pessimistic).await.unwrap();
    lock(&mut other, 3000..3001, LONG).await.unwrap();
    let (ts, keys) = (s.timestamp().await.unwrap(), vec![key(5), key(3000)]);
    txn.lock(keys, ts, Duration::ZERO).await.unwrap_err();
    let leaving = s.keys_leaving_lock_records(txn.start_ts()).unwrap();
    assert!(leaving.map(Result::unwrap).eq((0..3000).map(key)));
    assert!(is_locked(&s, 5).await);
    commit(txn).await.unwrap();
    for number in [0, 5, 1500, 2999] {
        assert!(!is_locked(&s, number).await, "key {number}");
    }
}

/// A commit of 200 keys that has stopped after prewriting its first part.
struct PausedCommit {
    value: Bytes,
    /// Resumes the commit with `false`, and cancels it with `true`.
    resume: mpsc::Sender<bool>,
    commit: JoinHandle<Result<Timestamp>>,
}

impl PausedCommit {
    async fn start(mut txn: Transaction, options: CommitOptions) -> PausedCommit {
        let value = b("n".repeat(30_000));
        fill(&mut txn, 0..200, &value).await.unwrap();
        let (resume, resumed) = mpsc::channel();
        let (calls, resumed) = (AtomicUsize::new(0), Mutex::new(resumed));
        let paused = CancellationToken::new();
        let pause = paused.clone();
        txn.cancel_commit_if(move || {
            calls.fetch_add(1, Ordering::Relaxed) == 1 && {
                pause.cancel();
                tokio::task::block_in_place(|| resumed.lock().unwrap().recv().unwrap_or(true))
            }
        });
        let commit = tokio::spawn(txn.commit(options));
        tokio::time::timeout(LONG, paused.cancelled()).await.unwrap();
        PausedCommit {
            value,
            resume,
            commit,
        }
    }

    async fn finish(self, cancels: bool) -> Result<Timestamp> {
        self.resume.send(cancels).unwrap();
        self.commit.await.unwrap()
    }
}

const SHORT_TTL: Duration = Duration::from_secs(4);

async fn connect_with_short_ttl(served: &RestartableStoreServer) -> Arc<TikvStore> {
    let short = TikvOptions {
        lock_ttl: SHORT_TTL,
        heartbeat_interval: Duration::from_millis(100),
        max_transaction_age: SHORT_TTL,
        gc_life_time: Duration::ZERO,
        ..options()
    };
    served.connect_with(short).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn long_commit_blocks_only_writers_and_outlasts_its_ttl_and_garbage_collection() {
    let served = served().await;
    let (node, other) = (connect_with_short_ttl(&served).await, served.connect().await);
    let s: StoreRef = node.clone();
    for mode in [TxnMode::Optimistic, TxnMode::Pessimistic] {
        write(&*other, &[("pA0001", Some("old"))]).await;
        let before = value_counts(&other).await;
        let txn = begin(&s, mode, &directory(None)).await;
        let paused = PausedCommit::start(txn, CommitOptions::default()).await;
        tokio::time::sleep(SHORT_TTL + Duration::from_millis(200)).await;
        node.run_gc().await.unwrap();
        assert!(value_counts(&other).await == before);
        let mut writer = Transaction::begin(&other, TxnMode::Pessimistic).await.unwrap();
        let refused = lock(&mut writer, 1..2, Duration::from_millis(100)).await;
        assert!(matches!(refused, Err(Error::LockTimeout { .. })), "{refused:?}");
        // Each reader pushes the commit timestamp. They must not starve the commit.
        let (stop, mut readers) = (CancellationToken::new(), Vec::new());
        for _ in 0..16 {
            let (other, stop) = (other.clone(), stop.clone());
            readers.push(tokio::spawn(async move {
                while !stop.is_cancelled() {
                    let ts = other.timestamp().await.unwrap();
                    assert!(other.get(b"pA0001", ts).await.unwrap().is_some());
                }
            }));
        }
        let value = paused.value.clone();
        let commit_ts = paused.finish(false).await.unwrap();
        stop.cancel();
        futures::future::try_join_all(readers).await.unwrap();
        assert_eq!(
            other.get(b"pA0001", commit_ts.prev()).await.unwrap(),
            Some(b("old"))
        );
        assert!(value_counts(&other).await == BTreeMap::from([(value, 200)]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn commit_that_is_cancelled_or_outlasts_its_lease_leaves_nothing() {
    let (_served, s) = for_rules().await;
    for cancels in [true, false] {
        let lease_end = Arc::new(Mutex::new(Some(Timestamp::MAX)));
        let paused = {
            let options = CommitOptions {
                max_commit_ts: Some(Timestamp::ZERO),
                ..CommitOptions::default()
            };
            let mut txn = begin(&s, TxnMode::Pessimistic, &directory(None)).await;
            let lease_end = lease_end.clone();
            txn.set_lease(LeaseEnd(Arc::new(move || *lease_end.lock().unwrap())));
            PausedCommit::start(txn, options).await
        };
        *lease_end.lock().unwrap() = None;
        match (cancels, paused.finish(cancels).await) {
            (true, Err(Error::Cancelled)) | (false, Err(Error::CommitTooLate { .. })) => {}
            (_, other) => panic!("{other:?}"),
        }
        assert!(value_counts(&s).await.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn locks_of_a_node_that_dies_during_its_commit_are_rolled_back_in_bulk() {
    let served = served().await;
    let (dying, s): (StoreRef, _) = (connect_with_short_ttl(&served).await, served.connect().await);
    let txn = begin(&dying, TxnMode::Pessimistic, &directory(None)).await;
    let paused = PausedCommit::start(txn, CommitOptions::default()).await;
    // Closing stops the heartbeats at once, and then waits for the paused commit.
    let _closing = tokio::time::timeout(Duration::from_millis(10), dying.close()).await;
    tokio::time::sleep(SHORT_TTL).await;
    let mut chaos = served.chaos().await;
    let counter = Fault {
        kind: FaultKind::Delay as i32,
        method: "KvPessimisticLock".into(),
        duration_ms: 60_000,
        delay_ms: 1,
        ..Fault::default()
    };
    chaos.fault(counter).await.unwrap();
    let mut taker = Transaction::begin(&s, TxnMode::Pessimistic).await.unwrap();
    let values = lock(&mut taker, 0..200, Duration::ZERO).await.unwrap();
    assert!(values.iter().all(Option::is_none));
    let requests = chaos.clear().await.unwrap();
    assert!(requests < 30, "{requests} lock requests");
    taker.rollback().await.unwrap();
    paused.finish(false).await.unwrap_err();
    assert!(value_counts(&s).await.is_empty());
}

/// Spilled transactions stay atomic while requests fail, responses are lost and regions move.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn spilled_transactions_survive_injected_faults() {
    const METHODS: &[&str] = &["", "KvPrewrite", "KvResolveLock", "KvCommit", "KvPessimisticLock"];
    let served = served().await;
    let (s, stop) = (served.connect().await, CancellationToken::new());
    let running = nuisance(
        served.chaos().await,
        served.connect().await,
        METHODS,
        stop.clone(),
    );
    let (dir, mut expected) = (directory(None), BTreeMap::new());
    for round in 0..by_tier(6, 30) {
        let mut txn = begin(&s, [TxnMode::Pessimistic, TxnMode::Optimistic][round % 2], &dir).await;
        let value = b(format!("{round:05}").repeat(100));
        fill(&mut txn, 0..200, &value).await.unwrap();
        if round % 3 == 2 {
            txn.rollback().await.unwrap();
        } else {
            commit(txn).await.unwrap();
            expected = BTreeMap::from([(value, 200)]);
        }
        assert!(value_counts(&s).await == expected, "round {round}");
    }
    stop.cancel();
    running.await.unwrap();
}

/// A scan that runs while a commit's locks are being resolved sees the committed values and never the
/// previous ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn scan_right_after_a_commit_sees_all_of_its_writes() {
    let (_served, s) = for_rules().await;
    let dir = directory(None);
    for round in 0..by_tier(20, 200) {
        let (mut txn, value) = (
            begin(&s, TxnMode::Optimistic, &dir).await,
            b(format!("{round:300}")),
        );
        fill(&mut txn, 0..300, &value).await.unwrap();
        assert!(txn.commits_from_spill());
        commit(txn).await.unwrap();
        for counts in futures::future::join_all((0..4).map(|_| value_counts(&s))).await {
            assert_eq!(counts, BTreeMap::from([(value.clone(), 300)]), "round {round}");
        }
    }
}
