//! The state of the parser for a program's definition, which continues across semicolons.

use std::ops::Range;
use std::sync::Arc;

use ilmenite_error::Error;

use crate::ast::{Ddl, ParsedStatement, ProgramBody, ProgramKind};
use crate::cursor::{Cursor, Parse, ParseFailure};
use crate::digest::Digest;
use crate::parsed::bare;
use crate::token::Symbol;
use crate::{secrets, sql};

pub(super) struct ProgramParser<'t, 'c> {
    pub c: &'c mut Cursor<'t>,
    /// Whether the definition is inside another program, where it cannot have a body.
    is_nested: bool,
    /// The index of the body's first token, if the statement has a body.
    body_at: Option<usize>,
    /// The number of compound statements around the cursor.
    pub depth: usize,
}

/// Parses CREATE or ALTER of a stored program.
pub(crate) fn parse_definition(c: &mut Cursor, is_nested: bool) -> Parse<ParsedStatement> {
    let (first, start) = (c.index(), c.offset());
    refuse_parameters(c)?;
    let mut parser = ProgramParser {
        c,
        is_nested,
        body_at: None,
        depth: 0,
    };
    let definition = parser.definition()?;
    let body_at = parser.body_at.unwrap_or(c.index());
    c.expect_end()?;
    let tokens = &c.lexed.tokens[..c.index()];
    // Any string in a body can reach a password through a variable and dynamic SQL, so all are masked.
    let text = secrets::masked(c.text, start..c.taken_to(), &tokens[body_at..]);
    Ok(ParsedStatement {
        digest: Digest::of(c.text, &[&tokens[first..]]),
        warnings: std::mem::take(&mut c.facts).warnings,
        ..bare(text.into(), Ddl::Program(definition).into())
    })
}

/// Parses the body of a program on its own.
pub(crate) fn parse_body(c: &mut Cursor) -> Parse<()> {
    let mut parser = ProgramParser {
        c,
        is_nested: false,
        body_at: None,
        depth: 0,
    };
    parser.statement().map(drop)
}

fn refuse_parameters(c: &Cursor) -> Parse<()> {
    let parameter = c.remaining().iter().find(|next| next.token.is(Symbol::Question));
    parameter.map_or(Ok(()), |parameter| Err(ParseFailure::At(parameter.span.start)))
}

/// Returns a part of the text as the catalog stores it, which is without the markers of version comments.
pub(super) fn stored_text(c: &Cursor, range: Range<usize>) -> Parse<String> {
    let what = "non-UTF-8 string literals in a stored program; write them as x'..' instead";
    String::from_utf8(c.lexed.without_markers(c.text, range).into_owned())
        .map_err(|_| Error::not_supported_yet(what).into())
}

impl ProgramParser<'_, '_> {
    pub(super) fn semicolon(&mut self) -> Parse<()> {
        if self.c.semicolon() {
            refuse_parameters(self.c)
        } else {
            self.c.stop()
        }
    }

    pub(super) fn body(&mut self, kind: ProgramKind) -> Parse<ProgramBody> {
        if self.is_nested {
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
        self.body_at = Some(self.c.index());
        let statement = self.statement()?;
        let text = stored_text(self.c, self.c.span_from(start).range())?;
        Ok(ProgramBody {
            text: text.trim_ascii_start().to_owned(),
            mode: self.c.mode,
            statement,
        })
    }

    pub(super) fn shared_expr(&mut self) -> Parse<Arc<sql::Expr>> {
        self.c.expr().map(Arc::new)
    }
}
