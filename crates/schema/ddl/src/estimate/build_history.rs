//! Records the timings of recent builds and predicts the duration of the next build from them. The history is
//! one row in the store, so it survives a change of owner.
//!
//! A build's duration consists of work, which grows with the table, and of overhead, which does not: waiting
//! for commits, for other nodes, and for files to be created and synced. Large builds reveal the work rate
//! and small builds the overhead, so the two are modelled separately.

use bytes::Bytes;
use ilmenite_alter::{DdlError, Result};
use ilmenite_base::json_codec;
use ilmenite_store::rows::{self, encode};
use ilmenite_store::{Check, CommitOptions, StoreRef, run_txn};
use serde::{Deserialize, Serialize};

use crate::job::{BUILD_STEPS, BuildCost, Job, JobState};
use ilmenite_backfill::meta::{INGEST_STEP, READ_STEP};

const KEY: &[u8] = b"i/ddl/rates";
/// The maximum number of builds in the history.
const MAX_BUILDS: usize = 48;
/// The factor by which a build's weight decays with each later build.
const AGE_DECAY: f64 = 0.95;
/// The cap on a job's recorded overhead outside its build steps. Longer times are caused by blocking
/// transactions or pauses.
const MAX_OVERHEAD_SECONDS: f64 = 0.5;
/// The minimum overhead recorded for a build, in seconds. Timings have millisecond resolution, so a smaller
/// value cannot be measured.
const MIN_OVERHEAD_SECONDS: f64 = 0.001;
/// The fixed overhead assumed within one build step, as a fraction of the time that the job spent outside its
/// steps. That time is a good proxy because both consist of waits for the same disk and store.
/// `INGEST_OVERHEAD_SHARE` is the fraction for the step that creates the index's files.
const STEP_OVERHEAD_SHARE: f64 = 0.1;
const INGEST_OVERHEAD_SHARE: f64 = 0.9;
/// The minimum fraction of a step's duration that counts as work, however large the overhead was.
const MIN_WORK_SHARE: f64 = 0.25;
/// The shortest work time, in seconds, that can be distinguished from a build's fixed overhead.
const MIN_SIGNIFICANT_SECONDS: f64 = 0.05;
/// If a past build has no usable timing for a step, the speed of that build as a whole is used instead, with
/// this weight.
const WHOLE_BUILD_WEIGHT: f64 = 0.1;
/// The fraction of observations trimmed from each end before averaging. It removes outliers, such as builds
/// that met a compaction or a long transaction.
const TRIMMED_SHARE: f64 = 0.25;
/// The weight of a difference in entry length, relative to a difference in build size, in the similarity of
/// two builds. Both are log ratios. The weight is low because the cost model already accounts for entry
/// length.
const ENTRY_LENGTH_WEIGHT: f64 = 0.5;
/// The weight of CPU load in the similarity of two builds. A load difference of this amount counts as much as
/// a factor of e (about 2.7) in size.
const LOAD_STEP: f64 = 0.1;
/// The weight of the sort strategy in the similarity of two builds. Different strategies count as much as a
/// difference of this amount in the natural logarithm of the builds' sizes.
const STRATEGY_DISTANCE: f64 = 2.0;
/// The size ratio above which a past build counts as much larger than the build being estimated. The overhead
/// of such builds includes waiting for their own writes and is too high for a small build, so only the
/// smallest overhead among them is used.
const MUCH_LARGER_RATIO: f64 = 4.0;

pub(crate) type StepSeconds = [f64; BUILD_STEPS.len()];

/// The timings of recent builds, oldest first.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct BuildHistory {
    builds: Vec<BuildRecord>,
}

json_codec!(BuildHistory);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct BuildRecord {
    through_storage: bool,
    /// The total work time that the cost model assigns to the build. It serves as the measure of the build's
    /// size.
    work_seconds: f64,
    step_seconds: StepSeconds,
    beside_seconds: f64,
    /// The build's initial estimate, with the modelled times scaled to the actual row count. Records written
    /// with an earlier cost model use another field name, so they lack this field and are ignored.
    #[serde(default, rename = "supposed")]
    reckoned: BuildCost,
}

