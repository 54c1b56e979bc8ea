//! Passwords and storage URIs, which the text that is shown of a statement must not have.

use ilmenite_base::redact::{names_secret, redact_uri};

use crate::ast::{Account, SetItem, Statement};
use crate::lexer::lossy;

/// May a string of the statement be a password or a storage URI? Its text is shown in process lists and logs.
fn may_set_secrets(statement: &Statement) -> bool {
    match statement {
        Statement::Account(Account::Create { .. } | Account::Alter { .. }) => true,
        Statement::Set(items) => items.iter().any(|item| match item {
            SetItem::Password { .. } | SetItem::UserVariable { .. } => true,
            SetItem::Variable { name, .. } => {
                name == "tidb_cloud_storage_uri" || name == "ilmenite_ddl_webhook_url"
            }
            _ => false,
        }),
        Statement::Prepare { .. } | Statement::QueryInto { .. } | Statement::Backup(_) => true,
        _ => false,
    }
}

/// How far into a text it is looked for names of secrets: no statement that a person writes is longer, and logs show no
/// more of one.
const LOOKED_AT: usize = 4 << 10;

/// Whether strings of the statement are to be masked. Each is its place in the text.
pub(crate) fn has_secrets(statement: &Statement, text: &[u8], strings: &[(usize, usize)]) -> bool {
    let begin = strings.first().map_or(0, |(start, _)| *start);
    let near = strings.iter().take_while(|(start, _)| start - begin < LOOKED_AT);
    may_set_secrets(statement)
        || near.into_iter().any(|(start, end)| {
            let end = (*end).min(start + LOOKED_AT);
            names_secret(&lossy(&text[*start..end]))
        })
}

/// Whether the literal at that place is the whole of a value: what is put together of several may be cut anywhere.
fn is_whole(text: &[u8], start: usize, end: usize) -> bool {
    let before = text[..start].trim_ascii_end();
    let after = text[end..].trim_ascii_start();
    before.ends_with(b"=") && (after.is_empty() || after.starts_with(b",") || after.starts_with(b";"))
}

/// Whether one of the words stands before that place.
fn follows(text: &[u8], start: usize, words: &[&str]) -> bool {
    let before = text[..start].trim_ascii_end();
    words.iter().any(|word| {
        let last = &before[before.len().saturating_sub(word.len())..];
        last.eq_ignore_ascii_case(word.as_bytes())
    })
}

/// Whether the literal at that place can but name an account: who is meant is no secret.
fn is_account(text: &[u8], start: usize, end: usize) -> bool {
    text[end..].starts_with(b"@") || follows(text, start, &[" USER", " EXISTS", " FOR", " TO"])
}

/// The text with its string literals masked: of URIs the secret parts, of others all but names of accounts.
pub(crate) fn masked(text: &[u8], range: std::ops::Range<usize>, strings: &[(usize, usize)]) -> String {
    let mut out = String::new();
    let mut at = range.start;
    let inside = strings
        .iter()
        .filter(|(start, end)| *start >= range.start && *end <= range.end);
    for (start, end) in inside {
        out.push_str(&lossy(&text[at..*start]));
        at = *end;
        let literal = lossy(&text[*start..*end]);
        let inner = literal.trim_matches(['\'', '"']);
        // Of a webhook's URL any part may be the secret.
        let is_web = inner
            .get(..4)
            .is_some_and(|scheme| scheme.eq_ignore_ascii_case("http"));
        let is_uri = inner.contains("://") && !is_web && !inner.contains(char::is_whitespace);
        if is_uri && (is_whole(text, *start, *end) || follows(text, *start, &[" TO", " FROM"])) {
            out.push_str(&format!("'{}'", redact_uri(inner)));
        } else if is_account(text, *start, *end) {
            out.push_str(&literal);
        } else {
            out.push_str("'***'");
        }
    }
    out.push_str(&lossy(&text[at..range.end]));
    out
}
