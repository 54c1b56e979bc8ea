//! Replaces the references to a view or CTE with copies of its query, so that each can be optimized for its reader.
//! A query that is not inlined is materialized once.

use std::collections::BTreeMap;

use ilmenite_error::Result;
use ilmenite_plan::EvalRequirements;

use crate::condition::{has_op, is_stored_call};
use crate::context::PlanEnv;
use crate::logical::query::{FlattenableQuery, LogicalBody, LogicalQuery};
use crate::logical::traversal::Reach;
use crate::logical::{LogicalPlan, SharedKind};
use crate::optimizer_switch::Optimization;

/// The number of copied query blocks within a view above which the view itself is not copied. Otherwise views that
/// each read the previous one twice would grow exponentially.
const MAX_COPIED_BLOCKS: usize = 100;

/// A shared query that is being inlined.
struct InlinedQuery {
    query: LogicalQuery,
    /// The number of references that have not been replaced yet.
    references: usize,
    /// The number of copied blocks that each reference adds to its reader.
    copied_blocks: usize,
}

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    if plan.shared.is_empty() {
        return Ok(false);
    }
    let counts = count_references(plan);
    let (mut inlined, mut changed) = (BTreeMap::new(), false);
    for (at, (shared, references)) in plan.shared.iter_mut().zip(counts).enumerate() {
        let Some(mut query) = shared.query.take().filter(|_| references > 0) else {
            continue;
        };
        let mut copied_blocks = replace_references(&mut query, &mut inlined, env)?;
        let is_wanted = match shared.kind {
            SharedKind::View => references == 1 || copied_blocks <= MAX_COPIED_BLOCKS,
            SharedKind::Cte => {
                copied_blocks == 0
                    && env.may(Optimization::DerivedMerge)
                    && query.may_skip_rows()
                    && is_mergeable(&query)
            }
            SharedKind::Materialized => false,
        };
        if !is_wanted || (references > 1 && !env.may_copy(query.bytes() * (references - 1))) {
            shared.query = Some(query);
            continue;
        }
        if references > 1 {
            copied_blocks = 0;
            query.each_query(Reach::Subqueries, &mut |_| copied_blocks += 1);
        }
        inlined.insert(
            at,
            InlinedQuery {
                query,
                references,
                copied_blocks,
            },
        );
        changed = true;
    }
    for query in plan.own_queries() {
        replace_references(query, &mut inlined, env)?;
    }
    Ok(changed)
}

fn count_references(plan: &mut LogicalPlan) -> Vec<usize> {
    let mut counts = vec![0; plan.shared.len()];
    let count_in = |query: &mut LogicalQuery, counts: &mut [usize]| {
        query.each_query(Reach::Subqueries, &mut |query| {
            if let LogicalBody::Shared(at) = query.body {
                counts[at] += 1;
            }
        })
    };
    plan.own_queries().for_each(|query| count_in(query, &mut counts));
    for (at, shared) in plan.shared.iter_mut().enumerate().rev() {
        if let Some(query) = &mut shared.query
            && counts[at] > 0
        {
            count_in(query, &mut counts);
        }
    }
    counts
}

/// Inlines the references within `reader`, and returns the number of copied blocks that this adds.
fn replace_references(
    reader: &mut LogicalQuery,
    inlined: &mut BTreeMap<usize, InlinedQuery>,
    env: &PlanEnv<'_>,
) -> Result<usize> {
    let mut copied_blocks = 0;
    reader.bottom_up(env, &mut |query| {
        let LogicalBody::Shared(at) = query.body else {
            return Ok(false);
        };
        let Some(shared) = inlined.get_mut(&at) else {
            return Ok(false);
        };
        copied_blocks += shared.copied_blocks;
        shared.references -= 1;
        match shared.references {
            0 => std::mem::swap(query, &mut shared.query),
            _ => *query = shared.query.copy(),
        }
        Ok(true)
    })?;
    Ok(copied_blocks)
}

/// Returns whether a CTE only joins and filters tables, so that its references are better read through their
/// indexes, or has stored functions that must be deferred.
fn is_mergeable(query: &LogicalQuery) -> bool {
    let Some(select) = query.plain_select() else {
        return false;
    };
    if select.items.iter().any(|item| has_op(item, is_stored_call)) {
        return true;
    }
    let is_cheap = EvalRequirements::of(select.items.iter().chain(&select.conditions)).nothing();
    is_cheap
        && match &query.block.sources[..] {
            [only] if only.table().is_none() => {
                select.order.is_empty() && only.query().is_some_and(is_mergeable)
            }
            _ => FlattenableQuery::of_derived(query).is_some(),
        }
}
