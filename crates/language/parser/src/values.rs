//! The fast path for the VALUES lists of INSERT.
//!
//! sqlparser tries every kind of expression for each value, so rows that contain only literals are parsed
//! here and added to its tree afterwards. Long lists, as in dumps, are *packed* into a single value, because
//! each node of the tree and of the plan takes a few hundred bytes.

use std::mem::take;

use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{DollarQuotedString, Expr, Parens, SetExpr, Statement, UnaryOperator, Value};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use ilmenite_error::{Error, Result};

/// The minimum number of tokens at which a VALUES list is packed, meaning that its rows are encoded in one
/// string instead of as syntax tree nodes.
const MIN_PACKED_TOKENS: usize = 256;
/// The maximum length of a decimal literal, including its point, in a VALUES list that is packed into one
/// string, and the maximum number of its fractional digits. A longer number may not fit in a DECIMAL.
const MAX_DECIMAL_BYTES: usize = 66;
const MAX_FRACTION_DIGITS: usize = 30;

/// One value of a long VALUES list whose rows the parser packed into a single string.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Literal<'t> {
    Null,
    Integer(i64),
    /// A decimal number, as its digits including the point, and its sign.
    Decimal {
        digits: &'t str,
        negative: bool,
    },
    Text(&'t str),
}

/// Decodes the last row of an INSERT if that row is a string into which the parser packed a long VALUES list.
/// Returns `None` for an ordinary row. Yields the packed values row by row, and each packed row has as many
/// values as the ordinary row before `row`.
pub fn packed_rows(row: &[Expr]) -> Option<impl Iterator<Item = Literal<'_>>> {
    let [Expr::Value(value)] = row else { return None };
    let Value::DollarQuotedString(packed) = &value.value else {
        return None;
    };
    let mut rest = packed.value.as_str();
    Some(std::iter::from_fn(move || {
        let digits = rest.bytes().position(|byte| !byte.is_ascii_digit())?;
        let (len, kind) = (rest[..digits].parse().ok()?, rest.as_bytes()[digits]);
        let text;
        (text, rest) = rest[digits + 1..].split_at(len);
        let negative = kind == b'-';
        Some(match kind {
            b'N' => Literal::Null,
            b'T' => Literal::Text(text),
            _ => match text.parse::<i64>() {
                Ok(number) => Literal::Integer(if negative { -number } else { number }),
                Err(_) => Literal::Decimal {
                    digits: text,
                    negative,
                },
            },
        })
    }))
}

/// Packs rows of literals into one string. Each value is encoded as its length, a type letter or sign, and
/// its text. Returns `None` if a row does not have `width` values or has an unsupported literal.
fn pack(tokens: &[TokenWithSpan], width: usize) -> Option<Parens<Vec<Expr>>> {
    let text_bytes = tokens.last()?.span.end.column - tokens.first()?.span.start.column;
    let mut packed = String::with_capacity(text_bytes as usize + tokens.len());
    let (mut values, mut sign) = (0, '+');
    let is_plain = |number: &str| {
        let fits = |(_, fraction): (&str, &str)| {
            number.len() <= MAX_DECIMAL_BYTES && fraction.len() <= MAX_FRACTION_DIGITS
        };
        number.parse::<i64>().is_ok()
            || number.split_once('.').is_some_and(fits) && !number.contains(['e', 'E'])
    };
    for token in tokens {
        let (kind, text) = match &token.token {
            Token::LParen | Token::Comma => continue,
            Token::RParen if take(&mut values) == width => continue,
            Token::Minus => {
                sign = '-';
                continue;
            }
            Token::Number(digits, _) if is_plain(digits) => {
                (std::mem::replace(&mut sign, '+'), digits.as_str())
            }
            Token::SingleQuotedString(text) => ('T', text.as_str()),
            Token::Word(word) if word.keyword == Keyword::NULL => ('N', ""),
            _ => return None,
        };
        push_digits(text.len(), &mut packed);
        packed.push(kind);
        packed.push_str(text);
        values += 1;
    }
    let packed = Value::DollarQuotedString(DollarQuotedString {
        value: packed,
        tag: None,
    });
    Some(Parens::with_empty_span(vec![Expr::Value(
        packed.with_empty_span(),
    )]))
}

