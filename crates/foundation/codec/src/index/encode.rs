//! Encodes index entries from stored rows. Index builds encode many rows at a time; see `vectorized`.

mod column;
mod terms;
mod vectorized;

use jiff::tz::TimeZone;

use super::{
    COMMON_HANDLE_FLAG, IndexLayout, MAX_PLAIN_LEN, PARTITION_FLAG, PartitionIdLocation, VERSION_FLAG, invert,
};
use crate::array;
use crate::column::{ValueEncoding, put_int, put_uint};
use crate::fulltext::append_handle;
use crate::key::{INDEX_PREFIX_LEN, TABLE_PREFIX_LEN, index_prefix, table_prefix};
use crate::memcomparable::{NULL_FLAG, i64_bytes};
use crate::row::{Cell, HandleLayout, RowCells, RowView, RowWriter, column_id};
use crate::{ColumnCodec, ColumnId, HandleRef};
use column::ColumnLookup;
pub(super) use column::{Buffers, Column};
use ilmenite_types::{Datum, Error, Result};
use terms::Terms;
pub use vectorized::{ChunkPosition, EncodedEntries};

/// A column that is written to an entry's restored data, from which the decoder recovers original strings.
#[derive(Debug)]
struct RestoredDataColumn {
    row_id: u32,
    column: Column,
    /// Whether only the number of trailing spaces is stored, instead of the string.
    as_spaces: bool,
}

/// An encoder that builds the entries of one index from stored rows. It is prepared once and does not
/// allocate per row.
#[derive(Debug)]
pub struct IndexEncoder {
    prefix: [u8; INDEX_PREFIX_LEN],
    unique: bool,
    columns: Vec<Column>,
    /// The columns stored in an entry's value so that original strings can be recovered (TiDB's "restored
    /// data"), sorted by id. Empty if all strings can be recovered from the key.
    restored: Vec<RestoredDataColumn>,
    version_1: bool,
    int_handle: bool,
    partition_in: PartitionIdLocation,
    /// The id of the table or partition whose rows are being encoded.
    table: i64,
    buffers: Buffers,
    writer: RowWriter,
    /// The position of the array column, if this is a multi-valued index.
    array: Option<usize>,
    /// The byte offset, within the encoded array, of the element whose index entry is being encoded.
    element: usize,
    terms: Option<Box<Terms>>,
}

/// A cursor over the entries that one row has in an index.
pub struct RowEntries<'a> {
    encoder: &'a mut IndexEncoder,
    /// The stored row. It is not a `RowView`, because moving one costs as much as encoding an integer key.
    row: &'a [u8],
    handle: HandleRef<'a>,
    /// The byte offset of the next array element or the position of the next term, or `None` if there are no
    /// more entries.
    next: Option<usize>,
}

impl RowEntries<'_> {
    /// Overwrites `key` and `value` with the row's next index entry. Returns whether the entry's key must be
    /// unique, like [`IndexEncoder::encode_row`], or `None` after the last entry.
    #[inline(always)]
    pub fn next(&mut self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> Result<Option<bool>> {
        let Some(at) = self.next.take() else {
            return Ok(None);
        };
        key.clear();
        value.clear();
        let row = RowView::new(self.row)?;
        self.encoder
            .encode_entry(&row, self.handle, (at, &mut self.next), key, value)
    }
}

impl IndexEncoder {
    pub fn new(layout: &IndexLayout) -> Result<IndexEncoder> {
        layout.check()?;
        let columns = layout
            .columns
            .iter()
            .map(|c| {
                let codec = ColumnCodec::with_prefix(&c.field_type, c.prefix_len)?;
                Ok(Column::new(c.id, codec, &layout.handle, &c.missing)?.in_order(c.descending))
            })
            .collect::<Result<Vec<_>>>()?;
        Ok(IndexEncoder {
            prefix: index_prefix(layout.table_id, layout.index_id),
            unique: layout.unique,
            restored: restored_columns(layout)?,
            array: columns.iter().position(|column| column.codec.is_array),
            element: 0,
            columns,
            version_1: layout.is_version_1(),
            int_handle: matches!(layout.handle, HandleLayout::Int { .. }),
            partition_in: layout.partition,
            table: layout.table_id,
            buffers: Buffers::default(),
            writer: RowWriter::new(),
            terms: None,
        })
    }

