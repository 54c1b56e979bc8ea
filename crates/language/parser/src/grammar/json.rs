//! Parses JSON_VALUE and JSON_TABLE.

use ilmenite_error::Error;

use super::cast::cast_type;
use super::name::{name, table_alias};
use super::operand::{introducer, is_string_literal, operand};
use super::operator::{charset_name, expr};
use crate::column::data_type;
use crate::cursor::{Cursor, Parse, unsupported};
use crate::sql::{CastType, Expr, JsonColumn, JsonFallback, JsonTable, JsonValue};
use crate::token::{Symbol, Token};

pub(super) fn is_at_introducer(c: &Cursor) -> bool {
    matches!(c.peek(), Token::Word(word, _) if introducer(word).is_some()) && is_string_literal(c.peek_at(1))
}

/// Parses the arguments of JSON_VALUE.
pub(super) fn json_value(c: &mut Cursor) -> Parse<Expr> {
    let document = expr(c)?;
    c.expect(Symbol::Comma)?;
    c.require(is_string_literal(c.peek()) || is_at_introducer(c))?;
    let path = operand(c)?;
    let returning = c.after("RETURNING", cast_type)?.unwrap_or(CastType::Char {
        length: Some(512),
        charset: None,
        binary: false,
    });
    // As an extension, a default may be any expression.
    let (on_empty, on_error) = fallbacks(c, expr, false)?;
    Ok(Expr::JsonValue(Box::new(JsonValue {
        document,
        path,
        returning,
        on_empty,
        on_error,
    })))
}

/// Parses the optional ON EMPTY and ON ERROR clauses.
fn fallbacks(
    c: &mut Cursor,
    default: fn(&mut Cursor) -> Parse<Expr>,
    in_any_order: bool,
) -> Parse<(JsonFallback, JsonFallback)> {
    let (mut on_empty, mut on_error) = (None, None);
    while on_error.is_none() || in_any_order && on_empty.is_none() {
        let fallback = match c.any_word(&["NULL", "ERROR", "DEFAULT"]) {
            Some("NULL") => JsonFallback::Null,
            Some("ERROR") => JsonFallback::Error,
            Some(_) => JsonFallback::Default(Box::new(default(c)?)),
            None => break,
        };
        c.expect_word("ON")?;
        if on_empty.is_none() && c.word("EMPTY") {
            on_empty = Some(fallback);
        } else if on_error.is_none() && c.word("ERROR") {
            on_error = Some(fallback);
        } else {
            return c.stop();
        }
    }
    Ok((
        on_empty.unwrap_or(JsonFallback::Null),
        on_error.unwrap_or(JsonFallback::Null),
    ))
}

/// Parses the arguments and the alias after JSON_TABLE.
pub(super) fn json_table(c: &mut Cursor) -> Parse<JsonTable> {
    c.expect(Symbol::LParen)?;
    let document = expr(c)?;
    c.expect(Symbol::Comma)?;
    let (path, columns) = (text(c)?, columns(c)?);
    c.expect(Symbol::RParen)?;
    let alias = table_alias(c)?.ok_or_else(Error::table_function_must_have_alias)?;
    Ok(JsonTable {
        document,
        path,
        columns,
        alias,
    })
}

/// Parses a string. MySQL prints it with an introducer in the definition of a view.
fn text(c: &mut Cursor) -> Parse<String> {
    c.skip(usize::from(is_at_introducer(c)));
    c.string()
}

fn columns(c: &mut Cursor) -> Parse<Vec<JsonColumn>> {
    c.expect_word("COLUMNS")?;
    c.nested(|c| c.parenthesized_list(false, column))
}

fn column(c: &mut Cursor) -> Parse<JsonColumn> {
    if c.words(&["NESTED", "PATH"]) || matches!(c.peek_at(1), Token::String(_)) && c.word("NESTED") {
        return Ok(JsonColumn::Nested {
            path: text(c)?,
            columns: columns(c)?,
        });
    }
    let name = name(c)?;
    if c.word("FOR") {
        return c.expect_word("ORDINALITY").map(|()| JsonColumn::Ordinality(name));
    }
    let mut data_type = data_type(c)?;
    data_type.collate = c.after("COLLATE", charset_name)?;
    let exists = c.word("EXISTS");
    c.expect_word("PATH")?;
    let path = text(c)?;
    let default = |c: &mut Cursor| match c.peek() {
        Token::Number(_) | Token::Symbol(Symbol::Minus) => {
            unsupported("non-string DEFAULT value for a column in a JSON_TABLE expression")
        }
        _ => text(c).map(Expr::string),
    };
    let (on_empty, on_error) = fallbacks(c, default, true)?;
    Ok(JsonColumn::Path {
        name,
        data_type,
        exists,
        path,
        on_empty,
        on_error,
    })
}
