//! The store's metrics, registered in the default Prometheus registry with the prefix `ilmenite_store_`.

use std::sync::LazyLock;

use ilmenite_base::metrics::*;
use ilmenite_store::Error;

pub(crate) struct Metrics {
    /// The number of acknowledged commits.
    pub commits: IntCounter,
    /// The number of transactions merged into one journal write.
    pub commit_batch_size: Histogram,
    /// The time from passing a batch to fjall until it is applied and, if requested, synced.
    pub commit_batch_seconds: Histogram,
    /// The number of rejected commits and lock requests, by `kind`: `write_conflict`, `key_exists`,
    /// `precondition` or `too_late`.
    pub conflicts: IntCounterVec,
    pub gc_versions_removed: IntCounter,
    pub ingest_entries: IntCounter,
    pub ingest_bytes: IntCounter,
    /// The number of ranges loaded into the range cache, and the number of reads served from it.
    pub range_cache_fills: IntCounter,
    pub range_cache_hits: IntCounter,
    pub keyspaces_created: IntCounter,
    pub keyspaces_dropped: IntCounter,
}

pub(crate) static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    commits: counter("ilmenite_store_commits_total", "Transactions committed."),
    commit_batch_size: histogram(
        "ilmenite_store_commit_batch_transactions",
        "Transactions merged into one journal write.",
        exponential_buckets(1.0, 2.0, 10),
    ),
    commit_batch_seconds: histogram(
        "ilmenite_store_fsync_seconds",
        "Time to write, sync and apply one batch of commits.",
        exponential_buckets(0.0001, 2.0, 16),
    ),
    conflicts: counters(
        "ilmenite_store_conflicts_total",
        "Commits and lock requests rejected because of a conflict, by kind.",
        &["kind"],
    ),
    gc_versions_removed: counter(
        "ilmenite_store_gc_versions_removed_total",
        "Versions removed by garbage collection.",
    ),
    ingest_entries: counter(
        "ilmenite_store_ingest_entries_total",
        "Entries made visible by ingest.",
    ),
    ingest_bytes: counter(
        "ilmenite_store_ingest_bytes_total",
        "Bytes of keys and values made visible by ingest.",
    ),
    range_cache_fills: counter(
        "ilmenite_store_range_cache_fills_total",
        "Key ranges loaded into the range cache because they are read often or have many old versions.",
    ),
    range_cache_hits: counter(
        "ilmenite_store_range_cache_hits_total",
        "Point reads and parts of scans served from the range cache.",
    ),
    keyspaces_created: counter(
        "ilmenite_store_keyspaces_created_total",
        "Keyspaces created for tables and indexes.",
    ),
    keyspaces_dropped: counter("ilmenite_store_keyspaces_dropped_total", "Keyspaces dropped."),
});

/// Increments the conflict counter if the error is a conflict that rejected a commit or lock request.
pub(crate) fn count_conflict(error: &Error) {
    let kind = match error {
        Error::WriteConflict { .. } => "write_conflict",
        Error::KeyExists { .. } => "key_exists",
        Error::PreconditionFailed { .. } => "precondition",
        Error::CommitTooLate { .. } => "too_late",
        Error::SerializationFailure { .. } => "serialization",
        _ => return,
    };
    METRICS.conflicts.with_label_values(&[kind]).inc();
}
