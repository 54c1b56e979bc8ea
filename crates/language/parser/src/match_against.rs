//! Parses `MATCH … AGAINST`. sqlparser accepts only a literal as the search string, whereas MySQL accepts an
//! expression.

use sqlparser::ast::{Expr, Value};
use sqlparser::dialect::{Dialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use super::dialect::Mysql;
use super::special_syntax::function;

/// Returns whether the next token, the word MATCH, starts a search and is not a column name.
pub(crate) fn is_next(parser: &Parser) -> bool {
    let token = |ahead: usize| &parser.peek_nth_token_ref(ahead).token;
    let has_columns = match (token(1), token(2)) {
        (Token::LParen, _) | (Token::Word(_), Token::Comma | Token::Period) => true,
        (Token::Word(_), Token::Word(after)) => after.keyword == Keyword::AGAINST,
        _ => false,
    };
    has_columns && parser.get_current_token().token != Token::Period
}

/// Parses `MATCH [(] column, … [)] AGAINST (text [modifier])` into the call `MATCH(column, …, text, 'mode')`,
/// where the mode is `natural`, `boolean` or `expansion`.
pub(crate) fn parse(parser: &mut Parser) -> Result<Expr, ParserError> {
    parser.advance_token();
    let has_parentheses = parser.consume_token(&Token::LParen);
    let mut args = parser.parse_comma_separated(column)?;
    if has_parentheses {
        parser.expect_token(&Token::RParen)?;
    }
    parser.expect_keyword_is(Keyword::AGAINST)?;
    parser.expect_token(&Token::LParen)?;
    // The search string ends before any operator that binds as loosely as IN.
    args.push(parser.parse_subexpr(Mysql::default().prec_value(Precedence::Between))?);
    let mode = if parser.parse_keywords(&[Keyword::IN, Keyword::BOOLEAN, Keyword::MODE]) {
        "boolean"
    } else {
        let _ = parser.parse_keywords(&[Keyword::IN, Keyword::NATURAL, Keyword::LANGUAGE, Keyword::MODE]);
        match parser.parse_keywords(&[Keyword::WITH, Keyword::QUERY, Keyword::EXPANSION]) {
            true => "expansion",
            false => "natural",
        }
    };
    parser.expect_token(&Token::RParen)?;
    args.push(Expr::value(Value::SingleQuotedString(mode.into())));
    Ok(function("MATCH", args))
}

fn column(parser: &mut Parser) -> Result<Expr, ParserError> {
    let mut parts = Vec::new();
    while parts.is_empty() || parser.consume_token(&Token::Period) {
        let next = parser.peek_token_ref();
        if !matches!(&next.token, Token::Word(word) if word.quote_style.is_some() || !word.value.starts_with('@'))
        {
            return parser.expected_ref("a column name", next);
        }
        parts.push(parser.parse_identifier()?);
    }
    Ok(match parts.len() {
        1 => Expr::Identifier(parts.remove(0)),
        _ => Expr::CompoundIdentifier(parts),
    })
}
