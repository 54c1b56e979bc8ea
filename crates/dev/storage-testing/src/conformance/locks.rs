//! Conformance tests for pessimistic locks.

use std::time::Instant;

use super::locker::{TestLocker, assert_free, increment_concurrently};
use super::*;
use ilmenite_store::LockKind::{BlindWrite, Exclusive, Shared};

const LONG: Duration = Duration::from_secs(60);

/// How often a test repeats an operation that must be quick. A busy machine may delay some of the attempts,
/// but a store that waits too long delays all of them.
const TIMED_ATTEMPTS: u32 = 20;

async fn begin(s: &StoreRef) -> Timestamp {
    s.begin_timestamp().await.unwrap()
}

async fn lock(
    s: &StoreRef,
    start_ts: Timestamp,
    keys: &[&str],
    wait: Duration,
) -> Result<Vec<Option<Bytes>>> {
    let for_update_ts = s.timestamp().await.unwrap();
    s.lock(LockRequest {
        start_ts,
        keys: keys.iter().map(b).collect(),
        for_update_ts,
        wait,
        ..LockRequest::default()
    })
    .await
    .map(|locked| locked.values)
}

async fn pause() {
    tokio::time::sleep(Duration::from_millis(100)).await;
}

pub async fn locks_return_the_newest_values(s: &StoreRef) {
    let one = begin(s).await;
    let t1 = write(&**s, &[("a", Some("1")), ("pA1", Some("2"))]).await;
    let values = lock(s, one, &["pA1", "none", "a", "pA1"], Duration::ZERO)
        .await
        .unwrap();
    assert_eq!(values, vec![Some(b("2")), None, Some(b("1")), Some(b("2"))]);
    // Lock a key that is already held, together with a new key.
    let values = lock(s, one, &["a", "b"], Duration::ZERO).await.unwrap();
    assert_eq!(values, vec![Some(b("1")), None]);
    s.unlock(one, None).await.unwrap();

    let two = begin(s).await;
    let refused = s
        .lock(LockRequest {
            start_ts: two,
            keys: vec![b("a")],
            for_update_ts: t1.prev(),
            wait: LONG,
            ..LockRequest::default()
        })
        .await;
    assert!(
        matches!(refused, Err(Error::WriteConflict { conflict_ts, .. }) if conflict_ts == t1),
        "{refused:?}"
    );
    // The failed request left no lock behind.
    let three = begin(s).await;
    lock(s, three, &["a"], Duration::ZERO).await.unwrap();
    s.unlock(three, None).await.unwrap();
    s.unlock(two, None).await.unwrap();
}

pub async fn lock_acquires_all_keys_or_none(s: &StoreRef) {
    let (one, two, three) = (begin(s).await, begin(s).await, begin(s).await);
    lock(s, one, &["m"], Duration::ZERO).await.unwrap();
    let refused = lock(s, two, &["a", "m", "z"], Duration::ZERO).await;
    assert!(
        matches!(refused, Err(Error::LockNotAvailable { ref key, holder }) if key == b"m" && holder == one),
        "{refused:?}"
    );
    lock(s, three, &["a", "z"], Duration::ZERO).await.unwrap();
    for txn in [one, two, three] {
        s.unlock(txn, None).await.unwrap();
    }
}

pub async fn lock_wait_times_out_on_schedule(s: &StoreRef) {
    let (one, two) = (begin(s).await, begin(s).await);
    lock(s, one, &["a"], Duration::ZERO).await.unwrap();
    for attempt in 1.. {
        let began = Instant::now();
        let refused = lock(s, two, &["a"], Duration::from_millis(300)).await;
        assert!(
            matches!(refused, Err(Error::LockTimeout { holder, .. }) if holder == one),
            "{refused:?}"
        );
        let took = began.elapsed();
        assert!(took >= Duration::from_millis(290), "{took:?}");
        if took < Duration::from_secs(3) {
            break;
        }
        assert!(attempt < TIMED_ATTEMPTS, "{took:?}");
    }
    // Wait longer than the lock heartbeat interval. The holder is still alive, so its lock must not expire.
    let refused = lock(s, two, &["a"], Duration::from_millis(2500)).await;
    assert!(matches!(refused, Err(Error::LockTimeout { .. })), "{refused:?}");
    s.unlock(one, None).await.unwrap();
    lock(s, two, &["a"], Duration::ZERO).await.unwrap();
    s.unlock(two, None).await.unwrap();
}

