//! Detects a missing journal that fjall cannot have deleted.
//!
//! fjall deletes journals oldest first, and only after all their writes are flushed. Every flush gives a keyspace a
//! new manifest. A *witness* names an unflushed write and the keyspace's manifest at that time. For as long as that
//! manifest is the current one, the write's journal and all later journals must therefore exist. An outdated witness
//! proves nothing, but is never wrong.

use std::path::{Path, PathBuf};

use fjall::{AbstractTree, Keyspace, SeqNo};
use xxhash_rust::xxh3::xxh3_64;

use crate::salvage::keyspace_names;
use crate::{keyspace_list, layout, merges};
use ilmenite_store::Result;

/// The key of the metadata row that holds the witnesses.
pub const KEY: &[u8] = b"journal_witnesses";
/// The number of witnesses in that row. It keeps the row below the size at which a journal compresses values.
const MAX_STORED: usize = 16;
/// The number of a memtable's entries among which the oldest is chosen.
const EXAMINED_ENTRIES: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Witness {
    seqno: SeqNo,
    keyspace: u64,
    /// The hash of the keyspace's name, because a later keyspace can get the same id.
    name_hash: u64,
    manifest: u64,
}

impl Witness {
    fn encode(&self) -> impl Iterator<Item = u8> + use<> {
        let fields = [self.seqno, self.keyspace, self.name_hash, self.manifest];
        fields.into_iter().flat_map(u64::to_be_bytes)
    }

    fn decode_all(row: &[u8]) -> impl Iterator<Item = Witness> {
        let witnesses = row.as_chunks().0.as_chunks().0.iter();
        witnesses.map(|fields: &[[u8; 8]; 4]| {
            let [seqno, keyspace, name_hash, manifest] = fields.map(u64::from_be_bytes);
            Witness {
                seqno,
                keyspace,
                name_hash,
                manifest,
            }
        })
    }
}

/// The witnesses of an open store's keyspaces, oldest first.
#[derive(Default)]
pub struct Witnesses(Vec<Witness>);

impl Witnesses {
    /// Replaces the outdated witnesses, and returns the value of the row.
    pub fn update(&mut self, keyspaces: &[Keyspace]) -> Vec<u8> {
        let witness_of = |keyspace: &Keyspace| {
            // Read the manifest's number first, so that a concurrent flush can only outdate the witness.
            let manifest = merges::version(keyspace);
            let is_current = |known: &&Witness| (known.keyspace, known.manifest) == (keyspace.id(), manifest);
            self.0.iter().find(is_current).copied().or_else(|| {
                let memtable = keyspace.tree.active_memtable();
                let entries = memtable.iter().take(EXAMINED_ENTRIES);
                Some(Witness {
                    seqno: entries.map(|entry| entry.key.seqno).min()?,
                    keyspace: keyspace.id(),
                    name_hash: xxh3_64(keyspace.name().as_bytes()),
                    manifest,
                })
            })
        };
        self.0 = keyspaces.iter().filter_map(witness_of).collect();
        self.0.sort_unstable();
        self.0.iter().take(MAX_STORED).flat_map(Witness::encode).collect()
    }
}

/// A journal that has at least one intact batch.
#[derive(Debug, Clone)]
pub(crate) struct JournalStart {
    pub number: u64,
    /// The sequence number of its first intact batch.
    pub seqno: SeqNo,
}

/// Returns the oldest of `journals` before which a needed journal is missing or empty, as its path and its first
/// sequence number. `row` has the witnesses, `journals` is in ascending order, and `newest` is the number of the
/// newest journal file.
pub(crate) fn find_gap(
    store: &Path,
    row: &[u8],
    journals: &[JournalStart],
    newest: u64,
) -> Result<Option<(PathBuf, SeqNo)>> {
    let (names, _) = keyspace_names(store)?;
    let is_current = |witness: &Witness| {
        let tree = store.join(layout::KEYSPACES).join(witness.keyspace.to_string());
        names.get(&witness.keyspace).map(|name| xxh3_64(name.as_bytes())) == Some(witness.name_hash)
            && keyspace_list::current_manifest(&tree).is_ok_and(|(number, _)| number == witness.manifest)
    };
    let Some(oldest) = Witness::decode_all(row).find(is_current) else {
        return Ok(None);
    };
    // The newest journal is legitimately empty just after its creation.
    let empty_end = JournalStart {
        number: newest,
        seqno: SeqNo::MAX,
    };
    // After an interrupted `journal::join`, the newest journal has the write too.
    let holder = journals.iter().rposition(|start| start.seqno <= oldest.seqno);
    let (earlier, later) = journals.split_at(holder.map_or(0, |at| at + 1));
    let mut previous = earlier.last().map(|start| start.number);
    for start in later.iter().chain([&empty_end]) {
        if previous
            .replace(start.number)
            .is_none_or(|previous| start.number > previous + 1)
        {
            return Ok(Some((layout::journal(store, start.number), start.seqno)));
        }
    }
    Ok(None)
}
