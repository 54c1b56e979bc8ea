//! Runs a merge-sort subtask, which merges one key range of a group of runs into one sequence of runs.

use ilmenite_sort::{RunSet, RunSetBuilder, RunSetWriter};
use ilmenite_store::KvBatch;
use ilmenite_task::{Bottleneck, SubtaskContext, TaskError};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Backfill;
use crate::checkpoint::{Checkpoints, restore};
use crate::meta::{BuildMeta, MergeMeta, MergeOutput, parse, sort_error, to_value};
use crate::range_merge::{MergePosition, MergePurpose, RangeMerge, with_retry_reporting};

#[derive(Default, Serialize, Deserialize)]
struct MergeCheckpoint {
    position: MergePosition,
    /// The runs that hold the entries before the position.
    runs: RunSet,
}

pub(crate) async fn run(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
) -> Result<Value, TaskError> {
    let part: MergeMeta = parse(&context.subtask.meta)?;
    let (storage, cancel) = (
        with_retry_reporting(engine.storage(meta).await?, context),
        &context.cancel,
    );
    let MergeCheckpoint { position, runs } = restore(context)?;
    let mut written = RunSetBuilder::resume(&runs, &storage, cancel)
        .await
        .map_err(sort_error)?;
    let merge = RangeMerge::open(
        engine,
        context,
        meta,
        &storage,
        &part,
        MergePurpose::Runs,
        position,
    );
    let mut merge = merge.await?;
    let (prefix, seed) = (engine.run_prefix(context), context.subtask.ordinal.into());
    let mut writer = RunSetWriter::new(&storage, prefix.clone(), 0, merge.memory.writer, cancel);
    let (mut checkpoints, mut batch) = (Checkpoints::new(engine, context), KvBatch::new());
    while merge.next_batch(&mut batch).await? {
        if checkpoints.is_due()
            && let Some(position) = merge.position_before(&batch)
        {
            written.add(writer.flush_runs().await.map_err(sort_error)?);
            let runs = written
                .store(&storage, &prefix, seed, cancel)
                .await
                .map_err(sort_error)?;
            checkpoints.record(&MergeCheckpoint { position, runs }).await?;
        }
        let writing = context
            .report
            .waiting_for(Bottleneck::ObjectStorage, writer.write(&batch));
        writing.await.map_err(sort_error)?;
    }
    let finishing = context
        .report
        .waiting_for(Bottleneck::ObjectStorage, writer.finish());
    written.add(finishing.await.map_err(sort_error)?);
    let runs = written
        .store(&storage, &prefix, seed, cancel)
        .await
        .map_err(sort_error)?;
    merge.report();
    Ok(to_value(&MergeOutput {
        partition: part.partition,
        index_id: part.index_id,
        runs,
    })?)
}
