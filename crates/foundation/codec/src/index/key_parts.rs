//! Extracts single column values from stored rows in key encoding, as input for table statistics.

use super::encode::{Buffers, Column};
use crate::row::{HandleLayout, RowColumn, RowView};
use crate::{ColumnCodec, HandleRef};
use ilmenite_types::Result;

/// An encoder that converts selected columns of stored rows to key encoding. It is prepared once and does not
/// allocate per row.
#[derive(Debug)]
pub struct KeyPartEncoder {
    columns: Vec<Column>,
    buffers: Buffers,
}

impl KeyPartEncoder {
    /// Creates an encoder for `columns`. Strings are truncated to `prefix_len` characters (bytes, for binary
    /// strings).
    pub fn new(columns: &[RowColumn], handle: &HandleLayout, prefix_len: usize) -> Result<KeyPartEncoder> {
        let columns = columns.iter().map(|column| {
            let codec = ColumnCodec::with_prefix(&column.field_type, Some(prefix_len))?;
            Column::new(column.id, codec, handle, &column.missing)
        });
        Ok(KeyPartEncoder {
            columns: columns.collect::<Result<_>>()?,
            buffers: Buffers::default(),
        })
    }

    /// Returns the number of columns.
    pub fn len(&self) -> usize {
        self.columns.len()
    }

    pub fn is_empty(&self) -> bool {
        self.columns.is_empty()
    }

    /// Appends the row's value for one column, which may be NULL, in key encoding. Returns the stored size of
    /// the value in bytes.
    #[inline]
    pub fn append(
        &mut self,
        column: usize,
        row: &RowView<'_>,
        handle: HandleRef<'_>,
        key: &mut Vec<u8>,
    ) -> Result<usize> {
        self.columns[column].append_part(row, handle, 0, &mut self.buffers, key)
    }
}
