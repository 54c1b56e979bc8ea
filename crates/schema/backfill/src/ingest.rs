//! Runs a write&ingest subtask, and ingests entries that were sorted in memory.

use ilmenite_catalog::IndexId;
use ilmenite_sort::{SortedEntries, after_key};
use ilmenite_store::{EntryDigest, KeyRange, KvBatch};
use ilmenite_task::{SubtaskContext, TaskError};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::checkpoint::{Checkpoints, restore};
use crate::distinct_counts::DistinctCounts;
use crate::ingest_writer::IngestWriter;
use crate::meta::{BuildMeta, IngestOutput, MergeMeta, parse, value};
use crate::range_merge::{MergePosition, MergePurpose, RangeMerge, observed};
use crate::sizing::{BATCH_BYTES, merge_budget_bytes};
use crate::{Backfill, statistics};

#[derive(Default, Serialize, Deserialize)]
struct IngestCheckpoint {
    /// The entries before the position have been ingested, and `distinct` has counted them.
    position: MergePosition,
    distinct: DistinctCounts,
}

pub(crate) async fn run(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
) -> Result<Value, TaskError> {
    let part: MergeMeta = parse(&context.subtask.meta)?;
    let storage = observed(engine.storage(meta).await?, context);
    if part.statistics_of.is_some() || !part.gathered.is_empty() {
        return statistics::keep(engine, context, meta, &storage, &part).await;
    }
    let state: IngestCheckpoint = restore(context)?;
    let total_bytes = engine.slot_budget_bytes();
    let purpose = MergePurpose::Entries {
        read_bytes: merge_budget_bytes(total_bytes),
        total_bytes,
    };
    let merge = RangeMerge::open(
        engine,
        context,
        meta,
        &storage,
        &part,
        purpose,
        state.position.clone(),
    );
    let mut merge = merge.await?;
    let writer = IngestWriter::begin(engine, context, meta, merge.rest_from(&state.position)).await?;
    let mut writer = writer.of_index(part.index_id, &merge.sort_prefix, state.distinct)?;
    let (mut checkpoints, mut batch) = (Checkpoints::new(engine, context), KvBatch::new());
    while merge.next_batch(&mut batch).await? {
        if checkpoints.is_due()
            && let Some(position) = merge.position_before(&batch)
        {
            let distinct = writer.finish().await?;
            let state = IngestCheckpoint { position, distinct };
            checkpoints.record(&state).await?;
            let next = IngestWriter::begin(engine, context, meta, merge.rest_from(&state.position)).await?;
            writer = next.of_index(part.index_id, &merge.sort_prefix, state.distinct)?;
        }
        writer.write(&batch).await?;
    }
    Ok(value(&IngestOutput {
        partition: part.partition,
        index_id: part.index_id,
        lost: None,
        ingested: merge.merged(),
        distinct: writer.finish().await?,
    })?)
}

/// Ingests index entries that were sorted in memory without `prefix`. `entries` must not be empty and must
/// yield keys that include the prefix. `report` receives the number of entries and bytes written so far.
pub(crate) async fn of_memory(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
    index_id: IndexId,
    prefix: &[u8],
    entries: &mut SortedEntries,
    mut report: impl FnMut(u64, u64) + Send,
) -> Result<(EntryDigest, DistinctCounts), TaskError> {
    let key = |at: usize| [prefix, entries.get(at).0].concat();
    let range = KeyRange::new(key(0), after_key(&key(entries.len() - 1)));
    let ingesting = IngestWriter::begin(engine, context, meta, range).await?;
    let mut ingesting = ingesting.of_index(index_id, prefix, DistinctCounts::default())?;
    let (mut batch, mut bytes) = (KvBatch::new(), 0);
    entries.rewind();
    while entries.next_batch(&mut batch, BATCH_BYTES) {
        ingesting.write(&batch).await?;
        bytes += batch.bytes() as u64;
        report(entries.digest().entries, bytes);
    }
    let distinct = ingesting.finish().await?;
    Ok((entries.digest(), distinct))
}
