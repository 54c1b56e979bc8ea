//! Builds row and index codecs from the catalog's table and index definitions.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_catalog::{ColumnId, ColumnInfo, IndexId, IndexInfo, TableInfo};
use ilmenite_codec::row::{Cell, RowPatch, RowWriter};
use ilmenite_codec::terms::PLAIN_VALUE;
use ilmenite_codec::{
    ColumnCodec, Handle, HandleColumn, HandleLayout, HandleRef, IndexColumn, IndexDecoder, IndexEncoder,
    IndexLayout, PartitionIdLocation, RowColumn, RowEncoder, RowView,
};
use ilmenite_types::{DateFlags, Datum, FieldFlags, TypeCode};
use jiff::tz::TimeZone;

use crate::change::RowId;
use crate::error::{Error, Result};
use crate::generated_columns::{array_of, cell_type};
use crate::partial_update::CellChange;
use crate::retained::{
    EvictionMarker, Marker, ReplacementColumn, converted_restore_source, is_saved_from_key,
};
use crate::terms::TermKind;

/// The row handle layout of a table whose clustered primary key was a common handle and has been dropped. The
/// handles remain as opaque byte strings that encode no columns.
const COMMON_ROW_IDS: HandleLayout = HandleLayout::Common { columns: Vec::new() };

/// Returns the kind of handle that identifies the table's rows, and the columns that it encodes.
pub fn handle_layout(table: &TableInfo) -> Result<HandleLayout> {
    if table.has_common_row_ids() {
        return Ok(COMMON_ROW_IDS);
    }
    if table.is_common_handle {
        let primary = table.primary_index().ok_or_else(|| {
            Error::Damaged(format!(
                "table {} has a clustered primary key but no primary index definition",
                table.name
            ))
        })?;
        let mut columns = Vec::with_capacity(primary.columns.len());
        for part in &primary.columns {
            let column = column_at(table, part.offset)?;
            let prefix_len = usize::try_from(part.length).ok();
            columns.push(HandleColumn {
                id: column.id,
                field_type: column.field_type.clone(),
                prefix_len,
            });
        }
        return Ok(HandleLayout::Common { columns });
    }
    let column = table.handle_column();
    Ok(HandleLayout::Int {
        column: column.map(|c| c.id),
        unsigned: column.is_some_and(|c| c.field_type.is_unsigned()),
    })
}

/// Returns whether the column is stored only in the row's key, and not in the row's value.
pub fn is_in_handle(handle: &HandleLayout, column: &ColumnInfo) -> Result<bool> {
    match handle {
        HandleLayout::Int { column: key, .. } => Ok(*key == Some(column.id)),
        HandleLayout::Common { columns } => match columns.iter().find(|part| part.id == column.id) {
            Some(part) => Ok(RowEncoder::is_given_by_handle(part)?),
            None => Ok(false),
        },
    }
}

fn column_at(table: &TableInfo, offset: usize) -> Result<&ColumnInfo> {
    let missing = || Error::Damaged(format!("table {} has no column at position {offset}", table.name));
    table.columns.get(offset).ok_or_else(missing)
}

/// Returns the value of a column in rows that were written before the column was added. A TIMESTAMP is in
/// UTC.
pub fn missing_value(column: &ColumnInfo) -> Result<Datum> {
    stored_default(column, column.origin_default.as_deref())
}

fn stored_default(column: &ColumnInfo, text: Option<&str>) -> Result<Datum> {
    let ty = &column.field_type;
    match text {
        None => Ok(Datum::Null),
        // Older releases stored the implicit default of BIT and YEAR as "0", which would parse as a different
        // value of those types.
        Some("0") if matches!(ty.tp, TypeCode::Bit | TypeCode::Year) && column.default.is_none() => {
            Ok(Datum::implicit_default(ty))
        }
        Some(text) => Ok(Datum::parse_default(text, ty, DateFlags::ANY)?),
    }
}

/// Returns the description of a column that the row decoder needs.
pub fn row_column(column: &ColumnInfo) -> Result<RowColumn> {
    Ok(RowColumn {
        id: column.id,
        field_type: cell_type(column),
        missing: missing_value(column)?,
    })
}

