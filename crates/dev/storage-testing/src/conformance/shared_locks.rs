//! Conformance tests for shared locks. They check nothing on a store that has none.

use super::locker::{TestLocker, assert_free, increment_concurrently};
use super::*;
use ilmenite_store::LockKind::{Exclusive, Shared};

pub async fn shared_locks_block_only_writers(s: &StoreRef) {
    if !s.has_shared_locks() {
        return;
    }
    write(&**s, &[("a", Some("1"))]).await;
    let one = TestLocker::holding(s, Shared, &["a"]).await;
    let two = TestLocker::begin(s).await;
    for acquired in [2, 0] {
        let locked = two.try_lock(Shared, &["z", "a"]).await.unwrap();
        assert_eq!(
            (locked.values, locked.acquired.len()),
            (vec![None, Some(b("1"))], acquired)
        );
    }
    assert_eq!(s.get(b"a", two.start_ts).await.unwrap(), Some(b("1")));
    assert_eq!(s.versions(b"z", one.start_ts).await.unwrap(), []);
    let optimistic = TestLocker::begin(s).await;
    let refused = optimistic.commit(&[("a", "2")]).await;
    assert!(matches!(refused, Err(Error::WriteConflict { .. })), "{refused:?}");
    optimistic.end().await;
    let writer = TestLocker::begin(s).await.queue_for("a").await;
    one.commit(&[("m", "1")]).await.unwrap();
    assert!(!writer.is_finished());
    two.unlock("a").await;
    assert_eq!(writer.await.unwrap().unwrap(), Some(b("1")));
    two.commit(&[]).await.unwrap();
    assert_free(s, &["a", "z"]).await;
}

pub async fn refused_nowait_writer_does_not_block_readers(s: &StoreRef) {
    if !s.has_shared_locks() {
        return;
    }
    let one = TestLocker::holding(s, Shared, &["a"]).await;
    let two = TestLocker::begin(s).await;
    two.assert_blocked(Exclusive, "a", &one).await;
    two.try_lock(Shared, &["a"]).await.unwrap();
    one.end().await;
    two.end().await;
}

