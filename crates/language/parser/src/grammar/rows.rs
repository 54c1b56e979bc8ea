//! Parses VALUES lists. The rows of a long INSERT that contain only literals, as in dumps, are packed.

use super::operand::{literal, value};
use super::query::{continues_query, query_after};
use crate::cursor::{Cursor, Parse};
use crate::sql::{Expr, InsertSource, PackedRows, QueryBody};
use crate::token::{Lexeme, Symbol, Token};

/// The minimum number of tokens at which a list is packed.
const MIN_PACKED_TOKENS: usize = 256;

/// Parses `[ROW] (value, …)`. As an extension, ROW is optional in a query too.
pub(super) fn row(c: &mut Cursor) -> Parse<Vec<Expr>> {
    c.word("ROW");
    c.parenthesized_list(true, |c| {
        // Most values are a single literal.
        if matches!(c.peek_at(1), Token::Symbol(Symbol::Comma | Symbol::RParen))
            && let Some(literal) = literal(c.peek())
        {
            c.skip(1);
            return Ok(Expr::Literal(literal));
        }
        value(c)
    })
}

/// Parses the rows of an INSERT after VALUES.
pub(super) fn insert_rows(c: &mut Cursor) -> Parse<InsertSource> {
    let start = c.index();
    let mut rows = vec![row(c)?];
    if let Some(count) = literal_rows(c.remaining()) {
        let end = c.index() + count;
        c.facts.outside_digest = Some(c.index()..end);
        if end - start >= MIN_PACKED_TOKENS
            && let Some(packed) = pack(&c.remaining()[..count], rows[0].len())
        {
            c.skip(count);
            return Ok(InsertSource::Rows {
                rows,
                packed: Some(packed),
            });
        }
    }
    while c.comma() {
        rows.push(row(c)?);
    }
    Ok(match continues_query(c) {
        true => InsertSource::Query(query_after(c, QueryBody::Values(rows))?),
        false => InsertSource::Rows { rows, packed: None },
    })
}

/// Counts the tokens of `, (literal, …), …`, if such rows make up the rest of the INSERT's source.
fn literal_rows(tokens: &[Lexeme]) -> Option<usize> {
    let token = |at: usize| tokens.get(at).map_or(&Token::End, |next| &next.token);
    let mut at = 0;
    while token(at).is(Symbol::Comma) && token(at + 1).is(Symbol::LParen) {
        at += 1;
        loop {
            at += match token(at + 1) {
                Token::Number(_) | Token::String(_) => 2,
                Token::Symbol(Symbol::Minus) if matches!(token(at + 2), Token::Number(_)) => 3,
                word if matches!(word.reserved(), "NULL" | "TRUE" | "FALSE") => 2,
                _ => return None,
            };
            match token(at) {
                Token::Symbol(Symbol::Comma) => {}
                Token::Symbol(Symbol::RParen) => break,
                _ => return None,
            }
        }
        at += 1;
    }
    (at == tokens.len() || matches!(token(at).reserved(), "ON" | "AS")).then_some(at)
}

/// Packs rows of literals. Returns `None` if a row does not have `width` values, or a value cannot be packed.
fn pack(tokens: &[Lexeme], width: usize) -> Option<PackedRows> {
    let text_bytes = tokens.last()?.span.end - tokens.first()?.span.start;
    let mut packed = PackedRows::with_capacity(text_bytes + tokens.len());
    let (mut values, mut negative) = (0, false);
    for next in tokens {
        match &next.token {
            Token::Symbol(Symbol::RParen) if std::mem::take(&mut values) != width => return None,
            Token::Symbol(symbol) => {
                negative = *symbol == Symbol::Minus;
                continue;
            }
            Token::Number(digits) => packed.push_number(digits, negative)?,
            Token::String(text) => packed.push_text(text),
            word if word.reserved() == "NULL" => packed.push_null(),
            _ => return None,
        }
        values += 1;
    }
    Some(packed)
}
