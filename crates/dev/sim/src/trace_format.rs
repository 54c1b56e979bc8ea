//! Formats keys and values for the event log.

use bytes::Bytes;

use crate::store_state::table_of;

/// Formats a key in human-readable form.
pub(crate) fn shown(key: &[u8]) -> String {
    if let (b't', Some(table)) = (key.first().copied().unwrap_or(0), key.get(1..9)) {
        let number = |bytes: &[u8]| match bytes.try_into() {
            Ok(bytes) => (u64::from_be_bytes(bytes) ^ (1 << 63)) as i64,
            Err(_) => 0,
        };
        let table = number(table);
        match (key.get(9..11), key.get(11..19)) {
            (Some(b"_r"), Some(handle)) => return format!("t{table}_r{}", number(handle)),
            (Some(b"_i"), Some(index)) => {
                let rest = key.get(19..).unwrap_or_default();
                return format!("t{table}_i{}_{}", number(index), hex(rest));
            }
            _ => {}
        }
    }
    for prefix in [
        "i/ddl/job/",
        "i/ddl/history/",
        "i/ddl/storage/",
        "i/ddl/delete_range/",
        "i/task/t/",
        "i/task/s/",
        "i/task/o/",
        "i/task/m/",
        "i/task/p/",
        "i/task/g/",
        "i/task/q/",
        "i/task/x/",
    ] {
        let Some(rest) = key.strip_prefix(prefix.as_bytes()) else {
            continue;
        };
        let (words, rest) = rest.as_chunks::<8>();
        let ids: Vec<String> = words
            .iter()
            .map(|word| {
                word.iter()
                    .fold(0u64, |n, byte| (n << 8) | u64::from(*byte))
                    .to_string()
            })
            .collect();
        return format!("{prefix}{}.{}", ids.join("."), hex(rest));
    }
    if let Some(table_id) = table_of(key) {
        return format!("table {table_id}");
    }
    key.escape_ascii().to_string()
}

/// Summarizes the value that a commit writes.
pub(crate) fn value_shown(key: &[u8], value: Option<&Bytes>) -> String {
    let Some(value) = value else {
        return " deleted".into();
    };
    if !(key.starts_with(b"i/ddl/job/") || key.starts_with(b"i/task/t/") || key.starts_with(b"i/task/s/")) {
        return String::new();
    }
    let Ok(row) = serde_json::from_slice::<serde_json::Value>(value) else {
        return String::new();
    };
    let field = |name: &str| row.get(name).map(|v| v.to_string()).unwrap_or_default();
    let names = ["state", "stage", "step", "node", "attempt"];
    let fields: Vec<String> = names.iter().map(|n| field(n)).filter(|f| !f.is_empty()).collect();
    let errors = ["error", "err", "retry"]
        .iter()
        .map(|n| field(n))
        .filter(|f| !f.is_empty() && f != "null");
    format!(" ({} {})", fields.join(" "), errors.collect::<Vec<_>>().join(" "))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}
