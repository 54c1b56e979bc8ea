//! Encodes rows for storage.

use jiff::tz::TimeZone;

use super::{Cell, FLAG_LARGE, RowColumn, VERSION};
use crate::{ColumnCodec, ColumnId};
use ilmenite_types::{Datum, Error, Result};

/// A builder that assembles a row from cells, which must be added in ascending column id order. Its buffers
/// are reused between rows.
#[derive(Debug, Clone, Default)]
pub struct RowWriter {
    pub(super) value_ids: Vec<u32>,
    null_ids: Vec<u32>,
    pub(super) ends: Vec<u32>,
    pub(super) data: Vec<u8>,
}

impl RowWriter {
    pub fn new() -> RowWriter {
        RowWriter::default()
    }

    #[inline]
    pub fn clear(&mut self) {
        self.value_ids.clear();
        self.null_ids.clear();
        self.ends.clear();
        self.data.clear();
    }

    pub fn null(&mut self, id: u32) {
        self.null_ids.push(id);
    }

    /// Adds a non-NULL column. `write` must append the encoded value to the buffer that it receives.
    pub fn value(&mut self, id: u32, write: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Result<()> {
        write(&mut self.data)?;
        let end = u32::try_from(self.data.len()).map_err(|_| Error::TooLong {
            len: self.data.len(),
            max: u32::MAX as usize,
        })?;
        self.value_ids.push(id);
        self.ends.push(end);
        Ok(())
    }

    /// Adds a cell of a stored row, unless it is missing.
    #[inline]
    pub fn cell(&mut self, id: u32, cell: Cell<'_>) -> Result<()> {
        match cell {
            Cell::Missing => {}
            Cell::Null => self.null(id),
            Cell::Value(value) => self.value(id, |data| {
                data.extend_from_slice(value);
                Ok(())
            })?,
        }
        Ok(())
    }

    /// Appends the encoded row to `out` and clears the writer.
    pub fn finish(&mut self, out: &mut Vec<u8>) {
        let widest = |ids: &[u32]| ids.last().copied().unwrap_or(0);
        let large = widest(&self.value_ids).max(widest(&self.null_ids)) > 255
            || self.data.len() > usize::from(u16::MAX);
        let columns = self.value_ids.len() + self.null_ids.len();
        out.reserve(6 + columns * 4 + self.ends.len() * 4 + self.data.len());
        let [values, nulls] = [&self.value_ids, &self.null_ids].map(|ids| (ids.len() as u16).to_le_bytes());
        out.extend_from_slice([[VERSION, if large { FLAG_LARGE } else { 0 }], values, nulls].as_flattened());
        let ids = self.value_ids.iter().chain(&self.null_ids);
        if large {
            out.extend(ids.chain(&self.ends).flat_map(|number| number.to_le_bytes()));
        } else {
            out.extend(ids.map(|id| *id as u8));
            out.extend(self.ends.iter().flat_map(|end| (*end as u16).to_le_bytes()));
        }
        out.extend_from_slice(&self.data);
        self.clear();
    }
}

#[derive(Debug)]
struct EncoderColumn {
    id: u32,
    /// The column's position in the values passed to `encode`.
    position: usize,
    codec: ColumnCodec,
    skip_null: bool,
}

/// An encoder for the rows of one table, prepared once for the table's columns.
#[derive(Debug)]
pub struct RowEncoder {
    /// The columns, sorted by id.
    columns: Vec<EncoderColumn>,
    writer: RowWriter,
}

impl RowEncoder {
    /// Creates an encoder for `columns`. The caller should omit columns that can be fully recovered from the
    /// handle: an integer primary key, and clustered key columns for which
    /// [`is_given_by_handle`](RowEncoder::is_given_by_handle) is true.
    pub fn new(columns: &[RowColumn]) -> Result<RowEncoder> {
        if columns.len() > usize::from(u16::MAX) {
            return Err(Error::TooLong {
                len: columns.len(),
                max: u16::MAX.into(),
            });
        }
        let mut compiled = columns
            .iter()
            .enumerate()
            .map(|(position, column)| {
                Ok(EncoderColumn {
                    id: column_id(column.id)?,
                    position,
                    codec: ColumnCodec::new(&column.field_type)?,
                    skip_null: column.missing == Datum::Null,
                })
            })
            .collect::<Result<Vec<_>>>()?;
        compiled.sort_by_key(|c| c.id);
        if compiled.windows(2).any(|pair| pair[0].id == pair[1].id) {
            return Err(Error::Invalid {
                what: "columns",
                value: "duplicate column id".into(),
            });
        }
        Ok(RowEncoder {
            columns: compiled,
            writer: RowWriter::new(),
        })
    }

    /// Returns whether a clustered key column is read from the handle instead of being stored in the row.
    /// This is the case if the key contains the whole column and its key encoding is lossless.
    pub fn is_given_by_handle(column: &super::HandleColumn) -> Result<bool> {
        let codec = ColumnCodec::new(&column.field_type)?;
        Ok(column.prefix_len.is_none() && !codec.needs_restoring)
    }

    /// Encodes a row and appends it to `out`. `values` has one value per column, in the order passed to
    /// `new`. A TIMESTAMP is interpreted in `zone`, or in UTC if `zone` is `None`.
    pub fn encode(&mut self, values: &[Datum], zone: Option<&TimeZone>, out: &mut Vec<u8>) -> Result<()> {
        if values.len() != self.columns.len() {
            return Err(Error::Invalid {
                what: "row",
                value: format!("{} values for {} columns", values.len(), self.columns.len()),
            });
        }
        self.writer.clear();
        for column in &self.columns {
            match &values[column.position] {
                Datum::Null if column.skip_null => {}
                Datum::Null => self.writer.null(column.id),
                value => self
                    .writer
                    .value(column.id, |data| column.codec.encode_cell(value, zone, data))?,
            }
        }
        self.writer.finish(out);
        Ok(())
    }
}

/// Converts a column id to the `u32` that rows store.
pub(crate) fn column_id(id: ColumnId) -> Result<u32> {
    u32::try_from(id).map_err(|_| Error::OutOfRange {
        what: "column id",
        value: id.to_string(),
    })
}
