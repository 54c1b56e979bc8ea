//! Splits the tokens of an SQL text at its semicolons. An ordinary statement is one segment, and the
//! definition of a stored program may have many.

use std::ops::Range;

use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The part of a text between two semicolons.
pub(crate) struct Segment {
    /// The byte range in the text, without the semicolons.
    pub place: Range<usize>,
    pub tokens: Vec<TokenWithSpan>,
}

pub(crate) struct Segments {
    tokens: std::vec::IntoIter<TokenWithSpan>,
    /// The byte offset of the next segment, or `None` after the last one.
    pub next_at: Option<usize>,
    text_len: usize,
}

impl Segments {
    pub(crate) fn new(tokens: Vec<TokenWithSpan>, text_len: usize) -> Self {
        Segments {
            tokens: tokens.into_iter(),
            next_at: Some(0),
            text_len,
        }
    }
}

impl Iterator for Segments {
    type Item = Segment;

    fn next(&mut self) -> Option<Segment> {
        let start = self.next_at.take()?;
        let rest = self.tokens.as_slice();
        let Some(count) = rest.iter().position(|token| token.token == Token::SemiColon) else {
            return Some(Segment {
                place: start..self.text_len,
                // For a text without semicolons, this reuses the lexer's vector.
                tokens: std::mem::take(&mut self.tokens).collect(),
            });
        };
        let end = place_of(&rest[count]).start;
        let tokens = self.tokens.by_ref().take(count).collect();
        self.tokens.next();
        self.next_at = Some(end + 1);
        Some(Segment {
            place: start..end,
            tokens,
        })
    }
}

/// Returns the byte range of a token in the text.
pub(crate) fn place_of(token: &TokenWithSpan) -> Range<usize> {
    token.span.start.column as usize - 1..token.span.end.column as usize - 1
}

/// Returns whether the token is one of the words, without quotes.
pub(crate) fn is_any_word(token: &TokenWithSpan, words: &[&str]) -> bool {
    matches!(&token.token, Token::Word(word)
        if word.quote_style.is_none() && words.iter().any(|one| word.value.eq_ignore_ascii_case(one)))
}
