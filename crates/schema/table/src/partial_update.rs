//! The work for an update of some columns. The other cells of a row are copied as they are, and the indexes and foreign
//! keys without an updated column are skipped.

use std::ops::RangeInclusive;

use bytes::Bytes;
use ilmenite_codec::{HandleRef, RowDecoder};
use ilmenite_types::Datum;

use crate::error::Result;

/// A change that an update makes to the cells of a stored row.
pub(crate) enum CellChange {
    /// The cells with these ids belong to no column.
    Remove(RangeInclusive<u32>),
    /// The stored column with this index gets a new cell.
    Encode(usize),
}

pub struct PartialUpdate {
    /// The ascending positions of the columns whose values the writer needs, and their decoder. `None` means all columns.
    pub(crate) needed: Option<(Vec<usize>, RowDecoder)>,
    pub(crate) width: usize,
    pub(crate) cells: Vec<CellChange>,
    /// Whether each of the writer's indexes and foreign keys can be affected.
    pub(crate) indexes: Vec<bool>,
    pub(crate) foreign_keys: Vec<bool>,
    pub(crate) has_unique_key: bool,
}

impl PartialUpdate {
    /// Decodes the columns that the writer needs into `row`, with NULL for the others. Returns `false` instead if it needs
    /// all columns.
    #[inline]
    pub(crate) fn decode(&self, handle: HandleRef<'_>, stored: &Bytes, row: &mut Vec<Datum>) -> Result<bool> {
        let Some((positions, decoder)) = &self.needed else {
            return Ok(false);
        };
        row.clear();
        row.reserve(self.width);
        decoder.decode(stored, handle, None, row)?;
        row.resize_with(self.width, || Datum::Null);
        for (at, position) in positions.iter().enumerate().rev() {
            row.swap(at, *position);
        }
        Ok(true)
    }

    /// Returns whether the update changes no unique key and no foreign key, so that no other row can stand in its way.
    pub fn is_independent(&self) -> bool {
        !self.has_unique_key && !self.has_foreign_keys()
    }

    /// Returns whether the update can affect a foreign key of which the table is the child or the parent.
    pub fn has_foreign_keys(&self) -> bool {
        self.foreign_keys.contains(&true)
    }

    /// Returns whether any index or foreign key can be affected.
    pub(crate) fn has_keys(&self) -> bool {
        self.indexes.contains(&true) || self.has_foreign_keys()
    }
}
