//! Removes expired values from stored rows.
//!
//! A dropped column, and the old version of a converted one, leave their cells in the rows. When no undo can
//! read those cells any longer, they are *expired*; see `TableInfo::used_column_ids`. Writers never store
//! them, because they encode only the columns of the definition. Rewrites, copies and backups work on stored
//! rows instead, so they use this filter.

use ilmenite_catalog::{ColumnId, TableInfo};
use ilmenite_codec::RowView;
use ilmenite_codec::row::{Cell, RowPatch, RowWriter};
use ilmenite_store::KvBatch;

use crate::encoding::cell_id;
use crate::error::Result;
use crate::retained::is_only_in_key;
use crate::snapshot_correction::is_record_key;

/// A filter for the rows of one table. It leaves a row that cannot be decoded as it is, so that such a row
/// can still be backed up.
pub struct ExpiredValueFilter {
    /// The column ids that are in use, sorted.
    used: Vec<ColumnId>,
    max_id: ColumnId,
    /// The first and the current id of each converted column.
    converted: Vec<(ColumnId, ColumnId)>,
    /// The header and column ids of the last row, and the sorted ids of its expired cells. Most rows have the same.
    layout: Vec<u8>,
    expired: Vec<u32>,
    writer: RowWriter,
    filtered: Vec<u8>,
}

impl ExpiredValueFilter {
    /// Returns `None` if the table cannot have expired values.
    pub fn for_table(table: &TableInfo) -> Option<Self> {
        let stored = table
            .public_columns()
            .filter(|column| !column.is_generated() && !is_only_in_key(table, column));
        (table.expired_column_count() > 0).then(|| ExpiredValueFilter {
            used: Vec::from_iter(table.used_column_ids()),
            max_id: table.max_col_id,
            converted: stored
                .filter_map(|column| Some((column.first_id?, column.id)))
                .collect(),
            layout: Vec::new(),
            expired: Vec::new(),
            writer: RowWriter::new(),
            filtered: Vec::new(),
        })
    }

    /// Works like `for_table` while a job rewrites the rows in place.
    pub fn for_rewrite(table: &TableInfo) -> Option<Self> {
        ExpiredValueFilter::for_table(table).filter(|_| crate::rewrites_rows(table))
    }

    /// Works like `for_table` while a job copies the rows with their column ids.
    pub fn for_copy(table: &TableInfo) -> Option<Self> {
        let layout = &table.repartition_target.as_ref()?.layout;
        ExpiredValueFilter::for_table(table).filter(|_| layout.as_ref().is_none_or(|layout| !layout.converts))
    }

    fn is_expired(&self, cells: &RowView<'_>, id: ColumnId) -> bool {
        // If a conversion has missed the row, the old cell is the only copy of the value. It is also the
        // evidence by which ADMIN CHECK TABLE finds the row.
        let is_only_copy = |(first, current): &(ColumnId, ColumnId)| {
            *first == id && matches!(cells.find(*current), Ok(Cell::Missing))
        };
        id <= self.max_id && self.used.binary_search(&id).is_err() && !self.converted.iter().any(is_only_copy)
    }

    pub fn has_expired_values(&mut self, row: &[u8]) -> bool {
        if self.layout.is_empty() || !row.starts_with(&self.layout) {
            let Ok(cells) = RowView::new(row) else {
                return false;
            };
            let mut expired = std::mem::take(&mut self.expired);
            expired.clear();
            for cell in cells.cells() {
                let Ok((id, _)) = cell else {
                    self.layout.clear();
                    return false;
                };
                expired.extend(cell_id(id).ok().filter(|_| self.is_expired(&cells, id)));
            }
            expired.sort_unstable();
            self.expired = expired;
            row[..cells.layout_len()].clone_into(&mut self.layout);
        }
        !self.expired.is_empty()
    }

    /// Returns the row without its expired values.
    pub fn filter<'a>(&'a mut self, row: &'a [u8]) -> &'a [u8] {
        match self.has_expired_values(row) && self.write_filtered(row).is_ok() {
            true => &self.filtered,
            false => row,
        }
    }

    /// Filters the rows of a batch, and leaves its index entries as they are.
    pub fn filter_batch(&mut self, batch: &mut KvBatch) {
        let is_affected = |(key, row): (&[u8], &[u8])| is_record_key(key) && self.has_expired_values(row);
        if !batch.iter().any(is_affected) {
            return;
        }
        let mut filtered = KvBatch::with_capacity(batch.len(), batch.bytes());
        for (key, value) in batch.iter() {
            filtered.push(
                key,
                if is_record_key(key) {
                    self.filter(value)
                } else {
                    value
                },
            );
        }
        *batch = filtered;
    }

    fn write_filtered(&mut self, row: &[u8]) -> Result<()> {
        let mut patch = RowPatch::new(row, &mut self.writer)?;
        for id in &self.expired {
            patch.remove(*id)?;
        }
        self.filtered.clear();
        Ok(patch.finish(&mut self.filtered)?)
    }
}

#[cfg(test)]
#[test]
fn only_expired_cells_are_removed() {
    let row = |ids: &[ColumnId]| {
        let (mut writer, mut row) = (RowWriter::new(), Vec::new());
        for id in ids {
            let cell = if id % 2 == 0 {
                Cell::Null
            } else {
                Cell::Value(&[*id as u8])
            };
            writer.cell(*id as u32, cell).unwrap();
        }
        writer.finish(&mut row);
        row
    };
    let mut filter = ExpiredValueFilter {
        used: vec![1, 2, 7],
        max_id: 7,
        converted: vec![(5, 7)],
        layout: Vec::new(),
        expired: Vec::new(),
        writer: RowWriter::new(),
        filtered: Vec::new(),
    };
    assert_eq!(filter.filter(&row(&[1, 2, 3, 4, 5, 7, 9])), row(&[1, 2, 7, 9]));
    assert_eq!(filter.filter(&row(&[1, 2, 3, 4, 5, 7, 9])), row(&[1, 2, 7, 9]));
    assert_eq!(filter.filter(&row(&[1, 3, 5])), row(&[1, 5]));
    assert_eq!(filter.filter(b"damaged"), b"damaged");
}
