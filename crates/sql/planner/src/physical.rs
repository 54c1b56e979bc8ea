//! Physical planning: turns a rewritten logical plan into operators, choosing access paths, join orders and join
//! methods by cost.
//!
//! `statement` is the entry point. `query` creates a [`Planner`] for each query block, which first plans the block's
//! subqueries (`subquery`) and derived tables, and then its body (`select`, `set_operations`). `join` plans FROM and
//! WHERE, and `access` one table.

mod access;
mod candidates;
mod cardinality;
mod cost;
mod generated_column_substitution;
mod join;
mod multi_valued_index;
mod node_builders;
pub(crate) mod plan_cost;
mod query;
mod select;
mod set_operations;
pub(crate) mod statement;
mod subquery;
mod unique_keys;

use std::collections::BTreeMap;

use ilmenite_expr::Expr;
use ilmenite_plan::{QueryPlan, Slot, SortKey, SubqueryPlan};

use crate::context::PlanEnv;
use crate::logical::block::QueryBlock;
use crate::logical::query::{FlattenableQuery, LogicalQuery};
use multi_valued_index::IndexedArray;

/// The state of planning one query block.
struct Planner<'p> {
    env: &'p PlanEnv<'p>,
    subplans: &'p mut Subplans,
    nesting: Nesting<'p>,
    block: QueryBlock,
    /// The block's derived tables, by source.
    derived: BTreeMap<usize, PlannedDerivedTable>,
    /// The other forms of the block's subqueries, by subquery ID.
    forms: BTreeMap<usize, SubqueryForms>,
    /// Whether the LIMIT must not be pushed down into scans. That is the case if rows may be discarded after they are
    /// read, or if a cached plan may run again with a larger LIMIT.
    may_lose_rows: bool,
    /// Distinct value counts by slot, inferred from join predicates for columns that have no statistics.
    values: Vec<(Slot, f64)>,
    /// The JSON arrays of the block's tables that have multi-valued indexes.
    arrays: Vec<IndexedArray>,
    /// The index of the FROM entry that provides all ORDER BY columns, if they all come from one table.
    ordered_by: Option<usize>,
    /// The grouping keys by which the rows are read, if the groups must be returned one by one for HAVING and LIMIT.
    sorted_groups: Vec<SortKey>,
    /// The WHERE and ON predicates, each with the set of FROM entries whose rows it can exclude. They are recorded
    /// only if `PlanMode::explains` is set.
    predicates: Vec<(Expr, u64)>,
}

/// The plans of a statement's subqueries and materialized queries.
#[derive(Default)]
struct Subplans {
    /// The plans by subquery ID. The first copy of a logical subquery keeps its ID, and others get new ones.
    plans: Vec<Option<SubqueryPlan>>,
    /// For each logical subquery ID, the ID of the copy that was planned last.
    ids: Vec<usize>,
    /// The materialized entries of `LogicalPlan::shared`.
    shared: BTreeMap<usize, MaterializedQuery>,
    /// The depth of the operator stack that each plan needs, by subquery ID.
    depths: BTreeMap<usize, usize>,
    /// The largest depth among the subqueries within the query that is being planned.
    deepest: usize,
}

/// The facts about a query's surroundings that affect its plan.
#[derive(Clone, Copy, Default)]
struct Nesting<'p> {
    /// Whether the query is part of a subquery, and may therefore run many times.
    in_subquery: bool,
    /// The maximum number of rows that the reader needs.
    enough: Option<u64>,
    /// The number of distinct values of each outer reference, where it is known.
    outer_values: &'p [Option<f64>],
    /// The number of alternative plans that enclose the query.
    alternatives: u8,
}

#[derive(Clone)]
struct MaterializedQuery {
    name: String,
    subquery: usize,
    /// Whether the plan's row estimate includes predicates of its readers.
    is_filtered: bool,
}

struct PlannedDerivedTable {
    /// `None` after the plan has been moved into the operator tree.
    plan: Option<QueryPlan>,
    /// Whether the plan's row estimate includes the predicates of the reader.
    is_filtered: bool,
    /// A copy of the query, if it may run once for each row of a join instead.
    query: Option<Box<LogicalQuery>>,
}

/// The forms of a subquery among which the planner of its block chooses by cost.
struct SubqueryForms {
    flattened: Option<FlattenableQuery>,
    /// A copy of an expensive uncorrelated IN subquery, which may run once for each outer row instead.
    query: Option<Box<LogicalQuery>>,
    /// Whether a `NO_SEMIJOIN` hint applies.
    as_written: bool,
}

impl Subplans {
    fn get(&self, id: usize) -> Option<&SubqueryPlan> {
        self.plans.get(id)?.as_ref()
    }

    /// Stores a plan under the ID `wanted` if that is free, or else under a new ID. Returns the ID.
    fn store(&mut self, wanted: Option<usize>, plan: SubqueryPlan, depth: usize) -> usize {
        let id = wanted.filter(|id| self.plans[*id].is_none()).unwrap_or_else(|| {
            self.plans.push(None);
            self.plans.len() - 1
        });
        self.plans[id] = Some(plan);
        self.depths.insert(id, depth);
        id
    }

    fn depth(&self, id: usize) -> usize {
        self.depths.get(&id).copied().unwrap_or(0)
    }
}
