//! Join predicate pushdown into IN subqueries and joined derived tables. If such a query is expensive and few
//! of its rows are needed, a copy is planned as a correlated subquery that runs once for each outer row.

use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, Expr, Op, SubqueryId, SubqueryUse};
use ilmenite_plan::{SubqueryPlan, SubqueryResultMode};
use ilmenite_types::{FieldType, TypeCode};

use crate::condition::{equality, has_subquery, is_compared_as_itself, is_volatile};
use crate::logical::join_tree::FromTree;
use crate::logical::query::LogicalQuery;
use crate::optimizer_switch::Optimization;
use crate::physical::cost;
use crate::physical::join::graph::JoinGraph;
use crate::physical::join::method::PendingJoin;
use crate::physical::join::source::forget_others;
use crate::physical::join::unit::JoinUnit;
use crate::physical::query::{into_nested_plan, plan_query};
use crate::physical::{Nesting, Planner};
use crate::rewrite::specialize;
use crate::safety_limits::work;

/// The factor by which per-row execution must be estimated to be cheaper than running the whole query. The
/// margin protects against underestimated outer row counts.
const MARGIN: f64 = 4.0;

/// The maximum nesting of alternative plans. Each contains its nested queries again, so the planning work would
/// otherwise double at each level.
pub(super) const MAX_NESTED_ALTERNATIVES: u8 = 2;

/// The maximum size of a query that gets an alternative plan within another alternative.
const MAX_NESTED_BYTES: usize = 16 << 10;

/// An equality between a result column of the inner query and a value from the outer row.
struct CorrelationEquality {
    op: Op,
    column: Expr,
    value: Expr,
}

/// An alternative plan for a derived table in an inner join: a correlated subquery that runs for each row of
/// another join input.
pub(crate) struct PerRowSubplan {
    pub unit: JoinUnit,
    pub subquery: usize,
    /// The join input that supplies the outer rows, as a bit set with one bit.
    pub behind: u64,
    /// The cost of one execution of the subquery, multiplied by the safety factor `MARGIN`.
    pub cost: f64,
}

