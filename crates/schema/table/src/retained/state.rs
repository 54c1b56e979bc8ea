//! Reads and replaces what a stored row has of a retained column, for an undo that restores earlier rows.

use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_catalog::{ColumnId, RetainedColumn};

use ilmenite_codec::row::{RowPatch, RowWriter};
use ilmenite_types::Datum;

use super::{CellReader, is_marked};
use crate::change::is_same_value;
use crate::encoding::cell_id;
use crate::error::Result;

#[derive(Clone)]
pub enum RetainedState {
    /// The retained value, with a TIMESTAMP in UTC.
    Value(Datum),
    Marked,
    Evicted,
}

impl PartialEq for RetainedState {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (RetainedState::Value(a), RetainedState::Value(b)) => is_same_value(a, b),
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }
}

/// The cells of one retained column.
pub struct RetainedCells {
    value: CellReader,
    marker: Option<ColumnId>,
    eviction_marker: Option<ColumnId>,
}

impl RetainedCells {
    pub fn new(retained: &RetainedColumn) -> Result<Self> {
        Ok(RetainedCells {
            value: CellReader::new(&retained.column)?,
            marker: retained.marker,
            eviction_marker: retained.eviction_marker,
        })
    }

    pub fn read(&self, row: &Bytes) -> Result<RetainedState> {
        Ok(if is_marked(row, self.marker.as_slice())? {
            RetainedState::Marked
        } else if is_marked(row, self.eviction_marker.as_slice())? {
            RetainedState::Evicted
        } else {
            RetainedState::Value(self.value.read(row, None)?)
        })
    }
}

/// Returns a copy of `row` in which some retained columns have other states.
pub fn with_retained<'s>(
    row: &[u8],
    states: impl IntoIterator<Item = (&'s RetainedCells, &'s RetainedState)>,
) -> Result<Vec<u8>> {
    // A marker is a NULL cell, and `None` removes a cell.
    let mut changes = BTreeMap::new();
    for (cells, state) in states {
        let mark = |marked: RetainedState| (*state == marked).then_some((cells, &Datum::Null));
        changes.extend(cells.marker.map(|id| (id, mark(RetainedState::Marked))));
        changes.extend(cells.eviction_marker.map(|id| (id, mark(RetainedState::Evicted))));
        match state {
            RetainedState::Value(value) => changes.insert(cells.value.id, Some((cells, value))),
            RetainedState::Evicted => changes.insert(cells.value.id, None),
            RetainedState::Marked => continue,
        };
    }
    let (mut writer, mut out) = (RowWriter::default(), Vec::with_capacity(row.len()));
    let mut patch = RowPatch::new(row, &mut writer)?;
    for (id, change) in changes {
        let id = cell_id(id)?;
        match (patch.remove(id)?, change) {
            (_, None) => {}
            (writer, Some((_, Datum::Null))) => writer.null(id),
            (writer, Some((cells, value))) => {
                writer.value(id, |data| cells.value.codec.encode_cell(value, None, data))?
            }
        }
    }
    patch.finish(&mut out)?;
    Ok(out)
}
