//! Converts `x [NOT] IN (SELECT y …)` in WHERE to EXISTS if the subquery calls a stored function.
//!
//! Such a subquery is volatile, so IN would compute all of its rows again for each outer row. As in MySQL, the
//! comparison moves into the subquery instead. The function then runs only for the rows that can match, and only
//! until the first match.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, Expr, Op, SubqueryUse, comparison};
use ilmenite_plan::expr_text;
use ilmenite_types::Datum;

use crate::condition::{has_subquery, is_stored_call};
use crate::context::PlanEnv;
use crate::logical::LogicalPlan;
use crate::logical::block::QueryBlock;
use crate::logical::query::LogicalBody;

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    if env.variables.borrow().functions.is_empty() {
        return Ok(false);
    }
    plan.top_down(env, &mut |query| {
        let mut changed = false;
        if let LogicalBody::Select(select) = &mut query.body {
            for condition in &mut select.conditions {
                changed |= convert(&mut query.block, condition)?;
            }
        }
        Ok(changed)
    })
}

/// Converts the subqueries of a condition for which false and NULL have the same effect.
fn convert(block: &mut QueryBlock, condition: &mut Expr) -> Result<bool> {
    if matches!(condition.op, Op::And | Op::Or) {
        return condition
            .args
            .iter_mut()
            .try_fold(false, |changed, arg| Ok(convert(block, arg)? | changed));
    }
    let Op::Subquery {
        id,
        usage,
        comparers,
        has_effect: true,
        ..
    } = &mut condition.op
    else {
        return Ok(false);
    };
    let (SubqueryUse::In { negated }, Some(at)) = (*usage, block.subquery_position(*id)) else {
        return Ok(false);
    };
    let subquery = &mut block.subqueries[at];
    let is_convertible = subquery.conversions.is_empty()
        && subquery
            .query
            .unlimited_select()
            .is_some_and(|select| !select.grouped && select.windows.is_empty() && select.having.is_empty())
        && subquery.query.has_volatile(is_stored_call)
        && subquery.query.may_skip_rows()
        && !condition.args.iter().any(|x| x.is_volatile() || has_subquery(x));
    let (true, LogicalBody::Select(select)) = (is_convertible, &mut subquery.query.body) else {
        return Ok(false);
    };
    let outer = block.correlations.entry(id.0).or_default();
    for (x, item) in condition.args.drain(..).zip(&mut select.items) {
        let y = std::mem::replace(item, Expr::constant(Datum::Null, item.field_type().clone()));
        let reference = Expr::outer(outer.len(), x.field_type().clone(), &expr_text(&x))
            .with_coercibility(x.coercibility());
        outer.push(x);
        let equal = comparison(CmpOp::Eq, reference.clone(), y)?;
        let ty = equal.field_type().clone();
        if !negated && equal.has_effect() {
            // NULL matches no row, so the function need not run for it.
            select.conditions.push(Expr::new(
                Op::IsNull { negated: true },
                vec![reference],
                ty.clone(),
            ));
        }
        // An unknown comparison also keeps NOT IN from being true.
        select.conditions.push(match negated {
            true => Expr::new(
                Op::IsTruth {
                    truth: false,
                    negated: true,
                },
                vec![equal],
                ty,
            ),
            false => equal,
        });
    }
    (select.distinct, select.order) = (false, Vec::new());
    (*usage, *comparers) = (SubqueryUse::Exists { negated }, Arc::new([]));
    (subquery.usage, subquery.comparers) = (Some(*usage), Vec::new());
    Ok(true)
}
