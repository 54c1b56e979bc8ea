//! Defines the replica's Prometheus metrics, whose names start with `ilmenite_replica_`. Only the DDL owner
//! updates them.

use std::sync::LazyLock;

use ilmenite_base::metrics::*;

pub(crate) struct Metrics {
    pub connected: IntGauge,
    pub failed: IntGauge,
    pub lag_seconds: IntGauge,
    pub spool_bytes: IntGauge,
    pub received_bytes: IntCounter,
    pub connection_failures: IntCounter,
    pub transactions: IntCounter,
    pub retries: IntCounter,
}

pub(crate) static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    connected: gauge(
        "ilmenite_replica_connected",
        "1 if this node is connected to the replication source, otherwise 0.",
    ),
    failed: gauge(
        "ilmenite_replica_failed",
        "1 if an error has stopped the replica's receiver or applier, otherwise 0.",
    ),
    lag_seconds: gauge(
        "ilmenite_replica_lag_seconds",
        "Age of the source transaction that is being applied, or 0 if there is none. It is -1 while the \
         replica is stopped or disconnected.",
    ),
    spool_bytes: gauge(
        "ilmenite_replica_spool_bytes",
        "Size of the transactions that have been received but not applied.",
    ),
    received_bytes: counter(
        "ilmenite_replica_received_bytes_total",
        "Size of the events received from the source.",
    ),
    connection_failures: counter(
        "ilmenite_replica_connection_failures_total",
        "Connections to the source that failed or were lost.",
    ),
    transactions: counter(
        "ilmenite_replica_transactions_total",
        "Source transactions that the replica has applied, filtered out or skipped.",
    ),
    retries: counter(
        "ilmenite_replica_retries_total",
        "Batches that were rolled back and applied again after a temporary error.",
    ),
});