/// Returns the description of an index that is needed to encode and decode its entries.
pub fn index_layout(table: &TableInfo, index: &IndexInfo) -> Result<IndexLayout> {
    let mut columns = Vec::with_capacity(index.columns.len());
    for part in &index.columns {
        let column = column_at(table, part.offset)?;
        columns.push(IndexColumn {
            id: column.id,
            field_type: column.field_type.clone(),
            prefix_len: usize::try_from(part.length).ok(),
            missing: missing_value(column)?,
            descending: part.descending,
        });
    }
    // An index that is built while the clustered primary key is being dropped treats row handles as opaque
    // bytes rather than as primary key values, so that its entries stay valid after the drop.
    let outlasts_key = table.is_common_handle && index.value_version > 1;
    Ok(IndexLayout {
        table_id: table.id,
        index_id: index.id,
        unique: index.unique,
        columns,
        handle: match outlasts_key {
            true => COMMON_ROW_IDS,
            false => handle_layout(table)?,
        },
        version: match table.is_common_handle && !outlasts_key {
            true => table.common_handle_version,
            false => index.value_version,
        },
        partition: match (index.is_global(), index.global.version) {
            (false, _) => PartitionIdLocation::Prefix,
            (true, 0) => PartitionIdLocation::Value,
            (true, _) => PartitionIdLocation::KeyAndValue,
        },
    })
}

/// Returns the columns whose cells the encoders of the indexes `ids` look up in a row, sorted by id.
pub(crate) fn entry_columns<'t>(table: &'t TableInfo, ids: &[IndexId]) -> Result<Vec<&'t ColumnInfo>> {
    let mut columns = Vec::new();
    for id in ids {
        let missing = || Error::Bug(format!("table {} has no index with id {id}", table.name));
        for part in &table.index_by_id(*id).ok_or_else(missing)?.columns {
            columns.push(column_at(table, part.offset)?);
        }
    }
    // An entry repeats the strings of a clustered key that its handle cannot restore.
    if let HandleLayout::Common { columns: parts } = handle_layout(table)? {
        for part in &parts {
            if !RowEncoder::is_given_by_handle(part)? {
                columns.extend(table.column_by_id(part.id));
            }
        }
    }
    columns.sort_by_key(|column| column.id);
    columns.dedup_by_key(|column| column.id);
    Ok(columns)
}

/// An encoder that converts a table's rows to their stored form.
pub struct TableCodec {
    /// The columns stored in the row, sorted by id. Virtual columns are excluded.
    columns: Vec<StoredColumn>,
    /// The codec and encoded default (`None` for NULL) of each column that statements cannot see, in column
    /// order.
    hidden: Vec<(ColumnCodec, Option<Bytes>)>,
}

struct StoredColumn {
    id: u32,
    source: StoredValueSource,
    codec: ColumnCodec,
    /// Whether NULL can be omitted, because the column reads as NULL when it is absent.
    skip_null: bool,
}

/// The source of a stored column's value.
enum StoredValueSource {
    /// The value at this position in the row being written.
    Position(usize),
    /// The value is copied from the previous version of the row, because it is retained for an undo.
    Retained {
        /// The encoded value of an inserted row, or `None` for NULL.
        fill: Option<Bytes>,
        /// The column whose change discards the value.
        replacement: Option<Box<ReplacementColumn>>,
    },
    /// A NULL cell that exists only in rows without a retained value.
    Marker(Box<Marker>),
    /// A NULL cell that exists only in rows whose retained value was evicted.
    EvictionMarker(EvictionMarker),
}

impl StoredValueSource {
    /// Returns the position of the column on whose value the cell of an updated row depends.
    fn position(&self) -> Option<usize> {
        let replacement = match self {
            StoredValueSource::Position(position) => return Some(*position),
            StoredValueSource::Retained { replacement, .. } => replacement,
            StoredValueSource::Marker(marker) => &marker.replacement,
            StoredValueSource::EvictionMarker(marker) => &marker.replacement,
        };
        replacement.as_ref().map(|column| column.position)
    }
}

/// Returns a column id in the form in which rows store it.
pub(crate) fn cell_id(id: ColumnId) -> Result<u32> {
    u32::try_from(id).map_err(|_| Error::Damaged(format!("column id {id} out of range")))
}

impl StoredColumn {
    fn new(column: &ColumnInfo, source: StoredValueSource) -> Result<Self> {
        Ok(StoredColumn {
            id: cell_id(column.id)?,
            source,
            codec: ColumnCodec::new(&column.field_type)?,
            // NULL in a dropped AUTO_INCREMENT column requests a number. An absent cell would read as 0 while
            // the column is being dropped or restored.
            skip_null: omits_null(column)? && !column.field_type.flags.has(FieldFlags::AUTO_INCREMENT),
        })
    }

