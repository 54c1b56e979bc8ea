//! Buffers the encoded rows and index entries of one write batch.
//!
//! All keys and values are appended to a single arena, which is then frozen and shared as slices.

use std::cmp::Ordering;

use bytes::Bytes;

/// The capacity for the first row of a batch, and the most that is reserved for the others in advance.
const FIRST_ROW_BYTES: usize = 512;
const MAX_RESERVED_BYTES: usize = 1 << 20;
const MAX_RETAINED_SCRATCH_BYTES: usize = 256 << 10;

/// The location, in the write batch's shared byte buffer, of one key-value pair of a row: its record or one
/// of its index entries.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct BatchEntry {
    pub present: bool,
    /// Whether the key must be unique across rows. For an index entry, this means that the key does not
    /// contain the row's handle.
    pub distinct: bool,
    start: u32,
    value: u32,
    end: u32,
}

/// A row's old and new entry for one key of a multi-valued or FULLTEXT index.
#[derive(Debug, Clone, Copy)]
pub(super) struct MultiValuedEntryPair {
    pub row: usize,
    /// The index's position among the table writer's indexes.
    pub index: usize,
    pub old: BatchEntry,
    pub new: BatchEntry,
}

/// A batch of encoded rows and index entries under construction. Every row takes the same number of elements
/// in `entries` (see `TableWriter::stride`).
#[derive(Default)]
pub(super) struct EncodedBatchBuilder {
    data: Vec<u8>,
    entries: Vec<BatchEntry>,
    /// The entries of multi-valued indexes, sorted by row.
    pairs: Vec<MultiValuedEntryPair>,
}

impl EncodedBatchBuilder {
    pub(crate) fn with_capacity(entries: usize) -> Self {
        EncodedBatchBuilder {
            data: Vec::with_capacity(FIRST_ROW_BYTES),
            entries: Vec::with_capacity(entries),
            pairs: Vec::new(),
        }
    }

    pub(crate) fn push_absent(&mut self) {
        self.entries.push(BatchEntry::default());
    }

    pub(crate) fn push_absent_many(&mut self, count: usize) {
        self.entries
            .resize(self.entries.len() + count, BatchEntry::default());
    }

    /// Reserves memory for a batch of `rows` rows that are somewhat larger than the one that it has.
    pub(crate) fn reserve_like_first(&mut self, rows: usize) {
        self.data
            .reserve_exact((self.data.len() * (rows - 1) * 3 / 2).min(MAX_RESERVED_BYTES));
    }

    pub(crate) fn push(&mut self, key: &[u8], value: &[u8], distinct: bool) {
        let entry = self.entry(key, value, distinct);
        self.entries.push(entry);
    }

    /// Pairs up a row's old and new entries in a multi-valued or FULLTEXT index by key, and copies the pairs
    /// into this batch. `row_entries` has `old_count` old entries and then the new ones, each sorted by key.
    ///
    /// An unchanged entry is omitted unless its key is unique and must be locked, because the transaction
    /// retains the whole buffer.
    pub(crate) fn push_pairs(&mut self, row: usize, index: usize, row_entries: &Self, old_count: usize) {
        let key = |entry: &BatchEntry| &row_entries.data[entry.start as usize..entry.value as usize];
        let value = |entry: &BatchEntry| &row_entries.data[entry.value as usize..entry.end as usize];
        let (old, new) = row_entries.entries.split_at(old_count);
        let (mut old, mut new) = (old.iter().peekable(), new.iter().peekable());
        loop {
            let order = match (old.peek(), new.peek()) {
                (Some(old), Some(new)) => key(old).cmp(key(new)),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return,
            };
            let pair = [old.next_if(|_| order.is_le()), new.next_if(|_| order.is_ge())];
            if matches!(pair, [Some(old), Some(new)] if !new.distinct && value(old) == value(new)) {
                continue;
            }
            let [old, new] = pair.map(|entry| match entry {
                Some(entry) => self.entry(key(entry), value(entry), entry.distinct),
                None => BatchEntry::default(),
            });
            self.pairs.push(MultiValuedEntryPair { row, index, old, new });
        }
    }

    /// Empties a builder that serves as a scratch buffer, and releases the memory of an unusually large row.
    pub(crate) fn clear(&mut self) {
        if self.data.capacity() > MAX_RETAINED_SCRATCH_BYTES {
            *self = EncodedBatchBuilder::default();
        }
        self.data.clear();
        self.entries.clear();
    }

    /// Copies a key and value into the batch's byte buffer and returns their location, without adding it to
    /// `entries`.
    fn entry(&mut self, key: &[u8], value: &[u8], distinct: bool) -> BatchEntry {
        let start = self.data.len() as u32;
        self.data.extend_from_slice(key);
        let mid = self.data.len() as u32;
        self.data.extend_from_slice(value);
        let end = self.data.len() as u32;
        BatchEntry {
            present: true,
            distinct,
            start,
            value: mid,
            end,
        }
    }

    /// Returns the size of the batch's byte buffer. The caller must limit it, because offsets into the buffer
    /// are 32 bits wide.
    pub(crate) fn bytes(&self) -> usize {
        self.data.len()
    }

    pub(crate) fn freeze(mut self) -> EncodedRowBatch {
        // Release the buffer's excess capacity, because a transaction may keep slices of the buffer for a
        // long time.
        if self.data.capacity() - self.data.len() > self.data.len() / 8 {
            self.data.shrink_to_fit();
        }
        EncodedRowBatch {
            data: self.data.into(),
            entries: self.entries,
            pairs: self.pairs,
        }
    }
}

pub(super) struct EncodedRowBatch {
    data: Bytes,
    entries: Vec<BatchEntry>,
    pairs: Vec<MultiValuedEntryPair>,
}

impl EncodedRowBatch {
    pub(crate) fn same_key(&self, a: &BatchEntry, b: &BatchEntry) -> bool {
        a.present && b.present && self.key(a) == self.key(b)
    }

    pub(crate) fn entries(&self) -> &[BatchEntry] {
        &self.entries
    }

    pub(crate) fn pairs_for_row(&self, row: usize) -> &[MultiValuedEntryPair] {
        let start = self.pairs.partition_point(|pair| pair.row < row);
        let count = self.pairs[start..].partition_point(|pair| pair.row == row);
        &self.pairs[start..start + count]
    }

    pub(crate) fn key(&self, entry: &BatchEntry) -> &[u8] {
        &self.data[entry.start as usize..entry.value as usize]
    }

    pub(crate) fn value(&self, entry: &BatchEntry) -> &[u8] {
        &self.data[entry.value as usize..entry.end as usize]
    }

    pub(crate) fn key_bytes(&self, entry: &BatchEntry) -> Bytes {
        self.data.slice(entry.start as usize..entry.value as usize)
    }

    pub(crate) fn value_bytes(&self, entry: &BatchEntry) -> Bytes {
        self.data.slice(entry.value as usize..entry.end as usize)
    }
}
