//! Implements the `backfill` task: read-index → merge-sort → write&ingest.
//!
//! An import that resolves duplicate keys runs three additional steps first, which read, merge and split into
//! ranges in the same way; see `conflict_resolution`.

use std::sync::Arc;

use ilmenite_boxed_async::boxed_async;
use ilmenite_task::{Cleanup, GatherInput, Plan, PlanInput, SubtaskContext, Task, TaskError, TaskKind};
use serde_json::Value;

use crate::meta::{
    BACKFILL_KIND, BuildMeta, MERGE_STEP, READ_STEP, RESOLVING_KIND, RESOLVING_STEPS, SORT_STEPS, to_value,
};
use crate::plan::PlanPage;
use crate::scan_plan::plan_read;
use crate::sort_plan::plan_sort;
use crate::{Backfill, conflict_resolution, ingest, merge, read};

pub struct BackfillKind {
    pub engine: Arc<Backfill>,
    pub resolves_duplicates: bool,
}

const STEPS: [&str; 6] = {
    let [read, merge, collect] = RESOLVING_STEPS;
    [read, merge, collect, "read-index", "merge-sort", "write&ingest"]
};

#[boxed_async]
impl TaskKind for BackfillKind {
    fn name(&self) -> &'static str {
        if self.resolves_duplicates {
            RESOLVING_KIND
        } else {
            BACKFILL_KIND
        }
    }

    fn steps(&self) -> &'static [&'static str] {
        &STEPS[if self.resolves_duplicates {
            0
        } else {
            RESOLVING_STEPS.len()
        }..]
    }

    /// Every attempt writes its objects under its own prefix, and ingests the same entries at the same
    /// timestamp. The exception is an import that ingests rows as it reads them, because two attempts may
    /// give them different row ids.
    fn may_overlap(&self, task: &Task, step: usize) -> bool {
        let ingests_as_read = |meta: &BuildMeta| {
            meta.import
                .as_ref()
                .is_some_and(|import| import.state.may_skip_sort)
        };
        step % SORT_STEPS != READ_STEP
            || task
                .meta
                .parsed::<BuildMeta>()
                .is_ok_and(|meta| !ingests_as_read(&meta))
    }

    async fn gather(&self, input: &GatherInput<'_>) -> Result<Value, TaskError> {
        let meta = meta_for_step(input.task, input.step)?;
        self.engine.load_models(&meta).await?;
        let page = match input.step {
            READ_STEP => plan_read(self.engine.store(), input, &meta).await?,
            step if step % SORT_STEPS == READ_STEP => conflict_resolution::plan_reading(input).await?,
            _ => plan_sort(&self.engine, input, &meta).await?,
        };
        Ok(to_value(&page)?)
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        PlanPage::unpack(input)
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let (engine, meta) = (&self.engine, meta_for_step(&context.task, context.subtask.step)?);
        engine.load_models(&meta).await?;
        match context.subtask.step % SORT_STEPS {
            READ_STEP => read::run(engine, &context, &meta).await,
            MERGE_STEP => merge::run(engine, &context, &meta).await,
            _ if meta.finds_conflicts() => conflict_resolution::collect(engine, &context, &meta).await,
            _ => ingest::run(engine, &context, &meta).await,
        }
    }

    fn has_periodic_cleanup(&self) -> bool {
        true
    }

    async fn clean_up(&self, task: &Task) -> Result<Cleanup, TaskError> {
        let meta = task.meta.parsed::<BuildMeta>()?;
        self.engine.forget_settings(meta.job_id);
        let storage = self.engine.storage(&meta).await?;
        let subtasks = (0..STEPS.len()).map(|step| task.planned(step)).sum();
        let (objects, cleanup) = self
            .engine
            .delete_some_objects(&storage, task.id, subtasks)
            .await?;
        tracing::info!(task = task.id, objects, "deleted the task's temporary objects");
        Ok(cleanup)
    }
}

/// Returns the description of the build as it applies to one step of its task.
fn meta_for_step(task: &Task, step: usize) -> Result<Arc<BuildMeta>, TaskError> {
    let meta = task.meta.parsed::<BuildMeta>()?;
    Ok(match step < meta.steps_before_read() {
        true => Arc::new(meta.for_conflict_search()),
        false => meta,
    })
}
