//! Encodes the index entries of a chunk of rows. This is the hot loop of an index build and of its verification.
//!
//! Each column is converted to key encoding for all rows first. The keys are then joined, again column by column.
//! An index with several entries for each row is encoded row by row instead.

use std::ops::Range;

use ilmenite_types::Result;

use super::{Buffers, Column, IndexEncoder, invert};
use crate::key::INDEX_PREFIX_LEN;
use crate::memcomparable::NULL_FLAG;
use crate::row::RowChunk;

/// The size at which a batch of entries ends, if rows can have several entries.
const MAX_BATCH_BYTES: usize = 16 << 10;
/// The length up to which a key part is copied with a constant length, which avoids a `memcpy` call.
const SHORT_PART: usize = 16;

/// Byte strings that are stored contiguously.
#[derive(Debug, Default)]
struct ByteStrings {
    /// The strings, which may be followed by padding.
    data: Vec<u8>,
    ends: Vec<usize>,
}

impl ByteStrings {
    fn clear(&mut self) {
        self.data.clear();
        self.ends.clear();
    }

    /// Ends the string that has been appended to `data`.
    #[inline(always)]
    fn end_string(&mut self) {
        self.ends.push(self.data.len());
    }

    #[inline(always)]
    fn places(&self) -> impl Iterator<Item = Range<usize>> {
        let mut start = 0;
        self.ends
            .iter()
            .map(move |end| std::mem::replace(&mut start, *end)..*end)
    }

    /// Replaces the strings with the key encodings of a column's values in `rows`.
    fn fill(
        &mut self,
        column: &Column,
        chunk: &RowChunk<'_>,
        rows: &[usize],
        buffers: &mut Buffers,
    ) -> Result<()> {
        let values = chunk.values(column.id);
        self.clear();
        for &at in rows {
            let data = &mut self.data;
            match values(at).filter(|_| !column.is_int_handle()) {
                Some(cell) => column.codec.cell_to_key(cell, &mut buffers.scratch, data)?,
                None => drop(column.append_part(&chunk.row(at), chunk.handle(at)?, 0, buffers, data)?),
            }
            self.end_string();
        }
        if column.descending {
            invert(&mut self.data);
        }
        Ok(())
    }

    /// Copies each string to its offset in `out`, and advances the offset past it. The copy may overwrite the next
    /// `SHORT_PART` bytes too.
    fn scatter(&mut self, out: &mut [u8], offsets: &mut [usize]) {
        self.data.extend_from_slice(&[0; SHORT_PART]);
        for (place, offset) in self.places().zip(offsets) {
            let len = place.end - place.start;
            match len <= SHORT_PART {
                true => out[*offset..][..SHORT_PART].copy_from_slice(&self.data[place.start..][..SHORT_PART]),
                false => out[*offset..][..len].copy_from_slice(&self.data[place]),
            }
            *offset += len;
        }
    }
}

/// The index entries of some rows.
#[derive(Debug, Default)]
pub struct EncodedEntries {
    keys: Vec<u8>,
    /// The byte range of each key in `keys`.
    key_starts: Vec<usize>,
    key_ends: Vec<usize>,
    values: ByteStrings,
    /// The encoded values of each column, and then the ends of the keys, which hold the row handles.
    parts: Vec<ByteStrings>,
    /// Whether each entry's key must be unique.
    distinct: Vec<bool>,
    /// Buffers for an entry that is encoded on its own.
    key: Vec<u8>,
    value: Vec<u8>,
}

