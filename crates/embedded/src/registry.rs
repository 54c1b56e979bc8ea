//! The engine's own list of its keyspaces, a tree in `keyspaces/0`.
//!
//! The engine writes all of it anew for every other keyspace that comes or goes, and neither removes a former copy while it runs nor
//! ever forgets a dropped keyspace: a thousand tables made and dropped left 9 GB there. It has no way to ask for either, so copies are
//! removed here by its manifest (`lsm-tree`'s `version/recovery.rs` has the format), and the tree is compacted before the engine opens it.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use lsm_tree::config::CompressionPolicy;
use lsm_tree::{AbstractTree, SeqNo, SequenceNumberCounter};

/// Fewer are not worth compacting: a keyspace that is dropped leaves some twenty.
const MAX_TOMBSTONES: u64 = 1000;

pub(crate) fn folder(store: &Path) -> PathBuf {
    store.join("keyspaces").join("0")
}

/// Takes dropped keyspaces out of it. The caller has locked the directory, and the engine is not open.
pub(crate) fn compact(store: &Path) -> lsm_tree::Result<()> {
    let folder = folder(store);
    // New, or damaged, which the engine will say.
    if !folder.join("current").exists() {
        return Ok(());
    }
    let tree = lsm_tree::Config::new(
        folder,
        SequenceNumberCounter::default(),
        SequenceNumberCounter::default(),
    )
    .data_block_compression_policy(CompressionPolicy::disabled())
    .open()?;
    if tree.tombstone_count() > MAX_TOMBSTONES {
        tree.major_compact(u64::MAX, SeqNo::MAX)?;
    }
    Ok(())
}

/// Removes all but its newest copy. The caller sees to it that no keyspace is made or dropped meanwhile.
pub(crate) fn sweep(store: &Path) {
    if let Err(error) = remove_former(&folder(store)) {
        tracing::warn!(%error, "former lists of the engine's keyspaces stay until the next start");
    }
}

fn remove_former(folder: &Path) -> io::Result<()> {
    let version = u64::from_le_bytes(bytes(&mut fs::File::open(folder.join("current"))?)?);
    let live = tables_of(&folder.join(format!("v{version}")))?;
    // What is newer than all of them may be of a version that the engine failed to finish.
    let newest = live.last().copied().unwrap_or_default();
    remove_numbered(&folder.join("tables"), "", |id| {
        id < newest && !live.contains(&id)
    })?;
    remove_numbered(folder, "v", |id| id < version)
}

fn remove_numbered(folder: &Path, prefix: &str, is_former: impl Fn(u64) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let number = entry
            .file_name()
            .to_str()
            .and_then(|name| name.strip_prefix(prefix)?.parse().ok());
        if number.is_some_and(&is_former) {
            // The engine may have it open still, which would keep its room on the disk.
            let file = fs::OpenOptions::new().write(true).open(entry.path())?;
            fs::remove_file(entry.path())?;
            file.set_len(0)?;
        }
    }
    Ok(())
}

fn tables_of(manifest: &Path) -> io::Result<BTreeSet<u64>> {
    let other_format = || io::Error::other("a manifest of another format");
    let archive = sfa::Reader::new(manifest).map_err(io::Error::other)?;
    let mut section = archive
        .toc()
        .section(b"tables")
        .ok_or_else(other_format)?
        .buf_reader(manifest)?;
    let mut tables = BTreeSet::new();
    let [levels] = bytes(&mut section)?;
    for _ in 0..levels {
        let [runs] = bytes(&mut section)?;
        for _ in 0..runs {
            for _ in 0..u32::from_le_bytes(bytes(&mut section)?) {
                tables.insert(u64::from_le_bytes(bytes(&mut section)?));
                // The kind of its checksum, the checksum, a sequence number.
                bytes::<{ 1 + 16 + 8 }>(&mut section)?;
            }
        }
    }
    match section.read(&mut [0])? {
        0 => Ok(tables),
        _ => Err(other_format()),
    }
}

fn bytes<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}
