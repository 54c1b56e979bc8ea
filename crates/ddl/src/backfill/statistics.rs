//! The statistics of an imported table. Each subtask of read-index gathers them of its rows, and leaves that piece beside its runs; one
//! more subtask of write&ingest adds up the pieces of the attempts that count, and puts them down for the successor.
//!
//! Nothing here fails a job: where a piece is missing the table appears without statistics, and is analysed as any other.

use ilmenite_sort::ObjectStorage;
use ilmenite_stats::{Detail, Part, SAMPLE_BYTES, TableStatistics};
use ilmenite_store::{CommitOptions, EntryDigest};
use ilmenite_task::{SubtaskContext, TaskError};
use serde_json::Value;

use super::Backfill;
use super::distinct::Distinct;
use super::meta::{BuildMeta, COPIES, Gathered, IngestOutput, cancelled, value};
use crate::error::DdlError;

/// Of the memory that a subtask's sorter could do without, one part in so many is for gathering; with less than the least there is none.
const MEMORY_SHARE: u64 = 8;
const LEAST_MEMORY_BYTES: u64 = 512 << 10;

/// What a subtask that reads takes for gathering; 0: it gathers nothing.
pub(super) fn memory_bytes(meta: &BuildMeta, spare_bytes: u64) -> u64 {
    let bytes = (spare_bytes / MEMORY_SHARE).min(SAMPLE_BYTES / 2);
    let sees_all_rows = meta.import.is_some() && !meta.is_in_place();
    match sees_all_rows && !meta.finds_conflicts() && bytes >= LEAST_MEMORY_BYTES {
        true => bytes,
        false => 0,
    }
}

pub(super) fn or_none<T>(meta: &BuildMeta, made: Result<T, impl Into<DdlError>>) -> Option<T> {
    let without = |error: DdlError| {
        tracing::warn!(job = meta.job_id, %error, "an imported table will be without statistics at first");
    };
    made.map_err(|error| without(error.into())).ok()
}

/// Leaves a subtask's piece among the objects of its attempt. An error only where it was told to stop.
pub(super) async fn leave(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
    storage: &ObjectStorage,
    piece: Part,
) -> Result<Option<Gathered>, TaskError> {
    let subtask = &context.subtask;
    let prefix = engine.run_prefix(context.task.id, subtask.step, subtask.ordinal, subtask.attempt);
    let packed = piece.pack();
    let (path, bytes) = (format!("{prefix}/statistics"), packed.len() as u64);
    let put = storage.put(&path, packed, &context.cancel).await;
    if context.cancel.is_cancelled() {
        return Err(cancelled());
    }
    Ok(or_none(meta, put).map(|()| Gathered { path, bytes }))
}

/// The subtask of write&ingest that ingests nothing. Run again, it writes the same.
pub(super) async fn keep(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
    storage: &ObjectStorage,
    pieces: &[Gathered],
) -> Result<Value, TaskError> {
    let memory_bytes = engine.slot_budget_bytes().min(SAMPLE_BYTES);
    let _memory = engine.take_memory(memory_bytes, context).await?;
    let kept = add_up(engine, context, meta, storage, pieces, memory_bytes).await;
    if context.cancel.is_cancelled() {
        return Err(cancelled());
    }
    or_none(meta, kept);
    Ok(value(&IngestOutput {
        lost: None,
        index_id: COPIES,
        ingested: EntryDigest::default(),
        distinct: Distinct::default(),
    })?)
}

async fn add_up(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
    storage: &ObjectStorage,
    pieces: &[Gathered],
    memory_bytes: u64,
) -> Result<(), DdlError> {
    let mut all = Part::new(&meta.table, None, Detail::default(), 1, memory_bytes)?;
    for Gathered { path, bytes } in pieces {
        let packed = storage
            .get_range(path, 0..*bytes, |_| Ok(()), &context.cancel)
            .await?;
        all.merge_packed(&packed)?;
    }
    let made = all.statistics();
    // The table has had these rows and no others: the store has one version of each.
    let statistics = TableStatistics {
        version: meta.snapshot.0,
        stored_rows: made.rows,
        ..made
    };
    Ok(ilmenite_stats::write(
        engine.store(),
        meta.table.id,
        &statistics,
        CommitOptions::default(),
    )
    .await?)
}
