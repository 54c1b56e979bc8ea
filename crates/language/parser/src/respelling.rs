//! Records the replacements with which `stored_text` brings old text to the current syntax.

use std::fmt::Display;

use ilmenite_error::Error;

use crate::ast::VariableName;
use crate::cursor::{Cursor, Parse};
use crate::lexer::{LexMode, lossy, tokenize};
use crate::sql::Span;
use crate::sql::display::quoted;
use crate::syntax_error::parse_with;
use crate::token::Token;

/// The maximum number of characters in the message of a SIGNAL.
const MAX_MESSAGE_CHARS: usize = 128;

/// Applies replacements that are in the order of the text, and do not overlap.
pub(crate) fn replaced(text: &str, replacements: impl IntoIterator<Item = (Span, String)>) -> String {
    let (mut out, mut at) = (String::with_capacity(text.len()), 0);
    for (span, replacement) in replacements {
        out.push_str(&text[at..span.start]);
        out.push_str(&replacement);
        at = span.end;
    }
    out + &text[at..]
}

/// Runs `rule`. In a migration, records a replacement for its text unless that text has the same tree in the current
/// syntax.
#[inline]
pub(crate) fn respelled<T: Display + PartialEq>(
    c: &mut Cursor,
    rule: impl Fn(&mut Cursor) -> Parse<T>,
) -> Parse<T> {
    if !c.is_old() {
        return rule(c);
    }
    let (start, had_into) = (c.offset(), !c.facts.into.is_empty());
    let tree = rule(c)?;
    let written = lossy(&c.text[c.span_from(start).range()]);
    if parse_with(&written, c.mode, &rule).ok().as_ref() != Some(&tree) {
        let into = if had_into { &[][..] } else { &c.facts.into };
        c.replace_from(start, in_mode(&format!("{tree}{}", into_clause(into)), c.mode));
    }
    Ok(tree)
}

fn into_clause(variables: &[VariableName]) -> String {
    let names = Vec::from_iter(variables.iter().map(|variable| match variable {
        VariableName::User(name) => format!("@{}", quoted(name)),
        VariableName::Local(name) => quoted(name).to_string(),
    }));
    match names.is_empty() {
        true => String::new(),
        false => format!(" INTO {}", names.join(", ")),
    }
}

/// Adapts text for the default `sql_mode` to `mode`, in which a backslash may stand for itself.
fn in_mode(printed: &str, mode: LexMode) -> String {
    let lexed = tokenize(printed.as_bytes(), LexMode::default(), &mut || true).ok();
    let tokens = lexed.iter().flat_map(|lexed| &lexed.tokens);
    let strings = tokens.filter(|next| mode.no_backslash_escapes && matches!(next.token, Token::String(_)));
    replaced(
        printed,
        strings.map(|next| (next.span, printed[next.span.range()].replace("\\\\", "\\"))),
    )
}

/// Replaces the statement from `start` to the cursor, which never parsed and failed only when it ran, with one that
/// raises the same error. Its text remains as a comment.
pub(crate) fn replace_invalid(c: &mut Cursor, start: usize, error: &Error) {
    let written = lossy(&c.text[c.span_from(start).range()]).replace("*/", "* /");
    let message = String::from_iter(error.message.chars().take(MAX_MESSAGE_CHARS));
    let signal = format!(
        "SIGNAL SQLSTATE '42000' SET MYSQL_ERRNO = {}, MESSAGE_TEXT = {}",
        error.code,
        crate::sql::Expr::string(message)
    );
    c.replace_from(start, format!("/* {written} */ {}", in_mode(&signal, c.mode)));
}
