//! Handles statements that refer to stored programs. Ilmenite has none, so every reference reports that the
//! program does not exist.

use super::ast::{Statement, TableName};
use super::cursor::{Cursor, Parse, ParseFailure};
use ilmenite_error::Error;

const KINDS: &[&str] = &["PROCEDURE", "FUNCTION", "TRIGGER", "EVENT"];

fn missing(kind: &str, TableName { database, name }: TableName) -> Error {
    let name = match database {
        Some(database) => format!("{database}.{name}"),
        None => name,
    };
    match kind {
        "TRIGGER" => Error::no_such_trigger(),
        "EVENT" => Error::unknown_event(name),
        _ => Error::does_not_exist(kind, name),
    }
}

/// Returns the warning for skipping `text` if it defines one of MariaDB's own procedures, as its dumps of the
/// `mysql` database do with `--routines`.
pub(crate) fn skipped_system_procedure(text: &[u8]) -> Option<Error> {
    let rest = text.strip_prefix(b"CREATE DEFINER=`mariadb.sys`@`localhost` PROCEDURE `")?;
    let name = rest.split(|byte| *byte == b'`').next()?;
    let is_whole = rest.trim_ascii_end().ends_with(b"end");
    is_whole.then(|| Error::system_object_skipped(String::from_utf8_lossy(name)))
}

/// Parses the name after CALL, and fails because the procedure does not exist.
pub(crate) fn call<T>(c: &mut Cursor) -> Parse<T> {
    Err(ParseFailure::Error(missing("PROCEDURE", c.table_name()?)))
}

/// Parses a stored program's type and name after SHOW CREATE, and fails because the program does not exist.
pub(crate) fn show<T>(c: &mut Cursor) -> Parse<T> {
    match c.any_word(KINDS) {
        Some(kind) => Err(ParseFailure::Error(missing(kind, c.table_name()?))),
        None => c.stop(),
    }
}

/// Parses a stored program's type and name after DROP. The program never exists, which is an error, or a
/// warning with IF EXISTS.
pub(crate) fn drop(c: &mut Cursor) -> Parse<Option<Statement>> {
    let Some(kind) = c.any_word(KINDS) else {
        return Ok(None);
    };
    let if_exists = c.if_exists();
    let missing = missing(kind, c.table_name()?);
    if !if_exists {
        return Err(ParseFailure::Error(missing));
    }
    c.warnings.push(missing);
    Ok(Some(Statement::Do(Vec::new())))
}
