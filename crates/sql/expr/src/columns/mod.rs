//! Expressions over many rows at once, each column's values side by side.
//!
//! The commonest operators have loops of their own here, by kind of value; every other expression, and every value of a kind
//! they do not know, is evaluated row by row, so that both ways give the same. Only what needs nothing but the row may be
//! evaluated so: see [`Expr::suits_columns`].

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
use ilmenite_types::{Column, Datum, TypeCode};

use crate::context::EvalContext;
use crate::node::{Expr, Op};
use crate::value;

pub use aggregate::GroupedStates;
pub use int_keys::NO_KEY;
pub use keys::KeyTable;

/// Rows by columns: for each slot its values, or `None` where all are NULL.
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

    /// Of whole rows, all as wide as the first.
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

    /// Gives strings memory of their own, where they are small parts of something larger.
    pub fn compact(&mut self) {
        for column in self.columns.iter_mut().flatten() {
            // Others may be shared, and would be copied for nothing.
            if matches!(column.values, ilmenite_types::column::Values::Text(_)) {
                Arc::make_mut(column).compact();
            }
        }
    }

    /// Of these rows.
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

    pub fn row(&self, at: usize) -> Vec<Datum> {
        let datum = |column: &Option<Arc<Column>>| column.as_ref().map_or(Datum::Null, |c| c.datum(at));
        self.columns.iter().map(datum).collect()
    }

    /// What it takes of memory, about.
    pub fn memory_bytes(&self) -> usize {
        self.columns
            .iter()
            .flatten()
            .map(|column| column.memory_bytes())
            .sum()
    }
}

/// The value of an expression for some rows.
#[derive(Debug, Clone)]
pub(crate) enum Values<'a> {
    /// The same for all.
    One(Cow<'a, Datum>),
    Each(Arc<Column>),
}

impl Values<'_> {
    pub(crate) fn datum(&self, at: usize) -> Cow<'_, Datum> {
        match self {
            Values::One(value) => Cow::Borrowed(value),
            Values::Each(column) => Cow::Owned(column.datum(at)),
        }
    }

    fn is_null(&self, at: usize) -> bool {
        match self {
            Values::One(value) => value.is_null(),
            Values::Each(column) => column.is_null(at),
        }
    }

    fn into_column(self, rows: usize) -> Arc<Column> {
        match self {
            Values::One(value) => Arc::new(Column::of_datums(vec![value.into_owned(); rows])),
            Values::Each(column) => column,
        }
    }
}

impl Expr {
    /// May it be evaluated for many rows at once, on any thread, its subqueries having been run? Not what waits, or runs
    /// subqueries for each row, gives something else each time, or computes with long values: many of those would take too much memory, and time.
    pub fn suits_columns(&self) -> bool {
        let suits = match &self.op {
            Op::Subquery { fixed: false, .. } | Op::Assign(_) | Op::Aggregate { .. } | Op::Window { .. } => {
                false
            }
            op => !op.is_volatile(),
        };
        suits && !self.may_wait() && !self.may_be_long() && self.args.iter().all(Expr::suits_columns)
    }

    /// `eval` for these rows, which are in their order.
    pub fn eval_column(&self, batch: &Batch, rows: &[u32], ctx: &EvalContext) -> Result<Arc<Column>> {
        Ok(self.shown_values(batch, rows, ctx)?.into_column(rows.len()))
    }

    /// The same with all digits that a quotient has, as comparisons see it.
    pub fn exact_column(&self, batch: &Batch, rows: &[u32], ctx: &EvalContext) -> Result<Arc<Column>> {
        Ok(self.values(batch, rows, ctx)?.into_column(rows.len()))
    }

    /// With a decimal's digits as its type shows them.
    fn shown_values<'a>(&'a self, batch: &Batch, rows: &[u32], ctx: &'a EvalContext) -> Result<Values<'a>> {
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
            Values::One(value) => Values::One(Cow::Owned(rounded(value.into_owned()))),
            Values::Each(column) => match &column.values {
                ilmenite_types::column::Values::Decimal { scale, .. }
                    if i32::from(*scale) == self.ty.decimal =>
                {
                    Values::Each(column)
                }
                _ => {
                    let datums = (0..column.len()).map(|at| rounded(column.datum(at))).collect();
                    Values::Each(Arc::new(Column::of_datums(datums)))
                }
            },
        })
    }

    /// `eval_exact` for these rows.
    pub(crate) fn values<'a>(
        &'a self,
        batch: &Batch,
        rows: &[u32],
        ctx: &'a EvalContext,
    ) -> Result<Values<'a>> {
        Ok(match &self.op {
            Op::Const { .. } | Op::Param(_) | Op::Outer { .. } => Values::One(self.eval_ref(&[], ctx)?),
            Op::Subquery { .. } if self.args.is_empty() => {
                Values::One(Cow::Owned(self.eval_exact(&[], ctx)?))
            }
            Op::Column { slot, .. } => match batch.columns.get(*slot) {
                Some(Some(column)) if rows.len() == batch.rows => Values::Each(column.clone()),
                Some(Some(column)) => Values::Each(Arc::new(column.take(rows))),
                _ => Values::One(Cow::Owned(Datum::Null)),
            },
            Op::ArithInt(op) => self.arith_columns(*op, None, batch, rows, ctx)?,
            Op::Arith(op, kind) if !self.args.iter().any(Expr::chooses_own_number) => {
                self.arith_columns(*op, Some(*kind), batch, rows, ctx)?
            }
            Op::Case => self.case_columns(batch, rows, ctx)?,
            Op::Func(def) => match self.parts_of_texts(def.name, batch, rows) {
                Some(parts) => Values::Each(Arc::new(parts)),
                None => self.values_by_row(batch, rows, ctx)?,
            },
            _ if self.has_truths() => {
                let truths = self.truths(batch, rows, ctx)?;
                let datum = |truth: Option<bool>| truth.map_or(Datum::Null, |b| Datum::Int(b.into()));
                Values::Each(Arc::new(Column::of_datums(
                    truths.into_iter().map(datum).collect(),
                )))
            }
            _ => self.values_by_row(batch, rows, ctx)?,
        })
    }

    fn values_by_row<'a>(&self, batch: &Batch, rows: &[u32], ctx: &EvalContext) -> Result<Values<'a>> {
        let datums = self.by_row(batch, rows, |row| self.eval_exact(row, ctx))?;
        Ok(Values::Each(Arc::new(Column::of_datums(datums))))
    }

    /// What `eval` makes of each of these rows, of which it is given what the expression reads.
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

    /// Adds the slots that it reads.
    pub fn slots(&self, into: &mut Vec<usize>) {
        if let Op::Column { slot, .. } = &self.op
            && !into.contains(slot)
        {
            into.push(*slot);
        }
        self.args.iter().for_each(|arg| arg.slots(into));
    }
}

/// Those of `rows` for which all conditions hold.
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
        // Without a branch, which would be guessed wrong all the time.
        let mut kept = 0;
        for (at, truth) in truths.iter().enumerate() {
            rows[kept] = rows[at];
            kept += usize::from(*truth == Some(true));
        }
        rows.truncate(kept);
    }
    Ok(rows)
}
