//! The names and outer structure of fjall's files in a data directory.
//!
//! ```text
//! version                       the format marker
//! lock                          fjall's directory lock
//! <number>.jnl                  a journal; the one with the highest number is active
//! keyspaces/<id>/current        the number of the current manifest; id 0 is the keyspace list
//! keyspaces/<id>/v<number>      a manifest, which lists the SSTs of one version of the LSM tree
//! keyspaces/<id>/tables/<id>    an SST
//! ```

use std::path::{Path, PathBuf};
use std::{fs, io};

use ilmenite_base::disk;

pub const VERSION_MARKER: &str = "version";
pub const LOCK: &str = "lock";
pub const KEYSPACES: &str = "keyspaces";
pub const CURRENT: &str = "current";
pub const SSTS: &str = "tables";
pub(super) const MANIFEST_PREFIX: &str = "v";
pub const JOURNAL_EXTENSION: &str = "jnl";
/// The initial length of a journal file, which fjall sets when it creates the file.
pub const JOURNAL_BYTES: u64 = 64 << 20;

/// SSTs and manifests are `sfa` archives, which end with a trailer of this length and magic number.
pub(super) const TRAILER_BYTES: usize = 38;
const TRAILER_MAGIC: &[u8] = b"SFA!";

pub fn is_journal(file_name: &str) -> bool {
    file_name
        .rsplit_once('.')
        .is_some_and(|(_, extension)| extension == JOURNAL_EXTENSION)
}

pub(super) fn journal(store: &Path, number: u64) -> PathBuf {
    store.join(format!("{number}.{JOURNAL_EXTENSION}"))
}

/// Returns the directory of the LSM tree in which fjall lists its keyspaces.
pub fn keyspace_list(store: &Path) -> PathBuf {
    store.join(KEYSPACES).join("0")
}

/// Returns the path of an SST of the LSM tree in the directory `tree`.
pub fn sst(tree: &Path, id: u64) -> PathBuf {
    tree.join(SSTS).join(id.to_string())
}

/// Returns the directories of the store's LSM trees, including that of the keyspace list.
pub(super) fn trees(store: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(store.join(KEYSPACES)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

/// Returns whether any keyspace has an SST.
pub fn has_ssts(store: &Path) -> io::Result<bool> {
    let has_sst = |tree: &PathBuf| fs::read_dir(tree.join(SSTS)).is_ok_and(|mut ssts| ssts.next().is_some());
    let list = keyspace_list(store);
    Ok(trees(store)?.iter().filter(|tree| **tree != list).any(has_sst))
}

/// Makes the directories of new keyspaces durable, which fjall omits.
pub fn sync_new_keyspaces(store: &Path) -> io::Result<()> {
    disk::sync_directory(&store.join(KEYSPACES))
}

/// Makes the current names of all manifests and journals durable. fjall's recovery deletes the files that
/// they do not list, although the previous process may have failed to sync them.
pub fn sync_names(store: &Path) -> io::Result<()> {
    for tree in trees(store)? {
        disk::sync_directory(&tree)?;
    }
    sync_new_keyspaces(store)?;
    disk::sync_directory(store)
}

/// Returns the path of the first SST or manifest that lacks its trailer, or of an empty `current` file.
pub fn find_damaged(store: &Path) -> Option<String> {
    let is_number = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
    let mut folders = vec![store.join(KEYSPACES)];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).ok()?.filter_map(|e| e.ok()) {
            let file = entry.path();
            if file.is_dir() {
                folders.push(file);
                continue;
            }
            let name = entry.file_name();
            let name = name.to_string_lossy();
            let is_manifest = name.strip_prefix(MANIFEST_PREFIX).is_some_and(is_number);
            if (is_number(&name) || is_manifest) && !has_trailer(&file) {
                return Some(file.display().to_string());
            }
            if name == CURRENT && entry.metadata().is_ok_and(|m| m.len() == 0) {
                return Some(file.display().to_string());
            }
        }
    }
    None
}

fn has_trailer(file: &Path) -> bool {
    fs::read(file).is_ok_and(|bytes| {
        bytes
            .len()
            .checked_sub(TRAILER_BYTES)
            .is_some_and(|at| bytes[at..].starts_with(TRAILER_MAGIC))
    })
}
