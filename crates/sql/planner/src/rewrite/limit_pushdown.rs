//! Copies ORDER BY with LIMIT into a derived table and into the branches of UNION ALL, where an index may provide
//! the order. Blocks are visited from the outside in, so one pass reaches any depth.
//!
//! ```sql
//! SELECT * FROM (SELECT a FROM t) d ORDER BY a LIMIT 5
//! SELECT * FROM (SELECT a FROM t ORDER BY a LIMIT 5) d ORDER BY a LIMIT 5
//! ```
//!
//! An outer predicate that was not pushed down prevents the rewrite. For a vector search, such predicates are
//! copied into the derived table together with the limit (`add_to_search`).

use ilmenite_error::Result;
use ilmenite_expr::{Comparer, Expr, Op};
use ilmenite_plan::{Limit, Slot};
use ilmenite_types::{FieldType, TypeCode};

use super::predicate_pushdown::over_result;
use crate::condition::{has_subquery, same_expr};
use crate::context::PlanEnv;
use crate::logical::LogicalPlan;
use crate::logical::join_tree::FromTree;
use crate::logical::query::{LogicalBody, LogicalQuery, SetStep};

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    plan.top_down(env, &mut |query| Ok(push_limit(query) == Some(true)))
}

fn push_limit(query: &mut LogicalQuery) -> Option<bool> {
    let limit = query
        .limit
        .as_ref()
        .filter(|limit| limit.known_rows.is_some() && !query.calc_found_rows)?
        .without_offset()?;
    let (input, order, is_optional) = match &mut query.body {
        LogicalBody::Sorted { input, order } => (&mut **input, sorted_columns(order, Some)?, true),
        LogicalBody::Select(select) if select.one_by_one() && select.having.is_empty() => {
            let Some(FromTree::Source(at)) = select.tree else {
                return None;
            };
            let source = &mut query.block.sources[at];
            let order = sorted_columns(&select.order, |slot| source.column_at(slot))?;
            let mut unpushed = Vec::new();
            for condition in &select.conditions {
                let condition = over_result(source, condition)?;
                let mut pushed = source.query()?.pushed.iter();
                if !pushed.any(|pushed| pushed.is_enforced && same_expr(&pushed.condition, &condition)) {
                    unpushed.push(condition);
                }
            }
            // A predicate that still discards rows here would leave fewer than the limit.
            if !unpushed.is_empty() {
                add_to_search(source.query_mut()?, &order, unpushed)?;
            }
            (
                source.query_mut()?,
                order,
                select.limit_is_optional || !select.conditions.is_empty(),
            )
        }
        _ => return None,
    };
    Some(!order.is_empty() && input.is_pure() && add_limit(input, &order, &limit, is_optional))
}

/// Adds predicates on the result columns to a query that a VECTOR index can serve in `order`. Predicate pushdown
/// leaves those on computed columns, such as the distance, because it would compute them twice.
fn add_to_search(query: &mut LogicalQuery, order: &[(usize, bool)], conditions: Vec<Expr>) -> Option<()> {
    fn over_items(mut expr: Expr, items: &[Expr]) -> Expr {
        if let Op::Column { slot, .. } = expr.op {
            return items[slot].clone();
        }
        expr.args = std::mem::take(&mut expr.args)
            .into_iter()
            .map(|arg| over_items(arg, items))
            .collect();
        expr
    }
    let (items, (at, descending)) = (&query.plain_select()?.items, *order.first()?);
    query.block.searched_source(&[(items[at].clone(), descending)])?;
    let can_move = |condition: &Expr| {
        !has_subquery(condition)
            && !condition.has_outer()
            && !condition.is_volatile()
            && !condition.has_effect()
    };
    let moved = Vec::from_iter(
        conditions
            .iter()
            .map(|condition| over_items(condition.clone(), items)),
    );
    let applies = conditions.iter().all(can_move) && query.is_pure();
    match &mut query.body {
        LogicalBody::Select(select) if applies => select.conditions.extend(moved),
        _ => return None,
    }
    Some(())
}

/// Converts sort keys to the positions of result columns, if all keys are columns.
fn sorted_columns(
    order: &[(Expr, bool)],
    position: impl Fn(Slot) -> Option<usize>,
) -> Option<Vec<(usize, bool)>> {
    order
        .iter()
        .map(|(key, descending)| match key.op {
            Op::Column { slot, .. } => Some((position(slot)?, *descending)),
            _ => None,
        })
        .collect()
}

fn add_limit(query: &mut LogicalQuery, order: &[(usize, bool)], limit: &Limit, is_optional: bool) -> bool {
    let is_union_all = |step: &SetStep| matches!(step, SetStep::Branch | SetStep::Union(true));
    match &mut query.body {
        _ if query.limit.is_some() => false,
        LogicalBody::Select(select)
            if select.tree.is_some() && !(select.grouped && select.keys.is_empty()) =>
        {
            select.order = order
                .iter()
                .map(|(at, descending)| (select.items[*at].clone(), *descending))
                .collect();
            select.limit_is_optional = is_optional;
            query.limit = Some(limit.clone());
            true
        }
        LogicalBody::Sorted { input, .. } => add_limit(input, order, limit, true),
        LogicalBody::SetOperation { branches, steps } if steps.iter().all(is_union_all) => {
            let mut changed = false;
            for branch in branches {
                let keeps_order = order.iter().all(|(at, _)| {
                    sort_alike(&branch.columns[*at].field_type, &query.columns[*at].field_type)
                });
                changed |= keeps_order && add_limit(branch, order, limit, true);
            }
            changed
        }
        _ => false,
    }
}

/// Returns whether the values of a UNION branch keep their order when they are converted to the result type.
/// ENUM and SET values do not, because they become strings.
fn sort_alike(own: &FieldType, whole: &FieldType) -> bool {
    let is_same = own.tp == whole.tp && Comparer::for_type(own) == Comparer::for_type(whole);
    (own.is_integer() && whole.is_integer()) || (is_same && !matches!(own.tp, TypeCode::Enum | TypeCode::Set))
}
