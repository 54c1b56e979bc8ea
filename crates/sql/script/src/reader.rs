//! Splits a script into parsed statements with their line numbers, and continues after a syntax error.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result, code};
use ilmenite_formats::{ScriptPiece, ScriptReader};
use ilmenite_parser::{SourceTokenKind, Statement, Statements, source_tokens};
use ilmenite_session::SessionContext;

/// The maximum number of bytes of a statement that a report quotes.
const QUOTED_BYTES: usize = 4 << 10;

pub struct ScriptStatement {
    pub line: usize,
    /// The statement's text, with secrets masked.
    pub sql: String,
    /// The statements that were parsed together, and the position of this one among them.
    pub parsed: Result<(Arc<Statements>, usize)>,
}

pub struct StatementReader<'t> {
    text: &'t Bytes,
    pieces: ScriptReader<'t>,
    pending: VecDeque<ScriptStatement>,
    /// The offset up to which lines have been counted, and its line.
    counted: (usize, usize),
}

impl<'t> StatementReader<'t> {
    pub fn new(text: &'t Bytes) -> Self {
        StatementReader {
            text,
            pieces: ScriptReader::new(text),
            pending: VecDeque::new(),
            counted: (0, 1),
        }
    }

    /// Returns the next statement, parsed with the current settings of `ctx`.
    pub fn next(&mut self, ctx: &SessionContext) -> Option<ScriptStatement> {
        while self.pending.is_empty() {
            match self.pieces.next_piece(!ctx.lex_mode().no_backslash_escapes) {
                Ok(piece) => self.read(ctx, piece?),
                Err(error) => {
                    return Some(ScriptStatement {
                        line: self.line_at(self.pieces.offset()),
                        sql: "DELIMITER".into(),
                        parsed: Err(Error::other(ErrorClass::User, error.0)),
                    });
                }
            }
        }
        self.pending.pop_front()
    }

    fn read(
        &mut self,
        ctx: &SessionContext,
        ScriptPiece {
            mut range,
            mut first_token,
        }: ScriptPiece,
    ) {
        if first_token == range.end {
            return;
        }
        let (first_line, parsed) = (self.line_at(range.start), self.parse(ctx, &mut range));
        // With another delimiter than the semicolon, a piece can have several statements.
        for at in 0..parsed.as_ref().map_or(1, |statements| statements.len()) {
            let (line, start) = (self.line_at(first_token), first_token);
            let one = parsed
                .clone()
                .and_then(|statements| match &statements[at].statement {
                    Statement::Unreadable(error) => Err(error.clone()),
                    _ => Ok((statements, at)),
                });
            let sql = match &one {
                Ok((statements, _)) => {
                    let statement = &statements[at];
                    let next_at = range.end.min(range.start + statement.next_at);
                    let next = ScriptReader::new(&self.text.slice(next_at..range.end)).next_piece(true);
                    first_token = next_at + next.ok().flatten().map_or(0, |piece| piece.first_token);
                    let is_comment =
                        matches!(&statement.statement, Statement::Do(values) if values.is_empty());
                    if is_comment && statement.warnings.is_empty() {
                        continue;
                    }
                    statement.text[..statement.text.floor_char_boundary(QUOTED_BYTES)].to_owned()
                }
                // Secrets cannot be located in a text that does not parse, so only its first words are quoted.
                Err(_) => {
                    let tokens = source_tokens(
                        &self.text[start..range.end.min(start + QUOTED_BYTES)],
                        ctx.lex_mode(),
                    );
                    let words = tokens
                        .iter()
                        .take_while(|token| token.kind != SourceTokenKind::String)
                        .take(3);
                    words.map(|token| token.text.clone() + " ").collect::<String>() + "..."
                }
            };
            let parsed = one.map_err(|error| with_script_line(error, first_line));
            self.pending.push_back(ScriptStatement { line, sql, parsed });
        }
    }

    /// Parses a piece. Many tools send a stored program without DELIMITER, so a program that ends too early is
    /// extended by the following pieces.
    fn parse(&mut self, ctx: &SessionContext, range: &mut Range<usize>) -> Result<Arc<Statements>> {
        let (mode, mut is_program) = (ctx.lex_mode(), None);
        loop {
            ctx.statement.check()?;
            let text = ctx
                .vars
                .client_charset
                .decode_statement(&self.text[range.clone()], !mode.no_backslash_escapes);
            let parsed = ctx.engine.parses.parse(&text, mode, &ctx.memory);
            let is_incomplete = self.pieces.splits_at_semicolons()
                && parsed.as_ref().is_err_and(|error| error.code == code::syntax)
                && *is_program.get_or_insert_with(|| {
                    let tokens = source_tokens(&text[..text.len().min(QUOTED_BYTES)], mode);
                    let kinds = ["PROCEDURE", "FUNCTION", "TRIGGER", "EVENT"];
                    let mut head = tokens
                        .iter()
                        .take_while(|token| !token.is("TABLE") && !token.is("DROP"));
                    head.any(|token| kinds.iter().any(|kind| token.is(kind)))
                })
                && ilmenite_parser::is_incomplete(&text, mode);
            match is_incomplete.then(|| self.pieces.next_piece(!mode.no_backslash_escapes)) {
                Some(Ok(Some(next))) => range.end = next.range.end,
                _ => return parsed,
            }
        }
    }

    /// Returns the line of `offset`. Successive offsets must not decrease.
    fn line_at(&mut self, offset: usize) -> usize {
        let (from, line) = self.counted;
        let to = offset.max(from);
        self.counted = (
            to,
            line + self.text[from..to].iter().filter(|byte| **byte == b'\n').count(),
        );
        self.counted.1
    }
}

/// Converts the line in a syntax error, which counts from the script's line `first_line`, to the script's line.
fn with_script_line(mut error: Error, first_line: usize) -> Error {
    if let Some((start, line)) = error.message.rsplit_once("' at line ")
        && let Ok(line) = line.parse::<usize>()
    {
        error.message = format!("{start}' at line {}", first_line + line - 1);
    }
    error
}
