//! Tests of the embedded store as a whole, and their shared helpers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::{EmbeddedOptions, EmbeddedStore, ReadThresholds};
use ilmenite_storage_testing::conformance::{b, ingest, pairs, scan_all};
use ilmenite_store::{
    Check, CommitRequest, Error, GcHold, KeyRange, KvBatch, Mutation, ScanOptions, Store, StoreRef, Timestamp,
};
use ilmenite_testkit::{by_tier, rounds};

mod basic;
mod change_feed;
mod concurrent;
mod corruption;
mod deltas;
mod disk_space;
mod faults;
mod gc;
mod model;
mod old_versions;
mod pending;
mod range_locks;
mod runs;
mod salvage;
mod shared;
mod staged;
mod superseded;
mod transactions;

/// The partition function for tests. `p` followed by an uppercase letter identifies a partition, as in `pA…`,
/// and all other keys use the default keyspace. Tests use keys of equal length within a partition, so that
/// the keys are prefix-free.
pub(crate) fn test_partition(key: &[u8]) -> Option<usize> {
    (key.len() >= 2 && key[0] == b'p' && key[1].is_ascii_uppercase()).then_some(2)
}

/// Thresholds that are small enough for a few rows to exercise every read path.
pub(crate) const SMALL_THRESHOLDS: ReadThresholds = ReadThresholds {
    seek_after_entries: 3,
    cache_after_entries: 2,
    cache_range_rows: 3,
    max_memtable_entries: 4,
    min_lookups: 2,
    min_span_keys: 1,
};

pub(crate) fn test_options() -> EmbeddedOptions {
    EmbeddedOptions {
        cache_bytes: 8 << 20,
        partition: test_partition,
        read_thresholds: SMALL_THRESHOLDS,
        ..EmbeddedOptions::default()
    }
}

/// Returns the test options with the given limits for dedicated keyspaces and for the size of a slot.
fn sharing_options(dedicated_keyspaces: usize, shared_partition_bytes: u64) -> EmbeddedOptions {
    EmbeddedOptions {
        dedicated_keyspaces,
        shared_partition_bytes,
        ..test_options()
    }
}

fn open_with(dir: &tempfile::TempDir, options: EmbeddedOptions) -> EmbeddedStore {
    EmbeddedStore::open(dir.path().join("db"), options).unwrap()
}

/// Waits until a background thread makes the condition true.
fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let began = std::time::Instant::now();
    while !condition() {
        assert!(began.elapsed().as_secs() < 120, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Returns the paths of all files under `folder`.
fn files_in(folder: &std::path::Path) -> Vec<std::path::PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let below = |path: std::path::PathBuf| {
        if path.is_dir() {
            files_in(&path)
        } else {
            vec![path]
        }
    };
    entries.flat_map(|entry| below(entry.path())).collect()
}

/// Returns text that does not compress.
fn noise(bytes: usize) -> String {
    use rand::{RngExt, SeedableRng};
    let letters = rand::rngs::StdRng::seed_from_u64(1).sample_iter(rand::distr::Alphanumeric);
    letters.take(bytes).map(char::from).collect()
}

async fn get_now(store: &EmbeddedStore, key: &str) -> ilmenite_store::Result<Option<Bytes>> {
    store.get(key.as_bytes(), store.timestamp().await?).await
}

/// Returns the test options with the default read thresholds.
pub(crate) fn production_options() -> EmbeddedOptions {
    EmbeddedOptions {
        read_thresholds: ReadThresholds::default(),
        ..test_options()
    }
}

pub(crate) fn open(dir: &tempfile::TempDir) -> Arc<EmbeddedStore> {
    Arc::new(EmbeddedStore::open(dir.path().join("db"), test_options()).unwrap())
}

async fn write(store: &EmbeddedStore, pairs: &[(&str, Option<&str>)]) -> Timestamp {
    ilmenite_storage_testing::conformance::write(store, pairs).await
}

/// The conformance tests that every `Store` implementation must pass.
mod rules {
    use super::*;

    async fn fixture() -> (tempfile::TempDir, StoreRef) {
        let dir = tempfile::tempdir().unwrap();
        let store = open(&dir);
        (dir, store)
    }

    ilmenite_storage_testing::conformance_tests!(fixture());
    ilmenite_storage_testing::change_feed_tests!(fixture());
}

/// The conformance tests again, with all partitions in the shared keyspace until they have a few entries.
mod rules_in_slots {
    use super::*;

    async fn fixture() -> (tempfile::TempDir, StoreRef) {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(open_with(&dir, sharing_options(0, 2 << 10)));
        (dir, store)
    }

    ilmenite_storage_testing::conformance_tests!(fixture());
    ilmenite_storage_testing::change_feed_tests!(fixture());
}
