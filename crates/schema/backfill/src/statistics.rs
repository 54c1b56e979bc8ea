//! Collects table statistics during an import.
//!
//! Each read-index subtask collects partial statistics from its rows and writes them next to its sorted runs.
//! One additional write&ingest subtask merges the partial statistics of the successful attempts and stores
//! the result for the shadow table.
//!
//! A failure here never fails the job. If any partial statistics are missing, the table is published without
//! statistics and is analyzed later like any other table.

use ilmenite_alter::DdlError;
use ilmenite_objstore::ObjectStorage;
use ilmenite_stats::{PartialStatistics, SAMPLE_BYTES, StatisticsDetail, TableStatistics};
use ilmenite_store::CommitOptions;
use ilmenite_task::{SubtaskContext, TaskError};
use serde_json::Value;

use super::Backfill;
use super::inputs::SubtaskPages;
use super::meta::{
    BuildMeta, COPIES, IngestOutput, MergeMeta, PartialStatisticsFile, ReadOutput, cancelled, to_value,
};

/// Statistics collection uses `1 / MEMORY_DIVISOR` of the memory that a subtask's sorter can spare.
/// Collection is skipped if that is less than `MIN_MEMORY_BYTES`.
const MEMORY_DIVISOR: u64 = 8;
const MIN_MEMORY_BYTES: u64 = 512 << 10;

/// Returns the memory that a read subtask reserves for collecting statistics, in bytes, or 0 if it collects
/// none.
pub(super) fn memory_bytes(meta: &BuildMeta, spare_bytes: u64) -> u64 {
    let bytes = (spare_bytes / MEMORY_DIVISOR).min(SAMPLE_BYTES / 2);
    let sees_all_rows = meta.import.is_some() && !meta.is_in_place();
    match sees_all_rows && !meta.finds_conflicts() && bytes >= MIN_MEMORY_BYTES {
        true => bytes,
        false => 0,
    }
}

pub(super) fn ok_or_warn<T>(meta: &BuildMeta, result: Result<T, impl Into<DdlError>>) -> Option<T> {
    let warn = |error: DdlError| {
        tracing::warn!(job = meta.job_id, %error, "cannot collect statistics during the import; the table will have none until it is analyzed");
    };
    result.map_err(|error| warn(error.into())).ok()
}

/// Writes a subtask's partial statistics to object storage, under the prefix of the current attempt. Returns
/// `None` if the write fails, and an error only if the subtask was cancelled.
pub(super) async fn write_partial(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
    storage: &ObjectStorage,
    partial: PartialStatistics,
) -> Result<Option<PartialStatisticsFile>, TaskError> {
    let prefix = engine.run_prefix(context);
    let packed = partial.pack();
    let (path, bytes) = (format!("{prefix}/statistics"), packed.len() as u64);
    let put = storage.put(&path, packed, &context.cancel).await;
    if context.cancel.is_cancelled() {
        return Err(cancelled());
    }
    Ok(ok_or_warn(meta, put).map(|()| PartialStatisticsFile { path, bytes }))
}

/// Runs the write&ingest subtask that merges and stores the table's statistics instead of ingesting entries.
/// The subtask is idempotent.
pub(super) async fn run_merge(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
    storage: &ObjectStorage,
    part: &MergeMeta,
) -> Result<Value, TaskError> {
    let memory_bytes = engine.slot_budget_bytes().min(SAMPLE_BYTES);
    let _memory = engine.acquire_memory(memory_bytes, context).await?;
    let merged = merge_and_store(engine, context, meta, storage, part, memory_bytes).await;
    if context.cancel.is_cancelled() {
        return Err(cancelled());
    }
    ok_or_warn(meta, merged);
    Ok(to_value(&IngestOutput {
        index_id: COPIES,
        ..IngestOutput::default()
    })?)
}

async fn merge_and_store(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
    storage: &ObjectStorage,
    part: &MergeMeta,
    memory_bytes: u64,
) -> Result<(), DdlError> {
    let mut all = PartialStatistics::new(&meta.table, None, StatisticsDetail::default(), 1, memory_bytes)?;
    let mut reads = SubtaskPages::new(&context.subtasks, part.statistics_of.clone().unwrap_or_default());
    let mut listed = part.gathered.iter().cloned();
    loop {
        let read = reads.next_output::<ReadOutput>().await;
        let read = read.map_err(|error| DdlError::permanent(error.message))?;
        let PartialStatisticsFile { path, bytes } = match (read, listed.next()) {
            (Some(read), _) => read
                .gathered
                .ok_or_else(|| DdlError::permanent("a subtask has collected no statistics"))?,
            (None, Some(file)) => file,
            (None, None) => break,
        };
        let packed = storage
            .get_range(&path, 0..bytes, |_| Ok(()), &context.cancel)
            .await?;
        all.merge_packed(&packed)?;
    }
    let merged = all.statistics();
    // The shadow table has only ever contained these rows, so the store has exactly one MVCC version of each.
    let statistics = TableStatistics {
        version: meta.snapshot.0,
        stored_rows: merged.rows,
        ..merged
    };
    Ok(ilmenite_stats::write(
        engine.store(),
        meta.table.id,
        &statistics,
        CommitOptions::default(),
    )
    .await?)
}
