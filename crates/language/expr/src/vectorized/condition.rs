//! Vectorized predicates, which yield TRUE, FALSE or UNKNOWN for each row.

use std::cmp::Ordering;

use ilmenite_error::Result;
use ilmenite_kernel::compare::{self, CmpOp, Comparer, InSet};
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::like::LikePattern;
use ilmenite_types::column::Values as Of;
use ilmenite_types::{Collation, Datum};

use super::arith::zip;
use super::{Batch, BatchValues};
use crate::node::{Expr, Op};

type TruthValues = Vec<Option<bool>>;

impl Expr {
    /// Returns whether [`Expr::truths`] has a specialized implementation for this operator.
    pub(super) fn has_truths(&self) -> bool {
        matches!(
            self.op,
            Op::CompareInt(_)
                | Op::Compare(..)
                | Op::And
                | Op::Or
                | Op::HashedOr(_)
                | Op::Not
                | Op::IsNull { .. }
                | Op::Between { .. }
                | Op::In { .. }
                | Op::Like { .. }
        )
    }

    /// Evaluates the expression like `eval_bool` for the selected `rows`.
    pub fn truths(&self, batch: &Batch, rows: &[u32], ctx: &EvalContext) -> Result<TruthValues> {
        let known = match &self.op {
            Op::And => return self.until_columns(false, batch, rows, ctx),
            Op::Or => return self.until_columns(true, batch, rows, ctx),
            Op::Not => {
                let truths = self.args[0].truths(batch, rows, ctx)?;
                return Ok(truths.into_iter().map(|truth| truth.map(|b| !b)).collect());
            }
            Op::CompareInt(op) => self.compared(*op, &Comparer::Int, batch, rows, ctx)?,
            Op::Compare(op, comparer) => self.compared(*op, comparer, batch, rows, ctx)?,
            Op::IsNull { negated } => match self.args[0].values(batch, rows, ctx)? {
                BatchValues::One(value) => Some(vec![Some(value.is_null() != *negated); rows.len()]),
                BatchValues::Each(column) => {
                    let truth = |at| Some(column.is_null(at) != *negated);
                    Some((0..rows.len()).map(truth).collect())
                }
            },
            Op::Between { negated, low, high } => {
                self.between_columns([low, high], *negated, batch, rows, ctx)?
            }
            Op::In {
                negated,
                comparers,
                set,
            } => self.in_columns(comparers, set.as_deref(), *negated, batch, rows, ctx)?,
            Op::Like {
                negated,
                collation,
                pattern: Some(pattern),
                ..
            } => self.like_columns(pattern, *collation, *negated, batch, rows, ctx)?,
            _ => None,
        };
        match known {
            Some(truths) => Ok(truths),
            None => self.by_row(batch, rows, |row| self.eval_bool(row, ctx)),
        }
    }

    /// Evaluates AND or OR with short-circuiting: each operand is evaluated only for the rows that are still
    /// undecided. `decisive` is false for AND and true for OR.
    fn until_columns(
        &self,
        decisive: bool,
        batch: &Batch,
        rows: &[u32],
        ctx: &EvalContext,
    ) -> Result<TruthValues> {
        let mut truths = vec![Some(!decisive); rows.len()];
        let mut open: Vec<usize> = (0..rows.len()).collect();
        for arg in &self.args {
            let named: Vec<u32> = open.iter().map(|at| rows[*at]).collect();
            let mut of_arg = arg.truths(batch, &named, ctx)?.into_iter();
            open.retain(|at| {
                let truth = of_arg.next().flatten();
                if truth != Some(!decisive) {
                    truths[*at] = truth;
                }
                truth != Some(decisive)
            });
            if open.is_empty() {
                break;
            }
        }
        Ok(truths)
    }

    fn compared(
        &self,
        op: CmpOp,
        comparer: &Comparer,
        batch: &Batch,
        rows: &[u32],
        ctx: &EvalContext,
    ) -> Result<Option<TruthValues>> {
        let (l, r) = (
            self.args[0].values(batch, rows, ctx)?,
            self.args[1].values(batch, rows, ctx)?,
        );
        compare_values(op, comparer, &l, &r, rows.len(), ctx).map(Some)
    }

