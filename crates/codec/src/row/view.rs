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

/// Finds a column in rows whose ids take one byte, as long as they have the same header and it is the same of their values.
#[derive(Clone, Copy)]
pub(super) struct SmallCells {
    header: u64,
    id: u8,
    /// Where in a row the id is, where it has been told where the column's value ends, and where the data begin. So short that adding
    /// them to a place cannot overflow.
    id_at: u32,
    told_at: u32,
    data_at: u32,
    /// Of the end of the value before: none where there is none.
    start_mask: u32,
}

/// The header of a row, as the high bytes of a number.
#[inline(always)]
fn header_of(row: &[u8]) -> Option<u64> {
    // A row with a value is longer than this.
    Some(u64::from_le_bytes(*row.first_chunk::<8>()?) << (64 - 8 * HEADER_LEN))
}

impl SmallCells {
    /// For rows like this one, and their `nth` value.
    #[inline(always)]
    pub(super) fn like(row: &[u8], id: u8, nth: usize) -> Option<SmallCells> {
        let header = header_of(row)?;
        let [.., version, flags, values, more_values, nulls, more_nulls] = header.to_le_bytes();
        let values = u32::from(u16::from_le_bytes([values, more_values]));
        let ends = HEADER_LEN as u32 + values + u32::from(u16::from_le_bytes([nulls, more_nulls]));
        let nth = u32::from(u16::try_from(nth).ok()?);
        let cells = SmallCells {
            header,
            id,
            id_at: HEADER_LEN as u32 + nth,
            told_at: ends + 2 * nth + 2,
            data_at: ends + 2 * values,
            start_mask: if nth == 0 { 0 } else { 0xffff },
        };
        // These follow from the others; said here, they are not asked again for each row.
        let is_within = cells.id_at < cells.told_at && cells.told_at >= 8;
        (version == VERSION && flags & FLAG_LARGE == 0 && nth < values && is_within).then_some(cells)
    }

    /// Where the column's value lies in `data`, of the row from `start` to `end`. In a damaged row that may be backward.
    #[inline(always)]
    pub(super) fn find(&self, data: &[u8], start: u32, end: u32) -> Option<Range<usize>> {
        let start = start as usize;
        let head = data.get(start..start + self.told_at as usize)?;
        if header_of(head)? != self.header || *head.get(self.id_at as usize)? != self.id {
            return None;
        }
        // Its end, and that of the one before.
        let both = u32::from_le_bytes(*head.last_chunk::<4>()?);
        let from = start + self.data_at as usize;
        let cell = from + (both & self.start_mask) as usize..from + (both >> 16) as usize;
        (cell.end <= end as usize).then_some(cell)
    }
}

pub(super) fn corrupt(detail: &str) -> Error {
    Error::Corrupt {
        what: "row",
        detail: detail.into(),
    }
}
