//! Implements the `validate` task, which has a single step whose subtasks scan ranges of the table's rows.

use std::sync::Arc;

use ilmenite_boxed_async::boxed_async;
use ilmenite_store::{KvBatch, ScanOptions};
use ilmenite_task::{
    Cleanup, GatherInput, Plan, PlanInput, Progress, SubtaskContext, Task, TaskError, TaskKind,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::RangeValidator;
use crate::Backfill;
use crate::checkpoint::{Checkpoints, ScanPosition, restore};
use crate::meta::{BuildMeta, ReadMeta, cancelled, parse, store_error, to_value};
use crate::plan::PlanPage;
use crate::scan_plan::plan_read;

pub const VALIDATE_KIND: &str = "validate";

pub struct ValidateKind(pub Arc<Backfill>);

/// The output of a validate subtask: the number of rows that it scanned.
#[derive(Debug, Serialize, Deserialize)]
pub struct ValidateOutput {
    pub rows: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct ValidateCheckpoint {
    position: ScanPosition,
    progress: Progress,
}

#[boxed_async]
impl TaskKind for ValidateKind {
    fn name(&self) -> &'static str {
        VALIDATE_KIND
    }

    fn steps(&self) -> &'static [&'static str] {
        &["validate"]
    }

    /// Every attempt ingests the same rewritten rows at the same timestamp.
    fn may_overlap(&self, _: &Task, _: usize) -> bool {
        true
    }

    async fn gather(&self, input: &GatherInput<'_>) -> Result<Value, TaskError> {
        let meta = input.task.meta.parsed::<BuildMeta>()?;
        Ok(to_value(&plan_read(self.0.store(), input, &meta).await?)?)
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        PlanPage::unpack(input)
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let meta = context.task.meta.parsed::<BuildMeta>()?;
        let ranges = parse::<ReadMeta>(&context.subtask.meta)?.ranges();
        let (_, batch_rows) = self.0.settings(meta.job_id).await?;
        let options = ScanOptions {
            is_last_pass: true,
            ..ilmenite_table::scan_options(batch_rows)
        };
        let mut validator = RangeValidator::new(&self.0, &context, &meta)?;
        let mut state: ValidateCheckpoint = restore(&context)?;
        let (mut checkpoints, mut batch) = (Checkpoints::new(&self.0, &context), KvBatch::new());
        while let Some(range) = state.position.remaining_range(&ranges) {
            let scan = self.0.store().scan(range.clone(), meta.snapshot, options);
            let mut scan = scan.map_err(store_error)?;
            if let Some(validator) = &mut validator {
                validator.begin_range(range).await?;
            }
            let mut is_due = false;
            while !is_due {
                if !scan.next_batch(&mut batch).await.map_err(store_error)? {
                    state.position.end_range();
                    break;
                }
                if context.cancel.is_cancelled() {
                    return Err(cancelled());
                }
                state.progress.bytes += batch.bytes() as u64;
                if let Some(validator) = &mut validator {
                    validator.validate_batch(&mut batch).await?;
                }
                state.position.advance_past(&batch);
                state.progress.rows += batch.len() as u64;
                context.progress(state.progress);
                is_due = checkpoints.is_due();
            }
            if let Some(validator) = &mut validator {
                validator.finish_range().await?;
            }
            if is_due {
                checkpoints.record(&state).await?;
            }
        }
        context.progress(state.progress);
        let rows = state.progress.rows;
        Ok(to_value(&ValidateOutput { rows })?)
    }

    /// Only drops the cached job settings, because this task writes no objects.
    async fn clean_up(&self, task: &Task) -> Result<Cleanup, TaskError> {
        self.0.forget_settings(task.meta.parsed::<BuildMeta>()?.job_id);
        Ok(Cleanup::Done)
    }
}
