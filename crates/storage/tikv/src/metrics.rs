//! The engine's metrics, registered in the default Prometheus registry with the prefix `ilmenite_tikv_`.

use std::sync::LazyLock;

use ilmenite_base::metrics::*;

pub(crate) struct Metrics {
    /// The number of gRPC calls, by `method` and `outcome` (`ok`, `region_error` or `failed`).
    pub requests: IntCounterVec,
    pub request_seconds: HistogramVec,
    /// The number of retries, by `reason`, such as the name of a region error, `unreachable` or `lock`.
    pub retries: IntCounterVec,
    /// The size of the data in the responses to scans, by `method` (`KvScan` or `Coprocessor`).
    pub received_bytes: IntCounterVec,
    /// The number of coprocessor requests that were replaced by plain scans, by `reason`.
    pub coprocessor_fallbacks: IntCounterVec,
    pub region_lookups: IntCounter,
    /// The number of timestamp requests batched into one call to PD.
    pub tso_batch_size: Histogram,
    /// The number of acknowledged commits, by `kind` (`one_phase`, `two_phase` or `flushed`).
    pub commits: IntCounterVec,
    /// The number of rejected commits and lock requests, by `kind` (`write_conflict`, `key_exists`,
    /// `precondition`, `too_late` or `locks_lost`).
    pub conflicts: IntCounterVec,
    pub lock_wait_seconds: Histogram,
    pub lock_timeouts: IntCounter,
    pub deadlocks: IntCounter,
    /// The number of other transactions' locks encountered, by the owner's status (`committed`, `rolled_back`
    /// or `alive`).
    pub locks_met: IntCounterVec,
    pub ingest_entries: IntCounter,
    pub ingest_bytes: IntCounter,
    pub gc_rounds: IntCounter,
}

pub(crate) static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    requests: counters(
        "ilmenite_tikv_requests_total",
        "gRPC calls to PD and TiKV, by method and outcome.",
        &["method", "outcome"],
    ),
    request_seconds: histograms(
        "ilmenite_tikv_request_seconds",
        "Latency of gRPC calls to PD and TiKV that received a response.",
        &["method"],
        exponential_buckets(0.0001, 2.0, 18),
    ),
    retries: counters(
        "ilmenite_tikv_retries_total",
        "Retried calls to PD and TiKV, by reason.",
        &["reason"],
    ),
    received_bytes: counters(
        "ilmenite_tikv_received_bytes_total",
        "Bytes of data received in response to scans and coprocessor requests, by method.",
        &["method"],
    ),
    coprocessor_fallbacks: counters(
        "ilmenite_tikv_coprocessor_fallbacks_total",
        "Coprocessor requests whose rows were scanned and evaluated on this node instead, by reason.",
        &["reason"],
    ),
    region_lookups: counter("ilmenite_tikv_region_lookups_total", "Region lookups sent to PD."),
    tso_batch_size: histogram(
        "ilmenite_tikv_tso_batch_timestamps",
        "Timestamp requests batched into one call to PD.",
        exponential_buckets(1.0, 2.0, 12),
    ),
    commits: counters(
        "ilmenite_tikv_commits_total",
        "Transactions committed.",
        &["kind"],
    ),
    conflicts: counters(
        "ilmenite_tikv_conflicts_total",
        "Rejected commits and lock requests, by kind of conflict.",
        &["kind"],
    ),
    lock_wait_seconds: histogram(
        "ilmenite_tikv_lock_seconds",
        "Duration of lock requests, including waits for other transactions.",
        exponential_buckets(0.001, 2.0, 16),
    ),
    lock_timeouts: counter(
        "ilmenite_tikv_lock_timeouts_total",
        "Lock requests that timed out.",
    ),
    deadlocks: counter(
        "ilmenite_tikv_deadlocks_total",
        "Deadlocks reported by the store.",
    ),
    locks_met: counters(
        "ilmenite_tikv_locks_met_total",
        "Locks of other transactions encountered, by the status of their owner.",
        &["outcome"],
    ),
    ingest_entries: counter("ilmenite_tikv_ingest_entries_total", "Entries ingested."),
    ingest_bytes: counter(
        "ilmenite_tikv_ingest_bytes_total",
        "Bytes of keys and values ingested.",
    ),
    gc_rounds: counter(
        "ilmenite_tikv_gc_rounds_total",
        "Garbage collection rounds in which this node advanced the safe point.",
    ),
});
