//! Statement digests: a normalized text and its hash, which are equal for statements that differ only in
//! their literals.
//!
//! The digest is computed from the tokens during parsing, so a cached or prepared statement pays for it only
//! once.

use std::borrow::Cow;

use xxhash_rust::xxh3::xxh3_64;

use crate::lexer::lossy;
use crate::token::{Lexeme, Symbol, Token};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Digest {
    /// The hash of the complete normalized text. It is the same on every node.
    pub hash: u64,
    text: Vec<u8>,
}

/// Returns the index of the token at which the explained statement begins, or `None` if the tokens are not an
/// EXPLAIN of a query or DML statement.
pub(crate) fn start_of_explained(tokens: &[Lexeme]) -> Option<usize> {
    tokens
        .first()
        .filter(|first| matches!(first.token.reserved(), "EXPLAIN" | "DESC" | "DESCRIBE"))?;
    tokens.iter().position(|next| {
        matches!(
            next.token.reserved(),
            "SELECT" | "WITH" | "INSERT" | "REPLACE" | "UPDATE" | "DELETE"
        )
    })
}

impl Digest {
    /// The maximum number of bytes of the normalized text that are retained.
    pub const TEXT_BYTES: usize = 2 << 10;

    /// Returns the normalized text: lowercase, without quotes, comments or hints, with `?` for each value and
    /// `( ... )` for lists of values.
    pub fn text(&self) -> Cow<'_, str> {
        lossy(&self.text)
    }

    /// Computes the digest of the concatenation of `parts`. It must never change, because bindings store it.
    pub(crate) fn of(source: &[u8], parts: &[&[Lexeme]]) -> Digest {
        let count: usize = parts.iter().map(|tokens| tokens.len()).sum();
        let mut text = Vec::with_capacity((count * 8).min(Digest::TEXT_BYTES));
        for tokens in parts {
            normalize(source, tokens, &mut text);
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

/// Appends the normalized form of each token and a space to `text`.
fn normalize(source: &[u8], tokens: &[Lexeme], text: &mut Vec<u8>) {
    let mut at = 0;
    while let Some(Lexeme { token, span }) = tokens.get(at) {
        at += 1;
        match token {
            Token::Word(word, _) | Token::NamePart(word) => {
                text.extend_from_slice(word.as_bytes());
                let has_rows = word.eq_ignore_ascii_case("VALUES") || word.eq_ignore_ascii_case("VALUE");
                if (has_rows || word.eq_ignore_ascii_case("IN"))
                    && let Some(end) = behind_lists(tokens, at, has_rows)
                {
                    text.extend_from_slice(b" ( ... )");
                    at = end;
                }
            }
            Token::QuotedName(name) => text.extend_from_slice(name.as_bytes()),
            Token::UserVariable(name) => text.extend(b"@".iter().chain(name.as_bytes())),
            Token::SystemVariable(name) => text.extend(b"@@".iter().chain(name.as_bytes())),
            Token::Symbol(Symbol::Semicolon) => continue,
            Token::Symbol(Symbol::Minus) if is_sign(tokens, at - 1) => continue,
            value if is_value(value) => text.push(b'?'),
            _ => text.extend_from_slice(&source[span.range()]),
        }
        text.push(b' ');
    }
}

fn is_value(token: &Token) -> bool {
    matches!(
        token,
        Token::Number(..)
            | Token::String(_)
            | Token::Bytes(_)
            | Token::Hex(_)
            | Token::Bits(_)
            | Token::Symbol(Symbol::Question)
    )
}

/// Returns whether the minus at index `at` is the sign of a number rather than a subtraction.
fn is_sign(tokens: &[Lexeme], at: usize) -> bool {
    const BEFORE_SIGN: [&str; 7] = ["SELECT", "AND", "OR", "BETWEEN", "WHEN", "THEN", "ELSE"];
    let Some([before, _, after]) = tokens.get(at.saturating_sub(1)..at + 2) else {
        return false;
    };
    let follows_operand = match &before.token {
        Token::Word(word, _) | Token::NamePart(word) => {
            !BEFORE_SIGN.iter().any(|one| one.eq_ignore_ascii_case(word))
        }
        Token::Symbol(symbol) => matches!(symbol, Symbol::RParen | Symbol::Question),
        _ => true,
    };
    !follows_operand && matches!(after.token, Token::Number(..))
}

/// Returns the index after the parenthesized list of literals that starts at `at`. With `rows`, also skips
/// further comma-separated lists.
fn behind_lists(tokens: &[Lexeme], at: usize, rows: bool) -> Option<usize> {
    let mut end = behind_list(tokens, at)?;
    while rows
        && tokens.get(end).is_some_and(|next| next.token.is(Symbol::Comma))
        && let Some(further) = behind_list(tokens, end + 1)
    {
        end = further;
    }
    Some(end)
}

fn behind_list(tokens: &[Lexeme], start: usize) -> Option<usize> {
    let mut depth = 0_usize;
    for (at, token) in (start..).zip(&tokens[start..]) {
        match &token.token {
            Token::Symbol(Symbol::LParen) => depth += 1,
            _ if depth == 0 => return None,
            Token::Symbol(Symbol::RParen) if depth == 1 => return Some(at + 1),
            Token::Symbol(Symbol::RParen) => depth -= 1,
            Token::Symbol(Symbol::Comma | Symbol::Minus) => {}
            word if matches!(word.reserved(), "NULL" | "TRUE" | "FALSE" | "DEFAULT") => {}
            value if is_value(value) => {}
            _ => return None,
        }
    }
    None
}
