//! Compiles aggregate calls. The scope supplies the expression that represents each call's result.

use ilmenite_error::{Error, Result};
use ilmenite_parser::sql::{Expr as Ast, Function, Literal};

use super::ExprBuilder;
use crate::agg::call::{AggregateCall, AggregateKind};
use crate::node::Expr;
use crate::sort_order::SortOrder;

impl ExprBuilder<'_> {
    pub(super) fn aggregate(&mut self, kind: AggregateKind, function: &Function) -> Result<Expr> {
        // An aggregate inside another aggregate is valid if it belongs to an outer query. The name resolution
        // scope decides whether it does.
        let was_in_aggregate = std::mem::replace(&mut self.in_aggregate, true);
        self.scope.aggregate_begins();
        let call = self.aggregate_call(kind, function);
        self.in_aggregate = was_in_aggregate;
        let result = self.scope.aggregate(call?)?;
        self.finish(result)
    }

    pub(super) fn aggregate_call(
        &mut self,
        kind: AggregateKind,
        function: &Function,
    ) -> Result<AggregateCall> {
        let built = function.args.iter().map(|arg| self.operand(arg));
        let built = built.collect::<Result<Vec<_>>>()?;
        let mut order_by = Vec::new();
        for item in &function.order_by {
            let key = match position(&item.expr) {
                Some(at) => at.checked_sub(1).and_then(|at| built.get(at)).cloned(),
                None => Some(self.operand(&item.expr)?),
            };
            let key = key.ok_or_else(|| Error::unknown_column(&item.expr, "order clause"))?;
            order_by.extend(SortOrder::of(item).keys(key));
        }
        let separator = function.separator.as_ref().and_then(Literal::bytes);
        let separator = String::from_utf8_lossy(separator.as_deref().unwrap_or(b",")).into_owned();
        let increment = self.options.div_precision_increment;
        AggregateCall::new(kind, function.distinct, built, order_by, separator, increment)
    }
}

/// Returns the 1-based argument position if `ast` is a positional reference, as in
/// `GROUP_CONCAT(a, b ORDER BY 2)`.
fn position(ast: &Ast) -> Option<usize> {
    match ast.without_parentheses() {
        Ast::Literal(Literal::Number(digits)) => digits.parse().ok(),
        _ => None,
    }
}
