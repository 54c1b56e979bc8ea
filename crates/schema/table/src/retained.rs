//! Maintains and restores the values that rows retain for an undo; see `RetainedColumn`.
//!
//! 1. A job that drops or converts a column leaves the column's cell in every row. If the value is only in the
//!    row's key, the job's rewrite adds the cell first (`is_saved_from_key`).
//! 2. Writers copy the cell to each new version of the row. They *mark* a row that has no retained value: an
//!    inserted row, or a row whose converted value they change (`Marker`). A mark is copied like the cell, so
//!    an outdated value never returns.
//! 3. The undo of a conversion is a rewrite. Its shadow column takes the retained value of an unmarked row
//!    (`RetainedValue`), and converts the present value of a marked row.
//! 4. The undo of a drop evaluates the default for each marked row (`defaults`, `fill`).
//!
//! A row that would be too large for the store loses its longest retained values (`eviction`).

mod defaults;
mod eviction;
mod fill;
mod restorer;
mod state;

use bytes::Bytes;
use ilmenite_catalog::{ColumnId, ColumnInfo, RetainedColumn, SchemaState, TableInfo};
use ilmenite_codec::row::Cell;
use ilmenite_codec::{ColumnCodec, HandleRef, RowDecoder, RowView};
use ilmenite_types::Datum;
use jiff::tz::TimeZone;

use crate::change::is_same_value;
use crate::encoding::{handle_layout, is_in_handle, missing_value, row_column};
use crate::error::Result;

pub(crate) use defaults::RowDefaults;
pub use defaults::{has_row_default, lacks_default};
pub use eviction::evictable_restores;
pub(crate) use eviction::fit_row;
pub use fill::DefaultFill;
pub(crate) use restorer::RowRestorer;
pub use state::{RetainedCells, RetainedState, with_retained};

/// Returns whether a running job writes this key column into the rows, so that its values outlast the key.
pub(crate) fn is_saved_from_key(table: &TableInfo, column: &ColumnInfo) -> bool {
    table
        .kept_column(column.id)
        .is_some_and(|retained| retained.is_pending)
        && is_only_in_key(table, column)
}

/// Returns whether rows have no cell for the column, because its value is part of their key.
pub fn is_only_in_key(table: &TableInfo, column: &ColumnInfo) -> bool {
    // A damaged key definition is reported when the table's codec is built.
    matches!(
        handle_layout(table).and_then(|handle| is_in_handle(&handle, column)),
        Ok(true)
    )
}

/// Returns the retained column that a running undo restores into `column`.
fn restore_source<'t>(table: &'t TableInfo, column: &ColumnInfo) -> Option<&'t RetainedColumn> {
    table
        .restored_from(column.id)
        .filter(|_| column.state != SchemaState::Public)
}

/// Returns the old version of a converted column if `column` is the shadow column that restores it.
pub(crate) fn converted_restore_source<'t>(
    table: &'t TableInfo,
    column: &ColumnInfo,
) -> Option<&'t RetainedColumn> {
    restore_source(table, column).filter(|retained| retained.is_converted)
}

/// Returns the markers of the dropped columns that a running undo restores.
fn unfilled_markers(table: &TableInfo) -> Vec<ColumnId> {
    let restored = table
        .columns
        .iter()
        .filter_map(|column| restore_source(table, column));
    restored
        .filter(|retained| !retained.is_converted)
        .filter_map(|retained| retained.marker)
        .collect()
}

