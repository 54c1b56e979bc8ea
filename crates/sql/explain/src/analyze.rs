//! EXPLAIN ANALYZE. As in MySQL, a DML statement finds its rows but does not write them.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_executor::Profile;
use ilmenite_parser::sql::Statement;
use ilmenite_plan::{InsertSource, Node, NodeKind, PlannedStatement, PlannedStatementKind, QueryPlan};
use ilmenite_planner::PlanMode;
use ilmenite_session::SessionContext;
use ilmenite_session::statement::{
    DiscardSink, StatementTables, access, check_read_only, eval_context, is_dml, plan, run_planned,
};
use ilmenite_types::Datum;

use crate::{ExplainResult, MysqlFormat, RangeCounts, builder, tree};

/// Runs the reading part of a statement, and returns its plan with the measurements.
pub async fn analyze(
    ctx: &mut SessionContext,
    statement: &Statement,
    params: &[Datum],
) -> Result<ExplainResult> {
    ctx.txn.set_statement(ctx.statement.text.clone());
    let tables = StatementTables::of(ctx, statement).await?;
    check_read_only(ctx, statement, &tables)?;
    let work = ctx
        .txn
        .statement(&ctx.vars, access(ctx, statement, &tables))
        .await?;
    let eval = eval_context(ctx, is_dml(statement), params);
    let mode = PlanMode {
        explains: true,
        ..PlanMode::default()
    };
    let planned = plan(ctx, statement, &tables, &eval, work.read_ts, mode).await?;
    let heading = tree::heading(&planned);
    let planned = without_writes(planned);
    let profile = Arc::<Profile>::default();
    Box::pin(
        profile
            .clone()
            .of(run_planned(ctx, &planned, &eval, work, &mut DiscardSink)),
    )
    .await?;
    let (_, ids) = builder::build(&planned, &eval, &RangeCounts::default());
    let text = tree::text(&planned, heading, &ids, Some(&profile));
    Ok((MysqlFormat::Tree.columns(), vec![vec![Datum::text(text)]]))
}

/// Turns a DML plan into the query for its input rows.
fn without_writes(planned: PlannedStatement) -> PlannedStatement {
    let (root, subqueries) = match planned.kind {
        PlannedStatementKind::Query { .. } => return planned,
        PlannedStatementKind::Update(plan) => (plan.rows, plan.subqueries),
        PlannedStatementKind::Delete(plan) => (plan.rows, plan.subqueries),
        PlannedStatementKind::Insert(plan) => match plan.source {
            InsertSource::Query(query) => (query.root, plan.subqueries),
            InsertSource::Values(..) => (Node::new(1.0, NodeKind::Dual { width: 0 }), plan.subqueries),
        },
    };
    let plan = Box::new(QueryPlan {
        // `sql_select_limit` does not apply to DML.
        has_limit: true,
        ..QueryPlan::of(root, Vec::new())
    });
    PlannedStatement {
        kind: PlannedStatementKind::Query { plan, subqueries },
        ..planned
    }
}
