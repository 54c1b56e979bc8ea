//! Measures syntax trees before they are cloned.

use std::ops::ControlFlow;

use ilmenite_parser::sql::{AstVisitor, Expr, Query, TableRef, Walk};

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

    fn pre_visit_table(&mut self, _: &TableRef) -> ControlFlow<()> {
        self.one()
    }

    fn pre_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
        self.one()
    }
}
