//! The entries of tables one after another, read where they lie in their blocks: the engine's iterator makes values of
//! their own of them, which costs more than all else about a scan.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::fs::File;
use std::ops::Bound;
use std::sync::Arc;

use lsm_tree::table::block::BlockType;
use lsm_tree::table::{Block, BlockHandle, GlobalTableId};
use lsm_tree::{CompressionType, InternalValue, Memtable, Result, SeqNo, Table, TreeId, ValueType};

use super::block::{Entries, Handles, Item};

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
    /// What tables that do not overlap have behind `from`. `None`: nothing.
    pub(super) fn of_tables(
        tables: &[Table],
        tree: TreeId,
        from: &[u8],
        seqno: SeqNo,
    ) -> Result<Option<Source>> {
        debug_assert!(
            tables.is_sorted_by(|a, b| a.metadata.key_range.max() < b.metadata.key_range.min()),
            "tables of one run follow each other"
        );
        let first = tables.partition_point(|table| **table.metadata.key_range.max() < *from);
        let blocks = Blocks {
            tree,
            tables: tables[first..].iter().cloned().collect(),
            from: from.to_vec(),
            table: None,
            entries: None,
        };
        Source::new(Rest::Blocks(Box::new(blocks)), from, seqno)
    }

    /// What a memtable has behind `from`.
    pub(super) fn of_memtable(memtable: Arc<Memtable>, from: &[u8], seqno: SeqNo) -> Result<Option<Source>> {
        let recent = Recent {
            memtable,
            behind: (from.to_vec(), SeqNo::MAX),
            ahead: 1,
            data: Vec::new(),
            items: VecDeque::new(),
        };
        Source::new(Rest::Memtable(recent), from, seqno)
    }

    fn new(rest: Rest, from: &[u8], seqno: SeqNo) -> Result<Option<Source>> {
        let mut source = Source {
            seqno,
            rest,
            head: Item::default(),
            key: Vec::new(),
            ended: false,
        };
        while source.advance()? {
            if source.key[..] > *from {
                return Ok(Some(source));
            }
        }
        Ok(None)
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }

    pub(super) fn seqno(&self) -> SeqNo {
        self.head.seqno
    }

    pub(super) fn value(&self) -> &[u8] {
        let (start, end) = self.head.value;
        &self.rest.data()[start..end]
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
fn is_joined(key: &[u8], prefix: &[u8], rest: &[u8]) -> bool {
    // Neighbours mostly differ where the second begins: seen without a call.
    key.len() == prefix.len() + rest.len()
        && key.get(prefix.len()) == rest.first()
        && key.ends_with(rest)
        && key.starts_with(prefix)
}

/// How many entries are copied at once, where one after another is read.
const MAX_AHEAD: usize = 64;

/// A memtable, copied piece by piece, as it changes all the time.
struct Recent {
    memtable: Arc<Memtable>,
    /// The entry copied last, or one before what is wanted.
    behind: (Vec<u8>, SeqNo),
    ahead: usize,
    /// The last piece, and what is left of its entries.
    data: Vec<u8>,
    items: VecDeque<Item>,
}

impl Recent {
    fn seek(&mut self, to: &[u8]) {
        let before = self.items.partition_point(|item| item.is_before(&self.data, to));
        self.items.drain(..before);
        if self.items.is_empty() {
            to.clone_into(&mut self.behind.0);
            self.behind.1 = SeqNo::MAX;
            self.ahead = 1;
        }
    }

    #[inline]
    fn next(&mut self) -> Option<Item> {
        if self.items.is_empty() {
            self.copy_next();
        }
        self.items.pop_front()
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
        {
            let (key, start) = (entry.key(), data.len());
            data.extend_from_slice(&key.user_key);
            let mid = data.len();
            data.extend_from_slice(entry.value());
            self.items.push_back(Item {
                prefix: (0, 0),
                rest: (start, mid),
                seqno: key.seqno,
                value: (mid, data.len()),
                tombstone: key.is_tombstone(),
            });
        }
        if let Some(last) = self.items.back() {
            data[last.rest.0..last.rest.1].clone_into(&mut self.behind.0);
            self.behind.1 = last.seqno;
        }
        self.ahead = (2 * self.ahead).min(MAX_AHEAD);
    }
}

/// The blocks of tables.
struct Blocks {
    tree: TreeId,
    tables: VecDeque<Table>,
    /// Entries before this are passed over.
    from: Vec<u8>,
    table: Option<OpenTable>,
    /// Of the block that its index gave last.
    entries: Option<Entries>,
}

struct OpenTable {
    table: Table,
    id: GlobalTableId,
    file: OnceCell<File>,
    index: Handles,
    /// Of a table with an index in two levels: the block of the second that the first gave last.
    second: Option<Handles>,
}

impl Blocks {
    fn seek(&mut self, to: &[u8]) {
        if let (Some(entries), Some(open)) = (&mut self.entries, &self.table)
            && !open.second.as_ref().unwrap_or(&open.index).ends_before(to)
        {
            return entries.seek(to);
        }
        self.entries = None;
        to.clone_into(&mut self.from);
        let ends_before = |table: &Table| **table.metadata.key_range.max() < *to;
        if self.table.as_ref().is_none_or(|open| ends_before(&open.table)) {
            self.table = None;
            self.tables.drain(..self.tables.partition_point(ends_before));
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
                let Some(table) = self.tables.pop_front() else {
                    return Ok(None);
                };
                self.table = Some(OpenTable::new(table, self.tree)?);
                continue;
            };
            if let Some(handle) = open.next_handle(&self.from)? {
                let mut entries = Entries::new(open.block(handle)?, open.table.global_seqno());
                entries.seek(&self.from);
                return Ok(Some(entries));
            }
            self.table = None;
        }
    }
}

