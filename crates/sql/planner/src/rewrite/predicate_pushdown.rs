//! Copies predicates into the derived tables, views, CTEs and set operands that they restrict, where they can use
//! indexes. Blocks are visited from the outside in, so one pass reaches any depth. The reader keeps its predicates.
//!
//! A materialized query receives the predicates that all of its readers have in common.

use ilmenite_error::Result;
use ilmenite_expr::{Comparer, Expr, Op, SubqueryId};
use ilmenite_plan::JoinKind;
use ilmenite_plan::expr_analysis::{is_fixed, walk};
use ilmenite_types::FieldType;

use super::outer_join_simplification::acts_as_inner_join;
use crate::condition::{
    equal_columns, equal_sides, expr_bytes, has_subquery, implied_by_or, is_quiet_step, keeps_groups,
    over_columns, same_expr, split_and,
};
use crate::context::PlanEnv;
use crate::logical::LogicalPlan;
use crate::logical::block::QueryBlock;
use crate::logical::join_tree::{FromTree, mask};
use crate::logical::query::{BoundSelect, LogicalBody, LogicalQuery, PushedPredicate};
use crate::logical::source::{Source, SourceKind};
use crate::logical::traversal::Reach;

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    let mut common: Vec<Option<Vec<Expr>>> = vec![None; plan.shared.len()];
    let descend = |root: &mut LogicalQuery, common: &mut [Option<Vec<Expr>>]| {
        root.top_down(env, Reach::Alternatives, &mut |query| {
            if let LogicalBody::Shared(at) = query.body {
                let own = Vec::from_iter(query.pushed.drain(..).map(|pushed| pushed.condition));
                match &mut common[at] {
                    Some(others) => others.retain(|other| own.iter().any(|own| same_expr(own, other))),
                    first => *first = Some(own),
                }
            }
            push_from(query, env)
        })
    };
    let mut changed = false;
    for query in plan.own_queries() {
        changed |= descend(query, &mut common)?;
    }
    for (at, shared) in plan.shared.iter_mut().enumerate().rev() {
        if let Some(query) = &mut shared.query {
            changed |= push_into(query, common[at].take().unwrap_or_default(), env);
            changed |= descend(query, &mut common)?;
        }
    }
    Ok(changed)
}

/// Pushes the predicates of a SELECT into its own derived tables.
pub(super) fn push_from(query: &mut LogicalQuery, env: &PlanEnv<'_>) -> Result<bool> {
    match &query.body {
        LogicalBody::Select(BoundSelect {
            tree: Some(tree),
            conditions,
            ..
        }) => distribute(&mut query.block, tree, conditions, env),
        _ => Ok(false),
    }
}

/// Pushes predicates into the derived tables of `tree`. A row of the tree is useless unless it satisfies `required`.
fn distribute(block: &mut QueryBlock, tree: &FromTree, required: &[Expr], env: &PlanEnv<'_>) -> Result<bool> {
    if derived_sources(block) & mask(tree) == 0 {
        return Ok(false);
    }
    let (mut known, mut inputs) = (required.to_vec(), Vec::new());
    inner_join_inputs(block, tree, &mut known, &mut inputs);
    infer(block, &mut known, env)?;
    let mut changed = false;
    for input in inputs {
        match input {
            FromTree::Source(at) if derived_sources(block) >> at & 1 == 0 => {}
            FromTree::Source(at) => {
                let own = restricted_to(block, &known, input);
                let source = &mut block.sources[*at];
                let mut conditions: Vec<Expr> = own
                    .iter()
                    .filter_map(|condition| over_result(source, condition))
                    .collect();
                let query = match source.kind {
                    SourceKind::Lateral { subquery, .. } => {
                        // A lateral table has an outer row of its own.
                        conditions.retain(|condition| !condition.has_outer() && !has_subquery(condition));
                        block
                            .subquery_position(SubqueryId(subquery))
                            .map(|at| &mut block.subqueries[at].query)
                    }
                    _ => source.query_mut(),
                };
                changed |= query.is_some_and(|query| push_into(query, conditions, env));
            }
            FromTree::Join {
                kind,
                left,
                right,
                on,
                ..
            } => {
                let of_left = restricted_to(block, &known, left);
                let mut of_match = [&on[..], &of_left].concat();
                infer(block, &mut of_match, env)?;
                let of_left = if *kind == JoinKind::Semi {
                    restricted_to(block, &of_match, left)
                } else {
                    of_left
                };
                let of_right = restricted_to(block, &of_match, right);
                changed |=
                    distribute(block, left, &of_left, env)? | distribute(block, right, &of_right, env)?;
            }
        }
    }
    Ok(changed)
}

