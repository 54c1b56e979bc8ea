//! Compiles `MATCH … AGAINST`. The scan of the searched table computes the relevance, so the expression only
//! reads a slot of the row.

use ilmenite_error::{Error, Result};
use ilmenite_fulltext::SearchMode;
use ilmenite_kernel::types;
use ilmenite_parser::sql::{Match, MatchMode};

use super::ExprBuilder;
use crate::node::{Expr, Op};
use crate::scope::ColumnName;

impl ExprBuilder<'_> {
    pub(super) fn match_against(&mut self, search: &Match) -> Result<Expr> {
        let mode = match search.mode {
            MatchMode::Natural => SearchMode::Natural,
            MatchMode::Boolean => SearchMode::Boolean,
            MatchMode::Expansion => SearchMode::Expansion,
        };
        let names: Vec<_> = search.columns.iter().map(ColumnName::from).collect();
        let text = self.operand(&search.text)?;
        if varies_by_row(&text) {
            return Err(Error::wrong_arguments("AGAINST"));
        }
        self.scope.relevance(&names, text, mode)
    }
}

/// Returns whether an expression cannot be a search string, which is evaluated before any row is read.
fn varies_by_row(expr: &Expr) -> bool {
    let varies = match &expr.op {
        Op::Column { .. } | Op::Outer { .. } | Op::Aggregate { .. } | Op::Window { .. } => true,
        Op::Subquery { fixed, .. } => !fixed,
        Op::Func(_) => expr.op.is_volatile(),
        _ => false,
    };
    varies || expr.args.iter().any(varies_by_row)
}

impl Expr {
    /// Creates the value of a full-text search whose relevance is in `slot`. `name` is used for display.
    pub fn relevance(slot: usize, name: &str) -> Expr {
        let column = Expr::column(slot, types::double(), name);
        Expr::new(Op::Relevance, vec![column], types::double())
    }

    /// Returns the slot of the relevance, if this expression is `MATCH … AGAINST`.
    pub fn relevance_slot(&self) -> Option<usize> {
        match (&self.op, &self.args[..]) {
            (Op::Relevance, [operand]) => match operand.op {
                Op::Column { slot, .. } => Some(slot),
                // A predicate that was pushed into a derived table wraps that table's own MATCH.
                _ => operand.relevance_slot(),
            },
            _ => None,
        }
    }
}
