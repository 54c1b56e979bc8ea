//! Vectorized arithmetic.

use std::borrow::Cow;
use std::cell::Cell;
use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_kernel::arith::{self, ArithOp, NumberKind};
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::types;
use ilmenite_types::column::Values as Of;
use ilmenite_types::{Column, Datum};

use super::{Batch, BatchValues};
use crate::node::Expr;

/// A numeric operand: either one constant for all rows, or one value per row.
pub(super) enum NumericOperand<'a, T: Copy> {
    One(T),
    Each(Cow<'a, [T]>),
}

/// Applies `f` to the pair of operands of each row.
pub(super) fn zip<T: Copy, R>(
    rows: usize,
    l: &NumericOperand<'_, T>,
    r: &NumericOperand<'_, T>,
    f: impl Fn(T, T) -> R,
) -> Vec<R> {
    match (l, r) {
        (NumericOperand::Each(l), NumericOperand::Each(r)) => {
            l.iter().zip(r.iter()).map(|(l, r)| f(*l, *r)).collect()
        }
        (NumericOperand::Each(l), NumericOperand::One(r)) => l.iter().map(|l| f(*l, *r)).collect(),
        (NumericOperand::One(l), NumericOperand::Each(r)) => r.iter().map(|r| f(*l, *r)).collect(),
        (NumericOperand::One(l), NumericOperand::One(r)) => (0..rows).map(|_| f(*l, *r)).collect(),
    }
}

/// Works like `zip`, but returns `None` if `f` returns `None` for any row.
fn zip_checked<T: Copy + Default>(
    rows: usize,
    l: &NumericOperand<'_, T>,
    r: &NumericOperand<'_, T>,
    f: impl Fn(T, T) -> Option<T>,
) -> Option<Vec<T>> {
    let failed = Cell::new(false);
    let computed = zip(rows, l, r, |l, r| {
        f(l, r).unwrap_or_else(|| {
            failed.set(true);
            T::default()
        })
    });
    (!failed.get()).then_some(computed)
}

/// Multiplies with an overflow check. If both factors fit in 64 bits, this takes a single instruction.
#[inline]
fn product(l: i128, r: i128) -> Option<i128> {
    match (i64::try_from(l), i64::try_from(r)) {
        (Ok(l), Ok(r)) => Some(i128::from(l) * i128::from(r)),
        _ => l.checked_mul(r),
    }
}

impl BatchValues<'_> {
    pub(super) fn ints(&self) -> Option<NumericOperand<'_, i64>> {
        match self {
            BatchValues::One(value) => match &**value {
                Datum::Int(value) => Some(NumericOperand::One(*value)),
                _ => None,
            },
            BatchValues::Each(column) => match &column.values {
                Of::Int(values) => Some(NumericOperand::Each(Cow::Borrowed(values))),
                _ => None,
            },
        }
    }

    pub(super) fn doubles(&self) -> Option<NumericOperand<'_, f64>> {
        match self {
            BatchValues::One(value) => match &**value {
                Datum::Double(value) => Some(NumericOperand::One(*value)),
                Datum::Int(value) => Some(NumericOperand::One(*value as f64)),
                _ => None,
            },
            BatchValues::Each(column) => match &column.values {
                Of::Double(values) => Some(NumericOperand::Each(Cow::Borrowed(values))),
                _ => None,
            },
        }
    }

    /// Returns the scale of integer or decimal values, and `None` for other types.
    pub(super) fn scale(&self) -> Option<u8> {
        match self {
            BatchValues::One(value) => match &**value {
                Datum::Int(_) | Datum::UInt(_) => Some(0),
                Datum::Decimal(value) => Some(value.scale()),
                _ => None,
            },
            BatchValues::Each(column) => match &column.values {
                Of::Int(_) | Of::UInt(_) => Some(0),
                Of::Decimal { scale, .. } => Some(*scale),
                _ => None,
            },
        }
    }

    /// Returns integer or decimal values multiplied by 10^`scale`. Returns `None` if `scale` is below the
    /// values' own scale or a result overflows.
    pub(super) fn unscaled(&self, scale: u8) -> Option<NumericOperand<'_, i128>> {
        let factor = 10i128.checked_pow(u32::from(scale.checked_sub(self.scale()?)?))?;
        match self {
            BatchValues::One(value) => {
                let number = match &**value {
                    Datum::Int(value) => i128::from(*value),
                    Datum::UInt(value) => i128::from(*value),
                    Datum::Decimal(value) => value.to_unscaled()?,
                    _ => return None,
                };
                Some(NumericOperand::One(number.checked_mul(factor)?))
            }
            BatchValues::Each(column) => {
                let scaled: Option<Vec<i128>> = match &column.values {
                    Of::Decimal { unscaled, .. } if factor == 1 => {
                        return Some(NumericOperand::Each(Cow::Borrowed(unscaled)));
                    }
                    Of::Decimal { unscaled, .. } => {
                        unscaled.iter().map(|value| product(*value, factor)).collect()
                    }
                    Of::Int(values) => {
                        let scaled = values.iter().map(|value| product(i128::from(*value), factor));
                        scaled.collect()
                    }
                    Of::UInt(values) => {
                        let scaled = values.iter().map(|value| product(i128::from(*value), factor));
                        scaled.collect()
                    }
                    _ => None,
                };
                Some(NumericOperand::Each(Cow::Owned(scaled?)))
            }
        }
    }

    /// Returns the per-row NULL flags. An empty slice means that no row is flagged.
    pub(super) fn nulls(&self) -> &[bool] {
        match self {
            BatchValues::One(_) => &[],
            BatchValues::Each(column) => column.nulls(),
        }
    }
}

