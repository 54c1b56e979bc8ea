//! Plans one logical query, after the queries that it owns.

use std::collections::BTreeMap;

use ilmenite_error::{Error, Result};
use ilmenite_expr::Expr;
use ilmenite_plan::traversal::levels;
use ilmenite_plan::{CteScan, Limit, Node, NodeKind, QueryPlan};

use super::node_builders::{cut, limited, project, sort, sort_key};
use super::{MaterializedQuery, Nesting, PlannedDerivedTable, Planner, Subplans};
use crate::context::PlanEnv;
use crate::logical::block::QueryBlock;
use crate::logical::query::{LogicalBody, LogicalQuery};
use crate::logical::source::SourceKind;
use crate::logical::traversal::with_stack;

/// The maximum depth of a plan. It prevents stack overflow, because each operator uses stack space while it
/// pulls rows from its input.
const MAX_LEVELS: usize = 400;

/// The assumed number of rows that JSON_TABLE produces from one document.
const JSON_TABLE_ROWS: f64 = 10.0;

/// Returns the plan of a query, and the depth of the operator stack that it needs together with its subqueries.
pub(super) fn plan_query(
    env: &PlanEnv<'_>,
    subplans: &mut Subplans,
    mut query: LogicalQuery,
    nesting: Nesting<'_>,
) -> Result<(QueryPlan, usize)> {
    let deepest_outside = std::mem::take(&mut subplans.deepest);
    let mut planner = Planner::new(env, subplans, nesting);
    let plan = with_stack(|| {
        planner.enter(&mut query)?;
        planner.plan_body(query)
    })?;
    planner.leave();
    let mut depth = levels(&plan.root, |id| subplans.depth(id));
    if subplans.deepest > 0 {
        depth = depth.max(levels(&plan.root, |_| 0) + subplans.deepest);
    }
    subplans.deepest = subplans.deepest.max(deepest_outside);
    Ok((plan, checked_depth(depth)?))
}

/// Returns error 1436 (stack overrun) if a plan is too deep. The separate limits on joins, windows and query nesting
/// are not enough, because a query that approaches all of them is as deep as their product.
pub(super) fn checked_depth(depth: usize) -> Result<usize> {
    if depth <= MAX_LEVELS {
        Ok(depth)
    } else {
        Err(Error::stack_overrun())
    }
}

impl<'p> Planner<'p> {
    pub(super) fn new(env: &'p PlanEnv<'p>, subplans: &'p mut Subplans, nesting: Nesting<'p>) -> Self {
        Planner {
            env,
            subplans,
            nesting,
            block: QueryBlock::default(),
            derived: BTreeMap::new(),
            forms: BTreeMap::new(),
            may_lose_rows: false,
            values: Vec::new(),
            arrays: Vec::new(),
            ordered_by: None,
            sorted_groups: Vec::new(),
            predicates: Vec::new(),
        }
    }

    /// Takes the block of `query`, and plans its subqueries and derived tables.
    pub(super) fn enter(&mut self, query: &mut LogicalQuery) -> Result<()> {
        if !self.subplans.ids.is_empty() {
            self.plan_subqueries(query)?;
        }
        std::mem::swap(&mut self.block, &mut query.block);
        self.may_lose_rows = query.limit.as_ref().is_some_and(|limit| limit.varies);
        for at in 0..self.block.sources.len() {
            if let SourceKind::Derived { query, .. } = &mut self.block.sources[at].kind
                && let Some(mut own) = query.take()
            {
                let query = if self.block.sources.len() > 1 {
                    self.copy_for_each_row(&mut own)
                } else {
                    None
                };
                let is_filtered = match own.body {
                    LogicalBody::Shared(at) => self
                        .subplans
                        .shared
                        .get(&at)
                        .is_some_and(|shared| shared.is_filtered),
                    _ => !own.pushed.is_empty(),
                };
                let plan = Some(self.plan_input(*own)?);
                self.derived.insert(
                    at,
                    PlannedDerivedTable {
                        plan,
                        is_filtered,
                        query,
                    },
                );
            }
        }
        Ok(())
    }

