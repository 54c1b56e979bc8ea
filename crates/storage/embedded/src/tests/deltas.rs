//! Tests that everything that reads or copies stored versions handles deltas.

use super::*;
use crate::twophase::ReadOptions;
use crate::{LogOptions, Replica};
use ilmenite_fjall_internals::merges;
use ilmenite_storage_testing::conformance::changes::{CheckedFeed, change};
use ilmenite_storage_testing::conformance::mutation;
use ilmenite_storage_testing::fjall_control;

const VALUE_BYTES: usize = 20_000;

fn value(count: u32) -> String {
    format!("{count}{}", noise(VALUE_BYTES))
}

async fn update(s: &EmbeddedStore, value: &str) -> Timestamp {
    let request = CommitRequest {
        start_ts: s.begin_timestamp().await.unwrap(),
        mutations: vec![mutation("pA1", Some(value), Check::Unchanged)],
        ..CommitRequest::default()
    };
    s.commit(request).await.unwrap()
}

/// Opens a store whose row `pA1` has a base and two deltas in a slot. Returns the first delta's timestamp.
async fn with_deltas(dir: &tempfile::TempDir, log: Option<LogOptions>) -> (EmbeddedStore, Timestamp) {
    let options = EmbeddedOptions {
        log,
        gc_life_time: Duration::ZERO,
        gc_interval: Duration::from_secs(3600),
        ..sharing_options(0, u64::MAX)
    };
    let s = open_with(dir, options);
    update(&s, &value(0)).await;
    let first = update(&s, &value(1)).await;
    update(&s, &value(2)).await;
    assert!(s.core.keyspaces.lookup(b"pA").unwrap().known_size().bytes < 2 * VALUE_BYTES as u64);
    (s, first)
}

#[tokio::test]
async fn change_feed_and_pending_ingest_report_whole_values() {
    let dir = tempfile::tempdir().unwrap();
    let (s, first) = with_deltas(&dir, None).await;
    let commits = CheckedFeed::open(&s, first)
        .await
        .read_to(s.timestamp().await.unwrap())
        .await;
    assert!(commits[0].1 == [change("pA1", Some(&value(1)), Some(&value(2)))]);

    let pending = s.pending_ingests().unwrap();
    let ts = pending.timestamp().await.unwrap();
    pending.open(ts, &[b("pA")]).await.unwrap();
    ingest(&s, KeyRange::default(), ts, &[("pA1", "new")]).await;
    let (mut batch, mut conflicts) = (KvBatch::new(), Vec::new());
    let mut read = pending.read_back(KeyRange::prefix(b"pA"), ts).await.unwrap();
    read.next_batch(&mut batch, &mut conflicts).await.unwrap();
    assert!(conflicts[0].committed == Some(b(value(2))));
}

#[tokio::test]
async fn delta_survives_compaction_and_promotion_and_is_served_to_network_clients() {
    let dir = tempfile::tempdir().unwrap();
    let (s, _) = with_deltas(&dir, None).await;
    gc::settle().await;
    assert_eq!(s.run_gc().unwrap(), 1);
    let slot = s.core.keyspaces.lookup(b"pA").unwrap();
    fjall_control::flush_and_wait(&slot.inner);
    merges::merge_all(&s.core.keyspaces.db, &slot.inner).unwrap();
    s.core.keyspaces.promote(&slot).unwrap();
    drop((slot, s));
    let s = open_with(
        &dir,
        EmbeddedOptions {
            two_phase: true,
            ..test_options()
        },
    );
    let options = ReadOptions {
        ts: Timestamp::MAX,
        ..ReadOptions::default()
    };
    assert!(s.two_phase().unwrap().get(&b("pA1"), &options).unwrap() == Some(b(value(2))));
}

#[tokio::test]
async fn base_backup_keeps_a_base_that_is_swept_meanwhile_and_the_log_announces_the_format() {
    let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let log = LogOptions {
        sync: false,
        spool_bytes: 1 << 20,
        shipped: None,
    };
    let (s, _) = with_deltas(&dir, Some(log)).await;
    let log = s.log().unwrap();
    let mut base = log.base().unwrap();
    let ts = update(&s, &value(3)).await;
    let (shipped, end) = (log.read().unwrap(), log.end());
    update(&s, "small").await;
    gc::settle().await;
    assert_eq!(s.run_gc().unwrap(), 4);

    let records = &shipped.bytes[(base.position.offset - shipped.from.offset) as usize..];
    let mut replica = Replica::open(&copy.path().join("db"), &test_options()).unwrap();
    replica
        .apply(&base.read(usize::MAX).unwrap(), Timestamp::MAX)
        .unwrap();
    replica.apply(records, Timestamp::MAX).unwrap();
    replica.reached(end, ts).unwrap();
    drop(replica);
    assert!(get_now(&open(&copy), "pA1").await.unwrap() == Some(b(value(3))));
}