    fn between_columns(
        &self,
        [low, high]: [&Comparer; 2],
        negated: bool,
        batch: &Batch,
        rows: &[u32],
        ctx: &EvalContext,
    ) -> Result<Option<TruthValues>> {
        // Non-constant bounds use the row-at-a-time path, which skips the upper bound if the lower bound
        // decides the result.
        if !self.args[1..].iter().all(Expr::is_constant) {
            return Ok(None);
        }
        let value = self.args[0].values(batch, rows, ctx)?;
        let ends = (
            self.args[1].values(batch, rows, ctx)?,
            self.args[2].values(batch, rows, ctx)?,
        );
        let at_least = compare_values(CmpOp::Ge, low, &value, &ends.0, rows.len(), ctx)?;
        let at_most = compare_values(CmpOp::Le, high, &value, &ends.1, rows.len(), ctx)?;
        let both = at_least.into_iter().zip(at_most).map(|both| match both {
            (Some(false), _) | (_, Some(false)) => Some(negated),
            (Some(true), Some(true)) => Some(!negated),
            _ => None,
        });
        Ok(Some(both.collect()))
    }

    fn in_columns(
        &self,
        comparers: &[Comparer],
        set: Option<&InSet>,
        negated: bool,
        batch: &Batch,
        rows: &[u32],
        ctx: &EvalContext,
    ) -> Result<Option<TruthValues>> {
        // Looking up a TIME in a list of strings has special rules, which only the row-at-a-time path
        // implements.
        let is_plain = |(item, comparer): (&Expr, &Comparer)| {
            item.is_constant() && !(*comparer == Comparer::Duration && item.ty.is_string())
        };
        if !self.args[1..].iter().zip(comparers).all(is_plain) {
            return Ok(None);
        }
        let value = self.args[0].values(batch, rows, ctx)?;
        if let Some(set) = set {
            let found = (0..rows.len()).map(|at| set.contains(&value.datum(at)));
            let found: Option<TruthValues> = found.map(|found| Some(found?.map(|b| b != negated))).collect();
            return Ok(found);
        }
        // Fall back to row-at-a-time evaluation if the IN list's items are compared in different types.
        // Converting for such an item may raise an error, which must happen only for rows that no earlier
        // item matched.
        if comparers.windows(2).any(|two| two[0] != two[1]) {
            return Ok(None);
        }
        let mut truths = vec![Some(negated); rows.len()];
        for (arg, comparer) in self.args[1..].iter().zip(comparers) {
            let member = arg.values(batch, rows, ctx)?;
            let equal = compare_values(CmpOp::Eq, comparer, &value, &member, rows.len(), ctx)?;
            for (truth, equal) in truths.iter_mut().zip(equal) {
                match equal {
                    Some(true) => *truth = Some(!negated),
                    None if *truth != Some(!negated) => *truth = None,
                    _ => {}
                }
            }
        }
        Ok(Some(truths))
    }

    fn like_columns(
        &self,
        pattern: &LikePattern,
        collation: Collation,
        negated: bool,
        batch: &Batch,
        rows: &[u32],
        ctx: &EvalContext,
    ) -> Result<Option<TruthValues>> {
        let BatchValues::Each(column) = self.args[0].values(batch, rows, ctx)? else {
            return Ok(None);
        };
        let Of::Text(texts) = &column.values else {
            return Ok(None);
        };
        let truth = |at| match column.is_null(at) {
            true => Ok(None),
            false => Ok(Some(pattern.matches(texts.get(at), collation, ctx)? != negated)),
        };
        (0..rows.len()).map(truth).collect::<Result<_>>().map(Some)
    }
}

/// Evaluates `l op r` for each row.
fn compare_values(
    op: CmpOp,
    comparer: &Comparer,
    l: &BatchValues<'_>,
    r: &BatchValues<'_>,
    rows: usize,
    ctx: &EvalContext,
) -> Result<TruthValues> {
    let known = match op {
        // `<=>` does not return UNKNOWN for NULL, so it cannot use the NULL handling below.
        CmpOp::NullSafeEq => None,
        _ => match comparer {
            Comparer::Int => ints(op, l, r, rows).or_else(|| decimals(op, l, r, rows)),
            Comparer::Decimal => decimals(op, l, r, rows),
            Comparer::Real => doubles(op, l, r, rows),
            Comparer::Time => times(op, l, r),
            Comparer::Bytes(collation) => texts(op, *collation, l, r),
            _ => None,
        },
    };
    let Some(mut truths) = known else {
        let truth = |at| compare::compare(op, comparer, &l.datum(at), &r.datum(at), ctx);
        return (0..rows).map(truth).collect();
    };
    for nulls in [l.nulls(), r.nulls()] {
        for (truth, null) in truths.iter_mut().zip(nulls) {
            if *null {
                *truth = None;
            }
        }
    }
    Ok(truths)
}

