//! The sources of the direct SST iterator: sorted runs and memtables. SST entries are read in place from
//! their blocks, because the per-entry copies that fjall's iterator makes would dominate the cost of a scan.

use std::collections::VecDeque;
use std::fs::File;
use std::ops::{Bound, Range};
use std::sync::Arc;

use lsm_tree::table::block::BlockType;
use lsm_tree::table::{Block, BlockHandle, GlobalTableId};
use lsm_tree::{
    AbstractTree, AnyTree, Cache, DescriptorTable, InternalValue, Memtable, Result, SeqNo, Table, TreeId,
    UserKey, UserValue, ValueType,
};

use super::block::{BlockEntryIter, IndexBlockIter, Item};
use super::{ReadBounds, Run, is_beyond};
use crate::sst_files::with_file;

/// An iterator over one sorted run or memtable. It returns, in key order, the newest entry of each key below
/// a sequence number.
pub(super) struct Source {
    seqno: SeqNo,
    rest: SourceIter,
    /// The current entry and its full key.
    head: Item,
    key: Vec<u8>,
    ended: bool,
}

enum SourceIter {
    Blocks(Box<Blocks>),
    Memtable(MemtableIter),
}

impl SourceIter {
    #[inline]
    fn next(&mut self) -> Result<Option<Item>> {
        match self {
            SourceIter::Blocks(blocks) => blocks.next(),
            SourceIter::Memtable(recent) => Ok(recent.next()),
        }
    }

    /// Returns the buffer that holds the key and value of the last returned item, which stores only offsets.
    #[inline]
    fn data(&self) -> &[u8] {
        match self {
            SourceIter::Blocks(blocks) => blocks.entries.as_ref().map_or(&[], |entries| &entries.data),
            SourceIter::Memtable(recent) => &recent.data,
        }
    }
}

impl Source {
    /// Creates a merge input for the part of a sorted run that is within the bounds `reach`. Returns `None`
    /// if that part is empty.
    pub(super) fn of_tables(
        run: Run,
        tree: &AnyTree,
        reach: ReadBounds<'_>,
        seqno: SeqNo,
    ) -> Result<Option<Source>> {
        debug_assert!(
            run.is_sorted_by(|a, b| a.metadata.key_range.max() < b.metadata.key_range.min()),
            "tables of one run follow each other"
        );
        let first = run.partition_point(|table| **table.metadata.key_range.max() < *reach.from);
        let wanted =
            run[first..].partition_point(|table| !is_beyond(table.metadata.key_range.min(), reach.end));
        if wanted == 0 {
            return Ok(None);
        }
        let blocks = Blocks {
            tree: tree.id(),
            files: tree.tree_config().descriptor_table.clone(),
            long: reach.is_long.then_some(CacheAdmission {
                admits_none: reach.is_last_pass,
                full_for: 0,
            }),
            run,
            left: first..first + wanted,
            from: reach.from.to_vec(),
            table: None,
            entries: None,
            in_a_row: 0,
        };
        Source::new(SourceIter::Blocks(Box::new(blocks)), seqno)
    }

    /// Creates a merge input for the part of a memtable that is within the bounds `reach`. Returns `None` if
    /// that part is empty.
    pub(super) fn of_memtable(
        memtable: Arc<Memtable>,
        reach: ReadBounds<'_>,
        seqno: SeqNo,
    ) -> Result<Option<Source>> {
        if memtable.is_empty() {
            return Ok(None);
        }
        let recent = MemtableIter {
            memtable,
            behind: (reach.from.to_vec(), SeqNo::MAX),
            end: reach.end.map(UserKey::from),
            ahead: 1,
            is_last: false,
            data: Vec::new(),
            items: VecDeque::new(),
            value: UserValue::empty(),
        };
        Source::new(SourceIter::Memtable(recent), seqno)
    }

    fn new(rest: SourceIter, seqno: SeqNo) -> Result<Option<Source>> {
        let mut source = Source {
            seqno,
            rest,
            head: Item::default(),
            key: Vec::new(),
            ended: false,
        };
        Ok(source.advance()?.then_some(source))
    }

