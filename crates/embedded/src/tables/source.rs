//! The entries of tables one after another, read where they lie in their blocks: the engine's iterator makes values of
//! their own of them, which costs more than all else about a scan.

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

use super::block::{Entries, Handles, Item};
use super::{Reach, Run, is_beyond};

/// Entries in the order of their keys, of each key the newest below a sequence number.
pub(crate) struct Source {
    seqno: SeqNo,
    rest: Rest,
    /// The head, and its key.
    head: Item,
    key: Vec<u8>,
    ended: bool,
}

enum Rest {
    Blocks(Box<Blocks>),
    Memtable(Recent),
}

impl Rest {
    #[inline]
    fn next(&mut self) -> Result<Option<Item>> {
        match self {
            Rest::Blocks(blocks) => blocks.next(),
            Rest::Memtable(recent) => Ok(recent.next()),
        }
    }

    /// What the last item lies in.
    #[inline]
    fn data(&self) -> &[u8] {
        match self {
            Rest::Blocks(blocks) => blocks.entries.as_ref().map_or(&[], |entries| &entries.data),
            Rest::Memtable(recent) => &recent.data,
        }
    }
}

impl Source {
    /// What is wanted of a run of the tree. `None`: nothing.
    pub(super) fn of_tables(
        run: Run,
        tree: &AnyTree,
        reach: Reach<'_>,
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
            long: reach.is_long.then(Room::default),
            run,
            left: first..first + wanted,
            from: reach.from.to_vec(),
            table: None,
            entries: None,
            in_a_row: 0,
        };
        Source::new(Rest::Blocks(Box::new(blocks)), seqno)
    }

    /// What is wanted of a memtable.
    pub(super) fn of_memtable(
        memtable: Arc<Memtable>,
        reach: Reach<'_>,
        seqno: SeqNo,
    ) -> Result<Option<Source>> {
        if memtable.is_empty() {
            return Ok(None);
        }
        let recent = Recent {
            memtable,
            behind: (reach.from.to_vec(), SeqNo::MAX),
            end: reach.end.map(UserKey::from),
            ahead: 1,
            is_last: false,
            data: Vec::new(),
            items: VecDeque::new(),
            value: UserValue::empty(),
        };
        Source::new(Rest::Memtable(recent), seqno)
    }

    fn new(rest: Rest, seqno: SeqNo) -> Result<Option<Source>> {
        let mut source = Source {
            seqno,
            rest,
            head: Item::default(),
            key: Vec::new(),
            ended: false,
        };
        Ok(source.advance()?.then_some(source))
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }

    pub(super) fn seqno(&self) -> SeqNo {
        self.head.seqno
    }

    pub(super) fn value(&self) -> &[u8] {
        let (start, end) = self.head.value;
        match &self.rest {
            Rest::Blocks(_) => &self.rest.data()[start..end],
            Rest::Memtable(recent) => &recent.value,
        }
    }

    pub(super) fn is_tombstone(&self) -> bool {
        self.head.tombstone
    }

    /// Has `advance` found nothing? Then there is no head.
    pub(super) fn has_ended(&self) -> bool {
        self.ended
    }

    /// Goes on to the next key. `false`: there is none.
    pub(super) fn advance(&mut self) -> Result<bool> {
        while let Some(item) = self.rest.next()? {
            let data = self.rest.data();
            let prefix = &data[item.prefix.0..item.prefix.1];
            let rest = &data[item.rest.0..item.rest.1];
            if item.seqno < self.seqno && !is_joined(&self.key, prefix, rest) {
                debug_assert!(*self.key < *[prefix, rest].concat(), "keys of a source ascend");
                self.key.clear();
                self.key.extend_from_slice(prefix);
                self.key.extend_from_slice(rest);
                self.head = item;
                return Ok(true);
            }
        }
        self.ended = true;
        Ok(false)
    }

    /// Goes on within the block for as long as entries lie before `limit` and `take` takes them, which is given the block with
    /// each. It must take none with the key of the one before.
    #[inline(always)]
    pub(super) fn pass_while(&mut self, limit: Option<&[u8]>, mut take: impl FnMut(&[u8], &Item) -> bool) {
        let Rest::Blocks(blocks) = &mut self.rest else {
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
            self.key.clear();
            self.key
                .extend_from_slice(&entries.data[item.prefix.0..item.prefix.1]);
            self.key
                .extend_from_slice(&entries.data[item.rest.0..item.rest.1]);
            self.head = item;
        }
    }

    /// Goes on to the first key at or behind `to`, if it is not there yet.
    pub(super) fn seek(&mut self, to: &[u8]) -> Result<()> {
        if self.ended || *self.key >= *to {
            return Ok(());
        }
        match &mut self.rest {
            Rest::Blocks(blocks) => blocks.seek(to),
            Rest::Memtable(recent) => recent.seek(to),
        }
        self.advance().map(drop)
    }
}