    /// Returns the common prefix of all keys of the index.
    pub fn prefix(&self) -> &[u8; INDEX_PREFIX_LEN] {
        &self.prefix
    }

    /// Sets the table or partition that subsequent rows belong to. `table_id` is the layout's table or one of
    /// its partitions.
    pub fn set_table(&mut self, table_id: i64) {
        self.table = table_id;
        if self.partition_in == PartitionIdLocation::Prefix {
            self.prefix[..TABLE_PREFIX_LEN].copy_from_slice(&table_prefix(table_id));
        }
    }

    /// Returns a cursor over all index entries of a stored row.
    #[inline(always)]
    pub fn entries<'a>(&'a mut self, row: &'a [u8], handle: HandleRef<'a>) -> Result<RowEntries<'a>> {
        if self.terms.is_some() {
            self.extract_terms(&RowView::new(row)?, handle)?;
        }
        Ok(RowEntries {
            encoder: self,
            row,
            handle,
            next: Some(0),
        })
    }

    /// Writes the entry for the row's array element or term `at` to the empty `key` and `value`, and sets `next`
    /// if the row may have another one. Returns `None` if the row has no such entry.
    #[inline(always)]
    fn encode_entry<'a>(
        &mut self,
        row: &impl RowCells<'a>,
        handle: HandleRef<'a>,
        (at, next): (usize, &mut Option<usize>),
        key: &mut Vec<u8>,
        value: &mut Vec<u8>,
    ) -> Result<Option<bool>> {
        if let Some(terms) = &self.terms {
            key.extend_from_slice(&terms.key_prefix);
            if !terms.extractor.write(at, key, value) {
                return Ok(None);
            }
            *next = Some(at + 1);
            append_handle(handle, key);
            return Ok(Some(false));
        }
        if let Some(column) = self.array
            && let Cell::Value(cell) = row.cell(self.columns[column].id)?
        {
            let Some(element) = array::element(cell, at) else {
                return Ok(None);
            };
            self.element = at;
            *next = Some(array::next(element, at));
        }
        let distinct = self.encode_key(row, handle, key)?;
        self.encode_value(row, handle, distinct, value)?;
        Ok(Some(distinct))
    }

    /// Appends the key and value of a row's entry, for an index with one entry per row.
    ///
    /// Returns whether the entry is distinct: the index is unique and no value is NULL, so no other row may
    /// have the same key. After an error, the buffers may contain a partial entry.
    pub fn encode_row(
        &mut self,
        row: &[u8],
        handle: HandleRef<'_>,
        key: &mut Vec<u8>,
        value: &mut Vec<u8>,
    ) -> Result<bool> {
        let row = RowView::new(row)?;
        let distinct = self.encode_key(&row, handle, key)?;
        self.encode_value(&row, handle, distinct, value)?;
        Ok(distinct)
    }

    /// Appends only the key of a row's index entry. Returns whether that key must be unique, which is the
    /// case if the index is unique and no value is NULL.
    pub fn encode_row_key(&mut self, row: &[u8], handle: HandleRef<'_>, key: &mut Vec<u8>) -> Result<bool> {
        self.encode_key(&RowView::new(row)?, handle, key)
    }

    // The steps of encoding are inlined, because results that pass through memory cause store-forwarding stalls.
    #[inline(always)]
    fn encode_key<'a>(
        &mut self,
        row: &impl RowCells<'a>,
        handle: HandleRef<'a>,
        key: &mut Vec<u8>,
    ) -> Result<bool> {
        self.check_handle(handle)?;
        key.extend_from_slice(&self.prefix);
        let mut distinct = self.unique;
        for column in &self.columns {
            let start = key.len();
            column.append_part(row, handle, self.element, &mut self.buffers, key)?;
            distinct &= key[start] != NULL_FLAG;
            if column.descending {
                invert(&mut key[start..]);
            }
        }
        self.end_key(distinct, handle, key);
        Ok(distinct)
    }

    #[inline(always)]
    fn check_handle(&self, handle: HandleRef<'_>) -> Result<()> {
        if matches!(handle, HandleRef::Int(_)) == self.int_handle {
            return Ok(());
        }
        Err(Error::Corrupt {
            what: "handle",
            detail: "the handle's type does not match the table's primary key".into(),
        })
    }

    /// Appends the part of a key that follows its columns.
    #[inline(always)]
    fn end_key(&self, distinct: bool, handle: HandleRef<'_>, key: &mut Vec<u8>) {
        if !distinct {
            if self.partition_in == PartitionIdLocation::KeyAndValue {
                self.push_partition(key);
            }
            append_handle(handle, key);
        }
    }

    fn push_partition(&self, out: &mut Vec<u8>) {
        out.push(PARTITION_FLAG);
        out.extend_from_slice(&i64_bytes(self.table));
    }

    /// Appends the index prefix and the encoded `values`, which may cover all columns or only the leading
    /// ones. The result is the whole key of a unique index entry without NULLs, or the prefix of a key range.
    ///
    /// Returns whether any value is NULL. A TIMESTAMP is interpreted in `zone`, or in UTC if `zone` is
    /// `None`.
    pub fn encode_values(
        &self,
        values: &[Datum],
        zone: Option<&TimeZone>,
        key: &mut Vec<u8>,
    ) -> Result<bool> {
        if values.len() > self.columns.len() {
            return Err(Error::Invalid {
                what: "index",
                value: format!("{} values for {} columns", values.len(), self.columns.len()),
            });
        }
        key.extend_from_slice(&self.prefix);
        let mut has_null = false;
        for (column, value) in self.columns.iter().zip(values) {
            has_null |= matches!(value, Datum::Null);
            let start = key.len();
            column.codec.encode_key(value, zone, key)?;
            if column.descending {
                invert(&mut key[start..]);
            }
        }
        Ok(has_null)
    }

    #[inline(always)]
    fn encode_value<'a>(
        &mut self,
        row: &impl RowCells<'a>,
        handle: HandleRef<'a>,
        distinct: bool,
        value: &mut Vec<u8>,
    ) -> Result<()> {
        let start = value.len();
        // With a common (non-integer) handle, the data for restoring original strings is written even if it
        // only records zero trailing spaces, as in TiDB.
        let restores = !self.restored.is_empty() && (self.gather_restored(row, handle)? || !self.int_handle);
        let of_partition = self.partition_in != PartitionIdLocation::Prefix;
        if !restores && !of_partition && (self.int_handle || !self.version_1) {
            match handle {
                HandleRef::Int(id) if distinct => {
                    value.extend_from_slice(&id.to_be_bytes());
                    return Ok(());
                }
                HandleRef::Common(_) if distinct => {}
                _ => {
                    value.push(b'0');
                    return Ok(());
                }
            }
        }
        value.push(0);
        if self.version_1 && (restores || !self.int_handle) {
            value.extend_from_slice(&[VERSION_FLAG, 1]);
        }
        if let (HandleRef::Common(bytes), true) = (handle, distinct) {
            let len = u16::try_from(bytes.len()).map_err(|_| Error::TooLong {
                len: bytes.len(),
                max: u16::MAX.into(),
            })?;
            value.push(COMMON_HANDLE_FLAG);
            value.extend_from_slice(&len.to_be_bytes());
            value.extend_from_slice(bytes);
        }
        if of_partition {
            self.push_partition(value);
        }
        if restores {
            self.writer.finish(value);
        }
        let end = value.len();
        match handle {
            HandleRef::Int(id) if distinct => value.extend_from_slice(&id.to_be_bytes()),
            _ if self.version_1 => {}
            // Pad the entry's value until it is longer than any value in the plain layout (a bare handle or
            // placeholder byte), because the decoder distinguishes the layouts by length.
            _ => value.resize(end.max(start + MAX_PLAIN_LEN + 1), 0),
        }
        value[start] = (value.len() - end) as u8;
        Ok(())
    }

    /// Fills the row writer with the data from which a decoder restores the original indexed strings. Returns
    /// whether that data is needed, because the key alone is insufficient to recover the strings.
    fn gather_restored<'a>(&mut self, row: &impl RowCells<'a>, handle: HandleRef<'a>) -> Result<bool> {
        self.writer.clear();
        let mut lost = false;
        for restored in &self.restored {
            let column = &restored.column;
            let id = restored.row_id;
            lost |= !restored.as_spaces;
            let cell = match column.find(row, handle, self.element)? {
                ColumnLookup::Cell(cell) => Some(cell),
                ColumnLookup::Missing => column.missing_cell.as_deref(),
                ColumnLookup::Null => None,
                ColumnLookup::Int(handle) => {
                    self.writer.value(id, |data| {
                        match column.codec.shape {
                            ValueEncoding::UInt => put_uint(handle as u64, data),
                            _ => put_int(handle, data),
                        }
                        Ok(())
                    })?;
                    continue;
                }
                ColumnLookup::Part(part) => {
                    let of_handle = &mut self.buffers.cell;
                    of_handle.clear();
                    if column.codec.key_to_cell(part, of_handle)? {
                        Some(of_handle.as_slice())
                    } else {
                        None
                    }
                }
            };
            match cell {
                Some(cell) => {
                    let text = if column.codec.shape == ValueEncoding::Str {
                        column.codec.truncate(cell)
                    } else {
                        cell
                    };
                    self.writer.value(id, |data| {
                        if restored.as_spaces {
                            let spaces = trailing_spaces(text);
                            lost |= spaces > 0;
                            put_uint(spaces, data);
                        } else {
                            data.extend_from_slice(text);
                        }
                        Ok(())
                    })?;
                }
                // A NULL is recorded as having zero trailing spaces.
                None if restored.as_spaces => self.writer.value(id, |data| {
                    put_uint(0, data);
                    Ok(())
                })?,
                None => self.writer.null(id),
            }
        }
        Ok(lost)
    }
}