    #[inline]
    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }

    pub(super) fn seqno(&self) -> SeqNo {
        self.head.seqno
    }

    #[inline]
    pub(super) fn value(&self) -> &[u8] {
        let (start, end) = self.head.value;
        match &self.rest {
            SourceIter::Blocks(_) => &self.rest.data()[start..end],
            SourceIter::Memtable(recent) => &recent.value,
        }
    }

    #[inline]
    pub(super) fn is_tombstone(&self) -> bool {
        self.head.tombstone
    }

    /// Returns whether the source is exhausted, in which case it has no current entry.
    #[inline]
    pub(super) fn has_ended(&self) -> bool {
        self.ended
    }

    /// Moves to the next key. Returns `false` at the end.
    pub(super) fn advance(&mut self) -> Result<bool> {
        while let Some(item) = self.rest.next()? {
            if self.accept(item) {
                return Ok(true);
            }
        }
        self.ended = true;
        Ok(false)
    }

    /// Works like `advance`, for a loop that is worth inlining the step within a block.
    #[inline(always)]
    pub(super) fn advance_inline(&mut self) -> Result<bool> {
        if let SourceIter::Blocks(blocks) = &mut self.rest
            && let Some(entries) = &mut blocks.entries
            && let Some(item) = entries.next()
            && self.accept(item)
        {
            return Ok(true);
        }
        self.advance()
    }

    /// Makes an item the current entry, unless it is too new or is an older entry of the current key.
    #[inline(always)]
    fn accept(&mut self, item: Item) -> bool {
        let data = self.rest.data();
        let (prefix, rest) = (
            &data[item.prefix.0..item.prefix.1],
            &data[item.rest.0..item.rest.1],
        );
        if item.seqno >= self.seqno || is_joined(&self.key, prefix, rest) {
            return false;
        }
        debug_assert!(*self.key < *[prefix, rest].concat(), "keys of a source ascend");
        item.copy_key(data, &mut self.key);
        self.head = item;
        true
    }

    /// Advances within the current block while entries are before `limit` and `take` returns `true` for them.
    /// `take` receives the block's data and the entry, and must reject an entry with the same key as the
    /// previous entry.
    #[inline(always)]
    pub(super) fn pass_while(&mut self, limit: Option<&[u8]>, mut take: impl FnMut(&[u8], &Item) -> bool) {
        let SourceIter::Blocks(blocks) = &mut self.rest else {
            return;
        };
        let limit = limit.filter(|limit| !blocks.block_ends_before(limit));
        let Some(entries) = &mut blocks.entries else {
            return;
        };
        let seqno = self.seqno;
        let last = entries.pass_while(|data, item| {
            item.seqno < seqno
                && !item.tombstone
                && limit.is_none_or(|limit| item.is_before(data, limit))
                && take(data, item)
        });
        if let Some(item) = last.and_then(|at| entries.passed(at)) {
            item.copy_key(&entries.data, &mut self.key);
            self.head = item;
        }
    }

    /// Advances to the first key at or after `to`, unless the source is already there.
    pub(super) fn seek(&mut self, to: &[u8]) -> Result<()> {
        if self.ended || *self.key >= *to {
            return Ok(());
        }
        match &mut self.rest {
            SourceIter::Blocks(blocks) => blocks.seek(to),
            SourceIter::Memtable(recent) => recent.seek(to),
        }
        self.advance().map(drop)
    }
}

/// Returns whether `key` equals the concatenation of `prefix` and `rest`.
#[inline]
pub(super) fn is_joined(key: &[u8], prefix: &[u8], rest: &[u8]) -> bool {
    // Adjacent keys usually differ in the first byte of `rest`, so checking that byte first avoids a `memcmp`
    // call.
    key.len() == prefix.len() + rest.len()
        && key.get(prefix.len()) == rest.first()
        && key.ends_with(rest)
        && key.starts_with(prefix)
}

/// The maximum number of memtable entries copied in one chunk during a sequential read.
const MAX_AHEAD: usize = 64;
/// The factor by which each chunk of entries copied from a memtable is larger than the previous chunk. Each
/// chunk starts with a skip list search, which costs more than copying a dozen entries.
const AHEAD_GROWTH: usize = 8;

