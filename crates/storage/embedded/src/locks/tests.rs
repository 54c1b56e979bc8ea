use super::*;
use std::sync::Arc;

fn key(s: &str) -> Bytes {
    Bytes::copy_from_slice(s.as_bytes())
}

fn table() -> Arc<LockTable> {
    Arc::new(LockTable::new(1 << 20, 1 << 20))
}

fn spawn_lock(t: &Arc<LockTable>, ts: u64, k: &str, ms: u64) -> tokio::task::JoinHandle<Result<()>> {
    let (t, k) = (t.clone(), key(k));
    tokio::spawn(async move {
        t.lock(Timestamp(ts), &[k], Duration::from_millis(ms), false)
            .await
            .map(AcquiredLocks::keep)
    })
}

async fn pause() {
    tokio::time::sleep(Duration::from_millis(20)).await;
}

#[tokio::test]
async fn waiters_are_served_in_order() {
    let t = table();
    spawn_lock(&t, 1, "a", 0).await.unwrap().unwrap();
    let order = Arc::new(Mutex::new(Vec::new()));
    let mut tasks = Vec::new();
    for ts in 2..6u64 {
        let (t, order) = (t.clone(), order.clone());
        tasks.push(tokio::spawn(async move {
            let keys = [key("a")];
            t.lock(Timestamp(ts), &keys, Duration::from_secs(60), false)
                .await
                .unwrap()
                .keep();
            order.lock().push(ts);
            t.unlock(Timestamp(ts), None);
        }));
        pause().await;
    }
    t.unlock(Timestamp(1), None);
    for task in tasks {
        task.await.unwrap();
    }
    assert_eq!(*order.lock(), vec![2, 3, 4, 5]);
    assert_eq!(t.bytes(), 0);
    assert!(
        t.shards.iter().all(|s| s.lock().is_empty()),
        "nothing left behind"
    );
}

#[tokio::test]
async fn timed_out_or_cancelled_waiter_leaves_the_queue() {
    let t = table();
    spawn_lock(&t, 1, "a", 0).await.unwrap().unwrap();
    let began = Instant::now();
    let refused = spawn_lock(&t, 2, "a", 50).await.unwrap();
    assert!(matches!(refused, Err(Error::LockTimeout { holder, .. }) if holder == Timestamp(1)));
    assert!(began.elapsed() >= Duration::from_millis(50));
    let refused = spawn_lock(&t, 3, "a", 0).await.unwrap();
    assert!(matches!(refused, Err(Error::LockNotAvailable { .. })));
    // Cancel a request while it is waiting.
    let waiting = spawn_lock(&t, 4, "a", 60_000);
    pause().await;
    waiting.abort();
    pause().await;
    t.unlock(Timestamp(1), None);
    spawn_lock(&t, 5, "a", 0).await.unwrap().unwrap();
    t.unlock(Timestamp(5), None);
    assert_eq!(t.bytes(), 0);
    assert!(t.waits().is_empty());
}

#[tokio::test]
async fn the_request_that_closes_a_cycle_is_refused() {
    let t = table();
    for (ts, k) in [(1, "a"), (2, "b"), (3, "c")] {
        spawn_lock(&t, ts, k, 0).await.unwrap().unwrap();
    }
    let one = spawn_lock(&t, 1, "b", 60_000);
    let two = spawn_lock(&t, 2, "c", 60_000);
    pause().await;
    let three = spawn_lock(&t, 3, "a", 60_000).await.unwrap();
    assert!(matches!(three, Err(Error::Deadlock { .. })));
    t.unlock(Timestamp(3), None);
    two.await.unwrap().unwrap();
    t.unlock(Timestamp(2), None);
    one.await.unwrap().unwrap();
    t.unlock(Timestamp(1), None);
    assert_eq!(t.bytes(), 0);
}

#[tokio::test]
async fn lock_request_acquires_all_keys_or_none() {
    let t = table();
    spawn_lock(&t, 1, "b", 0).await.unwrap().unwrap();
    let keys = [key("a"), key("b")];
    let refused = t.lock(Timestamp(2), &keys, Duration::ZERO, false).await;
    assert!(refused.is_err());
    drop(refused);
    spawn_lock(&t, 3, "a", 0).await.unwrap().unwrap();
    // Locking the key again in the same transaction does not conflict and is not counted twice.
    spawn_lock(&t, 3, "a", 0).await.unwrap().unwrap();
    t.unlock(Timestamp(3), Some(&[key("a")]));
    t.unlock(Timestamp(1), None);
    assert_eq!(t.bytes(), 0);
}