fn trailing_spaces(text: &[u8]) -> u64 {
    text.iter().rev().take_while(|b| **b == b' ').count() as u64
}

/// Returns the columns that an index entry's value must store so that original strings can be recovered
/// (TiDB's "restored data"), sorted by column id.
fn restored_columns(layout: &IndexLayout) -> Result<Vec<RestoredDataColumn>> {
    let mut restored = Vec::new();
    let is_handle = |id: ColumnId| match &layout.handle {
        HandleLayout::Int { .. } => false,
        HandleLayout::Common { columns } => columns.iter().any(|c| c.id == id),
    };
    let mut add = |id: ColumnId, codec: ColumnCodec, missing: &Datum, as_spaces: bool| -> Result<()> {
        restored.push(RestoredDataColumn {
            row_id: column_id(id)?,
            column: Column::new(id, codec, &layout.handle, missing)?,
            as_spaces,
        });
        Ok(())
    };
    if layout.is_version_1() {
        for c in &layout.columns {
            let codec = ColumnCodec::with_prefix(&c.field_type, c.prefix_len)?;
            // Clustered key columns are added by the next loop, whether or not they are in the index.
            if codec.needs_restoring && !is_handle(c.id) {
                let as_spaces = codec.collation.has_text_as_key();
                add(c.id, codec, &c.missing, as_spaces)?;
            }
        }
        if let HandleLayout::Common { columns } = &layout.handle {
            for c in columns {
                let in_index = layout.columns.iter().find(|i| i.id == c.id).map(|i| i.prefix_len);
                let codec = ColumnCodec::with_prefix(&c.field_type, longer(c.prefix_len, in_index))?;
                if codec.needs_restoring {
                    let as_spaces = codec.collation.has_text_as_key();
                    add(c.id, codec, &Datum::Null, as_spaces)?;
                }
            }
        }
    } else {
        let mut codecs = Vec::new();
        for c in &layout.columns {
            codecs.push(ColumnCodec::with_prefix(&c.field_type, c.prefix_len)?);
        }
        // Version 0 of the index format stores all index columns in the entry's value if any of them cannot
        // be recovered from the key.
        if codecs.iter().any(|c| c.needs_restoring) {
            for (c, codec) in layout.columns.iter().zip(codecs) {
                add(c.id, codec, &c.missing, false)?;
            }
        }
    }
    restored.sort_by_key(|r| r.row_id);
    Ok(restored)
}

/// Returns the longer of a column's prefix lengths in the handle and in the index. A length of `None` means
/// the whole column. The outer `Option` of `index` is `None` if the column is not in the index.
pub(super) fn longer(handle: Option<usize>, index: Option<Option<usize>>) -> Option<usize> {
    match (handle, index) {
        (Some(handle), Some(Some(index))) => Some(handle.max(index)),
        (handle, None) => handle,
        _ => None,
    }
}
