//! How long the last builds took, and what follows for the next one. One row of the store keeps them, whoever was the owner.

use bytes::Bytes;
use ilmenite_store::rows::{self, encode};
use ilmenite_store::{Check, CommitOptions, StoreRef, run_txn};
use serde::{Deserialize, Serialize};

use crate::error::{DdlError, Result};
use crate::job::{BUILD_STEPS, Job, JobState};

const KEY: &[u8] = b"i/ddl/rates";
/// Builds that are remembered.
const MAX_BUILDS: usize = 48;
/// What a build counts for each one that came after it.
const WEIGHT_BY_AGE: f64 = 0.95;
/// A change takes so much beside its build, at most: longer were transactions in its way, or a pause.
const MAX_BESIDE_SECONDS: f64 = 0.5;
/// Times are known to the millisecond.
const LEAST_BESIDE_SECONDS: f64 = 0.001;
/// What a build takes however little there is to do: subtasks are claimed, files are made and synced.
const FIXED_SECONDS: f64 = 0.02;
/// However busy statements keep the machine, a build has this share of it.
const LEAST_SHARE: f64 = 0.15;
/// A difference in load by so much counts as one in size by the factor e.
const LOAD_STEP: f64 = 0.1;

type Steps = [f64; BUILD_STEPS.len()];

/// The last builds, the newest at the end.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Rates {
    builds: Vec<Build>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Build {
    through_storage: bool,
    work_seconds: f64,
    step_seconds: Steps,
    beside_seconds: f64,
    #[serde(default)]
    load: f64,
}

/// What so much work would take beside so much load, if builds here were as fast as those that `work_seconds` is reckoned by.
fn supposed_seconds(work_seconds: f64, load: f64) -> f64 {
    (FIXED_SECONDS + work_seconds) / (1.0 - load).max(LEAST_SHARE)
}

impl Rates {
    pub(super) async fn read(store: &StoreRef) -> Result<Rates> {
        let row = rows::read(store, Bytes::from_static(KEY)).await?;
        Ok(row.map(|row| row.value).unwrap_or_default())
    }

    /// Adds a build that went through without a break.
    pub(super) async fn learn(store: &StoreRef, options: CommitOptions, job: &Job) -> Result<()> {
        let Some(build) = Build::of(job) else {
            return Ok(());
        };
        run_txn(store, options, |txn| {
            let build = build.clone();
            Box::pin(async move {
                let known = txn.get(KEY).await?;
                let known = known.map(|raw| rows::decode::<Rates>(KEY, &raw)).transpose();
                let mut rates = known?.unwrap_or_default();
                rates.add(build);
                txn.put(KEY, encode(&rates)?, Check::Unchanged)?;
                Ok::<(), DdlError>(())
            })
        })
        .await
    }

    fn add(&mut self, build: Build) {
        self.builds.push(build);
        let too_many = self.builds.len().saturating_sub(MAX_BUILDS);
        self.builds.drain(..too_many);
    }

    /// How many builds of the kind are known.
    pub(super) fn known(&self, through_storage: bool) -> usize {
        self.of_kind(through_storage).count()
    }

    /// The newest first.
    fn of_kind(&self, through_storage: bool) -> impl Iterator<Item = &Build> {
        let builds = self.builds.iter().rev();
        builds.filter(move |build| build.through_storage == through_storage)
    }

    /// What so much work will take: of each step, and of all. `None`: no build has told yet.
    pub(super) fn predict(
        &self,
        through_storage: bool,
        work_seconds: f64,
        load: f64,
    ) -> Option<(Steps, f64)> {
        if work_seconds <= 0.0 {
            let beside = self.of_kind(through_storage).map(|build| build.beside_seconds);
            return Some((Steps::default(), beside.min_by(f64::total_cmp)?));
        }
        let (mut weights, mut log_rate, mut log_beside, mut shares) = (0.0, 0.0, 0.0, Steps::default());
        for (age, build) in self.of_kind(through_storage).enumerate() {
            let seconds: f64 = build.step_seconds.iter().sum();
            // Builds of about the same size, beside about the same load, tell most.
            let distance = (build.work_seconds / work_seconds)
                .ln()
                .hypot((build.load - load) / LOAD_STEP);
            let weight = WEIGHT_BY_AGE.powi(age as i32) / (1.0 + distance * distance).powi(2);
            weights += weight;
            log_rate += weight * (seconds / supposed_seconds(build.work_seconds, build.load)).ln();
            log_beside += weight * build.beside_seconds.max(LEAST_BESIDE_SECONDS).ln();
            for (share, step) in shares.iter_mut().zip(build.step_seconds) {
                *share += weight * step / seconds;
            }
        }
        let seconds = supposed_seconds(work_seconds, load) * (log_rate / weights).exp();
        let all = seconds + (log_beside / weights).exp();
        (weights > 0.0).then(|| (shares.map(|share| seconds * share / weights), all))
    }
}

impl Build {
    /// `None`: there is nothing to learn from it.
    fn of(job: &Job) -> Option<Build> {
        let (estimated, taken) = job.estimated.as_ref().zip(job.taken.as_ref())?;
        let seconds: f64 = taken.step_seconds.iter().sum();
        if job.state != JobState::Synced || seconds <= 0.0 || estimated.work_seconds <= 0.0 {
            return None;
        }
        // As it turned out, not as it was thought to be.
        let grown = taken.rows.max(1) as f64 / estimated.rows.max(1) as f64;
        Some(Build {
            through_storage: job.reorg.use_cloud_storage,
            work_seconds: estimated.work_seconds * grown,
            step_seconds: taken.step_seconds,
            beside_seconds: (taken.seconds - seconds).clamp(0.0, MAX_BESIDE_SECONDS),
            load: estimated.load,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build(work_seconds: f64, seconds: f64) -> Build {
        Build {
            through_storage: false,
            work_seconds,
            step_seconds: [seconds / 2.0, 0.0, seconds / 4.0, 0.0, seconds / 4.0],
            beside_seconds: 0.05,
            load: 0.0,
        }
    }

    #[test]
    fn time_follows_from_the_last_builds_of_the_kind_and_of_the_size() {
        let mut rates = Rates::default();
        assert_eq!(rates.predict(false, 1.0, 0.0), None, "nothing is made up");
        rates.add(build(1.0 - FIXED_SECONDS, 2.0));
        let (steps, seconds) = rates.predict(false, 10.0 - FIXED_SECONDS, 0.0).unwrap();
        assert!((seconds - 20.05).abs() < 1e-9, "{seconds}");
        assert!((steps[0] - 10.0).abs() < 1e-9 && steps[1] == 0.0, "{steps:?}");
        assert_eq!(rates.predict(true, 1.0, 0.0), None, "another kind tells nothing");
        assert_eq!(rates.predict(false, 0.0, 0.0).unwrap().1, 0.05);
        let (_, beside_load) = rates.predict(false, 10.0 - FIXED_SECONDS, 0.5).unwrap();
        assert!(
            (beside_load - 40.05).abs() < 1e-9,
            "half of the machine is left: {beside_load}"
        );
        // Large ones are slower here: what is near counts more.
        for _ in 0..3 {
            rates.add(build(1000.0, 4000.0));
        }
        let of = |work: f64| rates.predict(false, work, 0.0).unwrap().1 / work;
        assert!(of(1000.0) > 3.7 && of(1.0) < 2.7, "{}, {}", of(1000.0), of(1.0));
        for _ in 0..100 {
            rates.add(build(1.0, 1.0));
        }
        assert_eq!(rates.builds.len(), MAX_BUILDS);
    }
}