/// A positive value observed in one build, with its weight in the average.
#[derive(Clone, Copy)]
struct WeightedValue {
    value: f64,
    weight: f64,
}

/// Returns the weighted, trimmed geometric mean, or `None` if the total weight is 0.
fn trimmed_geometric_mean(mut samples: Vec<WeightedValue>) -> Option<f64> {
    samples.sort_by(|a, b| a.value.total_cmp(&b.value));
    let all: f64 = samples.iter().map(|sample| sample.weight).sum();
    let (from, to) = (all * TRIMMED_SHARE, all * (1.0 - TRIMMED_SHARE));
    let (mut before, mut logs) = (0.0_f64, 0.0_f64);
    for WeightedValue { value, weight } in samples {
        let within = (before + weight).min(to) - before.max(from);
        logs += within.max(0.0) * value.ln();
        before += weight;
    }
    (all > 0.0).then(|| (logs / (to - from)).exp())
}

/// Returns the ratio of measured to modelled work time. Very short timings are mostly noise. If the modelled
/// time is below `MIN_SIGNIFICANT_SECONDS`, the difference is added to both times, which moves the ratio
/// toward 1, and the result gets a lower weight.
fn rate(worked_seconds: f64, modelled_seconds: f64) -> WeightedValue {
    let padding = (MIN_SIGNIFICANT_SECONDS - modelled_seconds).max(0.0);
    WeightedValue {
        value: (worked_seconds + padding) / (modelled_seconds + padding),
        weight: modelled_seconds / (modelled_seconds + padding),
    }
}

/// Returns the factor by which statement load increases a build's overhead, through waits for the statements'
/// commits and transactions.
fn overhead_factor(cost: &BuildCost) -> f64 {
    1.0 + cost.load
}

fn work_seconds(cost: &BuildCost) -> f64 {
    cost.supposed_seconds.iter().sum()
}

fn is_sorted_in_memory(cost: &BuildCost) -> bool {
    cost.supposed_seconds[INGEST_STEP] <= 0.0
}

fn has_runs(cost: &BuildCost) -> bool {
    !is_sorted_in_memory(cost) && !cost.is_shuffled
}

impl BuildHistory {
    pub(crate) async fn read(store: &StoreRef) -> Result<BuildHistory> {
        let row = rows::read(store, Bytes::from_static(KEY)).await?;
        Ok(row.map(|row| row.value).unwrap_or_default())
    }

    /// Adds the job's build to the history if it ran without interruption.
    pub(crate) async fn record(store: &StoreRef, options: CommitOptions, job: &Job) -> Result<()> {
        let Some(build) = BuildRecord::from_job(job) else {
            return Ok(());
        };
        run_txn(store, options, |txn| {
            let build = build.clone();
            Box::pin(async move {
                let known = txn.get(KEY).await?;
                let known = known
                    .map(|raw| rows::decode::<BuildHistory>(KEY, &raw))
                    .transpose();
                let mut rates = known?.unwrap_or_default();
                rates.add(build);
                txn.put(KEY, encode(&rates)?, Check::Unchanged)?;
                Ok::<(), DdlError>(())
            })
        })
        .await
    }

    fn add(&mut self, build: BuildRecord) {
        self.builds.push(build);
        let too_many = self.builds.len().saturating_sub(MAX_BUILDS);
        self.builds.drain(..too_many);
    }

    /// Returns the number of recorded builds that are comparable to the given build.
    pub(crate) fn comparable_count(&self, through_storage: bool, cost: &BuildCost) -> usize {
        self.comparable_builds(through_storage, has_runs(cost)).count()
    }

    /// Returns the past builds that sorted in the same place (object storage or local disk) as the build
    /// being estimated, newest first. The place is ignored if neither build writes sorted runs.
    fn comparable_builds(
        &self,
        through_storage: bool,
        with_runs: bool,
    ) -> impl Iterator<Item = &BuildRecord> + Clone {
        let builds = self.builds.iter().rev();
        let builds = builds.filter(|build| work_seconds(&build.reckoned) > 0.0);
        builds.filter(move |build| {
            build.through_storage == through_storage || (!with_runs && !has_runs(&build.reckoned))
        })
    }

