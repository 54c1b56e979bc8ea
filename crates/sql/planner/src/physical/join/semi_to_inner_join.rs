//! Converts a semi-join to an inner join with the deduplicated subquery. If the subquery has few rows, its
//! distinct values can then drive index lookups on the outer table.

use ilmenite_error::Result;
use ilmenite_expr::{Comparer, Expr, Op};
use ilmenite_plan::{Node, NodeKind};

use super::unit::{FromPlan, JoinUnit, flatten};
use crate::condition::{equality, is_compared_as_itself};
use crate::logical::join_tree::FromTree;
use crate::physical::Planner;
use crate::physical::cost;
use crate::physical::node_builders::project;
use crate::safety_limits::work;

impl Planner<'_> {
    /// Converts the right side of a semi-join to a deduplicated input of an inner join. Returns `None` unless
    /// looking up the matching table of `left` for each distinct value is cheaper than scanning that table.
    /// `below` holds the predicates on the left side, and `limit` is the number of joined rows needed.
    pub(crate) fn as_leading(
        &mut self,
        (left, below): (&FromTree, &[Expr]),
        (right, on): (&JoinUnit, &[Expr]),
        limit: Option<u64>,
    ) -> Result<Option<JoinUnit>> {
        let (mut distinct, mut tied) = (Vec::new(), 0);
        for condition in on
            .iter()
            .filter(|on| self.block.sources_of(on) & right.sources != 0)
        {
            let sides = equality(condition, !right.sources, right.sources, |side| {
                self.block.sources_of(side)
            });
            // The join comparison must treat the same values as equal as deduplication does. If two distinct
            // inner values could equal the same outer value, the outer row would be duplicated.
            match sides.filter(|(_, own)| {
                matches!(own.op, Op::Column { .. }) && is_compared_as_itself(condition, own)
            }) {
                Some((other, own)) => {
                    tied |= self.block.sources_of(other);
                    distinct.push(own.clone());
                }
                None => return Ok(None),
            }
        }
        let (mut units, mut conditions) = (Vec::new(), below.to_vec());
        let is_fixed = flatten(left.clone(), &mut units, &mut conditions);
        let is_table = |unit: &JoinUnit| !unit.is_outer_join() && unit.sources == tied;
        let Some(mut table) = units
            .into_iter()
            .find(is_table)
            .filter(|_| !is_fixed && !self.block.is_lateral(left))
        else {
            return Ok(None);
        };
        conditions.retain(|condition| self.block.sources_of(condition) == tied);
        table.conditions = conditions;
        let ties = on
            .iter()
            .filter(|on| self.block.sources_of(on) & right.sources != 0);
        let ties: Vec<Expr> = ties.cloned().collect();
        let (Some(alone), Some(lookup)) = (
            self.input(&table)?,
            self.lookup(right.sources, &table, &ties, None)?,
        ) else {
            return Ok(None);
        };
        let subquery = self
            .plan_tree(right.tree.clone(), right.conditions.clone(), &[], None)?
            .node;
        let leading = work(&subquery) + cost::looked_up(subquery.rows, lookup.cost);
        // With a LIMIT, the semi-join plan stops reading the outer table as soon as enough rows have matched,
        // which lowers its cost.
        let passing = (subquery.rows * lookup.rows / alone.rows).clamp(f64::MIN_POSITIVE, 1.0);
        let following = limit.map_or(alone.cost, |limit| {
            alone.cost.min(limit as f64 / passing * cost::RUN)
        });
        // Convert to an inner join only if that is estimated to cost less than half as much, because a
        // subquery's row count is often badly underestimated.
        Ok((2.0 * leading < following).then(|| JoinUnit {
            distinct,
            ..right.clone()
        }))
    }

    /// Plans the deduplicated subquery of a semi-join that was converted to an inner join. The plan returns
    /// one row for each combination of the `distinct` columns, with NULL in all other slots.
    pub(crate) fn plan_distinct(&mut self, unit: JoinUnit) -> Result<FromPlan> {
        let input = self.plan_tree(unit.tree, unit.conditions, &[], None)?.node;
        let mut row = vec![Expr::null(); self.block.width];
        for column in unit.distinct {
            if let Op::Column { slot, .. } = column.op {
                row[slot] = column;
            }
        }
        let keys = row
            .iter()
            .map(|value| Comparer::for_type(value.field_type()))
            .collect();
        let input = Box::new(project(input, row));
        Ok(FromPlan {
            node: Node::new(input.rows, NodeKind::Distinct { input, keys }),
            ordered: false,
        })
    }
}
