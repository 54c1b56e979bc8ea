//! Computes a build's progress and ETA. Progress is a function of the build's rows in the store, so every
//! node reports the same value and it never decreases.
//!
//! Each step keeps the share of the total percentage that it had in the initial estimate, even if settings
//! change later. The ETA is the remaining estimated work at the recent speed and under the current write
//! speed limit.

use ilmenite_alter::ImportInto;
use ilmenite_store::Timestamp;
use ilmenite_task::{Progress, StepProgress, TaskState, TaskStatus};

use crate::job::{BUILD_STEPS, BuildCost, Job, JobStage, JobState};
use ilmenite_backfill::meta::{INGEST_STEP, MERGE_STEP, READ_STEP, RESOLVING_STEPS};
use ilmenite_backfill::shuffle::LOST_STEPS;

/// The progress of a build.
#[derive(Debug, Clone, PartialEq)]
pub struct JobProgress {
    pub phase: &'static str,
    /// The completed percentage, from 0 to 100. It decreases only if the build restarts.
    pub percent: f64,
    pub rows: u64,
    /// The total number of rows and entries processed by all steps. An item counts each time it is processed.
    pub rows_handled: u64,
    pub rows_per_second: f64,
    pub bytes: u64,
    pub object_requests: u64,
    /// The estimated remaining time. It is `None` while it is unknown and while the job is paused.
    pub eta_seconds: Option<f64>,
    pub subtasks: u32,
    pub subtasks_done: u32,
}

/// The default percentage of each build step, used if the build has no estimate.
const DEFAULT_SHARES: [f64; BUILD_STEPS.len()] = [45.0, 15.0, 25.0, 5.0, 10.0];

/// The minimum fraction of the overall progress that is assigned to a step. It keeps the percentage moving if
/// a step that was expected to be empty has work.
const MIN_STEP_SHARE: f64 = 0.01;

/// The percentage of the overall progress that is assigned to each step in which an import resolves duplicate
/// keys. Together these steps account for 50 %.
const RESOLVING_SHARES: [f64; RESOLVING_STEPS.len()] = [40.0, 4.0, 6.0];

/// The minimum length of the interval over which the recent speed is measured; `MAX_SPEED_WINDOW_SECONDS` is
/// the maximum. Over a shorter interval, the speed depends mostly on when subtasks happen to finish.
const MIN_SPEED_WINDOW_SECONDS: f64 = 20.0;
const MAX_SPEED_WINDOW_SECONDS: f64 = 600.0;
/// The minimum interval over which the build's speed is measured after an operator has changed its limits. A
/// short interval under the new limits predicts the ETA better than a long one under the old limits.
const MIN_CHANGED_SECONDS: f64 = 2.0;

/// The assumed relative error of the time that a build spent waiting for its write speed limit. The ETA
/// subtracts that wait from the elapsed time to find the speed of the other work. This fraction of the wait
/// is then added to both the actual and the planned time of that work, which keeps their ratio stable when
/// both are small.
const LIMIT_RELATIVE_ERROR: f64 = 0.1;

const READING: &str = BUILD_STEPS[READ_STEP];
const WRITING: &str = BUILD_STEPS[INGEST_STEP];

/// A past progress point: its age in seconds of running time, and the percentage at that time.
type ProgressPoint = (f64, f64);

/// One step of a job, with its weight in the progress calculation.
struct ProgressPhase {
    name: &'static str,
    /// The phase's percentage of the whole job.
    share: f64,
    /// The estimated duration without a write speed limit. If the build has no estimate, this is only a
    /// relative weight.
    seconds: f64,
}

