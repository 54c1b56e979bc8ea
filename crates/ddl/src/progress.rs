//! How far a build is: a function of its rows in the store, so that every node says the same, and none goes back.
//!
//! Each step has the share of the percentage that it had of the estimate, whatever is changed later. The time to go is the work that
//! the estimate has left, at the speed of late and under the limit as it is now.

use ilmenite_store::Timestamp;
use ilmenite_task::{Progress, StepProgress, TaskState, TaskStatus};

use crate::backfill::meta::{INGEST_STEP, MERGE_STEP, READ_STEP, RESOLVING_STEPS};
use crate::backfill::shuffle::LOST_STEPS;
use crate::import::ImportInto;
use crate::job::{BUILD_STEPS, BuildCost, Job, JobState, Stage};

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
/// But after a change of what it is allowed, a short one tells more than all before.
const MIN_CHANGED_SECONDS: f64 = 2.0;

/// By this share the time that a limit takes may be misjudged: as much of other work is taken to have gone as planned.
const LIMIT_DOUBT: f64 = 0.1;

const READING: &str = BUILD_STEPS[READ_STEP];
const WRITING: &str = BUILD_STEPS[INGEST_STEP];

/// Seconds of work ago, and the percentage then.
type Earlier = (f64, f64);

/// A part of a job's work.
struct Phase {
    name: &'static str,
    /// Of the whole, in percent.
    share: f64,
    /// What it was to take without a limit; in any unit, where nothing was reckoned.
    seconds: f64,
}

/// From where on the speed is taken: the latter half of the time since it `began`, or since what it is allowed `changed`. The load
/// and its share of the time may have been others at first. `earlier`: the oldest first.
fn lately(percent: f64, began: f64, changed: Option<Earlier>, earlier: &[Earlier]) -> Earlier {
    // What is older is from before it began anew.
    let is_within = |&(ago, then): &Earlier, least: f64, most: f64| {
        (least..most).contains(&ago) && 0.0 < then && then < percent
    };
    let changed = changed.filter(|at| is_within(at, MIN_CHANGED_SECONDS, began));
    let first = changed.unwrap_or((began, 0.0));
    let least = (first.0 / 2.0).clamp(MIN_LATELY_SECONDS, MAX_LATELY_SECONDS);
    let mut earlier = earlier.iter().copied();
    earlier.rfind(|at| is_within(at, least, first.0)).unwrap_or(first)
}

/// What lies between two percentages.
#[derive(Default)]
struct Work {
    writing_seconds: f64,
    other_seconds: f64,
    /// Of all that is to be written, from 0 to 1.
    written: f64,
}