pub async fn waiting_writer_blocks_later_readers(s: &StoreRef) {
    if !s.has_shared_locks() {
        return;
    }
    let one = TestLocker::holding(s, Shared, &["a"]).await;
    let writer = TestLocker::begin(s).await.queue_for("a").await;
    let late = TestLocker::begin(s).await;

    let mut attempts = 0..200;
    while late.try_lock(Shared, &["a"]).await.is_ok() {
        assert!(attempts.next().is_some(), "readers can starve the writer");
        late.unlock("a").await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let (locked, ()) = tokio::join!(late.lock(Shared, "a"), one.end());
    locked.unwrap();
    late.end().await;
    writer.await.unwrap().unwrap();
}

pub async fn exclusive_lock_covers_a_shared_request(s: &StoreRef) {
    if !s.has_shared_locks() {
        return;
    }
    let one = TestLocker::holding(s, Exclusive, &["a"]).await;
    let two = TestLocker::begin(s).await;
    assert!(one.try_lock(Shared, &["a"]).await.unwrap().acquired.is_empty());
    two.assert_blocked(Shared, "a", &one).await;
    one.unlock("a").await;
    assert_eq!(one.try_lock(Shared, &["a"]).await.unwrap().acquired, ["a"]);
    two.try_lock(Shared, &["a"]).await.unwrap();
    one.commit(&[("z", "1")]).await.unwrap();
    two.end().await;
}

pub async fn failed_upgrade_keeps_the_shared_lock(s: &StoreRef) {
    if !s.has_shared_locks() {
        return;
    }
    let one = TestLocker::holding(s, Shared, &["a"]).await;
    let two = TestLocker::holding(s, Shared, &["a"]).await;
    one.assert_blocked(Exclusive, "a", &two).await;
    let late = one
        .lock_within(Exclusive, &["a"], Duration::from_millis(100))
        .await;
    assert!(matches!(late, Err(Error::LockTimeout { .. })), "{late:?}");
    two.assert_blocked(Exclusive, "a", &one).await;
    two.end().await;
    assert_eq!(
        one.try_lock(Exclusive, &["a", "z"]).await.unwrap().acquired,
        ["z"]
    );
    one.commit(&[("a", "1")]).await.unwrap();
}

pub async fn only_holder_upgrades_ahead_of_a_waiting_writer(s: &StoreRef) {
    if !s.has_shared_locks() {
        return;
    }
    let one = TestLocker::holding(s, Shared, &["a"]).await;
    let writer = TestLocker::begin(s).await.queue_for("a").await;
    one.try_lock(Exclusive, &["a"]).await.unwrap();
    one.commit(&[("a", "1")]).await.unwrap();
    assert_eq!(writer.await.unwrap().unwrap(), Some(b("1")));
}

/// Makes two transactions wait for one key each, and checks that exactly one gets a deadlock with its cycle.
async fn assert_deadlock(waits: [(&TestLocker, &'static str); 2], bystander: Option<&TestLocker>) {
    let mut first = waits[0].0.queue_for(waits[0].1).await;
    let mut second = waits[1].0.queue_for(waits[1].1).await;
    let (at, early, rest) = tokio::select! {
        result = &mut first => (0, result, second),
        result = &mut second => (1, result, first),
    };
    if let Some(bystander) = bystander {
        bystander.end().await;
    }
    let (victim, key, cycle) = match (early.unwrap(), rest.await.unwrap()) {
        (Err(Error::Deadlock { key, cycle, .. }), Ok(_)) => (at, key, cycle),
        (Ok(_), Err(Error::Deadlock { key, cycle, .. })) => (1 - at, key, cycle),
        other => panic!("{other:?}"),
    };
    assert_eq!(b(&key), waits[victim].1);
    let (victim, survivor) = (waits[victim].0.start_ts, waits[1 - victim].0.start_ts);
    let edges = Vec::from_iter(cycle.iter().map(|wait| (wait.waiter, wait.holder)));
    assert_eq!(edges, [(victim, survivor), (survivor, victim)]);
    assert_eq!(cycle[0].key, key);
}

pub async fn two_upgrades_are_a_deadlock(s: &StoreRef) {
    if !s.has_shared_locks() {
        return;
    }
    let one = TestLocker::holding(s, Shared, &["a"]).await;
    let two = TestLocker::holding(s, Shared, &["a"]).await;
    assert_deadlock([(&one, "a"), (&two, "a")], None).await;
}

pub async fn deadlock_through_one_of_several_holders_is_found(s: &StoreRef) {
    if !s.has_shared_locks() {
        return;
    }
    let bystander = TestLocker::holding(s, Shared, &["a"]).await;
    let reader = TestLocker::holding(s, Shared, &["a"]).await;
    let writer = TestLocker::holding(s, Exclusive, &["z"]).await;
    assert_deadlock([(&writer, "a"), (&reader, "z")], Some(&bystander)).await;
}

pub async fn commit_upgrades_the_shared_lock_of_a_written_key(s: &StoreRef) {
    if !s.has_shared_locks() {
        return;
    }
    let one = TestLocker::holding(s, Shared, &["a"]).await;
    let two = TestLocker::holding(s, Shared, &["a"]).await;
    let refused = one.commit(&[("a", "1")]).await;
    assert!(matches!(refused, Err(Error::WriteConflict { .. })), "{refused:?}");
    one.end().await;
    let ts = two.commit(&[("a", "2")]).await.unwrap();
    assert_eq!(s.get(b"a", ts).await.unwrap(), Some(b("2")));
    assert_free(s, &["a"]).await;
}

pub async fn concurrent_upgrades_lose_no_update(s: &StoreRef) {
    increment_concurrently(&vec![s.clone(); 3], Shared).await;
}