/// Returns the past progress point from which the recent speed is measured. The point is about halfway
/// between now and the start of the build (`began`) or the last change of its limits (`changed`). The first
/// half is excluded because the load and the throttling may have differed then. `earlier` is sorted oldest
/// first.
fn speed_window_start(
    percent: f64,
    began: f64,
    changed: Option<ProgressPoint>,
    earlier: &[ProgressPoint],
) -> ProgressPoint {
    // Ignore progress points from before the build's current attempt began, because a restart resets the
    // progress.
    let is_within = |&(ago, past_percent): &ProgressPoint, min_seconds: f64, max_seconds: f64| {
        (min_seconds..max_seconds).contains(&ago) && 0.0 < past_percent && past_percent < percent
    };
    let changed = changed.filter(|at| is_within(at, MIN_CHANGED_SECONDS, began));
    let first = changed.unwrap_or((began, 0.0));
    let min_seconds = (first.0 / 2.0).clamp(MIN_SPEED_WINDOW_SECONDS, MAX_SPEED_WINDOW_SECONDS);
    let mut earlier = earlier.iter().copied();
    earlier
        .rfind(|at| is_within(at, min_seconds, first.0))
        .unwrap_or(first)
}

/// The estimated work between two progress percentages.
#[derive(Default)]
struct WorkInterval {
    writing_seconds: f64,
    other_seconds: f64,
    /// The fraction of the build's total ingestion in this interval, from 0 to 1.
    written: f64,
}

impl WorkInterval {
    fn between(phases: &[ProgressPhase], from: f64, to: f64) -> WorkInterval {
        let (mut work, mut before) = (WorkInterval::default(), 0.0_f64);
        for phase in phases {
            let part = ((before + phase.share).min(to) - before.max(from)).max(0.0) / phase.share;
            if phase.name == WRITING {
                (work.writing_seconds, work.written) = (part * phase.seconds, part);
            } else {
                work.other_seconds += part * phase.seconds;
            }
            before += phase.share;
        }
        work
    }
}

/// Returns the ETA in seconds. `limit_seconds` is the minimum time for all ingestion under the write speed
/// limit. The limit slows only ingestion, so time spent waiting for it is not used to predict the speed of
/// other work.
fn remaining_seconds(
    phases: &[ProgressPhase],
    percent: f64,
    (ago, past_percent): ProgressPoint,
    limit_seconds: f64,
) -> f64 {
    let done = WorkInterval::between(phases, past_percent, percent);
    let mut slowness = ago / (done.writing_seconds + done.other_seconds);
    let throttled_seconds = done.written * limit_seconds;
    if throttled_seconds > 0.0 {
        let error_seconds = LIMIT_RELATIVE_ERROR * throttled_seconds;
        slowness = slowness
            .min(((ago - throttled_seconds).max(0.0) + error_seconds) / (done.other_seconds + error_seconds));
    }
    let left = WorkInterval::between(phases, percent, 100.0);
    slowness * left.other_seconds + (slowness * left.writing_seconds).max(left.written * limit_seconds)
}

/// Returns the job's estimate if it is usable for progress. An import's estimate is not usable, because it
/// covers only the table's existing rows.
fn usable_estimate(job: &Job) -> Option<BuildCost> {
    let is_usable = |cost: &BuildCost| cost.free_seconds.iter().sum::<f64>() > 0.0;
    job.estimated
        .filter(is_usable)
        .filter(|_| !job.statement.imports())
}

/// Returns a job's phases in execution order. `step` is the name of any one of them.
fn phases(job: &Job, step: &'static str) -> Vec<ProgressPhase> {
    let by_share = |(name, share): (&'static str, f64)| ProgressPhase {
        name,
        share,
        seconds: share,
    };
    if job
        .statement
        .import()
        .is_some_and(ImportInto::resolves_duplicates)
    {
        let building = BUILD_STEPS
            .into_iter()
            .zip(DEFAULT_SHARES.map(|share| share / 2.0));
        let resolving = RESOLVING_STEPS.into_iter().zip(RESOLVING_SHARES);
        return resolving.chain(building).map(by_share).collect();
    }
    if !BUILD_STEPS.contains(&step) && !LOST_STEPS.contains(&step) {
        // The job only validates existing rows.
        return vec![by_share((step, 100.0))];
    }
    match usable_estimate(job) {
        Some(cost) => planned_phases(&cost),
        None => BUILD_STEPS
            .into_iter()
            .zip(DEFAULT_SHARES)
            .map(by_share)
            .collect(),
    }
}

