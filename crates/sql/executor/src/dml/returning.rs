//! Collects the rows of a RETURNING clause. They are sent only when the statement has succeeded, because an attempt
//! may be repeated.

use ilmenite_error::Result;
use ilmenite_plan::{EvalRequirements, Returning};

use super::context::DmlContext;
use crate::attempt::AttemptResult;
use crate::env::StatementEnv;
use crate::result::Row;
use crate::runtime::{MemoryGuard, detach, row_bytes};

pub(crate) struct ReturnedRows<'a> {
    clause: &'a Returning,
    rows: Vec<Row>,
    memory: MemoryGuard,
}

impl<'a> ReturnedRows<'a> {
    pub(crate) fn new(clause: &'a Returning, env: &StatementEnv<'_>) -> Self {
        ReturnedRows {
            clause,
            rows: Vec::new(),
            memory: MemoryGuard::of(env.statement),
        }
    }

    pub(crate) fn finish(self, write: AttemptResult) -> AttemptResult {
        AttemptResult::Returned {
            write: Box::new(write),
            columns: self.clause.columns.clone(),
            rows: self.rows,
        }
    }
}

impl DmlContext<'_> {
    /// Evaluates the RETURNING clause, if there is one. `row` gives the public columns in the statement's time zone.
    pub(super) async fn returning(&mut self, row: impl FnOnce() -> Result<Row>) -> Result<Option<Row>> {
        let Some(clause) = self.returned.as_ref().map(|returned| returned.clause) else {
            return Ok(None);
        };
        let (row, mut values) = (row()?, Row::with_capacity(clause.items.len()));
        for item in &clause.items {
            let value = || item.eval(&row, self.work.write.eval);
            values.push(Box::pin(self.evaluate(&EvalRequirements::of([item]), &row, value)).await?);
        }
        detach(&mut values);
        Ok(Some(values))
    }

    /// Adds the values that `returning` gave to the result.
    pub(super) fn add_returned(&mut self, values: Option<Row>) -> Result<()> {
        if let (Some(returned), Some(values)) = (&mut self.returned, values) {
            returned.memory.grow(row_bytes(&values))?;
            returned.rows.push(values);
        }
        Ok(())
    }

    /// Adds a row that has been written to the result.
    pub(super) async fn return_row(&mut self, row: impl FnOnce() -> Result<Row>) -> Result<()> {
        let values = self.returning(row).await?;
        self.add_returned(values)
    }
}