fn is_marked(row: &[u8], markers: &[ColumnId]) -> Result<bool> {
    let cells = RowView::new(row)?;
    for marker in markers {
        if !matches!(cells.find(*marker)?, Cell::Missing) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A decoder for one cell of a stored row.
struct CellReader {
    id: ColumnId,
    codec: ColumnCodec,
    missing: Datum,
}

impl CellReader {
    fn new(column: &ColumnInfo) -> Result<Self> {
        Ok(CellReader {
            id: column.id,
            codec: ColumnCodec::new(&column.field_type)?,
            missing: missing_value(column)?,
        })
    }

    fn read(&self, row: &Bytes, zone: Option<&TimeZone>) -> Result<Datum> {
        Ok(match RowView::new(row)?.find(self.id)? {
            Cell::Value(cell) => self.codec.decode_cell(cell, row, zone)?,
            Cell::Null => Datum::Null,
            Cell::Missing => self.missing.clone(),
        })
    }
}

/// The public column that has replaced a retained one. A change of its value outdates the retained value.
pub(crate) struct ReplacementColumn {
    pub position: usize,
    cell: CellReader,
    /// The column's decoder, if the value is in the row's key.
    key: Option<RowDecoder>,
}

impl ReplacementColumn {
    pub(crate) fn for_retained(table: &TableInfo, retained: &RetainedColumn) -> Result<Option<Box<Self>>> {
        let replaces = |column: &&ColumnInfo| column.lineage() == retained.column.lineage();
        let is_replaced = retained.is_converted && !retained.is_pending;
        let Some(column) = table.public_columns().find(replaces).filter(|_| is_replaced) else {
            return Ok(None);
        };
        Ok(Some(Box::new(ReplacementColumn {
            position: column.offset,
            cell: CellReader::new(column)?,
            key: match is_only_in_key(table, column) {
                true => Some(RowDecoder::new(&[row_column(column)?], &handle_layout(table)?)?),
                false => None,
            },
        })))
    }

    /// Returns whether the column's value in `new`, whose TIMESTAMP values are in `zone`, differs from its
    /// value in the stored row.
    pub(crate) fn changes(
        &self,
        (handle, old): (HandleRef<'_>, &Bytes),
        new: &[Datum],
        zone: Option<&TimeZone>,
    ) -> Result<bool> {
        let new = new.get(self.position).unwrap_or(&Datum::Null);
        let Some(key) = &self.key else {
            return Ok(!is_same_value(&self.cell.read(old, zone)?, new));
        };
        let mut value = Vec::new();
        key.decode(old, handle, zone, &mut value)?;
        Ok(!is_same_value(&value[0], new))
    }
}

/// The rule by which writers mark the rows that have no value of a retained column.
pub(crate) struct Marker {
    id: ColumnId,
    pub replacement: Option<Box<ReplacementColumn>>,
    inserted: InsertedRows,
}

enum InsertedRows {
    Marked,
    /// The column is public or is being restored, so the statement gives it a real value.
    Unmarked,
    /// The column is being dropped. A row is marked if it has this placeholder at this position, because its
    /// writer has not evaluated the default.
    MarkedIf(usize, Datum),
}

impl Marker {
    pub(crate) fn new(
        table: &TableInfo,
        retained: &RetainedColumn,
        id: ColumnId,
        placeholder: Datum,
    ) -> Result<Self> {
        let inserted = match table
            .column_by_id(retained.column.id)
            .filter(|_| !retained.is_converted)
        {
            _ if retained.is_pending => InsertedRows::Unmarked,
            Some(_) if retained.restored_as.is_some() => InsertedRows::Unmarked,
            Some(column) => InsertedRows::MarkedIf(column.offset, placeholder),
            None => InsertedRows::Marked,
        };
        let replacement = ReplacementColumn::for_retained(table, retained)?;
        Ok(Marker {
            id,
            replacement,
            inserted,
        })
    }

    /// Returns whether the row `new`, which replaces `old`, is marked.
    pub(crate) fn marks(
        &self,
        old: Option<(HandleRef<'_>, &Bytes)>,
        new: &[Datum],
        zone: Option<&TimeZone>,
    ) -> Result<bool> {
        Ok(match (old, &self.replacement) {
            (Some((_, row)), _) if is_marked(row, &[self.id])? => true,
            (Some(old), Some(replacement)) => replacement.changes(old, new, zone)?,
            (Some(_), None) => false,
            (None, _) => match &self.inserted {
                InsertedRows::Marked => true,
                InsertedRows::Unmarked => false,
                InsertedRows::MarkedIf(position, placeholder) => new.get(*position) == Some(placeholder),
            },
        })
    }
}

/// The rule by which writers preserve the mark of an evicted value.
pub(crate) struct EvictionMarker {
    id: ColumnId,
    pub replacement: Option<Box<ReplacementColumn>>,
}

impl EvictionMarker {
    pub(crate) fn new(table: &TableInfo, retained: &RetainedColumn, id: ColumnId) -> Result<Self> {
        let replacement = ReplacementColumn::for_retained(table, retained)?;
        Ok(EvictionMarker { id, replacement })
    }

    /// Works like `Marker::marks`. The mark ends with a change of the converted value, because the undo no
    /// longer needs the old value then.
    pub(crate) fn marks(
        &self,
        old: Option<(HandleRef<'_>, &Bytes)>,
        new: &[Datum],
        zone: Option<&TimeZone>,
    ) -> Result<bool> {
        Ok(match (old, &self.replacement) {
            (Some((_, row)), _) if !is_marked(row, &[self.id])? => false,
            (Some(old), Some(replacement)) => !replacement.changes(old, new, zone)?,
            (old, _) => old.is_some(),
        })
    }
}

/// The reader of the exact old values for the shadow column of an undo.
pub(crate) struct RetainedValue {
    cell: CellReader,
    markers: Vec<ColumnId>,
    is_nullable: bool,
}

impl RetainedValue {
    pub(crate) fn for_shadow(table: &TableInfo, shadow: &ColumnInfo) -> Result<Option<Self>> {
        let Some(retained) = converted_restore_source(table, shadow) else {
            return Ok(None);
        };
        Ok(Some(RetainedValue {
            cell: CellReader::new(&retained.column)?,
            // An evicted value must fail the undo, and not the statements that write its row meanwhile.
            markers: retained
                .marker
                .into_iter()
                .chain(retained.eviction_marker)
                .collect(),
            is_nullable: !shadow.field_type.is_not_null(),
        }))
    }

    /// Returns the row's old value, with a TIMESTAMP in UTC, or `None` if the row is marked or if the value
    /// is a NULL that the column no longer allows.
    pub(crate) fn read(&self, row: &Bytes) -> Result<Option<Datum>> {
        match is_marked(row, &self.markers)? {
            true => Ok(None),
            false => {
                Ok(Some(self.cell.read(row, None)?).filter(|old| self.is_nullable || *old != Datum::Null))
            }
        }
    }
}
