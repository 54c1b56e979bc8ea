//! Tests commits whose responses are lost, transactions whose node has died, and how other transactions
//! resolve their locks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ilmenite_fake_tikv::mvcc::{Lock, Write};
use ilmenite_fake_tikv::{FakeCluster, FakeFault, SHORT_RETRY_TIME, options};
use ilmenite_proto::errorpb;
use ilmenite_proto::kvrpcpb::Op;
use ilmenite_storage_testing::conformance::{b, mutation, pairs, scan_all, write};
use ilmenite_store::{
    Check, CommitRequest, Error, KeyRange, LockRequest, Precondition, Result, ScanOptions, Store, Timestamp,
};
use ilmenite_testkit::assert_time_limit;
use ilmenite_tikv::TikvStore;
use tokio_util::sync::CancellationToken;

use crate::engine::ingest::until_called;

async fn cut() -> FakeCluster {
    let fake = FakeCluster::start(2).await;
    let mut world = fake.world.lock();
    world.split(b"m");
    world.lead(b"m", 2);
    drop(world);
    fake
}

async fn commit(s: &TikvStore, rows: &[(&str, &str)]) -> Result<Timestamp> {
    let start_ts = s.begin_timestamp().await?;
    s.commit(CommitRequest {
        start_ts,
        mutations: rows
            .iter()
            .map(|(k, v)| mutation(k, Some(v), Check::Unchanged))
            .collect(),
        ..CommitRequest::default()
    })
    .await
}

async fn all(s: &TikvStore) -> Vec<(String, String)> {
    let ts = s.timestamp().await.unwrap();
    scan_all(s, KeyRange::default(), ts, ScanOptions::default()).await
}

/// Waits until all locks are gone, since background tasks may still be resolving them.
async fn no_locks(fake: &FakeCluster) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while fake.world.lock().mvcc.locks() > 0 {
        assert!(
            Instant::now() < deadline,
            "locks are left: {:?}",
            fake.world.lock().mvcc.keys
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_survives_a_lost_response_in_any_phase() {
    for method in ["KvPrewrite", "KvCommit"] {
        for trouble in [FakeFault::LoseReply, FakeFault::Fail] {
            for rows in [&[("a", "1"), ("b", "2")][..], &[("a", "1"), ("z", "2")][..]] {
                let fake = cut().await;
                let s = fake.connect().await;
                fake.plan(method, 1, trouble.clone());
                commit(&s, rows).await.unwrap();
                assert_eq!(all(&s).await, pairs(rows), "{method} {trouble:?}");
                no_locks(&fake).await;
                let versions = s.versions(b"a", Timestamp(1)).await.unwrap();
                assert_eq!(versions.len(), 1);
            }
        }
    }
}

/// If the response to a one-phase commit is lost and the region then splits, the writes must not be retried
/// as separate requests before the outcome is known.
#[tokio::test(flavor = "multi_thread")]
async fn one_phase_commit_is_atomic_after_a_lost_response_and_a_split() {
    for done in [true, false] {
        let fake = FakeCluster::start(1).await;
        let s = fake.connect().await;
        write(&*s, &[("a", Some("0"))]).await;
        fake.plan(
            "KvPrewrite",
            1,
            if done {
                FakeFault::LoseReply
            } else {
                FakeFault::Fail
            },
        );
        fake.plan("KvPrewrite", 1, FakeFault::Delay(Duration::from_millis(200)));
        let world = fake.world.clone();
        let splitting = tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(60)).await;
            world.lock().split(b"m");
        });
        let committed = commit(&s, &[("a", "1"), ("z", "2")]).await;
        splitting.await.unwrap();
        let rows = all(&s).await;
        match committed {
            Ok(_) => assert_eq!(rows, pairs(&[("a", "1"), ("z", "2")])),
            // An `Unavailable` error guarantees that the transaction was rolled back.
            Err(Error::Unavailable(_)) => assert_eq!(rows, pairs(&[("a", "0")])),
            Err(e) => panic!("{e}"),
        }
        if done {
            assert_eq!(rows.len(), 2, "what was committed is reported as such");
        }
        no_locks(&fake).await;
    }
}

