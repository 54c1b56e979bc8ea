//! The conformance suite that every storage engine must pass. Each check is a function that takes an empty
//! store, and `conformance_tests!` generates a test for each.
//!
//! Keys that start with `pA` belong to a separate keyspace in engines that partition their keys.

pub mod basic;
pub mod changes;
pub mod checks;
pub mod concurrent;
pub mod lock_ranges;
pub mod locker;
pub mod locks;
pub mod reads;
pub mod shared_locks;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use ilmenite_store::{
    Check, CommitOptions, CommitRequest, Error, IngestSummary, KeyRange, KvBatch, LockRequest, Mutation,
    Precondition, Result, ScanOptions, Store, StoreRef, Timestamp, Transaction, TxnMode,
};

/// Generates a test for each conformance check. `$fixture` is a future that yields a guard to keep alive and
/// an empty store.
#[macro_export]
macro_rules! conformance_tests {
    ($fixture:expr) => {
        $crate::conformance_tests!(@each $fixture;
            basic: versions_are_read_at_their_timestamps the_newest_value_is_the_last_acknowledged
                rows_of_many_versions_are_read_at_every_snapshot scans_cross_keyspaces_both_ways
                scan_bounds_immediately_after_a_key_are_respected multi_range_read_matches_individual_scans ingest_does_not_override_newer_versions
                ingest_rejects_unordered_or_out_of_range_keys parallel_ingests_of_one_keyspace
                a_deleted_range_is_gone,
            checks: checks_refuse_conflicting_commits preconditions_hold_at_the_commit
                insert_then_delete_still_checks_that_the_key_is_absent commit_validates_keys_and_accepts_empty_and_large_values commits_without_writes
                conditional_write_applies_only_if_rows_are_unchanged,
            concurrent: transfers_keep_the_total_in_every_snapshot acknowledged_writes_are_visible
                guarded_write_never_commits_after_its_guard_changes commits_with_the_same_precondition_do_not_conflict,
            locks: locks_return_the_newest_values lock_acquires_all_keys_or_none lock_wait_times_out_on_schedule a_waiter_gets_the_lock
                cancelled_lock_wait_leaves_no_locks deadlocks_are_found commits_conflict_with_locks
                locked_key_commits_despite_versions_newer_than_start_ts unlock_releases_only_the_given_keys
                lock_records_hide_ingests_only_if_the_engine_reports_them
                lock_reports_only_new_keys_as_acquired locks_on_the_latest_version_serialize_increments
                first_lock_can_be_released_before_the_others nowait_ignores_committed_transactions
                blind_writes_and_shared_locks_never_hide_an_ingest,
            shared_locks: shared_locks_block_only_writers refused_nowait_writer_does_not_block_readers
                waiting_writer_blocks_later_readers exclusive_lock_covers_a_shared_request
                failed_upgrade_keeps_the_shared_lock only_holder_upgrades_ahead_of_a_waiting_writer
                two_upgrades_are_a_deadlock deadlock_through_one_of_several_holders_is_found
                commit_upgrades_the_shared_lock_of_a_written_key concurrent_upgrades_lose_no_update,
            lock_ranges: range_request_finds_the_first_lock_in_scan_order range_request_passes_many_own_locks
                range_lock_blocks_inserts,
            reads: commit_fails_only_if_a_read_range_has_changed
                concurrent_inserts_into_a_validated_range_are_serial,
        );
    };
    (@each $fixture:expr; $($module:ident: $($name:ident)+,)+) => {
        $($(
            #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
            async fn $name() {
                let (_kept, store) = $fixture.await;
                $crate::conformance::$module::$name(&store).await;
            }
        )+)+
    };
}

/// Generates a test for each conformance check of `Store::changes`, like `conformance_tests!`.
#[macro_export]
macro_rules! change_feed_tests {
    ($fixture:expr) => {
        $crate::conformance_tests!(@each $fixture;
            changes: feed_reports_commits_in_order_with_old_values feed_reports_a_large_commit_in_batches
                reopened_feed_has_no_gaps_or_repeats_under_concurrent_commits feed_rejects_invalid_requests,
        );
    };
}

pub fn b(s: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(s.as_ref())
}

pub fn mutation(key: &str, value: Option<&str>, check: Check) -> Mutation {
    Mutation {
        key: b(key),
        value: value.map(b),
        check,
    }
}

pub async fn write(store: &dyn Store, pairs: &[(&str, Option<&str>)]) -> Timestamp {
    let start_ts = store.begin_timestamp().await.unwrap();
    store
        .commit(CommitRequest {
            start_ts,
            mutations: pairs
                .iter()
                .map(|(k, v)| mutation(k, *v, Check::Unchanged))
                .collect(),
            ..CommitRequest::default()
        })
        .await
        .unwrap()
}

pub async fn scan_all(
    store: &dyn Store,
    range: KeyRange,
    ts: Timestamp,
    options: ScanOptions,
) -> Vec<(String, String)> {
    let mut scan = store.scan(range, ts, options).unwrap();
    let mut batch = KvBatch::new();
    let mut out = Vec::new();
    while scan.next_batch(&mut batch).await.unwrap() {
        for (k, v) in batch.iter() {
            out.push((
                String::from_utf8_lossy(k).into_owned(),
                String::from_utf8_lossy(v).into_owned(),
            ));
        }
    }
    out
}

pub fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
    expected
        .iter()
        .map(|(k, v)| (k.to_string(), v.to_string()))
        .collect()
}

pub async fn ingest(store: &dyn Store, range: KeyRange, ts: Timestamp, rows: &[(&str, &str)]) {
    let mut ingest = store.ingest(range, ts).await.unwrap();
    let mut batch = KvBatch::new();
    for (k, v) in rows {
        batch.push(k.as_bytes(), v.as_bytes());
    }
    ingest.write(&batch).await.unwrap();
    let summary = ingest.finish().await.unwrap();
    assert_eq!(summary.entries, rows.len() as u64);
}
