//! Plans the subqueries of a block. The submodules choose by cost how a WHERE predicate runs its subquery:
//!
//! - `lookup_join` converts an uncorrelated IN to a join if there are few outer rows.
//! - `per_row` runs an expensive IN subquery or derived table once for each outer row.
//! - `lazy_in` defers the expensive filters of an IN subquery until a value is probed.
//! - `exists_to_in` lets a small EXISTS subquery drive index lookups.
//! - `predicates` costs and applies the remaining predicates.

mod exists_to_in;
mod lazy_in;
mod lookup_join;
pub(super) mod per_row;
mod predicates;

use ilmenite_error::Result;
use ilmenite_expr::{Expr, Op, SubqueryUse};
use ilmenite_plan::{
    CorrelationKey, DecorrelatedPlan, EvalRequirements, Node, NodeKind, QueryPlan, SubqueryPlan,
    SubqueryResultMode,
};

use super::node_builders::{keep_digits, prefer_early_rows, project};
use super::query::{checked_depth, into_nested_plan, plan_query};
use super::unique_keys::values_of_key;
use super::{Nesting, Planner, SubqueryForms};
use crate::condition::walk_mut;
use crate::logical::query::{DecorrelatedQuery, LogicalQuery, Subquery};
use crate::logical::source::SourceKind;
use crate::physical::cost;
use crate::safety_limits::work;
use per_row::MAX_NESTED_ALTERNATIVES;

/// The estimated number of processed rows above which an uncorrelated IN subquery may run for each outer row.
const PER_ROW_ALTERNATIVE_MIN_ROWS: f64 = 500.0;

