//! Plans statements against a hypothetical table definition without running them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ilmenite_catalog::TableRef;
use ilmenite_error::Result;
use ilmenite_parser::{Statement, parse_single};
use ilmenite_plan::PlannedStatement;
use ilmenite_planner::PlanMode;
use ilmenite_session::statement::{StatementTables, eval_context, is_dml, plan};
use ilmenite_session::summary::Sample;
use ilmenite_session::{NodeRequest, SessionContext};
use ilmenite_store::Timestamp;

/// The maximum number of a table's recorded statements to plan against a hypothetical table definition. The
/// statements with the highest total execution time are chosen.
const STATEMENTS_MAX: usize = 50;

pub(crate) struct HypotheticalPlanner<'a> {
    ctx: &'a SessionContext,
    statement: &'a sqlparser::ast::Statement,
    pub tables: StatementTables,
    has_params: bool,
}

impl<'a> HypotheticalPlanner<'a> {
    pub(crate) async fn new(
        ctx: &'a SessionContext,
        statement: &'a sqlparser::ast::Statement,
        has_params: bool,
    ) -> Result<HypotheticalPlanner<'a>> {
        Ok(HypotheticalPlanner {
            ctx,
            statement,
            tables: StatementTables::to_describe(ctx, statement).await?,
            has_params,
        })
    }

    pub(crate) async fn plan(&self) -> Result<PlannedStatement> {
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

pub(crate) fn rows_read(planned: &PlannedStatement) -> f64 {
    let mut rows = 0.0;
    planned.outline(&mut |step| rows += step.rows_read);
    rows
}

/// A previously executed statement whose plan would change.
pub(crate) struct ChangedPlan {
    pub digest_text: String,
    pub executions: u64,
    /// The estimated rows read with the current definition, and either the estimate or the planning error
    /// with the hypothetical definition.
    pub rows_read: (f64, Result<f64>),
}

/// Returns the statements whose plans would change if the table had the definition `supposed`. It considers
/// the statements in the statement summary that the user may see, from all nodes that respond.
pub(crate) async fn changed_plans(ctx: &mut SessionContext, supposed: &TableRef) -> Result<Vec<ChangedPlan>> {
    let view = ctx.engine.catalog.view();
    let Some(schema) = view.schema_of(supposed.id) else {
        return Ok(Vec::new());
    };
    let name = format!("{}.{}", schema.name.original, supposed.name.original);
    let user = ctx.only_of();
    let question = NodeRequest::Statements(user.map(str::to_owned));
    let reports = ctx.ask_all(ctx.engine.summary.statements(user), question).await?;
    // Maps (database, digest) to a sample, the execution count and the total time in nanoseconds.
    let mut seen: BTreeMap<_, (Sample, u64, u64)> = BTreeMap::new();
    for row in reports
        .into_iter()
        .filter_map(|(_, report)| report)
        .flat_map(|report| report.rows)
    {
        if let Some(key) = row.key.filter(|_| row.sample.tables.contains(&name)) {
            let all = seen
                .entry((key.database, key.digest))
                .or_insert((row.sample, 0, 0));
            (all.1, all.2) = (all.1 + row.totals.count, all.2 + row.totals.nanos);
        }
    }
    let mut seen: Vec<_> = seen.into_iter().collect();
    seen.sort_by_key(|(_, (.., nanos))| Reverse(*nanos));
    let mut changed = Vec::new();
    for ((database, _), (sample, executions, _)) in seen.into_iter().take(STATEMENTS_MAX) {
        let own = std::mem::replace(&mut ctx.database, database);
        let rows_read = both_ways(ctx, &sample.text, supposed).await;
        ctx.database = own;
        ctx.statement.check()?;
        changed.extend(rows_read.map(|rows_read| ChangedPlan {
            digest_text: sample.digest_text,
            executions,
            rows_read,
        }));
    }
    Ok(changed)
}

/// Plans a statement with the current and the hypothetical definition, and returns both estimates of rows
/// read. Returns `None` if the plan is unchanged, or if the statement cannot be planned, for example because
/// its text was truncated or the user lacks privileges.
async fn both_ways(ctx: &SessionContext, text: &str, supposed: &TableRef) -> Option<(f64, Result<f64>)> {
    let parsed = parse_single(text.as_bytes(), ctx.lex_mode()).ok()?;
    let Statement::Query(statement) = &parsed.statement else {
        return None;
    };
    let mut trial = HypotheticalPlanner::new(ctx, statement, parsed.params > 0)
        .await
        .ok()?;
    let present = trial.plan().await.ok()?;
    trial.tables.suppose(supposed);
    match trial.plan().await {
        Ok(then) if then.digest() == present.digest() => None,
        then => Some((rows_read(&present), then.map(|then| rows_read(&then)))),
    }
}
