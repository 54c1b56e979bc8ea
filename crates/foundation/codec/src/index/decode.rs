//! Decodes index entries, for covering index reads and for reporting the values of a duplicate key.

use std::borrow::Cow;

use bytes::Bytes;
use jiff::tz::TimeZone;

use super::encode::longer;
use super::{
    COMMON_HANDLE_FLAG, IndexLayout, MAX_INDEX_COLUMNS, MAX_PLAIN_LEN, PARTITION_FLAG, PartitionIdLocation,
    RESTORED_FLAG, VERSION_FLAG, invert,
};
use crate::column::{ValueEncoding, get_uint};
use crate::key::{
    INDEX_PREFIX_LEN, TABLE_PREFIX_LEN, decode_table_id, index_prefix, record_key, record_key_beside,
};
use crate::memcomparable::{INT_FLAG, NULL_FLAG, read_i64, read_u64, skip_one};
use crate::row::{Cell, HandleLayout, RowView};
use crate::{ColumnCodec, ColumnId, Handle, HandleRef};
use ilmenite_types::{Datum, Error, FieldFlags, FieldType, Result, TypeCode};

/// The part of an index entry that holds a requested column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EntryColumnSource {
    /// The n-th column of the index.
    Key(usize),
    IntHandle,
    /// The n-th column of the common handle (the encoded clustered primary key).
    Handle(usize),
}

/// The method for recovering a column's original string from an index entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StringRestoration {
    /// The key contains the original value.
    No,
    /// The original string is stored in the entry's value, in the part that TiDB calls restored data.
    Cell,
    /// The key contains the string without trailing spaces, and the restored data (extra data in the entry's
    /// value) contains the number of spaces. If `plain` is set, an entry without restored data is valid and
    /// means zero spaces.
    Spaces { plain: bool },
}

#[derive(Debug)]
struct RequestedIndexColumn {
    id: ColumnId,
    codec: ColumnCodec,
    source: EntryColumnSource,
    restore: StringRestoration,
}

/// A decoder for the entries of one index, prepared once for a list of requested columns.
#[derive(Debug)]
pub struct IndexDecoder {
    prefix: [u8; INDEX_PREFIX_LEN],
    unique: bool,
    int_handle: bool,
    /// Whether the index is global, that is, covers all partitions.
    global: bool,
    key_columns: usize,
    /// A bitmask of the descending columns.
    descending: u16,
    wanted: Vec<RequestedIndexColumn>,
}

impl IndexDecoder {
    /// Creates a decoder that returns the `wanted` columns in the given order. Each must be a column of the
    /// index or of the handle, otherwise the result is `Invalid`.
    ///
    /// If entries contain only a prefix of a column, the decoder returns that prefix. Use
    /// [`IndexLayout::covers`] to check for this.
    pub fn new(layout: &IndexLayout, wanted: &[ColumnId]) -> Result<IndexDecoder> {
        let wanted = wanted
            .iter()
            .map(|id| RequestedIndexColumn::new(layout, *id))
            .collect::<Result<_>>()?;
        IndexDecoder::with_wanted(layout, wanted)
    }

    fn with_wanted(layout: &IndexLayout, wanted: Vec<RequestedIndexColumn>) -> Result<IndexDecoder> {
        layout.check()?;
        Ok(IndexDecoder {
            prefix: index_prefix(layout.table_id, layout.index_id),
            unique: layout.unique,
            int_handle: matches!(layout.handle, HandleLayout::Int { .. }),
            global: layout.partition != PartitionIdLocation::Prefix,
            key_columns: layout.columns.len(),
            descending: layout.descending(),
            wanted,
        })
    }

