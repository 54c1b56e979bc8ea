//! Rows of a table that is about to be divided otherwise, as they will be: the one way to say so for those who write rows
//! meanwhile, for those who copy what is there, and for those who look whether all is there. Rows that a table gets all at once
//! are made in the same way.

use bytes::Bytes;
use ilmenite_catalog::{IndexId, IndexInfo, TableId, TableInfo};
use ilmenite_codec::{HandleRef, IndexEncoder, encode_record_key, index_range, record_range};
use ilmenite_error::Error as SqlError;
use ilmenite_store::{KeyRange, KvBatch};

use crate::derive::Extension;
use crate::encoding::IndexCodec;
use crate::error::{Error, Result};
use crate::partition::StoredPlaces;
use crate::ranges::whole_tables;

pub struct Copier {
    /// `None`: the table will be in one piece.
    places: Option<StoredPlaces>,
    whole: TableId,
    row_ids: Option<RowIds>,
    /// Partitions that stay: what belongs there is there, but for entries in indexes over all of them.
    kept: Vec<TableId>,
    extension: Extension,
    /// Of each index, and whether it is over all partitions.
    encoders: Vec<(IndexEncoder, bool)>,
    /// Of entries, only those that no two rows may have.
    only_unique: bool,
    key: Vec<u8>,
    value: Vec<u8>,
    extended: Vec<u8>,
}

/// Others for those that rows of two partitions may have.
struct RowIds {
    greatest: i64,
    /// Partitions, ascending, each with what its rows' ids grow by.
    from: Vec<(TableId, i64)>,
}

impl RowIds {
    /// `gone`: the partitions whose rows are copied.
    fn of(table: &TableInfo, gone: &[TableId]) -> Option<RowIds> {
        let greatest = table.new_division.as_ref()?.row_ids?;
        let from = gone.iter().zip(0..);
        let mut from: Vec<_> = from.map(|(id, at)| (*id, greatest * at)).collect();
        from.sort_unstable();
        Some(RowIds { greatest, from })
    }

    /// Those that were given out since are of one row each.
    fn other<'h>(&self, from: TableId, handle: HandleRef<'h>) -> HandleRef<'h> {
        let place = self.from.binary_search_by_key(&from, |(id, _)| *id);
        match (handle, place) {
            (HandleRef::Int(id), Ok(at)) if id <= self.greatest => HandleRef::Int(id + self.from[at].1),
            _ => handle,
        }
    }
}

impl Copier {
    /// `None`: the table stays as it is.
    pub fn of(table: &TableInfo) -> Result<Option<Copier>> {
        let Some(new) = table.divided_anew() else {
            return Ok(None);
        };
        let gone = table.ids_not_in(&new);
        let mut kept: Vec<TableId> = table.physical_ids().filter(|id| !gone.contains(id)).collect();
        kept.sort_unstable();
        Ok(Some(Copier {
            row_ids: RowIds::of(table, &gone),
            kept,
            ..Copier::filling(&new)?
        }))
    }

    /// For rows that come from elsewhere into a table that has none.
    pub fn filling(table: &TableInfo) -> Result<Copier> {
        let ids: Vec<IndexId> = table.maintained_indexes().map(|index| index.id).collect();
        let encoders = table
            .maintained_indexes()
            .map(|index| Ok((IndexCodec::new(table, index)?.encoder()?, index.is_global())));
        Ok(Copier {
            places: StoredPlaces::of(table)?,
            whole: table.id,
            row_ids: None,
            kept: Vec::new(),
            extension: Extension::for_indexes(table, &ids)?,
            encoders: encoders.collect::<Result<_>>()?,
            only_unique: false,
            key: Vec::new(),
            value: Vec::new(),
            extended: Vec::new(),
        })
    }

    /// The same with only those entries that no two rows may have.
    pub fn only_unique(self) -> Copier {
        Copier {
            only_unique: true,
            ..self
        }
    }

    /// Puts the row and its entries behind what `out` has. `from`: the partition it is in, or the table. `false`: there is no place
    /// for it, see [`Copier::no_place`].
    pub fn copy(
        &mut self,
        from: TableId,
        row: &[u8],
        handle: HandleRef<'_>,
        out: &mut KvBatch,
    ) -> Result<bool> {
        let is_kept = |table: TableId| self.kept.binary_search(&table).is_ok();
        let stays = is_kept(from);
        let table = match &mut self.places {
            _ if stays => from,
            None => self.whole,
            Some(places) => match places.place(&Bytes::copy_from_slice(row), handle)? {
                Some(table) if !is_kept(table) => table,
                _ => return Ok(false),
            },
        };
        let handle = match &self.row_ids {
            Some(row_ids) if !stays => row_ids.other(from, handle),
            _ => handle,
        };
        if !stays {
            self.key.clear();
            encode_record_key(table, handle, &mut self.key);
            out.push(&self.key, row);
        } else if self.encoders.iter().all(|(_, global)| !global) {
            return Ok(true);
        }
        let row = self.extension.extend(row, handle, &mut self.extended)?;
        for (at, (encoder, global)) in self.encoders.iter_mut().enumerate() {
            if !self.extension.has(at) || (stays && !*global) {
                continue;
            }
            encoder.set_table(table);
            let mut entries = encoder.entries(row, handle)?;
            while let Some(is_unique) = entries.next(&mut self.key, &mut self.value)? {
                if is_unique || !self.only_unique {
                    out.push(&self.key, &self.value);
                }
            }
        }
        Ok(true)
    }

    /// The error of a row that fits into none, or into one that stays as it is: it should have been there.
    pub fn no_place(&mut self, row: &[u8], handle: HandleRef<'_>) -> Error {
        match &mut self.places {
            Some(places) => match places.place(&Bytes::copy_from_slice(row), handle) {
                Ok(Some(_)) => SqlError::row_in_wrong_partition().into(),
                Ok(None) => places.no_place().into(),
                Err(error) => error,
            },
            None => Error::Bug("a row that does not fit into all of a table".into()),
        }
    }
}

/// Where a table has keys that it would not have if it were the other: what is copied when one becomes the other, and what is left
/// then.
pub fn ranges_only_in(one: &TableInfo, other: &TableInfo) -> Vec<KeyRange> {
    let range = |(start, end): (Vec<u8>, Vec<u8>)| KeyRange::new(start, end);
    let ids = one.ids_not_in(other);
    let in_one_piece = ids == [one.id];
    let mut ranges = match in_one_piece {
        true => vec![range(record_range(one.id))],
        false => whole_tables(ids),
    };
    // Under the table's own id the other may have keys, too.
    let own = |index: &&IndexInfo| in_one_piece || index.is_global();
    let indexes = one.indexes.iter().filter(own);
    ranges.extend(indexes.map(|index| range(index_range(one.id, index.id))));
    ranges
}
