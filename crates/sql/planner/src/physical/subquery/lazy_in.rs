//! Lazy evaluation of IN subqueries. In `x IN (SELECT … WHERE costly)`, the final filter may itself run
//! subqueries. If running them for all inner rows costs more than the outer query's reads, they are run only
//! for the inner rows that equal a probed value of `x`.

use ilmenite_error::Result;
use ilmenite_expr::{Expr, Op, SubqueryId, SubqueryUse};
use ilmenite_plan::{CorrelationKey, Node, NodeKind, QueryPlan, SubqueryPlan, SubqueryResultMode};

use crate::condition::has_subquery;
use crate::logical::source::SourceKind;
use crate::optimizer_switch::Optimization;
use crate::physical::Planner;
use crate::physical::access::AccessRequest;
use crate::physical::cost;

impl Planner<'_> {
    /// Switches IN subqueries to lazy evaluation where that is cheaper. `conditions` must be WHERE conjuncts,
    /// for which false and NULL have the same effect.
    pub(crate) fn members_on_demand(&mut self, conditions: &mut [Expr]) -> Result<()> {
        // Do not use lazy evaluation inside a subquery. The subquery's tables are read on each of its
        // executions, whereas the IN set is built only once, so comparing the costs of a single execution
        // would be misleading.
        let runs_once = !self.block.is_write && !self.nesting.in_subquery;
        if !runs_once || !self.env.may(Optimization::SemiJoin) {
            return Ok(());
        }
        for at in 0..conditions.len() {
            let Some((subquery, of_runs)) = self.on_demand(&conditions[at]) else {
                continue;
            };
            if self.cost_of_asking(conditions)? < of_runs
                && let Op::Subquery { id, fixed, .. } = &mut conditions[at].op
            {
                // Use a new subquery ID, because copies of the predicate elsewhere may still refer to the
                // original subquery.
                (*id, *fixed) = (
                    SubqueryId(self.add_subplan(None, subquery, self.subplans.depth(id.0))?),
                    false,
                );
            }
        }
        Ok(())
    }

    /// Returns the lazy replacement for the predicate's subquery, and the cost of evaluating the subquery's
    /// final filter on all of its rows.
    fn on_demand(&self, condition: &Expr) -> Option<(SubqueryPlan, f64)> {
        let Op::Subquery {
            id,
            usage: SubqueryUse::In { negated: false },
            comparers,
            fixed: true,
            ..
        } = &condition.op
        else {
            return None;
        };
        let [x] = &condition.args[..] else { return None };
        if self.runs_as_written(id.0) {
            return None;
        }
        let whole = &self.subplans.get(id.0)?.plan;
        let (input, last, at) = whole.last_filter()?;
        let costly = last.iter().filter(|condition| self.is_late(condition));
        let of_runs: f64 = costly
            .map(|condition| self.cost_of_runs(condition, input.rows))
            .sum();
        let key = Box::new(CorrelationKey {
            at,
            outer: Expr::outer(0, x.field_type().clone(), ""),
            comparer: comparers[0].clone(),
        });
        let subquery = SubqueryPlan {
            plan: QueryPlan::of(Node::new(1.0, NodeKind::Empty), whole.columns.to_vec()),
            outer: vec![x.clone()],
            keyed: None,
            wanted: SubqueryResultMode::OnDemand { whole: id.0, key },
            volatile: false,
        };
        (matches!(x.op, Op::Column { .. }) && of_runs > 0.0).then_some((subquery, of_runs))
    }

    /// Returns the cost of the outer query if its IN subquery is evaluated lazily. Each outer table is then
    /// read independently, and the subquery is probed for each row. The subquery's values cannot drive index
    /// lookups in that plan.
    fn cost_of_asking(&self, conditions: &[Expr]) -> Result<f64> {
        let mut sum = 0.0;
        for (at, source) in self.block.sources.iter().enumerate() {
            match source.kind {
                SourceKind::Table(_) => {}
                SourceKind::View { .. } => continue,
                _ => return Ok(f64::INFINITY),
            }
            let own = conditions
                .iter()
                .filter(|condition| !has_subquery(condition) && self.block.sources_of(condition) == 1 << at);
            let own: Vec<Expr> = own.cloned().collect();
            let choice = self.choose_path(&AccessRequest::alone(at, &own))?;
            sum += choice.cost + choice.rows * cost::SEEK;
        }
        Ok(sum)
    }
}
