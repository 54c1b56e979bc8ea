//! Compiles aggregate calls. The scope supplies the expression that represents each call's result.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::value::to_text;
use sqlparser::ast::{Expr as Ast, FunctionArg, FunctionArgExpr, FunctionArgumentClause, Value};

use super::ExprBuilder;
use crate::agg::call::{AggregateCall, AggregateKind};
use crate::node::Expr;
use crate::sort_order::SortOrder;

impl ExprBuilder<'_> {
    pub(super) fn aggregate(
        &mut self,
        kind: AggregateKind,
        args: &[FunctionArg],
        clauses: &[FunctionArgumentClause],
        distinct: bool,
    ) -> Result<Expr> {
        // An aggregate inside another aggregate is valid if it belongs to an outer query. The name resolution
        // scope decides whether it does.
        let was_in_aggregate = std::mem::replace(&mut self.in_aggregate, true);
        self.scope.aggregate_begins();
        let call = self.aggregate_call(kind, args, clauses, distinct);
        self.in_aggregate = was_in_aggregate;
        let result = self.scope.aggregate(call?)?;
        self.finish(result)
    }

    pub(super) fn aggregate_call(
        &mut self,
        kind: AggregateKind,
        args: &[FunctionArg],
        clauses: &[FunctionArgumentClause],
        distinct: bool,
    ) -> Result<AggregateCall> {
        let mut built = Vec::with_capacity(args.len());
        for arg in args {
            match arg {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(arg)) => built.push(self.operand(arg)?),
                FunctionArg::Unnamed(FunctionArgExpr::Wildcard)
                    if kind == AggregateKind::Count && args.len() == 1 => {}
                other => return Err(Error::syntax(format!("'{other}'"))),
            }
        }
        let mut order_by = Vec::new();
        let mut separator = ",".to_string();
        for clause in clauses {
            match clause {
                FunctionArgumentClause::OrderBy(items) if kind == AggregateKind::GroupConcat => {
                    for item in items {
                        let key = match position(&item.expr) {
                            Some(at) => at.checked_sub(1).and_then(|at| built.get(at)).cloned(),
                            None => Some(self.operand(&item.expr)?),
                        };
                        let key = key.ok_or_else(|| Error::unknown_column(&item.expr, "order clause"))?;
                        order_by.extend(SortOrder::of(item).keys(key));
                    }
                }
                FunctionArgumentClause::Separator(value) if kind == AggregateKind::GroupConcat => {
                    separator = match &value.value {
                        Value::SingleQuotedString(text) | Value::DoubleQuotedString(text) => text.clone(),
                        Value::HexStringLiteral(_) => {
                            let bytes = self.value(&value.value)?.const_value().map(to_text);
                            String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
                        }
                        other => return Err(Error::syntax(format!("'{other}'"))),
                    };
                }
                other => return Err(Error::syntax(format!("'{other}'"))),
            }
        }
        let increment = self.options.div_precision_increment;
        AggregateCall::new(kind, distinct, built, order_by, separator, increment)
    }
}

/// Returns the 1-based argument position if `ast` is a positional reference, as in
/// `GROUP_CONCAT(a, b ORDER BY 2)`.
fn position(ast: &Ast) -> Option<usize> {
    match ast {
        Ast::Nested(inner) => position(inner),
        Ast::Value(value) => match &value.value {
            Value::Number(number, _) => number.to_string().parse().ok(),
            _ => None,
        },
        _ => None,
    }
}
