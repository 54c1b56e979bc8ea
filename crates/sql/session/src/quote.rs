//! Names and texts as SQL writes them.

use ilmenite_codec::HandleRef;
use ilmenite_codec::key::{TableKey, decode_table_key};

/// The text as a string literal.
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

/// The name as an identifier.
pub fn identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// `'user'@'host'`
pub(crate) fn grantee(user: &str, host: &str) -> String {
    format!("'{}'@'{}'", user.replace('\'', "''"), host.replace('\'', "''"))
}

/// `` `user`@`host` ``
pub(crate) fn authorization(user: &str, host: &str) -> String {
    format!("{}@{}", identifier(user), identifier(host))
}

/// `t_5_r_100`, `t_5_i_1_038000…`, or the bytes in hexadecimal digits.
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