/// An iterator over a memtable. It copies entries in chunks, because the memtable changes concurrently.
struct MemtableIter {
    memtable: Arc<Memtable>,
    /// The position after which the next chunk starts: the last copied entry, or a position just before the
    /// seek target.
    behind: (Vec<u8>, SeqNo),
    /// The key at which copying can stop (see `ReadBounds::end`). It avoids scanning the millions of
    /// invisible entries that a concurrent bulk load may have added after the range.
    end: Option<UserKey>,
    ahead: usize,
    /// Whether the last chunk reached the end. Entries that were added there since then are newer than the
    /// snapshot.
    is_last: bool,
    /// The keys of the current chunk, and its remaining entries. Values are shared and not copied, because
    /// they may be large and unneeded.
    data: Vec<u8>,
    items: VecDeque<(Item, UserValue)>,
    /// The value of the last returned entry.
    value: UserValue,
}

impl MemtableIter {
    fn seek(&mut self, to: &[u8]) {
        let before = self
            .items
            .partition_point(|(item, _)| item.is_before(&self.data, to));
        self.items.drain(..before);
        if self.items.is_empty() {
            to.clone_into(&mut self.behind.0);
            self.behind.1 = SeqNo::MAX;
            self.ahead = 1;
        }
    }

    #[inline]
    fn next(&mut self) -> Option<Item> {
        if self.items.is_empty() && !self.is_last {
            self.copy_next();
        }
        let (item, value) = self.items.pop_front()?;
        self.value = value;
        Some(item)
    }

    fn copy_next(&mut self) {
        let (key, seqno) = &self.behind;
        let from = if key.is_empty() {
            Bound::Unbounded
        } else {
            let behind = InternalValue::from_components(&key[..], [], *seqno, ValueType::Value);
            Bound::Excluded(behind.key)
        };
        let data = &mut self.data;
        data.clear();
        for entry in self
            .memtable
            .items
            .range((from, Bound::Unbounded))
            .take(self.ahead)
            .take_while(|entry| !is_beyond(&entry.key().user_key, self.end.as_deref()))
        {
            let (key, start) = (entry.key(), data.len());
            data.extend_from_slice(&key.user_key);
            let item = Item {
                rest: (start, data.len()),
                seqno: key.seqno,
                tombstone: key.is_tombstone(),
                ..Item::default()
            };
            self.items.push_back((item, entry.value().clone()));
        }
        if let Some((last, _)) = self.items.back() {
            data[last.rest.0..last.rest.1].clone_into(&mut self.behind.0);
            self.behind.1 = last.seqno;
        }
        self.is_last = self.items.len() < self.ahead;
        self.ahead = (AHEAD_GROWTH * self.ahead).min(MAX_AHEAD);
    }
}

/// An iterator over the data blocks of the SSTs in a sorted run.
struct Blocks {
    tree: TreeId,
    files: Files,
    /// The state that lets a long scan cache its blocks only while the block cache has free space. It is
    /// `None` for other reads.
    long: Option<CacheAdmission>,
    run: Run,
    /// The indexes of the run's SSTs that remain to be read.
    left: Range<usize>,
    /// The seek target. Entries before it are skipped.
    from: Vec<u8>,
    table: Option<OpenTable>,
    /// The iterator over the current data block.
    entries: Option<BlockEntryIter>,
    /// The number of consecutive blocks opened since the last seek to another block.
    in_a_row: u8,
}

/// fjall's cache of open SST file descriptors.
type Files = Option<Arc<DescriptorTable>>;

struct OpenTable {
    file: TableFile,
    index: IndexBlockIter,
    /// The current second-level index block, if the SST has a two-level index.
    second: Option<IndexBlockIter>,
}

impl Blocks {
    /// Returns whether the current data block ends before `to`.
    #[inline]
    fn block_ends_before(&self, to: &[u8]) -> bool {
        let ends_before = |open: &OpenTable| open.second.as_ref().unwrap_or(&open.index).ends_before(to);
        self.table.as_ref().is_none_or(ends_before)
    }

    fn seek(&mut self, to: &[u8]) {
        if self.entries.is_some()
            && !self.block_ends_before(to)
            && let Some(entries) = &mut self.entries
        {
            return entries.seek(to);
        }
        (self.entries, self.in_a_row) = (None, 0);
        to.clone_into(&mut self.from);
        let ends_before = |table: &Table| **table.metadata.key_range.max() < *to;
        if self
            .table
            .as_ref()
            .is_none_or(|open| ends_before(&open.file.table))
        {
            self.table = None;
            self.left.start += self.run[self.left.clone()].partition_point(ends_before);
        }
    }

