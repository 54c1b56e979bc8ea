//! Join predicate pushdown into IN subqueries and joined derived tables. If such a query is expensive and few
//! of its rows are needed, it is replanned as a correlated subquery that runs once for each outer row.

use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, Expr, Op, SubqueryId, SubqueryUse};
use ilmenite_plan::{SubqueryPlan, SubqueryResultMode};
use ilmenite_types::{FieldType, TypeCode};

use crate::binder::from::FromTree;
use crate::binder::{Binder, ReplannableQuery, SourceKind};
use crate::condition::{equality, is_compared_as_itself, is_volatile};
use crate::physical::cost;
use crate::physical::join::graph::JoinGraph;
use crate::physical::join::method::{PendingJoin, has_subquery};
use crate::physical::join::source::forget_others;
use crate::physical::join::unit::JoinUnit;
use crate::safety_limits::work;

/// The factor by which per-row execution must be estimated to be cheaper than running the whole query. The
/// margin protects against underestimated outer row counts.
const MARGIN: f64 = 4.0;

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

impl Binder<'_> {
    /// Replans the right side of a join as a subquery that runs for each left row, and returns the subquery's
    /// ID. Returns `None` unless the right side is a derived table and per-row execution is cheaper.
    pub(crate) fn derived_by_row(
        &mut self,
        level: usize,
        sides: &PendingJoin,
        right: &JoinUnit,
    ) -> Result<Option<usize>> {
        match self.whole_work(level, right) {
            Some(whole) => self.query_by_row(
                level,
                right,
                (sides.left_set, &sides.on),
                (sides.left.rows, whole),
            ),
            None => Ok(None),
        }
    }

    /// Returns the cost of computing all rows of a join input, if it is a derived table whose plan has not
    /// yet been moved into the operator tree.
    pub(crate) fn whole_work(&self, level: usize, unit: &JoinUnit) -> Option<f64> {
        let FromTree::Source(at) = unit.tree else {
            return None;
        };
        match &self.blocks[level].sources[at].kind {
            SourceKind::Derived { plan: Some(plan), .. } => Some(work(&plan.root)),
            _ => None,
        }
    }

    /// Plans per-row execution of the derived table at input `at`, driven by the smallest input that has an
    /// equality with it. The outer row count depends on the join order, which is not known yet. It is
    /// therefore estimated optimistically, as the minimum of `limit` and the row counts of the other inputs.
    pub(crate) fn runs_of(
        &mut self,
        level: usize,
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
        let subquery = self.query_by_row(level, &unit, (inputs[other].sources, &on), costs)?;
        Ok(subquery.and_then(|subquery| {
            let root = &self.subqueries.get(subquery)?.as_ref()?.plan.root;
            Some(PerRowSubplan {
                unit,
                subquery,
                behind: 1 << other,
                cost: MARGIN * (cost::RUN + work(root)),
            })
        }))
    }

    /// Replans a derived table as a subquery correlated by the equalities in `on` with the sources in
    /// `left_set`. The caller must still apply `on` to the result. `costs` holds the number of executions and
    /// the cost of the whole query.
    fn query_by_row(
        &mut self,
        level: usize,
        right: &JoinUnit,
        (left_set, on): (u64, &[Expr]),
        costs: (f64, f64),
    ) -> Result<Option<usize>> {
        let at = right.sources.trailing_zeros() as usize;
        let tie = |on: &Expr| {
            let (value, own) = equality(on, left_set, right.sources, |side| self.sources_of(level, side))?;
            let Op::Column { slot, .. } = own.op else {
                return None;
            };
            let column = self.blocks[level].sources[at].column_at(slot)?;
            (!has_subquery(value) && !is_volatile(value)).then(|| CorrelationEquality {
                op: on.op.clone(),
                column: Expr::column(column, own.field_type().clone(), ""),
                value: value.clone(),
            })
        };
        let ties: Vec<CorrelationEquality> = on.iter().filter_map(tie).collect();
        let SourceKind::Derived { origin, .. } = &mut self.blocks[level].sources[at].kind else {
            return Ok(None);
        };
        // Skip a derived table that may already reference an enclosing query. Outer references are numbered
        // by position, so the existing ones would conflict with those added for the join equalities.
        let Some(mut taken) = origin.take_if(|origin| origin.around.is_none()) else {
            return Ok(None);
        };
        let subquery = self.for_each(&mut taken, ties, SubqueryResultMode::All, costs);
        if let SourceKind::Derived { origin, .. } = &mut self.blocks[level].sources[at].kind {
            *origin = Some(taken);
        }
        let subquery = subquery?;
        if let Some(id) = subquery
            && let Some(bound) = &mut self.subqueries[id]
        {
            let read = self.blocks[level].used_columns(at).into_iter();
            forget_others(&mut bound.plan.root, read.map(|(column, _)| column).collect());
        }
        Ok(subquery)
    }

    /// Replans an `x IN (SELECT …)` predicate to look up only the rows equal to `x`, if that is cheaper. This
    /// is valid under AND and OR in a WHERE clause, where false and NULL have the same effect. `plain` holds
    /// the predicates that have no subqueries.
    pub(crate) fn members_by_row(
        &mut self,
        level: usize,
        condition: &mut Expr,
        plain: &[Expr],
    ) -> Result<()> {
        if matches!(condition.op, Op::And | Op::Or) {
            return condition
                .args
                .iter_mut()
                .try_for_each(|part| self.members_by_row(level, part, plain));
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
        let Some(Some(whole)) = self
            .subqueries
            .get(id.0)
            .filter(|_| self.origins.contains_key(&id.0))
        else {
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
        let Some(rows) = self.rows_that_ask(level, x, plain)?.filter(|_| is_alike) else {
            return Ok(());
        };
        let Some(mut origin) = self.origins.remove(&id.0) else {
            return Ok(());
        };
        // Bind the query again as a correlated subquery, inside a new carrier block that holds its outer
        // references. That block has no parent, so names cannot resolve to the outer query.
        let carrier = self.open_block(None);
        (self.blocks[carrier].carrier, origin.around) = (true, Some(carrier));
        let by_row = self.for_each(
            &mut origin,
            vec![tie],
            SubqueryResultMode::Members(comparers.to_vec()),
            (rows, whole),
        )?;
        self.close_block()?;
        // Use a new subquery ID, because copies of the predicate elsewhere may still refer to the original
        // subquery.
        if let Some(by_row) = by_row {
            (*id, *fixed) = (SubqueryId(by_row), false);
        }
        Ok(())
    }

    /// Replans a query as a subquery correlated by the equalities in `ties`, and returns its ID. Returns
    /// `None` unless `runs` executions of the subquery are cheaper, by a factor of `MARGIN`, than `whole`,
    /// the cost of running the uncorrelated query once.
    fn for_each(
        &mut self,
        origin: &mut ReplannableQuery,
        ties: Vec<CorrelationEquality>,
        wanted: SubqueryResultMode,
        (runs, whole): (f64, f64),
    ) -> Result<Option<usize>> {
        let is_cheaper = |of_run: f64| MARGIN * runs * (cost::RUN + of_run) < whole;
        if ties.is_empty() || !is_cheaper(0.0) || self.keying.is_some() {
            return Ok(None);
        }
        let conditions = Vec::from_iter(ties.iter().enumerate().map(|(at, tie)| tie.condition(at)));
        let first_within = self.subqueries.len();
        let Some(plan) = self
            .plan_again(origin, &conditions)?
            .filter(|plan| is_cheaper(work(&plan.root)))
        else {
            return Ok(None);
        };
        let levels = self.levels(&plan, first_within, &[])?;
        self.levels_of_subqueries.insert(self.subqueries.len(), levels);
        self.subqueries.push(Some(SubqueryPlan {
            plan,
            outer: ties.into_iter().map(|tie| tie.value).collect(),
            keyed: None,
            wanted,
            volatile: false,
        }));
        Ok(Some(self.subqueries.len() - 1))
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