/// A disconnected client may check whether its write took effect. A write that is absent at that point must
/// not appear later.
#[tokio::test(flavor = "multi_thread")]
async fn abandoned_commit_is_not_retried() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect().await;
    write(&*s, &[("a", Some("0"))]).await;
    let prewrites = fake.calls("KvPrewrite");
    fake.plan("KvPrewrite", usize::MAX, FakeFault::Fail);
    tokio::select! {
        biased;
        () = until_called(&fake, "KvPrewrite", prewrites) => {}
        ended = commit(&s, &[("a", "1")]) => panic!("it ended before it was dropped: {ended:?}"),
    }
    // Requests that are already on their way must still fail, but further retries would succeed.
    fake.limit_faults(3);
    // A retried commit would have completed within this time.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(all(&s).await, pairs(&[("a", "0")]));
    no_locks(&fake).await;
}

/// The outcome is undetermined only if the primary key's status cannot be checked either.
#[tokio::test(flavor = "multi_thread")]
async fn outcome_is_undetermined_if_the_status_check_fails() {
    let fake = FakeCluster::start(1).await;
    let mut options = options();
    options.retry_time = SHORT_RETRY_TIME;
    let s = fake.connect_with(options).await;
    write(&*s, &[("a", Some("0"))]).await;
    fake.plan("KvPrewrite", usize::MAX, FakeFault::LoseReply);
    fake.plan("KvCheckTxnStatus", usize::MAX, FakeFault::Fail);
    let began = Instant::now();
    let unknown = commit(&s, &[("a", "1")]).await.unwrap_err();
    assert!(matches!(unknown, Error::Undetermined(_)), "{unknown}");
    assert_time_limit(began.elapsed(), Duration::from_secs(20), "the commit");
}