    /// Gives the block's subqueries their final outer references, which grouping and windows have moved to other slots.
    pub(super) fn leave(self) {
        for (id, outer) in self.block.correlations {
            if let Some(subquery) = &mut self.subplans.plans[id] {
                subquery.outer = outer;
            }
        }
    }

    /// Plans a derived table or an operand of this block.
    pub(super) fn plan_input(&mut self, query: LogicalQuery) -> Result<QueryPlan> {
        self.env.eval.check_cancelled()?;
        let nesting = Nesting {
            enough: None,
            ..self.nesting
        };
        Ok(into_nested_plan(
            plan_query(self.env, self.subplans, query, nesting)?.0,
        ))
    }

    /// Returns the plan of a derived table, unless it has been moved into the operator tree.
    pub(super) fn derived_plan(&self, source: usize) -> Option<&QueryPlan> {
        self.derived.get(&source)?.plan.as_ref()
    }

    fn plan_body(&mut self, query: LogicalQuery) -> Result<QueryPlan> {
        let LogicalQuery {
            body,
            columns,
            mut limit,
            calc_found_rows,
            ..
        } = query;
        let has_limit = limit.is_some();
        // With SQL_CALC_FOUND_ROWS, the consumer of the rows applies the LIMIT, because it must count all rows.
        let calc_limit = limit.take_if(|_| calc_found_rows);
        if calc_found_rows {
            self.nesting.enough = None;
        }
        let root = match body {
            LogicalBody::Select(select) => self.select(select, &columns, limit)?,
            LogicalBody::SetOperation { branches, steps } => {
                self.set_operation(branches, &steps, &columns)?
            }
            LogicalBody::Sorted { input, order } => sorted_result(self.plan_input(*input)?, order, limit),
            LogicalBody::Values(rows) => Node::new(rows.len() as f64, NodeKind::Values { rows }),
            LogicalBody::JsonTable { document, table } => {
                Node::new(JSON_TABLE_ROWS, NodeKind::JsonTable { document, table })
            }
            LogicalBody::Shared(at) => {
                let planned = self.subplans.shared.get(&at).cloned();
                let MaterializedQuery { name, subquery, .. } =
                    planned.ok_or_else(|| Error::bug("a shared query is read before it is planned"))?;
                Node::new(
                    self.rows_of_run(subquery),
                    NodeKind::Cte(CteScan { name, subquery }),
                )
            }
            LogicalBody::Recursive(recursive) => limit
                .into_iter()
                .fold(self.recursive(*recursive, &columns)?, limited),
            LogicalBody::Working(subquery) => Node::new(1.0, NodeKind::Working { subquery }),
        };
        Ok(QueryPlan {
            root,
            columns,
            calc_found_rows,
            calc_limit,
            has_limit,
        })
    }
}

/// Applies ORDER BY and LIMIT to the result columns of a planned query.
fn sorted_result(plan: QueryPlan, order: Vec<(Expr, bool)>, limit: Option<Limit>) -> Node {
    let QueryPlan {
        mut root, columns, ..
    } = plan;
    let mut exprs = Vec::from_iter(columns.iter().enumerate().map(|(at, column)| column.value(at)));
    let keys = Vec::from_iter(
        order
            .into_iter()
            .map(|(key, descending)| sort_key(&mut exprs, key, descending)),
    );
    if exprs.len() > columns.len() {
        root = cut(sort(project(root, exprs), keys, limit.clone()), columns.len());
    } else if !keys.is_empty() {
        root = sort(root, keys, limit.clone());
    }
    limit.into_iter().fold(root, limited)
}

/// Prepares a plan for use as a nested query. A LIMIT that was left for the consumer of the rows to apply
/// (`calc_limit`) is moved into the operator tree. SQL_CALC_FOUND_ROWS has no effect on a nested query.
pub(crate) fn into_nested_plan(mut plan: QueryPlan) -> QueryPlan {
    if let Some(limit) = plan.calc_limit.take() {
        plan.root = limited(plan.root, limit);
    }
    plan.calc_found_rows = false;
    plan
}
