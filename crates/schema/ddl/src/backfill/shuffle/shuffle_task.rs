//! Implements the `shuffle-and-backfill` task, which sorts index entries in the nodes' memory. It has the
//! steps read-index, merge-sort (always empty) and write&ingest. The same three steps then run again to
//! rebuild, through sorted runs, any key ranges whose entries were lost from memory.

use async_trait::async_trait;
use ilmenite_alter::DdlError;
use ilmenite_codec::key::INDEX_PREFIX_LEN;
use ilmenite_sort::sort_parcels;
use ilmenite_task::{Plan, PlanInput, Progress, SubtaskContext, Task, TaskError, TaskKind};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::inbox::{InboxContents, SortedShuffleRange};
use crate::backfill::ingest::{self, fail_on_duplicates};
use crate::backfill::meta::{
    BuildMeta, INGEST_STEP, IngestOutput, MERGE_STEP, READ_STEP, ReadMeta, ReadOutput, SHUFFLING_KIND, parse,
    value,
};
use crate::backfill::plan::outputs;
use crate::backfill::{Backfill, BackfillKind};

pub(crate) const LOST_STEPS: [&str; 3] = ["read-lost", "merge-lost", "ingest-lost"];
const STEPS: [&str; 6] = {
    let [read, merge, ingest] = LOST_STEPS;
    ["read-index", "merge-sort", "write&ingest", read, merge, ingest]
};
pub(crate) const READ_LOST_STEP: usize = INGEST_STEP + 1;

/// The task kind that sorts index entries in the nodes' memory. It wraps the task kind that uses sorted runs,
/// and delegates to it the steps that both have in common.
pub(crate) struct ShuffleKind(pub BackfillKind);

/// The input of a write&ingest subtask of a shuffle.
#[derive(Serialize, Deserialize)]
struct RangeMeta {
    range: usize,
    node_id: String,
    /// The number of entries that were pushed to the range.
    entries: u64,
}

#[async_trait]
impl TaskKind for ShuffleKind {
    fn name(&self) -> &'static str {
        SHUFFLING_KIND
    }

    fn steps(&self) -> &'static [&'static str] {
        &STEPS
    }

    fn best_node<'m>(&self, meta: &'m Value) -> Option<&'m str> {
        meta.get("node_id")?.as_str()
    }

    async fn gather(&self, task: &Task, step: usize) -> Result<Value, TaskError> {
        match step {
            MERGE_STEP | INGEST_STEP | READ_LOST_STEP => Ok(Value::Null),
            _ => self.0.gather(task, step % READ_LOST_STEP).await,
        }
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        match input.step {
            READ_STEP => self.0.plan(input),
            MERGE_STEP => Ok(Plan {
                subtasks: Vec::new(),
                reason: "entries were shuffled in memory, so there are no sorted runs to merge".into(),
            }),
            INGEST_STEP => plan_ranges(input),
            READ_LOST_STEP => plan_lost(input),
            step => self.0.plan(&PlanInput {
                step: step - READ_LOST_STEP,
                earlier: &input.earlier[READ_LOST_STEP..],
                facts: input.facts.clone(),
                ..*input
            }),
        }
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let meta: BuildMeta = parse(&context.task.meta)?;
        match context.subtask.step {
            INGEST_STEP => Ok(value(&ingest_range(&self.0.engine, &context, &meta).await?)?),
            step => self.0.run_step(step % READ_LOST_STEP, &context, &meta).await,
        }
    }

    async fn clean_up(&self, task: &Task) -> Result<(), TaskError> {
        if ShuffleKind::has_runs(task) {
            return self.0.clean_up(task).await;
        }
        self.0
            .engine
            .forget_settings(parse::<BuildMeta>(&task.meta)?.job_id);
        Ok(())
    }
}

impl ShuffleKind {
    /// Returns whether a shuffle task has reached the steps that may write sorted runs to object storage.
    pub(crate) fn has_runs(task: &Task) -> bool {
        task.step >= Some(READ_LOST_STEP)
    }
}

fn plan_ranges(input: &PlanInput<'_>) -> Result<Plan, TaskError> {
    let meta: BuildMeta = parse(&input.task.meta)?;
    let reads: Vec<ReadOutput> = outputs(input.earlier.get(READ_STEP))?;
    let (layout, mut subtasks) = (meta.layout()?, Vec::new());
    for range in 0..layout.ranges.len() {
        let entries = reads.iter().filter_map(|read| read.pushed.get(range)).sum();
        if entries > 0 {
            let node_id = layout.owner_of(range).node_id.clone();
            subtasks.push(value(&RangeMeta {
                range,
                node_id,
                entries,
            })?);
        }
    }
    let reason = layout.describe();
    Ok(Plan { subtasks, reason })
}

/// Plans a second table scan to rebuild the shuffle ranges whose entries were lost from memory. The scan
/// splits the table in the same way as the first. Plans no subtasks if nothing was lost.
fn plan_lost(input: &PlanInput<'_>) -> Result<Plan, TaskError> {
    let ingests: Vec<IngestOutput> = outputs(input.earlier.get(INGEST_STEP))?;
    let lost: Vec<usize> = ingests.iter().filter_map(|ingest| ingest.lost).collect();
    let mut subtasks = Vec::new();
    for read in input.earlier[READ_STEP].iter().filter(|_| !lost.is_empty()) {
        subtasks.push(value(&ReadMeta {
            lost: lost.clone(),
            ..parse(&read.meta)?
        })?);
    }
    let reason = format!(
        "{} of {} shuffle ranges were lost and must be rebuilt",
        lost.len(),
        ingests.len()
    );
    Ok(Plan { subtasks, reason })
}

/// Sorts and ingests the entries that this node has buffered for one shuffle range. It needs only a few
/// batches beyond those entries and reserves no further memory. Waiting for memory here could deadlock,
/// because this step is the one that releases the buffered entries.
async fn ingest_range(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
) -> Result<IngestOutput, TaskError> {
    let part: RangeMeta = parse(&context.subtask.meta)?;
    let ranges = &meta.layout()?.ranges;
    let range = ranges
        .get(part.range)
        .ok_or_else(|| DdlError::bug("the subtask refers to a range that is not in the shuffle layout"))?;
    let mut output = IngestOutput {
        index_id: range.index_id,
        ..IngestOutput::default()
    };
    let prefix = meta.key_prefix(range.index_id);
    let mut sorted = match engine.inboxes.take(context.task.id, part.range, part.entries) {
        Some(InboxContents::Sorted(sorted)) => sorted,
        Some(InboxContents::Parcels(parcels)) => {
            let (parcels, memory) = parcels.into_iter().unzip();
            let (entries, duplicates) = sort_parcels(parcels, meta.duplicates(range.index_id));
            Box::new(SortedShuffleRange {
                entries: entries.with_key_prefix(&prefix),
                duplicates,
                memory,
            })
        }
        None => {
            output.lost = Some(part.range);
            return Ok(output);
        }
    };
    fail_on_duplicates(meta, range.index_id, &sorted.duplicates)?;
    let report = |rows: u64, bytes: u64| {
        context.progress(Progress {
            rows,
            bytes: bytes - rows * INDEX_PREFIX_LEN as u64,
            rows_expected: part.entries,
            ..Progress::default()
        });
    };
    match ingest::of_memory(engine, context, meta, range.index_id, &mut sorted.entries, report).await {
        Ok(ingested) => (output.ingested, output.distinct) = ingested,
        Err(error) => {
            engine.inboxes.put_back(context.task.id, part.range, sorted);
            return Err(error);
        }
    }
    Ok(output)
}
