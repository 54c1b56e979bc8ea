//! Quotes strings and account names for use in SQL.

use ilmenite_types::identifier;

/// Quotes `text` as an SQL string literal.
pub fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('\'');
    for c in text.chars() {
        match c {
            '\'' => out.push_str("''"),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\0' => out.push_str("\\0"),
            other => out.push(other),
        }
    }
    out.push('\'');
    out
}

/// Formats an account name as `'user'@'host'`.
pub fn grantee(user: &str, host: &str) -> String {
    format!("'{}'@'{}'", user.replace('\'', "''"), host.replace('\'', "''"))
}

/// Formats an account name with backticks around the user and the host, as SHOW GRANTS does.
pub fn authorization(user: &str, host: &str) -> String {
    format!("{}@{}", identifier(user), identifier(host))
}
