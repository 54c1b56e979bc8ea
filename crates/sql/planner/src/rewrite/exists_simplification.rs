//! Removes the parts of an EXISTS subquery that cannot change its result. ORMs add `LIMIT 1`, which would prevent
//! conversion to a join. As in MySQL, the stored functions in the select list and in ORDER BY do not run.

use ilmenite_error::Result;
use ilmenite_expr::{Expr, SubqueryUse};
use ilmenite_plan::Limit;
use ilmenite_types::Datum;

use crate::condition::{has_op, is_stored_call};
use crate::context::PlanEnv;
use crate::logical::LogicalPlan;
use crate::logical::query::{LogicalBody, LogicalQuery};

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    plan.top_down(env, &mut |query| {
        let mut changed = false;
        for subquery in &mut query.block.subqueries {
            if matches!(subquery.usage, Some(SubqueryUse::Exists { .. })) {
                changed |= simplify(&mut subquery.query);
            }
        }
        Ok(changed)
    })
}

fn simplify(query: &mut LogicalQuery) -> bool {
    let is_redundant = |limit: &mut Limit| {
        limit.offset.is_none()
            && limit.known_rows != Some(0)
            && limit.count.as_ref().and_then(Expr::const_value).is_some()
    };
    let mut changed = !query.block.has_locks() && query.limit.take_if(is_redundant).is_some();
    if let LogicalBody::Select(select) = &mut query.body
        && !(select.distinct && query.limit.is_some())
    {
        if select
            .order
            .iter()
            .map(|(key, _)| key)
            .chain(&select.items)
            .any(|expr| has_op(expr, is_stored_call))
        {
            select.order.clear();
            changed = true;
        }
        for item in select
            .items
            .iter_mut()
            .filter(|item| has_op(item, is_stored_call))
        {
            *item = Expr::constant(Datum::Null, item.field_type().clone());
            changed = true;
        }
    }
    changed
}