/// Is `key` the two parts one behind the other?
pub(super) fn is_joined(key: &[u8], prefix: &[u8], rest: &[u8]) -> bool {
    // Neighbours mostly differ where the second begins: seen without a call.
    key.len() == prefix.len() + rest.len()
        && key.get(prefix.len()) == rest.first()
        && key.ends_with(rest)
        && key.starts_with(prefix)
}

/// How many entries are copied at once, where one after another is read.
const MAX_AHEAD: usize = 64;
/// Each piece is so many times as long as the one before: it begins with a search, which costs more than a dozen entries.
const AHEAD_GROWTH: usize = 8;

/// A memtable, copied piece by piece, as it changes all the time.
struct Recent {
    memtable: Arc<Memtable>,
    /// The entry copied last, or one before what is wanted.
    behind: (Vec<u8>, SeqNo),
    /// See `Reach`: behind it a load may have put millions that are too new.
    end: Option<UserKey>,
    ahead: usize,
    /// The last piece came to the end. What has been written behind it since is too new.
    is_last: bool,
    /// The keys of the last piece, and what is left of its entries. Values are not copied: they may be huge, and not wanted.
    data: Vec<u8>,
    items: VecDeque<(Item, UserValue)>,
    /// Of the entry that was given last.
    value: UserValue,
}

impl Recent {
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

/// The blocks of tables.
struct Blocks {
    tree: TreeId,
    files: Files,
    /// Of a long read.
    long: Option<Room>,
    run: Run,
    /// Its tables that are still to come.
    left: Range<usize>,
    /// Entries before this are passed over.
    from: Vec<u8>,
    table: Option<OpenTable>,
    /// Of the block that its index gave last.
    entries: Option<Entries>,
    /// Blocks that were begun since the last was sought.
    in_a_row: u8,
}

/// The files that the engine keeps open.
type Files = Option<Arc<DescriptorTable>>;

struct OpenTable {
    file: TableFile,
    index: Handles,
    /// Of a table with an index in two levels: the block of the second that the first gave last.
    second: Option<Handles>,
}

impl Blocks {
    /// Of the one that the index gave last.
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
            if let Some(item) = self.entries.as_mut().and_then(Entries::next) {
                return Ok(Some(item));
            }
            self.entries = self.next_block()?;
            if self.entries.is_none() {
                return Ok(None);
            }
        }
    }

    fn next_block(&mut self) -> Result<Option<Entries>> {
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
                let mut entries = Entries::new(block, open.file.table.global_seqno());
                match self.in_a_row {
                    0 => entries.seek(&self.from),
                    // A short range may reach into the next.
                    1 => {}
                    _ => entries.fetch_all(),
                }
                self.in_a_row = self.in_a_row.saturating_add(1);
                return Ok(Some(entries));
            }
            self.table = None;
        }
    }
}

impl OpenTable {
    /// The next block that does not end before `from`.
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

/// Whether the cache has room for the blocks of a long read.
#[derive(Default)]
struct Room {
    /// For so many more it counts as full: to ask takes the lock of each of its shards.
    full_for: u8,
}

impl Room {
    fn is_left(&mut self, cache: &Cache, bytes: u32) -> bool {
        if self.full_for > 0 {
            self.full_for -= 1;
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
    fn index_block(&self, at: BlockHandle) -> Result<Handles> {
        self.block(at, BlockType::Index, None).map(Handles::new)
    }

    /// From the engine's cache, or into it; for a long read only while there is room.
    fn block(&self, at: BlockHandle, of: BlockType, long: Option<&mut Room>) -> Result<Block> {
        let (cache, metadata) = (&self.table.cache, &self.table.metadata);
        if let Some(block) = cache.get_block(self.id, at.offset()) {
            return Ok(block);
        }
        let compression = match of {
            BlockType::Data => metadata.data_block_compression,
            _ => metadata.index_block_compression,
        };
        let block = Block::from_file(&*self.open()?, at, compression)?;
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
