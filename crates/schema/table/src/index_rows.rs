//! Prepares scanned rows for the encoders of index entries.
//!
//! If the indexes have expressions, those are computed column by column for a chunk of rows. Each row is then
//! reduced to the cells that its entries are made from. DML extends one whole row at a time instead.

use std::ops::Range;

use ilmenite_catalog::{IndexId, TableInfo};
use ilmenite_codec::row::{Cell, RowWriter};
use ilmenite_codec::{ColumnCodec, RowView, StoredRows};
use ilmenite_store::KvBatch;
use ilmenite_types::column::Values;

use crate::encoding::{cell_id, entry_columns};
use crate::error::Result;
use crate::generated_columns::{ColumnChunk, IndexSet, RowExtender, cell_type};

/// A converter from the batches of a table scan to the rows that some indexes' encoders read.
pub struct IndexRows {
    extender: RowExtender,
    /// The id and the source of each cell of a prepared row, sorted by id.
    cells: Vec<(u32, CellSource)>,
    /// The rows of the current batch that `chunk` and `excluded` describe.
    computed: Range<usize>,
    chunk: ColumnChunk,
    excluded: Vec<IndexSet>,
    writer: RowWriter,
    row: Vec<u8>,
}

enum CellSource {
    Stored,
    Computed { position: usize, codec: ColumnCodec },
}

/// A row that has every column of the indexes, but may lack the others.
pub struct IndexRow<'a> {
    pub row: &'a [u8],
    excluded: Option<&'a IndexSet>,
}

impl IndexRow<'_> {
    /// Returns whether the index at position `at` includes the row, which a partial index may not.
    #[inline]
    pub fn is_in_index(&self, at: usize) -> bool {
        self.excluded.is_none_or(|excluded| !excluded.contains(at))
    }
}

impl IndexRows {
    /// Creates a converter for the indexes `ids`. `extender` must have been built for the same indexes.
    pub fn new(table: &TableInfo, ids: &[IndexId], extender: RowExtender) -> Result<Self> {
        let mut cells = Vec::new();
        for column in entry_columns(table, ids)? {
            let source = match extender.adds(column.offset) {
                true => CellSource::Computed {
                    position: column.offset,
                    codec: ColumnCodec::new(&cell_type(column))?,
                },
                false => CellSource::Stored,
            };
            cells.push((cell_id(column.id)?, source));
        }
        Ok(IndexRows {
            extender,
            cells,
            computed: 0..0,
            chunk: ColumnChunk::default(),
            excluded: Vec::new(),
            writer: RowWriter::new(),
            row: Vec::new(),
        })
    }

    /// Returns row `at` of a batch. The rows of each batch must be requested in order, from the first one on.
    #[inline]
    pub fn get<'a>(&'a mut self, batch: &'a KvBatch, at: usize) -> Result<IndexRow<'a>> {
        if self.extender.is_empty() {
            let (row, excluded) = (batch.value(at), None);
            return Ok(IndexRow { row, excluded });
        }
        if at == 0 || at == self.computed.end {
            self.compute_chunk(batch, at)?;
        }
        let nth = at - self.computed.start;
        self.write_row(batch.value(at), nth)?;
        Ok(IndexRow {
            row: &self.row,
            excluded: Some(&self.excluded[nth]),
        })
    }

    fn compute_chunk(&mut self, batch: &KvBatch, start: usize) -> Result<()> {
        self.computed = start..batch.len().min(start + self.extender.chunk_rows());
        // Decoded strings share the buffer of their rows, so the chunk needs one that it owns.
        let mut copy = KvBatch::new();
        copy.extend_from(batch, self.computed.clone());
        let (data, entries) = copy.into_parts();
        let rows = StoredRows::new(data, entries);
        (self.chunk, self.excluded) = self.extender.compute(&rows, 0..rows.len())?;
        Ok(())
    }

    /// Writes the cells of the chunk's `nth` row, whose stored form is `stored`.
    fn write_row(&mut self, stored: &[u8], nth: usize) -> Result<()> {
        let copy = |cell: &[u8], data: &mut Vec<u8>| {
            data.extend_from_slice(cell);
            Ok(())
        };
        self.writer.clear();
        for (id, source) in &self.cells {
            match source {
                CellSource::Stored => match RowView::new(stored)?.find((*id).into())? {
                    Cell::Value(cell) => self.writer.value(*id, |data| copy(cell, data))?,
                    Cell::Null => self.writer.null(*id),
                    Cell::Missing => {}
                },
                CellSource::Computed { position, codec } => {
                    match self.chunk.column(*position).filter(|column| !column.is_null(nth)) {
                        Some(column) => self.writer.value(*id, |data| match &column.values {
                            Values::Text(texts) => copy(texts.get(nth), data),
                            Values::Datums(values) => codec.encode_cell(&values[nth], None, data),
                            _ => codec.encode_cell(&column.datum(nth), None, data),
                        })?,
                        None => self.writer.null(*id),
                    }
                }
            }
        }
        self.row.clear();
        self.writer.finish(&mut self.row);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
