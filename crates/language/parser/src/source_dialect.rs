//! Parses the DDL in a replication source's log. The ordinary rules call the methods here for the clauses that
//! only such a source may use. Each method consumes nothing in a client's statement.

use ilmenite_error::Result;

use crate::ast::Statement;
use crate::cursor::{Cursor, Parse};
use crate::lexer::{LexMode, lossy, tokenize};
use crate::source_clauses::{SourceClauses, SourceDialect};
use crate::syntax_error::{failure_error, parse_with, syntax_error};
use crate::token::Token;
use crate::{statement, stored_programs, stored_text};

/// Parses one statement in the dialect `mode.source`. After a failure, the clauses are those before the error.
pub fn parse_source(text: &[u8], mode: LexMode) -> (Result<Statement>, SourceClauses) {
    let lexed = match tokenize(text, mode, &mut || true) {
        Ok(lexed) => lexed,
        Err(error) => return (Err(syntax_error(text, error.offset)), SourceClauses::default()),
    };
    let mut c = Cursor::new(text, &lexed, mode);
    let parsed = logged_statement(&mut c).map_err(|failure| failure_error(failure, text));
    // The stored log of an earlier release has the text of its views and programs.
    if parsed.is_err() && mode.source == Some(SourceDialect::Ilmenite) {
        let text = lossy(text);
        let upgraded = stored_text::upgraded(&text, mode, |c| logged_statement(c).map(drop));
        if let Ok(statement) = parse_with(&upgraded, mode, logged_statement) {
            return (Ok(statement), SourceClauses::default());
        }
    }
    (parsed, c.source)
}

fn logged_statement(c: &mut Cursor) -> Parse<Statement> {
    // The event's settings already have the values of MariaDB's SET STATEMENT.
    if c.words(&["SET", "STATEMENT"]) {
        while !c.at_end() && !c.word("FOR") {
            c.skip(1);
        }
    }
    let parsed = match stored_programs::starts_definition(c) {
        true => stored_programs::parse_definition(c, false)?.statement,
        false => statement::parse(c)?,
    };
    while c.semicolon() {}
    c.expect_end().map(|()| parsed)
}

impl Cursor<'_> {
    pub(crate) fn source_words(&mut self, words: &[&str]) -> bool {
        self.mode.source.is_some() && self.words(words)
    }

    pub(crate) fn mariadb_words(&mut self, words: &[&str]) -> bool {
        self.mode.source == Some(SourceDialect::Mariadb) && self.words(words)
    }

    /// Parses `[IF [NOT] EXISTS]`.
    pub(crate) fn source_condition(&mut self) {
        self.source.is_conditional |=
            self.mode.source.is_some() && (self.if_exists() || self.if_not_exists());
    }

    /// Parses `[WAIT n | NOWAIT]`, which limited only the source's wait for locks.
    pub(crate) fn source_lock_wait(&mut self) {
        if matches!(self.peek_at(1), Token::Number(_)) && self.mariadb_words(&["WAIT"]) {
            self.skip(1);
        } else {
            self.mariadb_words(&["NOWAIT"]);
        }
    }
}
