//! Encodes the records, index entries and foreign key lookups of a batch of row changes.

use bytes::Bytes;
use ilmenite_catalog::TableId;
use ilmenite_codec::row::RowWriter;
use ilmenite_codec::{Handle, IndexEncoder, encode_record_key};

use super::TableWriter;
use super::foreign_key::ForeignKeyLink;
use super::partition_routing::BatchPartitions;
use crate::batch::{EncodedBatchBuilder, EncodedRowBatch};
use crate::change::{RowChange, WriteOptions};
use crate::error::{Error, Result};
use crate::generated_columns::RowExtender;
use crate::retained::{RowRestorer, fit_row};

/// The maximum encoded size of a batch of rows, in bytes. The limit exists because offsets within a batch are
/// 32 bits wide.
const MAX_BATCH_BYTES: usize = 1 << 30;
/// The maximum number of encoder sets that are cached for reuse by later batches.
const MAX_CACHED_ENCODERS: usize = 16;

#[derive(Default)]
pub(super) struct Encoders {
    row: RowWriter,
    indexes: Vec<IndexEncoder>,
    foreign_keys: Vec<IndexEncoder>,
    extender: RowExtender,
    restorer: Option<Box<RowRestorer>>,
    max_row_bytes: Option<usize>,
    key: Vec<u8>,
    value: Vec<u8>,
    stored: Vec<u8>,
    foreign_key_buffers: [Vec<u8>; 2],
    /// The old and the new row, with the generated columns that indexes need added.
    extended: [Vec<u8>; 2],
    /// The entries of the old and the new row in one multi-valued or FULLTEXT index.
    multi_valued_entries: EncodedBatchBuilder,
}

