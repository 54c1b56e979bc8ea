//! The tokens that the lexer produces. They borrow from the text unless they contain escapes.

use std::borrow::Cow;

use crate::reserved::Reserved;
use crate::sql::Span;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Token<'t> {
    /// A keyword or a name without quotes.
    Word(&'t str, Option<Reserved>),
    /// A word that touches the dot of a qualified name, and is therefore never a keyword.
    NamePart(&'t str),
    QuotedName(Cow<'t, str>),
    /// `@name`, which is also the host of an account.
    UserVariable(Cow<'t, str>),
    /// `@@name`, up to the first dot.
    SystemVariable(Cow<'t, str>),
    Number(&'t str),
    /// A string, joined with the strings that directly follow it.
    String(Cow<'t, str>),
    /// A string that is not valid UTF-8.
    Bytes(Vec<u8>),
    /// An even number of hexadecimal digits.
    Hex(Cow<'t, str>),
    Bits(&'t str),
    Symbol(Symbol),
    /// The end of the statement.
    End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Symbol {
    LParen,
    RParen,
    LBrace,
    RBrace,
    Comma,
    Semicolon,
    Dot,
    Colon,
    Question,
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
    NullSafeEq,
    /// `:=`.
    Assign,
    Plus,
    Minus,
    Star,
    Slash,
    Percent,
    Bang,
    Tilde,
    Caret,
    Ampersand,
    Pipe,
    /// `||` under PIPES_AS_CONCAT.
    Concat,
    ShiftLeft,
    ShiftRight,
    /// `->`.
    Arrow,
    /// `->>`.
    DoubleArrow,
}

/// A token and its position.
#[derive(Debug)]
pub(crate) struct Lexeme<'t> {
    pub token: Token<'t>,
    pub span: Span,
}

impl Token<'_> {
    #[inline]
    pub(crate) fn is(&self, symbol: Symbol) -> bool {
        matches!(self, Token::Symbol(own) if *own == symbol)
    }

    #[inline]
    pub(crate) fn is_word(&self, word: &str) -> bool {
        matches!(self, Token::Word(text, _) if text.eq_ignore_ascii_case(word))
    }

    pub(crate) fn is_any_word(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.is_word(word))
    }

    /// Returns a reserved word in uppercase, and an empty string for any other token.
    #[inline]
    pub(crate) fn reserved(&self) -> &'static str {
        match self {
            Token::Word(_, Some(word)) => word.as_str(),
            _ => "",
        }
    }

    /// Returns the text of a quoted name or of any word.
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Token::Word(text, _) | Token::NamePart(text) => Some(text),
            Token::QuotedName(text) => Some(text),
            _ => None,
        }
    }

    /// Works like `name`, but excludes the words that must be quoted.
    pub(crate) fn identifier(&self) -> Option<&str> {
        match self {
            Token::Word(_, Some(_)) => None,
            other => other.name(),
        }
    }
}