fn planned_phases(cost: &BuildCost) -> Vec<ProgressPhase> {
    let [planned, free] = [cost.planned_seconds(), cost.free_seconds].map(|steps| {
        let min_seconds = MIN_STEP_SHARE * steps.iter().sum::<f64>();
        steps.map(|seconds| seconds.max(min_seconds))
    });
    let all: f64 = planned.iter().sum();
    let phase = |at: usize| ProgressPhase {
        name: BUILD_STEPS[at],
        share: 100.0 * planned[at] / all,
        seconds: free[at],
    };
    let mut phases: Vec<ProgressPhase> = (0..BUILD_STEPS.len()).map(phase).collect();
    if cost.is_shuffled {
        // A build that sorts in the nodes' memory has no runs to merge, so its merge step is removed. The
        // steps that rebuild key ranges lost from memory get twice the merge step's share of the progress.
        let merging = phases.remove(MERGE_STEP);
        phases
            .iter_mut()
            .for_each(|phase| phase.share *= 1.0 - merging.share / (100.0 - merging.share));
        let lost = LOST_STEPS.map(|name| ProgressPhase {
            name,
            share: 2.0 * merging.share / LOST_STEPS.len() as f64,
            ..merging
        });
        phases.splice(INGEST_STEP..INGEST_STEP, lost);
    }
    phases
}

/// Returns the overall percentage. `done` is the completed fraction of `step`, and `written` is the fraction
/// of all entries that read-index has ingested directly. Both range from 0 to 1.
fn percent(phases: &[ProgressPhase], step: &str, done: f64, written: f64) -> f64 {
    let now = phases.iter().take_while(|phase| phase.name != step).count();
    let shares = phases.iter().enumerate().map(|(at, phase)| {
        let step_fraction = if at == now { done } else { f64::from(at < now) };
        let ahead = if phase.name == WRITING { written } else { 0.0 };
        phase.share * (ahead + (1.0 - ahead) * step_fraction).max(step_fraction)
    });
    shares.sum()
}

/// Returns the minimum time that ingesting all entries takes under the job's current write speed limit. The
/// estimated size is corrected by the row count extrapolated from the scan so far.
fn limit_seconds(job: &Job, reading: Option<&StepProgress>) -> f64 {
    let Some(cost) = usable_estimate(job) else {
        return 0.0;
    };
    let grown = reading.filter(|step| step.done > 0.0).map_or(1.0, |step| {
        step.progress.rows as f64 * f64::from(step.subtasks) / step.done / cost.rows.max(1) as f64
    });
    grown * cost.min_ingest_seconds(job.reorg.max_write_speed)
}

impl JobProgress {
    /// Returns the progress of a job that has no estimate. It has an ETA only if each percent takes about equally long.
    pub(crate) fn at_average_speed(
        job: &Job,
        phase: &'static str,
        (percent, is_even): (f64, bool),
        rows: u64,
        now: Timestamp,
    ) -> JobProgress {
        let seconds = job
            .pauses
            .worked_seconds(job.real_start_ts.millis()..now.millis());
        let has_eta = is_even && job.state == JobState::Running && percent > 0.0;
        JobProgress {
            phase,
            percent,
            rows,
            rows_handled: rows,
            rows_per_second: rows as f64 / seconds.max(1.0),
            bytes: 0,
            object_requests: 0,
            eta_seconds: has_eta.then(|| seconds * (100.0 - percent) / percent),
            subtasks: 0,
            subtasks_done: 0,
        }
    }

