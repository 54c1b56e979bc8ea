//! Conformance tests for `Store::lock_range`.

use super::locker::TestLocker;
use super::*;
use ilmenite_store::LockKind::{BlindWrite, Exclusive, Shared};
use ilmenite_store::RangeLockRequest;

pub async fn range_request_finds_the_first_lock_in_scan_order(s: &StoreRef) {
    let older = TestLocker::holding(s, Exclusive, &["pA05", "pA15"]).await;
    let scan = TestLocker::holding(s, Exclusive, &["pA0", "pA17", "pA3"]).await;
    let younger = TestLocker::holding(s, BlindWrite, &["pA16", "pA25"]).await;
    if s.has_shared_locks() {
        younger.try_lock(Shared, &["pA01", "pA4"]).await.unwrap();
    }
    assert_eq!(scan.blocked_keys("pA", "pA9").await.unwrap(), ["pA05", "pA25"]);
    assert_eq!(scan.blocked_keys("pA06", "pA25").await.unwrap(), ["pA15", "pA16"]);
    assert_eq!(scan.blocked_keys("pA17", "pA25").await, None);
    older.commit(&[("pA05", "1"), ("pA15", "1")]).await.unwrap();
    assert_eq!(scan.blocked_keys("pA", "pA9").await.unwrap(), ["pA16", "pA25"]);
    younger.end().await;
    assert_eq!(scan.blocked_keys("pA", "pA9").await, None);
    scan.end().await;
}

pub async fn range_request_passes_many_own_locks(s: &StoreRef) {
    let names = Vec::from_iter((0..2200).map(|number| format!("pA1{number:04}")));
    let mut keys = Vec::from_iter(names.iter().map(String::as_str));
    let foreign = [keys.remove(1023), keys.remove(1100)];
    let scan = TestLocker::holding(s, Exclusive, &keys).await;
    assert_eq!(scan.blocked_keys("pA", "pA9").await, None);
    let other = TestLocker::holding(s, BlindWrite, &foreign).await;
    assert_eq!(scan.blocked_keys("pA", "pA9").await.unwrap(), foreign);
    assert_eq!(
        other.blocked_keys("pA", "pA9").await.unwrap(),
        ["pA10000", "pA12199"]
    );
    scan.end().await;
    other.end().await;
}

pub async fn range_lock_blocks_inserts(s: &StoreRef) {
    if !s.has_range_locks() {
        return;
    }
    let scan = TestLocker::begin(s).await;
    let request = RangeLockRequest {
        start_ts: scan.start_ts,
        range: &KeyRange::new(b("pA1"), b("pA3")),
        reverse: false,
        kind: Shared,
        acquire: true,
        next_keys: &[],
        gap_wait: ilmenite_store::GapWait::Never,
    };
    assert_eq!(s.lock_range(&request).await.unwrap(), None);
    let writer = TestLocker::holding(s, BlindWrite, &["pA0", "pA3"]).await;
    writer.assert_blocked(BlindWrite, "pA2", &scan).await;
    let waiting = writer.queue_for("pA1").await;
    assert!(!waiting.is_finished());
    scan.end().await;
    waiting.await.unwrap().unwrap();
}
