//! The state of the parser for a program's definition: the current segment, and the means to parse the
//! ordinary statements and expressions in it.

use std::ops::Range;
use std::sync::Arc;

use ilmenite_error::{Error, Result};
use sqlparser::ast as sql;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::ast::{Ddl, ParsedStatement, ProgramBody, ProgramKind, Statement};
use crate::cursor::{Cursor, Parse, ParseFailure};
use crate::digest::Digest;
use crate::lexer::LexMode;
use crate::segments::{Segment, Segments, is_any_word, place_of};
use crate::{bare, parse_one, places_of_strings, secrets};

/// The SQL text that contains a definition.
#[derive(Clone, Copy)]
pub(crate) struct ProgramText<'t> {
    pub text: &'t [u8],
    pub mode: LexMode,
    /// The sorted byte ranges that delimit version comments. See `lexer::Lexed`.
    pub markers: &'t [Range<usize>],
}

pub(super) struct ProgramParser<'t, 's> {
    pub source: ProgramText<'t>,
    /// The cursor over the current segment.
    pub c: Cursor,
    /// The following segments. It is `None` inside another program, where a definition cannot have a body.
    segments: Option<&'s mut Segments>,
    /// The tokens of all segments so far.
    tokens: Vec<TokenWithSpan>,
    /// The byte offset of the body's first token, if the statement has a body.
    body_at: Option<usize>,
    /// The warnings for ignored clauses in the body's expressions.
    warnings: Vec<Error>,
    /// The number of compound statements around the cursor.
    pub depth: usize,
}

impl ProgramText<'_> {
    /// Parses CREATE or ALTER of a stored program, which starts in `first` and may continue in `segments`.
    pub(crate) fn parse_definition(
        self,
        first: Segment,
        segments: Option<&mut Segments>,
    ) -> Result<ParsedStatement> {
        let mut parser = ProgramParser {
            source: self,
            c: Cursor::new(Vec::new(), 0, self.mode),
            segments,
            tokens: Vec::new(),
            body_at: None,
            warnings: Vec::new(),
            depth: 0,
        };
        let parsed = parser.enter(first).and_then(|()| {
            let definition = parser.definition()?;
            parser.c.expect_end()?;
            Ok(definition)
        });
        let definition = parsed.map_err(|failure| crate::failure_error(failure, self.text))?;
        let start = parser.tokens.first().map_or(0, |first| place_of(first).start);
        // Any string in a body can reach a password through a variable and dynamic SQL, so all are masked.
        let mut strings = places_of_strings(&parser.tokens);
        strings.retain(|(at, _)| parser.body_at.is_some_and(|body_at| *at >= body_at));
        let text = secrets::masked(self.text, start..parser.c.taken_to(), &strings);
        Ok(ParsedStatement {
            digest: Digest::of(self.text, &parser.tokens),
            warnings: parser.warnings,
            ..bare(text.into(), Ddl::Program(definition).into())
        })
    }

    /// Returns a part of the text as the catalog stores it, which is without the markers of version comments.
    pub(super) fn stored(self, place: Range<usize>) -> Parse<String> {
        let first = self.markers.partition_point(|marker| marker.start < place.start);
        let markers = self.markers[first..].iter();
        let mut out = Vec::with_capacity(place.len());
        let mut at = place.start;
        for marker in markers.take_while(|marker| marker.end <= place.end) {
            out.extend_from_slice(&self.text[at..marker.start]);
            at = marker.end;
            // A marker separates tokens, as white space does.
            let is_visible = |byte: &u8| !byte.is_ascii_whitespace();
            if out.last().is_some_and(is_visible) && self.text[at..place.end].first().is_some_and(is_visible)
            {
                out.push(b' ');
            }
        }
        out.extend_from_slice(&self.text[at..place.end]);
        let what = "non-UTF-8 string literals in a stored program; write them as x'..' instead";
        String::from_utf8(out).map_err(|_| Error::not_supported_yet(what).into())
    }
}

impl ProgramParser<'_, '_> {
    fn enter(&mut self, Segment { place, mut tokens }: Segment) -> Parse<()> {
        // As in MySQL, a misplaced optimizer hint is a comment. It must not hide the keyword that follows it.
        let mut takes_hints = false;
        tokens.retain(|token| {
            if matches!(token.token, Token::Whitespace(_)) {
                return takes_hints;
            }
            takes_hints = is_any_word(token, &["SELECT", "INSERT", "REPLACE", "UPDATE", "DELETE"]);
            true
        });
        let is_placeholder = |token: &&TokenWithSpan| matches!(token.token, Token::Placeholder(_));
        if let Some(placeholder) = tokens.iter().find(is_placeholder) {
            return Err(ParseFailure::At(place_of(placeholder).start));
        }
        self.tokens.extend_from_slice(&tokens);
        self.c = Cursor::new(tokens, place.end, self.source.mode);
        Ok(())
    }

    /// Consumes the semicolon that ends the current segment.
    pub(super) fn semicolon(&mut self) -> Parse<()> {
        self.c.expect_end()?;
        match self.segments.as_mut().and_then(Iterator::next) {
            Some(segment) => self.enter(segment),
            None => self.c.stop(),
        }
    }

