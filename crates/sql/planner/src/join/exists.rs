//! `EXISTS (… WHERE inner = outer)` that is no join, as `outer IN (SELECT inner …)`: where the subquery has few rows at all, the table
//! around it is read by them. So it is for an UPDATE or a DELETE, and for a subquery that groups or has others in it.

use std::collections::BTreeSet;

use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, Comparer, Expr, Op, SubqueryId, SubqueryUse};

use super::method::has_subquery;
use crate::access::Request;
use crate::binder::Binder;
use crate::condition::{is_compared_as_itself, is_fixed, walk};
use crate::guard::work;
use crate::inputs::visit;
use crate::ops::project;
use crate::switches::Optimization;
use crate::tree::FromTree;
use crate::{JoinMethod, Node, NodeKind, QueryPlan, SubqueryPlan, Wanted, cost};

/// Of the subquery, in rows: its values are kept in memory, which runs by row can do without.
const MAX_WORK: f64 = 1_000_000.0;

impl Binder<'_> {
    /// `conditions` are those of WHERE, to which it is all one whether IN is false or NULL. `limit`: so many rows are enough.
    pub(super) fn exists_as_members(
        &mut self,
        level: usize,
        tree: &FromTree,
        conditions: &mut [Expr],
        limit: Option<u64>,
    ) -> Result<()> {
        let FromTree::Source(source) = *tree else {
            return Ok(());
        };
        if self.blocks[level].sources[source].table().is_none() || !self.env.may(Optimization::SemiJoin) {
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
            let alone = self.choose_path(&Request::alone(level, source, &asked))?;
            asked.push(members.clone());
            let led = self.choose_path(&Request::alone(level, source, &asked))?;
            // Under a LIMIT the table is read until so many of its rows have passed.
            let passing = (led.rows / alone.rows.max(1.0)).clamp(f64::MIN_POSITIVE, 1.0);
            let following = limit.map_or(alone.cost, |limit| {
                alone.cost.min(limit as f64 / passing * cost::RUN)
            });
            // A subquery's rows are often many more than is thought.
            if 2.0 * (of_subquery + led.cost) < following
                && let Some(subquery) = self.take_members(exists)
            {
                self.subqueries.push(Some(subquery));
                conditions[at] = members;
            }
        }
        Ok(())
    }

    /// Of such an EXISTS its number, the IN over the subquery that is to be the next, and what that costs.
    fn as_members(&self, condition: &Expr) -> Option<(usize, Expr, f64)> {
        let Op::Subquery {
            id,
            usage: SubqueryUse::Exists { negated: false },
            ..
        } = &condition.op
        else {
            return None;
        };
        let subquery = self.subqueries.get(id.0)?.as_ref()?;
        let keyed = subquery
            .keyed
            .as_ref()
            .filter(|_| !self.as_written.contains(&id.0))?;
        let of_subquery = work(&keyed.plan.root);
        // Aggregates of no rows are a row too.
        if keyed.groups_all || !keyed.conditions.is_empty() || of_subquery > MAX_WORK {
            return None;
        }
        // All its rows would be computed: also those that no row around asks for, whose errors are not to be seen.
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
            id: SubqueryId(self.subqueries.len()),
            usage: SubqueryUse::In { negated: false },
            comparers: keyed.keys.iter().map(|key| key.comparer.clone()).collect(),
            rows: keyed.plan.root.rows as usize,
            fixed: true,
            has_effect: false,
        };
        Some((id.0, Expr::new(op, columns, ty.clone()), of_subquery))
    }

    /// Whether no row can make the plan, or a subquery in it, fail or warn.
    fn is_quiet(&self, root: &Node) -> bool {
        let (mut open, mut seen) = (vec![root], BTreeSet::new());
        while let Some(root) = open.pop() {
            // With whether a second row of it is an error.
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
                let Some(Some(subquery)) = self.subqueries.get(id) else {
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

    /// The keys of all its rows. Copies of the condition that stand elsewhere go on by row.
    fn take_members(&mut self, exists: usize) -> Option<SubqueryPlan> {
        let keyed = *self.subqueries.get_mut(exists)?.as_mut()?.keyed.take()?;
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
            wanted: Wanted::Members(comparers),
            volatile: false,
        })
    }
}

/// Apart from its `exprs` and its inputs.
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

/// Apart from its operands. Only what compares is known to be, unless it reads a text as something else.
fn is_quiet_step(expr: &Expr) -> bool {
    let has_text = expr.args.iter().any(is_text_of_rows);
    let fits = |comparer: &Comparer| !has_text || matches!(comparer, Comparer::Bytes(_));
    match &expr.op {
        Op::Column { .. }
        | Op::Outer { .. }
        | Op::Aggregate { .. }
        | Op::IsNull { .. }
        | Op::Like { .. }
        | Op::Collate => true,
        Op::And | Op::Or | Op::Not | Op::IsTruth { .. } | Op::CompareInt(_) => !has_text,
        Op::Compare(_, comparer) => fits(comparer),
        Op::Between { low, high, .. } => fits(low) && fits(high),
        Op::In { comparers, .. } | Op::Subquery { comparers, .. } => comparers.iter().all(fits),
        _ => is_of_no_row(expr),
    }
}

fn is_of_no_row(expr: &Expr) -> bool {
    is_fixed(expr) && !expr.has_outer()
}

fn is_text_of_rows(expr: &Expr) -> bool {
    expr.field_type().is_string() && !is_of_no_row(expr)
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
