//! Formats expressions as text for EXPLAIN.

use ilmenite_expr::Expr;

/// Formats an expression for EXPLAIN.
pub fn expr_text(expr: &Expr) -> String {
    expr.to_string()
}

/// Formats expressions as a comma-separated list for EXPLAIN.
pub(crate) fn list_text<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> String {
    let texts = exprs.into_iter().map(expr_text);
    // Omit columns that an operator only passes through, which have no name to display.
    let texts: Vec<String> = texts.filter(|text| !text.is_empty()).collect();
    texts.join(", ")
}
