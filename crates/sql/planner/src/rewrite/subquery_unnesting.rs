//! Converts the flattened EXISTS and IN subqueries of WHERE to joins. Their tables become sources of the outer block.
//!
//! - EXISTS becomes a semi-join, and NOT EXISTS becomes an anti-join.
//! - EXISTS and IN become inner joins if a unique key guarantees at most one match.
//! - Any other correlated IN is treated as EXISTS.
//!
//! For an uncorrelated IN, and in a write, a join is not always better. `physical::subquery::lookup_join` decides
//! those cases by cost.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{CmpOp, Expr, Op, SubqueryUse, comparison};
use ilmenite_plan::JoinKind;
use ilmenite_types::FieldFlags;

use crate::context::PlanEnv;
use crate::logical::LogicalPlan;
use crate::logical::block::{MAX_SOURCES, QueryBlock};
use crate::logical::flattenable::SlotRemapper;
use crate::logical::join_tree::FromTree;
use crate::logical::query::{BoundSelect, FlattenableQuery, LogicalBody};

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    plan.top_down(env, &mut |query| {
        let block = &mut query.block;
        let LogicalBody::Select(BoundSelect {
            tree: Some(tree),
            conditions,
            ..
        }) = &mut query.body
        else {
            return Ok(false);
        };
        if block.is_write || block.subqueries.is_empty() {
            return Ok(false);
        }
        let before = conditions.len();
        for condition in std::mem::take(conditions) {
            match take_join(env, block, tree, &condition) {
                Some((kind, flat)) => join_subquery(block, tree, &condition, kind, flat)?,
                None => conditions.push(condition),
            }
        }
        let changed = conditions.len() < before;
        if changed {
            query.remove_unused_subqueries();
        }
        Ok(changed)
    })
}

/// Takes the flattened subquery of a predicate, if a join is better at any table size.
fn take_join(
    env: &PlanEnv<'_>,
    block: &mut QueryBlock,
    tree: &FromTree,
    condition: &Expr,
) -> Option<(JoinKind, FlattenableQuery)> {
    let Op::Subquery { id, .. } = condition.op else {
        return None;
    };
    let at = block.subquery_position(id)?;
    let kind = equivalent_join(
        env,
        block,
        tree,
        condition,
        block.subqueries[at].flattened.as_ref()?,
    )?;
    let is_better = kind == JoinKind::Inner || !block.outer_of(id.0).is_empty();
    Some((kind, block.subqueries[at].flattened.take_if(|_| is_better)?))
}

/// Returns the kind of join of `tree` with `flat` that can replace a WHERE predicate on that subquery.
pub(crate) fn equivalent_join(
    env: &PlanEnv<'_>,
    block: &QueryBlock,
    tree: &FromTree,
    condition: &Expr,
    flat: &FlattenableQuery,
) -> Option<JoinKind> {
    let Op::Subquery { id, usage, .. } = condition.op else {
        return None;
    };
    // The join would run after a lateral table, whereas the subquery should filter that table's input.
    if block.is_lateral(tree)
        || condition.has_effect()
        || block.sources.len() + flat.tables.len() > MAX_SOURCES
    {
        return None;
    }
    let is_int = |expr: &Expr| expr.field_type().is_integer();
    let negated = match (usage, &condition.args[..]) {
        (SubqueryUse::Exists { .. }, _) if block.outer_of(id.0).is_empty() => return None,
        (SubqueryUse::Exists { negated: false }, _) if flat.has_one_row(env) => return Some(JoinKind::Inner),
        (SubqueryUse::Exists { negated }, _) => negated,
        (SubqueryUse::In { negated: false }, [x])
            if is_int(x) && is_int(&flat.selected[0]) && flat.selects_key(env) =>
        {
            return Some(JoinKind::Inner);
        }
        (SubqueryUse::In { negated }, [x]) if is_as_exists(block, x, &flat.selected[0], negated) => negated,
        _ => return None,
    };
    Some(if negated { JoinKind::Anti } else { JoinKind::Semi })
}

/// Joins the tables of `flat`, which is the subquery of `condition`, to `tree`.
pub(crate) fn join_subquery(
    block: &mut QueryBlock,
    tree: &mut FromTree,
    condition: &Expr,
    kind: JoinKind,
    flat: FlattenableQuery,
) -> Result<()> {
    let Op::Subquery { id, .. } = condition.op else {
        return Err(Error::bug(
            "cannot convert a predicate without a subquery to a join",
        ));
    };
    let mut moving = SlotRemapper {
        first: block.sources.len(),
        owners: flat.owners,
        outer: Some(block.outer_of(id.0).to_vec()),
    };
    block.sources.extend(flat.tables);
    let mut right = Box::new(moving.tree(block, flat.tree));
    let mut on = Vec::from_iter(
        flat.conditions
            .into_iter()
            .map(|condition| moving.expr(block, condition)),
    );
    // Move the subquery's ON predicates up to the new join, because they may reference outer columns that are
    // available only there.
    right.take_conditions(&mut on);
    if let [x] = &condition.args[..] {
        let selected = moving.expr(block, flat.selected[0].clone());
        on.push(comparison(CmpOp::Eq, x.clone(), selected)?);
    }
    let left = Box::new(std::mem::replace(tree, FromTree::Source(0)));
    *tree = FromTree::Join {
        kind,
        left,
        right,
        on,
        straight: false,
    };
    Ok(())
}

/// Returns whether `x [NOT] IN (SELECT selected …)` is true exactly when
/// `[NOT] EXISTS (… AND x = selected)` is true.
fn is_as_exists(block: &QueryBlock, x: &Expr, selected: &Expr, negated: bool) -> bool {
    let is_fit = |expr: &Expr| {
        matches!(expr.op, Op::Column { .. })
            && (!negated || expr.field_type().flags.has(FieldFlags::NOT_NULL))
    };
    let source = block.sources_of(x);
    is_fit(x)
        && is_fit(selected)
        && block.sources[source.trailing_zeros() as usize].table().is_some()
        && (!negated || block.optional & source == 0)
}
