//! Plans statements against hypothetical table definitions without running them.

use ilmenite_error::Result;
use ilmenite_plan::PlannedStatement;
use ilmenite_planner::PlanMode;
use ilmenite_store::Timestamp;

use crate::context::SessionContext;
use crate::statement::{StatementTables, eval_context, is_dml, plan};

pub struct HypotheticalPlanner<'a> {
    ctx: &'a SessionContext,
    statement: &'a ilmenite_parser::sql::Statement,
    pub tables: StatementTables,
    has_params: bool,
}

impl<'a> HypotheticalPlanner<'a> {
    pub async fn new(
        ctx: &'a SessionContext,
        statement: &'a ilmenite_parser::sql::Statement,
        has_params: bool,
    ) -> Result<HypotheticalPlanner<'a>> {
        Ok(HypotheticalPlanner {
            ctx,
            statement,
            tables: StatementTables::to_describe(ctx, statement).await?,
            has_params,
        })
    }

    pub async fn plan(&self) -> Result<PlannedStatement> {
        // Yield between plans, because the planner never yields and callers build many hypothetical plans in
        // a row.
        tokio::task::yield_now().await;
        self.ctx.statement.check()?;
        let mode = PlanMode {
            describing: self.has_params,
            keep: self.has_params,
            ..PlanMode::default()
        };
        let eval = eval_context(self.ctx, is_dml(self.statement), &[]);
        plan(
            self.ctx,
            self.statement,
            &self.tables,
            &eval,
            Timestamp::MAX,
            mode,
        )
        .await
    }
}

pub fn rows_read(planned: &PlannedStatement) -> f64 {
    let mut rows = 0.0;
    planned.outline(&mut |step| rows += step.rows_read);
    rows
}
