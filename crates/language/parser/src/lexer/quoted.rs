//! Lexes strings and quoted names.

use std::borrow::Cow;

use ilmenite_types::Charset;

use super::{LexError, Lexer};
use crate::token::{Lexeme, Symbol, Token};

/// Converts bytes to a string without copying them, or returns them if they are not valid UTF-8.
pub(super) fn into_text(bytes: Cow<'_, [u8]>) -> Result<Cow<'_, str>, Vec<u8>> {
    match bytes {
        Cow::Borrowed(bytes) => std::str::from_utf8(bytes)
            .map(Cow::Borrowed)
            .map_err(|_| bytes.to_vec()),
        Cow::Owned(bytes) => String::from_utf8(bytes)
            .map(Cow::Owned)
            .map_err(|error| error.into_bytes()),
    }
}

fn is_string(token: &Token) -> bool {
    matches!(token, Token::String(_) | Token::Bytes(_))
}

impl<'a> Lexer<'a> {
    /// Consumes the string literal at the cursor and returns its unescaped bytes.
    pub(super) fn string_bytes(&mut self) -> Result<Cow<'a, [u8]>, LexError> {
        let start = self.at;
        let quote = self.text[self.at];
        self.at += 1;
        let mut out = Vec::new();
        loop {
            let rest = &self.text[self.at..];
            let stop = memchr::memchr2(quote, b'\\', rest).ok_or(LexError { offset: start })?;
            self.at += stop + 1;
            if out.is_empty() && rest[stop] == quote && self.peek(0) != quote {
                return Ok(rest[..stop].into());
            }
            out.extend_from_slice(&rest[..stop]);
            match rest[stop] {
                b'\\' if self.mode.no_backslash_escapes => out.push(b'\\'),
                b'\\' => {
                    let escaped = *self.text.get(self.at).ok_or(LexError { offset: start })?;
                    self.at += 1;
                    match escaped {
                        b'0' => out.push(0),
                        b'b' => out.push(8),
                        b'n' => out.push(b'\n'),
                        b'r' => out.push(b'\r'),
                        b't' => out.push(b'\t'),
                        b'Z' => out.push(26),
                        // `\%` and `\_` keep their backslash, because LIKE patterns need it to match a
                        // literal `%` or `_`.
                        b'%' | b'_' => out.extend_from_slice(&[b'\\', escaped]),
                        other => out.push(other),
                    }
                }
                _ if self.peek(0) == quote => {
                    self.at += 1;
                    out.push(quote);
                }
                _ => return Ok(out.into()),
            }
        }
    }

    pub(super) fn string(&mut self) -> Result<(), LexError> {
        let start = self.at;
        let mut bytes = self.string_bytes()?;
        if let Some(charset) = self.mode.charset {
            if self.is_introduced() {
                bytes = charset.sent_bytes(&bytes).into();
            } else if std::str::from_utf8(&bytes).is_err() {
                let sent = charset.sent_bytes(&bytes);
                // Although the unescaped literal is not valid UTF-8, the bytes that the client sent may be
                // valid in its character set. This happens if a backslash preceded a multi-byte character.
                let Some(text) = charset.exact_text(&sent) else {
                    self.push_string(Token::Bytes(sent), start);
                    return Ok(());
                };
                bytes = text.into_owned().into();
            }
        }
        let token = into_text(bytes).map_or_else(Token::Bytes, Token::String);
        self.push_string(token, start);
        Ok(())
    }

    /// Appends a string token, concatenating it with a directly preceding string literal.
    fn push_string(&mut self, token: Token<'a>, start: usize) {
        // A JSON path, a temporal literal and a collation are one string, so a second string is an alias.
        let is_alias = self.out.tokens.last_chunk().is_some_and(|[before, last]| {
            is_string(&last.token)
                && (matches!(before.token, Token::Symbol(Symbol::Arrow | Symbol::DoubleArrow))
                    || before
                        .token
                        .is_any_word(&["DATE", "TIME", "TIMESTAMP", "COLLATE"]))
        });
        let Some(Lexeme { token: before, span }) =
            self.out.tokens.pop_if(|last| !is_alias && is_string(&last.token))
        else {
            return self.push(token, start);
        };
        let joined = match (before, token) {
            (Token::String(text), Token::String(more)) => Token::String(text + more),
            (before, more) => {
                let mut bytes = self.sent_bytes(before);
                bytes.extend(self.sent_bytes(more));
                Token::Bytes(bytes)
            }
        };
        self.push(joined, span.start);
    }

    /// Returns the bytes that the client sent for a string literal.
    fn sent_bytes(&self, literal: Token) -> Vec<u8> {
        match (literal, self.mode.charset) {
            (Token::String(text), Some(charset)) if !self.is_introduced() => {
                charset.sent_bytes(text.as_bytes())
            }
            (Token::String(text), _) => text.into_owned().into_bytes(),
            (Token::Bytes(bytes), _) => bytes,
            _ => Vec::new(),
        }
    }

    /// Returns whether the current string literal follows a character set introducer (`_charset`).
    fn is_introduced(&self) -> bool {
        let mut before = self.out.tokens.iter().rev().map(|token| &token.token);
        match before.find(|token| !is_string(token)) {
            Some(Token::Word(word, _)) => word
                .strip_prefix('_')
                .is_some_and(|name| Charset::by_name(name).is_some()),
            _ => false,
        }
    }

    pub(super) fn quoted_identifier(&mut self) -> Result<Cow<'a, str>, LexError> {
        let start = self.at;
        let quote = self.text[self.at];
        self.at += 1;
        let mut out = Vec::new();
        loop {
            let rest = &self.text[self.at..];
            let stop = rest
                .iter()
                .position(|b| *b == quote)
                .ok_or(LexError { offset: start })?;
            out.extend_from_slice(&rest[..stop]);
            self.at += stop + 1;
            if self.peek(0) != quote {
                break;
            }
            self.at += 1;
            out.push(quote);
        }
        into_text(out.into()).map_err(|_| LexError { offset: start })
    }
}
