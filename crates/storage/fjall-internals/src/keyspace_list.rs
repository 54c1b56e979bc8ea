//! Maintains fjall's internal list of keyspaces and their settings, which is an LSM tree in `keyspaces/0`.
//!
//! fjall rewrites the whole list for every second keyspace that is created or dropped. It never deletes the
//! old copies while it runs, and it never purges dropped keyspaces, so creating and dropping a thousand
//! tables can leave 9 GB there. fjall has no API for either cleanup. This module deletes old copies by
//! reading the tree's manifest (the format is in `lsm-tree`'s `version/recovery.rs`), and compacts the tree
//! before fjall opens it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use lsm_tree::config::CompressionPolicy;
use lsm_tree::{AbstractTree, AnyTree, Guard, SeqNo, SequenceNumberCounter, UserKey};

use super::layout;
use super::merges::WORKER_THRESHOLD;

/// The number of tombstones above which the keyspace list is compacted. Each dropped keyspace leaves about
/// twenty tombstones.
const MAX_TOMBSTONES: u64 = 1000;

/// The end of the key under which fjall stores a keyspace's threshold for merging level 0.
const THRESHOLD_SETTING: &[u8] = b"leveled_l0_threshold";
/// The same for the levels whose SST indexes stay in memory, and its value for no level.
const PINNING_SETTING: &[u8] = b"index_block_pinning_policy";
const NO_PINNING: &[u8] = &[1, 0];
/// The same for the levels whose SSTs have two-level indexes, and its value for all levels but level 0.
const PARTITIONING_SETTING: &[u8] = b"index_block_partitioning_policy";
const BELOW_LEVEL_0: &[u8] = &[2, 0, 1];

/// Opens the list. Returns `None` if the store is new or corrupt, which fjall reports itself. The caller must
/// have locked the directory, and fjall must not be open.
fn open(store: &Path) -> lsm_tree::Result<Option<AnyTree>> {
    let folder = layout::keyspace_list(store);
    if !folder.join(layout::CURRENT).exists() {
        return Ok(None);
    }
    let next_seqno = SequenceNumberCounter::default();
    let tree = lsm_tree::Config::new(folder, next_seqno.clone(), SequenceNumberCounter::default())
        .data_block_compression_policy(CompressionPolicy::disabled())
        .open()?;
    next_seqno.set(tree.get_highest_seqno().map_or(0, |seqno| seqno + 1));
    Ok(Some(tree))
}

/// Purges dropped keyspaces from the list. fjall must not be open.
pub fn compact(store: &Path) -> lsm_tree::Result<()> {
    match open(store)? {
        Some(tree) if tree.tombstone_count() > MAX_TOMBSTONES => tree.major_compact(u64::MAX, SeqNo::MAX),
        _ => Ok(()),
    }
}

/// Returns the keys under which the setting has a value other than `wanted`, in ascending order.
fn differing(tree: &AnyTree, setting: &[u8], wanted: &[u8]) -> lsm_tree::Result<Vec<UserKey>> {
    let mut keys = Vec::new();
    for row in tree.prefix(b"c", SeqNo::MAX, None) {
        let (key, value) = row.into_inner()?;
        if key.ends_with(setting) && *value != *wanted {
            keys.push(key);
        }
    }
    Ok(keys)
}

/// Returns whether fjall's workers would compact any keyspace (see `merges`). fjall must not be open.
pub fn has_worker_merges(store: &Path) -> lsm_tree::Result<bool> {
    match open(store)? {
        Some(tree) => Ok(!differing(&tree, THRESHOLD_SETTING, &[WORKER_THRESHOLD])?.is_empty()),
        None => Ok(false),
    }
}

/// Atomically changes the settings of all keyspaces, so that fjall's workers do not compact them. fjall must
/// not be open.
pub fn disable_worker_merges(store: &Path) -> lsm_tree::Result<()> {
    set_merge_threshold(store, WORKER_THRESHOLD)
}

pub fn set_merge_threshold(store: &Path, threshold: u8) -> lsm_tree::Result<()> {
    set_everywhere(store, THRESHOLD_SETTING, &[threshold])
}

/// Applies the index settings of `merges::keyspace_options` to the keyspaces that older programs created. fjall
/// must not be open.
pub fn upgrade_index_settings(store: &Path) -> lsm_tree::Result<()> {
    set_everywhere(store, PINNING_SETTING, NO_PINNING)?;
    set_everywhere(store, PARTITIONING_SETTING, BELOW_LEVEL_0)
}

