//! Converts a failure of the grammar into the error that the client receives.

use ilmenite_error::{Error, Result};

use crate::cursor::{Cursor, Parse, ParseFailure};
use crate::lexer::{self, LexMode};
use crate::secrets;

/// The maximum number of characters that a syntax error quotes, as in MySQL.
const MAX_QUOTED_CHARS: usize = 80;

/// Parses the whole of `text` with one rule of the grammar. A syntax error quotes that text.
pub(crate) fn parse_with<T>(
    text: &str,
    mode: LexMode,
    rule: impl FnOnce(&mut Cursor) -> Parse<T>,
) -> Result<T> {
    let text = text.as_bytes();
    let lexed = lexer::tokenize(text, mode, &mut || true).map_err(|e| syntax_error(text, e.offset))?;
    let c = &mut Cursor::new(text, &lexed, mode);
    let parsed = rule(c).and_then(|parsed| c.require(c.index() == lexed.tokens.len()).map(|()| parsed));
    parsed.map_err(|failure| failure_error(failure, text))
}

pub(crate) fn failure_error(failure: ParseFailure, text: &[u8]) -> Error {
    match failure {
        ParseFailure::At(offset) => crate::mariadb_features::feature_at(text, offset)
            .map_or_else(|| syntax_error(text, offset), Error::not_supported_yet),
        ParseFailure::TooDeep => Error::stack_overrun(),
        ParseFailure::Error(error) => error,
    }
}

/// Creates syntax error 1064, which quotes the text from `offset` on.
pub(crate) fn syntax_error(text: &[u8], offset: usize) -> Error {
    let offset = offset.min(text.len());
    let line = 1 + text[..offset].iter().filter(|b| **b == b'\n').count();
    // The rest can contain a storage URI with credentials. A character has at most four bytes.
    let end = text.len().min(offset + 4 * MAX_QUOTED_CHARS);
    let rest = secrets::quote_without_source_password(text, offset)
        .unwrap_or_else(|| ilmenite_base::redact::redact_text(&lexer::lossy(&text[offset..end])));
    let near: String = rest.chars().take(MAX_QUOTED_CHARS).collect();
    Error::syntax(format!("near '{near}' at line {line}"))
}
