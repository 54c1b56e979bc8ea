//! Locates the cells of a stored row without decoding their values.

use std::ops::Range;

use super::{FLAG_LARGE, HEADER_LEN, VERSION};
use crate::ColumnId;
use ilmenite_types::{Error, Result};

/// The result of looking up a column in a stored row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cell<'a> {
    /// The row does not store the column, because the column was added later, its NULL was omitted, or it is
    /// part of the handle.
    Missing,
    Null,
    Value(&'a [u8]),
}

/// A borrowed view of a stored row, split into its column ids, offsets and data.
#[derive(Debug, Clone, Copy)]
pub struct RowView<'a> {
    large: bool,
    pub(super) values: usize,
    nulls: usize,
    /// The ids of the non-NULL columns, followed by the ids of the NULL columns.
    ids: &'a [u8],
    ends: &'a [u8],
    pub(super) data: &'a [u8],
}

impl<'a> RowView<'a> {
    #[inline(always)]
    pub fn new(row: &'a [u8]) -> Result<RowView<'a>> {
        let Some((header, rest)) = row.split_first_chunk::<HEADER_LEN>() else {
            return Err(corrupt("the row is truncated"));
        };
        if header[0] != VERSION {
            return Err(corrupt("unsupported row format version"));
        }
        let large = header[1] & FLAG_LARGE != 0;
        let values = usize::from(u16::from_le_bytes([header[2], header[3]]));
        let nulls = usize::from(u16::from_le_bytes([header[4], header[5]]));
        let (id_len, end_len) = if large { (4, 4) } else { (1, 2) };
        let ids_len = (values + nulls) * id_len;
        let ends_len = values * end_len;
        if rest.len() < ids_len + ends_len {
            return Err(corrupt("the row is truncated"));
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

    /// Returns the number of columns stored in the row, including explicit NULLs.
    pub fn len(&self) -> usize {
        self.values + self.nulls
    }

    /// Returns the length of the row's header and column ids. Rows that share this prefix store the same columns,
    /// and have NULL in the same ones.
    pub fn layout_len(&self) -> usize {
        HEADER_LEN + self.ids.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the column id at position `at`. Non-NULL columns come first, then NULL columns, each in
    /// ascending order.
    #[inline]
    pub(super) fn id(&self, at: usize) -> u32 {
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

    /// Returns the position of a column among the row's non-NULL values.
    pub(super) fn position(&self, id: ColumnId) -> Option<usize> {
        self.search(0, self.values, u32::try_from(id).ok()?)
    }

    /// Looks up a column by id.
    #[inline(always)]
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
    pub(super) fn end(&self, at: usize) -> usize {
        if self.large {
            let bytes = &self.ends[at * 4..at * 4 + 4];
            u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]) as usize
        } else {
            let bytes = &self.ends[at * 2..at * 2 + 2];
            usize::from(u16::from_le_bytes([bytes[0], bytes[1]]))
        }
    }

    #[inline(always)]
    fn value(&self, at: usize) -> Result<&'a [u8]> {
        let start = if at == 0 { 0 } else { self.end(at - 1) };
        self.data
            .get(start..self.end(at))
            .ok_or_else(|| corrupt("a value's offset is out of bounds"))
    }

    /// Iterates over all stored columns: first the non-NULL columns, then the NULL columns, each in id order.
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

/// Precomputed offsets for locating one column in small-format rows (with one-byte ids). They apply to all
/// rows that have the same header and store the column at the same position.
#[derive(Clone, Copy)]
pub(super) struct SmallRowCellLocator {
    header: u64,
    id: u8,
    /// Offsets within a row: `id_at` is the column's id, `told_at` is just past the column's entry in the
    /// offset array, and `data_at` is the start of the data. All are small enough that adding them to a
    /// buffer offset cannot overflow.
    id_at: u32,
    told_at: u32,
    data_at: u32,
    /// The mask that turns the preceding entry of the row's offset array into the start offset of this
    /// column's value. It is zero for a row's first value, which starts at offset 0.
    start_mask: u32,
}

/// Returns a row's header in the high bytes of a `u64`.
#[inline(always)]
fn header_of(row: &[u8]) -> Option<u64> {
    // Reading eight bytes is possible because any row that contains a value is longer than that.
    Some(u64::from_le_bytes(*row.first_chunk::<8>()?) << (64 - 8 * HEADER_LEN))
}

impl SmallRowCellLocator {
    /// Computes the offsets of the `nth` value for rows that have the same header as `row`.
    #[inline(always)]
    pub(super) fn like(row: &[u8], id: u8, nth: usize) -> Option<SmallRowCellLocator> {
        let header = header_of(row)?;
        let [.., version, flags, values, more_values, nulls, more_nulls] = header.to_le_bytes();
        let values = u32::from(u16::from_le_bytes([values, more_values]));
        let ends = HEADER_LEN as u32 + values + u32::from(u16::from_le_bytes([nulls, more_nulls]));
        let nth = u32::from(u16::try_from(nth).ok()?);
        let cells = SmallRowCellLocator {
            header,
            id,
            id_at: HEADER_LEN as u32 + nth,
            told_at: ends + 2 * nth + 2,
            data_at: ends + 2 * values,
            start_mask: if nth == 0 { 0 } else { 0xffff },
        };
        // The checks in `is_within` are implied by the other conditions on the row header. Stating them here
        // lets the compiler drop the per-row bounds checks.
        let is_within = cells.id_at < cells.told_at && cells.told_at >= 8;
        (version == VERSION && flags & FLAG_LARGE == 0 && nth < values && is_within).then_some(cells)
    }

    /// Returns the byte range of the column's value in `data`, for the row at `start..end`. For a corrupt
    /// row, the range's start may exceed its end.
    #[inline(always)]
    pub(super) fn find(&self, data: &[u8], start: u32, end: u32) -> Option<Range<usize>> {
        let start = start as usize;
        let head = data.get(start..start + self.told_at as usize)?;
        if header_of(head)? != self.header || *head.get(self.id_at as usize)? != self.id {
            return None;
        }
        // Load the end offsets of the previous value and of this value with one read, because they are this
        // value's start and end.
        let both = u32::from_le_bytes(*head.last_chunk::<4>()?);
        let from = start + self.data_at as usize;
        let cell = from + (both & self.start_mask) as usize..from + (both >> 16) as usize;
        (cell.end <= end as usize).then_some(cell)
    }
}

#[cold]
pub(super) fn corrupt(detail: &str) -> Error {
    Error::Corrupt {
        what: "row",
        detail: detail.into(),
    }
}
