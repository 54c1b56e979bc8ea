//! Adds the HAVING predicates that need no aggregate to WHERE, where they can use indexes.

use ilmenite_error::Result;
use ilmenite_expr::Expr;

use crate::condition::relevance::sole_relevance;
use crate::condition::{keeps_groups, over_columns};
use crate::context::PlanEnv;
use crate::logical::LogicalPlan;

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    plan.each_select(env, &mut |block, select| {
        if block.rollup || select.tree.is_none() {
            return Ok(false);
        }
        let before = select.conditions.len();
        let key = |_, column: &Expr| select.keys.contains(column).then(|| column.clone());
        let of_keys = select
            .having
            .iter()
            .filter(|having| !select.keys.is_empty() && keeps_groups(having) && !having.is_volatile());
        select
            .conditions
            .extend(of_keys.filter_map(|having| over_columns(having, &key)));
        // `SELECT MATCH … AS score … HAVING score > 0` is a common way to write a search only once.
        if !select.grouped {
            let of_relevance = select
                .having
                .extract_if(.., |having| sole_relevance(having).is_some());
            select.conditions.extend(of_relevance);
        }
        Ok(select.conditions.len() > before)
    })
}
