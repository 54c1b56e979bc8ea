use std::sync::Arc;
use std::time::Duration;

use ahash::AHashSet;
use bytes::Bytes;
use ilmenite_store::LockKind::{BlindWrite, Exclusive, Shared};
use ilmenite_store::{
    DeadlockCost, Error, KeyRange, LockKind, LockRequest, RangeLockRequest, Result, Timestamp,
};
use tokio::task::JoinHandle;

use crate::state::{LOCK_OVERHEAD_BYTES, RETAINED_CAPACITY};
use crate::{LockTable, RangeConflicts, TryLock};

fn key(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn request(txn: u64, keys: &str, kind: LockKind) -> LockRequest {
    LockRequest {
        start_ts: Timestamp(txn),
        keys: keys.split(' ').map(key).collect(),
        kind,
        wait: Duration::from_secs(600),
        ..LockRequest::default()
    }
}

/// A lock table in which the first byte of a key names its index.
struct Locks(Arc<LockTable>);

impl Locks {
    fn new() -> Self {
        Locks(Arc::new(LockTable::new(1 << 30, 1 << 30, |_| Some(1))))
    }

    async fn now(&self, txn: u64, keys: &str, kind: LockKind) -> Result<Vec<Bytes>> {
        let request = LockRequest {
            wait: Duration::ZERO,
            ..request(txn, keys, kind)
        };
        Ok(self.0.lock(&request).await?.keep())
    }

    /// Starts a request, and returns when it waits or has ended.
    async fn start(&self, request: LockRequest) -> JoinHandle<Result<()>> {
        let (table, txn) = (self.0.clone(), request.start_ts);
        let task = tokio::spawn(async move { table.lock(&request).await.map(|locks| drop(locks.keep())) });
        while !task.is_finished() && !self.waiters().contains(&txn.0) {
            tokio::task::yield_now().await;
        }
        task
    }

    fn waiters(&self) -> Vec<u64> {
        self.0.state.lock().waiting.keys().map(|(txn, _)| txn.0).collect()
    }

    fn end(&self, txn: u64) {
        self.0.unlock(Timestamp(txn), None);
    }

    /// Requests a range, and assumes that its overlaps with other ranges contain no keys if `is_empty`.
    fn range(
        &self,
        txn: u64,
        (start, end): (&str, &str),
        kind: LockKind,
        is_empty: bool,
    ) -> Option<RangeConflicts> {
        let range = &KeyRange::new(key(start.min(end)), key(start.max(end)));
        let request = RangeLockRequest {
            start_ts: Timestamp(txn),
            range,
            reverse: start > end,
            kind,
            acquire: true,
            next_keys: &[],
            gap_wait: ilmenite_store::GapWait::Never,
        };
        let conflicts = self.0.try_lock_range(&request, &AHashSet::new()).unwrap()?;
        let empty = conflicts.overlaps.into_iter().filter(|_| is_empty).collect();
        self.0.try_lock_range(&request, &empty).unwrap()
    }

    fn assert_clean_after(&self, txns: impl IntoIterator<Item = u64>) {
        txns.into_iter().for_each(|txn| self.end(txn));
        assert_eq!((self.0.count(), self.waiters()), (0, vec![]));
        let state = self.0.state.lock();
        assert_eq!((state.bytes, state.owners.len(), state.queues.len()), (0, 0, 0));
    }
}

#[tokio::test]
async fn waiters_are_served_in_order_and_readers_do_not_overtake_a_writer() {
    let locks = Locks::new();
    for (txn, kind) in (1..).zip([Shared, Shared, Exclusive, Shared, Shared, Exclusive]) {
        locks.start(request(txn, "a", kind)).await;
    }
    for (txn, first_waiter) in [(1, 3), (2, 4), (3, 6), (4, 6), (5, 7)] {
        locks.end(txn);
        assert_eq!(locks.waiters(), Vec::from_iter(first_waiter..7));
    }
    locks.assert_clean_after([6]);
}

#[tokio::test]
async fn a_failed_or_cancelled_request_keeps_nothing_and_unblocks_later_requests() {
    let locks = Locks::new();
    locks.now(1, "b", Shared).await.unwrap();
    assert!(matches!(
        locks.now(2, "a b", Exclusive).await,
        Err(Error::LockNotAvailable { .. })
    ));
    let brief = LockRequest {
        wait: Duration::from_millis(5),
        ..request(3, "a b", Exclusive)
    };
    let timed_out = locks.start(brief).await.await.unwrap();
    assert!(matches!(
        timed_out,
        Err(Error::LockTimeout {
            holder: Timestamp(1),
            ..
        })
    ));
    let cancelled = locks.start(request(4, "a b", Exclusive)).await;
    assert!(matches!(
        locks.0.lock(&request(4, "b", Exclusive)).await,
        Err(Error::LockTimeout { .. })
    ));
    let reader = locks.start(request(5, "b", Shared)).await;
    cancelled.abort();
    reader.await.unwrap().unwrap();
    // This request is cancelled after the grant, but before it has noticed the grant.
    let granted = locks.start(request(6, "b", Exclusive)).await;
    granted.abort();
    [1, 5].into_iter().for_each(|txn| locks.end(txn));
    assert!(granted.await.is_err());
    locks.assert_clean_after([]);
}

#[tokio::test]
async fn the_deadlock_victim_has_written_least_or_else_closes_the_cycle() {
    for (rows, victim) in [([5, 5, 5], 3), ([5, 1, 500], 2), ([0, 1, 1], 1)] {
        let (locks, mut tasks) = (Locks::new(), Vec::new());
        locks.now(1, "a1", Exclusive).await.unwrap();
        locks.now(2, "a2", Shared).await.unwrap();
        assert!(locks.range(3, ("a3", "a4"), Shared, false).is_none());
        for (txn, rows_written) in (1..).zip(rows) {
            let deadlock_cost = DeadlockCost::Rollback {
                rows_written,
                fails_client: true,
            };
            let next = request(txn, &format!("a{}", txn % 3 + 1), Exclusive);
            tasks.push(
                locks
                    .start(LockRequest {
                        deadlock_cost,
                        ..next
                    })
                    .await,
            );
        }
        let Err(Error::Deadlock { cycle, .. }) = tasks.remove(victim - 1).await.unwrap() else {
            panic!("transaction {victim} is not the victim");
        };
        assert_eq!(
            (cycle.len(), cycle[0].waiter, locks.waiters().len()),
            (3, Timestamp(victim as u64), 2)
        );
    }
}

#[tokio::test]
async fn a_cycle_through_a_queued_writer_is_a_deadlock() {
    let locks = Locks::new();
    locks.now(1, "a", Shared).await.unwrap();
    locks.start(request(2, "a", Exclusive)).await;
    locks.start(request(3, "b a", Shared)).await;
    let closing = locks.start(request(1, "b", Exclusive)).await;
    assert!(matches!(closing.await.unwrap(), Err(Error::Deadlock { .. })));
}

#[tokio::test]
async fn an_upgrade_overtakes_waiters_and_two_upgrades_deadlock() {
    let locks = Locks::new();
    for (txn, kind) in [(1, Shared), (2, Shared), (3, Exclusive), (1, Exclusive)] {
        locks.start(request(txn, "a", kind)).await;
    }
    let second = locks.start(request(2, "a", Exclusive)).await;
    assert!(matches!(second.await.unwrap(), Err(Error::Deadlock { .. })));
    locks.end(2);
    assert!(locks.0.holds(Timestamp(1), b"a"));
    locks.assert_clean_after([1, 3]);
}

#[tokio::test]
async fn commits_conflict_with_transactions_and_wait_for_commits() {
    let (locks, keys) = (Locks::new(), [key("a1")]);
    locks.now(1, "a1", Shared).await.unwrap();
    assert!(locks.range(2, ("a", "a5"), Shared, false).is_none());
    for holder in [1, 2] {
        let refused = locks.0.take_for_commit(Timestamp(3), keys.iter()).await;
        assert!(matches!(refused, Err(Error::WriteConflict { .. })));
        locks.end(holder);
    }
    let first = locks.0.take_for_commit(Timestamp(3), keys.iter()).await.unwrap();
    locks.end(3);
    assert!(matches!(
        locks.0.try_lock(Timestamp(4), &keys[0], Shared),
        Ok(TryLock::Committing(_))
    ));
    let (second, ()) =
        tokio::join!(biased; locks.0.take_for_commit(Timestamp(4), keys.iter()), async { drop(first) });
    drop(second.unwrap());
    locks.assert_clean_after([]);
}

#[tokio::test]
async fn empty_ranges_block_only_the_inserts_of_other_transactions() {
    let locks = Locks::new();
    assert!(locks.range(1, ("a2", "a6"), Exclusive, false).is_none());
    let overlaps = locks.range(2, ("a4", "a8"), Shared, false).unwrap().overlaps;
    assert_eq!(overlaps[0].range, KeyRange::new("a4", "a6"));
    assert!(locks.range(2, ("a4", "a8"), Exclusive, true).is_none());
    locks.now(3, "a1 a8 b3", BlindWrite).await.unwrap();
    locks.start(request(3, "a3", BlindWrite)).await;
    locks.now(1, "a3", Exclusive).await.unwrap();
    locks.start(request(1, "a5", Exclusive)).await;
    assert_eq!(locks.waiters(), [1, 3]);
    locks.assert_clean_after([2, 1, 3]);
}

#[tokio::test]
async fn a_range_request_finds_the_first_uncommitted_key_in_either_direction() {
    let locks = Locks::new();
    for n in 0..1000 {
        locks
            .now(1, &format!("a{:03}", n * 37 % 1000), BlindWrite)
            .await
            .unwrap();
    }
    for n in 0..999 {
        let first = |bounds| locks.range(2, bounds, Shared, true).unwrap().key.unwrap();
        assert_eq!(
            (first(("a", "az")), first(("a999", "a"))),
            (key(&format!("a{n:03}")), key("a998"))
        );
        locks.0.unlock(Timestamp(1), Some(&[key(&format!("a{n:03}"))]));
    }
    locks.assert_clean_after([1]);
}

#[tokio::test]
async fn a_scan_takes_constant_memory_and_key_locks_are_limited() {
    let locks = Locks(Arc::new(LockTable::new(3 * LOCK_OVERHEAD_BYTES, 1 << 20, |_| {
        Some(1)
    })));
    for n in 1000..2000 {
        let start = format!("a{n}");
        assert!(
            locks
                .range(1, (&start, &format!("a{}", n + 1)), Shared, false)
                .is_none()
        );
        assert!(locks.now(1, &start, Shared).await.unwrap().is_empty());
    }
    assert!(matches!(
        locks.now(1, "b c", Exclusive).await,
        Err(Error::TooLarge { .. })
    ));
    assert_eq!(locks.0.count(), 1);
    locks.assert_clean_after([1]);
}

#[test]
fn the_table_shrinks_after_many_locks_are_released() {
    let locks = Locks::new();
    for n in 0..4 * RETAINED_CAPACITY {
        locks
            .0
            .try_lock(Timestamp(1), &key(&n.to_string()), Exclusive)
            .unwrap();
    }
    locks.assert_clean_after([1]);
    assert!(locks.0.state.lock().keys.capacity() <= 2 * RETAINED_CAPACITY);
}
