//! Vectorized evaluation of expressions and aggregates over columnar batches.
//!
//! The most common operators have loops specialized by value type. All other expressions and value types fall
//! back to row-at-a-time evaluation, so both paths give the same results. Only expressions that depend on
//! nothing but the row can be vectorized; see [`Expr::is_vectorizable`].

mod aggregate;
mod arith;
mod case;
mod condition;
mod int_keys;
mod keys;
mod short_keys;
mod text;

use std::borrow::Cow;
use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::{types, value};
use ilmenite_types::{Column, Datum, TypeCode};

use crate::node::{Expr, Op};

pub use aggregate::GroupedStates;
pub use int_keys::NO_KEY;
pub use keys::KeyTable;

/// The size up to which the strings that are computed for a batch need no memory reservation.
const UNRESERVED_TEXT_BYTES: u64 = 2 << 20;
/// The length in characters up to which a computed string counts as short.
const SHORT_TEXT: i32 = 1024;

/// A batch of rows in columnar form. `columns` has one entry per row slot, and `None` means that the column
/// is entirely NULL.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    pub rows: usize,
    pub columns: Vec<Option<Arc<Column>>>,
}

impl Batch {
    pub fn new(rows: usize, width: usize) -> Batch {
        Batch {
            rows,
            columns: vec![None; width],
        }
    }

    /// Transposes rows into a batch. All rows must have the same width.
    pub fn of_rows(rows: Vec<Vec<Datum>>) -> Batch {
        let mut batch = Batch::new(rows.len(), rows.first().map_or(0, Vec::len));
        let mut columns = vec![Vec::with_capacity(rows.len()); batch.columns.len()];
        for row in rows {
            columns
                .iter_mut()
                .zip(row)
                .for_each(|(column, datum)| column.push(datum));
        }
        for (column, datums) in batch.columns.iter_mut().zip(columns) {
            *column = Some(Arc::new(Column::of_datums(datums)));
        }
        batch
    }

    /// Copies strings that are small slices of a larger buffer, so that the batch does not keep that buffer
    /// alive.
    pub fn compact(&mut self) {
        for column in self.columns.iter_mut().flatten() {
            // Skip non-string columns: if one is shared, `make_mut` would copy it needlessly.
            if matches!(column.values, ilmenite_types::column::Values::Text(_)) {
                Arc::make_mut(column).compact();
            }
        }
    }

    /// Returns a batch with only the rows at the given indexes, which must be in ascending order.
    pub fn take(&self, rows: &[u32]) -> Batch {
        if rows.len() == self.rows {
            return self.clone();
        }
        let take = |column: &Option<Arc<Column>>| column.as_ref().map(|column| Arc::new(column.take(rows)));
        Batch {
            rows: rows.len(),
            columns: self.columns.iter().map(take).collect(),
        }
    }

    /// Returns the values of the selected `rows` in one column, or `None` if the column is entirely NULL.
    fn selected(&self, slot: usize, rows: &[u32]) -> Option<Arc<Column>> {
        let column = self.columns.get(slot)?.as_ref()?;
        Some(match rows.len() == self.rows {
            true => column.clone(),
            false => Arc::new(column.take(rows)),
        })
    }

    pub fn row(&self, at: usize) -> Vec<Datum> {
        let datum = |column: &Option<Arc<Column>>| column.as_ref().map_or(Datum::Null, |c| c.datum(at));
        self.columns.iter().map(datum).collect()
    }

    /// Returns the approximate memory used, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.columns
            .iter()
            .flatten()
            .map(|column| column.memory_bytes())
            .sum()
    }
}

/// The values of an expression for the selected rows of a batch.
#[derive(Debug, Clone)]
pub(crate) enum BatchValues<'a> {
    /// A single value that applies to every row.
    One(Cow<'a, Datum>),
    Each(Arc<Column>),
}

impl BatchValues<'_> {
    pub(crate) fn datum(&self, at: usize) -> Cow<'_, Datum> {
        match self {
            BatchValues::One(value) => Cow::Borrowed(value),
            BatchValues::Each(column) => Cow::Owned(column.datum(at)),
        }
    }

    fn is_null(&self, at: usize) -> bool {
        match self {
            BatchValues::One(value) => value.is_null(),
            BatchValues::Each(column) => column.is_null(at),
        }
    }

    fn into_column(self, rows: usize) -> Arc<Column> {
        match self {
            BatchValues::One(value) => Arc::new(Column::of_datums(vec![value.into_owned(); rows])),
            BatchValues::Each(column) => column,
        }
    }
}