    /// Adds the column's cell, if it has one. See `TableCodec::encode_row`.
    #[inline]
    fn encode(
        &self,
        datums: &[Datum],
        old: Option<(HandleRef<'_>, &Bytes)>,
        zone: Option<&TimeZone>,
        writer: &mut RowWriter,
    ) -> Result<()> {
        let mut mark = |is_marked: Result<bool>| {
            is_marked.map(|is_marked| {
                if is_marked {
                    writer.null(self.id)
                }
            })
        };
        let cell = match &self.source {
            StoredValueSource::Position(position) => match datums.get(*position) {
                Some(Datum::Null) => Cell::Null,
                Some(value) => {
                    return Ok(writer.value(self.id, |data| self.codec.encode_cell(value, zone, data))?);
                }
                None => {
                    return Err(Error::Bug(format!(
                        "cannot encode a row: it has {} values, fewer than the table has columns",
                        datums.len()
                    )));
                }
            },
            StoredValueSource::Marker(marker) => return mark(marker.marks(old, datums, zone)),
            StoredValueSource::EvictionMarker(marker) => return mark(marker.marks(old, datums, zone)),
            StoredValueSource::Retained { fill, replacement } => match (old, replacement) {
                (Some(old), Some(replacement)) if replacement.changes(old, datums, zone)? => Cell::Missing,
                (Some((_, old)), _) => RowView::new(old)?.find(self.id.into())?,
                (None, _) => fill.as_deref().map_or(Cell::Null, Cell::Value),
            },
        };
        match cell {
            Cell::Null if self.skip_null => Ok(()),
            cell => Ok(writer.cell(self.id, cell)?),
        }
    }
}

/// Returns whether a row may omit the column's NULL. A rewritten column and its shadow store it, because ADMIN
/// CHECK TABLE reports an old value without a new cell as lost, and an expression can turn a value into NULL.
pub(crate) fn omits_null(column: &ColumnInfo) -> Result<bool> {
    let is_being_computed = column.generated.stored && column.state != ilmenite_catalog::SchemaState::Public;
    Ok(column.first_id.is_none() && !is_being_computed && missing_value(column)? == Datum::Null)
}

/// Returns the encoded value that an inserted row gets in a column that statements cannot see. `None` means
/// NULL.
fn hidden_column_cell(table: &TableInfo, column: &ColumnInfo) -> Result<Option<Bytes>> {
    let value = match table.kept_column(column.id) {
        Some(retained) => stored_default(column, retained.fill.as_deref())?,
        None => missing_value(column)?,
    };
    if value == Datum::Null {
        return Ok(None);
    }
    let mut cell = Vec::new();
    ColumnCodec::new(&column.field_type)?.encode_cell(&value, None, &mut cell)?;
    Ok(Some(cell.into()))
}

impl TableCodec {
    pub fn new(table: &TableInfo) -> Result<Self> {
        let handle = handle_layout(table)?;
        let mut columns = Vec::with_capacity(table.columns.len());
        let mut hidden = Vec::new();
        for column in &table.columns {
            if !column.is_shown() {
                hidden.push((
                    ColumnCodec::new(&column.field_type)?,
                    hidden_column_cell(table, column)?,
                ));
            }
            if let Some(retained) = converted_restore_source(table, column) {
                // Statements do not compute this shadow column; see `RowRestorer`.
                let (fill, replacement) = (None, ReplacementColumn::for_retained(table, retained)?);
                columns.push(StoredColumn::new(
                    column,
                    StoredValueSource::Retained { fill, replacement },
                )?);
            } else if (!is_in_handle(&handle, column)? && !column.is_virtual())
                || is_saved_from_key(table, column)
            {
                columns.push(StoredColumn::new(
                    column,
                    StoredValueSource::Position(column.offset),
                )?);
            }
        }
        for retained in &table.kept_columns {
            let column = &retained.column;
            // A column that is retained for undo is also in the table's `columns` while it is being dropped
            // or restored. Skip it in that case, so that it is not stored twice.
            if table.column_by_id(column.id).is_none() {
                let (fill, replacement) = (
                    hidden_column_cell(table, column)?,
                    ReplacementColumn::for_retained(table, retained)?,
                );
                columns.push(StoredColumn::new(
                    column,
                    StoredValueSource::Retained { fill, replacement },
                )?);
            }
            if let Some(id) = retained.marker {
                let marker = Marker::new(
                    table,
                    retained,
                    id,
                    stored_default(column, retained.fill.as_deref())?,
                )?;
                columns.push(StoredColumn {
                    id: cell_id(id)?,
                    ..StoredColumn::new(column, StoredValueSource::Marker(Box::new(marker)))?
                });
            }
            if let Some(id) = retained.eviction_marker {
                let marker = EvictionMarker::new(table, retained, id)?;
                columns.push(StoredColumn {
                    id: cell_id(id)?,
                    ..StoredColumn::new(column, StoredValueSource::EvictionMarker(marker))?
                });
            }
        }
        columns.sort_by_key(|c| c.id);
        Ok(TableCodec { columns, hidden })
    }

