//! Extracts column names from the syntax trees of expressions.

use sqlparser::ast::Expr as Ast;

use ilmenite_expr::ColumnName;

/// Returns the result name for a select list item without an alias. For a column, that is its unqualified
/// name. The parser normally supplies an alias for any other expression.
pub(crate) fn written(ast: &Ast) -> String {
    match ast {
        Ast::CompoundIdentifier(parts) => parts.last().map(|part| part.value.clone()).unwrap_or_default(),
        Ast::Identifier(name) => name.value.clone(),
        _ => ast.to_string(),
    }
}

/// Returns the column name if the expression is a plain column reference.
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