    /// Creates a decoder for all index columns, in index order and truncated to their prefix lengths.
    /// Duplicate key errors show these values.
    pub fn for_index_columns(layout: &IndexLayout) -> Result<IndexDecoder> {
        let wanted = layout
            .columns
            .iter()
            .map(|column| {
                let mut wanted = RequestedIndexColumn::new(layout, column.id)?;
                // Truncate to the index's prefix, because the clustered key may contain a longer part of the
                // column.
                wanted.codec = ColumnCodec::with_prefix(&column.field_type, column.prefix_len)?;
                Ok(wanted)
            })
            .collect::<Result<_>>()?;
        IndexDecoder::with_wanted(layout, wanted)
    }

    /// Decodes only the row handle of an index entry.
    pub fn decode_handle(&self, key: &[u8], value: &[u8]) -> Result<Handle> {
        let key = &self.ascending(key)?;
        let (ends, distinct) = self.split_key(key)?;
        let parts = ValueParts::new(value)?;
        self.handle(key, ends[self.key_columns], distinct, &parts)
            .map(HandleRef::to_owned)
    }

    /// Returns the id of the table or partition that contains the entry's row.
    #[inline]
    pub fn decode_table(&self, key: &[u8], value: &[u8]) -> Result<i64> {
        match self.global {
            true => ValueParts::new(value)?
                .partition
                .ok_or_else(|| corrupt("the global index entry has no partition id")),
            false => decode_table_id(key).ok_or_else(|| corrupt("the key has no table prefix")),
        }
    }

    /// Returns the record key of the entry's row, given the row's handle.
    #[inline]
    pub fn row_key(&self, key: &[u8], value: &[u8], handle: HandleRef<'_>) -> Result<Vec<u8>> {
        match self.global {
            true => Ok(record_key(self.decode_table(key, value)?, handle)),
            false => Ok(record_key_beside(key, handle)),
        }
    }

    /// Returns whether the entry is distinct: the index is unique and the key contains no NULL, so the key
    /// identifies one row.
    pub fn is_distinct(&self, key: &[u8]) -> Result<bool> {
        self.split_key(&self.ascending(key)?)
            .map(|(_, distinct)| distinct)
    }

    /// Appends the requested columns of an entry to `out` and returns the row's handle. Restored strings are
    /// slices of `value`. A TIMESTAMP is converted to `zone`, or left in UTC if `zone` is `None`.
    pub fn decode(
        &self,
        key: &[u8],
        value: &Bytes,
        zone: Option<&TimeZone>,
        out: &mut Vec<Datum>,
    ) -> Result<Handle> {
        let key = &self.ascending(key)?;
        let (ends, distinct) = self.split_key(key)?;
        let parts = ValueParts::new(value)?;
        let handle = self.handle(key, ends[self.key_columns], distinct, &parts)?;
        let restored = parts.restored.map(RowView::new).transpose()?;
        let mut handle_ends = None;
        for wanted in &self.wanted {
            let part = match (wanted.source, handle) {
                (EntryColumnSource::IntHandle, HandleRef::Int(id)) => {
                    out.push(match wanted.codec.shape {
                        ValueEncoding::UInt => Datum::UInt(id as u64),
                        _ => Datum::Int(id),
                    });
                    continue;
                }
                (EntryColumnSource::Key(at), _) => &key[ends[at]..ends[at + 1]],
                (EntryColumnSource::Handle(at), HandleRef::Common(bytes)) => {
                    let ends = match handle_ends {
                        Some(ends) => ends,
                        None => *handle_ends.insert(split_handle(bytes)?),
                    };
                    if ends[at] >= ends[at + 1] {
                        return Err(corrupt("the row handle has too few columns"));
                    }
                    &bytes[ends[at]..ends[at + 1]]
                }
                _ => {
                    return Err(corrupt(
                        "the row handle's type does not match the table's primary key",
                    ));
                }
            };
            out.push(wanted.decode(part, restored.as_ref(), value, zone)?);
        }
        Ok(handle.to_owned())
    }

