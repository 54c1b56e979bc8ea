//! Names fjall's keyspaces, and finds them again when the store is opened.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use fjall::{Database, Keyspace};

use super::{DEFAULT_NAME, LOCKS_NAME, META_NAME, SHARED_NAME, STATUS_NAME, TwoPhaseKeyspaces, row_options};
use crate::error::map_error;
use crate::meta;
use ilmenite_fjall_internals::{hidden_api, layout, merges};
use ilmenite_store::{Error, Result};

pub(crate) fn keyspace_name(prefix: &[u8]) -> String {
    format!("p{}", hex::encode(prefix))
}

/// Returns the key prefix that belongs to the name of a versioned keyspace. It is empty for the default
/// keyspace.
pub(crate) fn prefix_of(name: &[u8]) -> Option<Vec<u8>> {
    if name == DEFAULT_NAME.as_bytes() {
        return Some(Vec::new());
    }
    let prefix = hex::decode(name.strip_prefix(b"p")?).ok()?;
    (!prefix.is_empty()).then_some(prefix)
}

pub(super) fn registered_key(name: &str) -> Vec<u8> {
    [meta::REGISTERED, name.as_bytes()].concat()
}

pub(super) fn registered_value(keyspace: &Keyspace) -> [u8; 8] {
    hidden_api::keyspace_id(keyspace).to_be_bytes()
}

pub(super) fn damaged(path: &Path, detail: String) -> Error {
    Error::Damaged {
        path: path.join(layout::KEYSPACES).display().to_string(),
        detail,
    }
}

/// Opens the dedicated keyspaces and the shared keyspace, whose prefix is empty, and completes interrupted
/// drops. Returns `Damaged` if a registered keyspace is missing.
pub(super) fn open_partitions(
    db: &Database,
    path: &Path,
    meta: &Keyspace,
    memtable_bytes: u64,
) -> Result<BTreeMap<Bytes, Keyspace>> {
    let map_err = |e| map_error(path, e);
    let mut registered = BTreeSet::new();
    for row in meta.prefix(meta::REGISTERED) {
        let key = row.key().map_err(map_err)?;
        registered.insert(String::from_utf8_lossy(&key[meta::REGISTERED.len()..]).into_owned());
    }
    let mut map = BTreeMap::new();
    for name in db.list_keyspace_names() {
        let name: &str = &name;
        if [META_NAME, DEFAULT_NAME].contains(&name) {
            continue;
        }
        if [LOCKS_NAME, STATUS_NAME].contains(&name) {
            registered.remove(name);
            continue;
        }
        let prefix = prefix_of(name.as_bytes()).or((name == SHARED_NAME).then(Vec::new));
        let Some(prefix) = prefix.map(Bytes::from) else {
            return Err(damaged(
                path,
                format!("found a keyspace with the unrecognized name {name:?}"),
            ));
        };
        let inner = db
            .keyspace(name, || row_options(memtable_bytes))
            .map_err(map_err)?;
        if !registered.remove(name) {
            tracing::info!(name, "completing an interrupted keyspace drop");
            db.delete_keyspace(inner).map_err(map_err)?;
            continue;
        }
        map.insert(prefix, inner);
    }
    match registered.first() {
        None => Ok(map),
        Some(name) => Err(damaged(
            path,
            format!(
                "{} keyspaces are missing, including {name}: their directories or manifest files were \
                 removed",
                registered.len()
            ),
        )),
    }
}

/// Opens the keyspaces for two-phase commit if they exist. If `wanted` is set, missing keyspaces are created.
pub(super) fn open_two_phase(
    db: &Database,
    path: &Path,
    meta: &Keyspace,
    wanted: bool,
) -> fjall::Result<Option<TwoPhaseKeyspaces>> {
    let exist = db.keyspace_exists(LOCKS_NAME) && db.keyspace_exists(STATUS_NAME);
    if !wanted && !exist {
        return Ok(None);
    }
    let open = |name| -> fjall::Result<Keyspace> {
        let keyspace = db.keyspace(name, merges::keyspace_options)?;
        let row = registered_key(name);
        if !meta.contains_key(&row)? {
            layout::sync_new_keyspaces(path)?;
            meta.insert(row, registered_value(&keyspace))?;
        }
        Ok(keyspace)
    };
    Ok(Some(TwoPhaseKeyspaces {
        locks: open(LOCKS_NAME)?,
        status: open(STATUS_NAME)?,
    }))
}
