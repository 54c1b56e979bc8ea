//! Implements the `validate` task, which has a single step with one subtask per range of the table's rows.

use std::sync::Arc;

use async_trait::async_trait;
use ilmenite_store::KvBatch;
use ilmenite_task::{Plan, PlanInput, Progress, SubtaskContext, Task, TaskError, TaskKind};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::RangeValidator;
use crate::backfill::meta::{BuildMeta, ReadMeta, cancelled, parse, store_error, value};
use crate::backfill::{Backfill, plan_read};

pub(crate) const VALIDATE_KIND: &str = "validate";

pub(crate) struct ValidateKind(pub Arc<Backfill>);

/// The output of a validate subtask: the number of rows that it scanned.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ValidateOutput {
    pub rows: u64,
}

#[async_trait]
impl TaskKind for ValidateKind {
    fn name(&self) -> &'static str {
        VALIDATE_KIND
    }

    fn steps(&self) -> &'static [&'static str] {
        &["validate"]
    }

    async fn gather(&self, task: &Task, _: usize) -> Result<Value, TaskError> {
        let meta: BuildMeta = parse(&task.meta)?;
        Ok(value(&self.0.read_facts(&meta).await?)?)
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        plan_read(input)
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let meta: BuildMeta = parse(&context.task.meta)?;
        let part: ReadMeta = parse(&context.subtask.meta)?;
        let meta = meta.of_range(&part.range);
        let (_, batch_rows) = self.0.settings(meta.job_id).await?;
        let options = ilmenite_table::scan_options(batch_rows);
        let scan = self.0.store().scan(part.range.clone(), meta.snapshot, options);
        let mut scan = scan.map_err(store_error)?;
        let mut look = RangeValidator::begin(&self.0, &context, &meta, part.range).await?;
        let mut progress = Progress::default();
        let mut batch = KvBatch::new();
        while scan.next_batch(&mut batch).await.map_err(store_error)? {
            if context.cancel.is_cancelled() {
                return Err(cancelled());
            }
            progress.bytes += batch.bytes() as u64;
            if let Some(look) = &mut look {
                look.at(&mut batch).await?;
            }
            progress.rows += batch.len() as u64;
            context.progress(progress);
        }
        if let Some(look) = look {
            look.finish().await?;
        }
        Ok(value(&ValidateOutput { rows: progress.rows })?)
    }

    /// Only drops the cached job settings, because this task writes no objects.
    async fn clean_up(&self, task: &Task) -> Result<(), TaskError> {
        let meta: BuildMeta = parse(&task.meta)?;
        self.0.forget_settings(meta.job_id);
        Ok(())
    }
}
