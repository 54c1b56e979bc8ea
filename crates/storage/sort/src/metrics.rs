//! Metrics for the memory budget.

use std::sync::LazyLock;

use ilmenite_base::metrics::{IntGauge, gauge};

pub(crate) struct Metrics {
    pub memory_held: IntGauge,
    pub memory_peak: IntGauge,
    pub memory_limit: IntGauge,
    pub memory_waiters: IntGauge,
}

/// The process-wide metrics, registered with the default Prometheus registry on first use. Every node creates
/// a memory budget at startup, so the object store metrics are registered here too and are exported as zeros
/// before the first request.
pub(crate) static METRICS: LazyLock<Metrics> = LazyLock::new(|| {
    ilmenite_objstore::register_metrics();
    Metrics {
        memory_held: gauge(
            "ilmenite_sort_memory_held_bytes",
            "Bytes of the index build memory budget currently in use.",
        ),
        memory_peak: gauge(
            "ilmenite_sort_memory_peak_bytes",
            "Peak usage of the index build memory budget, in bytes.",
        ),
        memory_limit: gauge(
            "ilmenite_sort_memory_limit_bytes",
            "The index build memory budget of this node, in bytes.",
        ),
        memory_waiters: gauge(
            "ilmenite_sort_memory_waiters",
            "Subtasks waiting for memory from the index build memory budget.",
        ),
    }
});
