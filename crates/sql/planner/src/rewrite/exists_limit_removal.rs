//! Removes a positive constant LIMIT from an EXISTS subquery. ORMs add `LIMIT 1`, which does not change the result
//! but would prevent conversion to a join.

use ilmenite_error::Result;
use ilmenite_expr::{Expr, SubqueryUse};
use ilmenite_plan::Limit;

use crate::context::PlanEnv;
use crate::logical::LogicalPlan;

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    let is_redundant = |limit: &mut Limit| {
        limit.offset.is_none()
            && limit.known_rows != Some(0)
            && limit.count.as_ref().and_then(Expr::const_value).is_some()
    };
    plan.top_down(env, &mut |query| {
        let mut changed = false;
        for subquery in &mut query.block.subqueries {
            if matches!(subquery.usage, Some(SubqueryUse::Exists { .. })) && !subquery.query.block.has_locks()
            {
                changed |= subquery.query.limit.take_if(is_redundant).is_some();
            }
        }
        Ok(changed)
    })
}
