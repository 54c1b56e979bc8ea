//! Tests of the embedded store as a whole, and their shared helpers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::{EmbeddedOptions, EmbeddedStore, ReadThresholds};
use ilmenite_store::conformance::{b, ingest, pairs, scan_all};
use ilmenite_store::{
    Check, CommitRequest, Error, GcHold, KeyRange, KvBatch, Mutation, ScanOptions, Store, StoreRef, Timestamp,
};
use ilmenite_testkit::{by_tier, rounds};

mod basic;
mod concurrent;
mod faults;
mod gc;
mod model;
mod pending;
mod staged;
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
};

pub(crate) fn test_options() -> EmbeddedOptions {
    EmbeddedOptions {
        cache_bytes: 8 << 20,
        partition: test_partition,
        read_thresholds: SMALL_THRESHOLDS,
        ..EmbeddedOptions::default()
    }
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
    ilmenite_store::conformance::write(store, pairs).await
}

/// The conformance tests that every `Store` implementation must pass.
mod rules {
    use super::*;

    async fn fixture() -> (tempfile::TempDir, StoreRef) {
        let dir = tempfile::tempdir().unwrap();
        let store = open(&dir);
        (dir, store)
    }

    ilmenite_store::conformance_tests!(fixture());
}
