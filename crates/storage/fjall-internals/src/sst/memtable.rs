//! Reads a memtable in ascending key order.

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;

use lsm_tree::{InternalValue, Memtable, SeqNo, UserKey, UserValue, ValueType};

use super::block::Item;
use super::{ReadBounds, is_beyond};

/// The maximum number of memtable entries copied in one chunk during a sequential read.
const MAX_AHEAD: usize = 64;
/// The factor by which each chunk of entries copied from a memtable is larger than the previous chunk. Each
/// chunk starts with a skip list search, which costs more than copying a dozen entries.
const AHEAD_GROWTH: usize = 8;

/// An iterator over a memtable. It copies entries in chunks, because the memtable changes concurrently.
pub(super) struct MemtableIter {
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
    pub(super) data: Vec<u8>,
    items: VecDeque<(Item, UserValue)>,
    /// The value of the last returned entry.
    pub(super) value: UserValue,
}

impl MemtableIter {
    pub(super) fn new(memtable: Arc<Memtable>, reach: ReadBounds<'_>) -> MemtableIter {
        MemtableIter {
            memtable,
            behind: (reach.from.to_vec(), SeqNo::MAX),
            end: reach.end.map(UserKey::from),
            ahead: 1,
            is_last: false,
            data: Vec::new(),
            items: VecDeque::new(),
            value: UserValue::empty(),
        }
    }

    pub(super) fn seek(&mut self, to: &[u8]) {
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
    pub(super) fn next(&mut self) -> Option<Item> {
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
