//! Copies the readable data of a damaged directory into a new one, and reports what was lost.
//!
//! 1. `inventory` reads the metadata rows, and finds out which keyspace holds which partition.
//! 2. `commits` finds the stretches of the journal in which acknowledged commits may be missing.
//! 3. `writer` loads each partition's readable entries into a `Replica`, as if they were a base backup. An
//!    interrupted salvage therefore leaves a directory that refuses to open.

mod commits;
mod inventory;
mod writer;

use std::path::{Path, PathBuf};

use crate::keyspaces::{
    DEFAULT_NAME, LOCKS_NAME, META_NAME, SHARED_NAME, STATUS_NAME, keyspace_name, prefix_of,
};
use crate::log::base_backup::COPIED;
use crate::options::EmbeddedOptions;
use crate::{format, meta, watermark};
use ilmenite_fjall_internals::salvage::{Journal, UnreadableRange, read_keyspace};
use ilmenite_fjall_internals::{layout, map_io};
use ilmenite_store::{Error, Result, Timestamp};
use inventory::Inventory;
use writer::SalvageWriter;

/// A part of a damaged store that could not be copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Loss {
    /// Keys of a partition may be missing or have outdated values. The prefix is empty for the keys outside all
    /// partitions. The bounds are inclusive, and `None` is the start or end of the partition.
    Keys {
        prefix: Vec<u8>,
        first: Option<Vec<u8>>,
        last: Option<Vec<u8>>,
        file: PathBuf,
    },
    /// Commits between these timestamps may be missing. `None` means that the bound is not known.
    Commits {
        after: Option<Timestamp>,
        before: Option<Timestamp>,
        file: PathBuf,
    },
    /// The store's own metadata is incomplete. Any partition may be missing, or show uncommitted writes.
    Metadata { file: PathBuf },
}

impl Loss {
    /// Describes the loss of the entries from `first` to `last` in the partition with this prefix.
    fn from_entries(prefix: &[u8], first: Option<&[u8]>, last: Option<&[u8]>, file: &Path) -> Loss {
        Loss::Keys {
            prefix: prefix.to_vec(),
            first: first.and_then(|entry| user_key(prefix, entry)),
            last: last.and_then(|entry| user_key(prefix, entry)),
            file: file.to_owned(),
        }
    }

    /// Returns whether this is a loss of keys whose range includes `key`, of the partition with this prefix.
    pub(crate) fn includes(&self, partition: &[u8], key: &[u8]) -> bool {
        matches!(self, Loss::Keys { prefix, first, last, .. } if prefix == partition
            && first.as_deref().is_none_or(|first| first <= key)
            && last.as_deref().is_none_or(|last| key <= last))
    }
}

fn user_key(prefix: &[u8], entry: &[u8]) -> Option<Vec<u8>> {
    let (stored, _) = format::split(entry)?;
    let mut key = [prefix, stored].concat();
    (!prefix.is_empty() || format::decode_default(stored, &mut key)).then_some(key)
}

/// Copies what is readable in the data directory `from` to the empty or missing directory `to`, and returns the
/// losses. It never writes to `from`. This call blocks.
pub fn salvage(from: &Path, to: &Path, options: &EmbeddedOptions) -> Result<Vec<Loss>> {
    check_directories(from, to)?;
    let _lock = watermark::lock_read_only(from)?;
    let mut journal = Journal::read(from)?;
    let inventory = Inventory::read(from, &journal)?;
    if let Some(witnesses) = inventory.rows.get(meta::JOURNAL_WITNESSES) {
        journal.mark_gap(from, witnesses)?;
    }
    let mut losses = commits::find_gaps(from, &journal, &inventory);
    let unreadable = inventory.unreadable.iter().cloned();
    losses.extend(unreadable.map(|file| Loss::Metadata { file }));
    // A keyspace without its row is being dropped, unless the row was lost.
    let is_registry_complete = losses.is_empty();
    let mut salvage = Salvage {
        from,
        journal: &journal,
        inventory: &inventory,
        writer: SalvageWriter::new(to, options)?,
        losses,
    };
    for (id, name) in &inventory.names {
        let prefix = prefix_of(name.as_bytes());
        let has_slot = |prefix: &Vec<u8>| inventory.slots.values().any(|shared| shared == prefix);
        let is_live = name == DEFAULT_NAME
            || inventory.registered.contains(name)
            || (!is_registry_complete && !prefix.as_ref().is_some_and(has_slot));
        match (name.as_str(), prefix) {
            _ if !is_live => {}
            (LOCKS_NAME | STATUS_NAME, _) => salvage.copy_unversioned(*id, name)?,
            (SHARED_NAME, _) => salvage.copy_shared(*id)?,
            (_, Some(prefix)) => salvage.copy_dedicated(*id, name, &prefix)?,
            _ => {}
        }
    }
    salvage.report_missing_keyspaces();
    salvage.finish()
}

