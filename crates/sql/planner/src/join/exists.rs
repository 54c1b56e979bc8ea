//! `EXISTS (… WHERE inner = outer)` that is no join, as `outer IN (SELECT inner …)`: where the subquery has few rows at all, the table
//! around it is read by them. So it is for an UPDATE or a DELETE, and for a subquery that groups or has others in it.

use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, Comparer, Expr, Op, SubqueryId, SubqueryUse};

use super::method::has_subquery;
use crate::access::Request;
use crate::binder::Binder;
use crate::condition::is_compared_as_itself;
use crate::guard::work;
use crate::ops::project;
use crate::switches::Optimization;
use crate::tree::FromTree;
use crate::{QueryPlan, SubqueryPlan, Wanted, cost};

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
        let keyed = subquery.keyed.as_ref()?;
        let of_subquery = work(&keyed.plan.root);
        // Aggregates of no rows are a row too.
        if keyed.groups_all || !keyed.conditions.is_empty() || of_subquery > MAX_WORK {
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
