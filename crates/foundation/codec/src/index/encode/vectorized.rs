//! Encodes the index entries of a chunk of rows. This is the hot loop of an index build and of its verification.
//!
//! Each column is converted to key encoding for all rows first. The entries are then assembled in one buffer.
//! An index with several entries for each row is encoded row by row instead.

use ilmenite_types::Result;

use super::{Buffers, Column, IndexEncoder, invert};
use crate::memcomparable::NULL_FLAG;
use crate::row::RowChunk;

/// The size at which a batch of entries ends, if rows can have several entries.
const MAX_BATCH_BYTES: usize = 16 << 10;
/// The length up to which a key part is copied with a constant length, which avoids a `memcpy` call.
const SHORT_PART: usize = 16;

/// Index entries that are stored contiguously.
#[derive(Debug, Default)]
pub struct EncodedEntries {
    data: Vec<u8>,
    /// The offsets of each entry in `data`: the start of the key, the start of the value, and the end of the value.
    places: Vec<(usize, usize, usize)>,
    /// Buffers for an entry that is encoded on its own.
    key: Vec<u8>,
    value: Vec<u8>,
}

impl EncodedEntries {
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let places = self.places.iter();
        places.map(|&(start, middle, end)| (&self.data[start..middle], &self.data[middle..end]))
    }
}

/// The position of the next entry to encode in a chunk.
#[derive(Debug, Clone, Copy, Default)]
pub struct ChunkPosition {
    row: usize,
    /// The next array element or term of the row, or `None` if the row has not been started.
    entry: Option<usize>,
}

/// The key encodings of one column's values.
#[derive(Debug, Default)]
pub(super) struct KeyParts {
    /// The values, followed by `SHORT_PART` bytes of padding.
    data: Vec<u8>,
    /// The start of each value in `data`, and the end of the last one.
    starts: Vec<usize>,
}

impl KeyParts {
    fn fill(&mut self, column: &Column, chunk: &RowChunk<'_>, buffers: &mut Buffers) -> Result<()> {
        let (data, values) = (&mut self.data, chunk.values(column.id));
        data.clear();
        self.starts.clear();
        for at in 0..chunk.rows.len() {
            self.starts.push(data.len());
            match values(at).filter(|_| !column.is_int_handle()) {
                Some(cell) => column.codec.cell_to_key(cell, &mut buffers.scratch, data)?,
                None => drop(column.append_part(&chunk.row(at), chunk.handle(at)?, 0, buffers, data)?),
            }
        }
        self.starts.push(data.len());
        if column.descending {
            invert(data);
        }
        data.extend_from_slice(&[0; SHORT_PART]);
        Ok(())
    }

    /// Appends the value of row `at` to `key`, and returns its first byte.
    #[inline(always)]
    fn append(&self, at: usize, key: &mut Vec<u8>) -> u8 {
        let (part, len) = (
            &self.data[self.starts[at]..],
            self.starts[at + 1] - self.starts[at],
        );
        let end = key.len() + len;
        match part.first_chunk::<SHORT_PART>() {
            Some(short) if len <= SHORT_PART => key.extend_from_slice(short),
            _ => key.extend_from_slice(&part[..len]),
        }
        key.truncate(end);
        part[0]
    }
}

impl IndexEncoder {
    /// Replaces `out` with the next entries of the chunk's rows from `position` on, and advances `position`. Only
    /// the rows that `includes` accepts get entries. Returns `false` if no rows were left.
    pub fn encode_chunk(
        &mut self,
        chunk: &RowChunk<'_>,
        includes: &[bool],
        position: &mut ChunkPosition,
        out: &mut EncodedEntries,
    ) -> Result<bool> {
        out.data.clear();
        out.places.clear();
        if position.row == chunk.rows.len() {
            return Ok(false);
        }
        if self.terms.is_some() || self.array.is_some() {
            self.encode_by_row(chunk, includes, position, out)?;
        } else {
            self.encode_by_column(chunk, includes, out)?;
            position.row = chunk.rows.len();
        }
        Ok(true)
    }

    fn encode_by_column(
        &mut self,
        chunk: &RowChunk<'_>,
        includes: &[bool],
        out: &mut EncodedEntries,
    ) -> Result<()> {
        self.parts.resize_with(self.columns.len(), KeyParts::default);
        for (column, parts) in self.columns.iter().zip(&mut self.parts) {
            parts.fill(column, chunk, &mut self.buffers)?;
        }
        let data = &mut out.data;
        for at in (0..chunk.rows.len()).filter(|at| includes[*at]) {
            let (start, handle, mut distinct) = (data.len(), chunk.handle(at)?, self.unique);
            self.check_handle(handle)?;
            data.extend_from_slice(&self.prefix);
            for (column, parts) in self.columns.iter().zip(&self.parts) {
                distinct &= parts.append(at, data) != if column.descending { !NULL_FLAG } else { NULL_FLAG };
            }
            self.end_key(distinct, handle, data);
            let middle = data.len();
            self.encode_value(&chunk.row(at), handle, distinct, data)?;
            out.places.push((start, middle, data.len()));
        }
        Ok(())
    }

    fn encode_by_row(
        &mut self,
        chunk: &RowChunk<'_>,
        includes: &[bool],
        position: &mut ChunkPosition,
        out: &mut EncodedEntries,
    ) -> Result<()> {
        while position.row < chunk.rows.len() && out.data.len() < MAX_BATCH_BYTES {
            if includes[position.row] {
                let (row, handle) = (chunk.row(position.row), chunk.handle(position.row)?);
                if position.entry.is_none() {
                    self.extract_terms(&row, handle)?;
                }
                out.key.clear();
                out.value.clear();
                let at = (position.entry.take().unwrap_or(0), &mut position.entry);
                if self
                    .encode_entry(&row, handle, at, &mut out.key, &mut out.value)?
                    .is_some()
                {
                    let start = out.data.len();
                    out.data.extend_from_slice(&out.key);
                    out.data.extend_from_slice(&out.value);
                    out.places.push((start, start + out.key.len(), out.data.len()));
                }
            }
            if position.entry.is_none() {
                position.row += 1;
                // Finding a row's terms can take long, so the caller gets a chance to yield the CPU.
                if self.terms.is_some() {
                    break;
                }
            }
        }
        Ok(())
    }
}