impl EncodedEntries {
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let keys = self.key_starts.iter().zip(&self.key_ends);
        let keys = keys.map(|(start, end)| &self.keys[*start..*end]);
        keys.zip(self.values.places().map(|place| &self.values.data[place]))
    }

    /// Builds each key from `prefix` and the `parts`. The keys are `SHORT_PART` bytes apart, for `scatter`.
    fn join_keys(&mut self, prefix: &[u8; INDEX_PREFIX_LEN]) {
        self.key_starts.resize(self.distinct.len(), 0);
        for parts in &self.parts {
            for (len, place) in self.key_starts.iter_mut().zip(parts.places()) {
                *len += place.end - place.start;
            }
        }
        let mut total = 0;
        for start in &mut self.key_starts {
            (*start, total) = (total, total + prefix.len() + *start + SHORT_PART);
        }
        self.keys.resize(total, 0);
        let keys = &mut self.keys[..];
        self.key_ends.extend(self.key_starts.iter().map(|start| {
            keys[*start..][..prefix.len()].copy_from_slice(prefix);
            start + prefix.len()
        }));
        for parts in &mut self.parts {
            parts.scatter(keys, &mut self.key_ends);
        }
    }
}

/// The position of the next entry to encode in a chunk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ChunkPosition {
    row: usize,
    /// The next array element or term of the row, or `None` if the row has not been started.
    entry: Option<usize>,
}

impl IndexEncoder {
    /// Replaces `out` with the next entries from `position` on, and advances `position`. `rows` has the positions in
    /// the chunk of the rows that the index includes. Returns `false` if no rows were left.
    pub fn encode_chunk(
        &mut self,
        chunk: &RowChunk<'_>,
        rows: &[usize],
        position: &mut ChunkPosition,
        out: &mut EncodedEntries,
    ) -> Result<bool> {
        out.key_starts.clear();
        out.key_ends.clear();
        out.values.clear();
        if position.row == rows.len() {
            return Ok(false);
        }
        if self.terms.is_some() || self.array.is_some() {
            self.encode_by_row(chunk, rows, position, out)?;
        } else {
            self.encode_by_column(chunk, rows, out)?;
            position.row = rows.len();
        }
        Ok(true)
    }

    fn encode_by_column(
        &mut self,
        chunk: &RowChunk<'_>,
        rows: &[usize],
        out: &mut EncodedEntries,
    ) -> Result<()> {
        out.distinct.clear();
        out.distinct.resize(rows.len(), self.unique);
        out.parts
            .resize_with(self.columns.len() + 1, ByteStrings::default);
        for (column, parts) in self.columns.iter().zip(&mut out.parts) {
            parts.fill(column, chunk, rows, &mut self.buffers)?;
            if self.unique {
                let null = if column.descending { !NULL_FLAG } else { NULL_FLAG };
                for (distinct, place) in out.distinct.iter_mut().zip(parts.places()) {
                    *distinct &= parts.data[place.start] != null;
                }
            }
        }
        let handles = &mut out.parts[self.columns.len()];
        handles.clear();
        for (&at, &distinct) in rows.iter().zip(&out.distinct) {
            let handle = chunk.handle(at)?;
            self.check_handle(handle)?;
            self.end_key(distinct, handle, &mut handles.data);
            handles.end_string();
            self.encode_value(&chunk.row(at), handle, distinct, &mut out.values.data)?;
            out.values.end_string();
        }
        out.join_keys(&self.prefix);
        Ok(())
    }

    fn encode_by_row(
        &mut self,
        chunk: &RowChunk<'_>,
        rows: &[usize],
        position: &mut ChunkPosition,
        out: &mut EncodedEntries,
    ) -> Result<()> {
        out.keys.clear();
        while let Some(&at) = rows.get(position.row)
            && out.keys.len() + out.values.data.len() < MAX_BATCH_BYTES
        {
            let (row, handle) = (chunk.row(at), chunk.handle(at)?);
            if position.entry.is_none() {
                self.extract_terms(&row, handle)?;
            }
            out.key.clear();
            out.value.clear();
            let entry = (position.entry.take().unwrap_or(0), &mut position.entry);
            if self
                .encode_entry(&row, handle, entry, &mut out.key, &mut out.value)?
                .is_some()
            {
                out.key_starts.push(out.keys.len());
                out.keys.extend_from_slice(&out.key);
                out.key_ends.push(out.keys.len());
                out.values.data.extend_from_slice(&out.value);
                out.values.end_string();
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
