//! Lets a leader monitor its standbys. They share nothing but the archive, so each standby regularly overwrites a
//! report there, and the leader reads all reports.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use ilmenite_base::clock;
use ilmenite_base::metrics::{IntCounter, IntGauge, IntGaugeVec, counter, gauge, gauges};
use ilmenite_embedded::StoreLog;
use ilmenite_store::format::PROGRAM;
use ilmenite_store::{StandbyState, StandbyStatus, Timestamp, cluster_version};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::ShipOptions;
use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::settings::ShipSettings;

const REPORTS: &str = "standbys";
/// The number of shipping intervals between two reports, and between two readings of the reports.
const INTERVALS_PER_REPORT: u32 = 5;
/// The number of reports after whose absence a standby is missing.
const MISSED_REPORTS: u32 = 6;

struct StandbyMetrics {
    is_standby: IntGauge,
    lag_ms: IntGauge,
    errors: IntCounter,
}

static OF_STANDBY: LazyLock<StandbyMetrics> = LazyLock::new(|| StandbyMetrics {
    is_standby: gauge("ilmenite_standby", "1 while this process is a standby."),
    lag_ms: gauge(
        "ilmenite_standby_lag_ms",
        "Milliseconds by which this standby is behind the log archive. -1 means that it has no base backup.",
    ),
    errors: counter(
        "ilmenite_standby_errors_total",
        "Failed attempts of this standby to read or apply the log.",
    ),
});
static STANDBYS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "ilmenite_log_standbys",
        "The leader's standbys, by state.",
        &["state"],
    )
});
static GREATEST_LAG_MS: LazyLock<IntGauge> = LazyLock::new(|| {
    let help = "The greatest lag, in milliseconds, of the leader's standbys that are not missing.";
    gauge("ilmenite_log_standby_lag_ms", help)
});

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Report {
    pub status: StandbyStatus,
    /// The time on the standby's wall clock. It distinguishes consecutive reports.
    written_ms: u64,
    /// The number of the last segment that the standby has applied, if that segment announces a switchover.
    pub announced_at: Option<u64>,
    /// See `ShipOptions::keeps_binary_log`.
    pub log_bin: bool,
    /// Whether the standby would ship synchronously as the leader.
    pub sync: bool,
    /// Whether the standby would hold a lease as the leader.
    pub has_lease: bool,
    /// The result of `KeyTransfer::public_key`.
    pub public_key: Option<Vec<u8>>,
}

/// The state of a standby after its last poll.
#[derive(Default)]
pub(crate) struct StandbyProgress {
    pub state: StandbyState,
    /// All commits up to this timestamp have been applied.
    pub until: Timestamp,
    /// The start of the last poll that found no further segment.
    pub caught_up_at: Option<Instant>,
    pub announced_at: Option<u64>,
    /// The settings with which the standby would take over now.
    pub settings: Option<ShipSettings>,
    id: String,
    last_error: Option<String>,
}

/// A handle to the status of a standby in this process.
#[derive(Clone)]
pub struct StandbyMonitor {
    name: String,
    progress: Arc<Mutex<StandbyProgress>>,
    changed: Arc<Notify>,
}

impl StandbyMonitor {
    pub(crate) fn new(name: &str) -> StandbyMonitor {
        StandbyMonitor {
            name: name.to_owned(),
            progress: Arc::default(),
            changed: Arc::default(),
        }
    }

    /// Returns the status, and updates the metrics to it.
    pub fn status(&self) -> StandbyStatus {
        let status = self.unpublished_status();
        OF_STANDBY.is_standby.set(1);
        OF_STANDBY
            .lag_ms
            .set(status.lag_ms.map_or(-1, |lag_ms| lag_ms as i64));
        status
    }

    fn unpublished_status(&self) -> StandbyStatus {
        let progress = self.progress.lock();
        // The first bound is useless while the leader is idle, and the second while it writes continuously.
        let by_timestamp = clock::wall_ms().saturating_sub(progress.until.millis());
        let by_polls = progress
            .caught_up_at
            .map_or(u64::MAX, |at| at.elapsed().as_millis() as u64);
        let lag_ms = (progress.until > Timestamp::ZERO).then(|| by_timestamp.min(by_polls));
        StandbyStatus {
            id: progress.id.clone(),
            name: self.name.clone(),
            version: PROGRAM.into(),
            newest_version: cluster_version::newest(),
            state: progress.state,
            lag_ms,
            silent_ms: 0,
            last_error: progress.last_error.clone(),
        }
    }

    /// Changes the state, and reports it immediately if the leader may be waiting for that.
    pub(crate) fn update(&self, change: impl FnOnce(&mut StandbyProgress)) {
        let mut progress = self.progress.lock();
        let before = (progress.state, progress.announced_at);
        change(&mut progress);
        if before != (progress.state, progress.announced_at) {
            self.changed.notify_one();
        }
    }

    pub(crate) fn record_error(&self, error: &Error) {
        OF_STANDBY.errors.inc();
        self.update(|progress| {
            (progress.state, progress.last_error) = (StandbyState::Failing, Some(error.to_string()));
        });
    }

    pub(crate) fn record_takeover(&self) {
        OF_STANDBY.is_standby.set(0);
        OF_STANDBY.lag_ms.set(0);
    }

