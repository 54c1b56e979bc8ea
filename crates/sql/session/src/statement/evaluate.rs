//! Evaluates standalone expressions, as used in SET, DO, KILL and the options of ADMIN statements.

use futures::future::BoxFuture;
use ilmenite_error::{Error, Result};
use ilmenite_expr::UserVariable;
use ilmenite_parser::literal_value;
use ilmenite_parser::sql::Expr;
use ilmenite_planner::{PlanEnv, PlanMode};
use ilmenite_types::Datum;

use super::collecting_sink::CollectingSink;
use super::eval_context::{build_options, eval_context};
use super::run::run_planned;
use super::tables::{PlanView, StatementTables};
use crate::context::SessionContext;

/// Evaluates an expression that may contain subqueries, functions and variables. A column reference fails
/// with error 1054.
pub async fn evaluate(ctx: &mut SessionContext, expr: &Expr, params: &[Datum]) -> Result<Datum> {
    Ok(evaluate_variable(ctx, expr, params).await?.value)
}

/// Evaluates a standalone expression into a value with its collation, as a user variable stores it.
pub fn evaluate_variable<'a>(
    ctx: &'a mut SessionContext,
    expr: &'a Expr,
    params: &'a [Datum],
) -> BoxFuture<'a, Result<UserVariable>> {
    Box::pin(async move {
        if let Some(value) = literal_value(expr) {
            let collation = ctx.vars.collation_connection;
            return Ok(UserVariable { value, collation });
        }
        ctx.program_state.frame.is_in_expression = true;
        let result = compute(ctx, expr, params).await;
        ctx.program_state.frame.is_in_expression = false;
        ctx.txn.statement_done();
        result
    })
}

async fn compute(ctx: &mut SessionContext, expr: &Expr, params: &[Datum]) -> Result<UserVariable> {
    let tables = StatementTables::of_expr(ctx, expr).await?;
    let work = ctx.txn.statement(&ctx.vars, tables.to_read(ctx)).await?;
    let eval = eval_context(ctx, false, params);
    let view = PlanView::new(ctx, &tables);
    let env = PlanEnv::new(
        &view,
        build_options(ctx),
        eval.clone(),
        work.read_ts,
        PlanMode::default(),
    );
    let planned = ilmenite_planner::plan_expression(env, expr)?;
    let mut kept = CollectingSink::default();
    run_planned(ctx, &planned, &eval, work, &mut kept).await?;
    let value = kept.rows.pop().and_then(|row| row.into_iter().next());
    match (value, &*kept.columns) {
        (Some(value), [column]) => Ok(UserVariable::new(value, &column.field_type)),
        _ => Err(Error::bug("evaluating an expression returned no value")),
    }
}