pub async fn a_waiter_gets_the_lock(s: &StoreRef) {
    let one = begin(s).await;
    lock(s, one, &["a"], Duration::ZERO).await.unwrap();
    let waiting = {
        let s = s.clone();
        tokio::spawn(async move {
            let two = begin(&s).await;
            let got = lock(&s, two, &["a"], LONG).await;
            s.unlock(two, None).await.unwrap();
            got
        })
    };
    pause().await;
    assert!(!waiting.is_finished());
    s.unlock(one, None).await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap(), vec![None]);

    // If the holder commits a write, the waiter gets a write conflict, because the new version is newer than
    // its `for_update_ts`.
    let one = begin(s).await;
    lock(s, one, &["a"], Duration::ZERO).await.unwrap();
    let two = begin(s).await;
    let request = LockRequest {
        start_ts: two,
        keys: vec![b("a")],
        for_update_ts: s.timestamp().await.unwrap(),
        wait: LONG,
        ..LockRequest::default()
    };
    let waiting = {
        let s = s.clone();
        tokio::spawn(async move {
            let got = s.lock(request).await;
            s.unlock(two, None).await.unwrap();
            got
        })
    };
    pause().await;
    let committed = s
        .commit(CommitRequest {
            start_ts: one,
            mutations: vec![mutation("a", Some("1"), Check::None)],
            ..CommitRequest::default()
        })
        .await
        .unwrap();
    match waiting.await.unwrap() {
        Err(Error::WriteConflict { conflict_ts, .. }) => assert_eq!(conflict_ts, committed),
        other => panic!("{other:?}"),
    }
}

pub async fn cancelled_lock_wait_leaves_no_locks(s: &StoreRef) {
    let (one, two, three) = (begin(s).await, begin(s).await, begin(s).await);
    lock(s, one, &["m"], Duration::ZERO).await.unwrap();
    let waiting = {
        let s = s.clone();
        tokio::spawn(async move { lock(&s, two, &["a", "m"], Duration::from_secs(2)).await })
    };
    pause().await;
    waiting.abort();
    assert!(waiting.await.is_err());
    // The aborted request's locks are released in the background, so allow a wait.
    lock(s, three, &["a"], LONG).await.unwrap();
    s.unlock(one, None).await.unwrap();
    lock(s, three, &["m"], LONG).await.unwrap();
    s.unlock(three, None).await.unwrap();
    s.unlock(two, None).await.unwrap();
}

pub async fn deadlocks_are_found(s: &StoreRef) {
    let (one, two) = (begin(s).await, begin(s).await);
    lock(s, one, &["a"], Duration::ZERO).await.unwrap();
    lock(s, two, &["pA1"], Duration::ZERO).await.unwrap();
    let request = |start_ts, key: &'static str| {
        let s = s.clone();
        tokio::spawn(async move {
            let got = lock(&s, start_ts, &[key], LONG).await;
            s.unlock(start_ts, None).await.unwrap();
            got
        })
    };
    let first = request(one, "pA1");
    pause().await;
    let second = request(two, "a");
    // The victim is the request that reaches the store last, which on a busy machine may be either.
    match (first.await.unwrap(), second.await.unwrap()) {
        (Ok(_), Err(Error::Deadlock { key, .. })) => assert_eq!(key, b"a"),
        (Err(Error::Deadlock { key, .. }), Ok(_)) => assert_eq!(key, b"pA1"),
        other => panic!("{other:?}"),
    }
}

/// Committing a write to a key that another transaction has locked fails immediately with a write conflict.
pub async fn commits_conflict_with_locks(s: &StoreRef) {
    let one = begin(s).await;
    lock(s, one, &["a"], Duration::ZERO).await.unwrap();
    for check in [Check::None, Check::Unchanged, Check::MustNotExist] {
        for attempt in 1.. {
            let two = begin(s).await;
            let began = Instant::now();
            let refused = s
                .commit(CommitRequest {
                    start_ts: two,
                    mutations: vec![mutation("a", Some("2"), check), mutation("pA1", Some("2"), check)],
                    ..CommitRequest::default()
                })
                .await;
            assert!(
                matches!(refused, Err(Error::WriteConflict { ref key, .. }) if key == b"a"),
                "{refused:?}"
            );
            let took = began.elapsed();
            s.unlock(two, None).await.unwrap();
            if took < Duration::from_secs(1) {
                break;
            }
            assert!(attempt < TIMED_ATTEMPTS, "the commit waited for {took:?}");
        }
    }
    s.commit(CommitRequest {
        start_ts: one,
        mutations: vec![mutation("a", Some("1"), Check::Unchanged)],
        ..CommitRequest::default()
    })
    .await
    .unwrap();
    let now = s.timestamp().await.unwrap();
    assert_eq!(s.get(b"a", now).await.unwrap(), Some(b("1")));
    assert_eq!(s.get(b"pA1", now).await.unwrap(), None);
}

