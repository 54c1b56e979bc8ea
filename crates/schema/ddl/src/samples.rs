//! Records the history of each build's throughput and of statement latency during the build. The owner takes
//! the samples and stores them in one row per job.
//!
//! The row has a bounded size. When it is full, adjacent samples are merged in pairs and the sample length
//! doubles.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{JobId, Result};
use ilmenite_base::json_codec;
use ilmenite_store::rows::{self, ConditionalWrite, encode};
use ilmenite_store::{CommitOptions, Durability, KeyRange, ScanOptions};
use serde::{Deserialize, Serialize};

use crate::ddl::Ddl;
use crate::job::{SAMPLES_PREFIX, samples_key};
use crate::progress::JobProgress;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The number of nodes for which a build is measured at every `POLL_INTERVAL`. A measurement reads a few rows
/// per node.
const NODES_PER_CHECK: usize = 4;
const SAMPLES_MAX: usize = 120;
const ERROR_BYTES_MAX: usize = 256;

/// The measurements for one interval of a build. Times are Unix milliseconds on the store's clock.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct JobSample {
    pub start_ms: u64,
    pub end_ms: u64,
    /// The build's phase at the end of the interval.
    pub phase: String,
    /// The completed percentage at the end of the interval.
    #[serde(default)]
    pub percent: f64,
    pub rows: u64,
    pub bytes: u64,
    /// The highest p99 statement latency of any node. It is 0 if almost no statements ran.
    pub p99_micros: u64,
    /// The last error that was being retried during the interval, truncated to `ERROR_BYTES_MAX`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl JobSample {
    fn followed_by(self, later: JobSample) -> JobSample {
        JobSample {
            start_ms: self.start_ms,
            rows: self.rows + later.rows,
            bytes: self.bytes + later.bytes,
            p99_micros: self.p99_micros.max(later.p99_micros),
            error: later.error.or(self.error),
            ..later
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct JobSamples {
    pub job_id: JobId,
    pub samples: Vec<JobSample>,
    /// The number of times that the samples have been merged in pairs.
    halvings: u32,
    /// The build's limits at the last sample.
    #[serde(default)]
    allowed: Option<BuildLimits>,
    /// The time and the percentage at which the limits last changed. The speed before that point does not
    /// predict the ETA.
    #[serde(default)]
    pub(crate) changed: Option<(u64, f64)>,
}

json_codec!(JobSamples);

/// The operator-controlled limits that determine a build's speed.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
struct BuildLimits {
    threads: u32,
    write_speed: u64,
    time_percent: u32,
    target_p99: Option<Duration>,
    nodes: usize,
}

impl JobSamples {
    fn record_limits(&mut self, allowed: BuildLimits, at_ms: u64, percent: f64) {
        let before = self.allowed.replace(allowed);
        if before.is_some_and(|before| before != allowed) {
            self.changed = Some((at_ms, percent));
        }
    }

    /// Returns the number of sampling passes that may be skipped after a measurement. A large cluster is
    /// measured less often, but at least once for each stored sample.
    fn passes_to_skip(&self, nodes: usize) -> usize {
        (nodes / NODES_PER_CHECK).clamp(1, 1 << self.halvings) - 1
    }

    fn add(&mut self, sample: JobSample) {
        let whole_ms = (POLL_INTERVAL.as_millis() as u64) << self.halvings;
        // The last sample is extended only if it is contiguous with the new one, so never across a pause.
        let open = self
            .samples
            .pop_if(|last| last.end_ms == sample.start_ms && last.end_ms < last.start_ms + whole_ms);
        self.samples
            .extend(open.into_iter().chain([sample]).reduce(JobSample::followed_by));
        if self.samples.len() > SAMPLES_MAX {
            let pairs = self.samples.chunks(2);
            self.samples = pairs
                .filter_map(|pair| pair.iter().cloned().reduce(JobSample::followed_by))
                .collect();
            // Each merge doubles the length of a sample. The cap limits that length to about 24 days, even if
            // frequent pauses force many merges.
            self.halvings = (self.halvings + 1).min(20);
        }
    }
}

/// The last measurement of a build.
#[derive(Clone)]
struct Measurement {
    time_ms: u64,
    progress: JobProgress,
    passes_to_skip: usize,
}

type ProgressSnapshot = BTreeMap<JobId, Measurement>;

impl Ddl {
    /// Returns a job's samples, or `None` if the job had no build or the build was too short to be sampled.
    pub async fn samples_of(&self, id: JobId) -> Result<Option<JobSamples>> {
        Ok(rows::read(&self.worker.store, samples_key(id))
            .await?
            .map(|row| row.value))
    }

    /// Returns the samples of the newest `limit` jobs that have samples.
    pub async fn samples(&self, limit: usize) -> Result<Vec<JobSamples>> {
        let options = ScanOptions {
            reverse: true,
            limit,
            ..ScanOptions::default()
        };
        let found = rows::scan(&self.worker.store, KeyRange::prefix(SAMPLES_PREFIX), options).await?;
        Ok(found.into_iter().map(|row| row.value).collect())
    }

    /// Samples the builds that this node drives, until the future is dropped.
    pub async fn run_sampler(self: Arc<Self>) {
        let mut last = ProgressSnapshot::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            last = self.sample(&last).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "failed to sample build progress; the throughput history will have a gap");
                ProgressSnapshot::new()
            });
        }
    }

    async fn sample(&self, last: &ProgressSnapshot) -> Result<ProgressSnapshot> {
        let mut measurements = ProgressSnapshot::new();
        for job_id in self.worker.engine.all_running().into_keys() {
            if let Some(mut skipped) = last.get(&job_id).filter(|last| last.passes_to_skip > 0).cloned() {
                skipped.passes_to_skip -= 1;
                measurements.insert(job_id, skipped);
                continue;
            }
            let Some((Some(now), retry)) = self.job(job_id).await?.map(|job| (job.progress, job.retry))
            else {
                continue;
            };
            let end_ms = self.worker.store.timestamp().await?.millis();
            let mut passes_to_skip = 0;
            if let Some(last) = last.get(&job_id) {
                let before = &last.progress;
                let throttling = self.worker.throttler.all_nodes_throttling().await?;
                let mut samples = self.samples_of(job_id).await?.unwrap_or(JobSamples {
                    job_id,
                    ..JobSamples::default()
                });
                if let Some(job) = self.job_details(job_id).await? {
                    let pace = self.worker.throttler.limits();
                    let allowed = BuildLimits {
                        threads: job.reorg.concurrency,
                        write_speed: job.reorg.max_write_speed,
                        time_percent: pace.max_percent,
                        target_p99: pace.target_p99,
                        nodes: throttling.len(),
                    };
                    samples.record_limits(allowed, end_ms, now.percent);
                }
                samples.add(JobSample {
                    start_ms: last.time_ms,
                    end_ms,
                    phase: now.phase.into(),
                    percent: now.percent,
                    rows: now.rows_handled.saturating_sub(before.rows_handled),
                    bytes: now.bytes.saturating_sub(before.bytes),
                    p99_micros: throttling.iter().map(|pace| pace.p99_micros).max().unwrap_or(0),
                    error: retry.map(|retry| {
                        let message = retry.error.message;
                        message[..message.floor_char_boundary(ERROR_BYTES_MAX)].to_owned()
                    }),
                });
                passes_to_skip = samples.passes_to_skip(throttling.len());
                let mut change = ConditionalWrite::default();
                change.put(samples_key(job_id), encode(&samples)?);
                // Samples are only informational, so losing them in a crash or to another owner's write is
                // harmless.
                let options = CommitOptions {
                    durability: Durability::Relaxed,
                    ..self.worker.catalog.commit_options()?
                };
                let _ = change.commit(&self.worker.store, options).await?;
            }
            let measurement = Measurement {
                time_ms: end_ms,
                progress: now,
                passes_to_skip,
            };
            measurements.insert(job_id, measurement);
        }
        Ok(measurements)
    }
}

