//! Turns scanned rows into index entries, for index builds and consistency checks.
//!
//! The rows pass through in chunks that fit in the CPU's cache:
//!
//! 1. `RowExtender::compute_cells` evaluates the indexes' expressions, from only the columns that they read.
//! 2. `IndexEncoder::encode_chunk` encodes the entries of one index, column by column.
//! 3. The caller passes those entries to a sorter, a shuffle or a digest.
//!
//! DML extends and encodes one whole row at a time instead.

use std::ops::Range;

use ilmenite_base::background;
use ilmenite_catalog::{IndexId, TableId, TableInfo};
use ilmenite_codec::IndexEncoder;
use ilmenite_codec::index::{ChunkPosition, EncodedEntries};
use ilmenite_codec::row::RowChunk;
use ilmenite_store::KvBatch;

use crate::encoding::IndexCodec;
use crate::error::{Error, Result};
use crate::generated_columns::{IndexSet, RowExtender, copy_rows};

/// A generator of the entries that the rows of a table have in some of its indexes.
pub struct IndexEntries {
    extender: RowExtender,
    encoders: Vec<IndexEncoder>,
    /// The partial indexes that exclude each row of the current chunk.
    excluded: Vec<IndexSet>,
    /// The positions in the chunk of the rows that the current index includes.
    included: Vec<usize>,
    entries: EncodedEntries,
}

/// A cursor over the entries of one batch of rows.
pub struct BatchEntries<'a> {
    generator: &'a mut IndexEntries,
    batch: &'a KvBatch,
    /// The rows of the current chunk.
    chunk: Range<usize>,
    /// The position of the current index, and of its next entry.
    index: usize,
    position: ChunkPosition,
}

impl IndexEntries {
    /// Creates a generator for the indexes `ids`. `extender` must have been built for the same indexes.
    pub fn new(table: &TableInfo, ids: &[IndexId], extender: RowExtender) -> Result<Self> {
        let encoder = |id: &IndexId| {
            let missing = || Error::Bug(format!("table {} has no index with id {id}", table.name));
            IndexCodec::new(table, table.index_by_id(*id).ok_or_else(missing)?)?.encoder()
        };
        Ok(IndexEntries {
            extender,
            encoders: ids.iter().map(encoder).collect::<Result<_>>()?,
            excluded: Vec::new(),
            included: Vec::new(),
            entries: EncodedEntries::default(),
        })
    }

    pub(crate) fn index_count(&self) -> usize {
        self.encoders.len()
    }

    /// Sets the table or partition that subsequent rows belong to.
    pub fn set_table(&mut self, id: TableId) {
        self.encoders.iter_mut().for_each(|encoder| encoder.set_table(id));
    }

    /// Returns a cursor over the entries of a batch of record keys and rows.
    pub fn for_batch<'a>(&'a mut self, batch: &'a KvBatch) -> BatchEntries<'a> {
        BatchEntries {
            index: self.encoders.len(),
            generator: self,
            batch,
            chunk: 0..0,
            position: ChunkPosition::default(),
        }
    }

    fn compute(&mut self, batch: &KvBatch, chunk: Range<usize>) -> Result<()> {
        if !self.extender.is_empty() {
            let rows = copy_rows(batch, chunk);
            self.excluded = self.extender.compute_cells(&rows, 0..rows.len())?;
        }
        Ok(())
    }
}

impl BatchEntries<'_> {
    /// Returns the next entries, which belong to one index, and the position of that index.
    pub fn next_entries(&mut self) -> Result<Option<(usize, &EncodedEntries)>> {
        let (generator, (data, rows)) = (&mut *self.generator, self.batch.parts());
        loop {
            background::yield_if_due();
            let Some(encoder) = generator.encoders.get_mut(self.index) else {
                if self.chunk.end == rows.len() {
                    return Ok(None);
                }
                self.chunk = self.chunk.end..rows.len().min(self.chunk.end + generator.extender.chunk_rows());
                generator.compute(self.batch, self.chunk.clone())?;
                self.index = 0;
                continue;
            };
            if self.position == ChunkPosition::default() {
                generator.included.clear();
                generator.included.extend(0..self.chunk.len());
                if !generator.excluded.is_empty() {
                    generator
                        .included
                        .retain(|at| !generator.excluded[*at].contains(self.index));
                }
            }
            let chunk = RowChunk {
                data,
                rows: &rows[self.chunk.clone()],
                computed: generator.extender.cells(),
            };
            if encoder.encode_chunk(
                &chunk,
                &generator.included,
                &mut self.position,
                &mut generator.entries,
            )? {
                return Ok(Some((self.index, &generator.entries)));
            }
            (self.index, self.position) = (self.index + 1, ChunkPosition::default());
        }
    }
}

#[cfg(test)]
mod tests;
