//! Finds and logs the corrupt files of suspect keyspaces, and the tables and indexes that they affect.

use fjall::Keyspace;

use super::ADVICE;
use crate::keyspaces::{ALL_ENTRIES, Keyspaces};
use crate::shutdown::Shutdown;
use ilmenite_fjall_internals::{hidden_api, sst_files};

/// Searches the keyspaces in which corruption was encountered since the last call.
pub(crate) fn run(keyspaces: &Keyspaces, shutdown: &Shutdown) {
    let damage = &keyspaces.compactions.damage;
    let due = damage.take_due();
    if due.is_empty() {
        return;
    }
    for keyspace in keyspaces.of_engine() {
        let id = hidden_api::keyspace_id(&keyspace);
        if !due.contains(&id) {
            continue;
        }
        let files = sst_files::find_corrupt(&keyspace, || shutdown.has_begun());
        damage.set_file(id, files.first().cloned());
        if files.is_empty() {
            continue;
        }
        let affected = affected(keyspaces, &keyspace, shutdown).join(", ");
        for file in files {
            tracing::error!(file = %file.display(), %affected, "a data file is corrupt; {ADVICE}");
        }
    }
}

/// Names the contents of a dedicated keyspace, or the partitions of the shared keyspace that cannot be read.
fn affected(keyspaces: &Keyspaces, corrupt: &Keyspace, shutdown: &Shutdown) -> Vec<String> {
    let damage = &keyspaces.compactions.damage;
    let mut partitions = keyspaces.all();
    partitions.retain(|partition| partition.inner == *corrupt);
    if partitions.is_empty() {
        return vec![format!("the internal keyspace `{}`", &**corrupt.name())];
    }
    partitions.retain(|partition| {
        let is_unreadable = || {
            let mut entries = partition.range(&keyspaces.db.snapshot(), ALL_ENTRIES);
            entries.any(|entry| entry.is_err())
        };
        !partition.is_shared() || (!shutdown.has_begun() && is_unreadable())
    });
    let names = partitions.iter().map(|partition| damage.name(&partition.prefix));
    names.collect()
}