impl Work {
    fn between(phases: &[Phase], from: f64, to: f64) -> Work {
        let (mut work, mut before) = (Work::default(), 0.0_f64);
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

/// `limit_seconds`: what all writing takes at least. That holds nothing else, and time that went by for it tells of nothing else.
fn seconds_to_go(phases: &[Phase], percent: f64, (ago, then): Earlier, limit_seconds: f64) -> f64 {
    let done = Work::between(phases, then, percent);
    let mut slowness = ago / (done.writing_seconds + done.other_seconds);
    let held = done.written * limit_seconds;
    if held > 0.0 {
        let doubt = LIMIT_DOUBT * held;
        slowness = slowness.min(((ago - held).max(0.0) + doubt) / (done.other_seconds + doubt));
    }
    let left = Work::between(phases, percent, 100.0);
    slowness * left.other_seconds + (slowness * left.writing_seconds).max(left.written * limit_seconds)
}

/// Of an import only the rows that were there are reckoned with.
fn reckoned(job: &Job) -> Option<BuildCost> {
    let tells = |cost: &BuildCost| cost.free_seconds.iter().sum::<f64>() > 0.0;
    job.estimated.filter(tells).filter(|_| !job.statement.imports())
}

/// A job's phases in order. `step`: one of them.
fn phases(job: &Job, step: &'static str) -> Vec<Phase> {
    let by_share = |(name, share): (&'static str, f64)| Phase {
        name,
        share,
        seconds: share,
    };
    if job.statement.import().is_some_and(ImportInto::resolves) {
        let building = BUILD_STEPS.into_iter().zip(SHARES.map(|share| share / 2.0));
        let resolving = RESOLVING_STEPS.into_iter().zip(RESOLVING_SHARES);
        return resolving.chain(building).map(by_share).collect();
    }
    if !BUILD_STEPS.contains(&step) && !LOST_STEPS.contains(&step) {
        // It only looks at the rows there are.
        return vec![by_share((step, 100.0))];
    }
    match reckoned(job) {
        Some(cost) => planned_phases(&cost),
        None => BUILD_STEPS.into_iter().zip(SHARES).map(by_share).collect(),
    }
}

fn planned_phases(cost: &BuildCost) -> Vec<Phase> {
    let [planned, free] = [cost.planned_seconds(), cost.free_seconds].map(|steps| {
        let least = LEAST_SHARE * steps.iter().sum::<f64>();
        steps.map(|seconds| seconds.max(least))
    });
    let all: f64 = planned.iter().sum();
    let phase = |at: usize| Phase {
        name: BUILD_STEPS[at],
        share: 100.0 * planned[at] / all,
        seconds: free[at],
    };
    let mut phases: Vec<Phase> = (0..BUILD_STEPS.len()).map(phase).collect();
    if cost.is_shuffled {
        // It has no runs to merge. The steps for what is lost have that share, and as much again.
        let merging = phases.remove(MERGE_STEP);
        phases
            .iter_mut()
            .for_each(|phase| phase.share *= 1.0 - merging.share / (100.0 - merging.share));
        let lost = LOST_STEPS.map(|name| Phase {
            name,
            share: 2.0 * merging.share / LOST_STEPS.len() as f64,
            ..merging
        });
        phases.splice(INGEST_STEP..INGEST_STEP, lost);
    }
    phases
}

/// When so much of `step` is `done`, and read-index has `written` so much by itself; both from 0 to 1.
fn percent(phases: &[Phase], step: &str, done: f64, written: f64) -> f64 {
    let now = phases.iter().take_while(|phase| phase.name != step).count();
    let shares = phases.iter().enumerate().map(|(at, phase)| {
        let by_its_step = if at == now { done } else { f64::from(at < now) };
        let ahead = if phase.name == WRITING { written } else { 0.0 };
        phase.share * (ahead + (1.0 - ahead) * by_its_step).max(by_its_step)
    });
    shares.sum()
}

/// What all writing takes at least under the job's limit as it is now, for the rows that there turn out to be.
fn limit_seconds(job: &Job, reading: Option<&StepProgress>) -> f64 {
    let Some(cost) = reckoned(job) else {
        return 0.0;
    };
    let grown = reading.filter(|step| step.done > 0.0).map_or(1.0, |step| {
        step.progress.rows as f64 * f64::from(step.subtasks) / step.done / cost.rows.max(1) as f64
    });
    grown * cost.least_writing_seconds(job.reorg.max_write_speed)
}

impl JobProgress {
    /// By the job's tasks, in their order. `None`: it has none. `earlier`: times, in milliseconds since 1970 and ascending, with its
    /// percentage then. `changed`: the same of the last change of what it is allowed.
    pub(crate) fn of(
        job: &Job,
        tasks: &[TaskStatus],
        earlier: &[(u64, f64)],
        changed: Option<(u64, f64)>,
        now: Timestamp,
    ) -> Option<JobProgress> {
        let (first, last) = tasks.first().zip(tasks.last())?;
        // Between two tasks it is at the end of the one before.
        let step = last.steps.get(last.task.step.unwrap_or(0))?;
        let done = match last.task.state {
            TaskState::Succeed => 1.0,
            _ => step.done / f64::from(step.subtasks.max(1)),
        };
        let steps = || tasks.iter().flat_map(|task| &task.steps);
        let read_index = steps().find(|step| step.name == READING);
        let written = read_index.map_or(0.0, |step| step.written / f64::from(step.subtasks.max(1)));
        let phases = phases(job, step.name);
        let percent = percent(&phases, step.name, done, written);
        let (phase, percent) = match job.stage {
            Stage::RollingBack => ("rollback", 0.0),
            Stage::Barrier | Stage::Reconcile => ("reconcile", percent),
            Stage::Postponed | Stage::Publish | Stage::Dropping | Stage::Finish => ("publish", 100.0),
            _ => (step.name, percent.min(100.0)),
        };
        let mut sum = Progress::default();
        steps().for_each(|step| sum += step.progress);
        let reading = steps().filter(|step| matches!(step.name, "read-keys" | "read-index" | "validate"));
        let since = |ms: u64| job.pauses.worked_seconds(ms..now.millis());
        let is_at_work = job.state != JobState::Paused && job.stage != Stage::Postponed;
        let step_seconds = step
            .start_time_ms
            .map(since)
            .filter(|seconds| is_at_work && *seconds > 0.0);
        let before_now = |(ms, then): (u64, f64)| (since(ms), then);
        let earlier: Vec<Earlier> = earlier.iter().copied().map(before_now).collect();
        let began = since(first.task.create_time_ms);
        let from = lately(percent, began, changed.map(before_now), &earlier);
        Some(JobProgress {
            phase,
            percent,
            rows: reading.map(|step| step.progress.rows).max().unwrap_or(0),
            rows_per_second: step_seconds.map_or(0.0, |seconds| step.progress.rows as f64 / seconds),
            rows_handled: sum.rows + sum.rows_written,
            bytes: sum.bytes + sum.bytes_written,
            object_requests: sum.object_requests,
            eta_seconds: (is_at_work && (1.0..100.0).contains(&percent))
                .then(|| seconds_to_go(&phases, percent, from, limit_seconds(job, read_index))),
            subtasks: steps().map(|step| step.subtasks).sum(),
            subtasks_done: steps().map(|step| step.succeeded).sum(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of 1000 bytes, with 10 seconds of work.
    fn planned(write_speed: u64) -> Vec<Phase> {
        planned_phases(&BuildCost {
            bytes: 1000,
            free_seconds: [4.0, 0.0, 4.0, 0.0, 2.0],
            write_speed,
            ..BuildCost::default()
        })
    }

    #[test]
    fn the_time_to_go_follows_the_speed_of_late() {
        let at_half = |began: f64, changed: Option<Earlier>, earlier: &[Earlier]| {
            seconds_to_go(&planned(0), 50.0, lately(50.0, began, changed, earlier), 0.0).round()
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
    fn a_limit_is_foreseen_and_holds_only_writing() {
        let near = |told: f64, truth: f64| assert!((told / truth - 1.0).abs() < 0.05, "{told} for {truth}");
        // Writing takes 100 seconds, and is done by read-index.
        let limited = planned(10);
        let (read, half) = (
            percent(&limited, READING, 1.0, 0.0),
            percent(&limited, READING, 1.0, 0.5),
        );
        assert_eq!((read.round(), half.round()), (4.0, 50.0));
        near(seconds_to_go(&limited, read, (4.0, 0.0), 100.0), 102.0);
        near(seconds_to_go(&limited, half, (54.0, 0.0), 100.0), 52.0);
        let verifying = percent(&limited, "verify", 0.0, 1.0);
        near(seconds_to_go(&limited, verifying, (104.0, 0.0), 100.0), 2.0);
        // It is lifted, or comes only later; and the machine is half as fast as was thought.
        near(seconds_to_go(&limited, read, (8.0, 0.0), 0.0), 12.0);
        let free = planned(0);
        let read = percent(&free, READING, 1.0, 0.0);
        near(seconds_to_go(&free, read, (8.0, 0.0), 100.0), 104.0);
    }

    #[test]
    fn the_percentage_goes_on_while_lost_ranges_are_built() {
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
    fn what_read_index_has_written_stays_done() {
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
