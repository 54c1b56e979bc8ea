//! How long the last builds took, and what follows for the next one. One row of the store keeps them, whoever was the owner.

use bytes::Bytes;
use ilmenite_store::rows::{self, encode};
use ilmenite_store::{Check, CommitOptions, StoreRef, run_txn};
use serde::{Deserialize, Serialize};

use crate::backfill::meta::INGEST_STEP;
use crate::error::{DdlError, Result};
use crate::job::{BUILD_STEPS, BuildCost, Job, JobState};

const KEY: &[u8] = b"i/ddl/rates";
/// Builds that are remembered.
const MAX_BUILDS: usize = 48;
/// What a build counts for each one that came after it.
const WEIGHT_BY_AGE: f64 = 0.95;
/// A change takes so much beside its build, at most: longer were transactions in its way, or a pause.
const MAX_BESIDE_SECONDS: f64 = 0.5;
/// Times are known to the millisecond.
const LEAST_BESIDE_SECONDS: f64 = 0.001;
/// However busy statements keep the machine, a build has this share of it.
const LEAST_SHARE: f64 = 0.15;
/// A difference in load by so much counts as one in size by the factor e.
const LOAD_STEP: f64 = 0.1;
/// And sorting in another way, as one by so many such factors.
const OTHER_WAY: f64 = 2.0;

pub(super) type Steps = [f64; BUILD_STEPS.len()];

/// The last builds, the newest at the end.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Rates {
    builds: Vec<Build>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Build {
    through_storage: bool,
    /// All that it was supposed to take: its size.
    work_seconds: f64,
    step_seconds: Steps,
    beside_seconds: f64,
    /// Before it began; what it was supposed to take, for the rows that it turned out to have.
    #[serde(default)]
    reckoned: BuildCost,
}

/// What so much load leaves of the machine.
pub(super) fn free_share(load: f64) -> f64 {
    (1.0 - load).max(LEAST_SHARE)
}

fn work_seconds(cost: &BuildCost) -> f64 {
    cost.supposed_seconds.iter().sum()
}

fn is_sorted_in_memory(cost: &BuildCost) -> bool {
    cost.supposed_seconds[INGEST_STEP] <= 0.0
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

    /// How many builds tell of this one.
    pub(super) fn known(&self, through_storage: bool, cost: &BuildCost) -> usize {
        self.of_kind(through_storage, is_sorted_in_memory(cost)).count()
    }

    /// The newest first. To what is sorted in memory it is all the same where runs would go.
    fn of_kind(&self, through_storage: bool, in_memory: bool) -> impl Iterator<Item = &Build> {
        let builds = self.builds.iter().rev();
        let builds = builds.filter(|build| work_seconds(&build.reckoned) > 0.0);
        builds.filter(move |build| {
            build.through_storage == through_storage || (in_memory && is_sorted_in_memory(&build.reckoned))
        })
    }

    /// What each step of such a build will take, and the change beside them. `None`: no build has told yet.
    pub(super) fn predict(&self, through_storage: bool, cost: &BuildCost) -> Option<(Steps, f64)> {
        let builds = self.of_kind(through_storage, is_sorted_in_memory(cost));
        if work_seconds(cost) <= 0.0 {
            let beside = builds.map(|build| build.beside_seconds);
            return Some((Steps::default(), beside.min_by(f64::total_cmp)?));
        }
        let (mut weights, mut log_beside, mut log_rates) = (0.0_f64, 0.0_f64, Steps::default());
        for (age, build) in builds.enumerate() {
            let weight = WEIGHT_BY_AGE.powi(age as i32) * build.likeness(cost);
            weights += weight;
            let beside = build.beside_seconds.max(LEAST_BESIDE_SECONDS) * free_share(build.reckoned.load);
            log_beside += weight * beside.ln();
            for (log_rate, rate) in log_rates.iter_mut().zip(build.rates()) {
                *log_rate += weight * rate.ln();
            }
        }
        let mean = |logs: f64| (logs / weights).exp();
        let steps: Steps = std::array::from_fn(|at| cost.supposed_seconds[at] * mean(log_rates[at]));
        (weights > 0.0).then_some((steps, mean(log_beside) / free_share(cost.load)))
    }
}

impl Build {
    /// `None`: there is nothing to learn from it.
    fn of(job: &Job) -> Option<Build> {
        let (mut reckoned, taken) = job.estimated.zip(job.taken)?;
        let seconds: f64 = taken.step_seconds.iter().sum();
        // One with a limit tells only of that.
        let went_freely = job.state == JobState::Synced && job.reorg.max_write_speed == 0;
        if !went_freely || seconds <= 0.0 || work_seconds(&reckoned) <= 0.0 {
            return None;
        }
        // As it turned out, not as it was thought to be.
        let grown = taken.rows.max(1) as f64 / reckoned.rows.max(1) as f64;
        reckoned.supposed_seconds = reckoned.supposed_seconds.map(|supposed| supposed * grown);
        Some(Build {
            through_storage: job.reorg.use_cloud_storage,
            work_seconds: work_seconds(&reckoned),
            step_seconds: taken.step_seconds,
            beside_seconds: (taken.seconds - seconds).clamp(0.0, MAX_BESIDE_SECONDS),
            reckoned,
        })
    }

