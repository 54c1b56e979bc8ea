//! Tests that removed data frees its disk space while the store is running.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::*;
use crate::maintenance::collect_garbage;
use ilmenite_fjall_internals::{layout, merges};
use ilmenite_storage_testing::fjall_control;

const ROW_BYTES: usize = 1 << 20;
const ROWS: usize = 12;
const LITTLE_BYTES: u64 = 256 << 10;

/// Returns the space that the file system has allocated to the store's keyspaces, including deleted files
/// that this process still has open. Unlike the free space, it does not depend on other tests.
fn allocated_bytes(s: &EmbeddedStore) -> u64 {
    let folder = s.core.path.join(layout::KEYSPACES).canonicalize().unwrap();
    let descriptors = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let is_ours = |descriptor: &Path| descriptor.read_link().is_ok_and(|file| file.starts_with(&folder));
    let open = descriptors.map(|entry| entry.path()).filter(|path| is_ours(path));
    let deleted = open.filter_map(|path| path.metadata().ok().filter(|file| file.nlink() == 0));
    let listed = files_in(&folder)
        .into_iter()
        .filter_map(|path| path.metadata().ok());
    listed.chain(deleted).map(|file| file.blocks() * 512).sum()
}

fn wait_until_at_most(s: &EmbeddedStore, bytes: u64) {
    wait_until("the space is free", || {
        // fjall releases replaced files only after a later write, as a node's heartbeat is.
        s.core.keyspaces.meta.insert("later", "1").unwrap();
        allocated_bytes(s) <= bytes
    });
}

fn key(row: usize) -> String {
    format!("pA{row:02}")
}

/// Opens a store whose partition `pA` has large rows in SSTs, all of which have been read.
async fn filled(dir: &tempfile::TempDir, options: EmbeddedOptions) -> EmbeddedStore {
    let options = EmbeddedOptions {
        gc_life_time: Duration::ZERO,
        gc_interval: Duration::from_secs(3600),
        ..options
    };
    let (s, value) = (open_with(dir, options), noise(ROW_BYTES));
    write(&s, &[("pB1", Some("kept"))]).await;
    for row in 0..ROWS {
        write(&s, &[(&key(row), Some(&value))]).await;
    }
    fjall_control::flush_and_wait(&s.core.keyspaces.lookup(b"pA").unwrap().inner);
    for row in 0..ROWS {
        assert!(get_now(&s, &key(row)).await.unwrap().is_some());
    }
    assert!(allocated_bytes(&s) >= (ROWS * ROW_BYTES) as u64);
    s
}

#[tokio::test]
async fn dropping_a_table_that_was_read_frees_its_space() {
    for options in [test_options(), sharing_options(0, u64::MAX)] {
        let dir = tempfile::tempdir().unwrap();
        let s = filled(&dir, options).await;
        s.delete_range(KeyRange::prefix(b"pA")).await.unwrap();
        wait_until_at_most(&s, LITTLE_BYTES);
        assert_eq!(get_now(&s, "pB1").await.unwrap(), Some(b("kept")));
    }
}

#[tokio::test]
async fn dropped_table_keeps_its_space_only_while_a_scan_reads_it() {
    let dir = tempfile::tempdir().unwrap();
    let s = filled(&dir, test_options()).await;
    let now = s.timestamp().await.unwrap();
    let mut scan = s
        .scan(KeyRange::prefix(b"pA"), now, ScanOptions::default())
        .unwrap();
    s.delete_range(KeyRange::prefix(b"pA")).await.unwrap();
    let (mut batch, mut rows) = (KvBatch::new(), 0);
    while scan.next_batch(&mut batch).await.unwrap() {
        rows += batch.len();
    }
    assert_eq!(rows, ROWS);
    drop(scan);
    wait_until_at_most(&s, LITTLE_BYTES);
}

#[tokio::test]
async fn deleting_a_few_large_rows_frees_their_space() {
    for options in [test_options(), sharing_options(0, u64::MAX)] {
        let dir = tempfile::tempdir().unwrap();
        let s = filled(&dir, options).await;
        for row in 1..ROWS {
            write(&s, &[(&key(row), None)]).await;
        }
        super::gc::settle().await;
        // This is the first periodic round, which sweeps only keyspaces with much garbage.
        assert_eq!(collect_garbage(&s.core, false).unwrap(), 2 * (ROWS as u64 - 1));
        wait_until_at_most(&s, ROW_BYTES as u64 + LITTLE_BYTES);
        assert_eq!(get_now(&s, &key(0)).await.unwrap().unwrap().len(), ROW_BYTES);
        assert_eq!(get_now(&s, &key(1)).await.unwrap(), None);
    }
}

