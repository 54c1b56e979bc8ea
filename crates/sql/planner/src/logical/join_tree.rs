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
    /// Calls `visit` for each ON predicate.
    pub(crate) fn each_condition(&mut self, visit: &mut dyn FnMut(&mut Expr)) {
        if let FromTree::Join { left, right, on, .. } = self {
            left.each_condition(visit);
            right.each_condition(visit);
            on.iter_mut().for_each(visit);
        }
    }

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

/// Returns the FROM entries of a join tree as a bit set.
pub(crate) fn mask(tree: &FromTree) -> u64 {
    let mut sources = Vec::new();
    tree.sources(&mut sources);
    sources.iter().fold(0, |set, source| set | 1 << source)
}
