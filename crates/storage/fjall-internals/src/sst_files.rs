//! Verifies and deletes the SST files of a keyspace.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use fjall::{AbstractTree, Database, Keyspace, LsmError, SeqNo};
use lsm_tree::Table;
use xxhash_rust::xxh3::Xxh3Default;

use super::{keyspace_list, layout};
use ilmenite_base::background;

const READ_BYTES: usize = 256 << 10;

/// The corruption of a block in a known file. It travels inside an I/O error, because fjall's errors have no
/// place for a path.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
struct CorruptSst {
    file: PathBuf,
    cause: String,
}

/// Describes an error that is not an I/O error, and therefore means corruption.
pub fn describe(error: &LsmError) -> String {
    match error {
        LsmError::ChecksumMismatch { .. } => "a block does not match its checksum".into(),
        other => format!("{other:?}"),
    }
}

/// Attaches the file's path to the error of a read in that file, if the error means corruption.
pub(super) fn with_file(error: LsmError, file: &Path) -> LsmError {
    let cause = match &error {
        LsmError::Io(error) if error.kind() == ErrorKind::UnexpectedEof => error.to_string(),
        LsmError::Io(_) => return error,
        other => describe(other),
    };
    let file = file.to_owned();
    LsmError::Io(io::Error::new(ErrorKind::InvalidData, CorruptSst { file, cause }))
}

/// Returns the path that `with_file` attached to the error.
pub fn named_in(error: &fjall::Error) -> Option<PathBuf> {
    let fjall::Error::Storage(LsmError::Io(error)) = error else {
        return None;
    };
    Some(error.get_ref()?.downcast_ref::<CorruptSst>()?.file.clone())
}

/// Returns the SSTs that cannot be read or do not match the checksums in the manifest. It reads the whole
/// keyspace, unless `is_cancelled` ends it early.
pub fn find_corrupt(keyspace: &Keyspace, is_cancelled: impl Fn() -> bool) -> Vec<PathBuf> {
    let version = keyspace.tree.current_version();
    let is_corrupt = |table: &&Table| checksum(&table.path).ok() != Some(table.checksum().into_u128());
    let tables = version.iter_tables().take_while(|_| !is_cancelled());
    tables.filter(is_corrupt).map(|t| t.path.to_path_buf()).collect()
}

/// Returns the first SST of a closed store that does not match its checksum. It may read the whole store.
pub fn find_corrupt_in_closed(store: &Path) -> Option<PathBuf> {
    let mut folders = fs::read_dir(store.join(layout::KEYSPACES)).ok()?.flatten();
    folders.find_map(|folder| {
        let (_, manifest) = keyspace_list::current_manifest(&folder.path()).ok()?;
        let mut listed = keyspace_list::checksums_of(&manifest).ok()?.into_iter();
        listed.find_map(|(id, expected)| {
            let file = layout::sst(&folder.path(), id);
            checksum(&file)
                .is_ok_and(|actual| actual != expected)
                .then_some(file)
        })
    })
}

fn checksum(path: &Path) -> io::Result<u128> {
    let (mut file, mut hasher) = (File::open(path)?, Xxh3Default::new());
    let mut buffer = vec![0; READ_BYTES];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hasher.digest128()),
            read => hasher.update(&buffer[..read]),
        }
        background::yield_if_due();
    }
}

/// Returns whether a failed change of the keyspace's SSTs has reached the disk. The next change would then
/// overwrite the current manifest in place.
pub fn is_manifest_ahead(keyspace: &Keyspace) -> io::Result<bool> {
    // The disk is read first, because `current_version` waits for a change that is in progress.
    let (on_disk, _) = keyspace_list::current_manifest(keyspace.path())?;
    Ok(on_disk > keyspace.tree.current_version().id())
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Deletes and closes the SSTs of a dropped keyspace, which nobody may read any more. Returns `false` if
/// fjall may still be using the files, in which case the caller must try again.
///
/// fjall itself would delete the files only when no journal refers to the keyspace any more. Even then it
/// would keep them open in its descriptor cache, so that the file system could not reuse their space.
pub fn delete_dropped(db: &Database, keyspace: &Keyspace) -> fjall::Result<bool> {
    let tree = &keyspace.tree;
    if db.active_compactions() > 0 || tree.sealed_memtable_count() > 0 {
        return Ok(false);
    }
    // An SST that only older versions contain is deleted and closed when these versions are dropped.
    let mut versions = tree.get_version_history_lock();
    versions.maintenance(keyspace.path(), SeqNo::MAX)?;
    drop(versions);
    for table in tree.current_version().iter_tables() {
        remove(&table.path)?;
        if let Some(descriptors) = &tree.tree_config().descriptor_table {
            descriptors.remove_for_table(&(tree.id(), table.id()).into());
        }
    }
    Ok(true)
}

/// Deletes the SSTs with the given ids that do not belong to the keyspace, which are the partial output of
/// failed compactions and ingests. fjall would delete them only at the next startup. Returns `false` if the
/// caller must try again.
///
/// None of the store's compactions or ingests that began before the ids were allocated may still be running.
pub fn delete_orphans(db: &Database, keyspace: &Keyspace, ids: std::ops::Range<u64>) -> io::Result<bool> {
    let tree = &keyspace.tree;
    if db.active_compactions() > 0 {
        return Ok(false);
    }
    // A flush holds this lock until its SSTs are in the current version.
    let flushes = tree.get_flush_lock();
    let mut live: BTreeSet<u64> = tree.current_version().iter_tables().map(Table::id).collect();
    if tree.version_free_list_len() > 0 {
        return Ok(false);
    }
    // The manifest on disk can be ahead of the version in memory, if syncing it failed.
    let (_, manifest) = keyspace_list::current_manifest(keyspace.path())?;
    live.extend(keyspace_list::tables_of(&manifest)?);
    drop(flushes);
    for id in ids.filter(|id| !live.contains(id)) {
        remove(&layout::sst(keyspace.path(), id))?;
    }
    Ok(true)
}
