//! Clones query syntax trees without overflowing the stack. The derived `clone` recurses for each level of
//! the tree and does not check the remaining stack space.

use std::ops::ControlFlow;

use ilmenite_parser::{AstVisitor, Walk};
use sqlparser::ast::{Expr, Query, TableFactor};

/// The maximum depth of a syntax tree. The parser rejects deeper trees.
const MAX_LEVELS: usize = 2000;
const LEVEL_BYTES: usize = 16 << 10;

pub(crate) fn copied<Q: Walk + Clone>(query: &Q) -> Q {
    let bytes = (parts_up_to(MAX_LEVELS, query) + 1) * LEVEL_BYTES;
    stacker::maybe_grow(bytes, bytes, || query.clone())
}

/// Counts the expressions, tables and queries in a syntax tree. Counting stops at `most`, which bounds the
/// running time.
pub(crate) fn parts_up_to(most: usize, query: &dyn Walk) -> usize {
    let mut count = AstNodeCounter { parts: 0, most };
    let _ = query.walk(&mut count);
    count.parts
}

struct AstNodeCounter {
    parts: usize,
    most: usize,
}

impl AstNodeCounter {
    fn one(&mut self) -> ControlFlow<()> {
        self.parts += 1;
        match self.parts < self.most {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    }
}

impl AstVisitor for AstNodeCounter {
    fn pre_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.one()
    }

    fn pre_visit_table_factor(&mut self, _: &TableFactor) -> ControlFlow<()> {
        self.one()
    }

    fn pre_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
        self.one()
    }
}
