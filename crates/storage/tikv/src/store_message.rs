//! Makes the error messages of stores readable. TiKV sends the debug output of its internal errors, which
//! means nothing to a user and can contain keys.

/// The meanings of the internal errors that have no field in the protocol, by name. The first match applies.
const MEANINGS: &[(&str, &str)] = &[
    (
        "PessimisticLockNotFound",
        "a row lock has expired, or was lost in a store failure",
    ),
    (
        "PessimisticLockRolledBack",
        "another transaction has rolled back an expired row lock",
    ),
    (
        "TxnLockNotFound",
        "another transaction has rolled back an expired lock",
    ),
    (
        "LockTypeNotMatch",
        "the transaction holds a different kind of lock on a key",
    ),
    ("Committed", "the transaction has already been committed"),
    ("KeyTooLarge", "a key exceeds the store's size limit"),
    (
        "InvalidTxnTso",
        "the commit timestamp is not later than the start timestamp",
    ),
    ("DefaultNotFound", "a value is missing from the store"),
    ("BadFormat", "the store cannot decode a record"),
    ("RequestTooOld", "the region has changed"),
    (
        "RequestTooNew",
        "a replica has not yet applied a change of the region",
    ),
    ("ResourceNotEnough", "the store is short of memory"),
    ("Timeout", "the request timed out in the store"),
    (
        "max_ts",
        "the store cannot confirm the request's timestamp with PD",
    ),
];

/// Returns whether `message` is prose, as the messages of `ilmenite store` are.
fn is_prose(message: &str) -> bool {
    let has_constructor = message
        .as_bytes()
        .windows(2)
        .any(|pair| pair[0].is_ascii_alphabetic() && pair[1] == b'(');
    !has_constructor && !message.contains('{') && !message.contains(".rs:")
}

/// Returns `message` if it is prose, and otherwise its meaning. Logs a message whose meaning is unknown.
pub(crate) fn readable(message: &str) -> String {
    if is_prose(message) {
        return message.to_owned();
    }
    if let Some((_, meaning)) = MEANINGS.iter().find(|(name, _)| message.contains(name)) {
        return (*meaning).to_owned();
    }
    tracing::warn!(error = message, "a store reported an internal error");
    "the store reported an internal error; see the node's log".to_owned()
}

#[cfg(test)]
#[test]
fn debug_output_is_replaced_and_prose_is_kept() {
    for (message, shown) in [
        (
            "Error(Txn(Error(Mvcc(Error(Committed { start_ts: 1, key: [116] })))))",
            "already been committed",
        ),
        ("Error(Kv(Error(Timeout(5s))))", "timed out"),
        ("Error(Other(\"new\"))", "see the node's log"),
        ("[src/server/raftkv/mod.rs:12]: failed", "see the node's log"),
        ("no space left on device (os error 28)", "(os error 28)"),
    ] {
        let text = readable(message);
        assert!(text.contains(shown) && is_prose(&text), "{text}");
    }
}
