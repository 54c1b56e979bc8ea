//! Quotes identifiers, strings and account names for use in SQL, and formats storage keys for display.

use ilmenite_codec::HandleRef;
use ilmenite_codec::key::{TableKey, decode_table_key};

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

/// Quotes `name` as an SQL identifier.
pub fn identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Formats an account name as `'user'@'host'`.
pub(crate) fn grantee(user: &str, host: &str) -> String {
    format!("'{}'@'{}'", user.replace('\'', "''"), host.replace('\'', "''"))
}

/// Formats an account name with backticks around the user and the host, as SHOW GRANTS does.
pub(crate) fn authorization(user: &str, host: &str) -> String {
    format!("{}@{}", identifier(user), identifier(host))
}

/// Formats a storage key as `t_5_r_100` for a row or `t_5_i_1_038000…` for an index entry. Other keys are
/// shown in hexadecimal.
pub(crate) fn key_text(key: &[u8]) -> String {
    match decode_table_key(key) {
        Ok(TableKey::Record { table_id, handle }) => match handle {
            HandleRef::Int(n) => format!("t_{table_id}_r_{n}"),
            HandleRef::Common(bytes) => format!("t_{table_id}_r_{}", hex::encode(bytes)),
        },
        Ok(TableKey::Index {
            table_id,
            index_id,
            values,
        }) => format!("t_{table_id}_i_{index_id}_{}", hex::encode(values)),
        Err(_) => hex::encode(key),
    }
}
