//! Extracts column names from the syntax trees of expressions.

use ilmenite_expr::ColumnName;
use ilmenite_parser::sql::{Expr as Ast, UnaryOp};

/// Returns the result name for a select list item without an alias. For a column, that is its unqualified
/// name. The parser normally supplies an alias for any other expression.
pub(super) fn written(ast: &Ast) -> String {
    match ast {
        Ast::Column(column) => column.name.clone(),
        _ => ast.to_string(),
    }
}

/// Returns the column name if the expression is a plain column reference.
pub(super) fn named_column(ast: &Ast) -> Option<ColumnName<'_>> {
    match ast.without_parentheses() {
        Ast::Column(column) => Some(ColumnName::from(column)),
        _ => None,
    }
}

/// Strips parentheses and unary plus signs, which do not stop a key from being an alias or a position.
pub(super) fn bare_key(mut ast: &Ast) -> &Ast {
    while let Ast::Parenthesized(operand)
    | Ast::Unary {
        op: UnaryOp::Plus,
        operand,
    } = ast
    {
        ast = operand;
    }
    ast
}
