//! The functions on GTID sets. The statement's context implements them, so that expressions do not depend on
//! the binary log codec.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::context::Gtids;
use ilmenite_kernel::types;
use ilmenite_types::Datum;

use super::args::{arg, int, text};
use super::define::{of_statement, t_ascii, t_bool, t_int, waiting};
use super::info::{FOR_EVER, answered};
use crate::node::{Args, FuncDef};

pub(super) static FUNCTIONS: &[FuncDef] = &[
    of_statement("GTID_SUBSET", 2, 2, t_bool, subset),
    of_statement("GTID_SUBTRACT", 2, 2, t_ascii::<{ types::MAX_TEXT }>, subtract),
    waiting("WAIT_FOR_EXECUTED_GTID_SET", 1, 2, t_int, wait_for_executed),
];

fn gtids(a: &Args<'_>) -> Result<Arc<dyn Gtids>> {
    let gtids = a.ctx.gtids.clone();
    gtids.ok_or_else(|| Error::not_supported_yet("GTID functions in this context"))
}

fn subset(a: &Args<'_>) -> Result<Datum> {
    let (part, whole) = (arg!(a.string(0)), arg!(a.string(1)));
    int(i64::from(gtids(a)?.is_subset(&part, &whole)?))
}

fn subtract(a: &Args<'_>) -> Result<Datum> {
    let (whole, part) = (arg!(a.string(0)), arg!(a.string(1)));
    text(gtids(a)?.subtract(&whole, &part)?)
}

/// Implements `WAIT_FOR_EXECUTED_GTID_SET`, which returns 1 after a timeout and 0 otherwise. As in MySQL, a
/// timeout of 0 means no limit.
fn wait_for_executed(a: &Args<'_>) -> Result<Datum> {
    let set = a.string(0)?.ok_or_else(|| Error::malformed_gtid_set("NULL"))?;
    let seconds = if a.len() > 1 { a.real(1)? } else { Some(0.0) };
    let timeout = match seconds {
        Some(0.0) => FOR_EVER,
        Some(seconds) if seconds > 0.0 => {
            Duration::try_from_secs_f64(seconds).map_or(FOR_EVER, |timeout| timeout.min(FOR_EVER))
        }
        _ => return Err(Error::wrong_arguments("WAIT_FOR_EXECUTED_GTID_SET")),
    };
    let reached = gtids(a)?.wait_for(&set, timeout)?;
    answered(a, reached, |reached| Datum::Int((!reached).into()))
}
