//! The logical plan: a statement whose names, types and privileges are resolved, and for which no access path
//! or join order has been chosen. It refers to no syntax tree.
//!
//! A [`LogicalQuery`] owns its derived tables, set operands and subqueries. Only a query that several places may
//! read, which is a view or a CTE, is stored beside the tree, in [`LogicalPlan::shared`].

pub(crate) mod block;
pub(crate) mod flattenable;
pub(crate) mod hints;
pub(crate) mod join_tree;
pub(crate) mod keys;
pub(crate) mod query;
pub(crate) mod search;
mod slots;
pub(crate) mod source;
pub(crate) mod traversal;

use ilmenite_error::Result;
use ilmenite_expr::Expr;
use ilmenite_plan::{DeletePlan, InsertPlan, UpdatePlan};

use crate::context::PlanEnv;
use block::QueryBlock;
use query::{BoundSelect, LogicalBody, LogicalQuery};
use traversal::{Reach, Step};

pub(crate) struct LogicalPlan {
    pub action: Action,
    /// The query whose rows the statement returns or writes. `INSERT … VALUES` has none.
    pub query: Option<Box<LogicalQuery>>,
    /// A query without rows that owns the subqueries in an INSERT's values, checks and ON DUPLICATE KEY UPDATE.
    pub row_subqueries: Option<Box<LogicalQuery>>,
    /// Each entry refers only to earlier entries.
    pub shared: Vec<SharedQuery>,
    /// The number of subquery IDs that the binder has assigned.
    pub subquery_count: usize,
}

/// The use that a statement makes of its query's rows. The plan of a write is complete except for its operators
/// and subqueries, which physical planning adds.
pub(crate) enum Action {
    Return,
    Insert(Box<InsertPlan>),
    /// The [`update_exprs`] are held in the query's select list, so that rewrites see them.
    Update(Box<UpdatePlan>),
    Delete(Box<DeletePlan>),
}

/// A query that is bound once for all of its references. Unless it is inlined, it also runs only once.
pub(crate) struct SharedQuery {
    pub name: String,
    pub kind: SharedKind,
    /// `None` if no reference is left.
    pub query: Option<LogicalQuery>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SharedKind {
    View,
    Cte,
    /// A recursive CTE or a random sample, which must not be inlined.
    Materialized,
}

impl LogicalPlan {
    /// Returns whether the statement has more than one query block.
    pub(crate) fn is_nested(&mut self) -> bool {
        self.subquery_count > 0
            || self
                .query
                .as_mut()
                .is_some_and(|query| !query.children(Reach::Inputs).is_empty())
    }

    /// Returns the queries that neither belong to another query nor are shared.
    pub(crate) fn own_queries(&mut self) -> impl Iterator<Item = &mut LogicalQuery> {
        self.query
            .as_deref_mut()
            .into_iter()
            .chain(self.row_subqueries.as_deref_mut())
    }

    /// Applies `step` to each query that belongs to no other query.
    pub(crate) fn each_root(&mut self, step: &mut Step<'_>) -> Result<bool> {
        let mut changed = false;
        for query in self.own_queries() {
            changed |= step(query)?;
        }
        for query in self.shared.iter_mut().filter_map(|shared| shared.query.as_mut()) {
            changed |= step(query)?;
        }
        Ok(changed)
    }

    /// Applies `step` to each query, before the queries that it owns.
    pub(crate) fn top_down(&mut self, env: &PlanEnv<'_>, step: &mut Step<'_>) -> Result<bool> {
        self.each_root(&mut |root| root.top_down(env, Reach::Alternatives, step))
    }

    /// Applies `step` to each query, after the queries that it owns.
    pub(crate) fn bottom_up(&mut self, env: &PlanEnv<'_>, step: &mut Step<'_>) -> Result<bool> {
        self.each_root(&mut |root| root.bottom_up(env, step))
    }

    /// Applies `step` to each SELECT, before the queries that it owns.
    pub(crate) fn each_select(
        &mut self,
        env: &PlanEnv<'_>,
        step: &mut dyn FnMut(&mut QueryBlock, &mut BoundSelect) -> Result<bool>,
    ) -> Result<bool> {
        self.top_down(env, &mut |query| match &mut query.body {
            LogicalBody::Select(select) => step(&mut query.block, select),
            _ => Ok(false),
        })
    }
}

/// Returns the expressions that an UPDATE evaluates on the rows of its query.
pub(crate) fn update_exprs(update: &mut UpdatePlan) -> impl Iterator<Item = &mut Expr> {
    let values = update
        .assignments
        .iter_mut()
        .map(|assignment| &mut assignment.value);
    values.chain(update.checks.iter_mut().map(|check| &mut check.condition))
}

/// Returns the shared query to which `query` refers, or else `query` itself.
pub(crate) fn resolve_shared<'q>(shared: &'q [SharedQuery], query: &'q LogicalQuery) -> &'q LogicalQuery {
    match query.body {
        LogicalBody::Shared(at) => shared[at].query.as_ref().unwrap_or(query),
        _ => query,
    }
}
