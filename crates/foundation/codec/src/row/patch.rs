//! Copies a stored row while replacing, adding or removing some of its cells.

use std::ops::RangeInclusive;

use ilmenite_types::Result;

use super::view::corrupt;
use super::{RowView, RowWriter};

/// A copy of a row that is in progress. The cells between two changes are copied together.
pub struct RowPatch<'a> {
    row: RowView<'a>,
    writer: &'a mut RowWriter,
    /// The positions of the first value and of the first NULL that have been neither copied nor removed.
    next_value: usize,
    next_null: usize,
}

impl<'a> RowPatch<'a> {
    #[inline]
    pub fn new(row: &'a [u8], writer: &'a mut RowWriter) -> Result<Self> {
        let row = RowView::new(row)?;
        writer.clear();
        Ok(RowPatch {
            next_value: 0,
            next_null: row.values,
            row,
            writer,
        })
    }

    /// Leaves out the column `id`, and returns the writer, to which the caller may add a new cell for it. The ids
    /// must ascend from call to call.
    #[inline]
    pub fn remove(&mut self, id: u32) -> Result<&mut RowWriter> {
        self.remove_all(&(id..=id))
    }

    /// Works like `remove` for all columns with these ids.
    #[inline]
    pub fn remove_all(&mut self, ids: &RangeInclusive<u32>) -> Result<&mut RowWriter> {
        self.copy_before((*ids.start()).into())?;
        for (next, end) in [
            (&mut self.next_value, self.row.values),
            (&mut self.next_null, self.row.len()),
        ] {
            while *next < end && self.row.id(*next) <= *ids.end() {
                *next += 1;
            }
        }
        Ok(self.writer)
    }

    /// Copies the remaining cells, and appends the new row to `out`.
    #[inline]
    pub fn finish(mut self, out: &mut Vec<u8>) -> Result<()> {
        self.copy_before(u64::MAX)?;
        self.writer.finish(out);
        Ok(())
    }

    fn copy_before(&mut self, id: u64) -> Result<()> {
        let (row, writer) = (&self.row, &mut *self.writer);
        while self.next_null < row.len() && u64::from(row.id(self.next_null)) < id {
            writer.null(row.id(self.next_null));
            self.next_null += 1;
        }
        let start = self
            .next_value
            .checked_sub(1)
            .map_or(0, |previous| row.end(previous));
        let (mut end, written) = (start, writer.data.len());
        let out_of_bounds = || corrupt("a value's offset is out of bounds");
        while self.next_value < row.values && u64::from(row.id(self.next_value)) < id {
            end = Some(row.end(self.next_value))
                .filter(|next| *next >= end)
                .ok_or_else(out_of_bounds)?;
            writer.value_ids.push(row.id(self.next_value));
            writer
                .ends
                .push((written + end - start).try_into().map_err(|_| out_of_bounds())?);
            self.next_value += 1;
        }
        if end > start {
            writer
                .data
                .extend_from_slice(row.data.get(start..end).ok_or_else(out_of_bounds)?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    type Cell = Option<Vec<u8>>;

    fn put(writer: &mut RowWriter, id: u32, cell: &Cell) {
        match cell {
            Some(bytes) => {
                let write = |data: &mut Vec<u8>| {
                    data.extend(bytes);
                    Ok(())
                };
                writer.value(id, write).unwrap();
            }
            None => writer.null(id),
        }
    }

    fn encode(cells: &BTreeMap<u32, Cell>) -> Vec<u8> {
        let (mut writer, mut row) = (RowWriter::new(), Vec::new());
        cells.iter().for_each(|(id, cell)| put(&mut writer, *id, cell));
        writer.finish(&mut row);
        row
    }

    fn cell() -> impl Strategy<Value = Cell> {
        proptest::option::of(vec(any::<u8>(), 0..5))
    }

    proptest! {
        /// The ids cross the limit of the small row format.
        #[test]
        fn patched_row_equals_the_row_encoded_from_its_cells(
            mut cells in btree_map(248u32..258, cell(), 0..8),
            changes in btree_map(248u32..258, proptest::option::of(cell()), 0..4),
        ) {
            let (row, mut writer, mut patched) = (encode(&cells), RowWriter::new(), Vec::new());
            let mut patch = RowPatch::new(&row, &mut writer).unwrap();
            for (id, change) in changes {
                let writer = patch.remove(id).unwrap();
                cells.remove(&id);
                if let Some(cell) = change {
                    put(writer, id, &cell);
                    cells.insert(id, cell);
                }
            }
            patch.finish(&mut patched).unwrap();
            prop_assert_eq!(patched, encode(&cells));
        }
    }
}
