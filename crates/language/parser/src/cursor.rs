//! The token cursor, with the parsing primitives that the whole grammar uses. It only moves forward.

use std::ops::Range;

use ilmenite_error::Error;

use crate::ast::{TableName, VariableName};
use crate::features;
use crate::lexer::{LexMode, Lexed};
use crate::source_clauses::SourceClauses;
use crate::sql::{self, Span};
use crate::token::{Lexeme, Symbol, Token};

/// The reason why parsing failed. `At` is a syntax error at a byte offset in the text. Like MySQL, the parser
/// does not report the expected tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ParseFailure {
    At(usize),
    /// The statement is nested too deeply.
    TooDeep,
    /// The statement is syntactically valid but is rejected with a specific error.
    Error(Error),
}

impl From<Error> for ParseFailure {
    fn from(error: Error) -> Self {
        ParseFailure::Error(error)
    }
}

/// Fails with error 1235, for syntax that MySQL accepts.
pub(crate) fn unsupported<T>(what: &str) -> Parse<T> {
    Err(Error::not_supported_yet(what).into())
}

pub(crate) type Parse<T> = std::result::Result<T, ParseFailure>;

/// The maximum nesting of expressions, queries and tables in the text.
const MAX_NESTING: usize = 256;
/// The maximum height of a tree, in which each operator of `a + b + …` adds a level. Code that traverses a
/// tree uses 1 to 2 KiB of stack per level, and has a 2 MiB stack.
pub(crate) const MAX_HEIGHT: usize = 504;

/// The properties of a statement that the grammar collects in addition to its tree.
#[derive(Default)]
pub(crate) struct StatementFacts {
    /// The warnings for clauses that were parsed but are ignored.
    pub warnings: Vec<Error>,
    pub params: usize,
    /// The variables of the query's INTO clause.
    pub into: Vec<VariableName>,
    /// Whether the statement reads `@@warning_count` or `@@error_count`.
    pub reads_counts: bool,
    /// The indexes of the tokens that the digest omits. They are an INSERT's rows after the first, if those contain
    /// only literals, or an INTO clause, so that a plan binding of the query also applies inside a program.
    pub outside_digest: Option<Range<usize>>,
}

pub(crate) struct Cursor<'t> {
    pub text: &'t [u8],
    pub mode: LexMode,
    pub lexed: &'t Lexed<'t>,
    pub facts: StatementFacts,
    /// While `stored_text` migrates the text, the parts to replace, in the order of the text.
    pub replacements: Option<Vec<(Span, String)>>,
    pub source: SourceClauses,
    /// The tokens from the start of the text to the next semicolon.
    visible: &'t [Lexeme<'t>],
    at: usize,
    nesting: usize,
    /// The height of the tallest subtree that has been parsed at the current level of nesting.
    height: usize,
}

impl<'t> Cursor<'t> {
    pub(crate) fn new(text: &'t [u8], lexed: &'t Lexed<'t>, mode: LexMode) -> Self {
        let mut cursor = Cursor {
            text,
            mode,
            lexed,
            facts: StatementFacts::default(),
            replacements: None,
            source: SourceClauses::default(),
            visible: &[],
            at: 0,
            nesting: 0,
            height: 0,
        };
        cursor.find_semicolon();
        cursor
    }

    /// Returns whether an earlier release stored the text, so that it may contain `grammar::old_syntax`.
    #[inline]
    pub(crate) fn is_old(&self) -> bool {
        self.replacements.is_some()
    }

    /// Works like `words`, but only in the text of an earlier release.
    #[inline]
    pub(crate) fn old_words(&mut self, words: &[&str]) -> bool {
        self.is_old() && self.words(words)
    }

    /// Records a replacement for the consumed text from the byte offset `start` on. It supersedes those inside.
    pub(crate) fn replace_from(&mut self, start: usize, mut replacement: String) {
        let span = self.span_from(start);
        // The replacement must not merge with a neighbour, such as the keyword in `RETURN'a' NOT NULL`.
        let is_word = |byte: &u8| byte.is_ascii_alphanumeric();
        if self.text[..start].last().is_some_and(is_word) {
            replacement.insert(0, ' ');
        }
        if self.text.get(span.end).is_some_and(is_word) {
            replacement.push(' ');
        }
        if let Some(replacements) = &mut self.replacements {
            replacements.truncate(replacements.partition_point(|(inside, _)| inside.start < start));
            replacements.push((span, replacement));
        }
    }