impl TableWriter {
    pub(super) fn encode(
        &self,
        changes: &[RowChange<'_>],
        stored: &[Option<Bytes>],
        partitions: &BatchPartitions,
        options: WriteOptions<'_>,
        max_row_bytes: Option<usize>,
    ) -> Result<EncodedRowBatch> {
        let mut encoders = match self.encoders.lock().pop() {
            Some(encoders) => encoders,
            None => {
                let indexes = self
                    .indexes
                    .iter()
                    .map(|i| i.codec.encoder())
                    .collect::<std::result::Result<_, Error>>()?;
                Encoders {
                    indexes,
                    foreign_keys: self
                        .foreign_keys
                        .iter()
                        .map(ForeignKeyLink::encoder)
                        .collect::<Result<_>>()?,
                    extender: self.extender.clone(),
                    restorer: RowRestorer::for_table(&self.table)?,
                    max_row_bytes,
                    ..Default::default()
                }
            }
        };
        let mut builder = EncodedBatchBuilder::with_capacity(changes.len() * self.stride());
        for (row, (change, stored)) in changes.iter().zip(stored).enumerate() {
            if let (Some(types), Some(new)) = (&self.type_change_validator, change.new) {
                let old = change.old.and_then(|old| Some((old.handle, stored.as_ref()?)));
                types.check_written(new.datums, old)?;
            }
            // A row that fits no partition produces no entries.
            let no_change = RowChange { old: None, new: None };
            let (change, physical_id) = match partitions.for_row(row) {
                Ok(physical_id) => (change, physical_id),
                Err(_) => (&no_change, self.table.id),
            };
            let at = (row, physical_id);
            self.encode_change(at, change, stored.as_ref(), options, &mut encoders, &mut builder)?;
            if row == 0 {
                builder.reserve_like_first(changes.len());
            }
            if builder.bytes() > MAX_BATCH_BYTES {
                let size = builder.bytes();
                let error = ilmenite_store::Error::TooLarge {
                    what: "batch of rows",
                    size,
                    limit: MAX_BATCH_BYTES,
                };
                return Err(error.into());
            }
        }
        let mut cached = self.encoders.lock();
        if cached.len() < MAX_CACHED_ENCODERS {
            cached.push(encoders);
        }
        Ok(builder.freeze())
    }

    /// Encodes the old and the new record of one row change, in the given partitions.
    #[inline]
    fn encode_records(
        &self,
        [old_physical_id, physical_id]: [TableId; 2],
        (change, stored): (&RowChange<'_>, Option<&Bytes>),
        options: WriteOptions<'_>,
        encoders: &mut Encoders,
        builder: &mut EncodedBatchBuilder,
    ) -> Result<()> {
        let Encoders {
            row,
            restorer,
            max_row_bytes,
            key,
            stored: new_stored,
            ..
        } = encoders;
        let replaced = change.old.map(|old| old.handle.as_ref()).zip(stored);
        match replaced {
            Some((handle, _)) => {
                key.clear();
                encode_record_key(old_physical_id, handle, key);
                builder.push(key, &[], true);
            }
            None => builder.push_absent(),
        }
        new_stored.clear();
        if let Some(new) = change.new {
            key.clear();
            encode_record_key(physical_id, new.handle.as_ref(), key);
            match options.updated.zip(replaced) {
                Some((updated, old)) => {
                    (self.codec).patch_row(&updated.cells, new.datums, old, options.zone, row, new_stored)?
                }
                None => (self.codec).encode_row(new.datums, replaced, options.zone, row, new_stored)?,
            }
            if let Some(restorer) = restorer {
                restorer.complete(new.handle.as_ref(), new_stored)?;
            }
            fit_row(&self.table, *max_row_bytes, key.len(), new_stored)?;
            builder.push(key, new_stored, true);
        } else {
            builder.push_absent();
        }
        Ok(())
    }

    /// Encodes all entries for one row change into `builder`. `physical_id` is the new row's partition, or
    /// the table's id if it is not partitioned.
    fn encode_change(
        &self,
        (row_at, physical_id): (usize, TableId),
        change: &RowChange<'_>,
        stored: Option<&Bytes>,
        options: WriteOptions<'_>,
        encoders: &mut Encoders,
        builder: &mut EncodedBatchBuilder,
    ) -> Result<()> {
        let old_physical_id = change.old.map_or(physical_id, |old| old.table);
        self.encode_records(
            [old_physical_id, physical_id],
            (change, stored),
            options,
            encoders,
            builder,
        )?;
        if options.updated.is_some_and(|updated| !updated.has_keys()) {
            builder.push_absent_many(self.stride() - 2);
            return Ok(());
        }
        let Encoders {
            indexes,
            foreign_keys,
            extender,
            key,
            value,
            stored: new_stored,
            foreign_key_buffers,
            extended: [old_extended, new_extended],
            multi_valued_entries,
            ..
        } = encoders;
        let old = change
            .old
            .and_then(|old| stored.map(|stored| (old.handle, &stored[..])));
        let mut extend = |side, out| match side {
            Some((handle, stored)) => {
                let handle: &Handle = handle;
                let stored = extender.extend(stored, handle.as_ref(), out)?;
                Ok(Some((handle, stored, extender.excluded_indexes())))
            }
            None => Ok::<_, Error>(None),
        };
        let old = extend(old, old_extended)?;
        let new = extend(change.new.map(|new| (new.handle, &new_stored[..])), new_extended)?;
        for (at, (index, encoder)) in self.indexes.iter().zip(indexes).enumerate() {
            if options.updated.is_some_and(|updated| !updated.indexes[at]) {
                builder.push_absent_many(2);
                continue;
            }
            let sides = [old, new.filter(|_| index.writes)]
                .map(|side| side.filter(|(_, _, excluded)| !excluded.contains(at)));
            let tables = [old_physical_id, physical_id];
            if index.multi_valued {
                let sides = sides.map(|side| side.map(|(handle, stored, _)| (handle, stored)));
                push_multi_valued_entries(
                    sides,
                    tables,
                    (row_at, at),
                    encoder,
                    [key, value],
                    [multi_valued_entries, builder],
                )?;
            }
            for (side, table) in sides.into_iter().zip(tables) {
                let Some((handle, stored, _)) = side.filter(|_| !index.multi_valued) else {
                    builder.push_absent();
                    continue;
                };
                if self.partitioner.is_some() {
                    encoder.set_table(table);
                }
                key.clear();
                value.clear();
                let distinct = encoder.encode_row(stored, handle.as_ref(), key, value)?;
                builder.push(key, value, distinct);
            }
        }
        let [old, new] = [old, new].map(|side| side.map(|(handle, row, _)| (handle.as_ref(), row)));
        for (at, (link, encoder)) in self.foreign_keys.iter().zip(foreign_keys).enumerate() {
            match options.foreign_keys && options.updated.is_none_or(|updated| updated.foreign_keys[at]) {
                true => link.push(old, new, encoder, foreign_key_buffers, builder)?,
                false => builder.push_absent(),
            }
        }
        Ok(())
    }
}

/// Adds the old and new entries of a row in a multi-valued or FULLTEXT index to `builder`.
/// `multi_valued_entries` is a scratch buffer.
fn push_multi_valued_entries(
    sides: [Option<(&Handle, &[u8])>; 2],
    tables: [TableId; 2],
    (row, index): (usize, usize),
    encoder: &mut IndexEncoder,
    [key, value]: [&mut Vec<u8>; 2],
    [multi_valued_entries, builder]: [&mut EncodedBatchBuilder; 2],
) -> Result<()> {
    // An update of other columns leaves the entries as they are, so they need not be derived again.
    if let [Some((old_handle, old)), Some((new_handle, new))] = sides
        && (old_handle, tables[0]) == (new_handle, tables[1])
        && encoder.has_same_terms(old, new)?
    {
        return Ok(());
    }
    let mut counts = [0; 2];
    for ((side, table), count) in sides.into_iter().zip(tables).zip(&mut counts) {
        let Some((handle, stored)) = side else { continue };
        encoder.set_table(table);
        let mut row_entries = encoder.entries(stored, handle.as_ref())?;
        while let Some(distinct) = row_entries.next(key, value)? {
            multi_valued_entries.push(key, value, distinct);
            *count += 1;
        }
    }
    builder.push_pairs(row, index, multi_valued_entries, counts[0]);
    multi_valued_entries.clear();
    Ok(())
}
