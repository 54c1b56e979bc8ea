//! Rewrites a logical plan into an equivalent one that is cheaper to execute. No rewrite uses costs.
//!
//! Each module has one rewrite, and a golden script of the same name in `tests/golden/rewrites`.

mod constant_simplification;
mod decorrelation;
mod derived_table_merge;
mod exists_simplification;
mod function_deferral;
mod having_pushdown;
mod in_to_exists;
mod limit_pushdown;
mod outer_join_elimination;
pub(crate) mod outer_join_simplification;
mod predicate_pushdown;
mod shared_query_inlining;
mod subquery_flattening;
pub(crate) mod subquery_unnesting;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op};
use ilmenite_types::FieldType;

use crate::context::PlanEnv;
use crate::logical::LogicalPlan;
use crate::logical::query::{BoundSelect, LogicalBody, LogicalQuery};
use crate::logical::source::SourceKind;
use crate::logical::traversal::Reach;
use crate::optimizer_switch::Optimization;
use outer_join_simplification::simplify_outer_joins;

struct Rewrite {
    name: &'static str,
    /// Rewrites the plan, and returns whether it changed.
    apply: fn(&mut LogicalPlan, &PlanEnv<'_>) -> Result<bool>,
    /// The `optimizer_switch` flag that disables the rewrite.
    switch: Option<Optimization>,
}

macro_rules! rewrite {
    ($module:ident, $switch:expr) => {
        Rewrite {
            name: stringify!($module),
            apply: $module::apply,
            switch: $switch,
        }
    };
}

/// All rewrites, in the order in which they run, once each. Functions are deferred before merging, because that
/// leaves only plain columns. Subqueries are decorrelated before pushdown moves their correlation predicates.
const REWRITES: &[Rewrite] = &[
    rewrite!(shared_query_inlining, None),
    rewrite!(constant_simplification, None),
    rewrite!(exists_simplification, None),
    rewrite!(in_to_exists, None),
    rewrite!(function_deferral, Some(Optimization::DerivedMerge)),
    rewrite!(having_pushdown, Some(Optimization::DerivedPushdown)),
    rewrite!(derived_table_merge, Some(Optimization::DerivedMerge)),
    rewrite!(outer_join_elimination, Some(Optimization::TableElimination)),
    rewrite!(subquery_flattening, Some(Optimization::SemiJoin)),
    rewrite!(subquery_unnesting, Some(Optimization::SemiJoin)),
    rewrite!(decorrelation, Some(Optimization::SubqueryByKey)),
    rewrite!(predicate_pushdown, Some(Optimization::DerivedPushdown)),
    rewrite!(outer_join_simplification, Some(Optimization::OuterToInner)),
    rewrite!(limit_pushdown, Some(Optimization::DerivedPushdown)),
];

/// Returns the names that [`PlanContext::note_rewrite`](crate::PlanContext::note_rewrite) can receive.
pub fn rewrite_names() -> impl Iterator<Item = &'static str> {
    REWRITES.iter().map(|rewrite| rewrite.name)
}

/// Applies all enabled rewrites. Fails if one of them changes the output columns of a query.
pub(crate) fn rewrite_plan(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<()> {
    if is_trivial(plan) {
        return Ok(());
    }
    let columns_of = |plan: &LogicalPlan| plan.query.as_ref().map(|query| query.columns.clone());
    let columns = columns_of(plan);
    for rewrite in REWRITES {
        if rewrite.switch.is_none_or(|switch| env.may(switch)) && (rewrite.apply)(plan, env)? {
            if columns_of(plan) != columns
                || plan.top_down(env, &mut |query| Ok(!has_declared_columns(query)))?
            {
                return Err(Error::bug(format!(
                    "the rewrite {} changed the columns of a query",
                    rewrite.name
                )));
            }
            env.context.note_rewrite(rewrite.name);
        }
    }
    Ok(())
}

/// Restricts a rewritten query by further predicates on its result columns, and repeats the rewrites that they
/// can enable. Physical planning derives per-row alternatives in this way. Returns whether any predicate applied.
pub(crate) fn specialize(query: &mut LogicalQuery, conditions: Vec<Expr>, env: &PlanEnv<'_>) -> Result<bool> {
    if !predicate_pushdown::push_into(query, conditions, env) {
        return Ok(false);
    }
    query.top_down(env, Reach::Inputs, &mut |query| {
        if let LogicalBody::Select(BoundSelect {
            tree: Some(tree),
            conditions,
            ..
        }) = &mut query.body
            && env.may(Optimization::OuterToInner)
        {
            simplify_outer_joins(&query.block, tree, conditions);
        }
        predicate_pushdown::push_from(query, env)
    })?;
    Ok(true)
}

/// Returns whether the statement has none of the constructs that rewrites look for, like most short statements.
fn is_trivial(plan: &mut LogicalPlan) -> bool {
    let is_or = |condition: &Expr| matches!(condition.op, Op::Or);
    !plan.is_nested()
        && plan.query.as_ref().is_none_or(|query| match &query.body {
            LogicalBody::Select(select) => {
                !query.block.outer_joins && select.having.is_empty() && !select.conditions.iter().any(is_or)
            }
            _ => true,
        })
}

/// Returns whether the query computes the columns that it declares, and its derived tables declare the columns
/// that it reads.
fn has_declared_columns(query: &LogicalQuery) -> bool {
    let declares = |query: &LogicalQuery, types: &mut dyn Iterator<Item = &FieldType>| {
        let essence = |ty: &FieldType| (ty.tp, ty.collation, ty.is_unsigned());
        types
            .map(essence)
            .eq(query.columns.iter().map(|column| essence(&column.field_type)))
    };
    let is_computed = match &query.body {
        LogicalBody::Select(select) => {
            query.block.is_write || declares(query, &mut select.items.iter().map(Expr::field_type))
        }
        LogicalBody::Sorted { input, .. } => input.columns == query.columns,
        LogicalBody::SetOperation { branches, .. } => branches
            .iter()
            .all(|branch| branch.columns.len() == query.columns.len()),
        _ => true,
    };
    is_computed
        && query.block.sources.iter().all(|source| match &source.kind {
            SourceKind::Derived {
                query: Some(query),
                columns,
            } => declares(query, &mut columns.iter().map(|column| &column.field_type)),
            _ => true,
        })
}
