//! Formats a statement as an entry of MySQL's slow query log.

use std::fmt::Write;

use ilmenite_auth::quote::quoted;
use ilmenite_base::redact::{assigns_secret, redact_text};
use ilmenite_parser::{LexMode, ParsedStatement, SourceTokenKind, Statement, source_tokens};
use ilmenite_types::{Datum, FieldType, TypeCode, identifier};

use crate::context::SessionContext;
use crate::slow_log_writer::file::ENTRY_START;
use crate::summary::Execution;

/// The maximum size of a logged statement, including the values of its parameters.
const MAX_TEXT_BYTES: usize = 128 << 10;
const MASK: &str = "'***'";

pub(super) fn format(ctx: &SessionContext, execution: &Execution<'_>, params: &[Datum]) -> Vec<u8> {
    let (totals, started) = (&execution.totals, ctx.statement.now);
    let ended = started
        .checked_add(std::time::Duration::from_nanos(totals.nanos))
        .unwrap_or(started);
    let one_line = |name: &str| name.replace(char::is_control, "?");
    let (host, address) = match ctx.host.parse::<std::net::IpAddr>() {
        Ok(address) if address.is_loopback() => ("localhost", &*ctx.host),
        Ok(_) => ("", &*ctx.host),
        Err(_) => (&*ctx.host, ""),
    };
    let mut entry = format!(
        "{ENTRY_START}{ended:.6}\n\
         # User@Host: {}[{}] @ {} [{address}]  Id: {:5}\n\
         # Query_time: {:.6}  Lock_time: {:.6} Rows_sent: {}  Rows_examined: {}\n",
        one_line(&ctx.privileges.user),
        one_line(&ctx.user),
        one_line(host),
        ctx.connection_id,
        totals.nanos as f64 / 1e9,
        totals.lock_nanos as f64 / 1e9,
        totals.result_rows,
        totals.examined_rows,
    );
    // MySQL omits an unchanged database. Repeating it keeps each entry complete after a rotation.
    if let Some(database) = execution.database {
        let is_plain = database.chars().all(|c| c.is_alphanumeric() || c == '_');
        let name = if is_plain {
            database.clone()
        } else {
            identifier(&one_line(database))
        };
        entry += &format!("use {name};\n");
    }
    let mode = LexMode {
        charset: None,
        ..ctx.lex_mode()
    };
    // Writing to a String cannot fail.
    let _ = writeln!(entry, "SET timestamp={};", started.as_second());
    let mut entry = entry.into_bytes();
    for byte in statement_text(execution.parsed, params, mode) {
        // A line that starts with `#` is indented, so that no statement can pose as the header of another entry.
        if byte == b'#' && entry.ends_with(b"\n") {
            entry.push(b' ');
        }
        entry.push(byte);
    }
    entry.extend(b";\n");
    entry
}

/// Returns the statement with its parameters as literals, and without secrets. It is truncated only between
/// tokens, because a secret cannot be recognized in a part of a string.
fn statement_text(parsed: &ParsedStatement, params: &[Datum], mode: LexMode) -> Vec<u8> {
    let shortened = &parsed.text[..parsed.text.floor_char_boundary(MAX_TEXT_BYTES)];
    let text = parsed.as_sent.as_deref().unwrap_or(shortened.as_bytes());
    // In other statements, such as SET, any string may be a password.
    let shows_strings = matches!(parsed.statement, Statement::Query(_) | Statement::Call(_));
    let (mut shown, mut end, mut params) = (Vec::new(), 0, params.iter());
    let (mut is_in_comment, mut is_truncated) = (false, shortened.len() < parsed.text.len());
    let mut add_gap = |shown: &mut Vec<u8>, gap: &[u8]| {
        let readable = String::from_utf8_lossy(gap);
        // A comment can contain a secret too.
        let is_hidden = gap.len() > 1 && is_secret(&readable);
        if !is_hidden && readable.contains('*') {
            is_in_comment = readable.rfind("/*!") > readable.rfind("*/");
        }
        shown.extend(if is_hidden { b" " } else { gap });
    };
    for token in source_tokens(text, mode) {
        let replacement = match token.is("?").then(|| params.next()).flatten() {
            Some(Datum::Bytes(_)) if !shows_strings => Some(MASK.to_owned()),
            Some(value) if value.memory_bytes() > MAX_TEXT_BYTES => {
                is_truncated = true;
                break;
            }
            Some(value) => Some(literal(value)),
            None if token.kind == SourceTokenKind::String && is_secret(&token.text) => Some(MASK.to_owned()),
            None => None,
        };
        let spelling = replacement.as_ref().map(String::as_bytes);
        let spelling = spelling.or(text.get(token.range.clone())).unwrap_or_default();
        if shown.len() + spelling.len() > MAX_TEXT_BYTES {
            is_truncated = true;
            break;
        }
        add_gap(&mut shown, text.get(end..token.range.start).unwrap_or_default());
        shown.extend(spelling);
        end = token.range.end;
    }
    if parsed.as_sent.is_none() || end == 0 {
        is_truncated |= end < parsed.text.len();
    } else if !is_truncated {
        add_gap(&mut shown, &text[end..]);
    }
    // The parser's text ends at the last token, which may be inside a version comment.
    if is_in_comment {
        shown.extend(b" */");
    }
    if is_truncated {
        shown.extend(b" /* truncated */");
    }
    shown
}

/// Returns whether a string contains credentials, or SQL text that sets a password.
fn is_secret(text: &str) -> bool {
    let upper = text.to_ascii_uppercase();
    let clauses = ["IDENTIFIED BY", "IDENTIFIED WITH", "SET PASSWORD"];
    assigns_secret(text) || redact_text(text) != text || clauses.iter().any(|clause| upper.contains(clause))
}

fn literal(value: &Datum) -> String {
    let Some(bytes) = value.to_text(&FieldType::new(TypeCode::VarString)) else {
        return "NULL".into();
    };
    match (value, std::str::from_utf8(&bytes)) {
        (
            Datum::Int(_) | Datum::UInt(_) | Datum::Float(_) | Datum::Double(_) | Datum::Decimal(_),
            Ok(number),
        ) => number.into(),
        _ if is_secret(&String::from_utf8_lossy(&bytes)) => MASK.into(),
        (_, Ok(text)) => quoted(text),
        (_, Err(_)) => format!("x'{}'", hex::encode(&bytes)),
    }
}

#[cfg(test)]
#[test]
fn version_comments_are_closed() {
    for text in ["select 3 /*!80000 ,4 */", "select /*!80000 3, */ 4"] {
        let parsed = ilmenite_parser::parse_single(text.as_bytes(), LexMode::default()).unwrap();
        assert_eq!(statement_text(&parsed, &[], LexMode::default()), text.as_bytes());
    }
}
