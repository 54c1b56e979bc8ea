//! What names a node and what it stands on: its cluster, its directory, its machine.

use std::path::Path;

use ilmenite_base::rng;
use ilmenite_store::{Check, CommitOptions, Error, StoreRef, run_txn};

const CLUSTER_KEY: &[u8] = b"i/cluster";

/// Names this cluster among others that share an object store.
pub(crate) async fn cluster_id(store: &StoreRef) -> Result<String, Error> {
    made_once(store, CLUSTER_KEY).await
}

/// For a copy of a store that is to run beside it: it would take the other's objects for its own, and delete them.
pub async fn become_another_cluster(store: &StoreRef) -> Result<(), Error> {
    let forgotten = ilmenite_backup::forget_places(store).await;
    forgotten.map_err(|error| Error::Io(error.to_string()))?;
    run_txn(store, CommitOptions::default(), |txn| {
        Box::pin(async move { txn.delete(CLUSTER_KEY, Check::None) })
    })
    .await
}

/// By which nodes of a cluster know each other: only who reads the store has it.
pub async fn cluster_secret(store: &StoreRef) -> Result<String, Error> {
    made_once(store, b"i/secret").await
}

/// By which nodes encrypt what they send each other of rows. The other one is sent itself.
pub async fn shuffle_secret(store: &StoreRef) -> Result<String, Error> {
    made_once(store, b"i/shuffle-secret").await
}

/// Drawn by whoever needs it first, and the same for all from then on.
async fn made_once(store: &StoreRef, key: &'static [u8]) -> Result<String, Error> {
    run_txn(store, CommitOptions::default(), |txn| {
        Box::pin(async move {
            if let Some(id) = txn.get(key).await? {
                return Ok(String::from_utf8_lossy(&id).into_owned());
            }
            let id = rng::hex_id();
            txn.put(key, id.clone(), Check::Unchanged)?;
            Ok::<_, Error>(id)
        })
    })
    .await
}

/// Names the directory since the machine's start: what is sorted there is on this disk and no other, and not synced.
pub fn local_id(dir: &Path) -> Result<String, Error> {
    // Where it is not known, every start counts as the machine's.
    let boot_id =
        std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_else(|_| rng::hex_id());
    Ok(format!("{}@{}", directory_id(dir)?, boot_id.trim()))
}

/// Of a [`local_id`], what stays when the machine starts again.
pub fn directory_of(local_id: &str) -> &str {
    local_id
        .split_once('@')
        .map_or(local_id, |(directory, _)| directory)
}

/// Names the directory, once and for all.
fn directory_id(dir: &Path) -> Result<String, Error> {
    let path = dir.join("node-id");
    let failed = |e: std::io::Error| Error::Io(format!("{}: {e}", path.display()));
    match std::fs::read_to_string(&path) {
        Ok(id) if !id.trim().is_empty() => Ok(id.trim().to_owned()),
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(failed(e)),
        _ => {
            let id = rng::hex_id();
            std::fs::create_dir_all(dir).map_err(failed)?;
            std::fs::write(&path, &id).map_err(failed)?;
            Ok(id)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_has_one_id_until_the_machine_starts_again() {
        let dir = tempfile::tempdir().unwrap();
        let id = local_id(dir.path()).unwrap();
        assert_eq!(local_id(dir.path()).unwrap(), id);
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
        assert!(id.ends_with(boot_id.trim()), "{id}");
        assert_ne!(local_id(&dir.path().join("another")).unwrap(), id);
    }
}
