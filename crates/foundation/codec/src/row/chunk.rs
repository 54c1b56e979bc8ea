//! Gives column-wise access to the cells of consecutive rows, without decoding or copying the rows.

use ilmenite_types::Result;

use super::view::SmallRowCellLocator;
use super::{Cell, RowView};
use crate::key::decode_record_handle;
use crate::{ColumnId, HandleRef};

/// A row whose cells can be looked up by column id.
pub(crate) trait RowCells<'a> {
    fn cell(&self, id: ColumnId) -> Result<Cell<'a>>;
}

impl<'a> RowCells<'a> for RowView<'a> {
    #[inline(always)]
    fn cell(&self, id: ColumnId) -> Result<Cell<'a>> {
        self.find(id)
    }
}

/// The cells of a computed column, one for each row of a chunk.
#[derive(Debug, Clone)]
pub struct CellVector {
    id: ColumnId,
    data: Vec<u8>,
    /// The byte range of each cell in `data`, or `None` for NULL.
    places: Vec<Option<(usize, usize)>>,
}

impl CellVector {
    pub fn new(id: ColumnId) -> Self {
        CellVector {
            id,
            data: Vec::new(),
            places: Vec::new(),
        }
    }

    pub fn clear(&mut self) {
        self.data.clear();
        self.places.clear();
    }

    #[inline]
    pub fn push_null(&mut self) {
        self.places.push(None);
    }

    /// Adds a cell, which `write` must append to the buffer that it receives.
    #[inline]
    pub fn push(&mut self, write: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Result<()> {
        let start = self.data.len();
        write(&mut self.data)?;
        self.places.push(Some((start, self.data.len())));
        Ok(())
    }

    /// Returns the cell of a row, or `None` for NULL.
    #[inline]
    pub fn get(&self, row: usize) -> Option<&[u8]> {
        self.places[row].map(|(start, end)| &self.data[start..end])
    }
}

/// Consecutive stored rows, together with the columns that were computed for them. A computed cell takes
/// precedence over a stored cell of the same column.
#[derive(Clone, Copy)]
pub struct RowChunk<'a> {
    pub data: &'a [u8],
    /// The offsets of each row in `data`: the start of the key, the start of the value, and the end of the value.
    pub rows: &'a [(u32, u32, u32)],
    pub computed: &'a [CellVector],
}

/// One row of a chunk.
pub(crate) struct ChunkRow<'a> {
    chunk: &'a RowChunk<'a>,
    at: usize,
}

impl<'a> RowCells<'a> for ChunkRow<'a> {
    #[inline(always)]
    fn cell(&self, id: ColumnId) -> Result<Cell<'a>> {
        match self.chunk.computed_column(id) {
            Some(cells) => Ok(cells.get(self.at).map_or(Cell::Null, Cell::Value)),
            None => RowView::new(self.chunk.stored(self.at))?.find(id),
        }
    }
}

impl<'a> RowChunk<'a> {
    #[inline(always)]
    pub(crate) fn handle(&self, at: usize) -> Result<HandleRef<'a>> {
        let (start, end, _) = self.rows[at];
        decode_record_handle(&self.data[start as usize..end as usize])
    }

    #[inline(always)]
    pub(crate) fn row(&self, at: usize) -> ChunkRow<'_> {
        ChunkRow { chunk: self, at }
    }

    #[inline(always)]
    fn stored(&self, at: usize) -> &'a [u8] {
        let (_, start, end) = self.rows[at];
        &self.data[start as usize..end as usize]
    }

    #[inline(always)]
    fn computed_column(&self, id: ColumnId) -> Option<&'a CellVector> {
        self.computed.iter().find(|cells| cells.id == id)
    }

    /// Returns a fast lookup of one column's values by row. It returns `None` for NULL, and for a row whose
    /// layout differs from that of the first row.
    #[inline(always)]
    pub(crate) fn values(self, id: ColumnId) -> impl Fn(usize) -> Option<&'a [u8]> {
        let computed = self.computed_column(id);
        let locator = (!self.rows.is_empty()).then(|| self.stored(0)).and_then(|first| {
            let position = RowView::new(first).ok()?.position(id)?;
            SmallRowCellLocator::like(first, id.try_into().ok()?, position)
        });
        #[inline(always)]
        move |at| match computed {
            Some(cells) => cells.get(at),
            None => {
                let (_, start, end) = self.rows[at];
                self.data.get(locator?.find(self.data, start, end)?)
            }
        }
    }
}
