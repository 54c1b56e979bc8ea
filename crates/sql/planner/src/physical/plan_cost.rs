//! Applies the cost model to a finished plan, for EXPLAIN. A plan does not retain the costs that were compared.

use crate::physical::cost;
use ilmenite_plan::traversal::each_input;
use ilmenite_plan::{JoinMethod, Node, NodeKind, SubqueryPlan};

/// Returns the cost of one execution of an operator and its inputs, where scanning one row costs 1. It excludes
/// the subqueries in expressions and the materialization of CTEs.
pub fn plan_cost(node: &Node, subqueries: &[SubqueryPlan]) -> f64 {
    let of = |input: &Node| plan_cost(input, subqueries);
    let mut total = match &node.kind {
        NodeKind::Table(scan) => {
            let rows = scan
                .limit
                .map_or(scan.scan_rows, |limit| scan.scan_rows.min(limit as f64));
            cost::of_path(&scan.path, rows, 1.0)
        }
        NodeKind::Join(join) => {
            let (left, right) = (&join.left, &join.right);
            let matching = match join.method {
                JoinMethod::Index => cost::looked_up(left.rows, of(right)),
                JoinMethod::Apply { subquery, .. } => {
                    left.rows * (cost::RUN + of(&subqueries[subquery].plan.root))
                }
                JoinMethod::Loop => of(right) + cost::paired(left.rows, right.rows),
                JoinMethod::Hash { .. } | JoinMethod::Merge { .. } => {
                    of(right) + cost::hashed(left.rows, right.rows)
                }
            };
            return of(left) + matching + node.rows * cost::JOINED_ROW;
        }
        NodeKind::SemiJoin(join) => {
            let inner = &subqueries[join.subquery].plan.root;
            of(inner) + cost::hashed(join.input.rows, inner.rows)
        }
        NodeKind::Sort { input, .. } => cost::sorted(input.rows),
        NodeKind::Distinct { input, .. } => cost::hashed(input.rows, node.rows),
        NodeKind::Aggregate(aggregate) => cost::hashed(aggregate.input.rows, node.rows),
        NodeKind::Virtual(_) | NodeKind::Cte(_) | NodeKind::Working { .. } | NodeKind::JsonTable { .. } => {
            node.rows
        }
        _ => 0.0,
    };
    each_input(node, &mut |input| total += of(input));
    total
}