fn derived_sources(block: &QueryBlock) -> u64 {
    block.sources.iter().enumerate().fold(0, |set, (at, source)| {
        set | u64::from(matches!(
            source.kind,
            SourceKind::Derived { .. } | SourceKind::Lateral { .. }
        )) << at
    })
}

/// Collects the inputs and the predicates of the topmost inner joins. An outer join counts as one if `known`
/// rejects its unmatched rows.
fn inner_join_inputs<'t>(
    block: &QueryBlock,
    tree: &'t FromTree,
    known: &mut Vec<Expr>,
    inputs: &mut Vec<&'t FromTree>,
) {
    match tree {
        FromTree::Join {
            kind,
            left,
            right,
            on,
            ..
        } if acts_as_inner_join(block, *kind, right, known.iter()) => {
            known.extend_from_slice(on);
            inner_join_inputs(block, left, known, inputs);
            inner_join_inputs(block, right, known, inputs);
        }
        _ => inputs.push(tree),
    }
}

/// Returns the predicates that read tables of `tree` and no others.
fn restricted_to(block: &QueryBlock, conditions: &[Expr], tree: &FromTree) -> Vec<Expr> {
    let sources = mask(tree);
    let is_own = |condition: &&Expr| {
        let read = block.sources_of(condition);
        read != 0 && read & !sources == 0
    };
    conditions.iter().filter(is_own).cloned().collect()
}

/// Drops the volatile predicates, and adds those that follow from ORs and from equalities of columns.
fn infer(block: &QueryBlock, known: &mut Vec<Expr>, env: &PlanEnv<'_>) -> Result<()> {
    known.retain(|condition| !condition.is_volatile());
    for implied in Vec::from_iter(known.iter().flat_map(|condition| implied_by_or(block, condition))) {
        split_and(implied, known);
    }
    let equalities = Vec::from_iter(
        known
            .iter()
            .filter(|condition| equal_columns(condition).is_some())
            .cloned(),
    );
    let mut next = 0;
    while next < known.len() {
        env.eval.check_cancelled()?;
        for equality in &equalities {
            for sides in equal_sides(equality) {
                let new = carried(&known[next], &equality.op, sides);
                known.extend(new.filter(|new| !known.contains(new) && env.may_copy(expr_bytes(new))));
            }
        }
        next += 1;
    }
    Ok(())
}

/// Restates a comparison of the column `from` with constants for the column `to`, which equals it under `equal`.
fn carried(condition: &Expr, equal: &Op, (from, to): (&Expr, &Expr)) -> Option<Expr> {
    let at = condition.args.iter().position(|arg| !is_fixed(arg))?;
    let is_numeric = |comparer: &Comparer| {
        matches!(
            comparer,
            Comparer::Int | Comparer::IntAndText | Comparer::Decimal | Comparer::Real
        )
    };
    let compares_numbers = match &condition.op {
        Op::CompareInt(_) => from.field_type().is_unsigned() == to.field_type().is_unsigned(),
        Op::Compare(_, comparer) => is_numeric(comparer),
        Op::Between { low, high, .. } => is_numeric(low) && is_numeric(high),
        Op::In { comparers, .. } => comparers.iter().all(is_numeric),
        _ => false,
    };
    let is_transitive = condition.op == *equal || (compares_numbers && from.field_type().is_integer());
    // A predicate that does not equal itself could not be recognized as already known.
    (is_transitive
        && condition.args[at] == *from
        && condition.args[at + 1..].iter().all(is_fixed)
        && same_expr(condition, condition))
    .then(|| {
        let mut new = condition.clone();
        new.args[at] = to.clone();
        new
    })
}

