//! Decodes the blocks of fjall's SSTs in place. fjall's own decoder calls `std::io` for each byte, which
//! accounts for half the time of a key lookup. The format is that of `lsm-tree` 3, and block checksums are
//! verified before blocks reach this module.
//!
//! Keys are prefix-compressed. A restart point is the offset of an entry that stores its full key, and the
//! entries up to the next restart point share a prefix with that key. The trailer holds the restart interval,
//! and the width, count and offset of the restart points.
//!
//! ```text
//! block       := entry*  0xff  restart*  (a hash index)  trailer
//! restart     := where an entry begins, u16 or u32; the entries between two restarts share the start of their keys with the first
//! trailer     := entries for each restart u8, bytes of a restart u8, restarts u32, where they begin u32, 17 bytes, entries u32
//! data entry  := type u8, seqno, [bytes shared], key length, key, [value length, value]         (numbers are LEB128)
//! index entry := 0 u8, offset of a block, its size, seqno, key length, its last key             (each is a restart)
//! ```

use ilmenite_base::prefetch;
use ilmenite_store::key_order::order;
use lsm_tree::table::{Block, BlockHandle, BlockOffset};
use lsm_tree::{SeqNo, Slice};

const TRAILER_BYTES: usize = 31;
const END_OF_ENTRIES: u8 = 0xff;
/// The entry types that are tombstones and have no value.
const TOMBSTONES: [u8; 2] = [1, 2];
/// The size of a CPU cache line.
const LINE_BYTES: usize = 64;
/// The maximum number of locations in a block to prefetch for a search.
const MAX_FETCHED: usize = 48;
/// The number of bytes by which prefetching runs ahead of a sequential read.
const PREFETCH_BYTES: usize = 2048;

/// The start and end offsets of a byte range within a buffer.
pub(crate) type Span = (usize, usize);

/// A decoded block entry. Its key is prefix-compressed, and consists of `prefix` followed by `rest`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Item {
    pub prefix: Span,
    pub rest: Span,
    pub seqno: SeqNo,
    pub value: Span,
    pub tombstone: bool,
}

impl Item {
    /// Replaces `key` with the item's whole key. Short parts are copied with a constant length, which avoids
    /// calls of `memcpy`.
    #[inline(always)]
    pub(super) fn copy_key(&self, data: &[u8], key: &mut Vec<u8>) {
        key.clear();
        for (start, end) in [self.prefix, self.rest] {
            let len = key.len() + end - start;
            match data[start..].first_chunk::<16>() {
                Some(chunk) if end - start <= chunk.len() => key.extend_from_slice(chunk),
                _ => key.extend_from_slice(&data[start..end]),
            }
            key.truncate(len);
        }
    }

    #[inline]
    pub(super) fn is_before(&self, data: &[u8], to: &[u8]) -> bool {
        let (prefix, rest) = (
            &data[self.prefix.0..self.prefix.1],
            &data[self.rest.0..self.rest.1],
        );
        let (start, end) = to.split_at(prefix.len().min(to.len()));
        order(prefix, start).then_with(|| order(rest, end)).is_lt()
    }
}

#[inline(always)]
fn number(data: &[u8], at: &mut usize) -> u64 {
    let first = data[*at];
    *at += 1;
    if first < 0x80 {
        return first.into();
    }
    let (mut number, mut shift) = (u64::from(first & 0x7f), 7);
    loop {
        let byte = data[*at];
        *at += 1;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return number;
        }
        shift += 7;
    }
}

/// Decodes a length-prefixed byte string at `at`, and advances `at` past it.
#[inline(always)]
fn span(data: &[u8], at: &mut usize) -> Span {
    let len = number(data, at) as usize;
    *at += len;
    (*at - len, *at)
}

/// Prefetches the given offsets into the CPU cache in parallel. A search would incur the cache misses one
/// after another, because each step determines the next offset.
#[inline]
fn fetch(data: &[u8], places: impl Iterator<Item = usize>) {
    std::hint::black_box(places.take(MAX_FETCHED).fold(0u8, |bits, at| bits | data[at]));
}

/// Keeps the data after offset `at` prefetched. It works in steps of several cache lines.
#[inline(always)]
fn prefetch_from(data: &[u8], at: usize, prefetched: &mut usize) {
    if at + PREFETCH_BYTES > *prefetched {
        let end = at + PREFETCH_BYTES + 8 * LINE_BYTES;
        prefetch(
            data.get(at.max(*prefetched)..end.min(data.len()))
                .unwrap_or_default(),
        );
        *prefetched = end;
    }
}

#[derive(Clone, Copy)]
struct Restarts {
    interval: usize,
    width: usize,
    count: usize,
    at: usize,
}