    /// Writes a report. `initial` applies until the standby follows the log.
    async fn report(
        &self,
        archive: &Archive,
        status: StandbyStatus,
        ship: &ShipOptions,
        initial: ShipSettings,
    ) -> Result<()> {
        let (announced_at, settings) = {
            let progress = self.progress.lock();
            (progress.announced_at, progress.settings.unwrap_or(initial))
        };
        let report = Report {
            status,
            written_ms: clock::wall_ms(),
            announced_at,
            log_bin: ship.keeps_binary_log,
            sync: settings.sync,
            has_lease: settings.lease_ms.is_some(),
            public_key: ship.keys.as_ref().and_then(|keys| keys.public_key()),
        };
        archive.put_in(REPORTS, &report.status.id, &report).await
    }

    /// Writes the reports of the directory `id`. Never returns.
    pub(crate) async fn keep_reporting(&self, id: &str, ship: &ShipOptions, initial: ShipSettings) {
        let archive = Archive::new(&ship.segment_storage(initial));
        id.clone_into(&mut self.progress.lock().id);
        loop {
            if let Err(error) = self.report(&archive, self.status(), ship, initial).await {
                tracing::warn!(%error, "standby: cannot report to the leader");
            }
            // The timeout is the regular interval.
            let _ = tokio::time::timeout(ship.interval * INTERVALS_PER_REPORT, self.changed.notified()).await;
        }
    }
}

/// The leader's view of its standbys.
pub(crate) struct StandbyWatch {
    archive: Archive,
    log: StoreLog,
    pub options: ShipOptions,
    pub settings: ShipSettings,
    /// The latest report of each standby, and its age at the given time.
    reports: BTreeMap<String, (Report, Duration, Instant)>,
    /// The last report of the leader's own directory, if it has been a standby.
    own_report: Option<Report>,
}

impl StandbyWatch {
    pub(crate) fn new(log: StoreLog, options: ShipOptions, settings: ShipSettings) -> StandbyWatch {
        StandbyWatch {
            archive: Archive::new(&options.segment_storage(settings)),
            log,
            options,
            settings,
            reports: BTreeMap::new(),
            own_report: None,
        }
    }

    pub(crate) fn interval(&self) -> Duration {
        self.options.interval * INTERVALS_PER_REPORT
    }

    /// Writes the first report of a leader that is about to become a standby, so that its successor knows it from
    /// the start.
    pub(crate) async fn report_as_standby(&self) -> Result<()> {
        let (monitor, id) = (
            StandbyMonitor::new(&self.options.name),
            self.log.show(|_| ()).writer,
        );
        let status = StandbyStatus {
            id,
            ..monitor.unpublished_status()
        };
        monitor
            .report(&self.archive, status, &self.options, self.settings)
            .await
    }

    /// Reads the reports, and publishes the standbys' states. Returns the reports with those states.
    pub(crate) async fn refresh(&mut self) -> Result<Vec<Report>> {
        let read = self.read().await;
        let reports = Vec::from_iter(self.reports.values().map(|(report, age, at)| {
            let (mut report, age) = (report.clone(), *age + at.elapsed());
            report.status.silent_ms = age.as_millis() as u64;
            if age > self.interval() * MISSED_REPORTS {
                report.status.state = StandbyState::Missing;
            }
            report
        }));
        let standbys = Vec::from_iter(reports.iter().map(|report| report.status.clone()));
        for state in StandbyState::ALL {
            let count = standbys.iter().filter(|standby| standby.state == state).count();
            STANDBYS.with_label_values(&[state.as_str()]).set(count as i64);
        }
        let present = standbys
            .iter()
            .filter(|standby| standby.state != StandbyState::Missing);
        GREATEST_LAG_MS.set(present.filter_map(|standby| standby.lag_ms).max().unwrap_or(0) as i64);
        self.log.show(|shown| shown.standbys.clone_from(&standbys));
        read?;
        self.forget_retired(&reports).await;
        Ok(reports)
    }

    async fn read(&mut self) -> Result<()> {
        let own = self.log.show(|_| ()).writer;
        let found = self.archive.all_in::<Report>(REPORTS).await?;
        let mut known = std::mem::take(&mut self.reports);
        for (id, report) in found {
            if id == own {
                self.own_report = Some(report);
                continue;
            }
            // Only a report that the leader has not seen change needs synchronized clocks.
            let (age, at) = match known.remove(&id) {
                Some((last, age, at)) if last.written_ms == report.written_ms => (age, at),
                Some(_) => (Duration::ZERO, Instant::now()),
                None => {
                    let age_ms = clock::wall_ms().saturating_sub(report.written_ms);
                    (Duration::from_millis(age_ms), Instant::now())
                }
            };
            self.reports.insert(id, (report, age, at));
        }
        Ok(())
    }

    /// Deletes the report of a missing standby after the retention period, or if another directory has since reported
    /// under its name.
    async fn forget_retired(&self, reports: &[Report]) {
        let is_missing = |report: &&Report| report.status.state == StandbyState::Missing;
        for missing in reports.iter().filter(is_missing) {
            let replaces = |other: &Report| {
                other.status.name == missing.status.name && other.written_ms > missing.written_ms
            };
            let is_expired = u128::from(missing.status.silent_ms) > self.settings.retention().as_millis();
            if (is_expired || reports.iter().chain(&self.own_report).any(replaces))
                && let Err(error) = self.archive.delete_in(REPORTS, &missing.status.id).await
            {
                tracing::debug!(%error, "cannot delete the report of a former standby");
            }
        }
    }
}
