//! Parses the framing of the events that insert, update and delete rows.

use bytes::Bytes;

use crate::cursor::{Cursor, bit};
use crate::error::{Error, Result};
use crate::header::EventType;
use crate::inflate::inflate;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RowsKind {
    Insert,
    Update,
    Delete,
}

/// Changes to the rows of one table. An insert has an after image of each row, a delete has a before image,
/// and an update has both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowsEvent {
    pub kind: RowsKind,
    pub table_id: u64,
    pub flags: u16,
    pub(crate) column_count: usize,
    /// Bitmaps of the columns that the images have. The bitmap of an image that is absent is empty.
    pub(crate) before_columns: Bytes,
    pub(crate) after_columns: Bytes,
    /// Whether after images may hold changes to JSON documents in place of the documents.
    pub(crate) has_value_options: bool,
    pub(crate) data: Bytes,
}

impl RowsEvent {
    pub const STATEMENT_END: u16 = 1;
    pub const NO_FOREIGN_KEY_CHECKS: u16 = 2;
    /// Marks the events of MySQL 9.6 and later if the log also has the rows that foreign keys cascade to.
    pub const USE_SQL_FOREIGN_KEYS: u16 = 0x10;

    pub(crate) fn parse(event_type: EventType, body: &Bytes) -> Result<RowsEvent> {
        let kind = match event_type.0 {
            23 | 30 | 166 | 169 => RowsKind::Insert,
            25 | 32 | 168 | 171 => RowsKind::Delete,
            _ => RowsKind::Update,
        };
        let is_version_1 = matches!(event_type.0, 23..=25 | 166..=168);
        let is_compressed = event_type.0 >= 166;
        let mut input = Cursor(body);
        let (table_id, flags) = (input.uint(6)?, input.u16()?);
        if !is_version_1 {
            // The extra data names the partition. Its length includes the length field.
            let len = input.u16()?.checked_sub(2);
            input.take(
                len.ok_or_else(|| Error::corrupt("the extra data has an invalid length"))?
                    .into(),
            )?;
        }
        let column_count: usize = input.packed_as()?;
        let mut bitmap = |is_present: bool| {
            let len = if is_present { column_count.div_ceil(8) } else { 0 };
            input.take(len).map(|bitmap| body.slice_ref(bitmap))
        };
        Ok(RowsEvent {
            kind,
            table_id,
            flags,
            column_count,
            before_columns: bitmap(kind != RowsKind::Insert)?,
            after_columns: bitmap(kind != RowsKind::Delete)?,
            has_value_options: event_type == EventType::PARTIAL_UPDATE_ROWS,
            data: if is_compressed {
                inflate(input.0)?
            } else {
                body.slice_ref(input.0)
            },
        })
    }

    pub fn is_statement_end(&self) -> bool {
        self.flags & Self::STATEMENT_END != 0
    }

    /// Returns the size of the encoded rows in bytes.
    pub fn data_len(&self) -> usize {
        self.data.len()
    }

    /// Returns whether the before images have this column.
    pub fn in_before(&self, column: usize) -> bool {
        column < self.column_count && bit(&self.before_columns, column)
    }

    /// Returns whether the after images have this column.
    pub fn in_after(&self, column: usize) -> bool {
        column < self.column_count && bit(&self.after_columns, column)
    }

    /// Returns whether every image has the whole value of every column.
    pub fn is_full(&self) -> bool {
        let is_full = |bitmap: &[u8]| bitmap.is_empty() || self.count_columns(bitmap) == self.column_count;
        !self.has_value_options && is_full(&self.before_columns) && is_full(&self.after_columns)
    }

    pub(crate) fn count_columns(&self, bitmap: &[u8]) -> usize {
        (0..self.column_count)
            .filter(|column| bit(bitmap, *column))
            .count()
    }
}