impl Restarts {
    fn of(data: &[u8]) -> Restarts {
        let trailer = &data[data.len() - TRAILER_BYTES..];
        let word = |at: usize| u32::from_le_bytes(std::array::from_fn(|nth| trailer[at + nth])) as usize;
        Restarts {
            interval: trailer[0].into(),
            width: trailer[1].into(),
            count: word(2),
            at: word(6),
        }
    }

    #[inline]
    fn get(&self, data: &[u8], nth: usize) -> usize {
        let at = self.at + nth * self.width;
        match self.width {
            2 => u16::from_le_bytes([data[at], data[at + 1]]).into(),
            _ => u32::from_le_bytes([data[at], data[at + 1], data[at + 2], data[at + 3]]) as usize,
        }
    }

    /// Returns the index of the first restart point from `low` onwards whose key is at or after `to`, or
    /// `count` if there is none. `numbers` is the number of varints to skip before an entry's key length.
    #[inline]
    fn search(&self, data: &[u8], mut low: usize, numbers: usize, to: &[u8]) -> usize {
        // Use a galloping search from `low`, because the next target is often close to the previous one.
        let (mut high, mut middle) = (self.count, low);
        let mut step = if low == 0 { self.count } else { 1 };
        while low < high {
            let mut at = self.get(data, middle) + 1;
            for _ in 0..numbers {
                number(data, &mut at);
            }
            let (start, end) = span(data, &mut at);
            match order(&data[start..end], to).is_lt() {
                true => low = middle + 1,
                false => high = middle,
            }
            middle = low.midpoint(high).min(low + step);
            step = self.count.min(4 * step);
        }
        low
    }
}

/// A forward iterator over the entries of a data block.
pub(crate) struct BlockEntryIter {
    pub data: Slice,
    /// The offset to add to each entry's sequence number, which is the SST's global sequence number.
    base: SeqNo,
    restarts: Restarts,
    place: BlockPosition,
    /// The end of the prefetched data, or `usize::MAX` unless the block is read sequentially.
    prefetched: usize,
}

#[derive(Clone, Copy, Default)]
struct BlockPosition {
    at: usize,
    /// The index of the next restart point, and the number of entries before it. All fields are word-sized,
    /// because copying the padding next to a recently written byte causes a store-forwarding stall.
    restart: usize,
    left: usize,
    /// The offset of the last restart point's key, from which later entries take their shared prefix.
    shared: usize,
}

impl BlockPosition {
    /// Decodes the entry at this position and advances past it. `base` is added to the entry's sequence
    /// number.
    #[inline(always)]
    fn next(&mut self, data: &[u8], base: SeqNo, restart_interval: usize) -> Option<Item> {
        let kind = data[self.at];
        if kind == END_OF_ENTRIES {
            return None;
        }
        let mut at = self.at + 1;
        let seqno = number(data, &mut at) + base;
        let shared = if self.left == 0 {
            0
        } else {
            number(data, &mut at) as usize
        };
        let rest = span(data, &mut at);
        if self.left == 0 {
            (self.restart, self.left, self.shared) = (self.restart + 1, restart_interval, rest.0);
        }
        let tombstone = TOMBSTONES.contains(&kind);
        let value = if tombstone { (0, 0) } else { span(data, &mut at) };
        (self.at, self.left) = (at, self.left - 1);
        Some(Item {
            prefix: (self.shared, self.shared + shared),
            rest,
            seqno,
            value,
            tombstone,
        })
    }
}

impl BlockEntryIter {
    pub(crate) fn new(block: Block, base: SeqNo) -> BlockEntryIter {
        BlockEntryIter {
            restarts: Restarts::of(&block.data),
            data: block.data,
            base,
            place: BlockPosition::default(),
            prefetched: usize::MAX,
        }
    }

    #[inline(always)]
    pub(crate) fn next(&mut self) -> Option<Item> {
        prefetch_from(&self.data, self.place.at, &mut self.prefetched);
        self.place.next(&self.data, self.base, self.restarts.interval)
    }

    pub(super) fn entry_count(&self) -> u32 {
        self.data
            .last_chunk()
            .map_or(0, |count| u32::from_le_bytes(*count))
    }

    /// Returns the number of restart intervals that begin with a key before `end`.
    pub(super) fn intervals_before(&self, end: Option<&[u8]>) -> usize {
        end.map_or(self.restarts.count, |end| {
            self.restarts.search(&self.data, 0, 1, end)
        })
    }

    /// Returns the entries from the `nth` restart point to the next.
    pub(super) fn interval(&self, nth: usize) -> impl Iterator<Item = Item> {
        let mut place = BlockPosition {
            at: self.restarts.get(&self.data, nth),
            ..BlockPosition::default()
        };
        let len = self.restarts.interval;
        std::iter::from_fn(move || place.next(&self.data, self.base, len)).take(len)
    }