impl Expr {
    /// Evaluates an arithmetic operator over a batch. Falls back to row-at-a-time evaluation if there is no
    /// specialized loop, a result overflows, or a warning may be needed. `kind` is `None` for signed
    /// integers.
    pub(super) fn arith_columns<'a>(
        &'a self,
        op: ArithOp,
        kind: Option<NumberKind>,
        batch: &Batch,
        rows: &[u32],
        ctx: &'a EvalContext,
    ) -> Result<BatchValues<'a>> {
        let (l, r) = (
            self.args[0].values(batch, rows, ctx)?,
            self.args[1].values(batch, rows, ctx)?,
        );
        let computed = match kind {
            None => ints(op, &l, &r, rows.len()),
            Some(NumberKind::Decimal) => decimals(op, &l, &r, rows.len()),
            Some(NumberKind::Real) => doubles(op, &l, &r, rows.len()),
            Some(NumberKind::Int) => None,
        };
        let Some(computed) = computed else {
            let kind = kind.unwrap_or(NumberKind::Int);
            let datum = |at| arith::arith(self.target(), op, kind, &l.datum(at), &r.datum(at), ctx);
            let datums = (0..rows.len()).map(datum).collect::<Result<_>>()?;
            return Ok(BatchValues::Each(Arc::new(Column::of_datums(datums))));
        };
        let nulls = either(l.nulls(), r.nulls());
        Ok(BatchValues::Each(Arc::new(Column::with_nulls(computed, nulls))))
    }
}

/// Combines the NULL flags of two operands: a row is NULL if either operand is NULL.
fn either(l: &[bool], r: &[bool]) -> Vec<bool> {
    match (l, r) {
        ([], nulls) | (nulls, []) => nulls.to_vec(),
        _ => l.iter().zip(r).map(|(l, r)| *l || *r).collect(),
    }
}

fn ints(op: ArithOp, l: &BatchValues<'_>, r: &BatchValues<'_>, rows: usize) -> Option<Of> {
    zip_checked(rows, &l.ints()?, &r.ints()?, |l, r| op.on_ints(l, r)).map(Of::Int)
}

fn decimals(op: ArithOp, l: &BatchValues<'_>, r: &BatchValues<'_>, rows: usize) -> Option<Of> {
    let (ls, rs) = (l.scale()?, r.scale()?);
    let (ls, rs, scale) = match op {
        ArithOp::Add | ArithOp::Sub => (ls.max(rs), ls.max(rs), ls.max(rs)),
        ArithOp::Mul if i32::from(ls + rs) <= types::MAX_DECIMAL_SCALE => (ls, rs, ls + rs),
        _ => return None,
    };
    let (l, r) = (l.unscaled(ls)?, r.unscaled(rs)?);
    let unscaled = match op {
        ArithOp::Add => zip_checked(rows, &l, &r, i128::checked_add)?,
        ArithOp::Sub => zip_checked(rows, &l, &r, i128::checked_sub)?,
        _ => zip_checked(rows, &l, &r, product)?,
    };
    Some(Of::Decimal { unscaled, scale })
}

fn doubles(op: ArithOp, l: &BatchValues<'_>, r: &BatchValues<'_>, rows: usize) -> Option<Of> {
    let (l, r) = (l.doubles()?, r.doubles()?);
    let computed = match op {
        ArithOp::Add => zip(rows, &l, &r, |l, r| l + r),
        ArithOp::Sub => zip(rows, &l, &r, |l, r| l - r),
        ArithOp::Mul => zip(rows, &l, &r, |l, r| l * r),
        _ => return None,
    };
    computed
        .iter()
        .all(|value| value.is_finite())
        .then_some(Of::Double(computed))
}
