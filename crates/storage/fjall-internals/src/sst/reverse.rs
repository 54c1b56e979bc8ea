//! Reads SSTs and the memtable directly, in descending key order. Opening fjall's own iterator costs several
//! times as much as the few rows that `MAX` or `ORDER BY … DESC LIMIT` read.

use std::ops::{Bound, Deref, Range};
use std::sync::Arc;

use fjall::{Database, Keyspace, Snapshot};
use lsm_tree::table::block::BlockType;
use lsm_tree::{InternalValue, Memtable, Result, SeqNo, Slice, UserKey, UserValue, ValueType};

use super::block::{BlockEntryIter, IndexBlockIter, Item};
use super::table_file::{TableFile, TreeFiles};
use super::{Run, SstVersionTracker};

/// A value that shares the buffer of its block or memtable.
pub struct SharedValue(Slice, Range<usize>);

impl From<UserValue> for SharedValue {
    fn from(value: UserValue) -> Self {
        let len = value.len();
        SharedValue(value, 0..len)
    }
}

impl Deref for SharedValue {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0[self.1.clone()]
    }
}

/// An entry of a memtable or an SST. A tombstone has no value.
struct Entry {
    key: UserKey,
    seqno: SeqNo,
    value: Option<SharedValue>,
}

/// A merging iterator that returns the newest entry of each key, unless that entry is a tombstone.
pub struct ReverseSstIter {
    seqno: SeqNo,
    from: UserKey,
    end: Option<UserKey>,
    /// The sources that are not exhausted, each with its greatest remaining entry.
    sources: Vec<(Entry, ReverseSource)>,
}

impl ReverseSstIter {
    /// Opens an iterator over the entries from `from` up to but excluding `end`. Returns `None` in the same cases
    /// as [`super::SstIter::open`].
    pub fn open(
        db: &Database,
        keyspace: &Keyspace,
        seen: &SstVersionTracker,
        snapshot: &Snapshot,
        (from, end): (&[u8], Option<&[u8]>),
    ) -> fjall::Result<Option<ReverseSstIter>> {
        let Some((memtable, runs, _)) = seen.contents(db, keyspace, snapshot.seqno()) else {
            return Ok(None);
        };
        let memtable = (!memtable.is_empty()).then(|| {
            let before = end.map(|end| (end.into(), SeqNo::MAX));
            ReverseSource::Memtable(memtable, before)
        });
        let runs = runs.into_iter().map(|run| {
            let is_before_end = |key: &[u8]| end.is_none_or(|end| key < end);
            let first = run.partition_point(|table| **table.metadata.key_range.max() < *from);
            let after = run.partition_point(|table| is_before_end(table.metadata.key_range.min()));
            ReverseSource::Run(Box::new(ReverseRun {
                files: TreeFiles::of(&keyspace.tree),
                run,
                tables: first..after,
                file: None,
                indexes: Vec::new(),
                block: None,
                items: Vec::new(),
                key: Vec::new(),
            }))
        });
        let mut sources = Vec::new();
        for mut source in memtable.into_iter().chain(runs) {
            sources.extend(source.previous(end)?.map(|head| (head, source)));
        }
        Ok(Some(ReverseSstIter {
            seqno: snapshot.seqno(),
            from: from.into(),
            end: end.map(UserKey::from),
            sources,
        }))
    }

    /// Returns the entry with the greatest remaining key.
    pub fn previous(&mut self) -> fjall::Result<Option<(UserKey, SharedValue)>> {
        loop {
            let greatest = self.sources.iter().map(|(head, _)| &head.key).max();
            let Some(key) = greatest.filter(|key| **key >= self.from).cloned() else {
                return Ok(None);
            };
            let mut newest: Option<Entry> = None;
            while let Some(at) = self.sources.iter().position(|(head, _)| head.key == key) {
                let (head, source) = &mut self.sources[at];
                let entry = match source.previous(self.end.as_deref())? {
                    Some(previous) => std::mem::replace(head, previous),
                    None => self.sources.swap_remove(at).0,
                };
                if entry.seqno < self.seqno && newest.as_ref().is_none_or(|other| other.seqno < entry.seqno) {
                    newest = Some(entry);
                }
            }
            if let Some(value) = newest.and_then(|entry| entry.value) {
                return Ok(Some((key, value)));
            }
        }
    }
}

