//! Reading one column of many rows.

use std::ops::Range;

use bytes::Bytes;
use jiff::tz::TimeZone;

use super::decode::{DecoderColumn, Source};
use super::view::{SmallCells, corrupt};
use super::{Cell, RowDecoder, RowView};
use crate::column::{Shape, get_int, get_uint};
use crate::memcomparable::{INT_FLAG, UINT_FLAG, read_f64, read_i64};
use crate::{HandleRef, key};
use ilmenite_types::column::{Texts, Values};
use ilmenite_types::decimal::{ShortDecimals, SmallDecimals};
use ilmenite_types::{Column, Result, Time, TimeKind};

/// Cells that are read in one go.
const AT_ONCE: usize = 32;

/// Rows as a scan gives them, one behind another.
#[derive(Debug)]
pub struct StoredRows {
    data: Bytes,
    /// Of each: where in `data` its key begins, its value begins, and that ends.
    entries: Vec<(u32, u32, u32)>,
}

impl StoredRows {
    pub fn new(data: Bytes, entries: Vec<(u32, u32, u32)>) -> StoredRows {
        StoredRows { data, entries }
    }

    /// Adds what `read` makes of `data` and the place of each row's cell in it, as long as the rows have the column as their `near`th
    /// value and it makes something of them. How many those were.
    fn cells_while<T: Copy + Default>(
        &self,
        named: &[u32],
        place: (u8, usize),
        out: &mut Vec<T>,
        read: impl Fn(&[u8], Range<usize>) -> Option<T>,
    ) -> usize {
        let (mut values, mut left) = ([T::default(); AT_ONCE], named);
        while let Some(alike @ 1..) = self.alike_cells(left, place, &mut values, &read) {
            out.extend_from_slice(&values[..alike]);
            left = &left[alike..];
        }
        named.len() - left.len()
    }

    /// Of some of the first rows, which have one header.
    // A function for each loop, and one that calls none: so it has the registers.
    #[inline(never)]
    fn alike_cells<T>(
        &self,
        named: &[u32],
        (id, near): (u8, usize),
        values: &mut [T; AT_ONCE],
        read: &impl Fn(&[u8], Range<usize>) -> Option<T>,
    ) -> Option<usize> {
        let (data, entries) = (&self.data[..], &self.entries[..]);
        let cells = SmallCells::like(self.value(*named.first()?), id, near)?;
        let value_of = |row: u32| {
            let (_, mid, end) = *entries.get(row as usize)?;
            read(data, cells.find(data, mid, end)?)
        };
        let named = &named[..named.len().min(AT_ONCE)];
        for (nth, row) in named.iter().enumerate() {
            let Some(value) = value_of(*row) else {
                return Some(nth);
            };
            values[nth] = value;
        }
        Some(named.len())
    }

