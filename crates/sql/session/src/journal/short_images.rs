//! Shortens the journal's two images of an updated row to the columns that have changed.
//!
//! A short image also keeps the primary key and the cells that statements do not see. For each other column, the new
//! image has a digest, which tells an undo whether an application has changed the value since.

use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_catalog::{ColumnId, ColumnInfo, TableInfo};
use ilmenite_codec::ColumnCodec;
use ilmenite_codec::row::{Cell, RowView, RowWriter};
use ilmenite_error::Result;
use ilmenite_store::KeyChange;
use ilmenite_table::missing_value;
use ilmenite_types::FieldFlags;
use xxhash_rust::xxh3::xxh3_64;

/// The id of the cell with the digests, in the order of their columns' ids. No column has this id.
const DIGESTS_ID: u32 = 0;

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ValueDigest([u8; 4]);

impl ValueDigest {
    /// The digest of a value that has been converted since, and that no present value is known to equal.
    pub const UNKNOWN: ValueDigest = ValueDigest([0; 4]);

    fn of(value: Cell<'_>) -> ValueDigest {
        let hash = match value {
            Cell::Value(bytes) => xxh3_64(bytes) as u32,
            _ => 0,
        };
        ValueDigest(hash.max(1).to_le_bytes())
    }
}

/// A column that short images omit unless it has changed.
struct OmittableColumn {
    /// The value of a row that has no cell for the column. `None` means NULL.
    missing: Option<Vec<u8>>,
}

impl OmittableColumn {
    fn new(column: &ColumnInfo) -> Result<Option<Self>> {
        let flags = column.field_type.flags;
        if flags.has(FieldFlags::PRI_KEY) || flags.has(FieldFlags::ON_UPDATE_NOW) {
            return Ok(None);
        }
        let (value, mut cell) = (missing_value(column)?, Vec::new());
        if !value.is_null() {
            ColumnCodec::new(&column.field_type)?.encode_cell(&value, None, &mut cell)?;
        }
        let missing = (!value.is_null()).then_some(cell);
        Ok(Some(OmittableColumn { missing }))
    }

    /// A rewrite of the table can store the value that a missing cell stands for.
    fn value_of<'c>(&'c self, cell: Cell<'c>) -> Cell<'c> {
        match cell {
            Cell::Missing => self.missing.as_deref().map_or(Cell::Null, Cell::Value),
            cell => cell,
        }
    }
}

/// The short images of one definition of a table.
pub struct ShortImages {
    /// The cells that an image may have, each with its column if it may be omitted.
    cells: BTreeMap<ColumnId, Option<OmittableColumn>>,
}

impl ShortImages {
    /// Returns `None` if an undo may need other columns than those of the primary key to find a row.
    pub fn new(table: &TableInfo) -> Result<Option<Self>> {
        let is_derived_key =
            |column: &ColumnInfo| column.is_generated() && column.field_type.flags.has(FieldFlags::PRI_KEY);
        if !table.has_clustered_key() || table.columns.iter().any(is_derived_key) {
            return Ok(None);
        }
        let retained = table.kept_columns.iter().flat_map(|retained| retained.cell_ids());
        let mut cells = BTreeMap::from_iter(retained.map(|id| (id, None)));
        for column in table.public_columns().filter(|column| !column.is_generated()) {
            cells.insert(column.id, OmittableColumn::new(column)?);
        }
        Ok(Some(ShortImages { cells }))
    }

    /// Shortens the images of the updated rows. `known` has the digests of the columns whose values they lack already.
    pub fn shorten(&self, rows: &mut [KeyChange], known: &[(ColumnId, ValueDigest)]) -> Result<()> {
        let (mut writers, mut all, mut ends) = ([RowWriter::new(), RowWriter::new()], Vec::new(), Vec::new());
        let (cells, mut kept, mut digests) = (Vec::from_iter(&self.cells), Vec::new(), Vec::new());
        for (old, new) in rows
            .iter()
            .filter_map(|row| row.old.as_ref().zip(row.new.as_ref()))
        {
            let (old, new) = (RowView::new(old)?, RowView::new(new)?);
            for &(&id, column) in &cells {
                let mut pair = [old.find(id)?, new.find(id)?];
                pair = column
                    .as_ref()
                    .map_or(pair, |column| pair.map(|cell| column.value_of(cell)));
                if column.is_some() && pair[0] == pair[1] {
                    let known = known.iter().find(|(column, _)| *column == id);
                    digests.push(
                        known
                            .map_or_else(|| ValueDigest::of(pair[1]), |(_, digest)| *digest)
                            .0,
                    );
                } else {
                    kept.push((id as u32, pair));
                }
            }
            writers[1].cell(DIGESTS_ID, Cell::Value(digests.as_flattened()))?;
            for (side, writer) in writers.iter_mut().enumerate() {
                kept.iter()
                    .try_for_each(|(id, pair)| writer.cell(*id, pair[side]))?;
                writer.finish(&mut all);
                ends.push(all.len());
            }
            kept.clear();
            digests.clear();
        }
        let (all, mut start) = (Bytes::from(all), 0);
        let updated = rows
            .iter_mut()
            .filter(|row| row.old.is_some() && row.new.is_some());
        for (image, end) in updated.flat_map(|row| [&mut row.old, &mut row.new]).zip(ends) {
            (*image, start) = (Some(all.slice(start..end)), end);
        }
        Ok(())
    }

    /// Returns the columns that a new image omits, with their digests.
    pub fn omitted(&self, image: &[u8]) -> Result<Vec<(ColumnId, ValueDigest)>> {
        let image = RowView::new(image)?;
        let Cell::Value(digests) = image.find(DIGESTS_ID.into())? else {
            return Ok(Vec::new());
        };
        let omittable = self.cells.iter().filter(|(_, column)| column.is_some());
        let omitted = omittable
            .map(|(id, _)| *id)
            .filter(|id| matches!(image.find(*id), Ok(Cell::Missing)));
        Ok(omitted
            .zip(digests.as_chunks().0.iter().copied().map(ValueDigest))
            .collect())
    }

    /// Returns the digest of a column in a whole row, if the column may be omitted.
    pub fn digest(&self, row: &RowView<'_>, id: ColumnId) -> Result<Option<ValueDigest>> {
        let Some(Some(column)) = self.cells.get(&id) else {
            return Ok(None);
        };
        Ok(Some(ValueDigest::of(column.value_of(row.find(id)?))))
    }
}
