//! Keeps retained values from failing a write on a store that limits the size of a row.
//!
//! Retained values do not count towards the limit. The store's reserve holds the short ones. If the row is
//! still too large, its longest retained values are *evicted*: each is replaced by a cell under the column's
//! `eviction_marker`. Writers copy that cell to later versions of the row, and an undo fails if it finds one.

use std::cmp::Reverse;

use ilmenite_catalog::{RetainedColumn, TableInfo};
use ilmenite_codec::RowView;
use ilmenite_codec::row::{Cell, RowWriter};
use ilmenite_store::ROW_RESERVE_BYTES;

use super::restore_source;
use crate::encoding::cell_id;
use crate::error::Result;

/// The size of a column id and of an offset in a large row.
const ID_BYTES: usize = 4;
const OFFSET_BYTES: usize = 4;

/// Returns the columns that a running undo restores, and whose values writers may have evicted.
pub fn evictable_restores(table: &TableInfo) -> impl Iterator<Item = &RetainedColumn> {
    let restored = table
        .columns
        .iter()
        .filter_map(|column| restore_source(table, column));
    restored.filter(|retained| retained.eviction_marker.is_some())
}

/// Makes a row whose key has `key_bytes` fit the store's `max_row_bytes`. Fails with `TooLarge` if the row
/// exceeds that limit even without its retained values.
#[inline]
pub(crate) fn fit_row(
    table: &TableInfo,
    max_row_bytes: Option<usize>,
    key_bytes: usize,
    row: &mut Vec<u8>,
) -> Result<()> {
    match max_row_bytes {
        // The rows of a global temporary table never reach the store.
        Some(limit) if key_bytes + row.len() > limit && !table.ends_with_transaction => {
            evict(table, limit, key_bytes, row)
        }
        _ => Ok(()),
    }
}

#[cold]
fn evict(table: &TableInfo, limit: usize, key_bytes: usize, row: &mut Vec<u8>) -> Result<()> {
    let view = RowView::new(row)?;
    let (mut size, mut retained_bytes, mut candidates) = (key_bytes + row.len(), 0, Vec::new());
    for retained in table
        .kept_columns
        .iter()
        .filter(|retained| !is_in_use(table, retained))
    {
        for id in retained.cell_ids() {
            retained_bytes += match view.find(id)? {
                Cell::Value(value) => ID_BYTES + OFFSET_BYTES + value.len(),
                Cell::Null => ID_BYTES,
                Cell::Missing => 0,
            };
        }
        if let (Cell::Value(value), Some(marker)) = (view.find(retained.column.id)?, retained.eviction_marker)
        {
            candidates.push((value.len(), retained.column.id, marker));
        }
    }
    if size.saturating_sub(retained_bytes) > limit {
        let (what, size) = ("value", size - retained_bytes);
        return Err(ilmenite_store::Error::TooLarge { what, size, limit }.into());
    }
    let mut cells = view.cells().collect::<std::result::Result<Vec<_>, _>>()?;
    candidates.sort_by_key(|(bytes, ..)| Reverse(*bytes));
    for (bytes, id, marker) in candidates {
        // The other half of the reserve is for the store's overhead, and for a copy of the row with a longer
        // key.
        if size <= limit + ROW_RESERVE_BYTES / 2 {
            break;
        }
        cells.retain(|(other, _)| ![id, marker].contains(other));
        cells.push((marker, Cell::Null));
        size -= bytes;
    }
    cells.sort_by_key(|(id, _)| *id);
    let (mut writer, mut fitted) = (RowWriter::new(), Vec::new());
    for (id, cell) in cells {
        writer.cell(cell_id(id)?, cell)?;
    }
    writer.finish(&mut fitted);
    *row = fitted;
    Ok(())
}

/// Returns whether a running job, or a transaction on the previous definition, may read the column's values.
fn is_in_use(table: &TableInfo, retained: &RetainedColumn) -> bool {
    let target = retained.restored_as.and_then(|id| table.column_by_id(id));
    table.column_by_id(retained.column.id).is_some()
        || target.is_some_and(|column| restore_source(table, column).is_some())
}
