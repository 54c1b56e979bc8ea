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
use crate::expired_values::ExpiredValueFilter;
use crate::generated_columns::RowExtender;
use crate::partition::StoredRowPartitioner;
use crate::ranges::whole_tables;
use crate::relocation::RowRelocator;

pub struct RepartitionCopier {
    /// The mapping from rows to target partitions, or `None` if the target table is not partitioned.
    partitioner: Option<StoredRowPartitioner>,
    table_id: TableId,
    row_ids: Option<RowIdRenumbering>,
    /// The conversion of each row, if the target has another key or encoding.
    relocator: Option<Box<RowRelocator>>,
    /// The ids of the partitions that the repartitioning leaves unchanged, sorted. Their rows are not copied,
    /// but still need entries in the new global indexes.
    unchanged_partitions: Vec<TableId>,
    expired: Option<ExpiredValueFilter>,
    extender: RowExtender,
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
    max_row_id: i64,
    /// The bits of a row id that hold its counter value.
    counter_mask: i64,
    /// The source partition ids in ascending order, each with the offset that is added to its row ids.
    offsets: Vec<(TableId, i64)>,
}

impl RowIdRenumbering {
    /// Returns the renumbering for the table's repartitioning, if one is needed. `source_ids` lists the
    /// partitions whose rows are copied.
    fn for_table(table: &TableInfo, source_ids: &[TableId]) -> Option<RowIdRenumbering> {
        let max_row_id = table.repartition_target.as_ref()?.row_ids?;
        let offsets = source_ids.iter().zip(0..);
        let mut offsets: Vec<_> = offsets.map(|(id, at)| (*id, max_row_id * at)).collect();
        offsets.sort_unstable();
        Some(RowIdRenumbering {
            max_row_id,
            counter_mask: table
                .row_id_layout()
                .map_or(-1, |layout| layout.max_counter() as i64),
            offsets,
        })
    }

    /// Returns the new handle of a row from the partition `from`. Row ids above `max_row_id` are unchanged,
    /// because they were allocated after the job started and are already unique.
    fn renumber<'h>(&self, from: TableId, handle: HandleRef<'h>) -> HandleRef<'h> {
        let position = self.offsets.binary_search_by_key(&from, |(id, _)| *id);
        match (handle, position) {
            (HandleRef::Int(id), Ok(at)) if id & self.counter_mask <= self.max_row_id => {
                HandleRef::Int(id + self.offsets[at].1)
            }
            _ => handle,
        }
    }
}

impl RepartitionCopier {
    /// Returns a copier for the table's repartitioning, or `None` if none is in progress.
    pub fn for_repartitioning(table: &TableInfo) -> Result<Option<RepartitionCopier>> {
        let Some(new) = table.after_repartitioning() else {
            return Ok(None);
        };
        let source_ids = table.ids_not_in(&new);
        if let Some(layout) = table.target_layout() {
            return Ok(Some(RepartitionCopier {
                row_ids: RowIdRenumbering::for_table(table, &source_ids),
                relocator: Some(Box::new(RowRelocator::new(table, layout)?)),
                expired: ExpiredValueFilter::for_copy(table),
                ..RepartitionCopier::for_bulk_load(&new)?
            }));
        }
        let copied: BTreeSet<TableId> = source_ids.iter().copied().collect();
        let mut unchanged_partitions: Vec<TableId> =
            table.physical_ids().filter(|id| !copied.contains(id)).collect();
        unchanged_partitions.sort_unstable();
        Ok(Some(RepartitionCopier {
            row_ids: RowIdRenumbering::for_table(table, &source_ids),
            unchanged_partitions,
            expired: ExpiredValueFilter::for_copy(table),
            ..RepartitionCopier::for_bulk_load(&new)?
        }))
    }

