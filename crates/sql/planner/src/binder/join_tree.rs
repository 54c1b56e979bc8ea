//! The join tree of a FROM clause.

use ilmenite_expr::Expr;
use ilmenite_plan::JoinKind;

/// The joins of a FROM clause as written, with each ON clause split into conjuncts.
#[derive(Debug, Clone)]
pub(crate) enum FromTree {
    Source(usize),
    Join {
        kind: JoinKind,
        left: Box<FromTree>,
        right: Box<FromTree>,
        on: Vec<Expr>,
        straight: bool,
    },
}

impl FromTree {
    pub(crate) fn sources(&self, into: &mut Vec<usize>) {
        match self {
            FromTree::Source(at) => into.push(*at),
            FromTree::Join { left, right, .. } => {
                left.sources(into);
                right.sources(into);
            }
        }
    }

    /// Collects the ON predicates of all joins in the tree.
    pub(crate) fn conditions<'t>(&'t self, into: &mut Vec<&'t Expr>) {
        if let FromTree::Join { left, right, on, .. } = self {
            left.conditions(into);
            right.conditions(into);
            into.extend(on);
        }
    }

    /// Moves the ON predicates of all joins to `into`. The tree must contain only inner joins.
    pub(crate) fn take_conditions(&mut self, into: &mut Vec<Expr>) {
        if let FromTree::Join { left, right, on, .. } = self {
            left.take_conditions(into);
            right.take_conditions(into);
            into.append(on);
        }
    }

    /// Fixes the join order to the order in which the tables are written, as for SELECT STRAIGHT_JOIN.
    pub(crate) fn keep_order(&mut self) {
        if let FromTree::Join {
            left,
            right,
            straight,
            ..
        } = self
        {
            *straight = true;
            left.keep_order();
            right.keep_order();
        }
    }
}
