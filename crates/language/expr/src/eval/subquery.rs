//! Evaluates subquery expressions from the rows that the executor supplies.

use std::cmp::Ordering;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::compare::{self, CmpOp, Comparer};
use ilmenite_kernel::context::{EvalContext, SubqueryId};
use ilmenite_types::Datum;

use crate::node::{Expr, SubqueryUse};

/// Evaluates a subquery according to `usage`. `args` are the left-hand operands that are compared with its
/// rows.
pub(super) fn eval(
    args: &[Expr],
    row: &[Datum],
    ctx: &EvalContext,
    id: SubqueryId,
    usage: SubqueryUse,
    comparers: &[Comparer],
) -> Result<Datum> {
    let runner = ctx
        .subqueries
        .get()
        .ok_or_else(|| Error::bug("cannot evaluate a subquery: the statement has no subquery executor"))?;
    let boolean = |value: Option<bool>| value.map_or(Datum::Null, |b| Datum::Int(b.into()));
    match usage {
        SubqueryUse::Scalar => {
            let rows = runner.rows(id)?;
            match &rows[..] {
                [] => Ok(Datum::Null),
                [only] => only
                    .first()
                    .cloned()
                    .ok_or_else(|| Error::bug("a scalar subquery returned a row without columns")),
                _ => too_many_rows(ctx).map(|()| Datum::Null),
            }
        }
        SubqueryUse::Exists { negated } => {
            let rows = runner.rows(id)?;
            Ok(Datum::Int(i64::from(rows.is_empty() == negated)))
        }
        SubqueryUse::In { negated } => {
            let left = left_values(args, row, ctx)?;
            let found = match runner.contains(id, &left, ctx) {
                Some(found) => found?,
                None => any(&left, &runner.rows(id)?, CmpOp::Eq, comparers, ctx)?,
            };
            Ok(boolean(found.map(|b| b != negated)))
        }
        SubqueryUse::Any(op) => {
            let rows = runner.rows(id)?;
            let left = left_values(args, row, ctx)?;
            Ok(boolean(any(&left, &rows, op, comparers, ctx)?))
        }
        SubqueryUse::All(op) => {
            let rows = runner.rows(id)?;
            let left = left_values(args, row, ctx)?;
            let mut unknown = false;
            for row in rows.iter() {
                match compare_row(&left, row, op, comparers, ctx)? {
                    Some(false) => return Ok(Datum::Int(0)),
                    None => unknown = true,
                    Some(true) => {}
                }
            }
            Ok(boolean(if unknown { None } else { Some(true) }))
        }
        SubqueryUse::Row(op) => {
            let rows = runner.rows(id)?;
            // Do not round quotients in the left operands to their type's scale, because the subquery's
            // values are not rounded either.
            let left = args.iter().map(|arg| arg.eval_exact(row, ctx));
            let left = left.collect::<Result<Vec<_>>>()?;
            let nothing = vec![Datum::Null; left.len()];
            let right = match &rows[..] {
                [] => &nothing,
                [only] => only,
                _ => too_many_rows(ctx).map(|()| &nothing)?,
            };
            Ok(boolean(order_rows(&left, right, op, comparers, ctx)?))
        }
    }
}

/// Reports that a scalar or row subquery returned several rows. With IGNORE this is a warning, and the
/// subquery counts as empty.
fn too_many_rows(ctx: &EvalContext) -> Result<()> {
    if !ctx.ignores() {
        return Err(Error::subquery_more_than_one_row());
    }
    ctx.warn(Error::subquery_more_than_one_row());
    Ok(())
}

/// Compares two rows lexicographically: the first column that differs decides the order.
fn order_rows(
    left: &[Datum],
    right: &[Datum],
    op: CmpOp,
    comparers: &[Comparer],
    ctx: &EvalContext,
) -> Result<Option<bool>> {
    match op {
        CmpOp::Eq | CmpOp::NullSafeEq => return compare_row(left, right, op, comparers, ctx),
        CmpOp::Ne => {
            let equal = compare_row(left, right, CmpOp::Eq, comparers, ctx)?;
            return Ok(equal.map(|equal| !equal));
        }
        _ => {}
    }
    for at in 0..left.len() {
        let column = |op| {
            let (left, right) = (&left[at..=at], &right[at..=at]);
            compare_row(left, right, op, &comparers[at..=at], ctx)
        };
        match column(CmpOp::Eq)? {
            Some(true) => {}
            Some(false) => return column(op),
            None => return Ok(None),
        }
    }
    Ok(Some(op.holds(Ordering::Equal)))
}

fn left_values(args: &[Expr], row: &[Datum], ctx: &EvalContext) -> Result<Vec<Datum>> {
    args.iter().map(|arg| arg.eval(row, ctx)).collect()
}

fn any(
    left: &[Datum],
    rows: &[Vec<Datum>],
    op: CmpOp,
    comparers: &[Comparer],
    ctx: &EvalContext,
) -> Result<Option<bool>> {
    let mut unknown = false;
    for row in rows {
        match compare_row(left, row, op, comparers, ctx)? {
            Some(true) => return Ok(Some(true)),
            None => unknown = true,
            Some(false) => {}
        }
    }
    Ok(if unknown { None } else { Some(false) })
}

/// Compares two rows column by column and ANDs the results. Rows with several columns are only ever compared
/// for equality here.
fn compare_row(
    left: &[Datum],
    row: &[Datum],
    op: CmpOp,
    comparers: &[Comparer],
    ctx: &EvalContext,
) -> Result<Option<bool>> {
    let mut unknown = false;
    for ((l, r), comparer) in left.iter().zip(row).zip(comparers) {
        match compare::compare(op, comparer, l, r, ctx)? {
            Some(false) => return Ok(Some(false)),
            None => unknown = true,
            Some(true) => {}
        }
    }
    Ok(if unknown { None } else { Some(true) })
}
