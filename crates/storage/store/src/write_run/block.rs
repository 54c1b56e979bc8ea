//! A sorted block of writes to one table or index, whose keys and values share one buffer.

use bytes::Bytes;

use crate::key_order::{common_prefix_len, order};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    /// A value for a key that has none.
    Insert,
    /// A value for a key that may have one.
    Update,
    Delete,
}

/// A write, with the offsets of its key, its value and its end in the block's buffer.
#[derive(Clone, Copy)]
struct Slot {
    key: u32,
    value: u32,
    end: u32,
    kind: WriteKind,
}

impl Slot {
    #[inline]
    fn key<'d>(&self, data: &'d [u8]) -> &'d [u8] {
        &data[self.key as usize..self.value as usize]
    }
}

/// Writes in key order, with at most one for each key. A block is never empty.
pub struct WriteBlock {
    prefix_len: usize,
    data: Bytes,
    slots: Box<[Slot]>,
}

impl WriteBlock {
    #[inline]
    #[expect(clippy::len_without_is_empty, reason = "a block is never empty")]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns the prefix that all keys of the table or index have.
    #[inline]
    pub fn prefix(&self) -> &[u8] {
        &self.key(0)[..self.prefix_len]
    }

    #[inline]
    pub fn key(&self, at: usize) -> &[u8] {
        self.slots[at].key(&self.data)
    }

    #[inline]
    pub fn last_key(&self) -> &[u8] {
        self.key(self.len() - 1)
    }

    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.slots.iter().map(|slot| slot.key(&self.data))
    }

    /// Returns the keys of the writes of kind `Insert`.
    pub fn inserted_keys(&self) -> impl Iterator<Item = &[u8]> {
        let inserts = self.slots.iter().filter(|slot| slot.kind == WriteKind::Insert);
        inserts.map(|slot| slot.key(&self.data))
    }

    #[inline]
    pub fn kind(&self, at: usize) -> WriteKind {
        self.slots[at].kind
    }

    /// Returns the new value, or `None` for a deletion.
    #[inline]
    pub fn value(&self, at: usize) -> Option<&[u8]> {
        let slot = &self.slots[at];
        (slot.kind != WriteKind::Delete).then(|| &self.data[slot.value as usize..slot.end as usize])
    }

    #[inline]
    pub(super) fn write(&self, at: usize) -> BlockWrite<'_> {
        (self.key(at), self.kind(at), self.value(at).unwrap_or_default())
    }

    pub fn key_bytes(&self, at: usize) -> Bytes {
        self.data.slice_ref(self.key(at))
    }

    pub fn value_bytes(&self, at: usize) -> Option<Bytes> {
        self.value(at).map(|value| self.data.slice_ref(value))
    }

    /// Returns the index of the first write at or after `key`.
    pub fn lower_bound(&self, key: &[u8]) -> usize {
        let data = &self.data[..];
        self.slots
            .partition_point(|slot| order(slot.key(data), key).is_lt())
    }

    /// Returns the size of the keys and values.
    pub fn bytes(&self) -> usize {
        self.data.len()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<WriteBlock>() + self.data.len() + size_of_val(&*self.slots)
    }
}

/// The key, kind and value of a write.
pub type BlockWrite<'w> = (&'w [u8], WriteKind, &'w [u8]);

impl WriteBlock {
    /// Sorts writes into a block. Their keys must have the same first `prefix_len` bytes, and with their values less than
    /// 4 GiB. Returns `None` if there are no writes, or two for one key.
    pub fn sorted(prefix_len: usize, writes: &[BlockWrite<'_>]) -> Option<WriteBlock> {
        let bytes = writes.iter().map(|(key, _, value)| key.len() + value.len()).sum();
        let mut builder = BlockBuilder::with_capacity(writes.len(), bytes);
        if writes.is_sorted_by(|a, b| order(&a.0[prefix_len..], &b.0[prefix_len..]).is_lt()) {
            writes.iter().for_each(|write| builder.push(*write));
        } else {
            sorted_order(writes)?
                .into_iter()
                .for_each(|(_, at)| builder.push(writes[at]));
        }
        builder.finish(prefix_len)
    }
}

/// A block under construction, whose writes are added in key order.
pub(super) struct BlockBuilder {
    data: Vec<u8>,
    slots: Vec<Slot>,
}

impl BlockBuilder {
    pub(super) fn with_capacity(writes: usize, bytes: usize) -> BlockBuilder {
        BlockBuilder {
            data: Vec::with_capacity(bytes),
            slots: Vec::with_capacity(writes),
        }
    }

    /// Returns whether the write needs no more memory than is allocated.
    #[inline]
    pub(super) fn fits(&self, (key, _, value): BlockWrite<'_>) -> bool {
        self.data.len() + key.len() + value.len() <= self.data.capacity()
    }

    #[inline]
    pub(super) fn push(&mut self, (key, kind, value): BlockWrite<'_>) {
        let start = self.data.len();
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
        debug_assert!(self.data.len() <= u32::MAX as usize);
        self.slots.push(Slot {
            key: start as u32,
            value: (start + key.len()) as u32,
            end: self.data.len() as u32,
            kind,
        });
    }

    pub(super) fn finish(self, prefix_len: usize) -> Option<WriteBlock> {
        (!self.slots.is_empty()).then(|| WriteBlock {
            prefix_len,
            data: self.data.into_boxed_slice().into(),
            slots: self.slots.into(),
        })
    }
}

/// Returns the indexes of the writes in key order, or `None` if two keys are equal. Each index follows the eight key
/// bytes after the common prefix, which decide most comparisons.
fn sorted_order(writes: &[BlockWrite<'_>]) -> Option<Vec<(u64, usize)>> {
    let first = writes[0].0;
    let common = writes.iter().fold(first.len(), |len, write| {
        common_prefix_len(&first[..len], write.0)
    });
    let rest = |at: usize| &writes[at].0[common..];
    let word = |rest: &[u8]| match rest.first_chunk() {
        Some(word) => u64::from_be_bytes(*word),
        None => u64::from_be_bytes(std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0))),
    };
    let mut words = Vec::from_iter((0..writes.len()).map(|at| (word(rest(at)), at)));
    words.sort_unstable();
    for equal in words.chunk_by_mut(|a, b| a.0 == b.0) {
        // The entries of one indexed value are usually in order already, because their rows are.
        let ascends = |equal: &[(u64, usize)]| equal.is_sorted_by(|a, b| order(rest(a.1), rest(b.1)).is_lt());
        if !ascends(equal) {
            equal.sort_unstable_by(|a, b| order(rest(a.1), rest(b.1)));
            ascends(equal).then_some(())?;
        }
    }
    Some(words)
}
