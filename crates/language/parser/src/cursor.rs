//! The token cursor for one statement, with the parsing primitives that the whole grammar uses.

use sqlparser::ast as sql;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::ast::TableName;
use super::column_names::{self, SelectList};
use super::depth;
use super::dialect::Mysql;
use super::features;
use super::lexer::{LexMode, NotText};
use super::reserved::is_reserved;
use super::walk::WalkMut;
use ilmenite_error::Error;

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

pub(crate) type Parse<T> = std::result::Result<T, ParseFailure>;

static DIALECT: std::sync::LazyLock<Mysql> = std::sync::LazyLock::new(Mysql::default);

/// The maximum nesting depth of expressions and subqueries. Each level uses a few stack frames.
const MAX_DEPTH: usize = 256;

pub(crate) struct Cursor {
    pub parser: Parser<'static>,
    pub mode: LexMode,
    /// The byte offset of the end of the statement.
    end: usize,
    /// An upper bound on the depth of the statement's syntax trees.
    pub depth_bound: usize,
    pub select_lists: Vec<SelectList>,
    /// The warnings for clauses that were parsed but are ignored.
    pub warnings: Vec<Error>,
}

impl Cursor {
    pub(crate) fn new(tokens: Vec<TokenWithSpan>, end: usize, mode: LexMode) -> Self {
        let depth_bound = depth::bound(&tokens);
        let select_lists = column_names::select_lists(&tokens);
        let parser = Parser::new(&*DIALECT)
            .with_recursion_limit(MAX_DEPTH)
            .with_tokens_with_locations(tokens);
        Cursor {
            parser,
            mode,
            end,
            depth_bound,
            select_lists,
            warnings: Vec::new(),
        }
    }

    /// Records that a clause has no effect, so that the statement raises a warning when it runs.
    pub(crate) fn ignore(&mut self, clause: &str) {
        debug_assert!(features::is_warned_of(clause), "{clause} is not in FEATURES");
        self.warnings.push(Error::option_ignored(clause));
    }

    fn offset_of(&self, token: &TokenWithSpan) -> usize {
        match token.token {
            Token::EOF => self.end,
            _ => (token.span.start.column as usize).saturating_sub(1),
        }
    }

    /// Returns the byte offset of the next token.
    pub(crate) fn offset(&self) -> usize {
        self.offset_of(self.parser.peek_token_ref())
    }

    /// Consumes a query and returns its source text, to be parsed again later.
    pub(crate) fn query_text(&mut self, text: &[u8]) -> Parse<String> {
        let start = self.offset();
        self.sql(|p| p.parse_query())?;
        let what = "non-UTF-8 string literals in the query of this statement; write them as x'..' instead";
        String::from_utf8(text[start..self.taken_to()].to_vec())
            .map_err(|_| ParseFailure::Error(Error::not_supported_yet(what)))
    }

    /// Returns the byte offset of the end of the last consumed token.
    pub(crate) fn taken_to(&self) -> usize {
        let taken = (0..self.parser.index()).rev().map(|at| self.parser.token_at(at));
        let last = taken.into_iter().find(|token| token.token != Token::EOF);
        last.map_or(0, |token| token.span.end.column as usize - 1)
    }

    /// Fails with a syntax error at the next token.
    pub(crate) fn stop<T>(&self) -> Parse<T> {
        Err(ParseFailure::At(self.offset()))
    }

    /// Converts a sqlparser error into a `ParseFailure`, extracting the position from its message.
    fn stopped_at(&self, error: ParserError) -> ParseFailure {
        match error {
            ParserError::RecursionLimitExceeded => ParseFailure::TooDeep,
            ParserError::ParserError(message) | ParserError::TokenizerError(message) => {
                let place = message
                    .rfind("Column: ")
                    .and_then(|at| message[at + 8..].trim().parse::<usize>().ok());
                match place {
                    Some(column) if column > 0 => ParseFailure::At(column - 1),
                    _ => ParseFailure::At(self.offset()),
                }
            }
        }
    }

    /// Runs a rule of sqlparser's grammar, and then limits the depth of the resulting tree.
    pub(crate) fn sql<T: WalkMut>(
        &mut self,
        parse: impl FnOnce(&mut Parser<'static>) -> Result<T, ParserError>,
    ) -> Parse<T> {
        let mut tree = parse(&mut self.parser).map_err(|error| self.stopped_at(error))?;
        depth::settle(self.depth_bound, &mut tree)?;
        Ok(tree)
    }

    pub(crate) fn expr(&mut self) -> Parse<sql::Expr> {
        self.sql(|p| p.parse_expr())
    }

    pub(crate) fn at_end(&self) -> bool {
        self.parser.peek_token_ref().token == Token::EOF
    }

    pub(crate) fn expect_end(&self) -> Parse<()> {
        if self.at_end() { Ok(()) } else { self.stop() }
    }

    /// Returns the tokens that have not been consumed, including optimizer hints.
    pub(crate) fn remaining(&self) -> impl Iterator<Item = &TokenWithSpan> {
        let tokens = (self.parser.index()..).map(|at| self.parser.token_at(at));
        tokens.take_while(|token| token.token != Token::EOF)
    }

    /// Consumes all remaining tokens without parsing them.
    pub(crate) fn skip_rest(&mut self) {
        while !self.at_end() {
            self.parser.advance_token();
        }
    }

    fn is_word(token: &Token, expected: &str) -> bool {
        matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(expected))
    }

