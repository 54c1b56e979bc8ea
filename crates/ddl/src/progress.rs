//! How far a build is: a function of its rows in the store, so that every node says the same, and none goes back.

use ilmenite_store::Timestamp;
use ilmenite_task::{Progress, TaskState, TaskStatus};

use crate::backfill::meta::RESOLVING_STEPS;
use crate::import::ImportInto;
use crate::job::{BUILD_STEPS, Job, JobState, Stage};

/// How far a build is.
#[derive(Debug, Clone, PartialEq)]
pub struct JobProgress {
    pub phase: &'static str,
    /// 0 to 100; does not go back, unless the build begins anew.
    pub percent: f64,
    pub rows: u64,
    /// Rows and entries that all its steps have handled, each as often as it was.
    pub rows_handled: u64,
    pub rows_per_second: f64,
    pub bytes: u64,
    pub object_requests: u64,
    /// Seconds; `None` while nobody knows, and in a pause.
    pub eta_seconds: Option<f64>,
    pub subtasks: u32,
    pub subtasks_done: u32,
}

/// What the steps of a build have of the whole, in percent, where nothing was reckoned of it.
const SHARES: [f64; BUILD_STEPS.len()] = [45.0, 15.0, 25.0, 5.0, 10.0];

/// Of the whole, what a step has that was thought to have nothing to do: should it have, the percentage does not stand still.
const LEAST_SHARE: f64 = 0.01;

/// The half of it in which an import finds the rows that it leaves out.
const RESOLVING_SHARES: [f64; RESOLVING_STEPS.len()] = [40.0, 4.0, 6.0];

/// The speed of a while between these is taken for that to come. A shorter one tells more of the ends of subtasks than of the build.
const MIN_LATELY_SECONDS: f64 = 20.0;
const MAX_LATELY_SECONDS: f64 = 600.0;

/// At the speed of the latter half of the `seconds` that it has worked: its share of the time, its threads and the load may have been
/// others at first. `earlier`: seconds of work ago, the most first, with its percentage then.
fn seconds_to_go(percent: f64, seconds: f64, earlier: &[(f64, f64)]) -> f64 {
    // What is older is from before it began anew.
    let lately = (seconds / 2.0).clamp(MIN_LATELY_SECONDS, MAX_LATELY_SECONDS)..seconds;
    let tells = |&(ago, then): &(f64, f64)| lately.contains(&ago) && 0.0 < then && then < percent;
    let (ago, then) = earlier.iter().copied().rfind(tells).unwrap_or((seconds, 0.0));
    ago * (100.0 - percent) / (percent - then)
}

/// A job's phases in order, with their share of its time, in percent. `step`: one of them.
fn phases(job: &Job, step: &'static str) -> Vec<(&'static str, f64)> {
    if job.statement.import().is_some_and(ImportInto::resolves) {
        let building = BUILD_STEPS.into_iter().zip(SHARES.map(|share| share / 2.0));
        return RESOLVING_STEPS
            .into_iter()
            .zip(RESOLVING_SHARES)
            .chain(building)
            .collect();
    }
    if !BUILD_STEPS.contains(&step) {
        // It only looks at the rows there are.
        return vec![(step, 100.0)];
    }
    // Of an import only the rows that were there are reckoned with.
    let reckoned = job.estimated.filter(|_| !job.statement.imports());
    let shares = reckoned
        .into_iter()
        .flat_map(|cost| [cost.step_seconds, cost.supposed_seconds])
        .find(|steps| steps.iter().sum::<f64>() > 0.0)
        .unwrap_or(SHARES);
    let least = LEAST_SHARE * shares.iter().sum::<f64>();
    let shares = shares.map(|share| share.max(least));
    let all: f64 = shares.iter().sum();
    BUILD_STEPS
        .into_iter()
        .zip(shares.map(|share| 100.0 * share / all))
        .collect()
}

impl JobProgress {
    /// By the job's tasks, in their order. `None`: it has none. `earlier`: times, in milliseconds since 1970 and ascending, with its
    /// percentage then.
    pub(crate) fn of(
        job: &Job,
        tasks: &[TaskStatus],
        earlier: &[(u64, f64)],
        now: Timestamp,
    ) -> Option<JobProgress> {
        let (first, last) = tasks.first().zip(tasks.last())?;
        // Between two tasks it is at the end of the one before.
        let step = last.steps.get(last.task.step.unwrap_or(0))?;
        let done = match last.task.state {
            TaskState::Succeed => 1.0,
            _ => step.done / f64::from(step.subtasks.max(1)),
        };
        let phases = phases(job, step.name);
        let before = phases.iter().take_while(|(name, _)| *name != step.name);
        let share = phases.iter().find(|(name, _)| *name == step.name);
        let percent = before.map(|(_, share)| share).sum::<f64>() + share.map_or(0.0, |(_, of)| of * done);
        let (phase, percent) = match job.stage {
            Stage::RollingBack => ("rollback", 0.0),
            Stage::Barrier | Stage::Reconcile => ("reconcile", percent),
            Stage::Postponed | Stage::Publish | Stage::Dropping | Stage::Finish => ("publish", 100.0),
            _ => (step.name, percent.min(100.0)),
        };
        let steps = || tasks.iter().flat_map(|task| &task.steps);
        let mut sum = Progress::default();
        steps().for_each(|step| sum += step.progress);
        let reading = steps().filter(|step| matches!(step.name, "read-keys" | "read-index" | "validate"));
        let since = |ms: u64| job.pauses.worked_seconds(ms..now.millis());
        let is_at_work = job.state != JobState::Paused && job.stage != Stage::Postponed;
        let step_seconds = step
            .start_time_ms
            .map(since)
            .filter(|seconds| is_at_work && *seconds > 0.0);
        let seconds = since(first.task.create_time_ms);
        let before_now: Vec<(f64, f64)> = earlier.iter().map(|&(ms, then)| (since(ms), then)).collect();
        Some(JobProgress {
            phase,
            percent,
            rows: reading.map(|step| step.progress.rows).max().unwrap_or(0),
            rows_per_second: step_seconds.map_or(0.0, |seconds| step.progress.rows as f64 / seconds),
            rows_handled: sum.rows + sum.rows_written,
            bytes: sum.bytes + sum.bytes_written,
            object_requests: sum.object_requests,
            eta_seconds: (is_at_work && (1.0..100.0).contains(&percent))
                .then(|| seconds_to_go(percent, seconds, &before_now)),
            subtasks: steps().map(|step| step.subtasks).sum(),
            subtasks_done: steps().map(|step| step.succeeded).sum(),
        })
    }
}

#[cfg(test)]
#[test]
fn the_time_to_go_follows_the_speed_of_late() {
    assert_eq!(seconds_to_go(50.0, 100.0, &[]), 100.0);
    assert_eq!(
        seconds_to_go(50.0, 10.0, &[(6.0, 40.0)]),
        10.0,
        "too short a while"
    );
    let held_back_since = [(90.0, 20.0), (50.0, 40.0), (10.0, 48.0)];
    assert_eq!(seconds_to_go(50.0, 100.0, &held_back_since), 250.0);
    let standing_still = [(80.0, 30.0), (50.0, 50.0)];
    assert_eq!(seconds_to_go(50.0, 100.0, &standing_still), 200.0);
    let before_it_began_anew = [(120.0, 10.0)];
    assert_eq!(seconds_to_go(50.0, 100.0, &before_it_began_anew), 100.0);
    let of_hours = [(5000.0, 10.0), (600.0, 40.0), (300.0, 41.0)];
    assert_eq!(seconds_to_go(50.0, 10_000.0, &of_hours), 3000.0);
}
