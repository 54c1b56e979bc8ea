//! The sequence functions `NEXTVAL`, `LASTVAL` and `SETVAL`. The builder passes the sequence's database and
//! name as the first two arguments.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::context::Sequences;
use ilmenite_types::Datum;

use super::args::arg;
use super::define::{t_int, volatile, waiting};
use crate::node::{Args, FuncDef};

pub(super) static FUNCTIONS: &[FuncDef] = &[
    waiting("NEXTVAL", 2, 2, t_int, next),
    volatile("LASTVAL", 2, 2, t_int, last),
    waiting("SETVAL", 3, 5, t_int, set),
];

type SequenceHandle = (std::sync::Arc<dyn Sequences>, [String; 2]);

fn sequence(a: &Args<'_>) -> Result<SequenceHandle> {
    let sequences = a.ctx.sequences.clone();
    let sequences =
        sequences.ok_or_else(|| Error::not_supported_yet("sequence functions in this context"))?;
    let name = |at| Ok::<_, Error>(a.string(at)?.unwrap_or_default());
    Ok((sequences, [name(0)?, name(1)?]))
}

fn next(a: &Args<'_>) -> Result<Datum> {
    let (sequences, name) = sequence(a)?;
    Err(a.ctx.wait(
        a.expr.place(),
        async move { sequences.next(name).await.map(Some) },
    ))
}

fn last(a: &Args<'_>) -> Result<Datum> {
    let (sequences, name) = sequence(a)?;
    sequences.last(name)
}

fn set(a: &Args<'_>) -> Result<Datum> {
    let (sequences, name) = sequence(a)?;
    let value = arg!(a.int(2));
    // The last argument, MariaDB's count of cycles, has no effect, because a sequence does not count them.
    let is_used = a.len() < 4 || arg!(a.int(3)) != 0;
    Err(a.ctx.wait(a.expr.place(), async move {
        sequences.set(name, value, is_used).await.map(Some)
    }))
}
