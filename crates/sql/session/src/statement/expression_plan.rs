//! Evaluates the expressions of stored programs, and caches their plans.
//!
//! An expression runs as the query `SELECT expression`, so that subqueries and stored functions behave as in
//! any statement. Once that query's plan shows that the expression needs neither, it is evaluated directly,
//! without a transaction or operators.

use futures::future::BoxFuture;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, Expr, convert_for_column};
use ilmenite_parser::sql::{self, Query, Statement};
use ilmenite_plan::{NodeKind, PlannedStatement, PlannedStatementKind, UsedVariables};
use ilmenite_types::{Datum, FieldType};

use super::collecting_sink::CollectingSink;
use super::eval_context::{apply_side_effects, begin_run, eval_context};
use super::prepared::{PreparedPlan, run_prepared};
use crate::context::SessionContext;

/// An expression with its cached plan.
pub struct ExpressionPlan {
    query: Statement,
    plan: Option<PreparedPlan>,
}

impl ExpressionPlan {
    pub fn new(expr: &sql::Expr) -> Self {
        let query = Query::of_values([sql::deep_clone(expr)], None);
        ExpressionPlan {
            query: Statement::Query(Box::new(query)),
            plan: None,
        }
    }

    /// Returns the expression's value and type. If the expression runs as a query, that query fails unless its
    /// value fits `target`, the name and type of a variable.
    pub fn evaluate<'a>(
        &'a mut self,
        ctx: &'a mut SessionContext,
        params: &'a [Datum],
        target: Option<(&'a str, &'a FieldType)>,
    ) -> BoxFuture<'a, Result<(Datum, FieldType)>> {
        Box::pin(async move {
            let planned = self.plan.as_ref().and_then(|plan| plan.without_tables(ctx));
            if let Some((expr, field_type)) = planned.and_then(direct_expression) {
                let value = with_eval_context(ctx, false, |eval| expr.eval(&[], eval))?;
                return Ok((value, field_type.clone()));
            }
            // A plan binding of the program's previous statement must not apply.
            ctx.digest = 0;
            let mut result = CollectingSink::default();
            if let Some((name, ty)) = target {
                // The assignment converts the value again, and reports the warnings.
                let (name, ty, eval) = (name.to_owned(), ty.clone(), eval_context(ctx, true, &[]));
                result.check = Some(Box::new(move |value, from| {
                    convert_for_column(value.clone(), from, &ty, &name, &eval).map(drop)
                }));
            }
            ctx.program_state.frame.is_in_expression = true;
            let outcome = run_prepared(ctx, &self.query, &mut self.plan, params, &mut result).await;
            ctx.program_state.frame.is_in_expression = false;
            ctx.plan = None;
            outcome?;
            let value = result.rows.pop().and_then(|row| row.into_iter().next());
            match (value, &*result.columns) {
                (Some(value), [column]) => Ok((value, column.field_type.clone())),
                _ => Err(Error::bug("evaluating an expression returned no value")),
            }
        })
    }
}

/// Returns the only expression of a plan, and its result type, if evaluating it does not wait, and reads
/// no table, user variable or system variable.
fn direct_expression(planned: &PlannedStatement) -> Option<(&Expr, &FieldType)> {
    let PlannedStatementKind::Query { plan, subqueries } = &planned.kind else {
        return None;
    };
    let NodeKind::Project { input, exprs } = &plan.root.kind else {
        return None;
    };
    let ([expr], [column]) = (&exprs[..], &*plan.columns) else {
        return None;
    };
    let is_direct = matches!(input.kind, NodeKind::Dual { .. })
        && subqueries.is_empty()
        && planned.warnings.is_empty()
        && !planned.variables.any()
        && !expr.may_wait();
    is_direct.then_some((expr, &column.field_type))
}

/// Runs `compute` with an evaluation context that has no user or system variables, and adds its warnings to
/// the session. `strict` makes invalid values errors in strict mode.
pub fn with_eval_context<T>(
    ctx: &mut SessionContext,
    strict: bool,
    compute: impl FnOnce(&EvalContext) -> Result<T>,
) -> Result<T> {
    let eval = eval_context(ctx, strict, &[]);
    let variables = begin_run(ctx, &eval, &UsedVariables::default(), false, None)?;
    let result = compute(&eval);
    apply_side_effects(ctx, &eval, &variables);
    result
}
