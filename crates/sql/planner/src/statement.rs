//! The crate's entry points, which turn a parsed statement or expression into a plan.

use ilmenite_error::Result;
use ilmenite_parser::LoadData;
use ilmenite_parser::sql::{self, Statement};
use ilmenite_plan::{LoadPlan, PlannedStatement, UsedVariables};

use crate::binder::dml::load::bind_load;
use crate::binder::statement::{bind_expression, bind_statement};
use crate::context::PlanEnv;
use crate::logical::query::LogicalBody;
use crate::logical::{Action, LogicalPlan};
use crate::physical::statement::plan_statement;
use crate::rewrite::rewrite_plan;

/// Plans a SELECT, INSERT, REPLACE, UPDATE or DELETE statement.
pub fn plan(mut env: PlanEnv<'_>, statement: &Statement) -> Result<PlannedStatement> {
    env.locks_all_reads = !matches!(statement, Statement::Query(_)) || env.context.is_serializable();
    let logical = bind_statement(&env, statement)?;
    env.type_parameters(|types| {
        if let (Action::Insert(insert), Some(LogicalBody::Select(select))) =
            (&logical.action, logical.query.as_ref().map(|query| &query.body))
        {
            for (item, column) in select.items.iter().zip(&insert.columns) {
                types.derive(item, Some(&insert.table.info.columns[*column].field_type));
            }
        }
    });
    optimize(env, logical)
}

fn optimize(env: PlanEnv<'_>, mut logical: LogicalPlan) -> Result<PlannedStatement> {
    rewrite_plan(&mut logical, &env)?;
    Ok(PlannedStatement {
        kind: plan_statement(&env, logical)?,
        has_locking_reads: env.has_locking_reads.get(),
        variables: env.variables.into_inner(),
        parameter_types: env.parameter_types.into_inner(),
        needs_values: env.needs_values.get(),
        stars: env.stars.into_inner(),
        resolutions: env.resolutions.into_inner(),
        warnings: env.warnings.into_inner(),
    })
}

/// Plans a standalone expression, as used in SET, DO and KILL, as a query that returns one row. The
/// expression may use subqueries, functions and variables, but not columns.
pub fn plan_expression(mut env: PlanEnv<'_>, expr: &sql::Expr) -> Result<PlannedStatement> {
    env.mode.all_digits = true;
    let logical = bind_expression(&env, expr)?;
    optimize(env, logical)
}

/// Plans a LOAD DATA statement. Also returns the variables that the statement reads or sets.
pub fn plan_load(env: PlanEnv<'_>, load: &LoadData) -> Result<(LoadPlan, UsedVariables)> {
    let plan = bind_load(&env, load)?;
    let mut variables = env.variables.into_inner();
    variables.user |= plan.sets_variables();
    Ok((plan, variables))
}
