//! How fast a build is over time, and how statements fare beside it: the owner looks, and keeps what it saw in one row for each job.
//!
//! The row is of bounded size: when it is full, each two samples become one, and the next ones are twice as long.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_store::rows::{self, Change, encode};
use ilmenite_store::{CommitOptions, Durability, KeyRange, ScanOptions};
use serde::{Deserialize, Serialize};

use crate::ddl::Ddl;
use crate::error::Result;
use crate::ids::JobId;
use crate::job::{SAMPLES_PREFIX, samples_key};
use crate::progress::JobProgress;

const LOOK: Duration = Duration::from_secs(2);
const SAMPLES_MAX: usize = 120;
const ERROR_BYTES_MAX: usize = 256;

/// A while of a build. Times are the store's, in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct JobSample {
    pub start_ms: u64,
    pub end_ms: u64,
    /// At its end.
    pub phase: String,
    /// At its end, too.
    #[serde(default)]
    pub percent: f64,
    pub rows: u64,
    pub bytes: u64,
    /// The worst of any node; 0: hardly a statement came.
    pub p99_micros: u64,
    /// The last that was being tried again meanwhile, or its beginning.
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
    /// How often each two have become one.
    halvings: u32,
    /// At the last look.
    #[serde(default)]
    allowed: Option<Allowed>,
    /// When that was last seen to have changed, and the percentage then: the speed before tells nothing of the time to go.
    #[serde(default)]
    pub(crate) changed: Option<(u64, f64)>,
}

/// What people decide of a build's speed.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
struct Allowed {
    threads: u32,
    write_speed: u64,
    time_percent: u32,
    target_p99: Option<Duration>,
    nodes: usize,
}

impl JobSamples {
    fn note(&mut self, allowed: Allowed, at_ms: u64, percent: f64) {
        let before = self.allowed.replace(allowed);
        if before.is_some_and(|before| before != allowed) {
            self.changed = Some((at_ms, percent));
        }
    }

    fn add(&mut self, sample: JobSample) {
        let whole_ms = (LOOK.as_millis() as u64) << self.halvings;
        // What lies before a pause is not continued.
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
            // Months at most, however often it was paused.
            self.halvings = (self.halvings + 1).min(20);
        }
    }
}

/// How far each build was at a look, and when that was.
type Look = BTreeMap<JobId, (u64, JobProgress)>;

impl Ddl {
    /// Of one job; `None`: it built nothing, or too briefly.
    pub async fn samples_of(&self, id: JobId) -> Result<Option<JobSamples>> {
        Ok(rows::read(&self.worker.store, samples_key(id))
            .await?
            .map(|row| row.value))
    }

    /// Of the newest `limit` jobs that have any.
    pub async fn samples(&self, limit: usize) -> Result<Vec<JobSamples>> {
        let options = ScanOptions {
            reverse: true,
            limit,
            ..ScanOptions::default()
        };
        let found = rows::scan(&self.worker.store, KeyRange::prefix(SAMPLES_PREFIX), options).await?;
        Ok(found.into_iter().map(|row| row.value).collect())
    }

    /// Takes samples of the builds that this node drives, until it is dropped.
    pub async fn keep_samples(self: Arc<Self>) {
        let mut last = Look::new();
        loop {
            tokio::time::sleep(LOOK).await;
            last = self.sample(&last).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "the samples of builds will have a gap");
                Look::new()
            });
        }
    }

    async fn sample(&self, last: &Look) -> Result<Look> {
        let ids: Vec<JobId> = self.worker.live.lock().keys().copied().collect();
        let mut look = Look::new();
        for job_id in ids {
            let Some((Some(now), retry)) = self.job(job_id).await?.map(|job| (job.progress, job.retry))
            else {
                continue;
            };
            let end_ms = self.worker.store.timestamp().await?.millis();
            if let Some((start_ms, before)) = last.get(&job_id) {
                let paces = self.worker.pacer.paces().await?;
                let mut samples = self.samples_of(job_id).await?.unwrap_or(JobSamples {
                    job_id,
                    ..JobSamples::default()
                });
                if let Some(job) = self.job_details(job_id).await? {
                    let pace = self.worker.pacer.pace();
                    let allowed = Allowed {
                        threads: job.reorg.concurrency,
                        write_speed: job.reorg.max_write_speed,
                        time_percent: pace.max_percent,
                        target_p99: pace.target_p99,
                        nodes: paces.len(),
                    };
                    samples.note(allowed, end_ms, now.percent);
                }
                samples.add(JobSample {
                    start_ms: *start_ms,
                    end_ms,
                    phase: now.phase.into(),
                    percent: now.percent,
                    rows: now.rows_handled.saturating_sub(before.rows_handled),
                    bytes: now.bytes.saturating_sub(before.bytes),
                    p99_micros: paces.iter().map(|pace| pace.p99_micros).max().unwrap_or(0),
                    error: retry.map(|retry| {
                        let message = retry.error.message;
                        message[..message.floor_char_boundary(ERROR_BYTES_MAX)].to_owned()
                    }),
                });
                let mut change = Change::default();
                change.put(samples_key(job_id), encode(&samples)?);
                // Nothing depends on it: neither a crash nor another owner's write does harm.
                let options = CommitOptions {
                    durability: Durability::Relaxed,
                    ..self.worker.catalog.commit_options()?
                };
                let _ = change.commit(&self.worker.store, options).await?;
            }
            look.insert(job_id, (end_ms, now));
        }
        Ok(look)
    }
}

#[cfg(test)]
#[test]
fn a_day_of_samples_fits_and_keeps_its_sums_and_its_peak() {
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
fn the_last_change_of_what_is_allowed_is_kept() {
    let (mut all, first) = (JobSamples::default(), Allowed::default());
    all.note(first, 2000, 10.0);
    assert_eq!(all.changed, None);
    all.note(Allowed { nodes: 2, ..first }, 4000, 20.0);
    all.note(Allowed { nodes: 2, ..first }, 6000, 40.0);
    assert_eq!(all.changed, Some((4000, 20.0)));
}
