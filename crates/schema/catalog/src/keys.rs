//! Defines the keys of Ilmenite's coordination rows, such as node registrations, the DDL owner and schema
//! version waits.

use bytes::Bytes;
use ilmenite_store::KeyRange;

/// The key of the metadata format number (see `format`). It is written together with the first databases.
pub(crate) const BOOTSTRAP: &[u8] = b"i/bootstrap";
/// The key of the cluster version to which a node is about to raise the cluster (see `upgrade`).
pub(crate) const FINALIZING: &[u8] = b"i/finalizing";
/// The key of the time until which the DDL owner may not serve AUTO_INCREMENT values from memory.
pub(crate) const AUTO_ID_BYPASS: &[u8] = b"i/auto_id_bypass";
pub(crate) const OWNER: &[u8] = b"i/owner";
/// The key of the settings version, which changes with every settings update.
pub(crate) const SETTINGS: &[u8] = b"i/settings";
/// The prefix of the global variables, which is followed by the variable's name.
pub(crate) const VARIABLES: &[u8] = b"i/var/";
const NODES: &str = "i/node/";
const WAITS: &str = "i/mdl/";
const REPORTS: &str = "i/sync/";
const CALLS: &str = "i/call/";
const PRIVATE: &str = "i/private/";
const USER_LOCKS: &str = "i/user_lock/";
/// The key of the most recently assigned node number.
pub(crate) const NODE_NUMBER: &[u8] = b"i/node_number";

pub(crate) fn node(id: &str) -> Bytes {
    format!("{NODES}{id}").into()
}

pub(crate) fn nodes() -> KeyRange {
    KeyRange::prefix(NODES.as_bytes())
}

/// Returns the key range of all requests between nodes, ordered by target node.
pub(crate) fn calls() -> KeyRange {
    KeyRange::prefix(CALLS.as_bytes())
}

pub(crate) fn calls_of(node: &str) -> KeyRange {
    KeyRange::prefix(format!("{CALLS}{node}/").as_bytes())
}

pub(crate) fn call(node: &str, call: &str) -> Bytes {
    format!("{CALLS}{node}/{call}").into()
}

/// Returns the key of a row in which the DDL owner asks all nodes to confirm a schema version. Keys use a few
/// reusable slot numbers rather than job ids, because every node scans them for each schema version and would
/// otherwise have to skip a tombstone for every past job.
pub(crate) fn wait(slot: usize) -> Bytes {
    format!("{WAITS}{slot}").into()
}

pub(crate) fn waits() -> KeyRange {
    KeyRange::prefix(WAITS.as_bytes())
}

/// Returns the key of the row in which a node confirms the schema version that a DDL job waits for, or lists
/// the transactions that block it.
pub(crate) fn report(job_id: i64, node: &str) -> Bytes {
    format!("{REPORTS}{job_id}/{node}").into()
}

pub(crate) fn reports(job_id: i64) -> KeyRange {
    KeyRange::prefix(format!("{REPORTS}{job_id}/").as_bytes())
}

pub(crate) fn all_reports() -> KeyRange {
    KeyRange::prefix(REPORTS.as_bytes())
}

/// Returns the key of the record of which session owns a temporary table.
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

/// Returns the rest of `key` after the prefix that all keys of `range` share.
pub(crate) fn suffix<'a>(range: &KeyRange, key: &'a [u8]) -> &'a str {
    key.get(range.start.len()..)
        .and_then(|rest| std::str::from_utf8(rest).ok())
        .unwrap_or_default()
}