impl Planner<'_> {
    /// Copies a query before it is planned, if running it for each outer row may be considered.
    pub(crate) fn copy_for_each_row(&self, query: &mut LogicalQuery) -> Option<Box<LogicalQuery>> {
        let is_allowed = self.nesting.alternatives < MAX_NESTED_ALTERNATIVES
            && self.env.may(Optimization::DerivedPushdown)
            && !self.env.mode.describing
            && (self.nesting.alternatives == 0 || query.bytes() <= MAX_NESTED_BYTES);
        (is_allowed && query.limit.is_none() && query.is_pure())
            .then(|| query.try_copy(self.env))?
            .map(Box::new)
    }

    /// Plans the right side of a join as a subquery that runs for each left row, and returns the subquery's
    /// ID. Returns `None` unless the right side is a derived table and per-row execution is cheaper.
    pub(crate) fn derived_by_row(&mut self, sides: &PendingJoin, right: &JoinUnit) -> Result<Option<usize>> {
        match self.whole_work(right) {
            Some(whole) => self.query_by_row(right, (sides.left_set, &sides.on), (sides.left.rows, whole)),
            None => Ok(None),
        }
    }

    /// Returns the cost of computing all rows of a join input, if it is a derived table whose plan has not
    /// yet been moved into the operator tree.
    pub(crate) fn whole_work(&self, unit: &JoinUnit) -> Option<f64> {
        let FromTree::Source(at) = unit.tree else {
            return None;
        };
        Some(work(&self.derived_plan(at)?.root))
    }

    /// Plans per-row execution of the derived table at input `at`, driven by the smallest input that has an
    /// equality with it. The outer row count depends on the join order, which is not known yet. It is
    /// therefore estimated optimistically, as the minimum of `limit` and the row counts of the other inputs.
    pub(crate) fn runs_of(
        &mut self,
        graph: &JoinGraph,
        (at, unit): (usize, JoinUnit),
        limit: Option<u64>,
    ) -> Result<Option<PerRowSubplan>> {
        let inputs = &graph.inputs;
        let others = (0..inputs.len()).filter(|other| *other != at && inputs[*other].sources != 0);
        let fewest = others
            .clone()
            .map(|other| inputs[other].rows)
            .fold(limit.map_or(f64::INFINITY, |limit| limit as f64), f64::min);
        let tied = others.filter(|other| graph.are_equal(1 << *other, 1 << at));
        let Some(other) = tied.min_by(|a, b| inputs[*a].rows.total_cmp(&inputs[*b].rows)) else {
            return Ok(None);
        };
        let on = graph.between(1 << other, 1 << at);
        let costs = (fewest.max(1.0), inputs[at].cost);
        let subquery = self.query_by_row(&unit, (inputs[other].sources, &on), costs)?;
        Ok(subquery.and_then(|subquery| {
            let root = &self.subplans.get(subquery)?.plan.root;
            Some(PerRowSubplan {
                unit,
                subquery,
                behind: 1 << other,
                cost: MARGIN * (cost::RUN + work(root)),
            })
        }))
    }

    /// Plans a derived table as a subquery correlated by the equalities in `on` with the sources in
    /// `left_set`. The caller must still apply `on` to the result. `costs` holds the number of executions and
    /// the cost of the whole query.
    fn query_by_row(
        &mut self,
        right: &JoinUnit,
        (left_set, on): (u64, &[Expr]),
        costs: (f64, f64),
    ) -> Result<Option<usize>> {
        let at = right.sources.trailing_zeros() as usize;
        let tie = |on: &Expr| {
            let (value, own) = equality(on, left_set, right.sources, |side| self.block.sources_of(side))?;
            let Op::Column { slot, .. } = own.op else {
                return None;
            };
            let column = self.block.sources[at].column_at(slot)?;
            (!has_subquery(value) && !is_volatile(value)).then(|| CorrelationEquality {
                op: on.op.clone(),
                column: Expr::column(column, own.field_type().clone(), ""),
                value: value.clone(),
            })
        };
        let ties: Vec<CorrelationEquality> = on.iter().filter_map(tie).collect();
        let Some(query) = self.derived.get_mut(&at).and_then(|table| table.query.take()) else {
            return Ok(None);
        };
        let subquery = self.for_each(*query, ties, SubqueryResultMode::All, costs)?;
        if let Some(id) = subquery
            && let Some(bound) = &mut self.subplans.plans[id]
        {
            let read = self.block.used_columns(at).into_iter();
            forget_others(&mut bound.plan.root, read.map(|(column, _)| column).collect());
        }
        Ok(subquery)
    }

    /// Plans an `x IN (SELECT …)` predicate to look up only the rows equal to `x`, if that is cheaper. This
    /// is valid under AND and OR in a WHERE clause, where false and NULL have the same effect. `plain` holds
    /// the predicates that have no subqueries.
    pub(crate) fn members_by_row(&mut self, condition: &mut Expr, plain: &[Expr]) -> Result<()> {
        if matches!(condition.op, Op::And | Op::Or) {
            return condition
                .args
                .iter_mut()
                .try_for_each(|part| self.members_by_row(part, plain));
        }
        let (
            Op::Subquery {
                id,
                usage: SubqueryUse::In { negated: false },
                comparers,
                fixed,
                ..
            },
            [x],
        ) = (&mut condition.op, &condition.args[..])
        else {
            return Ok(());
        };
        let query = self.forms.get_mut(&id.0).and_then(|forms| forms.query.take());
        let (Some(query), Some(whole)) = (query, self.subplans.get(id.0)) else {
            return Ok(());
        };
        let (op, column) = (
            Op::Compare(CmpOp::Eq, comparers[0].clone()),
            whole.plan.columns[0].value(0),
        );
        let (whole, tie) = (
            work(&whole.plan.root),
            CorrelationEquality {
                op,
                column,
                value: x.clone(),
            },
        );
        let is_alike = is_compared_as_itself(&tie.condition(0), &tie.column)
            && is_compared_as_itself(&tie.condition(0), x);
        let Some(rows) = self.rows_that_ask(x, plain)?.filter(|_| is_alike) else {
            return Ok(());
        };
        let by_row = self.for_each(
            *query,
            vec![tie],
            SubqueryResultMode::Members(comparers.to_vec()),
            (rows, whole),
        )?;
        // Use a new subquery ID, because copies of the predicate elsewhere may still refer to the original
        // subquery.
        if let Some(by_row) = by_row {
            (*id, *fixed) = (SubqueryId(by_row), false);
        }
        Ok(())
    }

    /// Plans a query as a subquery correlated by the equalities in `ties`, and returns its ID. Returns
    /// `None` unless `runs` executions of the subquery are cheaper, by a factor of `MARGIN`, than `whole`,
    /// the cost of running the uncorrelated query once.
    fn for_each(
        &mut self,
        mut query: LogicalQuery,
        ties: Vec<CorrelationEquality>,
        wanted: SubqueryResultMode,
        (runs, whole): (f64, f64),
    ) -> Result<Option<usize>> {
        let is_cheaper = |of_run: f64| MARGIN * runs * (cost::RUN + of_run) < whole;
        if ties.is_empty() || !is_cheaper(0.0) {
            return Ok(None);
        }
        // The query's existing references to an enclosing query are passed through, in the same slots.
        let mut outer = query.outer_references();
        let conditions = Vec::from_iter((outer.len()..).zip(&ties).map(|(at, tie)| tie.condition(at)));
        outer.extend(ties.into_iter().map(|tie| tie.value));
        if !specialize(&mut query, conditions, self.env)? {
            return Ok(None);
        }
        let first_within = self.subplans.plans.len();
        let nesting = Nesting {
            in_subquery: true,
            alternatives: self.nesting.alternatives + 1,
            ..Nesting::default()
        };
        let (plan, depth) = plan_query(self.env, self.subplans, query, nesting)?;
        if !is_cheaper(work(&plan.root)) {
            self.subplans.plans.truncate(first_within);
            return Ok(None);
        }
        let plan = SubqueryPlan {
            plan: into_nested_plan(plan),
            outer,
            keyed: None,
            wanted,
            volatile: false,
        };
        self.add_subplan(None, plan, depth).map(Some)
    }
}

impl CorrelationEquality {
    /// Builds the equality as a predicate inside the subquery, where the outer value is outer reference
    /// number `at`.
    fn condition(&self, at: usize) -> Expr {
        let value = Expr::outer(at, self.value.field_type().clone(), &self.value.to_string());
        Expr::new(
            self.op.clone(),
            vec![self.column.clone(), value],
            FieldType::new(TypeCode::LongLong),
        )
    }
}
