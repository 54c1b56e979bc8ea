//! Parses the names of columns, tables, aliases and variables in queries.

use crate::ast::{TableName, VariableName};
use crate::cursor::{Cursor, Parse};
use crate::sql::ColumnRef;
use crate::token::{Symbol, Token};

/// The reserved words that MariaDB or MySQL 5.7 does not reserve, so that their views and programs use them as names.
const UNRESERVED_ELSEWHERE: &str = "\
    CUBE CUME_DIST DATABASE DENSE_RANK EMPTY FIRST_VALUE FUNCTION GENERATED GET GROUPING GROUPS IO_AFTER_GTIDS \
    IO_BEFORE_GTIDS JSON_TABLE LAG LAST_VALUE LEAD NTH_VALUE NTILE OF OPTIMIZER_COSTS OPTION OVER PERCENT_RANK RANK \
    RECURSIVE ROW ROWS ROW_NUMBER SCHEMA STORED SYSTEM VIRTUAL WINDOW";

/// Returns whether a name comes next, in a position that requires a name or an operand.
pub(super) fn is_at_name(c: &Cursor) -> bool {
    match c.peek().reserved() {
        "" => c.peek().name().is_some(),
        word => c.is_old() || UNRESERVED_ELSEWHERE.split(' ').any(|name| name == word),
    }
}

/// Parses a name in a position that requires one.
pub(super) fn name(c: &mut Cursor) -> Parse<String> {
    c.require(is_at_name(c) || c.is_old())?;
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
        super::old_syntax::column_type(c)?;
        Ok(column)
    })
}

pub(super) fn column_ref(c: &mut Cursor) -> Parse<ColumnRef> {
    let start = c.offset();
    let mut column = ColumnRef::unqualified(name(c)?);
    column.span = c.span_from(start);
    while column.database.is_none() && c.symbol(Symbol::Dot) {
        let qualifier = std::mem::replace(&mut column.name, name(c)?);
        column.database = column.table.replace(qualifier);
    }
    Ok(column)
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
        Token::UserVariable(name) if c.is_old() => c.take(|_| Some(Some(format!("@{name}")))),
        _ => {
            let old = super::old_syntax::identifier(c);
            c.require(!is_required || old.is_some()).map(|()| old)
        }
    }
}

/// Parses the optional alias of a table. It cannot be a string, so a stray value cannot turn `DELETE FROM t 'x'` into a
/// deletion of all rows.
pub(super) fn table_alias(c: &mut Cursor) -> Parse<Option<String>> {
    let next = c.peek_at(usize::from(c.peek_word("AS")));
    c.require(c.is_old() || !matches!(next, Token::String(_)))?;
    alias(c)
}

/// Parses the destination of a value in INTO or GET DIAGNOSTICS.
pub(crate) fn variable_name(c: &mut Cursor) -> Parse<VariableName> {
    match c.peek() {
        Token::UserVariable(_) => c.user_variable().map(VariableName::User),
        Token::String(_) => c.string().map(VariableName::Local),
        _ => c.identifier().map(VariableName::Local),
    }
}
