//! The Prometheus metrics of lock waits.

use std::sync::LazyLock;

use ilmenite_base::metrics::*;

pub(crate) struct Metrics {
    pub lock_waits: IntCounter,
    pub lock_wait_seconds: Histogram,
    pub lock_timeouts: IntCounter,
    pub deadlocks: IntCounter,
}

pub(crate) static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    lock_waits: counter(
        "ilmenite_store_lock_waits_total",
        "Lock requests that had to wait.",
    ),
    lock_wait_seconds: histogram(
        "ilmenite_store_lock_wait_seconds",
        "Time that lock requests spent waiting.",
        exponential_buckets(0.001, 2.0, 16),
    ),
    lock_timeouts: counter(
        "ilmenite_store_lock_timeouts_total",
        "Lock requests that timed out.",
    ),
    deadlocks: counter("ilmenite_store_deadlocks_total", "Deadlocks detected."),
});
