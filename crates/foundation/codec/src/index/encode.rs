//! Encodes index entries from stored rows. This is the hot loop of an index build.

mod terms;

use jiff::tz::TimeZone;

use super::{
    COMMON_HANDLE_FLAG, IndexLayout, MAX_PLAIN_LEN, PARTITION_FLAG, PartitionIdLocation, VERSION_FLAG, invert,
};
use crate::array;
use crate::column::{ValueEncoding, put_int, put_uint};
use crate::fulltext::append_handle;
use crate::key::{INDEX_PREFIX_LEN, TABLE_PREFIX_LEN, index_prefix, table_prefix};
use crate::memcomparable::{INT_FLAG, NULL_FLAG, UINT_FLAG, i64_bytes};
use crate::row::{Cell, HandleLayout, RowView, RowWriter, column_id, handle_column};
use crate::{ColumnCodec, ColumnId, HandleRef};
use ilmenite_types::{Datum, Error, Result};
use terms::Terms;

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
pub(super) struct Buffers {
    /// The buffer for collation sort keys.
    scratch: Vec<u8>,
    /// The buffer for a handle column converted to the row encoding.
    cell: Vec<u8>,
}

/// A column prepared for index encoding. `codec` applies the index prefix length.
#[derive(Debug)]
pub(super) struct Column {
    id: ColumnId,
    codec: ColumnCodec,
    source: IndexColumnSource,
    /// Whether the key needs only a prefix of the value in the handle, or needs it in another collation.
    recodes_handle: bool,
    descending: bool,
    /// The value for rows that do not store the column, pre-encoded in both the key encoding and the row
    /// encoding. The row encoding is `None` for NULL.
    missing_part: Vec<u8>,
    missing_cell: Option<Vec<u8>>,
}

/// A column that is written to an entry's restored data, from which the decoder recovers original strings.
#[derive(Debug)]
struct RestoredDataColumn {
    row_id: u32,
    column: Column,
    /// Whether only the number of trailing spaces is stored, instead of the string.
    as_spaces: bool,
}

/// The result of looking up a column in a row and its handle.
enum ColumnLookup<'a> {
    Null,
    Cell(&'a [u8]),
    /// A column of the common handle, in key encoding.
    Part(&'a [u8]),
    Int(i64),
    Missing,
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
        if let Some(terms) = &self.encoder.terms {
            key.clone_from(&terms.key_prefix);
            value.clear();
            if !terms.extractor.write(at, key, value) {
                return Ok(None);
            }
            self.next = Some(at + 1);
            append_handle(self.handle, key);
            return Ok(Some(false));
        }
        if let Some(column) = self.encoder.array
            && let Cell::Value(cell) = RowView::new(self.row)?.find(self.encoder.columns[column].id)?
        {
            let Some(element) = array::element(cell, at) else {
                return Ok(None);
            };
            self.encoder.element = at;
            self.next = Some(array::next(element, at));
        }
        key.clear();
        value.clear();
        Ok(Some(self.encoder.encode_row(
            self.row,
            self.handle,
            key,
            value,
        )?))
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
                let column = Column::new(c.id, codec, &layout.handle, &c.missing)?;
                Ok(Column {
                    descending: c.descending,
                    ..column
                })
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
            self.extract_terms(row, handle)?;
        }
        Ok(RowEntries {
            encoder: self,
            row,
            handle,
            next: Some(0),
        })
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
    fn encode_key(&mut self, row: &RowView<'_>, handle: HandleRef<'_>, key: &mut Vec<u8>) -> Result<bool> {
        if matches!(handle, HandleRef::Int(_)) != self.int_handle {
            return Err(Error::Corrupt {
                what: "handle",
                detail: "the handle's type does not match the table's primary key".into(),
            });
        }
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
        if !distinct {
            if self.partition_in == PartitionIdLocation::KeyAndValue {
                self.push_partition(key);
            }
            append_handle(handle, key);
        }
        Ok(distinct)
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
    fn encode_value(
        &mut self,
        row: &RowView<'_>,
        handle: HandleRef<'_>,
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
    fn gather_restored(&mut self, row: &RowView<'_>, handle: HandleRef<'_>) -> Result<bool> {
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

impl Column {
    pub(super) fn new(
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

    /// Appends the row's value for this column in key encoding (flag and body). Returns the stored size of
    /// the value in bytes.
    #[inline(always)]
    pub(super) fn append_part(
        &self,
        row: &RowView<'_>,
        handle: HandleRef<'_>,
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
                key.push(flag);
                key.extend_from_slice(&body);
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
    fn text<'a>(
        &'a self,
        row: &RowView<'a>,
        handle: HandleRef<'a>,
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
    fn find<'a>(&self, row: &RowView<'a>, handle: HandleRef<'a>, element: usize) -> Result<ColumnLookup<'a>> {
        if let (IndexColumnSource::IntHandle, HandleRef::Int(id)) = (self.source, handle) {
            return Ok(ColumnLookup::Int(id));
        }
        Ok(match row.find(self.id)? {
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