    /// Returns the progress of a job whose work is one task.
    pub(crate) fn from_task(job: &Job, task: &TaskStatus, now: Timestamp) -> JobProgress {
        let steps = || task.steps.iter();
        let phase = task.step_name().unwrap_or("planning");
        let rows = steps().map(|step| step.progress.rows).sum();
        JobProgress {
            bytes: steps().map(|step| step.progress.bytes).sum(),
            object_requests: steps().map(|step| step.progress.object_requests).sum(),
            subtasks: steps().map(|step| step.subtasks).sum(),
            subtasks_done: steps().map(|step| step.succeeded).sum(),
            ..JobProgress::at_average_speed(job, phase, (100.0 * task.fraction(), false), rows, now)
        }
    }

    /// Computes the progress from the job's tasks, given in execution order. Returns `None` if there are no
    /// tasks.
    ///
    /// `earlier` contains past pairs of Unix milliseconds and percentage, in ascending order. `changed` is
    /// such a pair for the last change of the build's limits.
    pub(crate) fn from_tasks(
        job: &Job,
        tasks: &[TaskStatus],
        earlier: &[(u64, f64)],
        changed: Option<(u64, f64)>,
        now: Timestamp,
    ) -> Option<JobProgress> {
        let (first, last) = tasks.first().zip(tasks.last())?;
        // If one task has finished and the next has not started, the progress at the end of the finished task
        // is reported.
        let step = last.steps.get(last.task.step.unwrap_or(0))?;
        let done = match last.task.state {
            TaskState::Succeed => 1.0,
            _ => step.fraction,
        };
        let steps = || tasks.iter().flat_map(|task| &task.steps);
        let read_index = steps().find(|step| step.name == READING);
        let written = read_index.map_or(0.0, |step| step.written / f64::from(step.subtasks.max(1)));
        let phases = phases(job, step.name);
        let percent = percent(&phases, step.name, done, written);
        let (phase, percent) = match job.stage {
            JobStage::RollingBack => ("rollback", 0.0),
            JobStage::Barrier | JobStage::Reconcile => ("reconcile", percent),
            JobStage::Postponed | JobStage::Publish | JobStage::Dropping | JobStage::Finish => {
                ("publish", 100.0)
            }
            _ => (step.name, percent.min(100.0)),
        };
        let mut sum = Progress::default();
        steps().for_each(|step| sum += step.progress);
        let reading = steps()
            .filter(|step| matches!(step.name, "read-keys" | "read-index" | "validate" | "count-rows"));
        let since = |ms: u64| job.pauses.worked_seconds(ms..now.millis());
        let is_running = job.state != JobState::Paused && job.stage != JobStage::Postponed;
        let step_seconds = step
            .start_time_ms
            .map(since)
            .filter(|seconds| is_running && *seconds > 0.0);
        let before_now = |(ms, past_percent): (u64, f64)| (since(ms), past_percent);
        let earlier: Vec<ProgressPoint> = earlier.iter().copied().map(before_now).collect();
        let began = since(first.task.create_time_ms);
        let from = speed_window_start(percent, began, changed.map(before_now), &earlier);
        Some(JobProgress {
            phase,
            percent,
            rows: reading.map(|step| step.progress.rows).max().unwrap_or(0),
            rows_per_second: step_seconds.map_or(0.0, |seconds| step.progress.rows as f64 / seconds),
            rows_handled: sum.rows + sum.rows_written,
            bytes: sum.bytes + sum.bytes_written,
            object_requests: sum.object_requests,
            eta_seconds: (is_running && (1.0..100.0).contains(&percent))
                .then(|| remaining_seconds(&phases, percent, from, limit_seconds(job, read_index))),
            subtasks: steps().map(|step| step.subtasks).sum(),
            subtasks_done: steps().map(|step| step.succeeded).sum(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the phases of a build that ingests 1000 bytes and has 10 seconds of work.
    fn planned(write_speed: u64) -> Vec<ProgressPhase> {
        planned_phases(&BuildCost {
            bytes: 1000,
            free_seconds: [4.0, 0.0, 4.0, 0.0, 2.0],
            write_speed,
            ..BuildCost::default()
        })
    }

    #[test]
    fn eta_follows_the_recent_speed() {
        let at_half = |began: f64, changed: Option<ProgressPoint>, earlier: &[ProgressPoint]| {
            remaining_seconds(
                &planned(0),
                50.0,
                speed_window_start(50.0, began, changed, earlier),
                0.0,
            )
            .round()
        };
        assert_eq!(at_half(100.0, None, &[]), 100.0);
        assert_eq!(at_half(10.0, None, &[(6.0, 40.0)]), 10.0, "too short a while");
        let held_back_since = [(90.0, 20.0), (50.0, 40.0), (10.0, 48.0)];
        assert_eq!(at_half(100.0, None, &held_back_since), 250.0);
        assert_eq!(at_half(100.0, Some((10.0, 49.0)), &held_back_since), 500.0);
        assert_eq!(at_half(100.0, Some((1.0, 49.0)), &held_back_since), 250.0);
        let standing_still = [(80.0, 30.0), (50.0, 50.0)];
        assert_eq!(at_half(100.0, None, &standing_still), 200.0);
        let anew_since = (120.0, 10.0);
        assert_eq!(at_half(100.0, Some(anew_since), &[anew_since]), 100.0);
        let of_hours = [(5000.0, 10.0), (600.0, 40.0), (300.0, 41.0)];
        assert_eq!(at_half(10_000.0, None, &of_hours), 3000.0);
    }

    #[test]
    fn eta_applies_the_write_speed_limit_only_to_ingestion() {
        let near = |reported: f64, truth: f64| {
            assert!((reported / truth - 1.0).abs() < 0.05, "{reported} for {truth}")
        };
        // Under the write speed limit, ingestion takes 100 seconds. In this build the read-index step ingests
        // the entries itself.
        let limited = planned(10);
        let (read, half) = (
            percent(&limited, READING, 1.0, 0.0),
            percent(&limited, READING, 1.0, 0.5),
        );
        assert_eq!((read.round(), half.round()), (4.0, 50.0));
        near(remaining_seconds(&limited, read, (4.0, 0.0), 100.0), 102.0);
        near(remaining_seconds(&limited, half, (54.0, 0.0), 100.0), 52.0);
        let verifying = percent(&limited, "verify", 0.0, 1.0);
        near(remaining_seconds(&limited, verifying, (104.0, 0.0), 100.0), 2.0);
        // The limit is removed, or set, in mid-build, on a machine that is half as fast as estimated.
        near(remaining_seconds(&limited, read, (8.0, 0.0), 0.0), 12.0);
        let free = planned(0);
        let read = percent(&free, READING, 1.0, 0.0);
        near(remaining_seconds(&free, read, (8.0, 0.0), 100.0), 104.0);
    }

    #[test]
    fn percentage_advances_while_lost_shuffle_ranges_are_rebuilt() {
        let phases = planned_phases(&BuildCost {
            is_shuffled: true,
            free_seconds: [4.0, 0.0, 4.0, 0.0, 2.0],
            ..BuildCost::default()
        });
        let steps = [&[READING, WRITING], &LOST_STEPS[..], &["reconcile", "verify"]].concat();
        let of_step = |step| [0.5, 1.0].map(|done| percent(&phases, step, done, 0.0));
        let shown: Vec<f64> = steps.into_iter().flat_map(of_step).collect();
        assert!(shown.is_sorted_by(|a, b| a < b), "{shown:?}");
        assert!((shown[shown.len() - 1] - 100.0).abs() < 1e-9, "{shown:?}");
    }

    #[test]
    fn percentage_never_decreases_after_read_index_ingests_entries() {
        let phases = planned(10);
        let (mut shown, written) = (vec![percent(&phases, READING, 1.0, 0.0)], 0.3);
        shown.push(percent(&phases, READING, 1.0, written));
        for step in &BUILD_STEPS[1..] {
            shown.extend([0.0, 0.5, 1.0].map(|done| percent(&phases, step, done, written)));
        }
        assert!(shown.is_sorted(), "{shown:?}");
        assert_eq!(shown.last().map(|percent| percent.round()), Some(100.0));
    }
}
