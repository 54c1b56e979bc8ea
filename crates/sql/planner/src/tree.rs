//! FROM as a tree of joins.

use ilmenite_expr::Expr;

use crate::JoinKind;

/// The joins of FROM as written, with conditions split at AND.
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

    /// All that stands in ON.
    pub(crate) fn conditions<'t>(&'t self, into: &mut Vec<&'t Expr>) {
        if let FromTree::Join { left, right, on, .. } = self {
            left.conditions(into);
            right.conditions(into);
            into.extend(on);
        }
    }

    /// Takes out all that stands in ON, of a tree of inner joins.
    pub(crate) fn take_conditions(&mut self, into: &mut Vec<Expr>) {
        if let FromTree::Join { left, right, on, .. } = self {
            left.take_conditions(into);
            right.take_conditions(into);
            into.append(on);
        }
    }

    /// SELECT STRAIGHT_JOIN: tables are read in the order in which they stand.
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