#[tokio::test]
async fn updates_of_a_large_transaction_count_as_garbage() {
    let dir = tempfile::tempdir().unwrap();
    let s = filled(&dir, test_options()).await;
    let (start_ts, keys) = (
        s.begin_timestamp().await.unwrap(),
        Vec::from_iter((0..ROWS).map(key)),
    );
    let updates = Vec::from_iter(keys.iter().map(|key| (&key[..], Some("short"))));
    super::staged::stage(&s, start_ts, &updates).await.unwrap();
    super::staged::commit(&s, start_ts).await;
    super::gc::settle().await;
    assert_eq!(collect_garbage(&s.core, false).unwrap(), ROWS as u64);
}

#[tokio::test]
async fn garbage_that_the_ledger_missed_is_due_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let s = filled(&dir, test_options()).await;
    for row in 0..ROWS {
        write(&s, &[(&key(row), Some("short"))]).await;
    }
    let (keyspace, options) = (s.core.keyspaces.lookup(b"pA").unwrap(), s.core.options.clone());
    // Lose the count, as a crash would.
    keyspace.garbage.end_sweep(keyspace.garbage.begin_sweep(), false);
    drop(keyspace);
    s.close().await.unwrap();
    drop(s);
    let s = open_with(&dir, options);
    let keyspace = s.core.keyspaces.lookup(b"pA").unwrap();
    assert!(keyspace.garbage.due(Timestamp::MAX, keyspace.known_size(), false));
}

#[tokio::test]
async fn deleting_part_of_a_table_as_a_range_frees_its_space() {
    let dir = tempfile::tempdir().unwrap();
    let s = filled(&dir, test_options()).await;
    s.delete_range(KeyRange::new(key(1), key(ROWS))).await.unwrap();
    wait_until_at_most(&s, ROW_BYTES as u64 + LITTLE_BYTES);
    assert!(get_now(&s, &key(0)).await.unwrap().is_some());
}

#[tokio::test]
async fn abandoned_ingest_frees_its_space() {
    let dir = tempfile::tempdir().unwrap();
    let (s, value) = (open(&dir), noise(ROW_BYTES));
    let ts = write(&s, &[("pA99", Some("kept"))]).await;
    let mut ingest = s.ingest(KeyRange::prefix(b"pA"), ts).await.unwrap();
    for row in 0..ROWS {
        let mut batch = KvBatch::new();
        batch.push(key(row).as_bytes(), value.as_bytes());
        ingest.write(&batch).await.unwrap();
    }
    wait_until("the rows are on disk", || allocated_bytes(&s) > 4 * LITTLE_BYTES);
    drop(ingest);
    wait_until_at_most(&s, LITTLE_BYTES);
    assert_eq!(get_now(&s, "pA99").await.unwrap(), Some(b("kept")));
}

#[tokio::test]
async fn compaction_stops_on_a_full_disk_and_removes_its_output() {
    let dir = tempfile::tempdir().unwrap();
    let full = EmbeddedOptions {
        reserve_disk_bytes: u64::MAX,
        ..test_options()
    };
    let (s, value) = (open_with(&dir, full), noise(ROW_BYTES / 4));
    let keyspaces = &s.core.keyspaces;
    let keyspace = keyspaces.obtain(b"pA", &keyspaces.pin()).unwrap().inner.clone();
    for _ in 0..crate::compaction::STALL_RUNS {
        for entry in ["a-version", "z-version"] {
            keyspace
                .insert(format!("{entry}{}", merges::version(&keyspace)), &value[..])
                .unwrap();
        }
        fjall_control::flush_active(&keyspace);
    }
    // The first SST may have moved to the last level.
    keyspace.insert("m-version", "1").unwrap();
    keyspace.insert("a-version", "1").unwrap();
    fjall_control::flush_active(&keyspace);
    let is_rejected = || {
        matches!(
            keyspaces.check_writable(&keyspace, b"pA"),
            Err(Error::DiskFull(_))
        )
    };
    wait_until("the compaction has failed", is_rejected);
    wait_until_at_most(&s, keyspace.disk_space() + LITTLE_BYTES);
    keyspaces.meta.insert("still", "writable").unwrap();
}
