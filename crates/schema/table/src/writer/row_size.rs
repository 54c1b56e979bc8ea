//! Limits the memory that the duplicate check of inserted rows needs. Locking a key returns the existing row,
//! whose size is not known in advance, so a batch is sized by the rows that the table's writer has seen recently.

use std::sync::atomic::{AtomicUsize, Ordering};

use ilmenite_catalog::TableInfo;
use ilmenite_types::TypeCode;

/// The intended maximum size of the existing rows that one batch reads.
const READ_BYTES: usize = 8 << 20;
/// The size that is first assumed for the rows of a table with BLOB, TEXT, JSON or geometry columns.
const LONG_ROW_BYTES: usize = 128 << 10;
/// The maximum factor by which one batch lowers the estimate.
const DECAY: usize = 16;

pub(super) struct RowSizeEstimate(AtomicUsize);

impl RowSizeEstimate {
    pub(super) fn new(table: &TableInfo) -> Self {
        let mut types = table.columns.iter().map(|column| &column.field_type);
        let is_long = types.any(|ty| ty.is_blob() || ty.is_geometry() || ty.tp == TypeCode::Json);
        RowSizeEstimate(AtomicUsize::new(if is_long { LONG_ROW_BYTES } else { 0 }))
    }

    /// Returns the number of rows that may be inserted together.
    pub(super) fn batch_rows(&self) -> usize {
        (READ_BYTES / self.0.load(Ordering::Relaxed).max(1)).max(1)
    }

    /// Records the size of the largest row that a batch of `rows` rows has read or written. Only a batch that
    /// the estimate has limited can lower it.
    pub(super) fn observe(&self, rows: usize, largest_bytes: usize) {
        let known = self.0.load(Ordering::Relaxed);
        if largest_bytes > known || rows >= self.batch_rows() {
            self.0.store(largest_bytes.max(known / DECAY), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
#[test]
fn batches_shrink_immediately_and_grow_gradually() {
    let estimate = RowSizeEstimate(AtomicUsize::new(0));
    estimate.observe(1, READ_BYTES / 4);
    estimate.observe(1, 10);
    assert_eq!(estimate.batch_rows(), 4);
    estimate.observe(4, 10);
    assert_eq!(estimate.batch_rows(), 4 * DECAY);
}