fn set_everywhere(store: &Path, setting: &[u8], value: &[u8]) -> lsm_tree::Result<()> {
    let Some(tree) = open(store)? else {
        return Ok(());
    };
    let keys = differing(&tree, setting, value)?;
    if keys.is_empty() {
        return Ok(());
    }
    let mut ingestion = tree.ingestion()?;
    for key in keys {
        ingestion.write(key, value)?;
    }
    ingestion.finish()
}

/// Returns the number of the list's manifest on disk. Creating or dropping a keyspace adds 1, and so does the
/// compaction that may follow.
pub fn version(store: &Path) -> io::Result<u64> {
    Ok(current_manifest(&layout::keyspace_list(store))?.0)
}

/// Deletes all but the newest copy of fjall's keyspace list. The caller must ensure that no keyspace is
/// created or dropped concurrently, and that the last change of the list and its compaction have succeeded.
pub fn sweep(store: &Path) {
    if let Err(error) = remove_former(&layout::keyspace_list(store)) {
        tracing::warn!(%error, "cannot delete old copies of the storage engine's keyspace list; they remain until the next \
             restart");
    }
}

/// Returns the number and path of the current manifest of the LSM tree in `folder`.
pub(super) fn current_manifest(folder: &Path) -> io::Result<(u64, PathBuf)> {
    let number = u64::from_le_bytes(bytes(&mut fs::File::open(folder.join(layout::CURRENT))?)?);
    Ok((
        number,
        folder.join(format!("{}{number}", layout::MANIFEST_PREFIX)),
    ))
}

fn remove_former(folder: &Path) -> io::Result<()> {
    let (version, manifest) = current_manifest(folder)?;
    let live = tables_of(&manifest)?;
    // Keep SSTs whose ids are higher than those of all SSTs in the manifest, because they may belong to a new
    // version of the LSM tree that fjall failed to finish writing.
    let newest = live.last().copied().unwrap_or_default();
    remove_numbered(&folder.join(layout::SSTS), "", |id| {
        id < newest && !live.contains(&id)
    })?;
    remove_numbered(folder, layout::MANIFEST_PREFIX, |id| id < version)
}

fn remove_numbered(folder: &Path, prefix: &str, is_former: impl Fn(u64) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let number = entry
            .file_name()
            .to_str()
            .and_then(|name| name.strip_prefix(prefix)?.parse().ok());
        if number.is_some_and(&is_former) {
            // Truncate the file as well, because fjall may still have it open, which would keep its disk
            // space allocated.
            let file = fs::OpenOptions::new().write(true).open(entry.path())?;
            fs::remove_file(entry.path())?;
            file.set_len(0)?;
        }
    }
    Ok(())
}

/// Returns the ids of the SSTs that a manifest lists.
pub(super) fn tables_of(manifest: &Path) -> io::Result<BTreeSet<u64>> {
    Ok(checksums_of(manifest)?.into_keys().collect())
}

/// Returns the checksums of the SSTs that a manifest lists, by id.
pub(super) fn checksums_of(manifest: &Path) -> io::Result<BTreeMap<u64, u128>> {
    let ssts = runs_of(manifest)?.into_iter().flatten();
    Ok(ssts.map(|sst| (sst.id, sst.checksum)).collect())
}

/// An SST as a manifest lists it.
#[derive(Default)]
pub(super) struct ListedSst {
    pub id: u64,
    pub checksum: u128,
    /// The offset to add to the sequence number of each entry.
    pub global_seqno: SeqNo,
}

/// Returns the sorted runs that a manifest lists.
pub(super) fn runs_of(manifest: &Path) -> io::Result<Vec<Vec<ListedSst>>> {
    let other_format = || io::Error::other("the manifest has an unexpected format");
    let archive = sfa::Reader::new(manifest).map_err(io::Error::other)?;
    let mut section = archive
        .toc()
        .section(b"tables")
        .ok_or_else(other_format)?
        .buf_reader(manifest)?;
    let mut all = Vec::new();
    let [levels] = bytes(&mut section)?;
    for _ in 0..levels {
        let [runs] = bytes(&mut section)?;
        for _ in 0..runs {
            let mut run = Vec::new();
            for _ in 0..u32::from_le_bytes(bytes(&mut section)?) {
                let id = u64::from_le_bytes(bytes(&mut section)?);
                let [_checksum_type] = bytes(&mut section)?;
                run.push(ListedSst {
                    id,
                    checksum: u128::from_le_bytes(bytes(&mut section)?),
                    global_seqno: u64::from_le_bytes(bytes(&mut section)?),
                });
            }
            all.push(run);
        }
    }
    match section.read(&mut [0])? {
        0 => Ok(all),
        _ => Err(other_format()),
    }
}

fn bytes<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}
