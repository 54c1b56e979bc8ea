//! Copies of queries as they were written. `clone` takes stack for each level of the tree, and does not look whether there is any.

use std::ops::ControlFlow;

use sqlparser::ast::{Expr, Query, TableFactor, Visit, Visitor};

/// The parser lets no deeper tree pass.
const MAX_LEVELS: usize = 2000;
const LEVEL_BYTES: usize = 16 << 10;

pub(crate) fn copied<Q: Visit + Clone>(query: &Q) -> Q {
    let bytes = (parts_up_to(MAX_LEVELS, query) + 1) * LEVEL_BYTES;
    stacker::maybe_grow(bytes, bytes, || query.clone())
}

/// How many expressions, tables and queries it has, in a time that depends on `most` alone.
pub(crate) fn parts_up_to(most: usize, query: &impl Visit) -> usize {
    let mut count = Count { parts: 0, most };
    let _ = query.visit(&mut count);
    count.parts
}

struct Count {
    parts: usize,
    most: usize,
}

impl Count {
    fn one(&mut self) -> ControlFlow<()> {
        self.parts += 1;
        match self.parts < self.most {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    }
}

impl Visitor for Count {
    type Break = ();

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
