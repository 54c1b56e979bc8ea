//! Parses the statements about stored programs: procedures, functions, triggers and events.
//!
//! CALL, DROP and SHOW CREATE are ordinary statements, and are parsed here. A definition differs, because its
//! body may contain semicolons:
//!
//! 1. [`starts_definition`] recognizes CREATE and ALTER at the start of a statement.
//! 2. `body` has the parser's state. It moves the cursor past each semicolon that the grammar expects.
//! 3. `definition` and `event` parse the clauses before the body.
//! 4. `compound`, `declaration` and `set_statement` parse the statements of the body.
//!
//! Names are not resolved here. The `program` crate checks them when it compiles the body.

mod body;
mod compound;
mod declaration;
mod definition;
mod event;
mod set_statement;

use std::sync::Arc;

use ilmenite_error::Error;

use crate::ast::{Call, Ddl, ProgramDdl, ProgramKind, ShowTarget, Statement};
use crate::cursor::{Cursor, Parse};
use crate::token::{Lexeme, Symbol, Token};

pub(crate) use body::{parse_body, parse_definition};

const KINDS: [ProgramKind; 4] = [
    ProgramKind::Procedure,
    ProgramKind::Function,
    ProgramKind::Trigger,
    ProgramKind::Event,
];

/// Returns the warning for skipping `text` if it defines one of MariaDB's own procedures, as its dumps of the
/// `mysql` database do with `--routines`.
pub(crate) fn skipped_system_procedure(text: &[u8]) -> Option<Error> {
    let rest = text.strip_prefix(b"CREATE DEFINER=`mariadb.sys`@`localhost` PROCEDURE `")?;
    let name = rest.split(|byte| *byte == b'`').next()?;
    let is_whole = rest.trim_ascii_end().ends_with(b"end");
    is_whole.then(|| Error::system_object_skipped(String::from_utf8_lossy(name)))
}

/// Returns whether the tokens start with CREATE or ALTER of a stored program.
pub(crate) fn starts_definition(c: &Cursor) -> bool {
    let [verb, second, rest @ ..] = c.remaining() else {
        return false;
    };
    if !verb.token.is_any_word(&["CREATE", "ALTER"]) {
        return false;
    }
    let (second, rest) = match rest {
        [_replace, third, rest @ ..] if c.mode.source.is_some() && second.token.is_word("OR") => {
            (third, rest)
        }
        _ => (second, rest),
    };
    let is_keyword = |token: &&Lexeme| matches!(token.token, Token::Word(..));
    let object = match second.token.is_any_word(&["DEFINER"]) {
        // The `=` and the user name are skipped, because a user may be named like an object type.
        true => rest.iter().skip(2).find(is_keyword),
        false => Some(second),
    };
    object.is_some_and(|object| object.token.is_any_word(&KINDS.map(ProgramKind::as_str)))
}

fn program_kind(c: &mut Cursor) -> Option<ProgramKind> {
    KINDS.into_iter().find(|kind| c.word(kind.as_str()))
}

/// Parses an optional `PROCEDURE` or `FUNCTION`.
pub(crate) fn routine_kind(c: &mut Cursor) -> Option<ProgramKind> {
    let kinds = [ProgramKind::Procedure, ProgramKind::Function];
    kinds.into_iter().find(|kind| c.word(kind.as_str()))
}

pub(crate) fn call(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("CALL")?;
    let name = c.table_name()?;
    let mut args = Vec::new();
    if c.symbol(Symbol::LParen) && !c.symbol(Symbol::RParen) {
        args = c.list(Cursor::expr)?;
        c.expect(Symbol::RParen)?;
    }
    Ok(Statement::Call(Arc::new(Call { name, args })))
}

/// Parses a stored program's type and name after SHOW CREATE.
pub(crate) fn show_create(c: &mut Cursor) -> Parse<ShowTarget> {
    let Some(kind) = program_kind(c) else {
        return c.stop();
    };
    let name = c.table_name()?;
    Ok(ShowTarget::CreateProgram { kind, name })
}

/// Parses a stored program's type and name after DROP. Returns `None` if another type of object follows.
pub(crate) fn drop(c: &mut Cursor) -> Parse<Option<Statement>> {
    let Some(kind) = program_kind(c) else {
        return Ok(None);
    };
    let if_exists = c.if_exists();
    let name = c.table_name()?;
    let drop = ProgramDdl::Drop {
        kind,
        name,
        if_exists,
    };
    Ok(Some(Ddl::Program(drop).into()))
}