enum ReverseSource {
    /// A memtable, and the key and sequence number before which it continues.
    Memtable(Arc<Memtable>, Option<(UserKey, SeqNo)>),
    Run(Box<ReverseRun>),
}

impl ReverseSource {
    fn previous(&mut self, end: Option<&[u8]>) -> Result<Option<Entry>> {
        let (memtable, before) = match self {
            ReverseSource::Run(run) => return run.previous(end),
            ReverseSource::Memtable(memtable, before) => (memtable, before),
        };
        let bound = before
            .clone()
            .map(|(key, seqno)| InternalValue::from_components(key, [], seqno, ValueType::Value).key);
        let bound = bound.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        Ok(memtable.items.upper_bound(bound).map(|entry| {
            let key = entry.key();
            *before = Some((key.user_key.clone(), key.seqno));
            Entry {
                key: key.user_key.clone(),
                seqno: key.seqno,
                value: (!key.is_tombstone()).then(|| entry.value().clone().into()),
            }
        }))
    }
}

/// A position in a sorted run. Each level has the number of its parts that remain to be read.
struct ReverseRun {
    files: TreeFiles,
    run: Run,
    tables: Range<usize>,
    file: Option<TableFile>,
    /// The top index block of the SST, and the current second-level block if it has two levels.
    indexes: Vec<(IndexBlockIter, usize)>,
    /// The current data block. Its parts are restart intervals, because entries can only be decoded forwards.
    block: Option<(BlockEntryIter, usize)>,
    /// The remaining entries of the current restart interval.
    items: Vec<Item>,
    key: Vec<u8>,
}

impl ReverseRun {
    fn previous(&mut self, end: Option<&[u8]>) -> Result<Option<Entry>> {
        loop {
            if let Some((block, intervals)) = &mut self.block {
                let data = &block.data;
                while let Some(item) = self.items.pop() {
                    if end.is_none_or(|end| item.is_before(data, end)) {
                        item.copy_key(data, &mut self.key);
                        return Ok(Some(Entry {
                            key: self.key[..].into(),
                            seqno: item.seqno,
                            value: (!item.tombstone)
                                .then(|| SharedValue(data.clone(), item.value.0..item.value.1)),
                        }));
                    }
                }
                if *intervals > 0 {
                    *intervals -= 1;
                    self.items.extend(block.interval(*intervals));
                    continue;
                }
            }
            let Some(block) = self.previous_block(end)? else {
                return Ok(None);
            };
            let intervals = block.intervals_before(end);
            self.block = Some((block, intervals));
        }
    }

    fn previous_block(&mut self, end: Option<&[u8]>) -> Result<Option<BlockEntryIter>> {
        loop {
            let depth = self.indexes.len();
            let index = match (&self.file, self.indexes.last_mut()) {
                (_, Some((_, 0))) => {
                    self.indexes.pop();
                    continue;
                }
                (Some(file), Some((index, blocks))) => {
                    *blocks -= 1;
                    let (handle, _) = index.entry(*blocks);
                    if depth == 2 || file.table.regions.index.is_none() {
                        let block = file.block(handle, BlockType::Data, None)?;
                        return Ok(Some(BlockEntryIter::new(block, file.table.global_seqno())));
                    }
                    file.index_block(handle)?
                }
                _ => {
                    let Some(table) = self.tables.next_back().map(|at| &self.run[at]) else {
                        return Ok(None);
                    };
                    self.file
                        .insert(self.files.file(table))
                        .index_block(table.regions.tli)?
                }
            };
            let blocks = index.blocks_before(end);
            self.indexes.push((index, blocks));
        }
    }
}
