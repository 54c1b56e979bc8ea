//! Masks passwords and storage credentials in the statement text that process lists and logs display.

use ilmenite_base::redact::{has_storage_scheme, names_secret, redact_uri};

use crate::ast::{Account, Admin, SetItem, Statement};
use crate::lexer::lossy;

/// Returns whether a string in this kind of statement may be a password or a storage URI.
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
        Statement::Admin(Admin::AlterJobSource { .. }) => true,
        _ => false,
    }
}

/// Returns whether this kind of statement reads or writes files, whose URI may have a mistyped scheme.
fn names_files(statement: &Statement) -> bool {
    match statement {
        Statement::ImportInto(_) | Statement::Export(_) | Statement::LoadData(_) => true,
        Statement::Explain(explain) => explain.is_of_load(),
        _ => false,
    }
}

/// The number of bytes of a statement that are searched for the names of URI parameters that hold
/// credentials. Hand-written statements are shorter than this, and logs do not show more of a statement.
const LOOKED_AT: usize = 4 << 10;

/// Returns whether the statement's string literals must be masked. `strings` holds their byte ranges in
/// `text`.
pub(crate) fn has_secrets(statement: &Statement, text: &[u8], strings: &[(usize, usize)]) -> bool {
    let begin = strings.first().map_or(0, |(start, _)| *start);
    let near = strings.iter().take_while(|(start, _)| start - begin < LOOKED_AT);
    may_set_secrets(statement)
        || near.into_iter().any(|(start, end)| {
            let literal = lossy(&text[*start..(*end).min(start + LOOKED_AT)]);
            let inner = literal.trim_matches(['\'', '"', ' ']);
            let may_be_uri = has_storage_scheme(inner.as_bytes()) || names_files(statement);
            names_secret(inner) || (may_be_uri && redact_uri(inner) != inner)
        })
}

/// Returns whether the string literal at `start..end` is the entire value of an assignment. Only then can a
/// URI be masked selectively, because a value concatenated from several literals could be split anywhere,
/// even inside a secret.
fn is_whole(text: &[u8], start: usize, end: usize) -> bool {
    let before = text[..start].trim_ascii_end();
    let after = text[end..].trim_ascii_start();
    before.ends_with(b"=") && (after.is_empty() || after.starts_with(b",") || after.starts_with(b";"))
}

/// Returns whether one of `words` directly precedes the offset `start`.
fn follows(text: &[u8], start: usize, words: &[&str]) -> bool {
    let before = text[..start].trim_ascii_end();
    words.iter().any(|word| {
        let last = &before[before.len().saturating_sub(word.len())..];
        last.eq_ignore_ascii_case(word.as_bytes())
    })
}

/// Returns whether the literal can only be an account name, which is not secret.
fn is_account(text: &[u8], start: usize, end: usize) -> bool {
    text[end..].starts_with(b"@") || follows(text, start, &[" USER", " EXISTS", " FOR", " TO"])
}

/// Returns the text with its string literals masked. A storage URI loses only its secret parts, an account
/// name stays visible, and any other string is replaced entirely.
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
        // An HTTP URL is masked entirely, because it may be a webhook URL, any part of which may be secret.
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