impl Planner<'_> {
    /// Plans the subqueries that `query` owns, and makes its expressions refer to their plans.
    pub(super) fn plan_subqueries(&mut self, query: &mut LogicalQuery) -> Result<()> {
        let mut logical = std::mem::take(&mut query.block.correlations);
        for subquery in std::mem::take(&mut query.block.subqueries) {
            self.env.eval.check_cancelled()?;
            let mut outer = logical.remove(&subquery.id).unwrap_or_default();
            outer.iter_mut().for_each(|expr| self.link_subqueries(expr));
            let values = Vec::from_iter(
                outer
                    .iter()
                    .map(|column| values_of_key(self.env, &query.block, column)),
            );
            self.plan_subquery(subquery, outer, &values)?;
        }
        query.each_expr(&mut |expr| self.link_subqueries(expr));
        for source in &mut query.block.sources {
            if let SourceKind::Lateral { subquery, .. } = &mut source.kind {
                *subquery = self.subplans.ids[*subquery];
            }
        }
        query.block.correlations = std::mem::take(&mut self.block.correlations);
        Ok(())
    }

    /// Replaces the logical subquery IDs in an expression with those of their plans, and adds the row estimates.
    fn link_subqueries(&self, expr: &mut Expr) {
        walk_mut(expr, &mut |node| {
            if let Op::Subquery { id, rows, .. } = &mut node.op {
                id.0 = self.subplans.ids[id.0];
                *rows = self.rows_of_run(id.0) as usize;
            }
        });
    }

    fn plan_subquery(
        &mut self,
        subquery: Subquery,
        outer: Vec<Expr>,
        outer_values: &[Option<f64>],
    ) -> Result<()> {
        let Subquery {
            id,
            mut query,
            usage,
            mut comparers,
            conversions,
            volatile,
            flattened,
            decorrelated,
        } = subquery;
        let is_fixed_in = usage == Some(SubqueryUse::In { negated: false }) && outer.is_empty();
        let copy = if is_fixed_in {
            self.copy_for_each_row(&mut query)
        } else {
            None
        };
        let as_written = query.block.hints.no_semi_join;
        let wanted = match usage {
            Some(SubqueryUse::Exists { .. }) => SubqueryResultMode::First(1),
            Some(SubqueryUse::Scalar | SubqueryUse::Row(_)) => SubqueryResultMode::First(2),
            Some(SubqueryUse::In { .. }) if outer.is_empty() => SubqueryResultMode::Members(comparers),
            Some(SubqueryUse::Any(_) | SubqueryUse::All(_)) if comparers.len() == 1 => {
                SubqueryResultMode::Extremes(comparers.remove(0))
            }
            _ => SubqueryResultMode::All,
        };
        let enough = match wanted {
            SubqueryResultMode::First(rows) => Some(rows as u64),
            _ => None,
        };
        let nesting = Nesting {
            in_subquery: true,
            enough,
            outer_values,
            ..self.nesting
        };
        let (plan, depth) = plan_query(self.env, self.subplans, query, nesting)?;
        let mut plan = into_nested_plan(plan);
        let mut keyed = decorrelated
            .map(|query| self.plan_decorrelated(*query, &plan))
            .transpose()?;
        let query = copy.filter(|_| work(&plan.root) > PER_ROW_ALTERNATIVE_MIN_ROWS);
        if let Some(rows) = enough {
            prefer_early_rows(&mut plan.root, rows);
        }
        let width = plan.columns.len();
        for plan in keyed.iter_mut().map(|keyed| &mut keyed.plan).chain([&mut plan]) {
            // A scalar subquery keeps the full precision of its value, so that `AVG(x) = (SELECT AVG(x) …)` is exact.
            if enough.is_some() {
                keep_digits(&mut plan.root, 0..width);
            }
            convert_columns(plan, &conversions);
        }
        let planned = self.add_subplan(
            Some(id),
            SubqueryPlan {
                plan,
                outer,
                keyed,
                wanted,
                volatile,
            },
            depth,
        )?;
        self.subplans.ids[id] = planned;
        self.forms.insert(
            planned,
            SubqueryForms {
                flattened,
                query,
                as_written,
            },
        );
        Ok(())
    }

    fn plan_decorrelated(
        &mut self,
        logical: DecorrelatedQuery,
        by_row: &QueryPlan,
    ) -> Result<Box<DecorrelatedPlan>> {
        let DecorrelatedQuery {
            query,
            keys,
            conditions,
            groups_all,
        } = logical;
        let nesting = Nesting {
            in_subquery: true,
            alternatives: MAX_NESTED_ALTERNATIVES,
            ..Nesting::default()
        };
        let plan = into_nested_plan(plan_query(self.env, self.subplans, query, nesting)?.0);
        let break_even_runs = (work(&plan.root) / (work(&by_row.root) + cost::RUN)).max(1.0) as u64;
        let keys = keys
            .into_iter()
            .map(|(at, outer, comparer)| CorrelationKey { at, outer, comparer })
            .collect();
        Ok(Box::new(DecorrelatedPlan {
            plan,
            width: by_row.columns.len(),
            keys,
            conditions,
            groups_all,
            break_even_runs,
        }))
    }

    /// Adds a plan of this `depth` as a subquery of the block, and returns its ID.
    fn add_subplan(&mut self, wanted: Option<usize>, plan: SubqueryPlan, depth: usize) -> Result<usize> {
        // An outer reference may be the alias of another subquery, which then runs first.
        let mut below = 0;
        for expr in &plan.outer {
            for id in EvalRequirements::of([expr]).subqueries {
                below = below.max(expr.depth() + self.subplans.depth(id.0));
            }
        }
        let (depth, outer) = (checked_depth(depth + below)?, plan.outer.clone());
        self.subplans.deepest = self.subplans.deepest.max(depth);
        let id = self.subplans.store(wanted, plan, depth);
        self.block.correlations.insert(id, outer);
        Ok(id)
    }

    fn runs_as_written(&self, id: usize) -> bool {
        self.forms.get(&id).is_some_and(|forms| forms.as_written)
    }
}

/// Replaces the first result columns of a plan with `conversions`.
fn convert_columns(plan: &mut QueryPlan, conversions: &[Expr]) {
    if conversions.is_empty() {
        return;
    }
    let others = plan.columns.iter().enumerate().skip(conversions.len());
    let row = conversions
        .iter()
        .cloned()
        .chain(others.map(|(at, column)| column.value(at)));
    let rows = std::mem::replace(&mut plan.root, Node::new(0.0, NodeKind::Empty));
    plan.root = project(rows, row.collect());
}
