//! Reads what is left of a damaged data directory, without opening fjall and without writing anything.
//!
//! `Journal` holds the intact batches of all journals. `read_keyspace` merges a keyspace's part of them with
//! the intact blocks of its SSTs, and returns the key ranges in which blocks were unreadable. An entry in such a
//! range is missing, or has an older value from another SST.

mod journal;
mod run;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use lsm_tree::merge::Merger;
use lsm_tree::{InternalValue, SeqNo, Slice};
use xxhash_rust::xxh3::xxh3_128;

use crate::journal::BatchMark;
use crate::keyspace_list::{self, ListedSst};
use crate::{journal_witness, layout, map_io};
use ilmenite_store::{Error, Result};
pub use journal::{Journal, JournalBatch, JournalWrite};
use run::RunReader;

/// The id of the keyspace list, and the prefix of its rows that map an id to a name.
const LIST_ID: u64 = 0;
const NAME_ROW: &[u8] = b"n";

/// A range of entry keys in which `file` is unreadable. The bounds are inclusive, and `None` is unbounded.
#[derive(Debug, Clone)]
pub struct UnreadableRange {
    pub first: Option<Slice>,
    pub last: Option<Slice>,
    pub file: PathBuf,
}

impl UnreadableRange {
    fn contains(&self, key: &[u8]) -> bool {
        self.first.as_deref().is_none_or(|first| first <= key)
            && self.last.as_deref().is_none_or(|last| key <= last)
    }
}

/// The newest readable value of a key.
pub struct SalvagedEntry {
    pub key: Slice,
    pub value: Slice,
    /// The position of the write in the order of all writes.
    pub seqno: SeqNo,
}

/// Returns whether an I/O error means that data is lost. Other errors, such as a denied permission, end the
/// salvage, because the data may be intact.
fn is_loss(error: &io::Error) -> bool {
    use rustix::io::Errno;
    Errno::from_io_error(error)
        .is_none_or(|errno| [Errno::NOENT, Errno::NOTDIR, Errno::IO, Errno::BADMSG].contains(&errno))
}

/// Returns `None` instead of an error that means that the file is lost.
fn lost_as_none<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if is_loss(&error) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Returns the names in a directory that are numbers, in ascending order.
fn numbers_in(directory: &Path) -> Result<Vec<u64>> {
    let entries = lost_as_none(fs::read_dir(directory)).map_err(|e| map_io(directory, &e))?;
    let entries = entries.into_iter().flatten().map_while(io::Result::ok);
    let mut numbers: Vec<u64> = entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Returns the ids of the keyspaces that have a directory, in the order of their creation.
pub fn keyspace_ids(store: &Path) -> Result<Vec<u64>> {
    let mut ids = numbers_in(&store.join(layout::KEYSPACES))?;
    ids.retain(|id| *id != LIST_ID);
    Ok(ids)
}

/// Returns the readable names in the keyspace list by id, and whether the whole list was readable.
pub fn keyspace_names(store: &Path) -> Result<(BTreeMap<u64, String>, bool)> {
    let mut names = BTreeMap::new();
    let unreadable = read_keyspace(store, LIST_ID, &Journal::default(), |entry| {
        if let Some(id) = entry.key.strip_prefix(NAME_ROW).and_then(|id| id.try_into().ok()) {
            names.insert(
                u64::from_be_bytes(id),
                String::from_utf8_lossy(&entry.value).into(),
            );
        }
        Ok(())
    })?;
    Ok((names, unreadable.is_empty()))
}

/// The rows about the journals that are in the SSTs of the store's metadata.
#[derive(Default)]
pub struct FlushedMetadata {
    /// The number of the newest commit batch, or 0 if there is none.
    pub batch: u64,
    pub(crate) witnesses: Vec<u8>,
}

/// Reads those rows from the named keyspace. Returns `None` if its SSTs are not all readable.
pub fn flushed_metadata(store: &Path, name: &str) -> Result<Option<FlushedMetadata>> {
    let (names, _) = keyspace_names(store)?;
    let Some((id, _)) = names.into_iter().rfind(|(_, found)| found == name) else {
        return Ok(None);
    };
    let mut flushed = FlushedMetadata::default();
    let unreadable = read_keyspace(store, id, &Journal::default(), |entry| {
        if entry.key == BatchMark::KEY {
            flushed.batch = BatchMark::decode(&entry.value).map_or(0, |mark| mark.number);
        } else if entry.key == journal_witness::KEY {
            flushed.witnesses = entry.value.to_vec();
        }
        Ok(())
    })?;
    Ok(unreadable.is_empty().then_some(flushed))
}

/// Returns the runs of the current manifest, after verifying its checksum.
fn listed_runs(tree: &Path) -> io::Result<Vec<Vec<ListedSst>>> {
    let (_, manifest) = keyspace_list::current_manifest(tree)?;
    let checksum = xxh3_128(&fs::read(&manifest)?).to_le_bytes();
    match fs::read(tree.join(layout::CURRENT))?.get(8..24) == Some(&checksum) {
        true => keyspace_list::runs_of(&manifest),
        false => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Calls `visit` with the readable entries of a keyspace in key order, and returns the unreadable ranges.
pub fn read_keyspace(
    store: &Path,
    id: u64,
    journal: &Journal,
    mut visit: impl FnMut(SalvagedEntry) -> Result<()>,
) -> Result<Vec<UnreadableRange>> {
    let tree = store.join(layout::KEYSPACES).join(id.to_string());
    let unreadable = RefCell::new(Vec::new());
    let runs = match lost_as_none(listed_runs(&tree)).map_err(|e| map_io(&tree, &e))? {
        Some(runs) => runs,
        None => {
            // Without the manifest, neither a missing SST nor an obsolete one can be recognized.
            unreadable.borrow_mut().push(UnreadableRange {
                first: None,
                last: None,
                file: tree.clone(),
            });
            let ids = numbers_in(&tree.join(layout::SSTS))?.into_iter();
            ids.map(|id| {
                vec![ListedSst {
                    id,
                    ..ListedSst::default()
                }]
            })
            .collect()
        }
    };
    let logged = journal.newest_entries(id);
    let mut sources: Vec<Box<dyn Iterator<Item = lsm_tree::Result<InternalValue>>>> = Vec::new();
    let mut flushed = None;
    for run in runs {
        let reader = RunReader::new(&tree, &run, &unreadable);
        flushed = flushed.max(reader.highest_seqno());
        sources.push(Box::new(reader));
    }
    sources.push(Box::new(logged.values().cloned().map(Ok)));
    let mut merged = Merger::new(sources).peekable();
    while let Some(newest) = merged.next() {
        let InternalValue { key, value } =
            newest.map_err(|error| Error::Io(format!("{}: {error}", tree.display())))?;
        let is_same_key = |older: &lsm_tree::Result<InternalValue>| {
            older
                .as_ref()
                .is_ok_and(|older| older.key.user_key == key.user_key)
        };
        let mut versions = 1;
        while merged.next_if(is_same_key).is_some() {
            versions += 1;
        }
        // A flushed entry that only the journal has was deleted since, unless its block is unreadable.
        let is_deleted = versions == 1
            && Some(key.seqno) <= flushed
            && logged.contains_key(&key.user_key)
            && !unreadable
                .borrow()
                .iter()
                .any(|range| range.contains(&key.user_key));
        if !is_deleted && !key.is_tombstone() {
            visit(SalvagedEntry {
                key: key.user_key,
                value,
                seqno: key.seqno,
            })?;
        }
    }
    drop(merged);
    Ok(unreadable.into_inner())
}
