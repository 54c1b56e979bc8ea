//! Collects the intact batches of damaged journals.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use lsm_tree::{InternalValue, SeqNo, Slice, ValueType};

use super::lost_as_none;
use crate::journal::{self, BatchMark, Item};
use crate::journal_witness::{self, JournalStart};
use crate::map_io;
use ilmenite_store::Result;

/// The unit in which a journal is read, so that an unreadable sector loses only its own batches.
const PAGE_BYTES: usize = 4 << 10;

pub struct JournalWrite {
    pub keyspace: u64,
    pub key: Slice,
    /// `None` is a tombstone.
    pub value: Option<Slice>,
}

pub struct JournalBatch {
    pub writes: Vec<JournalWrite>,
    pub mark: Option<BatchMark>,
    /// The journal that is unreadable between the previous batch and this one.
    pub after_damage: Option<PathBuf>,
    seqno: SeqNo,
}

/// The intact batches of all journals, oldest first. The store bounds the journals' size, so they fit in memory.
#[derive(Default)]
pub struct Journal {
    pub batches: Vec<JournalBatch>,
    /// The journal that is unreadable after the last batch.
    pub damaged_end: Option<PathBuf>,
    /// Whether the directory has a journal, and its newest journal has a batch.
    pub has_end: bool,
    starts: Vec<JournalStart>,
    newest_number: u64,
    /// The positions of the writes, as batch and write, by keyspace id.
    positions: BTreeMap<u64, Vec<(usize, usize)>>,
}

impl Journal {
    pub fn read(store: &Path) -> Result<Journal> {
        let mut all = Journal::default();
        for (number, file) in journal::by_number(store).map_err(|e| map_io(store, &e))? {
            let bytes = read_pages(&file).map_err(|e| map_io(&file, &e))?;
            let mut end = 0;
            for (start, batch) in journal::find_batches(&bytes) {
                let mut writes = Vec::new();
                journal::parse_with(&bytes[start..], |item| writes.push(decode(&item)));
                let Some(writes) = writes.into_iter().collect() else {
                    continue;
                };
                if end == 0 {
                    let seqno = batch.seqno;
                    all.starts.push(JournalStart { number, seqno });
                }
                if start != end {
                    all.damaged_end = Some(file.clone());
                }
                all.push(writes, batch.mark, batch.seqno);
                end = start + batch.len;
            }
            (all.newest_number, all.has_end) = (number, end > 0);
            if bytes.is_empty() || bytes[end..].iter().any(|byte| *byte != 0) {
                all.damaged_end = Some(file);
            }
        }
        Ok(all)
    }

    /// Marks the position of a missing journal as damaged, if the metadata row `witnesses` shows that there is one.
    pub fn mark_gap(&mut self, store: &Path, witnesses: &[u8]) -> Result<()> {
        if let Some((_, seqno)) =
            journal_witness::find_gap(store, witnesses, &self.starts, self.newest_number)?
        {
            let next = self.batches.iter_mut().find(|batch| batch.seqno >= seqno);
            let damage = next.map_or(&mut self.damaged_end, |batch| &mut batch.after_damage);
            damage.get_or_insert_with(|| store.to_owned());
        }
        Ok(())
    }

    fn push(&mut self, writes: Vec<JournalWrite>, mark: Option<BatchMark>, seqno: SeqNo) {
        for (at, write) in writes.iter().enumerate() {
            let positions = self.positions.entry(write.keyspace).or_default();
            positions.push((self.batches.len(), at));
        }
        // A corrupt sequence number must not make a batch look older than the previous one.
        let lowest = self.batches.last().map_or(0, |last| last.seqno.saturating_add(1));
        self.batches.push(JournalBatch {
            writes,
            mark,
            after_damage: self.damaged_end.take(),
            seqno: seqno.max(lowest),
        });
    }

    /// Returns the last write of each key of a keyspace.
    pub(super) fn newest_entries(&self, keyspace: u64) -> BTreeMap<Slice, InternalValue> {
        let mut entries = BTreeMap::new();
        for (batch, at) in self.positions.get(&keyspace).into_iter().flatten() {
            let batch = &self.batches[*batch];
            let JournalWrite { key, value, .. } = &batch.writes[*at];
            let kind = value.as_ref().map_or(ValueType::Tombstone, |_| ValueType::Value);
            let value = value.clone().unwrap_or_else(Slice::empty);
            let entry = InternalValue::from_components(key.clone(), value, batch.seqno, kind);
            entries.insert(key.clone(), entry);
        }
        entries
    }
}

fn decode(item: &Item<'_>) -> Option<JournalWrite> {
    let value = match (item.value, item.uncompressed_len) {
        (Some(stored), Some(len)) => Some(lz4_flex::decompress(stored, len).ok()?.into()),
        (stored, _) => stored.map(Slice::from),
    };
    Some(JournalWrite {
        keyspace: item.keyspace,
        key: item.key.into(),
        value,
    })
}

/// Reads a journal. Unreadable parts are filled with bytes that are neither a batch nor unused space.
fn read_pages(path: &Path) -> std::io::Result<Vec<u8>> {
    let opened = File::open(path).and_then(|file| Ok((file.metadata()?.len(), file)));
    let Some((len, file)) = lost_as_none(opened)? else {
        return Ok(vec![u8::MAX]);
    };
    let mut bytes = vec![0; len as usize];
    for (nth, page) in bytes.chunks_mut(PAGE_BYTES).enumerate() {
        if lost_as_none(file.read_exact_at(page, (nth * PAGE_BYTES) as u64))?.is_none() {
            page.fill(u8::MAX);
        }
    }
    Ok(bytes)
}
