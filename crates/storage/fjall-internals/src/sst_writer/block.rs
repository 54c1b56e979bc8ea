//! Encodes the data blocks of an SST, in the format that `sst::block` describes.

use ilmenite_store::key_order::common_prefix_len;

/// The number of entries from one restart point to the next, as in the SSTs that fjall's own ingests write.
pub(super) const RESTART_INTERVAL: u8 = 16;

/// The start of every entry: the type of a value, and the sequence number 0. The sequence number of the whole
/// SST is added when an entry is read.
const ENTRY_START: [u8; 2] = [0, 0];
const END_OF_ENTRIES: u8 = 0xff;

/// A data block under construction. Its buffers are reused for all blocks.
#[derive(Default)]
pub(super) struct BlockBuilder {
    data: Vec<u8>,
    restarts: Vec<u32>,
    /// The range of `data` that holds the key of the last restart point.
    restart_key: (usize, usize),
    entries: u32,
    /// The total size of the keys and values before prefix compression.
    payload_bytes: usize,
}

impl BlockBuilder {
    pub(super) fn entries(&self) -> u32 {
        self.entries
    }

    pub(super) fn payload_bytes(&self) -> usize {
        self.payload_bytes
    }

    /// Appends an entry. Its value is `kind`, if there is one, followed by `value`.
    #[inline]
    pub(super) fn push(&mut self, key: &[u8], kind: Option<u8>, value: &[u8]) {
        let data = &mut self.data;
        if self.entries.is_multiple_of(RESTART_INTERVAL.into()) {
            self.restarts.push(data.len() as u32);
            data.extend_from_slice(&ENTRY_START);
            put_number(data, key.len());
            self.restart_key = (data.len(), data.len() + key.len());
            data.extend_from_slice(key);
        } else {
            let shared = common_prefix_len(&data[self.restart_key.0..self.restart_key.1], key);
            data.extend_from_slice(&ENTRY_START);
            put_number(data, shared);
            put_number(data, key.len() - shared);
            data.extend_from_slice(&key[shared..]);
        }
        let value_len = usize::from(kind.is_some()) + value.len();
        put_number(data, value_len);
        if let Some(kind) = kind {
            data.push(kind);
        }
        data.extend_from_slice(value);
        self.entries += 1;
        self.payload_bytes += key.len() + value_len;
    }

    /// Appends the restart points and the trailer, and returns the whole block. Call `clear` before the next
    /// `push`.
    pub(super) fn finish(&mut self) -> &[u8] {
        let data = &mut self.data;
        data.push(END_OF_ENTRIES);
        let restarts_at = data.len() as u32;
        let is_wide = self.restarts.last().is_some_and(|at| *at > u16::MAX.into());
        let width = if is_wide { 4 } else { 2 };
        for at in &self.restarts {
            data.extend_from_slice(&at.to_le_bytes()[..width]);
        }
        data.extend_from_slice(&[RESTART_INTERVAL, width as u8]);
        data.extend_from_slice(&(self.restarts.len() as u32).to_le_bytes());
        data.extend_from_slice(&restarts_at.to_le_bytes());
        // The block has no hash index, has prefix-compressed keys, and has no fixed key or value size.
        data.extend_from_slice(&[0; 8]);
        data.push(1);
        data.extend_from_slice(&[0; 8]);
        data.extend_from_slice(&self.entries.to_le_bytes());
        data
    }

    pub(super) fn clear(&mut self) {
        self.data.clear();
        self.restarts.clear();
        (self.entries, self.payload_bytes) = (0, 0);
    }
}

/// Appends a number in LEB128.
#[inline(always)]
fn put_number(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}
