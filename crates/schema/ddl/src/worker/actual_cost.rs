//! Measures the actual cost of a build, which the job stores next to its estimate.

use ilmenite_backfill::BackfillTotals;
use ilmenite_backfill::meta::{BuildMeta, FINISH_KIND, READ_STEP};
use ilmenite_backfill::shuffle::READ_LOST_STEP;
use ilmenite_job::StepResult;
use ilmenite_task::{StepProgress, Task};

use super::Worker;
use crate::estimate::build_history::BuildHistory;
use crate::job::{BuildCost, Job};

/// The number of build steps that belong to the `backfill` task. The remaining steps belong to the `finish`
/// task.
const BACKFILL_STEPS: usize = 3;

impl Worker {
    /// Computes the actual cost of a completed `backfill` task.
    pub(super) async fn backfill_cost(
        &self,
        meta: &BuildMeta,
        task: &Task,
        totals: &BackfillTotals,
    ) -> StepResult<BuildCost> {
        let steps = self.steps_of(task).await?;
        let mut cost = BuildCost {
            rows: totals.rows,
            row_bytes: steps.get(READ_STEP).map_or(0, |step| step.progress.bytes),
            entries: totals.indexes.iter().map(|index| index.ingested.entries).sum(),
            bytes: totals.indexes.iter().map(|index| index.ingested_bytes).sum(),
            runs: totals.runs,
            is_shuffled: meta.layout.is_some(),
            ..BuildCost::default()
        };
        if meta.use_cloud_storage {
            cost.objects = totals.objects;
            cost.requests = steps.iter().map(|step| step.progress.object_requests).sum();
            cost.object_bytes = steps.iter().map(|step| step.progress.object_bytes).sum();
        }
        add_steps(&mut cost, task, &steps);
        Ok(cost)
    }

    async fn steps_of(&self, task: &Task) -> StepResult<Vec<StepProgress>> {
        let status = self.tasks.get(task.id).await?;
        Ok(status.map(|status| status.steps).unwrap_or_default())
    }

    /// Adds the step durations of a completed `finish` task to the job's actual cost.
    pub(super) async fn add_finish_cost(&self, job: &mut Job, task: &Task) -> StepResult<()> {
        if let Some(cost) = &mut job.actual_cost {
            add_steps(cost, task, &self.steps_of(task).await?);
        }
        Ok(())
    }

    /// Records a finished job's timings for the estimates of later builds. Errors are only logged and do not
    /// fail the job.
    pub(super) async fn record_build_history(&self, job: &Job) {
        let learned = async { BuildHistory::record(&self.store, self.catalog.commit_options()?, job).await };
        if let Err(error) = learned.await {
            tracing::info!(job = job.id, %error, "failed to record the build's timings; estimates of later builds will not use them");
        }
    }
}

/// Adds each step's duration, from the start of its first subtask to the end of its last. All durations are
/// discarded if any work was repeated, because they would not be representative.
fn add_steps(cost: &mut BuildCost, task: &Task, steps: &[StepProgress]) {
    let is_first = task.kind != FINISH_KIND;
    let is_known = is_first || cost.step_seconds.iter().any(|seconds| *seconds > 0.0);
    let has_lost_ranges = steps.iter().skip(READ_LOST_STEP).any(|step| step.subtasks > 0);
    if !is_known || has_lost_ranges || steps.iter().any(|step| step.repeated > 0) {
        cost.step_seconds = Default::default();
        return;
    }
    let before = if is_first { 0 } else { BACKFILL_STEPS };
    for (step, seconds) in steps.iter().zip(&mut cost.step_seconds[before..]) {
        if let Some((began, ended)) = step.start_time_ms.zip(step.end_time_ms) {
            // Timings have millisecond resolution, and a step that ran must not be recorded as taking no
            // time.
            *seconds += ended.saturating_sub(began).max(1) as f64 / 1000.0;
        }
    }
}
