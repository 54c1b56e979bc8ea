//! Implements the `backfill` task: read-index → merge-sort → write&ingest.
//!
//! An import that resolves duplicate keys runs three additional steps first, which read, merge and split into
//! ranges in the same way; see `conflict_resolution`.

use std::sync::Arc;

use async_trait::async_trait;
use ilmenite_alter::DdlError;
use ilmenite_codec::index_prefix;
use ilmenite_store::{KeyRange, KvBatch, ScanOptions};
use ilmenite_table::SizedKeyRange;
use ilmenite_task::{Plan, PlanInput, SubtaskContext, Task, TaskError, TaskKind};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::meta::{
    BACKFILL_KIND, BuildMeta, COPIES, INGEST_STEP, MERGE_STEP, READ_STEP, RESOLVING_KIND, RESOLVING_STEPS,
    parse, sort_error, store_error, value,
};
use super::plan::{IngestFacts, ReadFacts, plan_build, plan_ingest, plan_merge};
use super::sizing::MIN_INGEST_BYTES;
use super::{Backfill, conflict_resolution, ingest, read};

pub(crate) struct BackfillKind {
    pub engine: Arc<Backfill>,
    pub resolves: bool,
}

const STEPS: [&str; 6] = {
    let [read, merge, collect] = RESOLVING_STEPS;
    [read, merge, collect, "read-index", "merge-sort", "write&ingest"]
};

#[async_trait]
impl TaskKind for BackfillKind {
    fn name(&self) -> &'static str {
        if self.resolves {
            RESOLVING_KIND
        } else {
            BACKFILL_KIND
        }
    }

    fn steps(&self) -> &'static [&'static str] {
        &STEPS[if self.resolves { 0 } else { RESOLVING_STEPS.len() }..]
    }

    async fn gather(&self, task: &Task, step: usize) -> Result<Value, TaskError> {
        let meta: BuildMeta = parse(&task.meta)?;
        if step == READ_STEP {
            return Ok(value(&self.engine.read_facts(&meta).await?)?);
        }
        let mut boundaries = Vec::new();
        if step == INGEST_STEP {
            // Region boundaries are collected only for indexes. The ingest of whole copied rows (`COPIES`)
            // does not need them, because it is split wherever the table or index prefix of the keys changes.
            for (partition, id) in meta.parts().into_iter().filter(|(_, id)| *id != COPIES) {
                let prefix = index_prefix(partition.unwrap_or(meta.table.id), id);
                let regions = self.engine.store().regions(&KeyRange::prefix(&prefix)).await;
                let regions = regions.map_err(store_error)?;
                let starts = regions.iter().skip(1).map(|r| &r.range.start);
                let sorted = starts
                    .filter(|key| key.starts_with(&prefix))
                    .map(|key| key.slice(prefix.len()..));
                boundaries.push((partition, id, sorted.collect()));
            }
        }
        Ok(value(&IngestFacts {
            boundaries,
            budget_bytes: self.engine.slot_budget_bytes(),
            range_bytes_min: MIN_INGEST_BYTES,
        })?)
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        let before = RESOLVING_STEPS.len();
        let Some(step) = input.step.checked_sub(before) else {
            return plan_step(input);
        };
        if step == READ_STEP {
            return conflict_resolution::plan_reading(input);
        }
        plan_step(&PlanInput {
            step,
            earlier: input.earlier.get(before..).unwrap_or_default(),
            facts: input.facts.clone(),
            ..*input
        })
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let meta: BuildMeta = parse(&context.task.meta)?;
        let (step, meta) = match context.subtask.step.checked_sub(meta.steps_before()) {
            Some(step) => (step, meta),
            None => (context.subtask.step, meta.of_conflicts()),
        };
        self.run_step(step, &context, &meta).await
    }

    async fn clean_up(&self, task: &Task) -> Result<(), TaskError> {
        let meta: BuildMeta = parse(&task.meta)?;
        self.engine.forget_settings(meta.job_id);
        let storage = self.engine.storage(&meta).await?;
        let prefix = self.engine.task_prefix(task.id);
        let deleted = storage
            .delete_prefix(&prefix, &CancellationToken::new())
            .await
            .map_err(sort_error)?;
        tracing::info!(
            task = task.id,
            objects = deleted,
            "deleted the task's temporary objects"
        );
        Ok(())
    }
}

impl BackfillKind {
    /// Runs one subtask. `step` is `READ_STEP`, `MERGE_STEP` or `INGEST_STEP`.
    pub(super) async fn run_step(
        &self,
        step: usize,
        context: &SubtaskContext,
        meta: &BuildMeta,
    ) -> Result<Value, TaskError> {
        match step {
            READ_STEP => read::run(&self.engine, context, meta).await,
            MERGE_STEP => ingest::run_merge(&self.engine, context, meta).await,
            INGEST_STEP if meta.finds_conflicts() => {
                conflict_resolution::collect(&self.engine, context, meta).await
            }
            INGEST_STEP => ingest::run(&self.engine, context, meta).await,
            step => Err(DdlError::bug(format!("the 'backfill' task has no step {step}")).into()),
        }
    }
}

fn plan_step(input: &PlanInput<'_>) -> Result<Plan, TaskError> {
    match input.step {
        READ_STEP => plan_build(input),
        MERGE_STEP => plan_merge(input),
        INGEST_STEP => plan_ingest(input),
        step => Err(DdlError::bug(format!("the 'backfill' task has no step {step}")).into()),
    }
}

impl Backfill {
    /// Returns, for each partition, the range from its first row key to just past its last row key at the
    /// snapshot, with the regions of that range. A read error fails the call and is never mistaken for an
    /// empty partition.
    pub(crate) async fn read_facts(&self, meta: &BuildMeta) -> Result<ReadFacts, TaskError> {
        let mut tables = Vec::new();
        let of_import = meta.import.as_ref().map(|import| import.found.with_rows.clone());
        for id in of_import.unwrap_or_else(|| meta.ids_read()) {
            let (start, end) = ilmenite_codec::key::record_range(id);
            let all = KeyRange::new(start, end);
            if let Some(range) = self.occupied_range(&all, meta.snapshot).await? {
                let regions = self.store().regions(&range).await.map_err(store_error)?;
                tables.push((range, regions.into_iter().map(SizedKeyRange::of).collect()));
            }
        }
        Ok(ReadFacts { tables })
    }

    /// Returns the smallest subrange of `all` that contains every key visible at `ts`, or `None` if there are
    /// no keys.
    pub(crate) async fn occupied_range(
        &self,
        all: &KeyRange,
        ts: ilmenite_store::Timestamp,
    ) -> Result<Option<KeyRange>, TaskError> {
        let mut ends = Vec::new();
        for reverse in [false, true] {
            let options = ScanOptions {
                reverse,
                key_only: true,
                limit: 1,
                ..Default::default()
            };
            let mut scan = self.store().scan(all.clone(), ts, options).map_err(store_error)?;
            let mut batch = KvBatch::new();
            if scan.next_batch(&mut batch).await.map_err(store_error)? && !batch.is_empty() {
                ends.push(batch.key(0).to_vec());
            }
        }
        match &ends[..] {
            [] => Ok(None),
            [first, last] => Ok(Some(KeyRange::new(first.clone(), ilmenite_sort::after_key(last)))),
            _ => Err(
                DdlError::bug("forward and reverse scans disagree on whether a key range is empty").into(),
            ),
        }
    }
}
