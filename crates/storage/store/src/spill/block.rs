//! The blocks of a run. A block is a sequence of sorted entries, each with a key and a payload.
//!
//! | Block | Key | Payload |
//! |---|---|---|
//! | Leaf | The written key | Flags, epoch and value |
//! | Index | The child block's last key | The child's offset, length and checksum, and its first key |
//!
//! A block is parsed only after its checksum has been verified, so the parser trusts the lengths in it.

use std::ops::Range;

use bytes::{Buf, Bytes};

use super::write::Write;
use crate::{Check, KeyRange};

const HAS_VALUE: u8 = 1;
const UNCHANGED: u8 = 4;
const MUST_NOT_EXIST: u8 = 8;
const POINTER_BYTES: usize = 24;

/// The location of a block in its file.
#[derive(Clone, Copy)]
pub(super) struct BlockPointer {
    pub offset: u64,
    pub len: u64,
    pub checksum: u64,
}

#[derive(Default)]
pub(super) struct BlockBuilder {
    pub data: Vec<u8>,
    pub entries: usize,
    /// The positions in `data` of the least and greatest written key at or below this block.
    first_key: Range<usize>,
    last_key: Range<usize>,
}

impl BlockBuilder {
    fn push(&mut self, key: &[u8], payload: &[&[u8]]) {
        let payload_len: usize = payload.iter().map(|part| part.len()).sum();
        self.data.extend_from_slice(&(key.len() as u32).to_le_bytes());
        self.data.extend_from_slice(&(payload_len as u32).to_le_bytes());
        self.last_key = self.data.len()..self.data.len() + key.len();
        if self.entries == 0 {
            self.first_key = self.last_key.clone();
        }
        self.data.extend_from_slice(key);
        payload.iter().for_each(|part| self.data.extend_from_slice(part));
        self.entries += 1;
    }

    pub(super) fn push_write(&mut self, key: &[u8], write: &Write) {
        let mut flags = match write.check {
            Check::None => 0,
            Check::Unchanged => UNCHANGED,
            Check::MustNotExist => MUST_NOT_EXIST,
        };
        flags |= if write.value.is_some() { HAS_VALUE } else { 0 };
        let value = write.value.as_deref().unwrap_or_default();
        self.push(key, &[&[flags], &write.epoch.to_le_bytes(), value]);
    }

    pub(super) fn push_child(&mut self, child: &BlockBuilder, pointer: BlockPointer) {
        let [offset, len, checksum] = [pointer.offset, pointer.len, pointer.checksum].map(u64::to_le_bytes);
        let first_key = &child.data[child.first_key.clone()];
        self.push(
            &child.data[child.last_key.clone()],
            &[&offset, &len, &checksum, first_key],
        );
        if self.entries == 1 {
            self.first_key = self.data.len() - first_key.len()..self.data.len();
        }
    }

    pub(super) fn clear(&mut self) {
        self.data.clear();
        self.entries = 0;
    }
}

/// The offsets of one entry within its block.
struct Entry {
    key: usize,
    payload: usize,
    end: usize,
}

pub(super) struct Block {
    data: Bytes,
    entries: Vec<Entry>,
}

impl Block {
    pub(super) fn parse(data: Bytes) -> Block {
        let (mut entries, mut at) = (Vec::new(), 0);
        while at < data.len() {
            let mut lengths = &data[at..];
            let key = at + 2 * size_of::<u32>();
            let payload = key + lengths.get_u32_le() as usize;
            at = payload + lengths.get_u32_le() as usize;
            entries.push(Entry {
                key,
                payload,
                end: at,
            });
        }
        Block { data, entries }
    }

    /// Returns the positions of the writes in `range`, or of the child blocks that overlap `range`.
    pub(super) fn positions(&self, range: &KeyRange, is_leaf: bool) -> Range<usize> {
        let last_key = |entry: &Entry| &self.data[entry.key..entry.payload];
        let first_key = |entry: &Entry| match is_leaf {
            true => last_key(entry),
            false => &self.data[entry.payload + POINTER_BYTES..entry.end],
        };
        let is_before = |entry: &Entry| last_key(entry) < &range.start[..];
        let starts_in_time = |entry: &Entry| range.end.is_empty() || first_key(entry) < &range.end[..];
        self.entries.partition_point(is_before)..self.entries.partition_point(starts_in_time)
    }

    /// Returns an entry of a leaf. The key and value share the block's memory.
    pub(super) fn write(&self, position: usize) -> (Bytes, Write) {
        let entry = &self.entries[position];
        let mut payload = &self.data[entry.payload..entry.end];
        let (flags, epoch) = (payload.get_u8(), payload.get_u64_le());
        let write = Write {
            value: (flags & HAS_VALUE != 0).then(|| self.data.slice(entry.end - payload.len()..entry.end)),
            check: match flags & (UNCHANGED | MUST_NOT_EXIST) {
                UNCHANGED => Check::Unchanged,
                MUST_NOT_EXIST => Check::MustNotExist,
                _ => Check::None,
            },
            epoch,
        };
        (self.data.slice(entry.key..entry.payload), write)
    }

    /// Returns an entry of an index block.
    pub(super) fn child(&self, position: usize) -> BlockPointer {
        let mut payload = &self.data[self.entries[position].payload..];
        BlockPointer {
            offset: payload.get_u64_le(),
            len: payload.get_u64_le(),
            checksum: payload.get_u64_le(),
        }
    }
}