#[cfg(test)]
#[test]
fn merging_bounds_the_sample_count_and_preserves_totals_and_peak_latency() {
    let mut all = JobSamples::default();
    for n in 0..43_200 {
        all.add(JobSample {
            start_ms: n * 2000,
            end_ms: (n + 1) * 2000,
            rows: 3,
            p99_micros: u64::from(n == 777),
            ..JobSample::default()
        });
    }
    assert!((SAMPLES_MAX / 2..=SAMPLES_MAX).contains(&all.samples.len()));
    assert!(
        all.samples
            .iter()
            .all(|sample| sample.end_ms - sample.start_ms <= 1_024_000)
    );
    let day = all.samples.into_iter().reduce(JobSample::followed_by).unwrap();
    assert_eq!(
        (day.start_ms, day.end_ms, day.rows, day.p99_micros),
        (0, 86_400_000, 129_600, 1)
    );
}

#[cfg(test)]
#[test]
fn last_change_of_the_build_limits_is_recorded() {
    let (mut all, first) = (JobSamples::default(), BuildLimits::default());
    all.record_limits(first, 2000, 10.0);
    assert_eq!(all.changed, None);
    all.record_limits(BuildLimits { nodes: 2, ..first }, 4000, 20.0);
    all.record_limits(BuildLimits { nodes: 2, ..first }, 6000, 40.0);
    assert_eq!(all.changed, Some((4000, 20.0)));
}

#[cfg(test)]
#[test]
fn only_long_builds_on_large_clusters_are_measured_less_often() {
    let skipped = |halvings, nodes| {
        let samples = JobSamples {
            halvings,
            ..JobSamples::default()
        };
        samples.passes_to_skip(nodes)
    };
    assert_eq!([skipped(0, 200), skipped(10, 1), skipped(10, 7)], [0; 3]);
    assert_eq!([skipped(2, 200), skipped(10, 200)], [3, 49]);
}
