//! Produces the rows and index entries that a table will have after repartitioning.
//!
//! Concurrent DML, the backfill and the verification all use this code, so they agree on the result. Bulk
//! loads into an empty table use it too.

use std::collections::BTreeSet;

use bytes::Bytes;
use ilmenite_catalog::{IndexId, IndexInfo, TableId, TableInfo};
use ilmenite_codec::{HandleRef, IndexEncoder, encode_record_key, index_range, record_range};
use ilmenite_error::Error as SqlError;
use ilmenite_store::{KeyRange, KvBatch};

use crate::encoding::IndexCodec;
use crate::error::{Error, Result};
use crate::generated_columns::RowExtender;
use crate::partition::StoredRowPartitioner;
use crate::ranges::whole_tables;
use crate::relocation::RowRelocator;

pub struct RepartitionCopier {
    /// The mapping from rows to target partitions, or `None` if the target table is not partitioned.
    places: Option<StoredRowPartitioner>,
    whole: TableId,
    row_ids: Option<RowIdRenumbering>,
    /// The conversion of each row, if the target has another key or encoding.
    relocator: Option<Box<RowRelocator>>,
    /// The ids of the partitions that the repartitioning leaves unchanged, sorted. Their rows are not copied,
    /// but still need entries in the new global indexes.
    kept: Vec<TableId>,
    extension: RowExtender,
    /// The encoder for each index, and whether the index is global.
    encoders: Vec<(IndexEncoder, bool)>,
    /// Whether to emit only index entries whose keys must be unique.
    only_unique: bool,
    key: Vec<u8>,
    value: Vec<u8>,
    extended: Vec<u8>,
}

/// A renumbering of hidden row ids, needed because rows from different source partitions may have the same
/// id.
struct RowIdRenumbering {
    greatest: i64,
    /// The source partition ids in ascending order, each with the offset that is added to its row ids.
    from: Vec<(TableId, i64)>,
}

impl RowIdRenumbering {
    /// Returns the renumbering for the table's repartitioning, if one is needed. `gone` lists the partitions
    /// whose rows are copied.
    fn of(table: &TableInfo, gone: &[TableId]) -> Option<RowIdRenumbering> {
        let greatest = table.repartition_target.as_ref()?.row_ids?;
        let from = gone.iter().zip(0..);
        let mut from: Vec<_> = from.map(|(id, at)| (*id, greatest * at)).collect();
        from.sort_unstable();
        Some(RowIdRenumbering { greatest, from })
    }

    /// Returns the new handle of a row from the partition `from`. Row ids above `greatest` are unchanged,
    /// because they were allocated after the job started and are already unique.
    fn other<'h>(&self, from: TableId, handle: HandleRef<'h>) -> HandleRef<'h> {
        let place = self.from.binary_search_by_key(&from, |(id, _)| *id);
        match (handle, place) {
            (HandleRef::Int(id), Ok(at)) if id <= self.greatest => HandleRef::Int(id + self.from[at].1),
            _ => handle,
        }
    }
}

impl RepartitionCopier {
    /// Returns a copier for the table's repartitioning, or `None` if none is in progress.
    pub fn of(table: &TableInfo) -> Result<Option<RepartitionCopier>> {
        let Some(new) = table.after_repartitioning() else {
            return Ok(None);
        };
        if let Some(layout) = table.target_layout() {
            return Ok(Some(RepartitionCopier {
                relocator: Some(Box::new(RowRelocator::new(table, layout)?)),
                ..RepartitionCopier::filling(&new)?
            }));
        }
        let gone = table.ids_not_in(&new);
        let copied: BTreeSet<TableId> = gone.iter().copied().collect();
        let mut kept: Vec<TableId> = table.physical_ids().filter(|id| !copied.contains(id)).collect();
        kept.sort_unstable();
        Ok(Some(RepartitionCopier {
            row_ids: RowIdRenumbering::of(table, &gone),
            kept,
            ..RepartitionCopier::filling(&new)?
        }))
    }