    /// Returns whether the key belongs to this index. The table id is ignored, so keys of any partition
    /// match.
    fn has(&self, key: &[u8]) -> bool {
        key.get(TABLE_PREFIX_LEN..INDEX_PREFIX_LEN) == self.prefix.get(TABLE_PREFIX_LEN..)
    }

    /// Returns the key with the byte inversion of descending columns undone.
    fn ascending<'k>(&self, key: &'k [u8]) -> Result<Cow<'k, [u8]>> {
        if self.descending == 0 || !self.has(key) {
            return Ok(Cow::Borrowed(key));
        }
        let mut key = key.to_vec();
        let mut rest = &mut key[INDEX_PREFIX_LEN..];
        for at in 0..self.key_columns {
            let inverted = self.descending & (1 << at) != 0;
            if inverted {
                invert(rest);
            }
            let len = skip_one(rest)?;
            rest = &mut rest[len..];
            if inverted {
                invert(rest);
            }
        }
        Ok(Cow::Owned(key))
    }

    /// Returns the byte offsets of the column boundaries in an index key, and whether the entry is distinct
    /// (the index is unique and the key contains no NULL).
    fn split_key(&self, key: &[u8]) -> Result<([usize; MAX_INDEX_COLUMNS + 1], bool)> {
        if !self.has(key) {
            return Err(corrupt("the key belongs to a different index"));
        }
        let mut ends = [INDEX_PREFIX_LEN; MAX_INDEX_COLUMNS + 1];
        let mut distinct = self.unique;
        let mut at = INDEX_PREFIX_LEN;
        for end in &mut ends[1..=self.key_columns] {
            distinct &= key.get(at) != Some(&NULL_FLAG);
            at += skip_one(&key[at..])?;
            *end = at;
        }
        Ok((ends, distinct))
    }

    fn handle<'a>(
        &self,
        key: &'a [u8],
        columns_end: usize,
        distinct: bool,
        parts: &ValueParts<'a>,
    ) -> Result<HandleRef<'a>> {
        let tail = match &key[columns_end..] {
            // Skip the partition id in a global index entry's key, because the entry's value also contains
            // it.
            [PARTITION_FLAG, rest @ ..] if self.global => rest.get(8..).unwrap_or_default(),
            tail => tail,
        };
        let handle = if distinct {
            if !tail.is_empty() {
                return Err(corrupt("unexpected bytes after the key of a unique entry"));
            }
            parts
                .handle
                .ok_or_else(|| corrupt("the unique entry has no row handle"))?
        } else if self.int_handle {
            match tail {
                [INT_FLAG, body @ ..] if body.len() == 8 => {
                    HandleRef::Int(read_i64(body).ok_or_else(|| corrupt("truncated row handle"))?)
                }
                _ => return Err(corrupt("no integer handle at the end of the key")),
            }
        } else if tail.len() >= crate::key::COMMON_HANDLE_MIN_LEN {
            HandleRef::Common(tail)
        } else {
            return Err(corrupt("no handle at the end of the key"));
        };
        if matches!(handle, HandleRef::Int(_)) != self.int_handle {
            return Err(corrupt(
                "the row handle's type does not match the table's primary key",
            ));
        }
        Ok(handle)
    }
}