    fn find_semicolon(&mut self) {
        let tokens = &self.lexed.tokens;
        let count = tokens[self.at..]
            .iter()
            .position(|next| next.token.is(Symbol::Semicolon));
        self.visible = &tokens[..count.map_or(tokens.len(), |count| self.at + count)];
    }

    /// Consumes a semicolon, which every other method treats as the end of the text.
    pub(crate) fn semicolon(&mut self) -> bool {
        let found = self
            .lexed
            .tokens
            .get(self.at)
            .is_some_and(|next| next.token.is(Symbol::Semicolon));
        if found {
            self.at += 1;
            self.find_semicolon();
        }
        found
    }

    /// Runs a rule as if the statement ended after `count` more tokens.
    pub(crate) fn within<T>(&mut self, count: usize, rule: impl FnOnce(&mut Self) -> T) -> T {
        let visible = self.visible;
        self.visible = &visible[..self.at + count];
        let parsed = rule(self);
        self.visible = visible;
        parsed
    }

    /// Runs a rule one level deeper in the tree. Every cycle in the grammar of queries passes through here.
    pub(crate) fn nested<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parse<T>) -> Parse<T> {
        if self.nesting >= MAX_NESTING {
            return Err(ParseFailure::TooDeep);
        }
        let siblings = std::mem::take(&mut self.height);
        self.nesting += 1;
        let parsed = sql::with_stack(|| rule(self));
        self.nesting -= 1;
        let fits = self.add_levels(1);
        self.height = self.height.max(siblings);
        fits.and(parsed)
    }

    /// Accounts for nodes that a loop puts above the subtree that it has parsed so far.
    pub(crate) fn add_levels(&mut self, levels: usize) -> Parse<()> {
        self.height += levels;
        match self.height + self.nesting > MAX_HEIGHT {
            true => Err(ParseFailure::TooDeep),
            false => Ok(()),
        }
    }

    /// Records that a clause has no effect, so that the statement raises a warning when it runs.
    pub(crate) fn ignore(&mut self, clause: &str) {
        debug_assert!(features::is_warned_of(clause), "{clause} is not in FEATURES");
        self.facts.warnings.push(Error::option_ignored(clause));
    }

    /// Returns the index of the next token.
    pub(crate) fn index(&self) -> usize {
        self.at
    }

    /// Returns the byte offset of the next token.
    pub(crate) fn offset(&self) -> usize {
        self.lexed
            .tokens
            .get(self.at)
            .map_or(self.text.len(), |next| next.span.start)
    }

    /// Returns the byte offset of the end of the last consumed token.
    pub(crate) fn taken_to(&self) -> usize {
        self.visible[..self.at].last().map_or(0, |last| last.span.end)
    }

    /// Returns the span from the byte offset `start` to the end of the last consumed token.
    pub(crate) fn span_from(&self, start: usize) -> Span {
        Span {
            start,
            end: self.taken_to().max(start),
        }
    }

    /// Fails with a syntax error at the next token.
    pub(crate) fn stop<T>(&self) -> Parse<T> {
        Err(ParseFailure::At(self.offset()))
    }

    /// Fails with a syntax error at the next token unless `is_valid`.
    pub(crate) fn require(&self, is_valid: bool) -> Parse<()> {
        if is_valid { Ok(()) } else { self.stop() }
    }

    #[inline]
    pub(crate) fn peek(&self) -> &'t Token<'t> {
        self.peek_at(0)
    }

    /// Returns the token `ahead` positions after the next one.
    #[inline]
    pub(crate) fn peek_at(&self, ahead: usize) -> &'t Token<'t> {
        self.visible
            .get(self.at + ahead)
            .map_or(&Token::End, |next| &next.token)
    }

    /// Consumes `count` tokens.
    #[inline]
    pub(crate) fn skip(&mut self, count: usize) {
        self.at = self.visible.len().min(self.at + count);
    }

    /// Consumes the next token if `read` accepts it, and fails otherwise.
    pub(crate) fn take<T>(&mut self, read: impl FnOnce(&'t Token<'t>) -> Option<T>) -> Parse<T> {
        let Some(value) = read(self.peek()) else {
            return self.stop();
        };
        self.skip(1);
        Ok(value)
    }

    pub(crate) fn at_end(&self) -> bool {
        self.at == self.visible.len()
    }

    pub(crate) fn expect_end(&self) -> Parse<()> {
        self.require(self.at_end())
    }

    /// Returns the tokens of the statement that have not been consumed.
    pub(crate) fn remaining(&self) -> &'t [Lexeme<'t>] {
        &self.visible[self.at..]
    }

    /// Consumes all remaining tokens without parsing them.
    pub(crate) fn skip_rest(&mut self) {
        self.at = self.visible.len();
    }

    #[inline]
    pub(crate) fn peek_word_at(&self, ahead: usize, expected: &str) -> bool {
        self.peek_at(ahead).is_word(expected)
    }

    #[inline]
    pub(crate) fn peek_word(&self, expected: &str) -> bool {
        self.peek().is_word(expected)
    }

    /// Consumes the words if they all come next, in order. Returns whether they did.
    pub(crate) fn words(&mut self, expected: &[&str]) -> bool {
        let found = expected
            .iter()
            .enumerate()
            .all(|(ahead, word)| self.peek_word_at(ahead, word));
        if found {
            self.at += expected.len();
        }
        found
    }

    #[inline]
    pub(crate) fn word(&mut self, expected: &str) -> bool {
        let found = self.peek_word(expected);
        self.at += usize::from(found);
        found
    }

    /// Consumes and returns the next word if it is one of `expected`.
    pub(crate) fn any_word(&mut self, expected: &[&'static str]) -> Option<&'static str> {
        expected.iter().copied().find(|word| self.word(word))
    }

    pub(crate) fn expect_any_word(&mut self, expected: &[&'static str]) -> Parse<&'static str> {
        self.any_word(expected).map_or_else(|| self.stop(), Ok)
    }

    pub(crate) fn expect_word(&mut self, expected: &str) -> Parse<()> {
        if self.word(expected) { Ok(()) } else { self.stop() }
    }

    pub(crate) fn expect_words(&mut self, expected: &[&str]) -> Parse<()> {
        expected.iter().try_for_each(|word| self.expect_word(word))
    }

    /// Runs `rule` if the word comes next.
    pub(crate) fn after<T>(
        &mut self,
        word: &str,
        rule: impl FnOnce(&mut Self) -> Parse<T>,
    ) -> Parse<Option<T>> {
        if self.word(word) {
            rule(self).map(Some)
        } else {
            Ok(None)
        }
    }

    #[inline]
    pub(crate) fn peek_symbol(&self, symbol: Symbol) -> bool {
        self.peek().is(symbol)
    }

    #[inline]
    pub(crate) fn symbol(&mut self, symbol: Symbol) -> bool {
        let found = self.peek_symbol(symbol);
        self.at += usize::from(found);
        found
    }

    pub(crate) fn expect(&mut self, symbol: Symbol) -> Parse<()> {
        if self.symbol(symbol) { Ok(()) } else { self.stop() }
    }

    pub(crate) fn comma(&mut self) -> bool {
        self.symbol(Symbol::Comma)
    }

    /// Returns whether `=` or `:=` is `ahead` positions after the next token.
    pub(crate) fn peek_assignment_at(&self, ahead: usize) -> bool {
        matches!(self.peek_at(ahead), Token::Symbol(Symbol::Eq | Symbol::Assign))
    }

    pub(crate) fn expect_assignment(&mut self) -> Parse<()> {
        if self.symbol(Symbol::Assign) {
            Ok(())
        } else {
            self.expect(Symbol::Eq)
        }
    }

    pub(crate) fn parenthesized<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parse<T>) -> Parse<T> {
        self.expect(Symbol::LParen)?;
        let inner = rule(self)?;
        self.expect(Symbol::RParen)?;
        Ok(inner)
    }

    pub(crate) fn list<T>(&mut self, mut one: impl FnMut(&mut Self) -> Parse<T>) -> Parse<Vec<T>> {
        let mut found = vec![one(self)?];
        while self.comma() {
            found.push(one(self)?);
        }
        Ok(found)
    }

    /// Parses `(one, …)`.
    pub(crate) fn parenthesized_list<T>(
        &mut self,
        may_be_empty: bool,
        one: impl FnMut(&mut Self) -> Parse<T>,
    ) -> Parse<Vec<T>> {
        self.parenthesized(|c| match may_be_empty && c.peek_symbol(Symbol::RParen) {
            true => Ok(Vec::new()),
            false => c.list(one),
        })
    }

    /// Parses an identifier. A reserved word must be quoted.
    pub(crate) fn identifier(&mut self) -> Parse<String> {
        if let Some(name) = crate::grammar::old_syntax::identifier(self) {
            return Ok(name);
        }
        self.take(|token| {
            token
                .identifier()
                .filter(|name| !name.is_empty())
                .map(str::to_owned)
        })
    }

    /// Parses an identifier in a position where reserved words are allowed, such as after a dot.
    fn any_identifier(&mut self) -> Parse<String> {
        self.take(|token| token.name().filter(|name| !name.is_empty()).map(str::to_owned))
    }

    pub(crate) fn table_name(&mut self) -> Parse<TableName> {
        let first = self.identifier()?;
        Ok(match self.symbol(Symbol::Dot) {
            true => TableName {
                database: Some(first),
                name: self.any_identifier()?,
            },
            false => TableName {
                database: None,
                name: first,
            },
        })
    }

    pub(crate) fn table_names(&mut self) -> Parse<Vec<TableName>> {
        self.list(Self::table_name)
    }

    pub(crate) fn peek_string(&self) -> bool {
        matches!(self.peek(), Token::String(_))
    }

    pub(crate) fn string(&mut self) -> Parse<String> {
        self.take(|token| match token {
            Token::String(text) => Some(text.as_ref().to_owned()),
            _ => None,
        })
    }

    /// Parses a string, which may also be written as a hexadecimal literal. Its bytes must be valid UTF-8.
    pub(crate) fn string_or_hex(&mut self) -> Parse<String> {
        match self.peek() {
            Token::Hex(digits) => self.take(|_| String::from_utf8(hex::decode(&**digits).ok()?).ok()),
            Token::Bytes(bytes) => self.take(|_| String::from_utf8(bytes.clone()).ok()),
            _ => self.string(),
        }
    }

    /// Parses an identifier or a string. Character sets, engines and user names can be written either way.
    pub(crate) fn name_or_string(&mut self) -> Parse<String> {
        if self.peek_string() {
            self.string()
        } else {
            self.any_identifier()
        }
    }

    /// Parses a user variable `@x` and returns its name in lowercase, without the `@`.
    pub(crate) fn user_variable(&mut self) -> Parse<String> {
        self.take(|token| match token {
            Token::UserVariable(name) => Some(name.to_lowercase()),
            _ => None,
        })
    }

    pub(crate) fn unsigned(&mut self) -> Parse<u64> {
        self.take(|token| match token {
            Token::Number(digits) => digits.parse().ok(),
            _ => None,
        })
    }

    pub(crate) fn signed(&mut self) -> Parse<i64> {
        let offset = self.offset();
        let negative = self.symbol(Symbol::Minus);
        let number = i64::try_from(self.unsigned()?).map_err(|_| ParseFailure::At(offset))?;
        Ok(if negative { -number } else { number })
    }

    pub(crate) fn if_exists(&mut self) -> bool {
        self.words(&["IF", "EXISTS"])
    }

    pub(crate) fn if_not_exists(&mut self) -> bool {
        self.words(&["IF", "NOT", "EXISTS"])
    }
}
