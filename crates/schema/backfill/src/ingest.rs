//! Runs a write&ingest subtask, and ingests entries that were sorted in memory.

use ilmenite_catalog::IndexId;
use ilmenite_sort::SortedEntries;
use ilmenite_store::{EntryDigest, KeyRange, KvBatch, key_successor};
use ilmenite_task::{SubtaskContext, TaskError};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::checkpoint::{Checkpoints, restore};
use crate::distinct_counts::DistinctCounts;
use crate::ingest_writer::IngestWriter;
use crate::meta::{BuildMeta, IngestOutput, MergeMeta, parse, to_value};
use crate::range_merge::{MergePosition, MergePurpose, RangeMerge, with_retry_reporting};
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
    let storage = with_retry_reporting(engine.storage(meta).await?, context);
    if part.statistics_of.is_some() || !part.gathered.is_empty() {
        return statistics::run_merge(engine, context, meta, &storage, &part).await;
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
    let writer = IngestWriter::begin(engine, context, meta, merge.remaining_range(&state.position)).await?;
    let mut writer = writer.for_index(part.index_id, &merge.sort_prefix, state.distinct)?;
    let (mut checkpoints, mut batch) = (Checkpoints::new(engine, context), KvBatch::new());
    while merge.next_batch(&mut batch).await? {
        if checkpoints.is_due()
            && let Some(position) = merge.position_before(&batch)
        {
            let distinct = writer.finish().await?;
            let state = IngestCheckpoint { position, distinct };
            checkpoints.record(&state).await?;
            let next =
                IngestWriter::begin(engine, context, meta, merge.remaining_range(&state.position)).await?;
            writer = next.for_index(part.index_id, &merge.sort_prefix, state.distinct)?;
        }
        writer.write(&batch).await?;
    }
    Ok(to_value(&IngestOutput {
        partition: part.partition,
        index_id: part.index_id,
        lost: None,
        ingested: merge.merged(),
        distinct: writer.finish().await?,
    })?)
}

/// The part of an index's entries, sorted in memory, that has been ingested.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct MemoryIngest {
    pub index_id: IndexId,
    entries: u64,
    distinct: DistinctCounts,
}

impl MemoryIngest {
    /// Ingests the rest of the entries, which were sorted without `prefix`. `entries` must not be empty and must
    /// yield keys that include the prefix. `report` receives the number of entries and bytes written so far.
    ///
    /// Returns `None` if it has stopped for a pause. The caller then records `self` in a checkpoint. An import
    /// never stops, because its next attempt may give the rows other ids.
    pub(crate) async fn run(
        &mut self,
        engine: &Backfill,
        context: &SubtaskContext,
        meta: &BuildMeta,
        prefix: &[u8],
        entries: &mut SortedEntries,
        mut report: impl FnMut(u64, u64) + Send,
    ) -> Result<Option<(EntryDigest, DistinctCounts)>, TaskError> {
        let key = |at: usize| [prefix, entries.get(at).0].concat();
        let range = KeyRange::new(key(0), key_successor(&key(entries.len() - 1)));
        let writer = IngestWriter::begin(engine, context, meta, range).await?;
        let mut writer = writer.for_index(self.index_id, prefix, self.distinct.clone())?;
        let (mut batch, mut bytes, mut is_paused) = (KvBatch::new(), 0, false);
        entries.rewind();
        while !is_paused && entries.next_batch(&mut batch, BATCH_BYTES) {
            bytes += batch.bytes() as u64;
            if entries.digest().entries > self.entries {
                writer.write(&batch).await?;
                is_paused = context.pausing.is_cancelled() && meta.import.is_none();
            }
            report(entries.digest().entries, bytes);
        }
        self.distinct = writer.finish().await?;
        self.entries = entries.digest().entries;
        Ok((!is_paused).then(|| (entries.digest(), self.distinct.clone())))
    }
}