    /// Creates a copier for bulk loading rows into an empty table.
    pub fn filling(table: &TableInfo) -> Result<RepartitionCopier> {
        let ids: Vec<IndexId> = table.maintained_indexes().map(|index| index.id).collect();
        let encoders = table
            .maintained_indexes()
            .map(|index| Ok((IndexCodec::new(table, index)?.encoder()?, index.is_global())));
        Ok(RepartitionCopier {
            places: StoredRowPartitioner::of(table)?,
            whole: table.id,
            row_ids: None,
            relocator: None,
            kept: Vec::new(),
            extension: RowExtender::for_indexes(table, &ids)?,
            encoders: encoders.collect::<Result<_>>()?,
            only_unique: false,
            key: Vec::new(),
            value: Vec::new(),
            extended: Vec::new(),
        })
    }

    /// Omits all index entries.
    pub fn only_rows(self) -> RepartitionCopier {
        RepartitionCopier {
            extension: RowExtender::default(),
            encoders: Vec::new(),
            ..self
        }
    }

    /// Restricts the emitted index entries to those whose keys must be unique.
    pub fn only_unique(self) -> RepartitionCopier {
        RepartitionCopier {
            only_unique: true,
            ..self
        }
    }

    /// Appends the row's record and index entries in the target layout to `out`. `from` is the row's current
    /// partition or table.
    ///
    /// Returns `false` if the row has no valid target partition. [`RepartitionCopier::no_place`] then
    /// provides the error.
    pub fn copy(
        &mut self,
        from: TableId,
        row: &[u8],
        handle: HandleRef<'_>,
        out: &mut KvBatch,
    ) -> Result<bool> {
        let relocated;
        let (handle, row) = match &mut self.relocator {
            None => (handle, row),
            Some(relocator) if relocator.source != from => return Ok(true),
            Some(relocator) => {
                relocated = relocator.relocate(row, handle)?;
                let Some((handle, row)) = &relocated else {
                    return Ok(false);
                };
                (handle.as_ref(), *row)
            }
        };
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

    /// Formats the partitioning columns of the last row that was passed to `no_place`.
    pub fn last_values(&self, table: &TableInfo) -> String {
        self.places
            .as_ref()
            .map(|places| places.last_values(table))
            .unwrap_or_default()
    }

    /// Returns the error for a row that fits no partition, or that maps to an unchanged partition and so was
    /// stored in the wrong one.
    pub fn no_place(&mut self, row: &[u8], handle: HandleRef<'_>) -> Error {
        match &mut self.places {
            Some(places) => match places.place(&Bytes::copy_from_slice(row), handle) {
                Ok(Some(_)) => SqlError::row_in_wrong_partition().into(),
                Ok(None) => places.no_place().into(),
                Err(error) => error,
            },
            None => Error::Bug("cannot copy a row that lacks a value of its new key".into()),
        }
    }
}

/// Returns the key ranges that table definition `one` uses and `other` does not. For a repartitioning, these
/// are the ranges to fill or, with the arguments swapped, the ranges to delete afterwards.
pub fn ranges_only_in(one: &TableInfo, other: &TableInfo) -> Vec<KeyRange> {
    let range = |(start, end): (Vec<u8>, Vec<u8>)| KeyRange::new(start, end);
    let ids = one.ids_not_in(other);
    let in_one_piece = ids == [one.id];
    let mut ranges = match in_one_piece {
        true => vec![range(record_range(one.id))],
        false => whole_tables(ids),
    };
    // List the key range of each index that is stored under the table's own id. The id's whole range cannot
    // be used, because the other table definition may also have keys in it.
    let own = |index: &&IndexInfo| in_one_piece || index.is_global();
    let indexes = one.indexes.iter().filter(own);
    ranges.extend(indexes.map(|index| range(index_range(one.id, index.id))));
    ranges
}
