//! Expressions as text: for EXPLAIN, and for columns nobody named.

use sqlparser::ast::Expr as Ast;

use ilmenite_expr::{ColumnName, Expr};

/// As EXPLAIN shows it.
pub(crate) fn expr_text(expr: &Expr) -> String {
    expr.to_string()
}

/// Several, comma-separated.
pub(crate) fn list_text<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> String {
    let texts = exprs.into_iter().map(expr_text);
    // What is passed on as it comes has no name.
    let texts: Vec<String> = texts.filter(|text| !text.is_empty()).collect();
    texts.join(", ")
}

/// The name of a column that was given none: its own, without its table's. (The parser names what is no column.)
pub(crate) fn written(ast: &Ast) -> String {
    match ast {
        Ast::CompoundIdentifier(parts) => parts.last().map(|part| part.value.clone()).unwrap_or_default(),
        Ast::Identifier(name) => name.value.clone(),
        _ => ast.to_string(),
    }
}

/// The column that an expression names, if it does nothing else.
pub(crate) fn named_column(ast: &Ast) -> Option<ColumnName<'_>> {
    let parts: Vec<&str> = match ast {
        Ast::Nested(inner) => return named_column(inner),
        Ast::Identifier(name) if name.quote_style.is_some() || !name.value.starts_with('@') => {
            vec![name.value.as_str()]
        }
        Ast::CompoundIdentifier(names) => names.iter().map(|name| name.value.as_str()).collect(),
        _ => return None,
    };
    let (schema, table, column) = match parts[..] {
        [column] => (None, None, column),
        [table, column] => (None, Some(table), column),
        [schema, table, column] => (Some(schema), Some(table), column),
        _ => return None,
    };
    Some(ColumnName {
        schema,
        table,
        column,
    })
}
