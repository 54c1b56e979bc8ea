//! Flattens a tree of inner joins into a list of inputs (`JoinUnit`) that join reordering may arrange in any
//! order.

use ilmenite_expr::Expr;
use ilmenite_plan::{JoinKind, Node};

use crate::condition::split_and;
use crate::logical::join_tree::{FromTree, mask};

/// The plan for a block's FROM and WHERE clauses, and whether it returns rows in the requested order.
pub(crate) struct FromPlan {
    pub node: Node,
    pub ordered: bool,
}

/// An operand of an inner join that join reordering moves as a whole: a single FROM entry, or an outer join,
/// semi-join or anti-join.
#[derive(Clone)]
pub(crate) struct JoinUnit {
    pub tree: FromTree,
    /// A bit set of the FROM entries in this join input.
    pub sources: u64,
    /// The predicates that reference only the tables of this join input.
    pub conditions: Vec<Expr>,
    /// The columns to deduplicate on, if this join input is the subquery of a semi-join that was converted to
    /// an inner join (see `join::semi_to_inner_join`). The input then returns only these columns.
    pub distinct: Vec<Expr>,
}

impl JoinUnit {
    pub(super) fn of(tree: FromTree) -> JoinUnit {
        JoinUnit {
            sources: mask(&tree),
            tree,
            conditions: Vec::new(),
            distinct: Vec::new(),
        }
    }

    pub(crate) fn is_outer_join(&self) -> bool {
        matches!(self.tree, FromTree::Join { .. })
    }
}

/// Flattens nested inner joins into `units` and `conditions`. Returns whether the join order is fixed, for
/// example by STRAIGHT_JOIN.
pub(crate) fn flatten(tree: FromTree, units: &mut Vec<JoinUnit>, conditions: &mut Vec<Expr>) -> bool {
    match tree {
        FromTree::Join {
            kind: JoinKind::Inner,
            left,
            right,
            on,
            straight,
        } => {
            let left_fixed = flatten(*left, units, conditions);
            let right_fixed = flatten(*right, units, conditions);
            for condition in on {
                split_and(condition, conditions);
            }
            straight || left_fixed || right_fixed
        }
        other => {
            units.push(JoinUnit::of(other));
            false
        }
    }
}