/// A key that the transaction has locked passes the conflict check, even if the locked version is newer than
/// the start timestamp.
pub async fn locked_key_commits_despite_versions_newer_than_start_ts(s: &StoreRef) {
    let one = begin(s).await;
    write(&**s, &[("a", Some("newer")), ("pA1", Some("newer"))]).await;
    let values = lock(s, one, &["a", "pA1", "b", "unwritten"], Duration::ZERO)
        .await
        .unwrap();
    assert_eq!(values, vec![Some(b("newer")), Some(b("newer")), None, None]);
    let exists = s
        .commit(CommitRequest {
            start_ts: one,
            mutations: vec![mutation("a", Some("1"), Check::MustNotExist)],
            ..CommitRequest::default()
        })
        .await;
    assert!(matches!(exists, Err(Error::KeyExists { .. })), "{exists:?}");
    // The failed commit wrote nothing and kept its locks.
    let two = begin(s).await;
    assert!(lock(s, two, &["a"], Duration::ZERO).await.is_err());
    s.commit(CommitRequest {
        start_ts: one,
        mutations: vec![
            mutation("a", Some("1"), Check::Unchanged),
            mutation("pA1", None, Check::None),
            mutation("b", Some("1"), Check::MustNotExist),
            mutation("unlocked", Some("1"), Check::None),
        ],
        ..CommitRequest::default()
    })
    .await
    .unwrap();
    let now = s.timestamp().await.unwrap();
    let all = scan_all(&**s, KeyRange::default(), now, ScanOptions::default()).await;
    assert_eq!(all, pairs(&[("a", "1"), ("b", "1"), ("unlocked", "1")]));
    // The commit released all locks, including the lock on the key that it did not write.
    lock(s, two, &["a", "b", "pA1", "unwritten"], Duration::from_secs(2))
        .await
        .unwrap();
    s.unlock(two, None).await.unwrap();
}

pub async fn unlock_releases_only_the_given_keys(s: &StoreRef) {
    let (one, two) = (begin(s).await, begin(s).await);
    lock(s, one, &["a", "b"], Duration::ZERO).await.unwrap();
    lock(s, one, &["c"], Duration::ZERO).await.unwrap();
    s.unlock(one, Some(&[b("b"), b("c"), b("nothing")]))
        .await
        .unwrap();
    lock(s, two, &["b", "c"], Duration::ZERO).await.unwrap();
    assert!(lock(s, two, &["a"], Duration::ZERO).await.is_err());
    s.unlock(two, None).await.unwrap();
    // Release the transaction's very first lock too, as when its first statement fails and is rolled back.
    s.unlock(one, Some(&[b("a")])).await.unwrap();
    lock(s, two, &["a"], Duration::ZERO).await.unwrap();
    s.unlock(two, None).await.unwrap();
    // The transaction can still lock and commit afterwards.
    lock(s, one, &["a", "d"], Duration::ZERO).await.unwrap();
    s.commit(CommitRequest {
        start_ts: one,
        mutations: vec![mutation("d", Some("1"), Check::Unchanged)],
        ..CommitRequest::default()
    })
    .await
    .unwrap();
    s.unlock(two, None).await.unwrap();
}

/// Commits `count` transactions that each lock `key` but write only a different key.
async fn commit_lock_records(s: &StoreRef, key: &str, count: usize) {
    for _ in 0..count {
        let txn = begin(s).await;
        lock(s, txn, &[key], LONG).await.unwrap();
        commit_without_writing_locked_keys(s, txn).await;
    }
}

async fn commit_without_writing_locked_keys(s: &StoreRef, start_ts: Timestamp) {
    let request = CommitRequest {
        start_ts,
        mutations: vec![mutation("other", Some("1"), Check::None)],
        ..CommitRequest::default()
    };
    s.commit(request).await.unwrap();
}

