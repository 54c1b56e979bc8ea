//! Finding cells in a stored row without decoding it.

use std::ops::Range;

use super::{FLAG_LARGE, HEADER_LEN, VERSION};
use crate::ColumnId;
use ilmenite_types::{Error, Result};

/// What a row has of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cell<'a> {
    /// Nothing: the column was added later, its NULL was left out, or it is part of the handle.
    Missing,
    Null,
    Value(&'a [u8]),
}

/// A stored row, its parts told apart.
#[derive(Debug, Clone, Copy)]
pub struct RowView<'a> {
    large: bool,
    values: usize,
    nulls: usize,
    /// Ids of values, then ids of NULLs.
    ids: &'a [u8],
    ends: &'a [u8],
    data: &'a [u8],
}

impl<'a> RowView<'a> {
    pub fn new(row: &'a [u8]) -> Result<RowView<'a>> {
        let Some((header, rest)) = row.split_first_chunk::<HEADER_LEN>() else {
            return Err(corrupt("cut short"));
        };
        if header[0] != VERSION {
            return Err(corrupt("of another version"));
        }
        let large = header[1] & FLAG_LARGE != 0;
        let values = usize::from(u16::from_le_bytes([header[2], header[3]]));
        let nulls = usize::from(u16::from_le_bytes([header[4], header[5]]));
        let (id_len, end_len) = if large { (4, 4) } else { (1, 2) };
        let ids_len = (values + nulls) * id_len;
        let ends_len = values * end_len;
        if rest.len() < ids_len + ends_len {
            return Err(corrupt("cut short"));
        }
        let (ids, rest) = rest.split_at(ids_len);
        let (ends, data) = rest.split_at(ends_len);
        Ok(RowView {
            large,
            values,
            nulls,
            ids,
            ends,
            data,
        })
    }

    /// Columns that the row has, NULLs included.
    pub fn len(&self) -> usize {
        self.values + self.nulls
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The id at a place among the ids: values first, then NULLs, each ascending.
    #[inline]
    fn id(&self, at: usize) -> u32 {
        if self.large {
            let bytes = &self.ids[at * 4..at * 4 + 4];
            u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
        } else {
            u32::from(self.ids[at])
        }
    }

    #[inline]
    fn search(&self, mut low: usize, mut high: usize, wanted: u32) -> Option<usize> {
        while low < high {
            let middle = (low + high) / 2;
            let id = self.id(middle);
            if id == wanted {
                return Some(middle);
            }
            if id < wanted {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        None
    }

    /// Where among the row's values the column's is.
    pub(super) fn position(&self, id: ColumnId) -> Option<usize> {
        self.search(0, self.values, u32::try_from(id).ok()?)
    }

    /// What the row has of a column.
    #[inline]
    pub fn find(&self, id: ColumnId) -> Result<Cell<'a>> {
        let Ok(wanted) = u32::try_from(id) else {
            return Ok(Cell::Missing);
        };
        if let Some(at) = self.search(0, self.values, wanted) {
            return self.value(at).map(Cell::Value);
        }
        Ok(match self.search(self.values, self.values + self.nulls, wanted) {
            Some(_) => Cell::Null,
            None => Cell::Missing,
        })
    }

    #[inline]
    fn end(&self, at: usize) -> usize {
        if self.large {
            let bytes = &self.ends[at * 4..at * 4 + 4];
            u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]) as usize
        } else {
            let bytes = &self.ends[at * 2..at * 2 + 2];
            usize::from(u16::from_le_bytes([bytes[0], bytes[1]]))
        }
    }

    #[inline]
    fn value(&self, at: usize) -> Result<&'a [u8]> {
        let start = if at == 0 { 0 } else { self.end(at - 1) };
        self.data
            .get(start..self.end(at))
            .ok_or_else(|| corrupt("a value out of bounds"))
    }

    /// All columns that the row has: values first, then NULLs, each by id.
    pub fn cells(&self) -> impl Iterator<Item = Result<(ColumnId, Cell<'a>)>> + use<'a> {
        let this = *self;
        (0..this.len()).map(move |at| {
            let id = ColumnId::from(this.id(at));
            if at < this.values {
                this.value(at).map(|cell| (id, Cell::Value(cell)))
            } else {
                Ok((id, Cell::Null))
            }
        })
    }
}

/// Finds a column in row after row whose ids take one byte, as long as it is the same of their values.
pub(super) struct SmallCells {
    id: u8,
    nth: usize,
    /// The header of the row before, and what follows from it: where the end of the value before the column's is told, and where
    /// the data begin.
    header: u64,
    ends: usize,
    data: usize,
}

impl SmallCells {
    pub(super) fn new(id: u8, nth: usize) -> SmallCells {
        SmallCells {
            id,
            nth,
            // No row's.
            header: u64::MAX,
            ends: 0,
            data: 0,
        }
    }

    /// Where the column's value lies, if it is the `nth` of the row. In a damaged row that may be beyond its end, or backward.
    #[inline(always)]
    pub(super) fn find(&mut self, row: &[u8]) -> Option<Range<usize>> {
        // A row with a value is longer than this.
        let header = u64::from_le_bytes(*row.first_chunk::<8>()?) & (u64::MAX >> (64 - 8 * HEADER_LEN));
        if header != self.header {
            let (values, nulls) = (usize::from((header >> 16) as u16), (header >> 32) as usize);
            let is_small = header as u8 == VERSION && (header >> 8) as u8 & FLAG_LARGE == 0;
            if !is_small || self.nth >= values {
                return None;
            }
            let ends = HEADER_LEN + values + nulls;
            (self.header, self.ends, self.data) = (header, ends + 2 * self.nth - 2, ends + 2 * values);
        }
        if *row.get(HEADER_LEN + self.nth)? != self.id {
            return None;
        }
        // Its end, and that of the one before, if there is one.
        let both = u32::from_le_bytes(*row.get(self.ends..)?.first_chunk::<4>()?) as usize;
        let start = if self.nth == 0 { 0 } else { both & 0xffff };
        Some(self.data + start..self.data + (both >> 16))
    }
}

pub(super) fn corrupt(detail: &str) -> Error {
    Error::Corrupt {
        what: "row",
        detail: detail.into(),
    }
}