impl Expr {
    /// Returns whether the expression can be evaluated in vectorized form on any thread, once its subqueries
    /// have run.
    ///
    /// This excludes blocking functions, correlated subqueries and volatile expressions. It also excludes
    /// computations on long values, because a whole batch of such values would take too much memory and time.
    pub fn is_vectorizable(&self) -> bool {
        let suits = match &self.op {
            Op::Subquery { fixed: false, .. } | Op::Assign(_) | Op::Aggregate { .. } | Op::Window { .. } => {
                false
            }
            op => !op.is_volatile(),
        };
        suits && !self.may_wait() && !self.may_be_long() && self.args.iter().all(Expr::is_vectorizable)
    }

    /// Returns whether every intermediate value is short, or at most a few times as long as the columns that it
    /// is computed from. The memory for evaluating a batch is then proportional to the size of the batch.
    pub fn is_bounded_by_its_columns(&self) -> bool {
        if let Some((_, operand)) = self.text_operation() {
            return operand.is_bounded_by_its_columns();
        }
        let is_short = self.args.is_empty() || types::text_length(&self.ty) <= SHORT_TEXT;
        is_short && self.args.iter().all(Expr::is_bounded_by_its_columns)
    }

    /// Evaluates the expression like `eval` for the selected `rows`, which must be in ascending order.
    pub fn eval_column(&self, batch: &Batch, rows: &[u32], ctx: &EvalContext) -> Result<Arc<Column>> {
        Ok(self.shown_values(batch, rows, ctx)?.into_column(rows.len()))
    }

    /// Evaluates the expression for the selected `rows` like `eval_column`, but does not round a quotient to
    /// its type's scale, because comparisons use the unrounded value.
    pub fn exact_column(&self, batch: &Batch, rows: &[u32], ctx: &EvalContext) -> Result<Arc<Column>> {
        Ok(self.values(batch, rows, ctx)?.into_column(rows.len()))
    }

