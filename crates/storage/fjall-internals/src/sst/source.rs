//! The sources of the direct SST iterator: sorted runs and memtables. SST entries are read in place from
//! their blocks, because the per-entry copies that fjall's iterator makes would dominate the cost of a scan.

use std::sync::Arc;

use lsm_tree::{Memtable, Result, SeqNo};

use super::ReadBounds;
use super::block::Item;
use super::memtable::MemtableIter;
use super::sorted_run::Blocks;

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
    /// Creates a merge input for a part of a sorted run. Returns `None` if that part is empty.
    pub(super) fn of_tables(blocks: Blocks, seqno: SeqNo) -> Result<Option<Source>> {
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
        Source::new(SourceIter::Memtable(MemtableIter::new(memtable, reach)), seqno)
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

    /// Notes that the reader sees a newer version than the current entry. Call this at most once for an entry.
    #[inline(always)]
    pub(super) fn count_superseded(&mut self) {
        if let SourceIter::Blocks(blocks) = &mut self.rest {
            blocks.count_superseded();
        }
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
