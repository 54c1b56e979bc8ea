//! Decodes one column from many stored rows at a time, for vectorized execution.

use std::ops::Range;

use bytes::Bytes;
use jiff::tz::TimeZone;

use super::decode::{DecoderColumn, RowColumnSource};
use super::view::{SmallRowCellLocator, corrupt};
use super::{Cell, RowDecoder, RowView};
use crate::column::{ValueEncoding, get_int, get_uint};
use crate::memcomparable::{INT_FLAG, UINT_FLAG, read_f64, read_i64};
use crate::{HandleRef, key};
use ilmenite_types::column::{StringVector, Values};
use ilmenite_types::decimal::{Decimal64Decoder, Decimal128Decoder};
use ilmenite_types::{Column, Result, Time, TimeKind};

/// The maximum number of rows from which one call of `alike_cells` decodes a column.
const ROWS_PER_BATCH: usize = 32;

/// A batch of encoded rows from a scan, stored contiguously in one buffer.
#[derive(Debug)]
pub struct StoredRows {
    data: Bytes,
    /// The offsets of each row in `data`: the start of the key, the start of the value, and the end of the
    /// value.
    entries: Vec<(u32, u32, u32)>,
}

impl StoredRows {
    pub fn new(data: Bytes, entries: Vec<(u32, u32, u32)>) -> StoredRows {
        StoredRows { data, entries }
    }

    /// Decodes a column from the rows listed in `named` and appends the values to `out`. Returns the number
    /// of rows decoded.
    ///
    /// `place` holds the column's id and its expected position among a row's values. `read` receives the data
    /// buffer and the cell's byte range. Decoding stops at the first row that lacks the column at that
    /// position, or for which `read` returns `None`.
    fn cells_while<T: Copy + Default>(
        &self,
        named: &[u32],
        place: (u8, usize),
        out: &mut Vec<T>,
        read: impl Fn(&[u8], Range<usize>) -> Option<T>,
    ) -> usize {
        let (mut values, mut left) = ([T::default(); ROWS_PER_BATCH], named);
        while let Some(alike @ 1..) = self.alike_cells(left, place, &mut values, &read) {
            out.extend_from_slice(&values[..alike]);
            left = &left[alike..];
        }
        named.len() - left.len()
    }

    /// Decodes one column from the first requested rows, up to `ROWS_PER_BATCH` of them, as long as they have
    /// the same row header. Returns the number of rows decoded.
    // Not inlined, so that each loop gets its own leaf function and can keep its state in registers.
    #[inline(never)]
    fn alike_cells<T>(
        &self,
        named: &[u32],
        (id, near): (u8, usize),
        values: &mut [T; ROWS_PER_BATCH],
        read: &impl Fn(&[u8], Range<usize>) -> Option<T>,
    ) -> Option<usize> {
        let (data, entries) = (&self.data[..], &self.entries[..]);
        let cells = SmallRowCellLocator::like(self.value(*named.first()?), id, near)?;
        let value_of = |row: u32| {
            let (_, mid, end) = *entries.get(row as usize)?;
            read(data, cells.find(data, mid, end)?)
        };
        let named = &named[..named.len().min(ROWS_PER_BATCH)];
        for (nth, row) in named.iter().enumerate() {
            let Some(value) = value_of(*row) else {
                return Some(nth);
            };
            values[nth] = value;
        }
        Some(named.len())
    }

    /// Decodes the handles of the rows in `named` with `read` and appends the results to `out`, until `read`
    /// returns `None`. Returns the number of rows decoded.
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

    /// Returns the encoded row at position `row`.
    #[inline]
    pub fn value(&self, row: u32) -> &[u8] {
        let (_, mid, end) = self.entries[row as usize];
        &self.data[mid as usize..end as usize]
    }
}

/// Appends the result of `read` for each row in `named`, until `read` returns `None`. Returns the number of
/// values appended.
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

/// Loads the eight bytes that end with an integer cell, and returns them with the right shift that extracts
/// the integer.
///
/// This avoids branching on the cell's length, which varies unpredictably between rows. The eight bytes
/// always exist, because the row header precedes every cell.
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

/// Returns column `at` of a common handle, if that column is a signed integer and all preceding columns are
/// integers.
#[inline]
fn int_in_handle(handle: &[u8], at: usize) -> Option<i64> {
    let (last, before) = handle.as_chunks::<9>().0.get(..=at)?.split_last()?;
    let is_int = |part: &[u8; 9]| matches!(part[0], INT_FLAG | UINT_FLAG);
    read_i64(&last[1..]).filter(|_| last[0] == INT_FLAG && before.iter().all(is_int))
}