fn check_directories(from: &Path, to: &Path) -> Result<()> {
    let source = from.canonicalize().map_err(|e| map_io(from, &e))?;
    let invalid = |path: &Path, why: &str| Err(Error::Invalid(format!("{}: {why}", path.display())));
    if !source.join(layout::KEYSPACES).is_dir() {
        return invalid(
            from,
            "this is not an Ilmenite data directory, or it has lost all its keyspaces",
        );
    }
    let target = std::path::absolute(to).map_err(|e| map_io(to, &e))?;
    for ancestor in target.ancestors() {
        match ancestor.canonicalize() {
            Ok(existing) if existing.starts_with(&source) => {
                return invalid(to, "the new directory must be outside the damaged one");
            }
            Ok(_) => break,
            Err(_) if ancestor.ends_with("..") => {
                return invalid(to, "the path has '..' after a directory that does not exist");
            }
            Err(_) => {}
        }
    }
    let mut entries = std::fs::read_dir(to).into_iter().flatten().flatten();
    match entries.any(|entry| entry.file_name() != "lost+found") {
        true => invalid(to, "the directory is not empty; salvage into an empty directory"),
        false => Ok(()),
    }
}

struct Salvage<'s> {
    from: &'s Path,
    journal: &'s Journal,
    inventory: &'s Inventory,
    writer: SalvageWriter,
    losses: Vec<Loss>,
}

impl Salvage<'_> {
    fn copy_unversioned(&mut self, id: u64, name: &str) -> Result<()> {
        self.writer.begin(name)?;
        let unreadable = read_keyspace(self.from, id, self.journal, |entry| {
            self.writer.add_row(&entry.key, &entry.value)
        })?;
        let files = unreadable.into_iter().map(|range| range.file);
        self.losses.extend(files.map(|file| Loss::Metadata { file }));
        Ok(())
    }

    fn copy_dedicated(&mut self, id: u64, name: &str, prefix: &[u8]) -> Result<()> {
        self.writer.begin(name)?;
        let unreadable = read_keyspace(self.from, id, self.journal, |entry| {
            self.writer.add_version(entry.key, entry.value)
        })?;
        for UnreadableRange { first, last, file } in unreadable {
            self.losses.push(Loss::from_entries(
                prefix,
                first.as_deref(),
                last.as_deref(),
                &file,
            ));
        }
        Ok(())
    }

    fn copy_shared(&mut self, id: u64) -> Result<()> {
        let (slots, mut current) = (&self.inventory.slots, None);
        let unreadable = read_keyspace(self.from, id, self.journal, |entry| {
            let live = entry.key.first_chunk().and_then(|slot| slots.get_key_value(slot));
            let Some((slot, prefix)) = live else {
                return Ok(());
            };
            if current.replace(slot) != Some(slot) {
                self.writer.begin(&keyspace_name(prefix))?;
            }
            self.writer
                .add_version(entry.key[slot.len()..].into(), entry.value)
        })?;
        unreadable.iter().for_each(|range| self.report_slots(range));
        Ok(())
    }

    /// Reports the part of each slot that overlaps an unreadable range of the shared keyspace.
    fn report_slots(&mut self, range: &UnreadableRange) {
        let (first, last) = (range.first.as_deref(), range.last.as_deref());
        for (slot, prefix) in &self.inventory.slots {
            let begins_later = first.is_some_and(|first| first > &slot[..] && !first.starts_with(slot));
            if !begins_later && last.is_none_or(|last| last >= &slot[..]) {
                let [first, last] = [first, last].map(|bound| bound?.strip_prefix(slot));
                self.losses
                    .push(Loss::from_entries(prefix, first, last, &range.file));
            }
        }
    }

    /// Reports the keyspaces that should exist, but to which no directory could be assigned.
    fn report_missing_keyspaces(&mut self) {
        let inventory = self.inventory;
        let expected = inventory.registered.iter().map(String::as_str);
        let found: std::collections::BTreeSet<&str> = inventory.names.values().map(String::as_str).collect();
        for name in expected.filter(|name| !found.contains(name)) {
            let file = layout::keyspace_list(self.from);
            match prefix_of(name.as_bytes()) {
                Some(prefix) => self.losses.push(Loss::from_entries(&prefix, None, None, &file)),
                None if name == SHARED_NAME => self.report_slots(&UnreadableRange {
                    first: None,
                    last: None,
                    file,
                }),
                None => self.losses.push(Loss::Metadata { file }),
            }
        }
    }

    fn finish(mut self) -> Result<Vec<Loss>> {
        let rows = &self.inventory.rows;
        self.writer.begin(META_NAME)?;
        for (key, value) in rows {
            if COPIED.iter().any(|prefix| key.starts_with(prefix)) {
                self.writer.add_row(key, value)?;
            }
        }
        let deletions = rows.iter().filter(|(key, _)| key.starts_with(meta::DELETING));
        let bound = rows.get(meta::TIMESTAMP_BOUND).and_then(|row| row.first_chunk());
        let bound = bound.map_or(Timestamp::ZERO, |bytes| Timestamp(u64::from_be_bytes(*bytes)));
        for (name, entry) in self
            .writer
            .finish(deletions.map(|(_, record)| &record[..]), bound)?
        {
            let prefix = prefix_of(name.as_bytes()).unwrap_or_default();
            let key = user_key(&prefix, &entry).unwrap_or_default();
            if !self.losses.iter().any(|loss| loss.includes(&prefix, &key)) {
                self.losses
                    .push(Loss::from_entries(&prefix, Some(&entry), Some(&entry), self.from));
            }
        }
        self.losses.dedup();
        Ok(self.losses)
    }
}