/// Appends a number in decimal. This avoids `write!`, whose formatter costs more than copying a value.
fn push_digits(number: usize, out: &mut String) {
    if number >= 10 {
        push_digits(number / 10, out);
    }
    out.push(char::from(b'0' + (number % 10) as u8));
}

/// Encodes all rows of a VALUES list after the first in one string, if the list is long enough. Returns the
/// index of the token after the first row, and a row that holds the string.
fn pack_rest(tokens: &[TokenWithSpan], start: usize, end: usize) -> Option<(usize, Parens<Vec<Expr>>)> {
    let is_with =
        |token: &TokenWithSpan| matches!(&token.token, Token::Word(word) if word.keyword == Keyword::WITH);
    // After WITH, the VALUES list is a query and must not be packed.
    if end - start < MIN_PACKED_TOKENS || tokens[..start].iter().any(is_with) {
        return None;
    }
    let first = start + usize::from(tokens[start].token == Token::Comma);
    let behind = literal_row(tokens, first)?;
    let commas = tokens[first..behind]
        .iter()
        .filter(|token| token.token == Token::Comma);
    Some((behind, pack(&tokens[behind..end], commas.count() + 1)?))
}

#[derive(Default)]
pub(crate) struct ExtractedLiteralRows {
    rows: Vec<Parens<Vec<Expr>>>,
    /// The number of rows of the VALUES list that were left for sqlparser to parse and that precede the
    /// extracted rows. It is 0 or 1.
    behind: usize,
    /// The byte offset at which the prefix `INSERT INTO … VALUES` ends, if the extracted rows make up the
    /// entire rest of the statement.
    pub end_of_head: Option<usize>,
}

/// Removes and parses the rows of an INSERT if all of them, or all but the first, contain only literals. If
/// the first row is removed, an empty row takes its place in the tokens.
pub(crate) fn take_rows(tokens: &mut Vec<TokenWithSpan>) -> ExtractedLiteralRows {
    let Some((start, end, has_first)) = literal_rows(tokens) else {
        return ExtractedLiteralRows::default();
    };
    let is_rest = has_first && end == tokens.len();
    let end_of_head = is_rest.then(|| tokens[start].span.start.column as usize - 1);
    let mut stays = Vec::new();
    if has_first {
        stays.extend([tokens[start].clone(), tokens[end - 1].clone()]);
    }
    let mut rows: Vec<Parens<Vec<Expr>>> = Vec::new();
    let mut row = Vec::new();
    let mut negative = false;
    let (unpacked, packed) = pack_rest(tokens, start, end).unzip();
    for mut token in tokens
        .splice(start..end, stays)
        .take(unpacked.unwrap_or(end) - start)
    {
        let value = match &mut token.token {
            Token::LParen => {
                row = Vec::with_capacity(rows.first().map_or(8, |first| first.content.len()));
                continue;
            }
            Token::RParen => {
                rows.push(Parens::with_empty_span(take(&mut row)));
                continue;
            }
            Token::Minus => {
                negative = true;
                continue;
            }
            Token::Number(digits, long) => Value::Number(take(digits), *long),
            Token::SingleQuotedString(text) => Value::SingleQuotedString(take(text)),
            Token::Word(word) => match word.keyword {
                Keyword::TRUE => Value::Boolean(true),
                Keyword::FALSE => Value::Boolean(false),
                _ => Value::Null,
            },
            _ => continue,
        };
        let value = Expr::Value(value.with_span(token.span));
        row.push(match take(&mut negative) {
            true => Expr::UnaryOp {
                op: UnaryOperator::Minus,
                expr: Box::new(value),
            },
            false => value,
        });
    }
    rows.extend(packed);
    let behind = usize::from(!has_first);
    ExtractedLiteralRows {
        rows,
        behind,
        end_of_head,
    }
}