    /// Predicts the work time of each step and the total overhead, in seconds. Returns `None` if no
    /// comparable build has been recorded.
    pub(crate) fn predict(&self, through_storage: bool, cost: &BuildCost) -> Option<(StepSeconds, f64)> {
        let builds = self.comparable_builds(through_storage, has_runs(cost));
        if work_seconds(cost) <= 0.0 {
            let overheads = builds.map(|build| build.beside_seconds);
            return Some((StepSeconds::default(), overheads.min_by(f64::total_cmp)?));
        }
        let (mut overhead, mut rates) = (Vec::new(), BUILD_STEPS.map(|_| Vec::new()));
        let is_larger = |build: &BuildRecord| build.size_ratio(cost) > MUCH_LARGER_RATIO;
        let larger = builds.clone().filter(|build| is_larger(build));
        let min_larger_overhead = larger
            .map(BuildRecord::fixed_overhead_seconds)
            .fold(f64::MAX, f64::min);
        for (age, build) in builds.enumerate() {
            let weight = AGE_DECAY.powi(age as i32) * build.similarity(cost);
            let value = match is_larger(build) {
                true => min_larger_overhead,
                false => build.fixed_overhead_seconds(),
            };
            overhead.push(WeightedValue { value, weight });
            for (step_rates, mut sample) in rates.iter_mut().zip(build.rates()) {
                sample.weight *= weight;
                step_rates.push(sample);
            }
        }
        let mut steps = cost.supposed_seconds;
        for (seconds, step_rates) in steps.iter_mut().zip(rates) {
            *seconds *= trimmed_geometric_mean(step_rates)?;
        }
        Some((steps, trimmed_geometric_mean(overhead)? * overhead_factor(cost)))
    }
}

impl BuildRecord {
    /// Extracts the timings of a finished job, or returns `None` if they are useless for predictions.
    fn from_job(job: &Job) -> Option<BuildRecord> {
        let (mut estimated, actual) = job.estimated.zip(job.actual_cost)?;
        let seconds: f64 = actual.step_seconds.iter().sum();
        // The duration of a build with a write speed limit reflects that limit and not the machine's speed.
        // Such a build is not recorded, even if the limit was removed while it ran.
        let was_limited = estimated.write_speed > 0 || job.reorg.max_write_speed > 0;
        let was_unthrottled = job.state == JobState::Synced && !was_limited;
        if !was_unthrottled || seconds <= 0.0 || work_seconds(&estimated) <= 0.0 {
            return None;
        }
        // Scales the modelled times from the estimated row count to the actual one.
        let grown = actual.rows.max(1) as f64 / estimated.rows.max(1) as f64;
        estimated.supposed_seconds = estimated.supposed_seconds.map(|modelled| modelled * grown);
        Some(BuildRecord {
            through_storage: job.reorg.use_cloud_storage,
            work_seconds: work_seconds(&estimated),
            step_seconds: actual.step_seconds,
            beside_seconds: (actual.seconds - seconds).clamp(0.0, MAX_OVERHEAD_SECONDS),
            reckoned: estimated,
        })
    }

    fn size_ratio(&self, cost: &BuildCost) -> f64 {
        (self.work_seconds + MIN_SIGNIFICANT_SECONDS) / (work_seconds(cost) + MIN_SIGNIFICANT_SECONDS)
    }

