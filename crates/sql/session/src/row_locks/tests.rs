//! Tests the listing of recorded locks.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_codec::HandleRef;
use ilmenite_codec::key::{index_prefix, record_key};
use ilmenite_store::KeyRange;
use ilmenite_store::LockKind::{self, BlindWrite, Exclusive, Shared};
use tokio::time::Instant;

use super::record::LockRecord;
use super::{RowLock, RowLockListing};

fn row(id: i64) -> Bytes {
    record_key(7, HandleRef::Int(id)).into()
}

fn holding(connection_id: u64, rows: impl IntoIterator<Item = i64>, kind: LockKind) -> LockRecord {
    let mut record = LockRecord::new(connection_id);
    rows.into_iter().for_each(|id| record.keys.add(&row(id), kind));
    record
}

/// Returns a transaction with a shared range from each of `rows` to the next integer.
fn scanning(rows: impl Iterator<Item = i64>) -> LockRecord {
    let mut record = LockRecord::new(1);
    rows.for_each(|id| record.ranges.add(&KeyRange::new(row(id), row(id + 1)), Shared));
    record
}

/// Returns a waiting transaction. Those with lower connection IDs began to wait earlier.
fn waiting(connection_id: u64, rows: &[i64], kind: LockKind) -> LockRecord {
    let mut record = LockRecord::new(connection_id);
    let slot = record.begin_request(&Vec::from_iter(rows.iter().copied().map(row)), kind);
    record.requests[slot].waiting_since = Some(Instant::now() + Duration::from_secs(connection_id));
    record
}

/// Returns the waiting connection, its key and the blocking connection of each wait.
fn waits(listing: &RowLockListing) -> Vec<(u64, Bytes, u64)> {
    let describe = |(waiter, blocker): &(usize, usize)| {
        let (waiter, blocker) = (&listing.locks[*waiter], &listing.locks[*blocker]);
        (waiter.connection_id, waiter.key.clone(), blocker.connection_id)
    };
    listing.waits.iter().map(describe).collect()
}

#[test]
fn a_waiting_request_holds_the_keys_before_the_blocked_one() {
    let listing = RowLockListing::of(vec![
        holding(1, [5, 5], Exclusive),
        waiting(2, &[4, 5, 6], Exclusive),
        waiting(3, &[4], Exclusive),
        waiting(4, &[5], Exclusive),
    ]);
    assert_eq!(waits(&listing), [(2, row(5), 1), (3, row(4), 2), (4, row(5), 1)]);
    assert_eq!(listing.locks.len(), 5);
}

#[test]
fn a_shared_request_waits_only_for_a_queued_exclusive_request() {
    let listing = RowLockListing::of(vec![
        holding(1, [5], Shared),
        holding(2, [5], Shared),
        waiting(3, &[5], Exclusive),
        waiting(4, &[5], Shared),
    ]);
    assert_eq!(waits(&listing), [(3, row(5), 1), (3, row(5), 2), (4, row(5), 3)]);
}

#[test]
fn a_large_transaction_is_summarized_and_still_found_as_the_blocker() {
    let listing = RowLockListing::of(vec![
        holding(1, 0..20_000, Exclusive),
        waiting(2, &[15_000], Exclusive),
        waiting(3, &[20_000], Exclusive),
    ]);
    assert_eq!(waits(&listing), [(2, row(15_000), 1)]);
    assert!(listing.locks.len() < 4000, "{}", listing.locks.len());
}

#[test]
fn adjacent_ranges_merge_in_any_order() {
    let scattered = scanning((0..1000).map(|n| n * 37 % 1000));
    for scan in [scanning(0..1000), scanning((-50_000..1000).rev()), scattered] {
        let listing = RowLockListing::of(vec![scan, waiting(2, &[1000, 999], Exclusive)]);
        assert_eq!(waits(&listing), [(2, row(999), 1)]);
        let modes: Vec<_> = listing.locks.iter().map(RowLock::mode).collect();
        assert_eq!(modes, ["S", "X,REC_NOT_GAP", "X,REC_NOT_GAP"]);
    }
}

#[test]
fn ranges_of_different_indexes_or_modes_stay_separate() {
    let mut record = LockRecord::new(1);
    for (index, kind) in [(1, Shared), (2, Shared), (2, Exclusive)] {
        record
            .ranges
            .add(&KeyRange::prefix(&index_prefix(7, index)), kind);
    }
    assert_eq!(record.granted().len(), 3);
}

#[test]
fn many_ranges_are_summarized_and_still_found_as_the_blocker() {
    let listing = RowLockListing::of(vec![
        scanning((0..50_000).step_by(2)),
        waiting(2, &[40_000], Exclusive),
    ]);
    assert_eq!(waits(&listing), [(2, row(40_000), 1)]);
    assert!(listing.locks.len() < 2000, "{}", listing.locks.len());
}

#[test]
fn released_keys_are_not_listed() {
    for batch in [1, 100, 10_000] {
        let mut record = holding(1, [-1, -2], Exclusive);
        record.keys.release(&row(-1));
        record.keys.add(&row(-1), Shared);
        for first in (0..20_000).step_by(batch as usize) {
            (first..first + batch).for_each(|id| record.keys.add(&row(id), Exclusive));
            (first..first + batch).for_each(|id| record.keys.release(&row(id)));
        }
        let held: Vec<_> = record
            .granted()
            .into_iter()
            .map(|lock| (lock.key, lock.kind))
            .collect();
        assert_eq!(held, [(row(-2), Exclusive), (row(-1), Shared)], "{batch}");
    }
}

#[test]
fn a_blind_write_is_listed_only_while_it_blocks() {
    let listing = RowLockListing::of(vec![holding(1, 0..9, BlindWrite), waiting(2, &[5], Shared)]);
    assert_eq!(waits(&listing), [(2, row(5), 1)]);
    assert_eq!(listing.locks.len(), 2);
}

#[test]
fn an_ended_transaction_leaves_nothing_for_the_next() {
    let mut record = scanning((0..9000).step_by(2));
    (0..9000).for_each(|id| record.keys.add(&row(id), Exclusive));
    record.end_transaction();
    record.keys.add(&row(1), Shared);
    assert!(matches!(&record.granted()[..], [only] if !only.is_summary()));
}
