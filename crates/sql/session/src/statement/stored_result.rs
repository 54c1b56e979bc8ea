//! Runs the queries whose result the server stores: SELECT … INTO, which stops at its second row, and the query of
//! a cursor, whose rows count against the memory quota.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::ErrorClass;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{OkInfo, ResultSink, Row, StatementOutcome};
use ilmenite_expr::UserVariable;
use ilmenite_parser::sql::Statement;
use ilmenite_plan::ResultColumn;
use ilmenite_program::{RowBuffer, Target};
use ilmenite_types::Datum;
use jiff::tz::TimeZone;

use super::prepared::{PreparedPlan, run_prepared};
use crate::context::SessionContext;
use crate::program_state::{ResultUse, convert_instant};

/// The destination of a query's rows.
pub struct StoredResult<'a> {
    buffer: RowBuffer,
    /// The variables of SELECT … INTO. A cursor has none.
    targets: &'a [Target],
    /// The time zone in which the query computes its rows.
    zone: TimeZone,
}

/// Makes the session send results to the client again, even if the query is abandoned.
struct StoringSession<'a>(&'a mut SessionContext);

impl Drop for StoringSession<'_> {
    fn drop(&mut self) {
        self.0.program_state.result_use = ResultUse::Sent;
        self.0.program_state.frame.into_targets.clear();
    }
}

impl<'a> StoredResult<'a> {
    pub fn new(ctx: &SessionContext, targets: &'a [Target]) -> Self {
        let buffer = RowBuffer {
            types: Vec::new(),
            rows: VecDeque::new(),
            failure: None,
            memory: ctx.memory.empty_reservation(),
        };
        StoredResult {
            buffer,
            targets,
            zone: TimeZone::UTC,
        }
    }

    /// Runs the query. SELECT … INTO fails with error 1172 if it has a second row.
    pub async fn fill(
        &mut self,
        ctx: &mut SessionContext,
        query: &Statement,
        plan: &mut Option<PreparedPlan>,
        params: &[Datum],
    ) -> Result<StatementOutcome> {
        self.zone = ctx.vars.time_zone.clone();
        let session = StoringSession(ctx);
        let state = &mut session.0.program_state;
        state.result_use = ResultUse::Stored;
        self.targets.clone_into(&mut state.frame.into_targets);
        run_prepared(session.0, query, plan, params, self).await
    }

    /// Returns the rows, given the outcome of `fill`. An error is postponed until the first row is assigned.
    pub fn into_rows(mut self, outcome: Result<StatementOutcome>) -> Result<RowBuffer> {
        match outcome {
            Err(error)
                if self.targets.is_empty()
                    || self.buffer.rows.is_empty()
                    || error.class() != ErrorClass::User =>
            {
                return Err(error);
            }
            outcome => self.buffer.failure = outcome.err(),
        }
        Ok(self.buffer)
    }
}

/// Runs a client's `SELECT … INTO @a, @b`.
pub fn run_query_into<'a>(
    ctx: &'a mut SessionContext,
    query: &'a Statement,
    params: &'a [Datum],
    variables: &'a [String],
) -> BoxFuture<'a, Result<StatementOutcome>> {
    Box::pin(async move {
        let targets: Vec<_> = variables.iter().cloned().map(Target::User).collect();
        let mut result = StoredResult::new(ctx, &targets);
        let outcome = result.fill(ctx, query, &mut None, params).await;
        let has_row = result.into_rows(outcome)?.assign_only_row(|at, mut typed| {
            convert_instant(
                &mut typed.value,
                &typed.field_type,
                &TimeZone::UTC,
                &ctx.vars.time_zone,
            );
            let variable = UserVariable::new(typed.value, &typed.field_type);
            ctx.user_vars.insert(variables[at].clone(), variable);
            Ok(())
        })?;
        if !has_row {
            ctx.warnings.warn(&Error::no_data());
        }
        Ok(StatementOutcome {
            affected: has_row.into(),
            ..StatementOutcome::default()
        })
    })
}

#[boxed_async]
impl ResultSink for StoredResult<'_> {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()> {
        self.buffer.types = columns.iter().map(|column| column.field_type.clone()).collect();
        Ok(())
    }

    async fn rows(&mut self, rows: &[Row]) -> Result<()> {
        let buffer = &mut self.buffer;
        for row in rows {
            if self.targets.is_empty() {
                let values: usize = row.iter().map(Datum::memory_bytes).sum();
                buffer.memory.grow((size_of::<Row>() + values) as u64)?;
            } else if !buffer.rows.is_empty() {
                return Err(Error::too_many_rows());
            }
            let mut row = row.clone();
            for (value, field_type) in row.iter_mut().zip(&buffer.types) {
                convert_instant(value, field_type, &self.zone, &TimeZone::UTC);
            }
            buffer.rows.push_back(row);
        }
        Ok(())
    }

    async fn finish(&mut self, _info: OkInfo) -> Result<()> {
        Ok(())
    }

    async fn request_file(&mut self, _name: &str) -> Result<()> {
        Err(Error::local_infile_disabled())
    }

    async fn read_file(&mut self) -> Result<Bytes> {
        Err(Error::local_infile_disabled())
    }
}