    /// Returns the similarity of this build to `cost`, from 0 to 1. It compares size, entry length, CPU load,
    /// throttling and sort strategy.
    fn similarity(&self, cost: &BuildCost) -> f64 {
        let entry_bytes = |build: &BuildCost| build.bytes.max(1) as f64 / build.entries.max(1) as f64;
        let strategy = |build: &BuildCost| (is_sorted_in_memory(build), build.is_shuffled);
        let has_other_strategy = strategy(&self.reckoned) != strategy(cost);
        let distances = [
            self.size_ratio(cost).ln(),
            (entry_bytes(&self.reckoned) / entry_bytes(cost)).ln() * ENTRY_LENGTH_WEIGHT,
            (self.reckoned.load - cost.load) / LOAD_STEP,
            (self.reckoned.share / cost.share).ln(),
            if has_other_strategy {
                STRATEGY_DISTANCE
            } else {
                0.0
            },
        ];
        let squares: f64 = distances.iter().map(|distance| distance * distance).sum();
        (1.0 + squares).powi(-2)
    }

    /// Returns the ratio of measured to modelled time for each step, since some steps are disk-bound and
    /// others CPU-bound. The whole build's ratio is used for a step that did not run, and for all steps if
    /// the build ran different steps than predicted.
    fn rates(&self) -> [WeightedValue; BUILD_STEPS.len()] {
        let (actual, modelled) = (self.step_seconds, self.reckoned.supposed_seconds);
        let writing = match actual[INGEST_STEP] > 0.0 {
            true => INGEST_STEP,
            false => READ_STEP,
        };
        let worked: StepSeconds = std::array::from_fn(|at| {
            let overhead = if at == writing {
                INGEST_OVERHEAD_SHARE
            } else {
                STEP_OVERHEAD_SHARE
            };
            (actual[at] - overhead * self.beside_seconds).max(actual[at] * MIN_WORK_SHARE)
        });
        let steps_present = |steps: StepSeconds| steps.map(|seconds| seconds > 0.0);
        let has_predicted_steps = steps_present(actual) == steps_present(modelled);
        let mut overall = rate(worked.iter().sum(), self.work_seconds);
        overall.weight *= WHOLE_BUILD_WEIGHT;
        std::array::from_fn(|at| match has_predicted_steps && modelled[at] > 0.0 {
            true => rate(worked[at], modelled[at]),
            false => overall,
        })
    }

