//! Where rows of our own stand that are not of the schema: nodes, the owner, waits.

use bytes::Bytes;
use ilmenite_store::KeyRange;

/// The format of the rows, see `format`; set with the first databases.
pub(crate) const BOOTSTRAP: &[u8] = b"i/bootstrap";
pub(crate) const OWNER: &[u8] = b"i/owner";
/// Counts changes of settings.
pub(crate) const SETTINGS: &[u8] = b"i/settings";
const NODES: &str = "i/node/";
const WAITS: &str = "i/mdl/";
const REPORTS: &str = "i/sync/";
const CALLS: &str = "i/call/";
const PRIVATE: &str = "i/private/";
const USER_LOCKS: &str = "i/user_lock/";
/// The number that was given to a node last.
pub(crate) const NODE_NUMBER: &[u8] = b"i/node_number";

pub(crate) fn node(id: &str) -> Bytes {
    format!("{NODES}{id}").into()
}

pub(crate) fn nodes() -> KeyRange {
    KeyRange::prefix(NODES.as_bytes())
}

/// What nodes ask each other, by who is asked.
pub(crate) fn calls() -> KeyRange {
    KeyRange::prefix(CALLS.as_bytes())
}

pub(crate) fn calls_of(node: &str) -> KeyRange {
    KeyRange::prefix(format!("{CALLS}{node}/").as_bytes())
}

pub(crate) fn call(node: &str, call: &str) -> Bytes {
    format!("{CALLS}{node}/{call}").into()
}

/// What an owner waits for. The few slots are used again and again: every node scans them for every schema version, and
/// would pass the removed row of each job that has been.
pub(crate) fn wait(slot: usize) -> Bytes {
    format!("{WAITS}{slot}").into()
}

pub(crate) fn waits() -> KeyRange {
    KeyRange::prefix(WAITS.as_bytes())
}

/// What a node answers to it.
pub(crate) fn report(job_id: i64, node: &str) -> Bytes {
    format!("{REPORTS}{job_id}/{node}").into()
}

pub(crate) fn reports(job_id: i64) -> KeyRange {
    KeyRange::prefix(format!("{REPORTS}{job_id}/").as_bytes())
}

pub(crate) fn all_reports() -> KeyRange {
    KeyRange::prefix(REPORTS.as_bytes())
}

/// Whose a table is that no schema knows.
pub(crate) fn private(table: i64) -> Bytes {
    format!("{PRIVATE}{table}").into()
}

pub(crate) fn user_lock(name: &str) -> Bytes {
    format!("{USER_LOCKS}{name}").into()
}

pub(crate) fn user_locks() -> KeyRange {
    KeyRange::prefix(USER_LOCKS.as_bytes())
}

pub(crate) fn all_private() -> KeyRange {
    KeyRange::prefix(PRIVATE.as_bytes())
}

/// The rest of a key after the prefix that all keys of `range` have.
pub(crate) fn suffix<'a>(range: &KeyRange, key: &'a [u8]) -> &'a str {
    key.get(range.start.len()..)
        .and_then(|rest| std::str::from_utf8(rest).ok())
        .unwrap_or_default()
}
