//! Parses the names of columns, tables, aliases and variables in queries.

use crate::ast::{TableName, VariableName};
use crate::cursor::{Cursor, Parse};
use crate::sql::ColumnRef;
use crate::token::{Symbol, Token};

/// Returns whether a name comes next, in a position that requires a name or an operand. As an extension, a
/// reserved word such as KEY or RANK is a name there, unless it gives a statement its structure.
pub(super) fn is_at_name(c: &Cursor) -> bool {
    let next = c.peek_at(1);
    match c.peek().reserved() {
        "" => c.peek().name().is_some(),
        _ if c.mode.stored || next.is(Symbol::Eq) => true,
        "ORDER" | "GROUP" | "PARTITION" => !next.is_word("BY"),
        "LIMIT" => !matches!(
            next,
            Token::Number(_) | Token::Symbol(Symbol::Question) | Token::End
        ),
        "LEFT" | "RIGHT" | "INNER" | "CROSS" | "NATURAL" | "OUTER" => !next.is_any_word(&["JOIN", "OUTER"]),
        "ALL" | "AND" | "AS" | "BETWEEN" | "BY" | "CASE" | "COLLATE" | "DEFAULT" | "DISTINCT"
        | "DISTINCTROW" | "DIV" | "DUAL" | "ELSE" | "EXCEPT" | "EXISTS" | "FALSE" | "FOR" | "FROM"
        | "HAVING" | "IN" | "INTERSECT" | "INTO" | "IS" | "JOIN" | "LATERAL" | "LIKE" | "NOT" | "NULL"
        | "ON" | "OR" | "SELECT" | "SET" | "STRAIGHT_JOIN" | "TABLE" | "THEN" | "TRUE" | "UNION"
        | "USING" | "VALUES" | "WHEN" | "WHERE" | "WITH" | "XOR" => false,
        _ => true,
    }
}

/// Returns whether the next operand is a keyword such as DEFAULT that can only be the name of a column, because
/// the token after it follows an operand. Such a name is an extension.
pub(super) fn is_at_keyword_column(c: &Cursor) -> bool {
    let is_prefix = match c.peek().reserved() {
        "NOT" | "EXISTS" if c.allows_legacy() && !is_before_keyword_column(c) => true,
        "" | "NULL" | "TRUE" | "FALSE" | "NOT" | "EXISTS" => return false,
        "CASE" | "BINARY" | "SELECT" | "WHEN" => true,
        _ if is_at_name(c) => return false,
        _ => false,
    };
    match c.peek_at(1) {
        Token::End => !c.peek_word("FROM"),
        Token::Symbol(
            Symbol::LParen | Symbol::LBrace | Symbol::Dot | Symbol::Question | Symbol::Bang | Symbol::Tilde,
        ) => false,
        Token::Symbol(Symbol::Plus | Symbol::Minus | Symbol::Star) => !is_prefix,
        Token::Symbol(_) => true,
        next => match next.reserved() {
            "AND" | "AS" | "ASC" | "BETWEEN" | "COLLATE" | "DESC" | "DIV" | "ELSE" | "FOR" | "FROM"
            | "HAVING" | "IN" | "INTO" | "IS" | "LIKE" | "OR" | "REGEXP" | "THEN" | "UNION" | "WHERE"
            | "XOR" => true,
            "GROUP" | "LIMIT" | "NOT" | "ORDER" | "WHEN" => !is_prefix,
            _ => !is_prefix && next.is_word("END"),
        },
    }
}

/// Returns whether the word after the next token may itself be a column, as in `NOT desc` or `NOT like = 1`.
fn is_before_keyword_column(c: &Cursor) -> bool {
    match (c.peek_at(1).reserved(), c.peek_at(2)) {
        ("", _) => false,
        ("ASC" | "DESC" | "REGEXP", _) => true,
        (_, Token::Symbol(Symbol::LParen | Symbol::Question)) => false,
        (_, Token::Symbol(_) | Token::End) => true,
        (_, after) => after.is_any_word(&["AND", "OR", "FROM", "IS", "THEN"]),
    }
}