    /// Returns whether the token `ahead` positions after the next one is the unquoted word `expected`.
    pub(crate) fn peek_word_at(&self, ahead: usize, expected: &str) -> bool {
        Self::is_word(&self.parser.peek_nth_token_ref(ahead).token, expected)
    }

    pub(crate) fn peek_word(&self, expected: &str) -> bool {
        self.peek_word_at(0, expected)
    }

    /// Consumes the words if they all come next, in order. Returns whether they did.
    pub(crate) fn words(&mut self, expected: &[&str]) -> bool {
        let found = expected
            .iter()
            .enumerate()
            .all(|(ahead, word)| self.peek_word_at(ahead, word));
        if found {
            for _ in expected {
                self.parser.advance_token();
            }
        }
        found
    }

    pub(crate) fn word(&mut self, expected: &str) -> bool {
        self.words(&[expected])
    }

    /// Consumes and returns the next word if it is one of `expected`.
    pub(crate) fn any_word(&mut self, expected: &[&'static str]) -> Option<&'static str> {
        expected.iter().copied().find(|word| self.word(word))
    }

    pub(crate) fn expect_word(&mut self, expected: &str) -> Parse<()> {
        if self.word(expected) { Ok(()) } else { self.stop() }
    }

    pub(crate) fn expect_words(&mut self, expected: &[&str]) -> Parse<()> {
        for word in expected {
            self.expect_word(word)?;
        }
        Ok(())
    }

    pub(crate) fn peek_token(&self, token: &Token) -> bool {
        self.parser.peek_token_ref().token == *token
    }

    pub(crate) fn token(&mut self, token: &Token) -> bool {
        let found = self.peek_token(token);
        if found {
            self.parser.advance_token();
        }
        found
    }

    pub(crate) fn expect_token(&mut self, token: &Token) -> Parse<()> {
        if self.token(token) { Ok(()) } else { self.stop() }
    }

    pub(crate) fn comma(&mut self) -> bool {
        self.token(&Token::Comma)
    }

    /// Parses an identifier. A reserved word must be quoted.
    pub(crate) fn identifier(&mut self) -> Parse<String> {
        let offset = self.offset();
        match &self.parser.peek_token_ref().token {
            Token::Word(word)
                if !word.value.starts_with('@')
                    && (word.quote_style.is_some() || !is_reserved(word.keyword, &word.value)) =>
            {
                let name = word.value.clone();
                if name.is_empty() {
                    return Err(ParseFailure::At(offset));
                }
                self.parser.advance_token();
                Ok(name)
            }
            _ => Err(ParseFailure::At(offset)),
        }
    }

    /// Parses an identifier in a position where reserved words are allowed, such as after a dot.
    fn any_identifier(&mut self) -> Parse<String> {
        match &self.parser.peek_token_ref().token {
            Token::Word(word) if !word.value.starts_with('@') && !word.value.is_empty() => {
                let name = word.value.clone();
                self.parser.advance_token();
                Ok(name)
            }
            _ => self.stop(),
        }
    }

    pub(crate) fn table_name(&mut self) -> Parse<TableName> {
        let first = self.identifier()?;
        if self.token(&Token::Period) {
            return Ok(TableName {
                database: Some(first),
                name: self.any_identifier()?,
            });
        }
        Ok(TableName {
            database: None,
            name: first,
        })
    }

    pub(crate) fn table_names(&mut self) -> Parse<Vec<TableName>> {
        self.list(Self::table_name)
    }

    pub(crate) fn list<T>(&mut self, mut one: impl FnMut(&mut Self) -> Parse<T>) -> Parse<Vec<T>> {
        let mut found = vec![one(self)?];
        while self.comma() {
            found.push(one(self)?);
        }
        Ok(found)
    }

    pub(crate) fn peek_string(&self) -> bool {
        matches!(self.parser.peek_token_ref().token, Token::SingleQuotedString(_))
    }

    pub(crate) fn string(&mut self) -> Parse<String> {
        match &self.parser.peek_token_ref().token {
            Token::SingleQuotedString(text) => {
                let text = text.clone();
                self.parser.advance_token();
                Ok(text)
            }
            _ => self.stop(),
        }
    }

    /// Parses a string, which may also be written as a hexadecimal literal. Its bytes must be valid UTF-8.
    pub(crate) fn string_or_hex(&mut self) -> Parse<String> {
        if let Token::HexStringLiteral(digits) | NotText(digits) = &self.parser.peek_token_ref().token {
            let bytes = hex::decode(digits).map_err(|_| ParseFailure::At(self.offset()))?;
            let text = String::from_utf8(bytes).map_err(|_| ParseFailure::At(self.offset()))?;
            self.parser.advance_token();
            return Ok(text);
        }
        self.string()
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
        match &self.parser.peek_token_ref().token {
            Token::Word(word) if word.quote_style.is_none() && word.value.starts_with('@') => {
                let name = word.value[1..].to_lowercase();
                if name.starts_with('@') {
                    return self.stop();
                }
                self.parser.advance_token();
                Ok(name)
            }
            _ => self.stop(),
        }
    }

    pub(crate) fn unsigned(&mut self) -> Parse<u64> {
        match &self.parser.peek_token_ref().token {
            Token::Number(digits, _) => {
                let number = digits.parse().map_err(|_| ParseFailure::At(self.offset()))?;
                self.parser.advance_token();
                Ok(number)
            }
            _ => self.stop(),
        }
    }

    pub(crate) fn signed(&mut self) -> Parse<i64> {
        let offset = self.offset();
        let negative = self.token(&Token::Minus);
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