    /// Adds what `read` makes of the rows' handles, as long as that is something. How many those were.
    #[inline(never)]
    fn handles_while<T>(&self, named: &[u32], out: &mut Vec<T>, read: impl Fn(&[u8]) -> Option<T>) -> usize {
        let (data, entries) = (&self.data[..], &self.entries[..]);
        push_while(named, out, |row| {
            let (start, mid, _) = *entries.get(row as usize)?;
            let key = data.get(start as usize..mid as usize)?;
            match key.split_first_chunk::<{ key::RECORD_PREFIX_LEN }>()? {
                ([b't', .., b'_', b'r'], handle) => read(handle),
                _ => None,
            }
        })
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn key(&self, row: u32) -> &[u8] {
        let (start, mid, _) = self.entries[row as usize];
        &self.data[start as usize..mid as usize]
    }

    fn value(&self, row: u32) -> &[u8] {
        let (_, mid, end) = self.entries[row as usize];
        &self.data[mid as usize..end as usize]
    }
}

/// Adds a value for each row, until there is none. How many there were.
#[inline(always)]
fn push_while<T>(named: &[u32], out: &mut Vec<T>, mut read: impl FnMut(u32) -> Option<T>) -> usize {
    for (nth, row) in named.iter().enumerate() {
        match read(*row) {
            Some(value) => out.push(value),
            None => return nth,
        }
    }
    named.len()
}

/// An integer's cell as the high bytes of a word, and the bits below them: shifted down it is the number, whatever its length,
/// which changes from row to row as no branch is guessed. The header lies before every cell, so there are eight bytes.
#[inline(always)]
fn high_word(row: &[u8], cell: Range<usize>) -> Option<(u64, usize)> {
    let word = u64::from_le_bytes(*row.get(..cell.end)?.last_chunk::<8>()?);
    let len = cell.end.wrapping_sub(cell.start);
    matches!(len, 1 | 2 | 4 | 8).then(|| (word, 64 - 8 * len))
}

#[inline(always)]
fn int_in_row(row: &[u8], cell: Range<usize>) -> Option<i64> {
    high_word(row, cell).map(|(word, below)| (word as i64) >> below)
}

#[inline(always)]
fn uint_in_row(row: &[u8], cell: Range<usize>) -> Option<u64> {
    high_word(row, cell).map(|(word, below)| word >> below)
}

/// The `at`th column of a common handle, if it is a signed integer and only integers come before it.
#[inline]
fn int_in_handle(handle: &[u8], at: usize) -> Option<i64> {
    let (last, before) = handle.as_chunks::<9>().0.get(..=at)?.split_last()?;
    let is_int = |part: &[u8; 9]| matches!(part[0], INT_FLAG | UINT_FLAG);
    read_i64(&last[1..]).filter(|_| last[0] == INT_FLAG && before.iter().all(is_int))
}

impl RowDecoder {
    /// The `at`th of the wanted columns in the rows named. Strings are parts of the rows' memory.
    pub fn column(&self, at: usize, rows: &StoredRows, named: &[u32], zone: &TimeZone) -> Result<Column> {
        let column = &self.columns[at];
        let mut values = Column::new(column.form(named.len(), &rows.data));
        let decimals = match column.codec.shape {
            Shape::Decimal { precision, scale } => SmallDecimals::new(precision, scale),
            _ => None,
        };
        let decimals = decimals.map(|small| (small, small.short()));
        let mut near = at;
        let mut left = named;
        // Most rows have the column where the row before had it, and are read in a loop that knows of nothing else.
        loop {
            let read = column.push_alike(rows, left, near, decimals.as_ref(), &mut values.values);
            values.count_values();
            let Some((row, behind)) = left[read..].split_first() else {
                return Ok(values);
            };
            left = behind;
            if column.source == Source::Handle {
                match key::decode_record_handle(rows.key(*row))? {
                    HandleRef::Int(id) => values.push(column.int_handle(id)),
                    HandleRef::Common(_) => {
                        return Err(corrupt("a handle of columns where an integer was expected"));
                    }
                }
                continue;
            }
            let view = RowView::new(rows.value(*row))?;
            near = view.position(column.id).unwrap_or(near);
            match view.find(column.id)? {
                Cell::Value(cell) => column.push_cell(cell, &rows.data, zone, &mut values)?,
                Cell::Null => values.push_null(),
                Cell::Missing => {
                    let handle = key::decode_record_handle(rows.key(*row))?;
                    values.push(column.beside_row(handle, Some(zone))?);
                }
            }
        }
    }
}

impl DecoderColumn {
    /// Adds the values of the first of the rows, as far as they are in the handle or the `near`th of the row, and nothing is
    /// amiss with them. How many those were.
    fn push_alike(
        &self,
        rows: &StoredRows,
        named: &[u32],
        near: usize,
        decimals: Option<&(SmallDecimals, Option<ShortDecimals>)>,
        out: &mut Values,
    ) -> usize {
        match (self.source, &mut *out) {
            (Source::Handle, Values::Int(out)) => {
                return rows.handles_while(named, out, |handle| {
                    read_i64(handle).filter(|_| handle.len() == 8)
                });
            }
            (Source::Handle, Values::UInt(out)) => {
                let read = |handle: &[u8]| read_i64(handle).filter(|_| handle.len() == 8).map(|id| id as u64);
                return rows.handles_while(named, out, read);
            }
            (Source::Handle, _) => return 0,
            (Source::RowOrHandle(at), Values::Int(out)) => {
                return rows.handles_while(named, out, |handle| int_in_handle(handle, at));
            }
            _ => {}
        }
        let Ok(id) = u8::try_from(self.id) else {
            return 0;
        };
        let place = (id, near);
        match (out, decimals) {
            (Values::Int(out), _) => rows.cells_while(named, place, out, int_in_row),
            (Values::UInt(out), _) => rows.cells_while(named, place, out, uint_in_row),
            (Values::Double(out), _) => {
                rows.cells_while(named, place, out, |data, cell| read_f64(data.get(cell)?))
            }
            (Values::Decimal { unscaled, .. }, Some((_, Some(short)))) => {
                rows.cells_while(named, place, unscaled, |data, cell| short.read(data, cell))
            }
            (Values::Decimal { unscaled, .. }, Some((small, None))) => {
                rows.cells_while(named, place, unscaled, |data, cell| small.read(data.get(cell)?))
            }
            (Values::Time { packed, kind, .. }, _) if *kind != TimeKind::Timestamp => {
                rows.cells_while(named, place, packed, |data, cell| {
                    uint_in_row(data, cell).filter(|time| Time::is_packed(*time))
                })
            }
            (Values::Text(texts), _) => rows.cells_while(named, place, &mut texts.places, |_, cell| {
                (cell.start <= cell.end).then_some((cell.start as u32, cell.end as u32))
            }),
            _ => 0,
        }
    }

    /// As what its values are kept.
    fn form(&self, capacity: usize, data: &Bytes) -> Values {
        match self.codec.shape {
            Shape::Int => Values::Int(Vec::with_capacity(capacity)),
            Shape::UInt => Values::UInt(Vec::with_capacity(capacity)),
            Shape::Double => Values::Double(Vec::with_capacity(capacity)),
            Shape::Decimal { scale, .. } => Values::Decimal {
                unscaled: Vec::with_capacity(capacity),
                scale,
            },
            Shape::Time { kind, fsp } => Values::Time {
                packed: Vec::with_capacity(capacity),
                kind,
                fsp,
            },
            Shape::Str => Values::Text(Texts {
                data: data.clone(),
                places: Vec::with_capacity(capacity),
            }),
            _ => Values::Datums(Vec::with_capacity(capacity)),
        }
    }

    /// Adds a cell, which is a part of `data`.
    #[inline]
    fn push_cell(&self, cell: &[u8], data: &Bytes, zone: &TimeZone, out: &mut Column) -> Result<()> {
        match &mut out.values {
            Values::Int(values) => values.push(get_int(cell)?),
            Values::UInt(values) => values.push(get_uint(cell)?),
            Values::Double(values) => {
                values.push(read_f64(cell).ok_or_else(|| corrupt("a float is cut short"))?);
            }
            Values::Time { packed, kind, fsp } if *kind != TimeKind::Timestamp => {
                packed.push(Time::from_packed(get_uint(cell)?, *kind, *fsp)?.to_packed());
            }
            Values::Text(texts) => {
                let start = cell.as_ptr() as usize - data.as_ptr() as usize;
                texts.places.push((start as u32, (start + cell.len()) as u32));
            }
            _ => {
                out.push(self.codec.decode_cell(cell, data, Some(zone))?);
                return Ok(());
            }
        }
        out.count_value();
        Ok(())
    }
}
