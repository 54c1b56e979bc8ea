//! Converts an outer join to an inner join if a predicate above it rejects the NULL-extended rows.

use ilmenite_error::Result;
use ilmenite_expr::Expr;
use ilmenite_plan::JoinKind;

use crate::condition::rejects_null;
use crate::context::PlanEnv;
use crate::logical::LogicalPlan;
use crate::logical::block::QueryBlock;
use crate::logical::join_tree::{FromTree, mask};

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    plan.each_select(env, &mut |block, select| {
        Ok(select
            .tree
            .as_mut()
            .is_some_and(|tree| simplify_outer_joins(block, tree, &select.conditions)))
    })
}

/// Simplifies the joins of a block whose WHERE has `conditions`, and returns whether any changed.
pub(crate) fn simplify_outer_joins(block: &QueryBlock, tree: &mut FromTree, conditions: &[Expr]) -> bool {
    block.outer_joins && simplify(block, tree, &Vec::from_iter(conditions))
}

/// Returns whether a join gives the same rows as an inner join after the predicates `above` it.
pub(super) fn acts_as_inner_join<'e>(
    block: &QueryBlock,
    kind: JoinKind,
    right: &FromTree,
    mut above: impl Iterator<Item = &'e Expr>,
) -> bool {
    let nullable = mask(right);
    kind == JoinKind::Inner
        || (kind == JoinKind::Left
            && above.any(|condition| !condition.has_effect() && rejects_null(block, condition, nullable)))
}

fn simplify(block: &QueryBlock, tree: &mut FromTree, above: &[&Expr]) -> bool {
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
    let changed = *kind == JoinKind::Left && acts_as_inner_join(block, *kind, right, above.iter().copied());
    if changed {
        *kind = JoinKind::Inner;
    }
    // The predicates of an inner join or semi-join constrain both of its inputs. The ON clause of an outer join
    // constrains only its right input.
    let both = Vec::from_iter(above.iter().copied().chain(&*on));
    let (for_left, for_right) = match kind {
        JoinKind::Inner | JoinKind::Semi => (&both[..], &both[..]),
        JoinKind::Left | JoinKind::Anti => both.split_at(above.len()),
    };
    changed | simplify(block, left, for_left) | simplify(block, right, for_right)
}
