//! Masks passwords and storage credentials in the statement text that process lists and logs display.

use ilmenite_base::redact::{assigns_secret, has_storage_scheme, redact_uri};

use crate::ast::{Account, Admin, Ddl, ExplainTarget, ReplicaStatement, SetItem, Statement};
use crate::lexer::lossy;
use crate::token::{Lexeme, Token};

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
        Statement::Prepare { .. } => true,
        Statement::Explain(explain) => matches!(explain.target, ExplainTarget::Script { .. }),
        Statement::Backup(_) | Statement::BackupLogs(_) => true,
        Statement::Admin(Admin::AlterJobSource { .. } | Admin::Migration(_)) => true,
        Statement::Replica(ReplicaStatement::ChangeSource(_)) => true,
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
/// credentials. Hand-written statements are shorter than this, and only the slow query log shows more of
/// a statement. That log checks all strings itself.
const LOOKED_AT: usize = 4 << 10;

/// Returns whether the body of a stored program may set a password, directly or with dynamic SQL.
fn embeds_password(statement: &Statement, text: &[u8], tokens: &[Lexeme]) -> bool {
    if !matches!(statement, Statement::Ddl(ddl) if matches!(**ddl, Ddl::Program(_))) {
        return false;
    }
    let spelling = |token: &Lexeme| &text[token.span.range()];
    tokens.windows(2).any(|pair| {
        let (before, token) = (spelling(&pair[0]), spelling(&pair[1]));
        let clauses = ["IDENTIFIED", "SET PASSWORD", "SOURCE_PASSWORD", "MASTER_PASSWORD"];
        clauses.iter().any(|clause| contains(token, clause))
            || (before.eq_ignore_ascii_case(b"SET") && token.eq_ignore_ascii_case(b"PASSWORD"))
    })
}

/// Returns whether the statement's string literals must be masked.
pub(crate) fn has_secrets(statement: &Statement, text: &[u8], tokens: &[Lexeme]) -> bool {
    let mut strings = string_ranges(tokens).peekable();
    let begin = strings.peek().map_or(0, |(start, _)| *start);
    let mut near = strings.take_while(|(start, _)| start - begin < LOOKED_AT);
    may_set_secrets(statement)
        || embeds_password(statement, text, tokens)
        || near.any(|(start, end)| {
            let literal = &text[start..end.min(start + LOOKED_AT)];
            // Most strings have neither a URI scheme nor a parameter.
            if !names_files(statement) && memchr::memchr2(b':', b'=', literal).is_none() {
                return false;
            }
            let literal = lossy(literal);
            let inner = literal.trim_matches(['\'', '"', ' ']);
            let may_be_uri = has_storage_scheme(inner.as_bytes()) || names_files(statement);
            assigns_secret(inner) || (may_be_uri && redact_uri(inner) != inner)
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

/// Returns the name of the option whose value starts at the offset `start`, in uppercase.
fn option_before(text: &[u8], start: usize) -> Vec<u8> {
    let before = text[..start].trim_ascii_end().strip_suffix(b"=");
    let before = before.unwrap_or_default().trim_ascii_end();
    let name = before.rsplit(|byte| !is_name_byte(*byte)).next();
    name.unwrap_or_default().to_ascii_uppercase()
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn contains(text: &[u8], word: &str) -> bool {
    let mut windows = text.windows(word.len());
    windows.any(|window| window.eq_ignore_ascii_case(word.as_bytes()))
}

/// Returns the text that a syntax error at `offset` may quote, if `text` may hold the password of a
/// replication source. A text that does not parse has no reliable end of the password, so the quote stops
/// before the next value, and is masked if a password may precede it.
pub(crate) fn quote_without_source_password(text: &[u8], offset: usize) -> Option<String> {
    let first_word = text.trim_ascii_start().split(|byte| !is_name_byte(*byte)).next();
    let starts_with = |word: &str| first_word.is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()));
    let may_have_password = starts_with("CHANGE")
        || (starts_with("START") && contains(text, "PASS"))
        || contains(text, "SOURCE_PASS")
        || contains(text, "MASTER_PASS");
    if !may_have_password {
        return None;
    }
    let word = text[offset..].split(|byte| !is_name_byte(*byte)).next();
    let word = lossy(word.unwrap_or_default());
    let upper = word.to_ascii_uppercase();
    let is_option = upper.starts_with("SOURCE_") || upper.starts_with("MASTER_");
    let may_be_value = contains(&text[..offset], "PASS") || text[..offset].contains(&b'=');
    Some(
        match offset < text.len() && (word.is_empty() || (may_be_value && !is_option)) {
            true => "***".into(),
            false => word.into_owned(),
        },
    )
}

/// Returns the text with the strings among `tokens` masked. A storage URI loses only its secret parts, an
/// account name stays visible, and any other string is replaced entirely.
pub(crate) fn masked(text: &[u8], range: std::ops::Range<usize>, tokens: &[Lexeme]) -> String {
    let mut out = String::new();
    let mut at = range.start;
    for (start, end) in string_ranges(tokens) {
        out.push_str(&lossy(&text[at..start]));
        at = end;
        let literal = lossy(&text[start..end]);
        let inner = literal.trim_matches(['\'', '"']);
        // An HTTP URL is masked entirely, because it may be a webhook URL, any part of which may be secret.
        // So is the URL of a migration's source, whose password may contain any character.
        let is_opaque = ["http", "mysql"].iter().any(|scheme| {
            let start = inner.get(..scheme.len());
            start.is_some_and(|start| start.eq_ignore_ascii_case(scheme))
        });
        let is_uri = inner.contains("://") && !is_opaque && !inner.contains(char::is_whitespace);
        let option = option_before(text, start);
        let is_source_option = option.starts_with(b"SOURCE_") || option.starts_with(b"MASTER_");
        if is_source_option {
            let is_public = matches!(&option[b"SOURCE_".len()..], b"HOST" | b"USER" | b"LOG_FILE");
            out.push_str(if is_public { &literal } else { "'***'" });
        } else if is_uri && (is_whole(text, start, end) || follows(text, start, &[" TO", " FROM"])) {
            out.push_str(&format!("'{}'", redact_uri(inner)));
        } else if is_account(text, start, end) {
            out.push_str(&literal);
        } else {
            out.push_str("'***'");
        }
    }
    out.push_str(&lossy(&text[at..range.end]));
    out
}

/// Returns the byte range of each string literal.
fn string_ranges(tokens: &[Lexeme]) -> impl Iterator<Item = (usize, usize)> {
    let strings = tokens
        .iter()
        .filter(|next| matches!(next.token, Token::String(_) | Token::Bytes(_) | Token::Hex(_)));
    strings.map(|string| (string.span.start, string.span.end))
}
