//! Finds the value of one index column in a row or its handle, and converts the value to its key encoding.

use ilmenite_types::{Datum, Error, Result};

use crate::column::{ValueEncoding, put_flagged};
use crate::memcomparable::{INT_FLAG, NULL_FLAG, UINT_FLAG, i64_bytes};
use crate::row::{Cell, HandleLayout, RowCells, handle_column};
use crate::{ColumnCodec, ColumnId, HandleRef, array};

/// The location of a column's value: the row or its handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IndexColumnSource {
    Row,
    IntHandle,
    /// The value is in the row or, if the row omits the column, in the n-th column of the row's clustered
    /// primary key.
    RowOrHandle(usize),
}

/// Scratch buffers that are reused for every value.
#[derive(Debug, Default)]
pub(in crate::index) struct Buffers {
    /// The buffer for collation sort keys.
    pub(super) scratch: Vec<u8>,
    /// The buffer for a handle column converted to the row encoding.
    pub(super) cell: Vec<u8>,
}

/// A column prepared for index encoding. `codec` applies the index prefix length.
#[derive(Debug)]
pub(in crate::index) struct Column {
    pub(super) id: ColumnId,
    pub(super) codec: ColumnCodec,
    source: IndexColumnSource,
    /// Whether the key needs only a prefix of the value in the handle, or needs it in another collation.
    recodes_handle: bool,
    pub(super) descending: bool,
    /// The value for rows that do not store the column, pre-encoded in both the key encoding and the row
    /// encoding. The row encoding is `None` for NULL.
    missing_part: Vec<u8>,
    pub(super) missing_cell: Option<Vec<u8>>,
}

/// The result of looking up a column in a row and its handle.
pub(super) enum ColumnLookup<'a> {
    Null,
    Cell(&'a [u8]),
    /// A column of the common handle, in key encoding.
    Part(&'a [u8]),
    Int(i64),
    Missing,
}

impl Column {
    pub(in crate::index) fn new(
        id: ColumnId,
        codec: ColumnCodec,
        handle: &HandleLayout,
        missing: &Datum,
    ) -> Result<Column> {
        let source = match handle {
            HandleLayout::Int {
                column: Some(handle_id),
                ..
            } if *handle_id == id => IndexColumnSource::IntHandle,
            HandleLayout::Int { .. } => IndexColumnSource::Row,
            HandleLayout::Common { columns } => columns
                .iter()
                .position(|c| c.id == id && c.prefix_len.is_none())
                .map_or(IndexColumnSource::Row, IndexColumnSource::RowOrHandle),
        };
        let mut missing_part = Vec::new();
        codec.encode_key(missing, None, &mut missing_part)?;
        let missing_cell = match missing {
            Datum::Null => None,
            value => {
                let mut cell = Vec::new();
                codec.encode_cell(value, None, &mut cell)?;
                Some(cell)
            }
        };
        let has_other_collation = match (handle, source) {
            (HandleLayout::Common { columns }, IndexColumnSource::RowOrHandle(at)) => {
                !ColumnCodec::new(&columns[at].field_type)?
                    .collation
                    .has_keys_of(codec.collation)
            }
            _ => false,
        };
        Ok(Column {
            id,
            recodes_handle: codec.has_prefix() || has_other_collation,
            codec,
            descending: false,
            source,
            missing_part,
            missing_cell,
        })
    }

    pub(super) fn in_order(self, descending: bool) -> Column {
        Column { descending, ..self }
    }

    pub(super) fn is_int_handle(&self) -> bool {
        self.source == IndexColumnSource::IntHandle
    }

    /// Appends the row's value for this column in key encoding (flag and body). Returns the stored size of
    /// the value in bytes.
    #[inline(always)]
    pub(in crate::index) fn append_part<'a>(
        &self,
        row: &impl RowCells<'a>,
        handle: HandleRef<'a>,
        element: usize,
        buffers: &mut Buffers,
        key: &mut Vec<u8>,
    ) -> Result<usize> {
        let Buffers { scratch, cell: own } = buffers;
        Ok(match self.find(row, handle, element)? {
            ColumnLookup::Null => {
                key.push(NULL_FLAG);
                0
            }
            ColumnLookup::Cell(cell) => {
                self.codec.cell_to_key(cell, scratch, key)?;
                cell.len()
            }
            ColumnLookup::Part(part) => {
                if self.recodes_handle {
                    own.clear();
                    self.codec.key_to_cell(part, own)?;
                    self.codec.cell_to_key(own, scratch, key)?;
                } else {
                    key.extend_from_slice(part);
                }
                part.len()
            }
            ColumnLookup::Int(id) => {
                let (flag, body) = match self.codec.shape {
                    ValueEncoding::UInt => (UINT_FLAG, (id as u64).to_be_bytes()),
                    _ => (INT_FLAG, i64_bytes(id)),
                };
                put_flagged(flag, body, key);
                body.len()
            }
            ColumnLookup::Missing => {
                key.extend_from_slice(&self.missing_part);
                self.missing_cell.as_ref().map_or(0, Vec::len)
            }
        })
    }

    /// Returns the row's value for a string column, which is empty for NULL. `buffer` receives a value that
    /// only the handle contains.
    pub(super) fn text<'a, 'r: 'a>(
        &'a self,
        row: &impl RowCells<'r>,
        handle: HandleRef<'r>,
        buffer: &'a mut Vec<u8>,
    ) -> Result<&'a [u8]> {
        Ok(match self.find(row, handle, 0)? {
            ColumnLookup::Cell(cell) => cell,
            ColumnLookup::Missing => self.missing_cell.as_deref().unwrap_or_default(),
            ColumnLookup::Part(part) => {
                buffer.clear();
                self.codec.key_to_cell(part, buffer)?;
                &buffer[..]
            }
            ColumnLookup::Null | ColumnLookup::Int(_) => &[],
        })
    }

    /// Looks up this column in a row and its handle. For an array column, `element` is the byte offset of the
    /// element within the cell.
    #[inline(always)]
    pub(super) fn find<'a>(
        &self,
        row: &impl RowCells<'a>,
        handle: HandleRef<'a>,
        element: usize,
    ) -> Result<ColumnLookup<'a>> {
        if let (IndexColumnSource::IntHandle, HandleRef::Int(id)) = (self.source, handle) {
            return Ok(ColumnLookup::Int(id));
        }
        Ok(match row.cell(self.id)? {
            Cell::Value(cell) if self.codec.is_array => match array::element(cell, element) {
                Some(cell) => ColumnLookup::Cell(cell),
                None => {
                    return Err(Error::Corrupt {
                        what: "array",
                        detail: "the requested element does not exist in the array of a multi-valued index"
                            .into(),
                    });
                }
            },
            Cell::Value(cell) => ColumnLookup::Cell(cell),
            Cell::Null => ColumnLookup::Null,
            Cell::Missing => match (self.source, handle) {
                (IndexColumnSource::RowOrHandle(at), HandleRef::Common(bytes)) => {
                    ColumnLookup::Part(handle_column(bytes, at)?)
                }
                _ => ColumnLookup::Missing,
            },
        })
    }
}