impl RowDecoder {
    /// Decodes the decoder's column `at` from the rows listed in `named`. Strings share the rows' buffer.
    pub fn column(&self, at: usize, rows: &StoredRows, named: &[u32], zone: &TimeZone) -> Result<Column> {
        let column = &self.columns[at];
        let mut values = Column::new(column.form(named.len(), &rows.data));
        let decimals = match column.codec.shape {
            ValueEncoding::Decimal { precision, scale } => Decimal128Decoder::new(precision, scale),
            _ => None,
        };
        let decimals = decimals.map(|small| (small, small.short()));
        let mut near = at;
        let mut left = named;
        // Most rows store the column at the same position as the previous row, so a specialized loop decodes
        // them. Any other row is decoded individually by the general code below.
        loop {
            let read = column.push_alike(rows, left, near, decimals.as_ref(), &mut values.values);
            values.count_values();
            let Some((row, behind)) = left[read..].split_first() else {
                return Ok(values);
            };
            left = behind;
            if column.source == RowColumnSource::Handle {
                match key::decode_record_handle(rows.key(*row))? {
                    HandleRef::Int(id) => values.push(column.int_handle(id)),
                    HandleRef::Common(_) => {
                        return Err(corrupt("expected an integer row handle, found a common handle"));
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
                    let value = column.beside_row(handle, Some(zone))?;
                    // A column that was added later is usually missing from the next rows too.
                    let layout = &rows.value(*row)[..view.layout_len()];
                    while column.source == RowColumnSource::Row
                        && let Some((next, behind)) = left.split_first()
                        && rows.value(*next).starts_with(layout)
                    {
                        values.push(value.clone());
                        left = behind;
                    }
                    values.push(value);
                }
            }
        }
    }
}

impl DecoderColumn {
    /// Decodes this column from the rows in `named` for as long as the fast path applies, and returns the
    /// number of rows decoded. The fast path applies while the value is valid and is either in the row's
    /// handle or at position `near` among the row's values.
    fn push_alike(
        &self,
        rows: &StoredRows,
        named: &[u32],
        near: usize,
        decimals: Option<&(Decimal128Decoder, Option<Decimal64Decoder>)>,
        out: &mut Values,
    ) -> usize {
        match (self.source, &mut *out) {
            (RowColumnSource::Handle, Values::Int(out)) => {
                return rows.handles_while(named, out, |handle| {
                    read_i64(handle).filter(|_| handle.len() == 8)
                });
            }
            (RowColumnSource::Handle, Values::UInt(out)) => {
                let read = |handle: &[u8]| read_i64(handle).filter(|_| handle.len() == 8).map(|id| id as u64);
                return rows.handles_while(named, out, read);
            }
            (RowColumnSource::Handle, _) => return 0,
            (RowColumnSource::RowOrHandle(at), Values::Int(out)) => {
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

    /// Creates an empty vector of the type that holds this column's decoded values.
    fn form(&self, capacity: usize, data: &Bytes) -> Values {
        match self.codec.shape {
            ValueEncoding::Int => Values::Int(Vec::with_capacity(capacity)),
            ValueEncoding::UInt => Values::UInt(Vec::with_capacity(capacity)),
            ValueEncoding::Double => Values::Double(Vec::with_capacity(capacity)),
            ValueEncoding::Decimal { scale, .. } => Values::Decimal {
                unscaled: Vec::with_capacity(capacity),
                scale,
            },
            ValueEncoding::Time { kind, fsp } => Values::Time {
                packed: Vec::with_capacity(capacity),
                kind,
                fsp,
            },
            ValueEncoding::Str => Values::Text(StringVector {
                data: data.clone(),
                places: Vec::with_capacity(capacity),
            }),
            _ => Values::Datums(Vec::with_capacity(capacity)),
        }
    }

    /// Decodes a cell and appends its value to `out`. `cell` must be a subslice of `data`.
    #[inline]
    fn push_cell(&self, cell: &[u8], data: &Bytes, zone: &TimeZone, out: &mut Column) -> Result<()> {
        match &mut out.values {
            Values::Int(values) => values.push(get_int(cell)?),
            Values::UInt(values) => values.push(get_uint(cell)?),
            Values::Double(values) => {
                values.push(read_f64(cell).ok_or_else(|| corrupt("truncated floating-point value"))?);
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
