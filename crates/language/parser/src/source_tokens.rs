//! Exposes the lexer's tokens to replication, which classifies and adapts statements of other servers before
//! they are parsed.

use std::ops::Range;

use crate::lexer::{LexMode, lossy, tokenize};
use crate::token::{Lexeme, Token};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceTokenKind {
    /// A keyword, an identifier without quotes, or a variable with its `@` signs.
    Word,
    QuotedIdentifier,
    String,
    /// A number, an operator or punctuation.
    Other,
}

/// A token with its position in the statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceToken {
    pub kind: SourceTokenKind,
    /// The token's text, without quotes and escapes.
    pub text: String,
    /// The token's range of bytes.
    pub range: Range<usize>,
}

impl SourceToken {
    /// Returns whether the token is this keyword or punctuation, ignoring case.
    pub fn is(&self, text: &str) -> bool {
        matches!(self.kind, SourceTokenKind::Word | SourceTokenKind::Other)
            && self.text.eq_ignore_ascii_case(text)
    }

    pub fn is_name(&self) -> bool {
        matches!(
            self.kind,
            SourceTokenKind::Word | SourceTokenKind::QuotedIdentifier
        )
    }
}

/// Splits `text` into tokens, without comments. If a part cannot be tokenized, such as the body of a routine
/// in another language, the result has the tokens before that part.
pub fn source_tokens(text: &[u8], mode: LexMode) -> Vec<SourceToken> {
    let convert = |Lexeme { token, span }: Lexeme| {
        let (kind, text) = match token {
            Token::Word(word, _) | Token::NamePart(word) => (SourceTokenKind::Word, word.to_owned()),
            Token::UserVariable(name) => (SourceTokenKind::Word, format!("@{name}")),
            Token::SystemVariable(name) => (SourceTokenKind::Word, format!("@@{name}")),
            Token::QuotedName(name) => (SourceTokenKind::QuotedIdentifier, name.into_owned()),
            Token::String(value) => (SourceTokenKind::String, value.into_owned()),
            _ => (
                SourceTokenKind::Other,
                lossy(text.get(span.range())?).into_owned(),
            ),
        };
        Some(SourceToken {
            kind,
            text,
            range: span.range(),
        })
    };
    let lex = |text: &[u8]| {
        tokenize(text, mode, &mut || true).map(|lexed| lexed.tokens.into_iter().filter_map(convert).collect())
    };
    let tokens = lex(text).or_else(|error| {
        let start = &text[..error.offset];
        lex(start).or_else(|_| lex(&[start, b" */"].concat()))
    });
    tokens.unwrap_or_default()
}

/// Returns the first function in an expression or query that MySQL does not have. `is_stored` returns whether
/// a name refers to a stored function instead.
pub fn own_function_in(text: &str, is_stored: &dyn Fn(&str) -> bool) -> Option<&'static str> {
    let tokens = source_tokens(text.as_bytes(), LexMode::default());
    tokens.windows(3).find_map(|next| {
        if next[0].is("NEXT") && next[1].is("VALUE") && next[2].is("FOR") {
            return Some("NEXTVAL");
        }
        let mut functions = ["NEXTVAL", "LASTVAL", "SETVAL", "TIDB_VERSION"].into_iter();
        functions.find(|function| next[0].is(function) && next[1].is("(") && !is_stored(function))
    })
}
