//! Defines the binary log's Prometheus metrics, whose names start with `ilmenite_binlog_`.

use std::sync::LazyLock;

use ilmenite_base::clock;
use ilmenite_base::metrics::{IntCounter, IntGauge, counter, gauge};
use ilmenite_store::Timestamp;

pub(crate) struct Metrics {
    pub lag_seconds: IntGauge,
    pub size_bytes: IntGauge,
    pub transactions: IntCounter,
    pub written_bytes: IntCounter,
    pub errors: IntCounter,
    pub semi_sync_degraded: IntGauge,
}

pub(crate) static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    lag_seconds: gauge(
        "ilmenite_binlog_lag_seconds",
        "How far the binary log is behind the latest commits. Reported by the DDL owner.",
    ),
    size_bytes: gauge(
        "ilmenite_binlog_size_bytes",
        "Total size of the binary log files. Reported by the DDL owner.",
    ),
    transactions: counter(
        "ilmenite_binlog_transactions_total",
        "Transactions that this node has written to the binary log.",
    ),
    written_bytes: counter(
        "ilmenite_binlog_written_bytes_total",
        "Bytes that this node has written to the binary log.",
    ),
    errors: counter(
        "ilmenite_binlog_errors_total",
        "Errors after which this node restarted writing the binary log from its checkpoint.",
    ),
    semi_sync_degraded: gauge(
        "ilmenite_binlog_semi_sync_degraded",
        "1 if commits no longer wait for a semisynchronous replica, because a wait has timed out.",
    ),
});

impl Metrics {
    /// Records that the producer is working on the commits at `ts`.
    pub(crate) fn set_progress(&self, ts: Timestamp) {
        let lag_ms = clock::wall_ms().saturating_sub(ts.millis());
        self.lag_seconds.set((lag_ms / 1000) as i64);
    }
}

pub(crate) struct ArchiveMetrics {
    pub lag_seconds: IntGauge,
    pub needs_backup: IntGauge,
}

pub(crate) static ARCHIVE_METRICS: LazyLock<ArchiveMetrics> = LazyLock::new(|| ArchiveMetrics {
    lag_seconds: gauge(
        "ilmenite_binlog_archive_lag_seconds",
        "How far the archived binary log is behind the current time. Reported by the DDL owner.",
    ),
    needs_backup: gauge(
        "ilmenite_binlog_archive_needs_backup",
        "1 if no backup can be rolled forward to the end of the archive. Reported by the DDL owner.",
    ),
});