impl RequestedIndexColumn {
    fn new(layout: &IndexLayout, id: ColumnId) -> Result<RequestedIndexColumn> {
        let in_index = layout.columns.iter().position(|c| c.id == id);
        let in_handle = match &layout.handle {
            HandleLayout::Int { column, unsigned } => {
                if *column == Some(id) || (column.is_none() && id == crate::HIDDEN_HANDLE_ID) {
                    let mut field_type = FieldType::new(TypeCode::LongLong);
                    field_type.flags.set(FieldFlags::UNSIGNED, *unsigned);
                    let source = in_index.map_or(EntryColumnSource::IntHandle, EntryColumnSource::Key);
                    return Ok(RequestedIndexColumn {
                        id,
                        codec: ColumnCodec::new(&field_type)?,
                        source,
                        restore: StringRestoration::No,
                    });
                }
                None
            }
            HandleLayout::Common { columns } => columns.iter().position(|c| c.id == id),
        };
        let handle_column = match (&layout.handle, in_handle) {
            (HandleLayout::Common { columns }, Some(at)) => Some(&columns[at]),
            _ => None,
        };
        let index_column = in_index.map(|at| &layout.columns[at]);
        let (source, field_type) = match (in_index, index_column, in_handle, handle_column) {
            (Some(at), Some(index), Some(handle_at), Some(handle)) => {
                // The column is in both the index and the clustered primary key, so read the copy with the
                // longer prefix. The exception is a string that version 0 of the index format restores from
                // the entry's value, because that copy is truncated to the index's prefix.
                let longest = longer(handle.prefix_len, Some(index.prefix_len));
                let cut_in_value =
                    ColumnCodec::new(&index.field_type)?.needs_restoring && !layout.is_version_1();
                let in_key = index.prefix_len == longest || cut_in_value;
                let source = if in_key {
                    EntryColumnSource::Key(at)
                } else {
                    EntryColumnSource::Handle(handle_at)
                };
                (source, &index.field_type)
            }
            (Some(at), Some(index), ..) => (EntryColumnSource::Key(at), &index.field_type),
            (_, _, Some(at), Some(handle)) => (EntryColumnSource::Handle(at), &handle.field_type),
            _ => {
                return Err(Error::Invalid {
                    what: "column",
                    value: format!("{id} is neither in the index nor in the handle"),
                });
            }
        };
        let codec = ColumnCodec::new(field_type)?;
        let restore = match (codec.needs_restoring, layout.is_version_1()) {
            (false, _) => StringRestoration::No,
            (true, true) if codec.collation.has_text_as_key() => StringRestoration::Spaces {
                plain: matches!(layout.handle, HandleLayout::Int { .. }),
            },
            (true, _) => StringRestoration::Cell,
        };
        if restore == StringRestoration::Cell
            && !layout.is_version_1()
            && matches!(source, EntryColumnSource::Handle(_))
        {
            return Err(Error::Invalid {
                what: "column",
                value: format!("{id} cannot be restored from the index"),
            });
        }
        Ok(RequestedIndexColumn {
            id,
            codec,
            source,
            restore,
        })
    }

    /// Decodes one key part, restores the original string if necessary, and truncates it to the codec's
    /// prefix length.
    fn decode(
        &self,
        part: &[u8],
        restored: Option<&RowView<'_>>,
        value: &Bytes,
        zone: Option<&TimeZone>,
    ) -> Result<Datum> {
        Ok(match self.restore(part, restored, value, zone)? {
            Datum::Bytes(text) => {
                let len = self.codec.truncate(&text).len();
                Datum::Bytes(text.slice(..len))
            }
            other => other,
        })
    }

    fn restore(
        &self,
        part: &[u8],
        restored: Option<&RowView<'_>>,
        value: &Bytes,
        zone: Option<&TimeZone>,
    ) -> Result<Datum> {
        let missing = || corrupt("the data needed to restore a string from its sort key is missing");
        match self.restore {
            StringRestoration::No => Ok(self.codec.decode_key(part, zone)?.0),
            _ if part.first() == Some(&NULL_FLAG) => Ok(Datum::Null),
            StringRestoration::Cell => match restored.ok_or_else(missing)?.find(self.id)? {
                Cell::Value(cell) => Ok(Datum::Bytes(value.slice_ref(cell))),
                Cell::Null | Cell::Missing => Err(missing()),
            },
            StringRestoration::Spaces { plain } => {
                let (trimmed, _) = self.codec.decode_key(part, zone)?;
                let spaces = match restored.map(|row| row.find(self.id)).transpose()? {
                    Some(Cell::Value(cell)) => get_uint(cell)?,
                    None if plain => 0,
                    Some(Cell::Null | Cell::Missing) | None => return Err(missing()),
                };
                let Datum::Bytes(text) = trimmed else {
                    return Err(corrupt("expected a string value"));
                };
                // A count of trailing spaces that exceeds the maximum row size indicates corruption.
                let spaces = usize::try_from(spaces)
                    .ok()
                    .filter(|n| *n <= ilmenite_types::MAX_ROW_LEN)
                    .ok_or_else(|| corrupt("too many trailing spaces"))?;
                if spaces == 0 {
                    return Ok(Datum::Bytes(text));
                }
                let mut text = Vec::from(text);
                text.resize(text.len() + spaces, b' ');
                Ok(Datum::Bytes(text.into()))
            }
        }
    }
}