impl OpenTable {
    fn new(table: Table, tree: TreeId) -> Result<OpenTable> {
        let id = (tree, table.metadata.id).into();
        let file = OnceCell::new();
        let index = index_block(&table, id, &file, table.regions.tli)?;
        Ok(OpenTable {
            id,
            table,
            file,
            index,
            second: None,
        })
    }

    /// The next block that does not end before `from`.
    fn next_handle(&mut self, from: &[u8]) -> Result<Option<BlockHandle>> {
        if self.table.regions.index.is_none() {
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
            self.second = Some(index_block(&self.table, self.id, &self.file, at)?);
        }
    }

    /// A block of entries, from the engine's cache if it is there. Others go there while there is room: a scan must not
    /// drive out what is read again and again.
    fn block(&self, handle: BlockHandle) -> Result<Block> {
        let cache = &self.table.cache;
        if let Some(block) = cache.get_block(self.id, handle.offset()) {
            return Ok(block);
        }
        let compression = self.table.metadata.data_block_compression;
        let block = read(&self.table, &self.file, handle, BlockType::Data, compression)?;
        if cache.size() + u64::from(handle.size()) < cache.capacity() / 8 * 7 {
            cache.insert_block(self.id, handle.offset(), block.clone());
        }
        Ok(block)
    }
}

/// A block of a table's index: the engine keeps them in its cache, too.
fn index_block(table: &Table, id: GlobalTableId, file: &OnceCell<File>, at: BlockHandle) -> Result<Handles> {
    if let Some(block) = table.cache.get_block(id, at.offset()) {
        return Ok(Handles::new(block));
    }
    let compression = table.metadata.index_block_compression;
    let block = read(table, file, at, BlockType::Index, compression)?;
    table.cache.insert_block(id, at.offset(), block.clone());
    Ok(Handles::new(block))
}

fn read(
    table: &Table,
    file: &OnceCell<File>,
    at: BlockHandle,
    of: BlockType,
    compression: CompressionType,
) -> Result<Block> {
    let file = match file.get() {
        Some(file) => file,
        None => {
            let opened = File::open(&*table.path)?;
            file.get_or_init(|| opened)
        }
    };
    let block = Block::from_file(file, at, compression)?;
    if block.header.block_type == of {
        Ok(block)
    } else {
        Err(lsm_tree::Error::InvalidTag((
            "BlockType",
            block.header.block_type.into(),
        )))
    }
}
