//! Materializes a pipeline's output in memory, and supports falling back to row-based execution when it does
//! not fit.

use ilmenite_error::{Error, Result};
use ilmenite_expr::vectorized::Batch;

use super::stream::{Pipeline, Stream, is_too_large};
use crate::runtime::{MemoryGuard, Runtime};

/// Reserves `bytes` of memory, or returns an out-of-memory error if a row-based operator would have to spill
/// to get them. The caller then falls back to row-based execution, which can spill, so no statement has to be
/// cancelled to free memory.
pub(super) fn keep(memory: &mut MemoryGuard, bytes: u64, rt: &Runtime<'_>) -> Result<()> {
    match bytes == 0 || memory.take(bytes) {
        true => Ok(()),
        false => Err(Error::query_memory_exceeded(rt.env.settings.connection_id)),
    }
}

/// Converts a recoverable out-of-memory error (see [`is_too_large`]) into `None`, so that the caller can fall
/// back to a strategy that needs less memory.
pub(super) fn unless_too_large<T>(made: Result<T>, rt: &Runtime<'_>) -> Result<Option<T>> {
    match made {
        Err(e) if is_too_large(&e, rt.env.statement) => Ok(None),
        made => made.map(Some),
    }
}

/// Discards the warnings raised since `mark`, because the fallback strategy repeats the abandoned work and
/// raises them again. Does nothing if the statement has subqueries, whose cached results would not raise
/// their warnings again.
pub(super) fn retract_warnings(mark: &(usize, u64), rt: &Runtime<'_>) {
    if rt.subqueries.is_empty() {
        rt.eval.warnings.back_to(mark);
    }
}

/// Runs the pipeline and collects all its batches. Fails with an out-of-memory error if they exceed
/// `most_bytes` or the available memory.
pub(super) async fn all_of(
    pipeline: Pipeline,
    most_bytes: u64,
    rt: &Runtime<'_>,
) -> Result<(Vec<Batch>, MemoryGuard)> {
    let mut memory = MemoryGuard::new(rt);
    let mut pieces = Vec::new();
    let mut stream = Stream::start(pipeline, None, rt).await?;
    while let Some(batch) = stream.next_batch(rt).await? {
        keep(&mut memory, batch.memory_bytes() as u64, rt)?;
        if memory.bytes() > most_bytes {
            return Err(Error::query_memory_exceeded(rt.env.settings.connection_id));
        }
        pieces.push(batch);
    }
    Ok((pieces, memory))
}