fn ints(op: CmpOp, l: &BatchValues<'_>, r: &BatchValues<'_>, rows: usize) -> Option<TruthValues> {
    Some(zip(rows, &l.ints()?, &r.ints()?, |l, r| {
        Some(op.holds(l.cmp(&r)))
    }))
}

fn decimals(op: CmpOp, l: &BatchValues<'_>, r: &BatchValues<'_>, rows: usize) -> Option<TruthValues> {
    let scale = l.scale()?.max(r.scale()?);
    Some(zip(rows, &l.unscaled(scale)?, &r.unscaled(scale)?, |l, r| {
        Some(op.holds(l.cmp(&r)))
    }))
}

fn doubles(op: CmpOp, l: &BatchValues<'_>, r: &BatchValues<'_>, rows: usize) -> Option<TruthValues> {
    let order = |l: f64, r: f64| l.partial_cmp(&r).unwrap_or(Ordering::Equal);
    Some(zip(rows, &l.doubles()?, &r.doubles()?, |l, r| {
        Some(op.holds(order(l, r)))
    }))
}

fn times(op: CmpOp, l: &BatchValues<'_>, r: &BatchValues<'_>) -> Option<TruthValues> {
    fn packed<'a>(values: &'a BatchValues<'_>) -> Option<&'a [u64]> {
        match values {
            BatchValues::Each(column) => match &column.values {
                Of::Time { packed, .. } => Some(packed),
                _ => None,
            },
            BatchValues::One(_) => None,
        }
    }
    Some(match (l, r) {
        (BatchValues::One(_), BatchValues::One(_)) => return None,
        (one, each @ BatchValues::Each(_)) if matches!(one, BatchValues::One(_)) => {
            return times(op.swapped(), each, one);
        }
        (each, BatchValues::One(one)) => {
            let Datum::Time(one) = &**one else { return None };
            let one = one.to_packed();
            packed(each)?
                .iter()
                .map(|time| Some(op.holds(time.cmp(&one))))
                .collect()
        }
        (l, r) => {
            let both = packed(l)?.iter().zip(packed(r)?);
            both.map(|(l, r)| Some(op.holds(l.cmp(r)))).collect()
        }
    })
}

fn texts(op: CmpOp, collation: Collation, l: &BatchValues<'_>, r: &BatchValues<'_>) -> Option<TruthValues> {
    let (BatchValues::Each(column), other, op) = (match (l, r) {
        (BatchValues::One(_), each) => (each, l, op.swapped()),
        _ => (l, r, op),
    }) else {
        return None;
    };
    let Of::Text(texts) = &column.values else {
        return None;
    };
    let rows = 0..column.len();
    Some(match other {
        BatchValues::One(one) => {
            let Datum::Bytes(one) = &**one else { return None };
            if matches!(op, CmpOp::Eq | CmpOp::Ne) && collation.has_text_as_key() {
                // Most strings differ in their first byte or their length, which can be checked without a
                // function call.
                let (one, equal) = (collation.trimmed(one), op == CmpOp::Eq);
                let (data, first) = (&texts.data[..], one.first());
                let truth = |(start, end): &(u32, u32)| {
                    let text = &data[*start as usize..*end as usize];
                    let may_be = first.is_none() || text.first() == first;
                    Some((may_be && collation.trimmed(text) == one) == equal)
                };
                return Some(texts.places.iter().map(truth).collect());
            }
            rows.map(|at| Some(op.holds(collation.compare(texts.get(at), one))))
                .collect()
        }
        BatchValues::Each(other) => {
            let Of::Text(others) = &other.values else {
                return None;
            };
            rows.map(|at| Some(op.holds(collation.compare(texts.get(at), others.get(at)))))
                .collect()
        }
    })
}
