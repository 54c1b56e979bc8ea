//! Adds to each EXISTS and IN subquery its form as a plain join, if it has one.
//!
//! `EXISTS (… b WHERE EXISTS (… c …))` is equivalent to `EXISTS (… b, c …)`,
//! because duplicate rows do not affect EXISTS or IN. The flattened subquery has only tables and predicates,
//! so the outer query can convert it to a join.

use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, Expr, Op, SubqueryUse};
use ilmenite_plan::JoinKind;
use ilmenite_plan::expr_analysis::is_fixed;

use crate::condition::equal_sides;
use crate::context::PlanEnv;
use crate::logical::LogicalPlan;
use crate::logical::block::QueryBlock;
use crate::logical::flattenable::SlotRemapper;
use crate::logical::join_tree::FromTree;
use crate::logical::keys::base_keys;
use crate::logical::query::{FlattenableQuery, LogicalQuery};

/// The maximum number of tables in a flattened subquery, which is as many as an index join can look up.
const MAX_FLATTENED_TABLES: usize = 8;

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    plan.bottom_up(env, &mut |query| {
        let mut changed = false;
        for subquery in &mut query.block.subqueries {
            if matches!(
                subquery.usage,
                Some(SubqueryUse::Exists { .. } | SubqueryUse::In { .. })
            ) {
                subquery.flattened = as_join(env, &subquery.query);
                changed |= subquery.flattened.is_some();
            }
        }
        Ok(changed)
    })
}

fn as_join(env: &PlanEnv<'_>, query: &LogicalQuery) -> Option<FlattenableQuery> {
    let select = query
        .unlimited_select()
        .filter(|select| !select.grouped && select.windows.is_empty() && select.having.is_empty())?;
    let (tree, selected) = (select.tree.as_ref()?, select.items.first()?);
    FlattenableQuery::of(&query.block, tree, &select.conditions, vec![selected.clone()])
        .or_else(|| with_nested(env, &query.block, tree, &select.conditions, selected))
}

/// Returns the query of `original` with the tables of its subqueries flattened into it. Returns `None`
/// if any of the subqueries cannot be flattened.
fn with_nested(
    env: &PlanEnv<'_>,
    original: &QueryBlock,
    tree: &FromTree,
    conditions: &[Expr],
    selected: &Expr,
) -> Option<FlattenableQuery> {
    let is_subquery = |condition: &Expr| matches!(condition.op, Op::Subquery { .. });
    let is_column = |expr: &Expr| matches!(expr.op, Op::Column { .. });
    if !conditions.iter().any(is_subquery) {
        return None;
    }
    let (nested, plain): (Vec<Expr>, Vec<Expr>) = conditions.iter().cloned().partition(is_subquery);
    let own = FlattenableQuery::of(original, tree, &plain, Vec::new())?;
    // Work in a separate block, so that the query's own plan remains usable if the outer query does not
    // convert it to a join.
    let (mut block, mut all) = (QueryBlock::default(), Vec::new());
    let (mut tree, mut around) = own.copy_to(&mut block, None, &mut all);
    for condition in &nested {
        let Op::Subquery { id, usage, .. } = &condition.op else {
            return None;
        };
        let inner = original.subqueries[original.subquery_position(*id)?]
            .flattened
            .as_ref()?;
        let outer = original.outer_of(id.0).iter();
        let outer = outer.map(|expr| around.expr(&mut block, expr.clone())).collect();
        let (right, mut within) = inner.copy_to(&mut block, Some(outer), &mut all);
        match (usage, &condition.args[..]) {
            (SubqueryUse::Exists { negated: false }, _) => {}
            (SubqueryUse::In { negated: false }, [x]) if is_column(x) && is_column(&inner.selected[0]) => {
                let x = around.expr(&mut block, x.clone());
                let member = within.expr(&mut block, inner.selected[0].clone());
                all.push(ilmenite_expr::comparison(CmpOp::Eq, x, member).ok()?);
            }
            _ => return None,
        }
        tree = FromTree::Join {
            kind: JoinKind::Inner,
            left: Box::new(tree),
            right: Box::new(right),
            on: Vec::new(),
            straight: false,
        };
    }
    if block.sources.len() > MAX_FLATTENED_TABLES || may_multiply(env, &block, &all) {
        return None;
    }
    let selected = around.expr(&mut block, selected.clone());
    FlattenableQuery::of(&block, &tree, &all, vec![selected])
}

/// Returns whether the join of the block's tables may have more rows than any one of them. It cannot if a
/// row of one table determines the rows of all other tables through unique keys.
fn may_multiply(env: &PlanEnv<'_>, block: &QueryBlock, conditions: &[Expr]) -> bool {
    let owner = |expr: &Expr| match expr.op {
        Op::Column { slot, .. } => block.owner(slot),
        _ => None,
    };
    let is_given = |column: (usize, usize), known: &[usize]| {
        conditions.iter().flat_map(equal_sides).any(|(own, other)| {
            let is_known = owner(other).is_some_and(|(source, _)| known.contains(&source));
            owner(own) == Some(column) && (is_known || (is_fixed(other) && !other.has_outer()))
        })
    };
    let is_found = |source: usize, known: &[usize]| {
        let keys = base_keys(env, &block.sources[source]);
        keys.iter()
            .any(|key| key.iter().all(|column| is_given((source, *column), known)))
    };
    let count = block.sources.len();
    (0..count).all(|first| {
        let mut known = vec![first];
        while let Some(next) = (0..count).find(|at| !known.contains(at) && is_found(*at, &known)) {
            known.push(next);
        }
        known.len() < count
    })
}

impl FlattenableQuery {
    /// Adds the subquery's tables to `block`, and its WHERE and ON predicates to `conditions`.
    fn copy_to(
        &self,
        block: &mut QueryBlock,
        outer: Option<Vec<Expr>>,
        conditions: &mut Vec<Expr>,
    ) -> (FromTree, SlotRemapper) {
        let mut moving = SlotRemapper {
            first: block.sources.len(),
            owners: self.owners.clone(),
            outer,
        };
        block.sources.extend(self.tables.iter().cloned());
        let mut tree = moving.tree(block, self.tree.clone());
        tree.take_conditions(conditions);
        for condition in &self.conditions {
            conditions.push(moving.expr(block, condition.clone()));
        }
        (tree, moving)
    }
}
