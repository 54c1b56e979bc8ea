//! Subquery decorrelation. For a subquery correlated by `WHERE inner = outer`, an additional plan is built
//! that omits this predicate and outputs `inner` as a key column. That plan runs once, and its rows are then
//! looked up by key for each outer row.

use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, Comparer, Expr, Op};
use ilmenite_plan::EvalRequirements;
use ilmenite_plan::expr_analysis::walk;

use crate::context::PlanEnv;
use crate::logical::LogicalPlan;
use crate::logical::query::{DecorrelatedQuery, LogicalBody, LogicalQuery};
use crate::logical::source::{Source, SourceKind};
use crate::logical::traversal::Reach;

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    if env.mode.describing {
        return Ok(false);
    }
    // The subqueries within an alternative get none of their own, because the plan would double at each level.
    plan.each_root(&mut |root| {
        root.top_down(env, Reach::Subqueries, &mut |query| {
            let mut changed = false;
            for subquery in &mut query.block.subqueries {
                if !subquery.volatile
                    && is_candidate(&subquery.query)
                    && !subquery.query.has_volatile(|_| true)
                {
                    subquery.decorrelated = subquery.query.try_copy(env).and_then(decorrelate).map(Box::new);
                    changed |= subquery.decorrelated.is_some();
                }
            }
            Ok(changed)
        })
    })
}

/// Returns whether the query has a correlation key, and no clause that rules decorrelation out.
fn is_candidate(query: &LogicalQuery) -> bool {
    let Some(select) = query.unlimited_select() else {
        return false;
    };
    // Without GROUP BY, a key that has no input rows still gives a row. A key whose row HAVING removed would look
    // the same in the decorrelated result, but must give none.
    let filters_only_group = select.grouped && select.keys.is_empty() && !select.having.is_empty();
    let is_plain = |source: &Source| {
        !matches!(source.kind, SourceKind::Lateral { .. }) && source.lock.is_none_or(|lock| lock.is_implicit)
    };
    select.windows.is_empty()
        && !query.block.rollup
        && !filters_only_group
        && query.block.sources.iter().all(is_plain)
        && select
            .conditions
            .iter()
            .any(|condition| correlation_key(condition).is_some())
}

/// Removes the correlation predicates from a query, and adds their columns to its select list.
fn decorrelate(mut query: LogicalQuery) -> Option<DecorrelatedQuery> {
    let LogicalBody::Select(select) = &mut query.body else {
        return None;
    };
    let (width, groups_all) = (select.items.len(), select.grouped && select.keys.is_empty());
    let (mut equalities, mut conditions) = (Vec::new(), Vec::new());
    let merges_rows = select.grouped || select.distinct;
    for condition in select
        .conditions
        .extract_if(.., |condition| condition.has_outer())
    {
        if let Some((inner, outer, comparer)) = correlation_key(&condition) {
            // Grouping by the key must treat the same values as equal as the correlation predicate does.
            let own = Comparer::for_type(inner.field_type());
            let groups_alike = comparer == own || (own, &comparer) == (Comparer::Int, &Comparer::Decimal);
            if merges_rows && !groups_alike {
                return None;
            }
            if select.grouped {
                select.keys.push(inner.clone());
            }
            equalities.push((inner.clone(), outer.clone(), comparer));
        } else if !merges_rows && select.having.is_empty() && EvalRequirements::of([&condition]).nothing() {
            conditions.push(condition);
        } else {
            return None;
        }
    }
    select.order.clear();
    query.remove_unused_subqueries();
    if !query.outer_references().is_empty() {
        return None;
    }
    let keys = equalities
        .into_iter()
        .map(|(inner, outer, comparer)| Some((query.place_item(&inner, width)?, outer, comparer)));
    let keys = keys.collect::<Option<_>>()?;
    conditions
        .iter_mut()
        .try_for_each(|condition| over_items(condition, &mut query, width))?;
    Some(DecorrelatedQuery {
        query,
        keys,
        conditions,
        groups_all,
    })
}

/// Rewrites a predicate to read the query's output row, after whose first `width` columns it adds those it needs.
fn over_items(expr: &mut Expr, query: &mut LogicalQuery, width: usize) -> Option<()> {
    if matches!(expr.op, Op::Column { .. }) {
        let at = query.place_item(expr, width)?;
        *expr = query.columns[at].value(at);
    }
    expr.args
        .iter_mut()
        .try_for_each(|arg| over_items(arg, query, width))
}

/// Matches a correlation predicate of the form `inner = outer` or `outer = inner`. Returns the inner
/// operand, the outer operand and the comparer.
fn correlation_key(condition: &Expr) -> Option<(&Expr, &Expr, Comparer)> {
    let comparer = match &condition.op {
        Op::CompareInt(CmpOp::Eq) => Comparer::Int,
        Op::Compare(CmpOp::Eq, comparer) => comparer.clone(),
        _ => return None,
    };
    let [a, b] = &condition.args[..] else { return None };
    let is_inner = |expr: &Expr| !expr.has_outer() && EvalRequirements::of([expr]).nothing();
    let is_outer = |expr: &Expr| {
        let mut only = expr.has_outer() && EvalRequirements::of([expr]).nothing();
        walk(expr, &mut |node| {
            only &= !matches!(node.op, Op::Column { .. }) && !node.op.is_volatile()
        });
        only
    };
    match () {
        () if is_inner(a) && is_outer(b) => Some((a, b, comparer)),
        () if is_inner(b) && is_outer(a) => Some((b, a, comparer)),
        () => None,
    }
}