    /// Up to 1. Builds tell most that were of about the same size, with entries as long, beside about the same load, held back as
    /// much and sorted in the same way.
    fn likeness(&self, cost: &BuildCost) -> f64 {
        let entry_bytes = |of: &BuildCost| of.bytes.max(1) as f64 / of.entries.max(1) as f64;
        let is_other_way = is_sorted_in_memory(&self.reckoned) != is_sorted_in_memory(cost);
        let distances = [
            (self.work_seconds / work_seconds(cost)).ln(),
            (entry_bytes(&self.reckoned) / entry_bytes(cost)).ln(),
            (self.reckoned.load - cost.load) / LOAD_STEP,
            (self.reckoned.share / cost.share).ln(),
            if is_other_way { OTHER_WAY } else { 0.0 },
        ];
        let squares: f64 = distances.iter().map(|distance| distance * distance).sum();
        (1.0 + squares).powi(-2)
    }

    /// What each step took, in times of what was supposed: one waits for the disk, another for the processor. The rate of all
    /// stands for a step that it did not have, and for each where it had other steps than were foreseen.
    fn rates(&self) -> Steps {
        let (taken, supposed) = (self.step_seconds, self.reckoned.supposed_seconds);
        let were_there = |steps: Steps| steps.map(|seconds| seconds > 0.0);
        let was_foreseen = were_there(taken) == were_there(supposed);
        let of_all = taken.iter().sum::<f64>() / self.work_seconds;
        std::array::from_fn(|at| match was_foreseen && supposed[at] > 0.0 {
            true => taken[at] / supposed[at],
            false => of_all,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BY_RUNS: Steps = [2.0, 0.0, 1.0, 0.0, 1.0];
    const IN_MEMORY: Steps = [3.0, 0.0, 0.0, 0.0, 1.0];

    fn cost(steps: Steps, size: f64) -> BuildCost {
        BuildCost {
            entries: 1,
            bytes: 40,
            share: 1.0,
            supposed_seconds: steps.map(|seconds| seconds * size),
            ..BuildCost::default()
        }
    }

    /// Which took so many times what was supposed.
    fn build(reckoned: BuildCost, rate: f64) -> Build {
        Build {
            through_storage: false,
            work_seconds: work_seconds(&reckoned),
            step_seconds: reckoned.supposed_seconds.map(|seconds| seconds * rate),
            beside_seconds: 0.05,
            reckoned,
        }
    }

    fn millis(rates: &Rates, through_storage: bool, cost: BuildCost) -> Option<[u64; 5]> {
        let (steps, _) = rates.predict(through_storage, &cost)?;
        Some(steps.map(|seconds| (seconds * 1000.0).round() as u64))
    }

    #[test]
    fn each_step_follows_from_that_step_of_the_last_builds_of_the_kind() {
        let mut rates = Rates::default();
        assert_eq!(
            millis(&rates, false, cost(BY_RUNS, 1.0)),
            None,
            "nothing is made up"
        );
        let step_seconds = [2.0, 0.0, 5.0, 0.0, 1.0];
        rates.add(Build {
            step_seconds,
            ..build(cost(BY_RUNS, 1.0), 1.0)
        });
        let tenfold = millis(&rates, false, cost(BY_RUNS, 10.0));
        assert_eq!(tenfold, Some([20_000, 0, 50_000, 0, 10_000]));
        assert_eq!(rates.predict(false, &cost(BY_RUNS, 0.0)).unwrap().1, 0.05);
        assert_eq!(
            millis(&rates, true, cost(BY_RUNS, 1.0)),
            None,
            "another kind tells nothing"
        );
        // It was thought to fit in memory.
        rates.builds[0].reckoned = cost(IN_MEMORY, 1.0);
        let by_all = millis(&rates, false, cost(BY_RUNS, 1.0));
        assert_eq!(by_all, Some([4000, 0, 2000, 0, 2000]));
        let with_storage = millis(&rates, true, cost(IN_MEMORY, 1.0));
        assert_eq!(with_storage, Some([6000, 0, 0, 0, 2000]), "which it does not use");
        for _ in 0..100 {
            rates.add(build(cost(BY_RUNS, 1.0), 1.0));
        }
        assert_eq!(rates.builds.len(), MAX_BUILDS);
    }

    #[test]
    fn what_is_alike_counts_more() {
        let usual = cost(BY_RUNS, 1.0);
        for other in [
            cost(BY_RUNS, 1000.0),
            cost(IN_MEMORY, 1.0),
            BuildCost { bytes: 200, ..usual },
            BuildCost { load: 0.5, ..usual },
            BuildCost { share: 0.25, ..usual },
        ] {
            let builds = vec![build(usual, 1.0), build(other, 2.0)];
            let rates = Rates { builds };
            let rate = |of: BuildCost| rates.predict(false, &of).unwrap().0[0] / of.supposed_seconds[0];
            assert!(rate(usual) < 1.1 && rate(other) > 1.8, "{other:?}");
        }
    }

    #[test]
    fn builds_of_which_no_steps_were_supposed_tell_nothing() {
        let row = r#"{"builds": [{"through_storage": false, "work_seconds": 1.0,
            "step_seconds": [1.0, 0.0, 0.0, 0.0, 1.0], "beside_seconds": 0.1, "load": 0.0}]}"#;
        let rates: Rates = serde_json::from_str(row).unwrap();
        assert_eq!(rates.predict(false, &cost(IN_MEMORY, 1.0)), None);
    }
}