#[tokio::test]
async fn commits_conflict_with_transactions_and_wait_for_commits() {
    let t = table();
    spawn_lock(&t, 1, "a", 0).await.unwrap().unwrap();
    let keys = [key("a")];
    let refused = t.take_for_commit(Timestamp(2), keys.iter()).await;
    assert!(matches!(refused, Err(Error::WriteConflict { .. })));
    let own = t.take_for_commit(Timestamp(1), keys.iter()).await.unwrap();
    drop(own);
    t.unlock(Timestamp(1), None);
    let first = t.take_for_commit(Timestamp(3), keys.iter()).await.unwrap();
    let t2 = t.clone();
    let second = tokio::spawn(async move {
        let keys = [key("a")];
        drop(t2.take_for_commit(Timestamp(4), keys.iter()).await.unwrap());
    });
    let waiter = spawn_lock(&t, 5, "a", 60_000);
    pause().await;
    assert!(!second.is_finished() && !waiter.is_finished());
    drop(first);
    waiter.await.unwrap().unwrap();
    // The queued transaction gets the lock first, so the second commit conflicts with it.
    assert!(second.await.is_err());
    t.unlock(Timestamp(5), None);
}

#[tokio::test]
async fn lock_memory_limit_is_enforced() {
    let t = Arc::new(LockTable::new(2 * (1 + LOCK_OVERHEAD_BYTES), 1 << 20));
    let keys = [key("a"), key("b"), key("c")];
    let refused = t.lock(Timestamp(1), &keys, Duration::ZERO, false).await;
    assert!(matches!(refused, Err(Error::TooLarge { .. })));
    drop(refused);
    assert_eq!(t.bytes(), 0);
}

#[tokio::test]
async fn lock_granted_after_its_transaction_ended_is_released() {
    let t = table();
    spawn_lock(&t, 1, "a", 0).await.unwrap().unwrap();
    let waiting = tokio::spawn({
        let t = t.clone();
        async move {
            let deadline = Some(Instant::now() + Duration::from_secs(60));
            let new = t
                .lock_one(Timestamp(2), &key("a"), deadline, false, false)
                .await
                .unwrap();
            let holds = HeldKeys::new(&t, Timestamp(2));
            if new {
                holds.add(key("a"));
            }
        }
    });
    pause().await;
    t.unlock(Timestamp(2), None);
    t.unlock(Timestamp(1), None);
    waiting.await.unwrap();
    assert!(
        t.shards.iter().all(|s| s.lock().is_empty()),
        "nothing left behind"
    );
}

#[tokio::test]
async fn duplicate_request_fails_while_the_first_is_waiting() {
    let t = table();
    spawn_lock(&t, 1, "a", 0).await.unwrap().unwrap();
    let waiting = spawn_lock(&t, 2, "a", 60_000);
    pause().await;
    let again = spawn_lock(&t, 2, "a", 60_000).await.unwrap();
    assert!(matches!(again, Err(Error::LockTimeout { .. })), "{again:?}");
    assert!(!t.holds(Timestamp(2), b"a"));
    t.unlock(Timestamp(1), None);
    waiting.await.unwrap().unwrap();
    assert!(t.holds(Timestamp(2), b"a"));
}

fn spawn_share(t: &Arc<LockTable>, ts: u64, k: &str, ms: u64) -> tokio::task::JoinHandle<Result<()>> {
    let (t, k) = (t.clone(), key(k));
    tokio::spawn(async move {
        t.lock(Timestamp(ts), &[k], Duration::from_millis(ms), true)
            .await
            .map(AcquiredLocks::keep)
    })
}