/// Returns the token range of an INSERT's rows that contain only literals, and whether the range includes the
/// first row. Returns `None` if there are no such rows, or if a row after the first contains another kind of
/// expression.
fn literal_rows(tokens: &[TokenWithSpan]) -> Option<(usize, usize, bool)> {
    let keyword = |at: usize| match tokens.get(at).map(|token| &token.token) {
        Some(Token::Word(word)) if word.quote_style.is_none() => word.keyword,
        _ => Keyword::NoKeyword,
    };
    let is = |at: usize, token: Token| tokens.get(at).is_some_and(|t| t.token == token);
    if !matches!(keyword(0), Keyword::INSERT | Keyword::REPLACE) {
        return None;
    }
    let mut at = (1..tokens.len()).find(|at| {
        matches!(
            keyword(*at),
            Keyword::VALUES | Keyword::VALUE | Keyword::SELECT | Keyword::SET
        ) && is(at + 1, Token::LParen)
    })? + 1;
    if keyword(at - 1) == Keyword::SELECT || keyword(at - 1) == Keyword::SET {
        return None;
    }
    let first = literal_row(tokens, at);
    let start = if first.is_some() {
        at
    } else {
        behind_row(tokens, at)?
    };
    at = first.unwrap_or(start);
    while is(at, Token::Comma) {
        at = literal_row(tokens, at + 1)?;
    }
    let ends = at == tokens.len() || matches!(keyword(at), Keyword::ON | Keyword::AS);
    (at > start && ends).then_some((start, at, first.is_some()))
}

/// Returns the index after the parenthesized row that starts at `at`, regardless of its content.
fn behind_row(tokens: &[TokenWithSpan], mut at: usize) -> Option<usize> {
    let mut depth = 0;
    loop {
        match tokens.get(at)?.token {
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {}
        }
        at += 1;
        if depth == 0 {
            return Some(at);
        }
    }
}

/// Returns the index after the row that starts at `at`, or `None` if the row is not all literals.
fn literal_row(tokens: &[TokenWithSpan], mut at: usize) -> Option<usize> {
    let token = |at: usize| tokens.get(at).map(|token| &token.token);
    if token(at)? != &Token::LParen {
        return None;
    }
    loop {
        at += 1;
        if token(at)? == &Token::Minus {
            at += 1;
            if !matches!(token(at)?, Token::Number(..)) {
                return None;
            }
        }
        match token(at)? {
            Token::Number(..) | Token::SingleQuotedString(_) => {}
            Token::Word(word)
                if word.quote_style.is_none()
                    && matches!(word.keyword, Keyword::NULL | Keyword::TRUE | Keyword::FALSE) => {}
            _ => return None,
        }
        at += 1;
        match token(at)? {
            Token::Comma => {}
            Token::RParen => return Some(at + 1),
            _ => return None,
        }
    }
}

/// Adds the extracted rows back to the parsed statement.
pub(crate) fn add_rows(statement: &mut Statement, rows: ExtractedLiteralRows) -> Result<()> {
    if rows.rows.is_empty() {
        return Ok(());
    }
    if let Statement::Insert(insert) = statement
        && let Some(query) = &mut insert.source
        && let SetExpr::Values(values) = &mut *query.body
    {
        values.rows.truncate(rows.behind);
        values.rows.extend(rows.rows);
        return Ok(());
    }
    // The extracted rows are not the source of the INSERT, because the VALUES keyword followed a query. That
    // is a syntax error: within a query, rows must be written as `ROW(…)`, and `VALUES(…)` refers to a
    // column.
    Err(Error::syntax("near 'VALUES'"))
}

/// Returns whether the statement is an INSERT whose rows all took the literal fast path.
pub(crate) fn are_literal(statement: &Statement) -> bool {
    let Statement::Insert(insert) = statement else {
        return false;
    };
    let body = insert.source.as_ref().map(|query| &*query.body);
    matches!(body, Some(SetExpr::Values(values)) if values.rows.first().is_some_and(|row| row.opening_token == AttachedToken::empty()))
}