/// Rewrites a predicate on a derived table to read the result columns of its query.
pub(super) fn over_result(source: &Source, condition: &Expr) -> Option<Expr> {
    // A semi-join with the subquery is planned in the reader.
    if matches!(condition.op, Op::Subquery { .. }) {
        return None;
    }
    over_columns(condition, &|slot, column| {
        Some(Expr::column(
            source.column_at(slot)?,
            column.field_type().clone(),
            "",
        ))
    })
}

/// Offers predicates on its result columns to a query. Returns whether it now filters by any of them.
pub(super) fn push_into(query: &mut LogicalQuery, conditions: Vec<Expr>, env: &PlanEnv<'_>) -> bool {
    if conditions.is_empty() || !query.may_skip_rows() {
        return false;
    }
    let mut changed = false;
    for condition in conditions {
        if query
            .pushed
            .iter()
            .any(|pushed| same_expr(&pushed.condition, &condition))
        {
            continue;
        }
        let mut applied = false;
        let is_enforced = add_predicate(query, &condition, &mut applied, env);
        // A materialized query runs outside the reader's block, and so has neither its outer row nor its subqueries.
        let is_offer = matches!(query.body, LogicalBody::Shared(_))
            && !condition.has_outer()
            && !has_subquery(&condition);
        if applied || is_offer {
            query.pushed.push(PushedPredicate {
                condition,
                is_enforced,
            });
        }
        changed |= applied;
    }
    changed
}

/// Adds a predicate to each SELECT of the query that can take it, and sets `applied` if any does. Returns whether
/// all of them do.
fn add_predicate(query: &mut LogicalQuery, condition: &Expr, applied: &mut bool, env: &PlanEnv<'_>) -> bool {
    match &mut query.body {
        // Filtering first would change which rows the LIMIT selects.
        _ if query.limit.is_some() => false,
        LogicalBody::Select(select) if select.tree.is_some() && !query.block.rollup => {
            let Some(own) = of_rows_read(select, condition).filter(|own| env.may_copy(expr_bytes(own)))
            else {
                return false;
            };
            // Stored functions are evaluated last, so the predicate must not fail or warn on the rows that they hide.
            let mut is_quiet = true;
            walk(&own, &mut |node| is_quiet &= is_quiet_step(node));
            let mut existing = Vec::from_iter(&select.conditions);
            select.tree.iter().for_each(|tree| tree.conditions(&mut existing));
            if !is_quiet && existing.into_iter().any(Expr::has_effect) {
                return false;
            }
            select.conditions.push(own);
            *applied = true;
            true
        }
        LogicalBody::Sorted { input, .. } => add_predicate(input, condition, applied, env),
        LogicalBody::SetOperation { branches, .. } if keeps_groups(condition) => {
            branches.iter_mut().fold(true, |all, branch| {
                all & add_predicate(branch, condition, applied, env)
            })
        }
        _ => false,
    }
}

/// Rewrites a predicate on the result columns as a WHERE predicate. Returns `None` unless it accepts or
/// rejects each group and each window partition as a whole.
fn of_rows_read(clauses: &BoundSelect, condition: &Expr) -> Option<Expr> {
    if !clauses.one_by_one() && !keeps_groups(condition) {
        return None;
    }
    over_columns(condition, &|at, column| {
        let selected = clauses.items.get(at)?;
        let fits = matches!(selected.op, Op::Column { .. } | Op::Relevance)
            && has_same_values(selected.field_type(), column.field_type())
            && (!clauses.grouped || clauses.keys.contains(selected))
            && clauses
                .windows
                .iter()
                .all(|call| call.partition.contains(selected));
        fits.then(|| selected.clone())
    })
}

/// Returns whether converting from `own` to `shown` leaves values unchanged. The types can differ because the
/// columns of a UNION branch are converted to a common type.
fn has_same_values(own: &FieldType, shown: &FieldType) -> bool {
    let is_plain_int =
        |ty: &FieldType| ty.is_integer() && !ty.flags.has(ilmenite_types::FieldFlags::ZEROFILL);
    own == shown
        || (is_plain_int(own) && is_plain_int(shown) && own.is_unsigned() == shown.is_unsigned())
        || (own.is_string() && shown.is_string() && own.collation == shown.collation)
        || (own.is_time() && own.tp == shown.tp && own.decimal.max(0) == shown.decimal.max(0))
}
