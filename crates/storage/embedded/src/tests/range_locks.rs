//! Tests of range locks together with stored versions and staged writes.

use super::staged::{lock, stage};
use super::*;
use ilmenite_store::{GapWait, LockKind, RangeLockRequest};

/// Requests an exclusive range lock, backwards if `from` is the greater bound. Returns the blocking key.
async fn lock_range(
    s: &EmbeddedStore,
    start_ts: Timestamp,
    (from, to): (&str, &str),
    gap_wait: GapWait,
) -> Option<Bytes> {
    let range = &KeyRange::new(b(from.min(to)), b(from.max(to)));
    let request = RangeLockRequest {
        start_ts,
        range,
        reverse: from > to,
        kind: LockKind::Exclusive,
        acquire: true,
        next_keys: &[],
        gap_wait,
    };
    s.lock_range(&request).await.unwrap()
}

async fn begin_two(s: &EmbeddedStore) -> [Timestamp; 2] {
    [
        s.begin_timestamp().await.unwrap(),
        s.begin_timestamp().await.unwrap(),
    ]
}

#[tokio::test]
async fn ranges_conflict_only_on_existing_keys_and_staged_writes() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write(&s, &[("pA2", Some("row")), ("pA4", Some("row"))]).await;
    let [holder, scan] = begin_two(&s).await;
    assert_eq!(lock_range(&s, holder, ("pA1", "pA9"), GapWait::Never).await, None);
    stage(&s, holder, &[("pB2", Some("new")), ("pB4", Some("new"))])
        .await
        .unwrap();
    for table in ["pA", "pB"] {
        let key = |n: u8| format!("{table}{n}");
        for (from, to, blocked) in [(0, 9, Some(2)), (9, 0, Some(4)), (3, 4, None), (5, 9, None)] {
            let found = lock_range(&s, scan, (&key(from), &key(to)), GapWait::Never).await;
            assert_eq!(found, blocked.map(|n| b(key(n))), "{table} {from} {to}");
        }
    }
    let into_range = stage(&s, holder, &[("pB6", Some("new"))]).await;
    assert!(matches!(into_range, Err(Error::WriteConflict { .. })));
}

#[tokio::test]
async fn an_empty_range_is_awaited_only_after_a_deadlock_in_its_index() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let (gap, wait) = (("pA1", "pA9"), Duration::from_secs(60));
    for has_deadlocked in [false, true] {
        let [first, second] = begin_two(&s).await;
        lock_range(&s, first, gap, GapWait::AfterDeadlocks).await;
        let count_waits = async { s.core.transactions.locks.waits().len() };
        let (blocked, waits) =
            tokio::join!(biased; lock_range(&s, second, gap, GapWait::AfterDeadlocks), count_waits);
        assert_eq!((blocked, waits), (None, usize::from(has_deadlocked)));
        let victim = async {
            let inserted = lock(&s, second, "pA3", wait).await;
            assert!(matches!(inserted, Err(Error::Deadlock { .. })));
            s.unlock(second, None).await.unwrap();
        };
        tokio::join!(biased; lock(&s, first, "pA2", wait), victim)
            .0
            .unwrap();
        s.unlock(first, None).await.unwrap();
    }
}
