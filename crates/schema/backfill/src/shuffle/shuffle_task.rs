//! Implements the `shuffle-and-backfill` task, which sorts index entries in the nodes' memory. It has the
//! steps read-index, merge-sort (always empty) and write&ingest. The same three steps then run again to
//! rebuild, through sorted runs, any key ranges whose entries were lost from memory.

use ilmenite_alter::DdlError;
use ilmenite_boxed_async::boxed_async;
use ilmenite_codec::key::INDEX_PREFIX_LEN;
use ilmenite_sort::sort_shuffle_batches;
use ilmenite_task::{
    Cleanup, GatherInput, PAGE_SUBTASKS, Plan, PlanInput, Progress, SubtaskContext, Task, TaskError, TaskKind,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::inbox::{InboxContents, SortedShuffleRange};
use crate::checkpoint::restore;
use crate::conflict::fail_on_duplicates;
use crate::ingest::MemoryIngest;
use crate::inputs::SubtaskPages;
use crate::meta::{
    BuildMeta, INGEST_STEP, IngestOutput, MERGE_STEP, READ_STEP, ReadMeta, ReadOutput, SHUFFLING_KIND,
    SubtaskRange, cancelled, parse, to_value,
};
use crate::plan::{PlanPage, parse_cursor};
use crate::{Backfill, BackfillKind};

pub const LOST_STEPS: [&str; 3] = ["read-lost", "merge-lost", "ingest-lost"];
const STEPS: [&str; 6] = {
    let [read, merge, ingest] = LOST_STEPS;
    ["read-index", "merge-sort", "write&ingest", read, merge, ingest]
};
pub const READ_LOST_STEP: usize = INGEST_STEP + 1;

/// The task kind that sorts index entries in the nodes' memory. It wraps the task kind that uses sorted runs,
/// and delegates to it the steps that both have in common.
pub struct ShuffleKind(pub BackfillKind);

/// The input of a write&ingest subtask of a shuffle.
#[derive(Serialize, Deserialize)]
struct RangeMeta {
    range: usize,
    node_id: String,
    /// The number of entries that were pushed to the range.
    entries: u64,
}

#[boxed_async]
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

    /// A node accepts entries only from a subtask's latest attempt, and hands them to one ingest.
    fn may_overlap(&self, _: &Task, step: usize) -> bool {
        step >= READ_LOST_STEP
    }

    async fn gather(&self, input: &GatherInput<'_>) -> Result<Value, TaskError> {
        let page = match input.step {
            MERGE_STEP => {
                let reason = "entries were shuffled in memory, so there are no sorted runs to merge";
                PlanPage::last(Vec::new(), reason.into())
            }
            INGEST_STEP => plan_ranges(input).await?,
            READ_LOST_STEP => plan_lost(input).await?,
            _ => return self.0.gather(input).await,
        };
        Ok(to_value(&page)?)
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        PlanPage::unpack(input)
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        if context.subtask.step != INGEST_STEP {
            return self.0.run(context).await;
        }
        let meta = context.task.meta.parsed::<BuildMeta>()?;
        self.0.engine.load_models(&meta).await?;
        Ok(to_value(&ingest_range(&self.0.engine, &context, &meta).await?)?)
    }

    fn has_periodic_cleanup(&self) -> bool {
        true
    }

    async fn clean_up(&self, task: &Task) -> Result<Cleanup, TaskError> {
        if ShuffleKind::has_runs(task) {
            return self.0.clean_up(task).await;
        }
        self.0
            .engine
            .forget_settings(task.meta.parsed::<BuildMeta>()?.job_id);
        Ok(Cleanup::Done)
    }
}

impl ShuffleKind {
    /// Returns whether a shuffle task has reached the steps that may write sorted runs to object storage.
    pub fn has_runs(task: &Task) -> bool {
        task.step >= Some(READ_LOST_STEP)
    }
}

async fn plan_ranges(input: &GatherInput<'_>) -> Result<PlanPage, TaskError> {
    let meta = input.task.meta.parsed::<BuildMeta>()?;
    let layout = meta.layout()?;
    let mut pushed = vec![0; layout.ranges.len()];
    let mut reads = SubtaskPages::new(input.subtasks, SubtaskRange::for_step(input.task, READ_STEP));
    while let Some(read) = reads.next_output::<ReadOutput>().await? {
        for (sum, entries) in pushed.iter_mut().zip(read.pushed) {
            *sum += entries;
        }
    }
    let mut subtasks = Vec::new();
    for (range, entries) in pushed.into_iter().enumerate().filter(|(_, entries)| *entries > 0) {
        let node_id = layout.owner_of(range).node_id.clone();
        subtasks.push(to_value(&RangeMeta {
            range,
            node_id,
            entries,
        })?);
    }
    Ok(PlanPage::last(subtasks, layout.describe()))
}

/// Plans a second table scan to rebuild the shuffle ranges whose entries were lost from memory. The scan
/// splits the table in the same way as the first. Plans no subtasks if nothing was lost. The cursor holds the
/// subtasks of the first scan that have not been repeated yet.
async fn plan_lost(input: &GatherInput<'_>) -> Result<PlanPage, TaskError> {
    let mut ingests = SubtaskPages::new(input.subtasks, SubtaskRange::for_step(input.task, INGEST_STEP));
    let mut lost = Vec::new();
    while let Some(ingest) = ingests.next_output::<IngestOutput>().await? {
        lost.extend(ingest.lost);
    }
    let ranges = input.task.planned(INGEST_STEP);
    let reason = format!(
        "{} of {ranges} shuffle ranges were lost and must be rebuilt",
        lost.len()
    );
    if lost.is_empty() {
        return Ok(PlanPage::last(Vec::new(), reason));
    }
    let reads = parse_cursor(input)?.unwrap_or_else(|| SubtaskRange::for_step(input.task, READ_STEP));
    let (mut reads, mut subtasks) = (SubtaskPages::new(input.subtasks, reads), Vec::new());
    while subtasks.len() < PAGE_SUBTASKS
        && let Some(read) = reads.next().await?
    {
        subtasks.push(to_value(&ReadMeta {
            lost: lost.clone(),
            ..parse(&read.meta)?
        })?);
    }
    let next = Some(reads.remaining()).filter(|rest| !rest.ordinals.is_empty());
    PlanPage::new(subtasks, reason, next)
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
    let prefix = meta.key_prefix(range.index_id, None);
    let mut sorted = match engine.inboxes.take(context.task.id, part.range, part.entries) {
        Some(InboxContents::Sorted(sorted)) => sorted,
        Some(InboxContents::Batches(batches)) => {
            let (batches, memory) = batches.into_iter().unzip();
            let (entries, duplicates) = sort_shuffle_batches(batches, meta.duplicates(range.index_id));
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
    fail_on_duplicates(meta, range.index_id, &prefix, &sorted.duplicates)?;
    let report = |rows: u64, bytes: u64| {
        context.progress(Progress {
            rows,
            bytes: bytes - rows * INDEX_PREFIX_LEN as u64,
            rows_expected: part.entries,
            ..Progress::default()
        });
    };
    let mut ingest: MemoryIngest = restore(context)?;
    ingest.index_id = range.index_id;
    let ingested = ingest
        .run(engine, context, meta, &prefix, &mut sorted.entries, report)
        .await;
    if let Ok(Some(ingested)) = ingested {
        (output.ingested, output.distinct) = ingested;
        return Ok(output);
    }
    engine.inboxes.put_back(context.task.id, part.range, sorted);
    ingested?;
    context.report.checkpoint(to_value(&ingest)?).await?;
    Err(cancelled())
}