    /// Enables prefetching for a sequential read. Otherwise the cache misses would occur one after another,
    /// because each entry determines where the next begins.
    pub(super) fn read_sequentially(&mut self) {
        self.prefetched = 0;
    }

    /// Advances past entries while `take` returns `true` for them. `take` receives the block's data and the
    /// entry.
    ///
    /// Returns the offset of the last accepted entry. Returning the decoded entry would require saving it in
    /// every iteration, which would be a large part of the loop's cost.
    #[inline(always)]
    pub(super) fn pass_while(&mut self, mut take: impl FnMut(&[u8], &Item) -> bool) -> Option<usize> {
        let (data, base, interval) = (&self.data[..], self.base, self.restarts.interval);
        let (mut place, mut last) = (self.place, self.place.at);
        loop {
            prefetch_from(data, place.at, &mut self.prefetched);
            let mut behind = place;
            match behind.next(data, base, interval) {
                Some(item) if take(data, &item) => (last, place) = (place.at, behind),
                _ => break,
            }
        }
        self.place = place;
        (last < place.at).then_some(last)
    }

    /// Decodes the entry that the iterator passed last, which begins at offset `at`.
    pub(super) fn passed(&self, at: usize) -> Option<Item> {
        let interval = self.restarts.interval;
        let mut place = BlockPosition {
            at,
            // `left` counts the entries before the next restart point, so it is zero if the entry at `at` is
            // itself a restart point.
            left: (self.place.left + 1) % interval,
            ..self.place
        };
        place.next(&self.data, self.base, interval)
    }

    /// Advances so that the next entry is the first at or after `to`. The iterator never moves backwards.
    pub(super) fn seek(&mut self, to: &[u8]) {
        let (data, restarts) = (&self.data[..], self.restarts);
        if self.place.at == 0 {
            fetch(data, (0..restarts.count).map(|nth| restarts.get(data, nth)));
        }
        let behind = restarts.search(data, self.place.restart, 1, to);
        if behind > self.place.restart {
            let at = restarts.get(data, behind - 1);
            let end = match behind < restarts.count {
                true => restarts.get(data, behind),
                false => restarts.at,
            };
            fetch(data, (at..end).step_by(LINE_BYTES));
            self.place = BlockPosition {
                at,
                restart: behind - 1,
                ..BlockPosition::default()
            };
        }
        self.pass_while(|data, item| item.is_before(data, to));
    }
}

/// A forward iterator over the block handles in an index block.
pub(super) struct IndexBlockIter {
    data: Slice,
    restarts: Restarts,
    next: usize,
    /// The last key of the most recently returned block.
    last_key: Span,
}

impl IndexBlockIter {
    pub(super) fn new(block: Block) -> IndexBlockIter {
        let restarts = Restarts::of(&block.data);
        assert_eq!(restarts.interval, 1, "keys of an index are whole");
        IndexBlockIter {
            data: block.data,
            restarts,
            next: 0,
            last_key: (0, 0),
        }
    }

    /// Returns the handle of the next block whose last key is at or after `from`.
    pub(super) fn next(&mut self, from: &[u8]) -> Option<BlockHandle> {
        let data = &self.data[..];
        self.next = self.restarts.search(data, self.next, 3, from);
        if self.next == self.restarts.count {
            return None;
        }
        let handle;
        (handle, self.last_key) = self.entry(self.next);
        self.next += 1;
        Some(handle)
    }

    /// Returns the handle and the last key of the `nth` block.
    pub(super) fn entry(&self, nth: usize) -> (BlockHandle, Span) {
        let data = &self.data[..];
        let mut at = self.restarts.get(data, nth) + 1;
        let [offset, size, _seqno] = std::array::from_fn(|_| number(data, &mut at));
        (
            BlockHandle::new(BlockOffset(offset), size as u32),
            span(data, &mut at),
        )
    }

    /// Returns the number of blocks that may have a key before `end`.
    pub(super) fn blocks_before(&self, end: Option<&[u8]>) -> usize {
        let count = self.restarts.count;
        end.map_or(count, |end| {
            count.min(self.restarts.search(&self.data, 0, 3, end) + 1)
        })
    }

    /// Returns the last key of the most recently returned block.
    pub(super) fn last_key(&self) -> &[u8] {
        &self.data[self.last_key.0..self.last_key.1]
    }

    /// Returns whether the most recently returned block ends before `to`.
    pub(super) fn ends_before(&self, to: &[u8]) -> bool {
        order(self.last_key(), to).is_lt()
    }
}
