//! Predicates that contain subqueries: their cost, their placement in the plan, and the operators that
//! evaluate them.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op, SubqueryUse};
use ilmenite_plan::{EvalRequirements, Node, NodeKind, SemiJoin, SubqueryPlan};

use crate::condition::has_subquery;
use crate::logical::join_tree::FromTree;
use crate::physical::Planner;
use crate::physical::access::AccessRequest;
use crate::physical::cost;
use crate::physical::join::unit::JoinUnit;
use crate::physical::node_builders::filter;
use crate::safety_limits::work;

impl Planner<'_> {
    /// Returns whether the predicate is expensive enough to defer until the row count has been reduced. An
    /// uncorrelated scalar subquery is not deferred, because it acts as a constant.
    pub(crate) fn is_late(&self, condition: &Expr) -> bool {
        self.is_semi_join(condition)
            || self
                .subqueries_in(condition)
                .any(|subquery| !subquery.outer.is_empty())
    }

    /// Returns whether the predicate is an uncorrelated `x [NOT] IN (SELECT …)`.
    pub(crate) fn is_semi_join(&self, condition: &Expr) -> bool {
        let is_in = matches!(
            condition.op,
            Op::Subquery {
                usage: SubqueryUse::In { .. },
                ..
            }
        );
        is_in
            && self
                .subqueries_in(condition)
                .take(1)
                .all(|subquery| subquery.outer.is_empty())
    }

    /// Returns whether the predicate is an uncorrelated IN subquery whose values supply the key ranges of the
    /// best access path for the table in `unit`.
    pub(crate) fn finds_rows(&self, unit: &JoinUnit, condition: &Expr) -> Result<bool> {
        let FromTree::Source(source) = unit.tree else {
            return Ok(false);
        };
        if !self.is_semi_join(condition) || self.block.sources[source].table().is_none() {
            return Ok(false);
        }
        let conditions = [&unit.conditions[..], std::slice::from_ref(condition)].concat();
        let choice = self.choose_path(&AccessRequest::alone(source, &conditions))?;
        let mut bounds = Vec::new();
        choice
            .path
            .bounds()
            .iter()
            .for_each(|bound| bound.exprs(&mut bounds));
        Ok(bounds.iter().any(|bound| bound.op == condition.op))
    }

    fn subqueries_in(&self, condition: &Expr) -> impl Iterator<Item = &SubqueryPlan> {
        let ids = EvalRequirements::of([condition]).subqueries.into_iter();
        ids.filter_map(|id| self.subplans.get(id.0))
    }

    /// Returns the cost of evaluating a subquery predicate on `rows` rows. The one-time cost of an
    /// uncorrelated subquery is excluded, because it does not depend on the predicate's placement.
    pub(crate) fn cost_of_runs(&self, condition: &Expr, rows: f64) -> f64 {
        let of_one = |subquery: &SubqueryPlan| {
            if subquery.outer.is_empty() {
                return rows * cost::HASH_PROBE;
            }
            let by_row = rows * (cost::RUN + work(&subquery.plan.root));
            let at_once = subquery
                .keyed
                .as_ref()
                .map(|keyed| work(&keyed.plan.root) + rows * cost::RUN);
            at_once.map_or(by_row, |at_once| by_row.min(at_once))
        };
        self.subqueries_in(condition).map(of_one).sum()
    }

    /// Applies `conditions` to `input`: plain filters first, then hash semi-joins for uncorrelated IN
    /// subqueries, then the remaining subquery filters.
    pub(crate) fn kept(&mut self, input: Node, conditions: Vec<Expr>) -> Result<Node> {
        if conditions.is_empty() {
            return Ok(input);
        }
        let (semi, plain): (Vec<Expr>, Vec<Expr>) = conditions
            .into_iter()
            .partition(|condition| self.is_semi_join(condition));
        let (runs, plain): (Vec<Expr>, Vec<Expr>) = plain.into_iter().partition(has_subquery);
        let joined = semi.into_iter().try_fold(filter(input, plain), semi_join)?;
        Ok(filter(joined, runs))
    }
}

fn semi_join(input: Node, condition: Expr) -> Result<Node> {
    let Op::Subquery {
        id,
        usage: SubqueryUse::In { negated },
        ..
    } = condition.op
    else {
        return Err(Error::bug(
            "cannot build a semi-join from a predicate that is not an IN subquery",
        ));
    };
    let rows = input.rows * cost::OTHER;

    let join = SemiJoin {
        input,
        subquery: id.0,
        left: condition.args,
        negated,
    };
    Ok(Node::new(rows, NodeKind::SemiJoin(Box::new(join))))
}
