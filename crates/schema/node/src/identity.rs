//! Provides the ids of the cluster and of a node's local directory, and the cluster's shared secrets.

use std::path::Path;

use ilmenite_base::rng;
use ilmenite_store::{Check, CommitOptions, Error, StoreRef, run_txn};

const CLUSTER_KEY: &[u8] = b"i/cluster";

/// Returns the id that distinguishes this cluster from others sharing an object store.
pub(crate) async fn cluster_id(store: &StoreRef) -> Result<String, Error> {
    made_once(store, CLUSTER_KEY).await
}

/// Resets the cluster id and backup destinations of a copied store, so that the copy can run alongside the
/// original. Otherwise the copy would treat the original's objects in object storage as its own and delete
/// them.
pub async fn become_another_cluster(store: &StoreRef) -> Result<(), Error> {
    let forgotten = ilmenite_backup::forget_places(store).await;
    forgotten.map_err(|error| Error::Io(error.to_string()))?;
    run_txn(store, CommitOptions::default(), |txn| {
        Box::pin(async move { txn.delete(CLUSTER_KEY, Check::None) })
    })
    .await
}

/// Returns the secret with which the cluster's nodes authenticate to each other. Only processes that can read
/// the store know it.
pub async fn cluster_secret(store: &StoreRef) -> Result<String, Error> {
    made_once(store, b"i/secret").await
}

/// Returns the key with which nodes encrypt the row data that they exchange. It is separate from
/// `cluster_secret`, because that secret is itself sent over the network.
pub async fn shuffle_secret(store: &StoreRef) -> Result<String, Error> {
    made_once(store, b"i/shuffle-secret").await
}

/// Returns the random value stored under `key`, generating it on first use.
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

/// Returns an id for the directory `dir` that changes when the machine reboots. Sort files in the directory
/// exist only on this disk and are not synced, so a reboot may lose them.
pub fn local_id(dir: &Path) -> Result<String, Error> {
    // If the boot id is unavailable, treat every process start as a reboot.
    let boot_id =
        std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_else(|_| rng::hex_id());
    Ok(format!("{}@{}", directory_id(dir)?, boot_id.trim()))
}

/// Returns the directory's permanent id, creating it on first use.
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
    fn a_directory_keeps_its_local_id_until_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let id = local_id(dir.path()).unwrap();
        assert_eq!(local_id(dir.path()).unwrap(), id);
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
        assert!(id.ends_with(boot_id.trim()), "{id}");
        assert_ne!(local_id(&dir.path().join("another")).unwrap(), id);
    }
}
