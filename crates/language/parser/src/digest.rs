//! Statement digests: a normalized text and its hash, which are equal for statements that differ only in
//! their literals.
//!
//! The digest is computed from the tokens during parsing, so a cached or prepared statement pays for it only
//! once.

use std::borrow::Cow;

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};
use xxhash_rust::xxh3::xxh3_64;

use crate::lexer::{NotText, lossy};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Digest {
    /// The hash of the complete normalized text. It is the same on every node.
    pub hash: u64,
    text: Vec<u8>,
}

/// Returns the index of the token at which the explained statement begins, or `None` if the tokens are not an
/// EXPLAIN of a query or DML statement.
pub(crate) fn start_of_explained(tokens: &[TokenWithSpan]) -> Option<usize> {
    use Keyword::{DELETE, DESC, DESCRIBE, EXPLAIN, INSERT, REPLACE, SELECT, UPDATE, WITH};
    let is_any = |token: &TokenWithSpan, words: &[Keyword]| matches!(&token.token, Token::Word(word) if words.contains(&word.keyword));
    tokens
        .first()
        .filter(|first| is_any(first, &[EXPLAIN, DESC, DESCRIBE]))?;
    tokens
        .iter()
        .position(|token| is_any(token, &[SELECT, WITH, INSERT, REPLACE, UPDATE, DELETE]))
}

impl Digest {
    /// The maximum number of bytes of the normalized text that are retained.
    pub const TEXT_BYTES: usize = 2 << 10;

    /// Returns the normalized text: lowercase, without quotes, comments or hints, with `?` for each value and
    /// `( ... )` for lists of values.
    pub fn text(&self) -> Cow<'_, str> {
        lossy(&self.text)
    }

    /// Returns the digest hash of the statement that an EXPLAIN refers to.
    pub(crate) fn of_explained(source: &[u8], tokens: &[TokenWithSpan]) -> Option<u64> {
        let start = start_of_explained(tokens)?;
        Some(Digest::of(source, &tokens[start..]).hash)
    }

    pub(crate) fn of(source: &[u8], tokens: &[TokenWithSpan]) -> Digest {
        let mut text = Vec::with_capacity((tokens.len() * 8).min(Digest::TEXT_BYTES));
        let mut at = 0;
        while let Some(token) = tokens.get(at) {
            at += 1;
            match &token.token {
                Token::Word(word) => {
                    text.extend_from_slice(word.value.as_bytes());
                    if matches!(word.keyword, Keyword::IN | Keyword::VALUES | Keyword::VALUE)
                        && let Some(end) = behind_lists(tokens, at, word.keyword != Keyword::IN)
                    {
                        text.extend_from_slice(b" ( ... )");
                        at = end;
                    }
                }
                Token::Whitespace(_) => continue,
                Token::Minus if is_sign(tokens, at - 1) => continue,
                value if is_value(value) => text.push(b'?'),
                _ => {
                    let place = token.span.start.column as usize - 1..token.span.end.column as usize - 1;
                    text.extend_from_slice(&source[place]);
                }
            }
            text.push(b' ');
        }
        text.pop();
        text.make_ascii_lowercase();
        let hash = xxh3_64(&text);
        if text.len() > Digest::TEXT_BYTES {
            text = text[..Digest::TEXT_BYTES].to_vec();
        }
        Digest { hash, text }
    }
}

pub(crate) fn is_value(token: &Token) -> bool {
    matches!(
        token,
        Token::Number(..)
            | Token::SingleQuotedString(_)
            | NotText(_)
            | Token::HexStringLiteral(_)
            | Token::SingleQuotedByteStringLiteral(_)
            | Token::Placeholder(_)
    )
}

/// Returns whether the minus at index `at` is the sign of a number rather than a subtraction.
fn is_sign(tokens: &[TokenWithSpan], at: usize) -> bool {
    use Keyword::{AND, BETWEEN, ELSE, OR, SELECT, THEN, WHEN};
    let Some([before, _, after]) = tokens.get(at.saturating_sub(1)..at + 2) else {
        return false;
    };
    let follows_operand = match &before.token {
        Token::Word(word) => !matches!(word.keyword, SELECT | AND | OR | BETWEEN | WHEN | THEN | ELSE),
        Token::RParen => true,
        other => is_value(other),
    };
    !follows_operand && matches!(after.token, Token::Number(..))
}

/// Returns the index after the parenthesized list of literals that starts at `at`. With `rows`, also skips
/// further comma-separated lists.
fn behind_lists(tokens: &[TokenWithSpan], at: usize, rows: bool) -> Option<usize> {
    let mut end = behind_list(tokens, at)?;
    while rows
        && tokens.get(end).is_some_and(|next| next.token == Token::Comma)
        && let Some(further) = behind_list(tokens, end + 1)
    {
        end = further;
    }
    Some(end)
}

fn behind_list(tokens: &[TokenWithSpan], start: usize) -> Option<usize> {
    use Keyword::{DEFAULT, FALSE, NULL, TRUE};
    let mut depth = 0_usize;
    for (at, token) in (start..).zip(&tokens[start..]) {
        match &token.token {
            Token::LParen => depth += 1,
            _ if depth == 0 => return None,
            Token::RParen if depth == 1 => return Some(at + 1),
            Token::RParen => depth -= 1,
            Token::Comma | Token::Minus => {}
            Token::Word(word) if matches!(word.keyword, NULL | TRUE | FALSE | DEFAULT) => {}
            value if is_value(value) => {}
            _ => return None,
        }
    }
    None
}