/// Parses a name in a position that requires one. As an extension, it may be written as a string.
pub(super) fn name(c: &mut Cursor) -> Parse<String> {
    c.require(is_at_name(c) || c.peek_string())?;
    any_name(c)
}

/// Parses a string or a name, which may be empty or a reserved word.
pub(super) fn any_name(c: &mut Cursor) -> Parse<String> {
    match c.peek_string() {
        true => c.string(),
        false => c.take(|token| token.name().map(str::to_owned)),
    }
}

/// Parses an optional `(name, …)` after the name of a derived table, a CTE or a row.
pub(super) fn column_list(c: &mut Cursor) -> Parse<Vec<String>> {
    if !c.peek_symbol(Symbol::LParen) {
        return Ok(Vec::new());
    }
    c.parenthesized_list(false, |c| {
        let column = name(c)?;
        super::legacy::column_type(c)?;
        Ok(column)
    })
}

pub(crate) fn column_ref(c: &mut Cursor) -> Parse<ColumnRef> {
    let mut column = ColumnRef::unqualified(name(c)?);
    while column.database.is_none() && c.symbol(Symbol::Dot) {
        let qualifier = std::mem::replace(&mut column.name, name(c)?);
        column.database = column.table.replace(qualifier);
    }
    Ok(column)
}

/// Parses a column in the list of an INSERT. As an extension, it may be any reserved word.
pub(super) fn listed_column(c: &mut Cursor) -> Parse<ColumnRef> {
    match c.peek_at(1) {
        Token::Symbol(Symbol::Comma | Symbol::RParen)
            if !matches!(c.peek().reserved(), "NULL" | "TRUE" | "FALSE") =>
        {
            any_name(c).map(ColumnRef::unqualified)
        }
        _ => column_ref(c),
    }
}

/// Parses `[database.]table`, and stops before `.*`.
pub(super) fn table_name(c: &mut Cursor) -> Parse<TableName> {
    let first = name(c)?;
    Ok(match !c.peek_at(1).is(Symbol::Star) && c.symbol(Symbol::Dot) {
        true => TableName {
            database: Some(first),
            name: name(c)?,
        },
        false => TableName {
            database: None,
            name: first,
        },
    })
}

/// Parses `[database.]table[.*]`.
pub(super) fn starred_table_name(c: &mut Cursor) -> Parse<TableName> {
    let table = table_name(c)?;
    if c.symbol(Symbol::Dot) {
        c.expect(Symbol::Star)?;
    }
    Ok(table)
}

/// Parses an optional `[AS] alias`.
pub(crate) fn alias(c: &mut Cursor) -> Parse<Option<String>> {
    let is_required = c.word("AS");
    // RETURNING is not reserved, but no alias is followed by the start of an expression.
    let starts_item = |next: &Token| {
        next.identifier().is_some()
            || next.is(crate::token::Symbol::Star)
            || matches!(next, Token::Number(_) | Token::String(_))
    };
    if !is_required
        && c.peek_word("RETURNING")
        && (starts_item(c.peek_at(1))
            || ["CASE", "IF", "LEFT", "RIGHT", "REPLACE", "CONVERT"]
                .iter()
                .any(|word| {
                    c.peek_word_at(1, word) && !c.peek_word_at(2, "JOIN") && !c.peek_word_at(2, "OUTER")
                }))
    {
        return Ok(None);
    }
    match c.peek() {
        next if next.identifier().is_some() || c.peek_string() => any_name(c).map(Some),
        Token::UserVariable(name) if c.allows_legacy() => c.take(|_| Some(Some(format!("@{name}")))),
        _ => c.require(!is_required).map(|()| None),
    }
}

/// Parses the destination of a value in INTO or GET DIAGNOSTICS.
pub(crate) fn variable_name(c: &mut Cursor) -> Parse<VariableName> {
    match c.peek() {
        Token::UserVariable(_) => c.user_variable().map(VariableName::User),
        Token::String(_) => c.string().map(VariableName::Local),
        _ => c.identifier().map(VariableName::Local),
    }
}