#[tokio::test]
async fn exclusive_request_waits_for_all_shared_locks() {
    let t = table();
    for ts in 1..=3 {
        spawn_share(&t, ts, "a", 0).await.unwrap().unwrap();
    }
    // An exclusive NOWAIT request fails while the key has shared locks.
    let refused = spawn_lock(&t, 4, "a", 0).await.unwrap();
    assert!(matches!(refused, Err(Error::LockNotAvailable { .. })));
    let writer = spawn_lock(&t, 4, "a", 60_000);
    pause().await;
    // A later shared request does not overtake the waiting writer.
    let late = spawn_share(&t, 5, "a", 60_000);
    pause().await;
    for ts in 1..=3 {
        assert!(!writer.is_finished() && !late.is_finished());
        t.unlock(Timestamp(ts), None);
        pause().await;
    }
    writer.await.unwrap().unwrap();
    assert!(!late.is_finished());
    t.unlock(Timestamp(4), None);
    late.await.unwrap().unwrap();
    t.unlock(Timestamp(5), None);
    assert_eq!((t.bytes(), t.len()), (0, 0));
}

#[tokio::test]
async fn shared_lock_is_upgraded_after_other_holders_release_it() {
    let t = table();
    for ts in 1..=2 {
        spawn_share(&t, ts, "a", 0).await.unwrap().unwrap();
    }
    let other = spawn_lock(&t, 3, "a", 60_000);
    pause().await;
    let writer = spawn_lock(&t, 1, "a", 60_000);
    pause().await;
    assert!(!writer.is_finished());
    t.unlock(Timestamp(2), None);
    writer.await.unwrap().unwrap();
    assert!(t.holds(Timestamp(1), &key("a")) && !other.is_finished());
    t.unlock(Timestamp(1), None);
    other.await.unwrap().unwrap();
    t.unlock(Timestamp(3), None);
    assert_eq!((t.bytes(), t.len()), (0, 0));
}

#[tokio::test]
async fn concurrent_upgrades_of_a_shared_lock_deadlock() {
    let t = table();
    for ts in 1..=2 {
        spawn_share(&t, ts, "a", 0).await.unwrap().unwrap();
    }
    let first = spawn_lock(&t, 1, "a", 60_000);
    pause().await;
    let second = spawn_lock(&t, 2, "a", 60_000).await.unwrap();
    assert!(matches!(second, Err(Error::Deadlock { .. })));
    t.unlock(Timestamp(2), None);
    first.await.unwrap().unwrap();
    t.unlock(Timestamp(1), None);
    assert_eq!((t.bytes(), t.len()), (0, 0));
}

#[tokio::test]
async fn exclusive_waiter_timeout_unblocks_later_shared_requests() {
    let t = table();
    spawn_share(&t, 1, "a", 0).await.unwrap().unwrap();
    let writer = spawn_lock(&t, 2, "a", 60);
    pause().await;
    let late = spawn_share(&t, 3, "a", 60_000);
    assert!(matches!(writer.await.unwrap(), Err(Error::LockTimeout { .. })));
    late.await.unwrap().unwrap();
    t.unlock(Timestamp(1), None);
    t.unlock(Timestamp(3), None);
    assert_eq!((t.bytes(), t.len()), (0, 0));
}

#[tokio::test]
async fn commit_conflicts_with_shared_locks_of_other_transactions() {
    let t = table();
    for ts in 1..=2 {
        spawn_share(&t, ts, "a", 0).await.unwrap().unwrap();
    }
    let keys = [key("a")];
    let refused = t.take_for_commit(Timestamp(1), keys.iter()).await;
    assert!(matches!(refused, Err(Error::WriteConflict { .. })));
    t.unlock(Timestamp(2), None);
    assert!(t.take_for_commit(Timestamp(1), keys.iter()).await.is_ok());
    t.unlock(Timestamp(1), None);
    assert_eq!((t.bytes(), t.len()), (0, 0));
}

#[test]
fn lock_table_shrinks_after_many_locks_are_released() {
    let t = LockTable::new(1 << 30, 1 << 30);
    let most_room = || t.shards.iter().map(|shard| shard.lock().capacity()).max();
    for n in 0..SHARDS * SHARD_KEPT_LOCKS * 4 {
        t.try_lock(Timestamp(1), &key(&n.to_string())).unwrap();
    }
    assert!(most_room() > Some(2 * SHARD_KEPT_LOCKS));
    t.unlock(Timestamp(1), None);
    assert!(most_room() <= Some(2 * SHARD_KEPT_LOCKS));
}