    /// Creates a copier for bulk loading rows into an empty table.
    pub fn for_bulk_load(table: &TableInfo) -> Result<RepartitionCopier> {
        let ids: Vec<IndexId> = table.maintained_indexes().map(|index| index.id).collect();
        let encoders = table
            .maintained_indexes()
            .map(|index| Ok((IndexCodec::new(table, index)?.encoder()?, index.is_global())));
        Ok(RepartitionCopier {
            partitioner: StoredRowPartitioner::for_table(table)?,
            table_id: table.id,
            row_ids: None,
            relocator: None,
            unchanged_partitions: Vec::new(),
            expired: None,
            extender: RowExtender::for_indexes(table, &ids)?,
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
            extender: RowExtender::default(),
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
    /// Returns `false` if the row has no valid target partition. [`RepartitionCopier::no_partition_error`]
    /// then provides the error.
    pub fn copy(
        &mut self,
        from: TableId,
        row: &[u8],
        handle: HandleRef<'_>,
        out: &mut KvBatch,
    ) -> Result<bool> {
        let row = self.expired.as_mut().map_or(row, |expired| expired.filter(row));
        let relocated;
        let (handle, row) = match &mut self.relocator {
            None => (handle, row),
            Some(relocator) if relocator.partition.is_some_and(|only| only != from) => return Ok(true),
            Some(relocator) => {
                relocated = relocator.relocate(from, row, handle)?;
                let Some((handle, row)) = &relocated else {
                    return Ok(false);
                };
                (handle.as_ref(), *row)
            }
        };
        let is_unchanged = |table: TableId| self.unchanged_partitions.binary_search(&table).is_ok();
        let stays = is_unchanged(from);
        let table = match &mut self.partitioner {
            _ if stays => from,
            None => self.table_id,
            Some(partitioner) => match partitioner.locate(&Bytes::copy_from_slice(row), handle)? {
                Some(table) if !is_unchanged(table) => table,
                _ => return Ok(false),
            },
        };
        let handle = match &self.row_ids {
            Some(row_ids) if !stays => row_ids.renumber(from, handle),
            _ => handle,
        };
        if !stays {
            self.key.clear();
            encode_record_key(table, handle, &mut self.key);
            out.push(&self.key, row);
        } else if self.encoders.iter().all(|(_, global)| !global) {
            return Ok(true);
        }
        let row = self.extender.extend(row, handle, &mut self.extended)?;
        for (at, (encoder, global)) in self.encoders.iter_mut().enumerate() {
            if !self.extender.index_includes_row(at) || (stays && !*global) {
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

    /// Formats the partitioning columns of the last row that was passed to `no_partition_error`.
    pub fn last_values(&self, table: &TableInfo) -> String {
        self.partitioner
            .as_ref()
            .map(|partitioner| partitioner.last_values(table))
            .unwrap_or_default()
    }

    /// Returns the error for a row that fits no partition, or that maps to an unchanged partition and so was
    /// stored in the wrong one.
    pub fn no_partition_error(&mut self, from: TableId, row: &[u8], handle: HandleRef<'_>) -> Error {
        let relocator = self.relocator.as_mut();
        let relocated = match relocator.map(|relocator| relocator.relocate(from, row, handle)) {
            None => Some((handle.to_owned(), row)),
            Some(Ok(relocated)) => relocated,
            Some(Err(error)) => return error,
        };
        let Some((partitioner, (handle, row))) = self.partitioner.as_mut().zip(relocated) else {
            return Error::Bug("cannot copy a row that lacks a value of its new key".into());
        };
        match partitioner.locate(&Bytes::copy_from_slice(row), handle.as_ref()) {
            Ok(Some(_)) => SqlError::row_in_wrong_partition().into(),
            Ok(None) => partitioner.no_partition_error().into(),
            Err(error) => error,
        }
    }
}

/// Returns the key ranges that table definition `one` uses and `other` does not. For a repartitioning, these
/// are the ranges to fill or, with the arguments swapped, the ranges to delete afterwards.
pub fn ranges_only_in(one: &TableInfo, other: &TableInfo) -> Vec<KeyRange> {
    let range = |(start, end): (Vec<u8>, Vec<u8>)| KeyRange::new(start, end);
    let ids = one.ids_not_in(other);
    let is_unpartitioned = ids == [one.id];
    let mut ranges = match is_unpartitioned {
        true => vec![range(record_range(one.id))],
        false => whole_tables(ids),
    };
    // List the key range of each index that is stored under the table's own id. The id's whole range cannot
    // be used, because the other table definition may also have keys in it.
    let own = |index: &&IndexInfo| is_unpartitioned || index.is_global();
    let indexes = one.indexes.iter().filter(own);
    ranges.extend(indexes.map(|index| range(index_range(one.id, index.id))));
    ranges
}