#[tokio::test(flavor = "multi_thread")]
async fn primary_key_status_resolves_an_unknown_outcome() {
    for (lost, written) in [(FakeFault::LoseReply, true), (FakeFault::Fail, false)] {
        let fake = FakeCluster::start(1).await;
        let mut options = options();
        options.retry_time = SHORT_RETRY_TIME;
        let s = fake.connect_with(options).await;
        write(&*s, &[("a", Some("0"))]).await;
        fake.plan("KvPrewrite", usize::MAX, lost);
        let outcome = commit(&s, &[("a", "1")]).await;
        assert_eq!(outcome.is_ok(), written, "{outcome:?}");
        let expected = if written { "1" } else { "0" };
        assert_eq!(all(&s).await, pairs(&[("a", expected)]));
        if let Err(e) = outcome {
            assert!(
                matches!(e, Error::Unavailable(_)),
                "it is known that nothing was written: {e}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_is_checked_before_the_primary_is_committed() {
    let fake = cut().await;
    let s = fake.connect().await;
    let start_ts = s.begin_timestamp().await.unwrap();
    // The lease that limits the commit timestamp expires while the prewrite is in flight.
    fake.plan("KvPrewrite", 1, FakeFault::Delay(Duration::from_millis(150)));
    let late = s
        .commit(CommitRequest {
            start_ts,
            mutations: vec![
                mutation("a", Some("1"), Check::Unchanged),
                mutation("z", Some("1"), Check::Unchanged),
            ],
            max_commit_ts: Some(start_ts.plus(Duration::from_millis(80))),
            ..CommitRequest::default()
        })
        .await;
    assert!(matches!(late, Err(Error::CommitTooLate { .. })), "{late:?}");
    no_locks(&fake).await;
    assert_eq!(fake.calls("KvCommit"), 0);
    assert!(all(&s).await.is_empty());

    // In a one-phase commit, the store checks `max_commit_ts` itself. If that deadline has passed, it writes
    // ordinary locks instead of committing.
    let start_ts = s.begin_timestamp().await.unwrap();
    let max_commit_ts = start_ts.plus(Duration::from_millis(400));
    fake.world.lock().mvcc.max_ts = start_ts.plus(Duration::from_secs(1)).0;
    fake.plan("KvPrewrite", 1, FakeFault::Delay(Duration::from_millis(500)));
    let late = s
        .commit(CommitRequest {
            start_ts,
            mutations: vec![mutation("a", Some("1"), Check::Unchanged)],
            max_commit_ts: Some(max_commit_ts),
            ..CommitRequest::default()
        })
        .await;
    assert!(matches!(late, Err(Error::CommitTooLate { .. })), "{late:?}");
    no_locks(&fake).await;
    assert!(all(&s).await.is_empty());
}

fn leave_lock(fake: &FakeCluster, key: &str, primary: &str, start_ts: Timestamp, ttl: Duration) {
    let mut world = fake.world.lock();
    world.mvcc.keys.entry(b(key)).or_default().lock = Some(Lock {
        op: Op::Put,
        start_ts: start_ts.0,
        primary: b(primary),
        value: b("left behind"),
        ttl_ms: ttl.as_millis() as u64,
        for_update_ts: 0,
        min_commit_ts: start_ts.0 + 1,
        txn_size: 2,
    });
}

/// Simulates a client that crashed before or after committing the primary key of a two-phase commit.
#[tokio::test(flavor = "multi_thread")]
async fn readers_and_writers_resolve_locks_of_crashed_clients() {
    for committed in [true, false] {
        for reading in ["get", "batch", "scan", "back", "versions", "write", "lock"] {
            let fake = cut().await;
            let s = fake.connect().await;
            write(&*s, &[("a", Some("old")), ("z", Some("old"))]).await;
            no_locks(&fake).await;
            let start_ts = s.timestamp().await.unwrap();
            let commit_ts = s.timestamp().await.unwrap();
            let ttl = Duration::from_millis(150);
            leave_lock(&fake, "z", "a", start_ts, ttl);
            if committed {
                // The primary key is committed, but the secondary key is not.
                let mut world = fake.world.lock();
                let writes = &mut world.mvcc.keys.get_mut("a".as_bytes()).unwrap().writes;
                writes.insert(
                    0,
                    Write {
                        op: Op::Put,
                        start_ts: start_ts.0,
                        commit_ts: commit_ts.0,
                        value: b("new"),
                    },
                );
            } else {
                leave_lock(&fake, "a", "a", start_ts, ttl);
            }
            let ts = s.timestamp().await.unwrap();
            let expected = if committed { "left behind" } else { "old" };
            let back = ScanOptions {
                reverse: true,
                ..ScanOptions::default()
            };
            match reading {
                "get" => assert_eq!(s.get(b"z", ts).await.unwrap(), Some(b(expected))),
                "batch" => {
                    let both = s.batch_get(&[b("z"), b("a")], ts).await.unwrap();
                    assert_eq!(both[0], Some(b(expected)));
                }
                "scan" => assert_eq!(
                    scan_all(&*s, KeyRange::default(), ts, ScanOptions::default()).await[1].1,
                    expected
                ),
                "back" => assert_eq!(scan_all(&*s, KeyRange::default(), ts, back).await[0].1, expected),
                "versions" => {
                    let versions = s.versions(b"z", Timestamp(1)).await.unwrap();
                    assert_eq!(versions[0].1, Some(b(expected)));
                    assert_eq!(versions.len(), if committed { 2 } else { 1 });
                }
                "write" => {
                    commit(&s, &[("z", "mine")]).await.unwrap();
                    assert_eq!(
                        s.versions(b"z", Timestamp(1)).await.unwrap()[1].1,
                        Some(b(expected))
                    );
                }
                _ => {
                    let one = s.begin_timestamp().await.unwrap();
                    let values = s.lock(LockRequest {
                        start_ts: one,
                        keys: vec![b("z")],
                        for_update_ts: one,
                        wait: Duration::from_secs(60),
                        ..LockRequest::default()
                    });
                    assert_eq!(values.await.unwrap().values, vec![Some(b(expected))]);
                    s.unlock(one, None).await.unwrap();
                }
            }
            if !committed && reading == "get" {
                // A read does not remove an unexpired lock; it only pushes the owner's commit timestamp
                // forward. So wait for the lock to expire, and then write.
                tokio::time::sleep(ttl).await;
                commit(&s, &[("a", "mine"), ("z", "mine")]).await.unwrap();
            }
            if reading != "get" && reading != "batch" && reading != "scan" && reading != "back" {
                let left = fake.world.lock().mvcc.keys["z".as_bytes()].lock.is_some();
                assert!(!left, "{reading}");
            }
        }
    }
}

/// A reader does not wait for a live transaction. It pushes that transaction's commit timestamp past its own
/// snapshot, so the snapshot cannot miss a commit that was in progress.
#[tokio::test(flavor = "multi_thread")]
async fn readers_push_the_commit_timestamp_instead_of_waiting() {
    let fake = cut().await;
    // The locks must not expire while the commit is held.
    let mut patient = options();
    patient.lock_ttl = Duration::from_secs(3600);
    let s = fake.connect_with(patient).await;
    write(&*s, &[("a", Some("old")), ("z", Some("old"))]).await;
    no_locks(&fake).await;
    let commits = fake.calls("KvCommit");
    let release = CancellationToken::new();
    fake.plan("KvCommit", 1, FakeFault::Hold(release.clone()));
    let writing = {
        let s = s.clone();
        tokio::spawn(async move { commit(&s, &[("a", "new"), ("z", "new")]).await })
    };
    until_called(&fake, "KvCommit", commits).await;
    let ts = s.timestamp().await.unwrap();
    assert_eq!(s.get(b"z", ts).await.unwrap(), Some(b("old")));
    assert!(!writing.is_finished(), "the reader waited for the commit");
    release.cancel();
    let commit_ts = writing.await.unwrap().unwrap();
    assert!(commit_ts > ts);
    assert_eq!(s.get(b"z", ts).await.unwrap(), Some(b("old")));
    assert_eq!(s.get(b"z", commit_ts).await.unwrap(), Some(b("new")));
    assert_eq!(s.get(b"a", commit_ts).await.unwrap(), Some(b("new")));
}

/// A commit must fail if a key that it requires to have a given value changes between the prewrite and the
/// commit.
#[tokio::test(flavor = "multi_thread")]
async fn precondition_change_during_commit_is_detected() {
    let fake = cut().await;
    let s = fake.connect().await;
    write(&*s, &[("owner", Some("me"))]).await;
    let prewrites = fake.calls("KvPrewrite");
    let release = CancellationToken::new();
    fake.plan("KvPrewrite", 1, FakeFault::Hold(release.clone()));
    let guarded = {
        let s = s.clone();
        tokio::spawn(async move {
            let start_ts = s.begin_timestamp().await.unwrap();
            s.commit(CommitRequest {
                start_ts,
                mutations: vec![mutation("a", Some("1"), Check::Unchanged)],
                preconditions: vec![Precondition {
                    key: b("owner"),
                    value: Some(b("me")),
                }],
                ..CommitRequest::default()
            })
            .await
        })
    };
    until_called(&fake, "KvPrewrite", prewrites).await;
    commit(&s, &[("owner", "you")]).await.unwrap();
    release.cancel();
    let refused = guarded.await.unwrap();
    assert!(
        matches!(refused, Err(Error::PreconditionFailed { .. })),
        "{refused:?}"
    );
    no_locks(&fake).await;
    assert_eq!(all(&s).await, pairs(&[("owner", "you")]));
}

async fn lock(s: &TikvStore, start_ts: Timestamp, key: &str) -> Result<()> {
    let for_update_ts = s.timestamp().await?;
    let request = LockRequest {
        start_ts,
        keys: vec![b(key)],
        for_update_ts,
        wait: Duration::from_secs(60),
        ..LockRequest::default()
    };
    s.lock(request).await.map(drop)
}

fn short_lived() -> ilmenite_tikv::TikvOptions {
    let mut options = options();
    options.lock_ttl = Duration::from_millis(300);
    options.heartbeat_interval = Duration::from_secs(60);
    options
}

/// A node that sends no heartbeats loses its locks, and its transaction can no longer commit.
#[tokio::test(flavor = "multi_thread")]
async fn commit_fails_after_its_locks_expire() {
    let fake = cut().await;
    let silent = fake.connect_with(short_lived()).await;
    let s = fake.connect().await;
    let one = silent.begin_timestamp().await.unwrap();
    lock(&silent, one, "a").await.unwrap();
    let two = s.begin_timestamp().await.unwrap();
    let began = Instant::now();
    lock(&s, two, "a").await.unwrap();
    assert_time_limit(began.elapsed(), Duration::from_secs(4), "the lock wait");
    let lost = silent
        .commit(CommitRequest {
            start_ts: one,
            mutations: vec![mutation("a", Some("1"), Check::None)],
            ..CommitRequest::default()
        })
        .await
        .unwrap_err();
    assert!(matches!(lost, Error::LocksLost(_)), "{lost}");
    assert_eq!(lost.class(), ilmenite_base::ErrorClass::Transient);
    s.unlock(two, None).await.unwrap();
    silent.unlock(one, None).await.unwrap();
    no_locks(&fake).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_without_writes_reports_lost_locks() {
    let fake = cut().await;
    let s = fake.connect().await;
    let start_ts = s.begin_timestamp().await.unwrap();
    lock(&s, start_ts, "a").await.unwrap();
    fake.world.lock().mvcc.rollback(start_ts.0, &[b("a")]).unwrap();
    let lost = s
        .commit(CommitRequest {
            start_ts,
            ..CommitRequest::default()
        })
        .await;
    assert!(matches!(lost, Err(Error::LocksLost(_))), "{lost:?}");
    s.unlock(start_ts, None).await.unwrap();
}

/// The heartbeat detects the lost lock before the transaction writes anything.
#[tokio::test(flavor = "multi_thread")]
async fn heartbeat_detects_lost_locks() {
    let fake = cut().await;
    let s = fake.connect().await;
    let one = s.begin_timestamp().await.unwrap();
    lock(&s, one, "a").await.unwrap();
    fake.world.lock().mvcc.rollback(one.0, &[b("a")]).unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    while lock(&s, one, "c").await.is_ok() {
        assert!(Instant::now() < deadline, "the lost lock is not detected");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(matches!(lock(&s, one, "b").await, Err(Error::LocksLost(_))));
    s.unlock(one, None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_keep_locks_alive_until_the_transaction_ends() {
    let fake = cut().await;
    let mut fast = options();
    fast.lock_ttl = Duration::from_secs(3);
    fast.heartbeat_interval = Duration::from_millis(150);
    let s = fake.connect_with(fast).await;
    let other = fake.connect().await;
    let one = s.begin_timestamp().await.unwrap();
    lock(&s, one, "a").await.unwrap();
    tokio::time::sleep(Duration::from_millis(3500)).await;
    let two = other.begin_timestamp().await.unwrap();
    let refused = other
        .lock(LockRequest {
            start_ts: two,
            keys: vec![b("a")],
            for_update_ts: other.timestamp().await.unwrap(),
            wait: Duration::ZERO,
            ..LockRequest::default()
        })
        .await;
    assert!(
        matches!(refused, Err(Error::LockNotAvailable { .. })),
        "{refused:?}"
    );
    s.unlock(one, None).await.unwrap();
    let beats = fake.calls("KvTxnHeartBeat");
    assert!(beats >= 3, "{beats}");
    tokio::time::sleep(Duration::from_millis(500)).await;
    // One heartbeat may have been in flight.
    assert!(fake.calls("KvTxnHeartBeat") <= beats + 1);
    other.unlock(two, None).await.unwrap();
}

/// Cancelling the caller does not leave a commit half done.
#[tokio::test(flavor = "multi_thread")]
async fn commit_completes_after_its_future_is_dropped() {
    let fake = cut().await;
    let s = fake.connect().await;
    let release = CancellationToken::new();
    fake.plan("KvPrewrite", 2, FakeFault::Hold(release.clone()));
    let rows = [("a", "1"), ("z", "2")];
    tokio::select! {
        biased;
        () = until_called(&fake, "KvPrewrite", 0) => {}
        ended = commit(&s, &rows) => panic!("it ended before it was dropped: {ended:?}"),
    }
    release.cancel();
    s.close().await.unwrap();
    no_locks(&fake).await;
    let s = fake.connect().await;
    assert_eq!(all(&s).await, pairs(&rows));
}

/// When two commits each hold a lock that the other needs, one aborts instead of waiting for a lock to
/// expire.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn mutually_blocking_commits_do_not_deadlock() {
    let fake = cut().await;
    let mut patient = options();
    patient.lock_ttl = Duration::from_secs(3600);
    let s = fake.connect_with(patient).await;
    let began = Instant::now();
    let tasks: Vec<_> = (0..6)
        .map(|_| {
            let s = s.clone();
            tokio::spawn(async move {
                let mut committed = 0;
                for _ in 0..8 {
                    match commit(&s, &[("a", "1"), ("z", "1")]).await {
                        Ok(_) => committed += 1,
                        Err(Error::WriteConflict { .. }) => {}
                        Err(e) => panic!("{e}"),
                    }
                }
                committed
            })
        })
        .collect();
    let mut committed = 0;
    for task in tasks {
        committed += task.await.unwrap();
    }
    assert!(committed > 0);
    assert_time_limit(began.elapsed(), Duration::from_secs(25), "the commits");
    no_locks(&fake).await;
}

const CALLS_BETWEEN_CHANGES: usize = 10;

/// Runs bank transfers under continuous faults and region changes. No write may be lost, and no partial
/// transaction may be visible.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn transfers_stay_consistent_under_continuous_faults() {
    let fake = Arc::new(cut().await);
    let mut patient = options();
    patient.lock_ttl = Duration::from_secs(10);
    let s = fake.connect_with(patient).await;
    let stop = CancellationToken::new();
    let nuisance = {
        let (fake, stop) = (fake.clone(), stop.clone());
        tokio::spawn(async move {
            let mut round = 0usize;
            while !stop.is_cancelled() {
                let method = [
                    "KvPrewrite",
                    "KvCommit",
                    "KvPessimisticLock",
                    "KvGet",
                    "KvScan",
                    "KvResolveLock",
                ][round % 6];
                match round % 5 {
                    // Limit the pending faults so that the client can still make progress.
                    _ if fake.planned() > 3 => {}
                    0 => fake.plan(method, 1, FakeFault::LoseReply),
                    1 => fake.plan(method, 1, FakeFault::Fail),
                    2 => fake.refuse(method, 1, |e| e.stale_command = Some(Default::default())),
                    3 => fake.refuse(method, 1, |e| e.not_leader = Some(errorpb::NotLeader::default())),
                    _ => fake.plan(method, 1, FakeFault::Delay(Duration::from_millis(20))),
                }
                {
                    let mut world = fake.world.lock();
                    let at = format!("{}{:04}", ["a", "pA"][round % 2], round % 17);
                    match round % 4 {
                        0 | 1 => world.split(at.as_bytes()),
                        2 => {
                            let starts: Vec<_> =
                                world.regions.iter().skip(1).map(|r| r.start.clone()).collect();
                            world.merge(&starts[round % starts.len()]);
                        }
                        _ => world.lead(at.as_bytes(), round as u64 / 4 % 2 + 1),
                    }
                }
                round += 1;
                // Wait for the client to make some calls, so that it can adapt to each change before the next
                // one, even on a slow machine.
                let before = fake.all_calls();
                tokio::time::sleep(Duration::from_millis(10)).await;
                while fake.all_calls() < before + CALLS_BETWEEN_CHANGES && !stop.is_cancelled() {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
        })
    };
    let store: ilmenite_store::StoreRef = s.clone();
    ilmenite_storage_testing::conformance::concurrent::transfers_keep_the_total_in_every_snapshot(&store)
        .await;
    stop.cancel();
    nuisance.await.unwrap();
}
