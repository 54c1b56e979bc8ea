//! Rewrites `EXISTS (… WHERE inner = outer)` to `outer IN (SELECT inner …)`. If the subquery has few rows,
//! its values can then drive index lookups on the outer table. This applies where EXISTS cannot become a
//! join: in UPDATE and DELETE, and for subqueries with grouping or nested subqueries.

use std::collections::BTreeSet;

use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, Comparer, Expr, Op, SubqueryId, SubqueryUse};
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::traversal::visit;
use ilmenite_plan::{JoinMethod, Node, NodeKind, QueryPlan, SubqueryPlan, SubqueryResultMode};

use crate::condition::{has_subquery, is_compared_as_itself, is_quiet_step, is_text_of_rows};
use crate::logical::join_tree::FromTree;
use crate::optimizer_switch::Optimization;
use crate::physical::Planner;
use crate::physical::access::AccessRequest;
use crate::physical::cost;
use crate::physical::node_builders::project;
use crate::safety_limits::work;

/// The maximum estimated number of rows that the subquery may process. The IN form holds the subquery's
/// values in memory, which per-row execution does not need.
const MAX_WORK: f64 = 1_000_000.0;

impl Planner<'_> {
    /// Rewrites EXISTS predicates to IN where that is cheaper. `conditions` must be WHERE conjuncts, for
    /// which false and NULL have the same effect. `limit` is the number of rows that the query needs.
    pub(crate) fn exists_as_members(
        &mut self,
        tree: &FromTree,
        conditions: &mut [Expr],
        limit: Option<u64>,
    ) -> Result<()> {
        let FromTree::Source(source) = *tree else {
            return Ok(());
        };
        if self.block.sources[source].table().is_none() || !self.env.may(Optimization::SemiJoin) {
            return Ok(());
        }
        for at in 0..conditions.len() {
            let Some((exists, members, of_subquery)) = self.as_members(&conditions[at]) else {
                continue;
            };
            let plain = conditions
                .iter()
                .filter(|other| !has_subquery(other) || self.is_semi_join(other));
            let mut asked: Vec<Expr> = plain.cloned().collect();
            let alone = self.choose_path(&AccessRequest::alone(source, &asked))?;
            asked.push(members.clone());
            let led = self.choose_path(&AccessRequest::alone(source, &asked))?;
            // With a LIMIT, the plan that runs EXISTS for each row stops reading the outer table as soon as
            // enough rows have matched, which lowers its cost.
            let passing = (led.rows / alone.rows.max(1.0)).clamp(f64::MIN_POSITIVE, 1.0);
            let following = limit.map_or(alone.cost, |limit| {
                alone.cost.min(limit as f64 / passing * cost::RUN)
            });
            // Rewrite to IN only if that is estimated to cost less than half as much, because a subquery's
            // row count is often badly underestimated.
            if 2.0 * (of_subquery + led.cost) < following
                && let Some(subquery) = self.take_members(exists)
            {
                self.add_subplan(None, subquery, self.subplans.depth(exists))?;
                conditions[at] = members;
            }
        }
        Ok(())
    }

    /// For a convertible EXISTS predicate, returns its subquery ID, the equivalent IN predicate and the cost
    /// of the uncorrelated subquery. The IN predicate refers to the next free subquery ID.
    fn as_members(&self, condition: &Expr) -> Option<(usize, Expr, f64)> {
        let Op::Subquery {
            id,
            usage: SubqueryUse::Exists { negated: false },
            ..
        } = &condition.op
        else {
            return None;
        };
        let subquery = self.subplans.get(id.0)?;
        let keyed = subquery.keyed.as_ref().filter(|_| !self.runs_as_written(id.0))?;
        let of_subquery = work(&keyed.plan.root);
        // An aggregate without GROUP BY returns a row even for empty input, so that EXISTS is not equivalent
        // to IN.
        if keyed.groups_all || !keyed.conditions.is_empty() || of_subquery > MAX_WORK {
            return None;
        }
        // The IN form evaluates all of the subquery's rows, including those that match no outer row. Such
        // rows must not raise errors or warnings.
        if !self.is_quiet(&keyed.plan.root) {
            return None;
        }
        let ty = condition.field_type();
        let mut columns = Vec::new();
        for key in &keyed.keys {
            let Op::Outer { slot, .. } = key.outer.op else {
                return None;
            };
            let (column, member) = (
                subquery.outer.get(slot)?,
                keyed.plan.columns.get(key.at)?.value(key.at),
            );
            let equal = Expr::new(
                Op::Compare(CmpOp::Eq, key.comparer.clone()),
                Vec::new(),
                ty.clone(),
            );
            let is_alike = is_compared_as_itself(&equal, column) && is_compared_as_itself(&equal, &member);
            if !is_alike || !matches!(column.op, Op::Column { .. }) {
                return None;
            }
            columns.push(column.clone());
        }
        let op = Op::Subquery {
            id: SubqueryId(self.subplans.plans.len()),
            usage: SubqueryUse::In { negated: false },
            comparers: keyed.keys.iter().map(|key| key.comparer.clone()).collect(),
            rows: keyed.plan.root.rows as usize,
            fixed: true,
            has_effect: false,
        };
        Some((id.0, Expr::new(op, columns, ty.clone()), of_subquery))
    }

    /// Returns whether the plan, including its subqueries, cannot raise an error or warning for any row.
    fn is_quiet(&self, root: &Node) -> bool {
        let (mut open, mut seen) = (vec![root], BTreeSet::new());
        while let Some(root) = open.pop() {
            // The nested subqueries, each with a flag that is true if returning more than one row is an
            // error.
            let mut within: Vec<(usize, bool)> = Vec::new();
            let mut quiet = true;
            visit(root, &mut |node| {
                quiet &= is_quiet_operator(node);
                if let NodeKind::SemiJoin(join) = &node.kind {
                    within.push((join.subquery, false));
                }
                for expr in node.exprs() {
                    walk(expr, &mut |part| {
                        quiet &= is_quiet_step(part);
                        if let Op::Subquery { id, usage, .. } = &part.op {
                            within.push((id.0, matches!(usage, SubqueryUse::Scalar | SubqueryUse::Row(_))));
                        }
                    });
                }
            });
            if !quiet {
                return false;
            }
            for (id, is_of_one) in within {
                let Some(Some(subquery)) = self.subplans.plans.get(id) else {
                    return false;
                };
                if is_of_one && !has_one_row_at_most(&subquery.plan.root) {
                    return false;
                }
                if seen.insert(id) {
                    open.push(&subquery.plan.root);
                }
            }
        }
        true
    }

    /// Takes the decorrelated plan of an EXISTS subquery and turns it into an IN subquery that returns the
    /// correlation keys. Copies of the EXISTS predicate elsewhere continue to run per row.
    fn take_members(&mut self, exists: usize) -> Option<SubqueryPlan> {
        let keyed = *self.subplans.plans.get_mut(exists)?.as_mut()?.keyed.take()?;
        let (plan, keys) = (keyed.plan, keyed.keys);
        let columns = keys.iter().map(|key| plan.columns[key.at].clone()).collect();
        let values = keys
            .iter()
            .map(|key| plan.columns[key.at].value(key.at))
            .collect();
        let comparers: Vec<Comparer> = keys.into_iter().map(|key| key.comparer).collect();
        Some(SubqueryPlan {
            plan: QueryPlan::of(project(plan.root, values), columns),
            outer: Vec::new(),
            keyed: None,
            wanted: SubqueryResultMode::Members(comparers),
            volatile: false,
        })
    }
}

/// Returns whether the operator itself cannot raise an error or warning, ignoring its `exprs` and its inputs.
fn is_quiet_operator(node: &Node) -> bool {
    match &node.kind {
        NodeKind::Cte(_) | NodeKind::JsonTable { .. } | NodeKind::Values { .. } | NodeKind::Window(_) => {
            false
        }
        NodeKind::Join(join) => !matches!(join.method, JoinMethod::Apply { .. }),
        NodeKind::Aggregate(aggregate) => !aggregate
            .calls
            .iter()
            .any(|call| call.args.iter().any(is_text_of_rows)),
        _ => true,
    }
}

fn has_one_row_at_most(node: &Node) -> bool {
    match &node.kind {
        NodeKind::Aggregate(aggregate) => aggregate.keys.is_empty(),
        NodeKind::Limit { limit, .. } => !limit.varies && limit.known_rows == Some(1),
        NodeKind::Filter { input, .. } | NodeKind::Project { input, .. } | NodeKind::Cut { input, .. } => {
            has_one_row_at_most(input)
        }
        _ => node.only_key().is_some(),
    }
}