    #[inline]
    fn next(&mut self) -> Result<Option<Item>> {
        loop {
            if let Some(item) = self.entries.as_mut().and_then(BlockEntryIter::next) {
                return Ok(Some(item));
            }
            self.entries = self.next_block()?;
            if self.entries.is_none() {
                return Ok(None);
            }
        }
    }

    fn next_block(&mut self) -> Result<Option<BlockEntryIter>> {
        loop {
            let Some(open) = &mut self.table else {
                let Some(table) = self.left.next().map(|at| &self.run[at]) else {
                    return Ok(None);
                };
                let file = TableFile {
                    id: (self.tree, table.metadata.id).into(),
                    table: table.clone(),
                    files: self.files.clone(),
                };
                self.table = Some(OpenTable {
                    index: file.index_block(table.regions.tli)?,
                    second: None,
                    file,
                });
                continue;
            };
            if let Some(handle) = open.next_handle(&self.from)? {
                let block = open.file.block(handle, BlockType::Data, self.long.as_mut())?;
                let mut entries = BlockEntryIter::new(block, open.file.table.global_seqno());
                match self.in_a_row {
                    0 => entries.seek(&self.from),
                    // Prefetch blocks into the CPU cache only from the third consecutive block on,
                    // because a short range may extend only slightly into the second.
                    1 => {}
                    _ => entries.read_sequentially(),
                }
                self.in_a_row = self.in_a_row.saturating_add(1);
                return Ok(Some(entries));
            }
            self.table = None;
        }
    }
}

impl OpenTable {
    /// Returns the handle of the next data block whose last key is at or after `from`.
    fn next_handle(&mut self, from: &[u8]) -> Result<Option<BlockHandle>> {
        if self.file.table.regions.index.is_none() {
            return Ok(self.index.next(from));
        }
        loop {
            if let Some(second) = self.second.as_mut().filter(|_| !self.index.ends_before(from))
                && let Some(handle) = second.next(from)
            {
                return Ok(Some(handle));
            }
            let Some(at) = self.index.next(from) else {
                return Ok(None);
            };
            self.second = Some(self.file.index_block(at)?);
        }
    }
}

/// The admission check that lets a long scan cache its blocks only while the block cache has free space.
struct CacheAdmission {
    admits_none: bool,
    /// The number of further blocks for which the cache is assumed to be full. This avoids querying the
    /// cache's size, which locks every shard.
    full_for: u8,
}

impl CacheAdmission {
    fn is_left(&mut self, cache: &Cache, bytes: u32) -> bool {
        if self.admits_none || self.full_for > 0 {
            self.full_for = self.full_for.saturating_sub(1);
        } else if cache.size() + u64::from(bytes) < cache.capacity() / 8 * 7 {
            return true;
        } else {
            self.full_for = u8::MAX;
        }
        false
    }
}

struct TableFile {
    table: Table,
    id: GlobalTableId,
    files: Files,
}

impl TableFile {
    fn index_block(&self, at: BlockHandle) -> Result<IndexBlockIter> {
        self.block(at, BlockType::Index, None).map(IndexBlockIter::new)
    }

    /// Returns a block from the block cache, or reads it from the file and caches it. A long scan caches the
    /// block only if the cache has free space.
    fn block(&self, at: BlockHandle, of: BlockType, long: Option<&mut CacheAdmission>) -> Result<Block> {
        let (cache, metadata) = (&self.table.cache, &self.table.metadata);
        if let Some(block) = cache.get_block(self.id, at.offset()) {
            return Ok(block);
        }
        let compression = match of {
            BlockType::Data => metadata.data_block_compression,
            _ => metadata.index_block_compression,
        };
        let block = Block::from_file(&*self.open()?, at, compression);
        let block = block.map_err(|error| with_file(error, &self.table.path))?;
        if block.header.block_type != of {
            return Err(lsm_tree::Error::InvalidTag((
                "BlockType",
                block.header.block_type.into(),
            )));
        }
        if long.is_none_or(|room| room.is_left(cache, at.size())) {
            cache.insert_block(self.id, at.offset(), block.clone());
        }
        Ok(block)
    }

    fn open(&self) -> Result<Arc<File>> {
        if let Some(file) = self
            .files
            .as_ref()
            .and_then(|files| files.access_for_table(&self.id))
        {
            return Ok(file);
        }
        let file = Arc::new(File::open(&*self.table.path)?);
        if let Some(files) = &self.files {
            files.insert_for_table(self.id, file.clone());
        }
        Ok(file)
    }
}
