//! Rows that are kept until all are there.

use ilmenite_error::{Error, Result};
use ilmenite_expr::columns::Batch;

use super::stream::{Pipeline, Stream, is_too_large};
use crate::runtime::{MemoryGuard, Runtime};

/// Gives up where the operators of rows would go on on disk: they take over then, and nobody has to end for it.
pub(super) fn keep(memory: &mut MemoryGuard, bytes: u64, rt: &Runtime<'_>) -> Result<()> {
    match bytes == 0 || memory.take(bytes) {
        true => Ok(()),
        false => Err(Error::query_memory_exceeded(rt.env.settings.connection_id)),
    }
}

/// `None`: it [`is_too_large`].
pub(super) fn unless_too_large<T>(made: Result<T>, rt: &Runtime<'_>) -> Result<Option<T>> {
    match made {
        Err(e) if is_too_large(&e, rt.env.statement) => Ok(None),
        made => made.map(Some),
    }
}

/// Takes back the warnings since `mark`, of what was given up and is done again. Not where there are subqueries: what those gave
/// is kept, and would not warn again.
pub(super) fn take_back_warnings(mark: &(usize, u64), rt: &Runtime<'_>) {
    if rt.subqueries.is_empty() {
        rt.eval.warnings.back_to(mark);
    }
}

/// It gives up beyond `most_bytes`, too.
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
