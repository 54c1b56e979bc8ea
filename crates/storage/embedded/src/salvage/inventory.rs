//! Reads the metadata rows of a damaged directory, and finds the name of each keyspace.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use fjall::Slice;

use crate::keyspaces::{DEFAULT_NAME, META_NAME, SHARED_NAME, prefix_of};
use crate::{directory_format, meta};
use ilmenite_fjall_internals::salvage::{
    Journal, flushed_metadata, keyspace_ids, keyspace_names, read_keyspace,
};
use ilmenite_store::Result;

/// The ids of the two keyspaces that every store creates first.
const META_ID: u64 = 1;
const DEFAULT_ID: u64 = 2;

pub(super) struct Inventory {
    /// The names of the keyspaces by id.
    pub names: BTreeMap<u64, String>,
    /// The metadata rows.
    pub rows: BTreeMap<Vec<u8>, Slice>,
    /// The names of the keyspaces that have a metadata row.
    pub registered: BTreeSet<String>,
    /// The key prefixes of the shared keyspace's partitions, by slot.
    pub slots: BTreeMap<[u8; 8], Vec<u8>>,
    /// The number of the newest commit batch that needs no journal for its metadata, if it is known.
    pub flushed_batch: Option<u64>,
    /// The files from which metadata rows are missing.
    pub unreadable: Vec<PathBuf>,
}

impl Inventory {
    /// Returns `NewerFormat` if this program cannot read the directory.
    pub(super) fn read(store: &Path, journal: &Journal) -> Result<Inventory> {
        let (mut names, has_all_names) = keyspace_names(store)?;
        names.extend([(META_ID, META_NAME.into()), (DEFAULT_ID, DEFAULT_NAME.into())]);
        let (mut rows, mut slots, mut registered) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
        let unreadable = read_keyspace(store, META_ID, journal, |entry| {
            if let Some(name) = entry.key.strip_prefix(meta::REGISTERED) {
                let name = String::from_utf8_lossy(name).into_owned();
                if let Some(id) = entry.value.first_chunk().filter(|_| !has_all_names) {
                    names
                        .entry(u64::from_be_bytes(*id))
                        .or_insert_with(|| name.clone());
                }
                registered.push((entry.seqno, name));
            }
            if let Some((prefix, slot)) = entry.key.strip_prefix(meta::SLOT).zip(entry.value.first_chunk()) {
                slots.insert(*slot, prefix.to_vec());
            }
            rows.insert(entry.key.to_vec(), entry.value);
            Ok(())
        })?;
        if let Some(row) = rows.get(meta::FORMAT) {
            directory_format::version_in(store, row)?;
        }
        let mut unreadable: Vec<_> = unreadable.into_iter().map(|range| range.file).collect();
        if rows.contains_key(meta::REPLICA) && !rows.contains_key(meta::LOG_POSITION) {
            // The directory is a replica that has not finished loading its base backup.
            unreadable.push(store.to_owned());
        }
        registered.sort();
        let registered = registered.into_iter().map(|(_, name)| name);
        if !has_all_names && unreadable.is_empty() {
            infer_names(&mut names, &keyspace_ids(store)?, registered.clone());
        }
        Ok(Inventory {
            names,
            rows,
            registered: registered.collect(),
            slots,
            flushed_batch: flushed_metadata(store, META_NAME)?.map(|flushed| flushed.batch),
            unreadable,
        })
    }

    /// Returns whether the keys of this keyspace end with a timestamp.
    pub(super) fn is_versioned(&self, id: u64) -> bool {
        let name = self.names.get(&id);
        name.is_some_and(|name| name == SHARED_NAME || prefix_of(name.as_bytes()).is_some())
    }
}

/// Completes the names from a damaged keyspace list, for the rows of earlier releases, which have no ids.
/// Keyspaces are registered in the order of their ids, so the directories and the registered names can be paired
/// if there are equally many and no known name disagrees.
fn infer_names(
    names: &mut BTreeMap<u64, String>,
    ids: &[u64],
    registered: impl ExactSizeIterator<Item = String>,
) {
    let ids = &ids[ids.partition_point(|id| *id <= DEFAULT_ID)..];
    if ids.len() != registered.len() {
        return;
    }
    let pairs: Vec<_> = ids.iter().copied().zip(registered).collect();
    if pairs
        .iter()
        .all(|(id, name)| names.get(id).is_none_or(|known| known == name))
    {
        names.extend(pairs);
    }
}
