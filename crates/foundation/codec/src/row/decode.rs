//! Decodes selected columns from stored rows.

use bytes::Bytes;
use jiff::tz::TimeZone;

use super::view::corrupt;
use super::{Cell, HandleLayout, RowColumn, RowView};
use crate::memcomparable::cut_one;
use crate::{ColumnCodec, ColumnId, HandleRef};
use ilmenite_types::{Datum, Result};

#[derive(Debug)]
pub(super) struct DecoderColumn {
    pub(super) id: ColumnId,
    pub(super) codec: ColumnCodec,
    missing: Datum,
    pub(super) source: RowColumnSource,
}

/// The location of a column's value: the row or its handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RowColumnSource {
    Row,
    /// The column's value is the row's integer handle.
    Handle,
    /// The value is in the row or, if the row omits the column, in the n-th column of the row's clustered
    /// primary key.
    RowOrHandle(usize),
}

/// A decoder for a table's rows, prepared once for a list of requested columns.
#[derive(Debug)]
pub struct RowDecoder {
    pub(super) columns: Vec<DecoderColumn>,
}

impl RowDecoder {
    /// Creates a decoder that returns `columns` in the given order. `handle` determines which columns are
    /// read from the row's handle.
    pub fn new(columns: &[RowColumn], handle: &HandleLayout) -> Result<RowDecoder> {
        let columns = columns
            .iter()
            .map(|column| {
                let source = match handle {
                    HandleLayout::Int { column: Some(id), .. } if *id == column.id => RowColumnSource::Handle,
                    // The hidden row id is requested as column id -1.
                    HandleLayout::Int { column: None, .. } if column.id == crate::HIDDEN_HANDLE_ID => {
                        RowColumnSource::Handle
                    }
                    HandleLayout::Int { .. } => RowColumnSource::Row,
                    HandleLayout::Common { columns } => columns
                        .iter()
                        .position(|c| c.id == column.id && c.prefix_len.is_none())
                        .map_or(RowColumnSource::Row, RowColumnSource::RowOrHandle),
                };
                Ok(DecoderColumn {
                    id: column.id,
                    codec: ColumnCodec::new(&column.field_type)?,
                    missing: column.missing.clone(),
                    source,
                })
            })
            .collect::<Result<Vec<_>>>()?;
        Ok(RowDecoder { columns })
    }

    /// Returns the number of columns decoded per row.
    pub fn len(&self) -> usize {
        self.columns.len()
    }

    pub fn is_empty(&self) -> bool {
        self.columns.is_empty()
    }

    /// Appends the requested columns of a row to `out`. Strings are slices of `row`. A TIMESTAMP is converted
    /// to `zone`, or left in UTC if `zone` is `None`.
    pub fn decode(
        &self,
        row: &Bytes,
        handle: HandleRef<'_>,
        zone: Option<&TimeZone>,
        out: &mut Vec<Datum>,
    ) -> Result<()> {
        let view = RowView::new(row)?;
        out.reserve(self.columns.len());
        for column in &self.columns {
            let value = match (column.source, handle) {
                (RowColumnSource::Handle, HandleRef::Int(id)) => column.int_handle(id),
                (RowColumnSource::Handle, HandleRef::Common(_)) => {
                    return Err(corrupt("expected an integer row handle, found a common handle"));
                }
                (_, handle) => match view.find(column.id)? {
                    Cell::Value(cell) => column.codec.decode_cell(cell, row, zone)?,
                    Cell::Null => Datum::Null,
                    Cell::Missing => column.beside_row(handle, zone)?,
                },
            };
            out.push(value);
        }
        Ok(())
    }
}

impl DecoderColumn {
    /// Returns the value of a column that the row does not store: either a part of the common handle or the
    /// column's `missing` value.
    pub(super) fn beside_row(&self, handle: HandleRef<'_>, zone: Option<&TimeZone>) -> Result<Datum> {
        match (self.source, handle) {
            (RowColumnSource::RowOrHandle(at), HandleRef::Common(handle)) => {
                let part = handle_column(handle, at)?;
                Ok(self.codec.decode_key(part, zone)?.0)
            }
            _ => self.codec.localized(&self.missing, zone),
        }
    }

    pub(super) fn int_handle(&self, id: i64) -> Datum {
        match self.codec.shape {
            crate::column::ValueEncoding::UInt => Datum::UInt(id as u64),
            _ => Datum::Int(id),
        }
    }
}

/// Returns the n-th encoded column of a common handle.
pub(crate) fn handle_column(handle: &[u8], at: usize) -> Result<&[u8]> {
    let mut rest = handle;
    for _ in 0..at {
        rest = cut_one(rest)?.1;
    }
    Ok(cut_one(rest)?.0)
}