    /// Evaluates the expression for the selected `rows`, and rounds decimals to the scale of the expression's
    /// type.
    fn shown_values<'a>(
        &'a self,
        batch: &Batch,
        rows: &[u32],
        ctx: &'a EvalContext,
    ) -> Result<BatchValues<'a>> {
        let values = self.values(batch, rows, ctx)?;
        if self.ty.tp != TypeCode::NewDecimal || self.ty.decimal < 0 {
            return Ok(values);
        }
        let rounded = |datum: Datum| match datum {
            Datum::Decimal(d) if i32::from(d.scale()) != self.ty.decimal => {
                Datum::Decimal(value::round_decimal(&d, self.ty.decimal))
            }
            other => other,
        };
        Ok(match values {
            BatchValues::One(value) => BatchValues::One(Cow::Owned(rounded(value.into_owned()))),
            BatchValues::Each(column) => match &column.values {
                ilmenite_types::column::Values::Decimal { scale, .. }
                    if i32::from(*scale) == self.ty.decimal =>
                {
                    BatchValues::Each(column)
                }
                _ => {
                    let datums = (0..column.len()).map(|at| rounded(column.datum(at))).collect();
                    BatchValues::Each(Arc::new(Column::of_datums(datums)))
                }
            },
        })
    }

    /// Evaluates the expression like `eval_exact` for the selected `rows`.
    pub(crate) fn values<'a>(
        &'a self,
        batch: &Batch,
        rows: &[u32],
        ctx: &'a EvalContext,
    ) -> Result<BatchValues<'a>> {
        Ok(match &self.op {
            Op::Const { .. } | Op::Param(_) | Op::Outer { .. } => BatchValues::One(self.eval_ref(&[], ctx)?),
            Op::Subquery { .. } if self.args.is_empty() => {
                BatchValues::One(Cow::Owned(self.eval_exact(&[], ctx)?))
            }
            Op::Column { slot, .. } => match batch.selected(*slot, rows) {
                Some(column) => BatchValues::Each(column),
                None => BatchValues::One(Cow::Owned(Datum::Null)),
            },
            Op::ArithInt(op) => self.arith_columns(*op, None, batch, rows, ctx)?,
            Op::Arith(op, kind) if !self.args.iter().any(Expr::chooses_own_number) => {
                self.arith_columns(*op, Some(*kind), batch, rows, ctx)?
            }
            Op::Case => self.case_columns(batch, rows, ctx)?,
            Op::Func(_) | Op::Cast { .. } | Op::Collate => match self.text_column(batch, rows, ctx) {
                Some(texts) => BatchValues::Each(texts),
                None => self.values_by_row(batch, rows, ctx)?,
            },
            _ if self.has_truths() => {
                let truths = self.truths(batch, rows, ctx)?;
                let datum = |truth: Option<bool>| truth.map_or(Datum::Null, |b| Datum::Int(b.into()));
                BatchValues::Each(Arc::new(Column::of_datums(
                    truths.into_iter().map(datum).collect(),
                )))
            }
            _ => self.values_by_row(batch, rows, ctx)?,
        })
    }

    fn values_by_row<'a>(&self, batch: &Batch, rows: &[u32], ctx: &EvalContext) -> Result<BatchValues<'a>> {
        let (mut first, mut slots) = (None, Vec::new());
        self.slots(&mut slots);
        // Constant folding leaves expressions that depend on the statement, such as `CAST('…' AS DATE)` and
        // `NOW() - INTERVAL ? DAY`. One evaluation serves all rows, unless each row must raise a warning.
        if slots.is_empty() && !rows.is_empty() {
            let warnings = ctx.warnings.count();
            let value = self.eval_exact(&[], ctx)?;
            if ctx.warnings.count() == warnings {
                return Ok(BatchValues::One(Cow::Owned(value)));
            }
            first = Some(value);
        }
        let (mut memory, mut unreserved) = (ctx.memory.empty_reservation(), 0);
        let datums = self.by_row(batch, rows, |row| {
            let value = first.take().map_or_else(|| self.eval_exact(row, ctx), Ok)?;
            if let Datum::Bytes(text) = &value {
                unreserved += text.len() as u64;
            }
            if unreserved > UNRESERVED_TEXT_BYTES {
                memory.grow(std::mem::take(&mut unreserved))?;
            }
            Ok(value)
        })?;
        Ok(BatchValues::Each(Arc::new(Column::of_datums(datums))))
    }

    /// Calls `eval` for each selected row. Only the slots that this expression reads are filled in; the other
    /// slots are NULL.
    fn by_row<T>(
        &self,
        batch: &Batch,
        rows: &[u32],
        mut eval: impl FnMut(&[Datum]) -> Result<T>,
    ) -> Result<Vec<T>> {
        let mut slots = Vec::new();
        self.slots(&mut slots);
        let columns: Vec<(usize, &Column)> = slots
            .into_iter()
            .filter_map(|slot| Some((slot, &**batch.columns.get(slot)?.as_ref()?)))
            .collect();
        let mut row = vec![Datum::Null; batch.columns.len()];
        rows.iter()
            .map(|at| {
                for (slot, column) in &columns {
                    row[*slot] = column.datum(*at as usize);
                }
                eval(&row)
            })
            .collect()
    }

    /// Adds the row slots that the expression reads to `into`, without duplicates.
    pub fn slots(&self, into: &mut Vec<usize>) {
        if let Op::Column { slot, .. } = &self.op
            && !into.contains(slot)
        {
            into.push(*slot);
        }
        self.args.iter().for_each(|arg| arg.slots(into));
    }
}

/// Returns the subset of `rows` for which all conditions are true.
pub fn rows_where(
    conditions: &[Expr],
    batch: &Batch,
    mut rows: Vec<u32>,
    ctx: &EvalContext,
) -> Result<Vec<u32>> {
    for condition in conditions {
        if rows.is_empty() {
            break;
        }
        let truths = condition.truths(batch, &rows, ctx)?;
        // Remove the rejected rows from the selection without a branch, because the CPU would often
        // mispredict it.
        let mut kept = 0;
        for (at, truth) in truths.iter().enumerate() {
            rows[kept] = rows[at];
            kept += usize::from(*truth == Some(true));
        }
        rows.truncate(kept);
    }
    Ok(rows)
}