/// Checks whether Lock records (left by transactions that lock a key without writing it) hide an ingested
/// version. The expected values were observed on TiKV 8.5.8. An engine without Lock records always reads the
/// ingested value.
pub async fn lock_records_hide_ingests_only_if_the_engine_reports_them(s: &StoreRef) {
    // Each case has the initial value; the numbers of Lock records committed before the snapshot, between the
    // snapshot and the ingest, and after the ingest; and the value that TiKV then reads.
    let histories = [
        (None, [0, 1, 0], None),
        (None, [1, 0, 0], Some("new")),
        (Some("old"), [0, 7, 0], Some("new")),
        (Some("old"), [0, 8, 0], Some("old")),
        (Some("old"), [7, 1, 0], Some("old")),
        (Some("old"), [0, 1, 7], Some("old")),
        (Some("old"), [0, 0, 8], Some("new")),
    ];
    let holder = begin(s).await;
    lock(s, holder, &["pA-held"], LONG).await.unwrap();
    let leaving = s.keys_leaving_lock_records(holder).unwrap();
    let has_records = leaving.map(|key| key.unwrap()).eq([b("pA-held")]);
    let check = async |key: &str, on_tikv: Option<&str>| {
        let expected = if has_records { on_tikv } else { Some("new") };
        let ts = s.timestamp().await.unwrap();
        assert_eq!(s.get(key.as_bytes(), ts).await.unwrap(), expected.map(b), "{key}");
        let scanned = scan_all(&**s, KeyRange::prefix(key.as_bytes()), ts, ScanOptions::default()).await;
        assert_eq!(scanned.first().map(|(_, value)| &value[..]), expected, "{key}");
    };
    let snapshot = s.ingest_timestamp().await.unwrap();
    ingest(&**s, KeyRange::prefix(b"pA"), snapshot, &[("pA-held", "new")]).await;
    check("pA-held", Some("new")).await;
    commit_without_writing_locked_keys(s, holder).await;
    check("pA-held", None).await;

    for (number, (before, [early, during, late], on_tikv)) in histories.into_iter().enumerate() {
        let key = &format!("pA{number}");
        if before.is_some() {
            write(&**s, &[(key, before)]).await;
        }
        commit_lock_records(s, key, early).await;
        let snapshot = s.ingest_timestamp().await.unwrap();
        commit_lock_records(s, key, during).await;
        ingest(&**s, KeyRange::prefix(b"pA"), snapshot, &[(key, "new")]).await;
        commit_lock_records(s, key, late).await;
        check(key, on_tikv).await;
    }
}

pub async fn lock_reports_only_new_keys_as_acquired(s: &StoreRef) {
    let txn = TestLocker::holding(s, Exclusive, &["a"]).await;
    write(&**s, &[("m", Some("1"))]).await;
    let blind = LockRequest {
        start_ts: txn.start_ts,
        keys: vec![b("m"), b("a"), b("m")],
        for_update_ts: txn.start_ts,
        kind: BlindWrite,
        ..LockRequest::default()
    };
    assert_eq!(s.lock(blind).await.unwrap().acquired, ["m"]);
    let locked = txn.try_lock(Exclusive, &["z", "m"]).await.unwrap();
    assert_eq!(locked.values, [None, Some(b("1"))]);
    assert_eq!(locked.acquired, ["z"]);
    txn.end().await;
}

pub async fn locks_on_the_latest_version_serialize_increments(s: &StoreRef) {
    increment_concurrently(&vec![s.clone(); 4], Exclusive).await;
}

pub async fn first_lock_can_be_released_before_the_others(s: &StoreRef) {
    let one = TestLocker::holding(s, Exclusive, &["a", "m", "z"]).await;
    one.unlock("a").await;
    let two = TestLocker::holding(s, Exclusive, &["a"]).await;
    two.assert_blocked(Exclusive, "m", &one).await;
    two.commit(&[("a", "2")]).await.unwrap();
    assert_eq!(one.lock(Shared, "a").await.unwrap(), Some(b("2")));
    one.unlock("a").await;
    assert_free(s, &["a"]).await;
    let ts = one.commit(&[("z", "1")]).await.unwrap();
    assert_eq!(s.get(b"z", ts).await.unwrap(), Some(b("1")));
    assert_free(s, &["a", "m", "z"]).await;
}

pub async fn nowait_ignores_committed_transactions(s: &StoreRef) {
    for _ in 0..5 {
        let txn = TestLocker::holding(s, Exclusive, &["a", "pA1", "pA2"]).await;
        txn.try_lock(Shared, &["pA3"]).await.unwrap();
        txn.try_lock(BlindWrite, &["pA4", "z"]).await.unwrap();
        txn.commit(&[("a", "1"), ("pA1", "1"), ("z", "1")]).await.unwrap();
        assert_free(s, &["pA1", "pA2", "pA3", "pA4", "z"]).await;
    }
}

pub async fn blind_writes_and_shared_locks_never_hide_an_ingest(s: &StoreRef) {
    for (kind, key) in [(BlindWrite, "pA1"), (Shared, "pA2")] {
        if kind.is_shared() && !s.has_shared_locks() {
            continue;
        }
        let snapshot = s.ingest_timestamp().await.unwrap();
        let earlier = TestLocker::holding(s, kind, &[key]).await;
        earlier.commit(&[("other", "1")]).await.unwrap();
        let holder = TestLocker::holding(s, kind, &[key]).await;
        assert_eq!(s.keys_leaving_lock_records(holder.start_ts).unwrap().count(), 0);
        holder.try_lock(Exclusive, &["a", "z"]).await.unwrap();
        ingest(&**s, KeyRange::prefix(b"pA"), snapshot, &[(key, "new")]).await;
        let ts = holder.commit(&[("z", "1")]).await.unwrap();
        assert_eq!(
            s.get(key.as_bytes(), ts).await.unwrap(),
            Some(b("new")),
            "{kind:?}"
        );
        assert_free(s, &[key]).await;
    }
}