/// Returns the byte offsets of the column boundaries in a common handle. Trailing zero bytes are padding.
fn split_handle(handle: &[u8]) -> Result<[usize; MAX_INDEX_COLUMNS + 1]> {
    let mut ends = [0; MAX_INDEX_COLUMNS + 1];
    let mut at = 0;
    for i in 0..MAX_INDEX_COLUMNS {
        if handle.get(at).is_some_and(|flag| *flag != NULL_FLAG) {
            at += skip_one(&handle[at..])?;
        }
        ends[i + 1] = at;
    }
    Ok(ends)
}

/// The parsed segments of an index entry's value.
struct ValueParts<'a> {
    /// The row's handle. It is present only in entries of a unique index whose key contains no NULL.
    handle: Option<HandleRef<'a>>,
    /// The partition id. Present only in entries of a global index.
    partition: Option<i64>,
    /// The restored data: an encoded row from which the original strings are recovered.
    restored: Option<&'a [u8]>,
}

impl<'a> ValueParts<'a> {
    fn new(value: &'a [u8]) -> Result<ValueParts<'a>> {
        if value.len() <= MAX_PLAIN_LEN {
            let handle = if value.len() >= 8 {
                read_u64(value).map(|n| HandleRef::Int(n as i64))
            } else {
                None
            };
            return Ok(ValueParts {
                handle,
                partition: None,
                restored: None,
            });
        }
        let tail_len = usize::from(value[0]);
        let segments_end = value
            .len()
            .checked_sub(tail_len)
            .filter(|end| *end >= 1)
            .ok_or_else(|| corrupt("the tail length exceeds the length of the value"))?;
        let (mut segments, tail) = (&value[1..segments_end], &value[segments_end..]);
        if let [VERSION_FLAG, _, rest @ ..] = segments {
            segments = rest;
        }
        let mut handle = None;
        if let [COMMON_HANDLE_FLAG, high, low, rest @ ..] = segments {
            let len = usize::from(u16::from_be_bytes([*high, *low]));
            if rest.len() < len {
                return Err(corrupt("truncated row handle"));
            }
            let (bytes, rest) = rest.split_at(len);
            handle = Some(HandleRef::Common(bytes));
            segments = rest;
        }
        let mut partition = None;
        if let [PARTITION_FLAG, rest @ ..] = segments {
            partition = read_i64(rest);
            segments = rest.get(8..).ok_or_else(|| corrupt("truncated partition id"))?;
        }
        let restored = segments
            .first()
            .filter(|b| **b == RESTORED_FLAG)
            .map(|_| segments);
        if restored.is_none() && !segments.is_empty() {
            return Err(corrupt("the value contains an unknown segment"));
        }
        if handle.is_none() && tail.len() >= 8 {
            handle = read_u64(tail).map(|n| HandleRef::Int(n as i64));
        }
        Ok(ValueParts {
            handle,
            partition,
            restored,
        })
    }
}

pub(super) fn corrupt(detail: &str) -> Error {
    Error::Corrupt {
        what: "index entry",
        detail: detail.into(),
    }
}