    pub(super) fn body(&mut self, kind: ProgramKind) -> Parse<ProgramBody> {
        if self.segments.is_none() {
            return Err(match kind {
                ProgramKind::Event => Error::nested_event_definition().into(),
                _ => Error::nested_program_definition(kind.as_str()).into(),
            });
        }
        // As in MySQL, the comments before the body belong to a trigger or an event, but not to a routine.
        let start = match kind {
            ProgramKind::Procedure | ProgramKind::Function => self.c.offset(),
            ProgramKind::Trigger | ProgramKind::Event => self.c.taken_to(),
        };
        self.body_at = Some(self.c.offset());
        let statement = self.statement()?;
        let text = self.source.stored(start..self.c.taken_to())?;
        Ok(ProgramBody {
            text: text.trim_ascii_start().to_owned(),
            mode: self.source.mode,
            statement,
        })
    }

    /// Consumes the tokens up to the end of the current segment.
    pub(super) fn rest(&mut self) -> Segment {
        self.take(self.c.remaining().count())
    }

    /// Consumes `count` tokens.
    fn take(&mut self, count: usize) -> Segment {
        let start = self.c.offset();
        let parser = &mut self.c.parser;
        let tokens = (0..count).filter_map(|_| parser.next_token_no_skip().cloned());
        let tokens = tokens.collect();
        Segment {
            place: start..self.c.offset(),
            tokens,
        }
    }

    /// Parses tokens as a statement that is also valid outside a program.
    pub(super) fn ordinary(&self, segment: Segment) -> Parse<ParsedStatement> {
        if super::starts_definition(&segment.tokens) {
            return Ok(self.source.parse_definition(segment, None)?);
        }
        let Segment { place, tokens } = segment;
        let missing = ParseFailure::At(place.start);
        if place.is_empty() {
            return Err(missing);
        }
        parse_one(self.source.text, place, tokens, self.source.mode, None)?.ok_or(missing)
    }

    /// Consumes `count` tokens, which must be at least one, and returns them with `keyword` before them.
    pub(super) fn after_keyword(&mut self, keyword: &str, count: usize) -> Parse<Segment> {
        let mut segment = self.take(count);
        let Some(first) = segment.tokens.first() else {
            return self.c.stop();
        };
        let keyword = TokenWithSpan::new(Token::make_word(keyword, None), first.span);
        segment.tokens.insert(0, keyword);
        Ok(segment)
    }

    /// Parses an expression that extends to one of the words in `ends`, or to the end of the segment.
    pub(super) fn expr(&mut self, ends: &[&str]) -> Parse<sql::Expr> {
        // Subqueries need the token rewrites that precede parsing, and those work on whole statements.
        let offset = self.c.offset();
        let segment = self.after_keyword("DO", self.expression_tokens(ends))?;
        let parsed = self.ordinary(segment)?;
        self.warnings.extend(parsed.warnings);
        match parsed.statement {
            Statement::Do(mut only) => only.pop().ok_or(ParseFailure::At(offset)),
            _ => Err(ParseFailure::At(offset)),
        }
    }

    pub(super) fn shared_expr(&mut self, ends: &[&str]) -> Parse<Arc<sql::Expr>> {
        self.expr(ends).map(Arc::new)
    }

    /// Counts the tokens before the next comma or word in `ends` that is outside all parentheses and CASE
    /// expressions.
    pub(super) fn expression_tokens(&self, ends: &[&str]) -> usize {
        let (mut parentheses, mut cases) = (0usize, 0usize);
        let mut before: Option<&TokenWithSpan> = None;
        let inside = self.c.remaining().take_while(|token| {
            let before = before.replace(*token);
            // END and DO are not reserved, so they are names wherever an operand is expected.
            let is_keyword = before.is_some_and(ends_operand) || is_any_word(token, &["THEN", "WHEN"]);
            match token.token {
                Token::LParen => parentheses += 1,
                Token::RParen => parentheses = parentheses.saturating_sub(1),
                _ if parentheses > 0 => {}
                Token::Comma => return false,
                _ if before.is_some_and(|before| before.token == Token::Period) => {}
                _ if is_any_word(token, &["CASE"]) => cases += 1,
                _ if cases > 0 => cases -= usize::from(is_keyword && is_any_word(token, &["END"])),
                _ => return !(is_keyword && is_any_word(token, ends)),
            }
            true
        });
        inside.count()
    }
}

/// Returns whether an operand can end with this token.
fn ends_operand(token: &TokenWithSpan) -> bool {
    const BEFORE_OPERANDS: &[&str] = &[
        "AND", "BETWEEN", "BINARY", "CASE", "DIV", "ELSE", "INTERVAL", "LIKE", "MOD", "NOT", "OR", "REGEXP",
        "RLIKE", "THEN", "WHEN", "XOR",
    ];
    match token.token {
        Token::Word(_) => !is_any_word(token, BEFORE_OPERANDS),
        Token::RParen | Token::RBrace | Token::Whitespace(_) => true,
        ref other => crate::digest::is_value(other),
    }
}