    /// Encodes a row and appends it to `out`. `datums` is in table column order, and its TIMESTAMP values are
    /// in `zone` (UTC if `None`). `old` is the stored row that this row replaces.
    pub fn encode_row(
        &self,
        datums: &[Datum],
        old: Option<(HandleRef<'_>, &Bytes)>,
        zone: Option<&TimeZone>,
        writer: &mut RowWriter,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        writer.clear();
        for column in &self.columns {
            column.encode(datums, old, zone, writer)?;
        }
        writer.finish(out);
        Ok(())
    }

    /// Returns the changes to a row's cells, by ascending id, if the columns at the positions that `is_written` accepts
    /// get new values. As in `encode_row`, the cells of former columns disappear.
    pub(crate) fn cell_changes(&self, is_written: impl Fn(usize) -> bool) -> Vec<CellChange> {
        let (mut changes, mut next_id) = (Vec::new(), 0);
        for (at, column) in self.columns.iter().enumerate() {
            changes.extend((next_id < column.id).then(|| CellChange::Remove(next_id..=column.id - 1)));
            changes.extend(
                column
                    .source
                    .position()
                    .is_some_and(&is_written)
                    .then_some(CellChange::Encode(at)),
            );
            next_id = column.id + 1;
        }
        changes.push(CellChange::Remove(next_id..=u32::MAX));
        changes
    }

    /// Works like `encode_row`, but encodes only the cells of `changes`, and copies the others from the old row.
    pub(crate) fn patch_row(
        &self,
        changes: &[CellChange],
        datums: &[Datum],
        old: (HandleRef<'_>, &Bytes),
        zone: Option<&TimeZone>,
        writer: &mut RowWriter,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let mut patch = RowPatch::new(old.1, writer)?;
        for change in changes {
            match change {
                CellChange::Remove(ids) => drop(patch.remove_all(ids)?),
                CellChange::Encode(at) => {
                    let column = &self.columns[*at];
                    column.encode(datums, Some(old), zone, patch.remove(column.id)?)?;
                }
            }
        }
        Ok(patch.finish(out)?)
    }

    /// Appends the defaults of the columns that statements cannot see to the values of the visible columns.
    pub fn complete(&self, zone: Option<&TimeZone>, datums: &mut Vec<Datum>) -> Result<()> {
        for (codec, cell) in &self.hidden {
            datums.push(match cell {
                Some(cell) => codec.decode_cell(cell, cell, zone)?,
                None => Datum::Null,
            });
        }
        Ok(())
    }
}

/// A shareable decoder for an index's entries. It also creates the index's encoders, each of which has its
/// own buffers.
#[derive(Clone)]
pub struct IndexCodec {
    layout: Arc<IndexLayout>,
    decoder: Arc<IndexDecoder>,
    terms: Option<TermKind>,
}

impl IndexCodec {
    pub fn new(table: &TableInfo, index: &IndexInfo) -> Result<Self> {
        let layout = index_layout(table, index)?;
        let terms = TermKind::for_index(table, index)?;
        let decoder = match &terms {
            Some(terms) => {
                // The key of an entry has one term in place of all the columns that it is derived from.
                let mut key_layout = layout.clone();
                key_layout.columns.truncate(terms.leading_columns(&layout) + 1);
                IndexDecoder::new(&key_layout, &[])?
            }
            None => IndexDecoder::for_index_columns(&layout)?,
        };
        Ok(IndexCodec {
            layout: Arc::new(layout),
            decoder: Arc::new(decoder),
            terms,
        })
    }

    pub fn encoder(&self) -> Result<IndexEncoder> {
        Ok(match &self.terms {
            Some(terms) => terms.encoder(&self.layout)?,
            None => IndexEncoder::new(&self.layout)?,
        })
    }

    /// Returns the handle of the row that an index entry points to.
    pub fn handle_of(&self, key: &[u8], value: &[u8]) -> Result<Handle> {
        let value = if self.terms.is_some() { PLAIN_VALUE } else { value };
        Ok(self.decoder.decode_handle(key, value)?)
    }

    /// Returns the partition and handle of the row that an index entry points to.
    pub fn row_of(&self, key: &[u8], value: &[u8]) -> Result<RowId> {
        Ok(RowId {
            table: self.decoder.decode_table(key, value)?,
            handle: self.handle_of(key, value)?,
        })
    }

    /// Decodes the column values of an index entry. For a prefix index, only the prefixes are returned. For an
    /// index of terms, the only value is a description of the entry.
    pub fn values(&self, key: &[u8], value: &Bytes, zone: Option<&TimeZone>) -> Result<Vec<Datum>> {
        if let Some(terms) = &self.terms {
            return Ok(vec![Datum::text(terms.describe(&self.layout, key, value)?)]);
        }
        let mut values = Vec::with_capacity(self.layout.columns.len());
        self.decoder.decode(key, value, zone, &mut values)?;
        for (column, value) in self.layout.columns.iter().zip(&mut values) {
            if column.field_type.array {
                *value = array_of(value, &column.field_type)?;
            }
        }
        Ok(values)
    }
}