    /// Returns the build's fixed overhead, which is the part of its duration that does not grow with the
    /// table. The result is normalized to a server without statement load.
    fn fixed_overhead_seconds(&self) -> f64 {
        let steps = self.rates().into_iter().zip(self.reckoned.supposed_seconds);
        let worked: f64 = steps.map(|(rate, modelled)| rate.value * modelled).sum();
        let in_steps = self.step_seconds.iter().sum::<f64>() - worked;
        (self.beside_seconds.max(MIN_OVERHEAD_SECONDS) + in_steps.max(0.0)) / overhead_factor(&self.reckoned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BY_RUNS: StepSeconds = [2.0, 0.0, 1.0, 0.0, 1.0];
    const IN_MEMORY: StepSeconds = [3.0, 0.0, 0.0, 0.0, 1.0];

    fn cost(steps: StepSeconds, size: f64) -> BuildCost {
        BuildCost {
            entries: 1,
            bytes: 40,
            share: 1.0,
            supposed_seconds: steps.map(|seconds| seconds * size),
            ..BuildCost::default()
        }
    }

    /// Returns a build that took `rate` times its modelled time and had no overhead.
    fn build(reckoned: BuildCost, rate: f64) -> BuildRecord {
        BuildRecord {
            through_storage: false,
            work_seconds: work_seconds(&reckoned),
            step_seconds: reckoned.supposed_seconds.map(|seconds| seconds * rate),
            beside_seconds: 0.0,
            reckoned,
        }
    }

    fn millis(rates: &BuildHistory, through_storage: bool, cost: BuildCost) -> Option<[u64; 5]> {
        let (steps, _) = rates.predict(through_storage, &cost)?;
        Some(steps.map(|seconds| (seconds * 1000.0).round() as u64))
    }

    #[test]
    fn each_step_is_predicted_from_the_same_step_of_comparable_builds() {
        let mut rates = BuildHistory::default();
        assert_eq!(
            millis(&rates, false, cost(BY_RUNS, 1.0)),
            None,
            "nothing is made up"
        );
        let step_seconds = [2.0, 0.0, 5.0, 0.0, 1.0];
        rates.add(BuildRecord {
            step_seconds,
            ..build(cost(BY_RUNS, 1.0), 1.0)
        });
        let tenfold = millis(&rates, false, cost(BY_RUNS, 10.0));
        assert_eq!(tenfold, Some([20_000, 0, 50_000, 0, 10_000]));
        assert_eq!(
            millis(&rates, true, cost(BY_RUNS, 1.0)),
            None,
            "another kind tells nothing"
        );
        // The recorded build was predicted to sort in memory, but wrote sorted runs.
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

    /// Returns an in-memory build whose work matched the model, and whose job had `beside_seconds` of
    /// overhead outside its steps.
    fn waiting(size: f64, beside_seconds: f64) -> BuildRecord {
        let mut build = build(cost(IN_MEMORY, size), 1.0);
        build.step_seconds[0] += INGEST_OVERHEAD_SHARE * beside_seconds;
        build.step_seconds[4] += STEP_OVERHEAD_SHARE * beside_seconds;
        build.beside_seconds = beside_seconds;
        build
    }

    fn whole_millis(builds: Vec<BuildRecord>, size: f64) -> u64 {
        let rates = BuildHistory { builds };
        let (steps, waits) = rates.predict(false, &cost(IN_MEMORY, size)).unwrap();
        ((steps.iter().sum::<f64>() + waits) * 1000.0).round() as u64
    }

    #[test]
    fn predicted_overhead_does_not_grow_with_table_size() {
        assert_eq!(whole_millis(vec![waiting(10.0, 0.2)], 0.001), 404);
        assert_eq!(whole_millis(vec![waiting(10.0, 0.2)], 0.0), 200, "no rows");
        let after_a_tiny_one = whole_millis(vec![waiting(1e-6, 0.01)], 10.0);
        assert!((40_000..42_000).contains(&after_a_tiny_one), "{after_a_tiny_one}");
    }

    #[test]
    fn small_build_uses_the_lowest_overhead_of_much_larger_builds() {
        let large = [0.1, 0.02, 0.1, 0.1, 0.1].map(|beside_seconds| waiting(1.0, beside_seconds));
        assert_eq!(whole_millis(large.to_vec(), 0.001), 44);
        assert_eq!(whole_millis(large.to_vec(), 1.0), 4200);
    }

    #[test]
    fn one_slow_outlier_does_not_change_the_prediction() {
        let mut builds = vec![waiting(1.0, 0.05); 4];
        let mut hindered = waiting(1.0, 0.5);
        hindered.step_seconds = hindered.step_seconds.map(|seconds| seconds * 10.0);
        builds.push(hindered);
        assert_eq!(whole_millis(builds, 1.0), 4100);
    }

    #[test]
    fn similar_builds_have_more_weight() {
        let usual = cost(BY_RUNS, 1.0);
        for other in [
            cost(BY_RUNS, 1000.0),
            cost(IN_MEMORY, 1.0),
            BuildCost { bytes: 200, ..usual },
            BuildCost { load: 0.5, ..usual },
            BuildCost { share: 0.25, ..usual },
        ] {
            let builds = vec![build(usual, 1.0), build(other, 2.0)];
            let rates = BuildHistory { builds };
            let rate = |of: BuildCost| rates.predict(false, &of).unwrap().0[0] / of.supposed_seconds[0];
            assert!(rate(usual) < 1.1 && rate(other) > 1.8, "{other:?}");
        }
    }

    #[test]
    fn builds_recorded_under_an_older_cost_model_are_ignored() {
        let row = r#"{"builds": [{"through_storage": false, "work_seconds": 1.0,
            "step_seconds": [1.0, 0.0, 0.0, 0.0, 1.0], "beside_seconds": 0.1,
            "reckoned": {"supposed_seconds": [1.0, 0.0, 0.0, 0.0, 1.0], "share": 1.0}}]}"#;
        let rates: BuildHistory = serde_json::from_str(row).unwrap();
        assert_eq!(rates.predict(false, &cost(IN_MEMORY, 1.0)), None);
    }
}
