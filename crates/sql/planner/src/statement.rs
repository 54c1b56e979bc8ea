//! The crate's entry points, which turn a parsed statement or expression into a plan.

use ilmenite_error::Result;
use ilmenite_parser::LoadData;
use ilmenite_parser::sql::{self, Statement};
use ilmenite_plan::{
    LoadPlan, Node, NodeKind, PlannedStatement, PlannedStatementKind, QueryPlan, ResultColumn, UsedVariables,
};

use crate::binder::{Binder, Clause};
use crate::context::PlanEnv;
use crate::dml::{bind_delete, bind_insert, bind_load, bind_update};
use crate::physical::node_builders::keep_digits;
use crate::query::PushdownRequest;

/// Plans a SELECT, INSERT, REPLACE, UPDATE or DELETE statement.
pub fn plan(mut env: PlanEnv<'_>, statement: &Statement) -> Result<PlannedStatement> {
    env.locks_all_reads = !matches!(statement, Statement::Query(_)) || env.context.is_serializable();
    let mut kind = bind(&env, statement)?;
    let mut assigned = env.assigned.take();
    if !assigned.is_empty() {
        // The statement assigns user variables, so bind it again. The first pass did not yet know about an
        // assignment when it bound an earlier read of the variable, and wrongly treated that read as a
        // constant.
        assigned.iter_mut().for_each(|(_, ty)| *ty = None);
        env.assigned.replace(assigned);
        kind = bind(&env, statement)?;
    }
    Ok(PlannedStatement {
        kind,
        has_locking_reads: env.locking_blocks.get() > 0,
        variables: env.variables.into_inner(),
        stars: env.stars.into_inner(),
        warnings: env.warnings.into_inner(),
    })
}

fn bind(env: &PlanEnv<'_>, statement: &Statement) -> Result<PlannedStatementKind> {
    Ok(match statement {
        Statement::Query(query) => {
            let mut binder = Binder::new(env);
            let mut plan = Box::new(binder.whole_query(query, None, PushdownRequest::default())?);
            if env.mode.all_digits {
                keep_digits(&mut plan.root, 0..plan.columns.len());
            }
            PlannedStatementKind::Query {
                plan,
                subqueries: binder.finish()?,
            }
        }
        Statement::Insert(insert) => PlannedStatementKind::Insert(Box::new(bind_insert(env, insert)?)),
        Statement::Update(update) => PlannedStatementKind::Update(Box::new(bind_update(env, update)?)),
        Statement::Delete(delete) => PlannedStatementKind::Delete(Box::new(bind_delete(env, delete)?)),
    })
}

/// Plans a standalone expression, as used in SET, DO and KILL, as a query that returns one row. The
/// expression may use subqueries, functions and variables, but not columns.
pub fn plan_expression(env: PlanEnv<'_>, expr: &sql::Expr) -> Result<PlannedStatement> {
    let mut binder = Binder::new(&env);
    let level = binder.open_block(None);
    let mut value = binder.expr(level, Clause::Fields, expr)?;
    binder.close_block()?;
    let column = ResultColumn::computed("", value.field_type().clone());
    value.keep_digits();
    let input = Box::new(Node::new(1.0, NodeKind::Dual { width: 0 }));
    let exprs = vec![value];
    let root = Node::new(1.0, NodeKind::Project { input, exprs });
    let subqueries = binder.finish()?;
    Ok(PlannedStatement {
        kind: PlannedStatementKind::Query {
            plan: Box::new(QueryPlan::of(root, vec![column])),
            subqueries,
        },
        has_locking_reads: env.locking_blocks.get() > 0,
        variables: env.variables.into_inner(),
        stars: env.stars.into_inner(),
        warnings: env.warnings.into_inner(),
    })
}

/// Plans a LOAD DATA statement. Also returns the variables that the statement reads or sets.
pub fn plan_load(env: PlanEnv<'_>, load: &LoadData) -> Result<(LoadPlan, UsedVariables)> {
    let plan = bind_load(&env, load)?;
    let mut variables = env.variables.into_inner();
    variables.user |= plan.sets_variables();
    Ok((plan, variables))
}
