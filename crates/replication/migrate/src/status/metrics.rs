//! Publishes the health of the migrations as Prometheus metrics. Only the DDL owner updates them.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ilmenite_base::metrics::{IntGauge, gauge};
use ilmenite_error::Result;
use ilmenite_replica::UNKNOWN_LAG;
use ilmenite_session::NodeServices;

use super::stream::StreamStatus;
use crate::records;

const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

struct Metrics {
    replicating: IntGauge,
    stopped: IntGauge,
    lag_seconds: IntGauge,
}

static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    replicating: gauge(
        "ilmenite_migration_replicating",
        "1 if a migration controls the replica, otherwise 0.",
    ),
    stopped: gauge(
        "ilmenite_migration_stopped",
        "Migrations that have stopped, or whose replication is stopped or disconnected.",
    ),
    lag_seconds: gauge(
        "ilmenite_migration_lag_seconds",
        "Lag of this server before a cut-over, and of the old server after it. It is -1 while the lag is \
         unknown, as when replication is stopped.",
    ),
});

/// Updates the metrics until all jobs have ended.
pub(crate) async fn publish(services: Arc<NodeServices>) {
    loop {
        match update(&services).await {
            Ok(false) => return,
            Ok(true) => {}
            Err(error) => {
                tracing::debug!(%error, "cannot read the status of the migrations; will retry");
                METRICS.lag_seconds.set(UNKNOWN_LAG);
            }
        }
        tokio::time::sleep(UPDATE_INTERVAL).await;
    }
}

/// Resets the metrics, because another node reports them from now on.
pub(crate) fn reset() {
    for gauge in [&METRICS.replicating, &METRICS.stopped, &METRICS.lag_seconds] {
        gauge.set(0);
    }
}

/// Returns whether any job is unfinished.
async fn update(services: &Arc<NodeServices>) -> Result<bool> {
    let mut jobs = records::jobs(&services.store).await?;
    jobs.retain(|row| !row.value.phase.is_final());
    let (mut stopped, mut lag) = (0, None);
    for row in &jobs {
        let stream = StreamStatus::read(services, &row.value).await?;
        stopped += i64::from(row.value.is_stopped || stream.error.is_some());
        if row.value.uses_replication() {
            lag = Some(stream.lag_seconds.map_or(UNKNOWN_LAG, |lag| lag as i64));
        }
    }
    METRICS.replicating.set(lag.is_some().into());
    METRICS.lag_seconds.set(lag.unwrap_or(0));
    METRICS.stopped.set(stopped);
    Ok(!jobs.is_empty())
}
