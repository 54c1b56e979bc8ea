//! Outer join elimination. A left join can be removed if none of its right columns are used, and it matches at
//! most one row or the query ignores duplicates. Such joins are common in views and in COUNT queries that ORMs generate.

use ilmenite_error::Result;
use ilmenite_expr::AggregateKind;
use ilmenite_plan::JoinKind;

use crate::context::PlanEnv;
use crate::logical::LogicalPlan;
use crate::logical::block::QueryBlock;
use crate::logical::join_tree::FromTree;
use crate::logical::keys::finds_one;
use crate::logical::query::LogicalBody;

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    plan.top_down(env, &mut |query| {
        // A volatile expression has another value for each duplicate.
        let is_pure = query.block.outer_joins && query.is_pure();
        let (block, LogicalBody::Select(select)) = (&query.block, &mut query.body) else {
            return Ok(false);
        };
        let applies = block.outer_joins && !block.is_write && select.windows.is_empty();
        let Some(tree) = select
            .tree
            .as_mut()
            .filter(|tree| applies && !block.is_lateral(tree))
        else {
            return Ok(false);
        };
        let exprs = block
            .aggregates
            .iter()
            .flat_map(|call| call.args.iter().chain(call.order_by.iter().map(|(expr, _)| expr)))
            .chain(&select.items)
            .chain(select.order.iter().map(|(expr, _)| expr))
            .chain(&select.conditions)
            .chain(&select.keys)
            .chain(&select.having);
        let read = exprs.fold(0, |read, expr| read | block.sources_of(expr));
        let ignores_duplicates = match select.grouped {
            true => block
                .aggregates
                .iter()
                .all(|call| call.distinct || matches!(call.kind, AggregateKind::Min | AggregateKind::Max)),
            false => select.distinct,
        };
        Ok(drop_unused(
            env,
            block,
            tree,
            (read, ignores_duplicates && is_pure),
        ))
    })
}

/// Removes redundant left joins from `tree`. `read` is a bit set of the sources that are referenced outside the
/// tree.
fn drop_unused(
    env: &PlanEnv<'_>,
    block: &QueryBlock,
    tree: &mut FromTree,
    (read, ignores_duplicates): (u64, bool),
) -> bool {
    let FromTree::Join {
        kind,
        left,
        right,
        on,
        ..
    } = tree
    else {
        return false;
    };
    if let (JoinKind::Left, &FromTree::Source(source)) = (*kind, &**right)
        && read & (1 << source) == 0
        && block.sources[source].lock.is_none()
        && (ignores_duplicates || finds_one(env, block, source, on))
    {
        *tree = std::mem::replace(&mut **left, FromTree::Source(source));
        drop_unused(env, block, tree, (read, ignores_duplicates));
        return true;
    }
    let read = on.iter().fold(read, |read, on| read | block.sources_of(on));
    drop_unused(env, block, left, (read, ignores_duplicates))
        | drop_unused(env, block, right, (read, ignores_duplicates))
}
