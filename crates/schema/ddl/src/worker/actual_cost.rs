//! Measures the actual cost of a build, which the job stores next to its estimate.

use ilmenite_alter::DdlError;
use ilmenite_codec::key::INDEX_PREFIX_LEN;
use ilmenite_task::{Subtask, Task};

use super::Worker;
use super::outcome::StepResult;
use crate::backfill::meta::{
    BuildMeta, COPIES, FINISH_KIND, IngestOutput, MERGE_STEP, MergeOutput, READ_STEP, ReadOutput,
};
use crate::backfill::shuffle::READ_LOST_STEP;
use crate::estimate::build_history::BuildHistory;
use crate::job::{BuildCost, Job};

/// The number of build steps that belong to the `backfill` task. The remaining steps belong to the `finish`
/// task.
const BACKFILL_STEPS: usize = 3;

impl Worker {
    /// Computes the actual cost of a completed `backfill` task.
    pub(super) async fn taken_by_backfill(
        &self,
        meta: &BuildMeta,
        task: &Task,
        reads: &[ReadOutput],
        ingests: &[IngestOutput],
    ) -> StepResult<BuildCost> {
        let subtasks = self.tasks.subtasks(task.id).await.map_err(DdlError::from)?;
        // A build that sorts in the nodes' memory writes sorted runs only for key ranges that were lost from
        // memory and rebuilt by a second scan.
        let (runs_from, again) = match meta.layout {
            Some(_) => (READ_LOST_STEP, self.outputs(task, READ_LOST_STEP).await?),
            None => (READ_STEP, Vec::new()),
        };
        let merges: Vec<MergeOutput> = self.outputs(task, runs_from + MERGE_STEP).await?;
        let mut cost = BuildCost {
            rows: reads.iter().map(|read| read.rows).sum(),
            is_shuffled: meta.layout.is_some(),
            ..BuildCost::default()
        };
        let at_once = reads.iter().flat_map(|read| &read.indexes);
        let at_once = at_once.map(|index| (index.index_id, index.ingested));
        for (index, ingested) in at_once.chain(ingests.iter().map(|i| (i.index_id, i.ingested))) {
            cost.entries += ingested.entries;
            cost.bytes += ingested.bytes;
            if index != COPIES {
                cost.bytes += ingested.entries * INDEX_PREFIX_LEN as u64;
            }
        }
        let runs = reads
            .iter()
            .chain(&again)
            .flat_map(|read| &read.indexes)
            .flat_map(|index| &index.runs);
        cost.runs = runs.clone().count() as u64;
        if meta.use_cloud_storage {
            let runs = runs.chain(merges.iter().flat_map(|merge| &merge.runs));
            cost.objects = runs.map(|run| u64::from(run.parts) + 1).sum();
        }
        for subtask in &subtasks {
            if subtask.step == READ_STEP {
                cost.row_bytes += subtask.progress.bytes;
            }
            if meta.use_cloud_storage {
                cost.requests += subtask.progress.object_requests;
                cost.object_bytes += subtask.progress.object_bytes;
            }
        }
        add_steps(&mut cost, task, &subtasks);
        Ok(cost)
    }

    /// Adds the step durations of a completed `finish` task to the job's actual cost.
    pub(super) async fn add_taken_by_finish(&self, job: &mut Job, task: &Task) -> StepResult<()> {
        if let Some(cost) = &mut job.taken {
            let subtasks = self.tasks.subtasks(task.id).await.map_err(DdlError::from)?;
            add_steps(cost, task, &subtasks);
        }
        Ok(())
    }

    /// Records a finished job's timings for the estimates of later builds. Errors are only logged and do not
    /// fail the job.
    pub(super) async fn learn(&self, job: &Job) {
        let learned = async { BuildHistory::learn(&self.store, self.catalog.commit_options()?, job).await };
        if let Err(error) = learned.await {
            tracing::info!(job = job.id, %error, "failed to record the build's timings; estimates of later builds will not use them");
        }
    }
}

/// Adds each step's duration, from the start of its first subtask to the end of its last. All durations are
/// discarded if any work was repeated, because they would not be representative.
fn add_steps(cost: &mut BuildCost, task: &Task, subtasks: &[Subtask]) {
    let is_first = task.kind != FINISH_KIND;
    let is_known = is_first || cost.step_seconds.iter().any(|seconds| *seconds > 0.0);
    let is_repeated = |subtask: &Subtask| subtask.attempt > 1 || subtask.step >= READ_LOST_STEP;
    if !is_known || subtasks.iter().any(is_repeated) {
        cost.step_seconds = Default::default();
        return;
    }
    let before = if is_first { 0 } else { BACKFILL_STEPS };
    for (at, seconds) in cost.step_seconds[before..].iter_mut().enumerate() {
        let of_step = || subtasks.iter().filter(|subtask| subtask.step == at);
        let began = of_step().filter_map(|subtask| subtask.start_time_ms).min();
        let ended = of_step().filter_map(|subtask| subtask.end_time_ms).max();
        if let Some((began, ended)) = began.zip(ended) {
            // Timings have millisecond resolution, and a step that ran must not be recorded as taking no
            // time.
            *seconds += ended.saturating_sub(began).max(1) as f64 / 1000.0;
        }
    }
}
