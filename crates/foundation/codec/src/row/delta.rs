//! Describes a row by its differences from another version.
//!
//! A delta is the number of removed cells in two bytes, their ids in four bytes each, and a row with the changed cells.

use std::collections::BTreeMap;

use ilmenite_types::Result;

use super::view::corrupt;
use super::{Cell, RowPatch, RowView, RowWriter};

/// Appends the delta that turns the row `old` into `new`.
pub fn encode_delta(old: &[u8], new: &[u8], writer: &mut RowWriter, out: &mut Vec<u8>) -> Result<()> {
    let (before, after, start) = (RowView::new(old)?, RowView::new(new)?, out.len());
    out.extend_from_slice(&[0; 2]);
    if old[..before.layout_len()] != new[..after.layout_len()] {
        for id in (0..before.len()).map(|at| before.id(at)) {
            if after.find(id.into())? == Cell::Missing {
                out.extend_from_slice(&id.to_le_bytes());
            }
        }
        let removed = (out.len() - start - 2) / 4;
        out[start..start + 2].copy_from_slice(&(removed as u16).to_le_bytes());
    }
    writer.clear();
    for cell in after.cells() {
        let (id, cell) = cell?;
        if before.find(id)? != cell {
            writer.cell(id as u32, cell)?;
        }
    }
    writer.finish(out);
    Ok(())
}

/// Appends the row that `delta` makes of `old`.
pub fn apply_delta(old: &[u8], delta: &[u8], writer: &mut RowWriter, out: &mut Vec<u8>) -> Result<()> {
    let parts = delta
        .split_first_chunk()
        .and_then(|(count, rest)| rest.split_at_checked(4 * usize::from(u16::from_le_bytes(*count))));
    let (removed, changed) = parts.ok_or_else(|| corrupt("a delta is truncated"))?;
    let removed = removed.as_chunks().0.iter();
    let mut cells = BTreeMap::from_iter(removed.map(|id| (u32::from_le_bytes(*id), Cell::Missing)));
    for cell in RowView::new(changed)?.cells() {
        let (id, cell) = cell?;
        cells.insert(id as u32, cell);
    }
    let mut patch = RowPatch::new(old, writer)?;
    for (id, cell) in cells {
        patch.remove(id)?.cell(id, cell)?;
    }
    patch.finish(out)
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    fn row() -> impl Strategy<Value = Vec<u8>> {
        let id = prop_oneof![4 => 0..8_u32, 1 => 254..258_u32];
        btree_map(id, proptest::option::of(vec(0..2_u8, 0..3)), 0..10).prop_map(|cells| {
            let (mut writer, mut row) = (RowWriter::new(), Vec::new());
            for (id, cell) in &cells {
                writer
                    .cell(*id, cell.as_deref().map_or(Cell::Null, Cell::Value))
                    .unwrap();
            }
            writer.finish(&mut row);
            row
        })
    }

    proptest! {

        #[test]
        fn a_delta_gives_the_new_row(old in row(), new in row()) {
            let (mut writer, mut delta, mut row) = (RowWriter::new(), Vec::new(), Vec::new());
            encode_delta(&old, &new, &mut writer, &mut delta).unwrap();
            apply_delta(&old, &delta, &mut writer, &mut row).unwrap();
            prop_assert_eq!(row, new);
        }
    }
}
