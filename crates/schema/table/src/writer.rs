//! Applies batches of row changes to a table and its indexes. `TableWriter` compiles the encoders once per
//! table version.

mod double_write;
mod foreign_key;
mod locking;
mod orphans;
mod partition_routing;
mod row_write;

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_catalog::{IndexId, SchemaState, TableId, TableRef};
use ilmenite_codec::row::RowWriter;
use ilmenite_codec::{Handle, IndexEncoder, encode_record_key, table_range};
use ilmenite_expr::EvalContext;
use ilmenite_store::{KeyRange, Transaction};
use ilmenite_types::Datum;
use jiff::tz::TimeZone;
use parking_lot::Mutex;

use crate::batch::{EncodedBatchBuilder, EncodedRowBatch};
use crate::change::{OldRow, Row, RowChange, RowOutcome, WriteOptions};
use crate::duplicate::precedence;
use crate::encoding::{IndexCodec, TableCodec};
use crate::error::{Error, Result};
use crate::generated_columns::{RowExpressions, RowExtender};
use crate::partition::Partitioner;
use crate::repartition_copier::RepartitionCopier;
use crate::type_change::TypeChangeValidator;
pub use foreign_key::ChildKeyEncoder;
use foreign_key::ForeignKeyLink;
pub use orphans::{Orphan, OrphanRowFinder};
use partition_routing::BatchPartitions;
use row_write::RowChangeWriter;

/// The maximum encoded size of a batch of rows, in bytes. The limit exists because offsets within a batch are
/// 32 bits wide.
const MAX_BATCH_BYTES: usize = 1 << 30;
/// The maximum size of the rows in a batch for a table with a FULLTEXT index, in bytes. Their entries can be
/// tens of times larger, and must stay below `MAX_BATCH_BYTES`.
const FULLTEXT_BATCH_BYTES: usize = 4 << 20;
/// The maximum number of encoder sets that are cached for reuse by later batches.
const ENCODERS_KEPT: usize = 16;

/// The DML write path for the rows and indexes of one table version. It is shared between sessions.
pub struct TableWriter {
    table: TableRef,
    codec: TableCodec,
    /// The partitioner, or `None` if the table is not partitioned.
    partitioner: Option<Arc<Partitioner>>,
    derived: Option<RowExpressions>,
    /// The evaluator for indexed generated columns that rows do not store.
    extension: RowExtender,
    indexes: Vec<IndexWriter>,
    has_fulltext: bool,
    /// The foreign keys in which the table is the child or the parent, including self-references.
    ties: Vec<ForeignKeyLink>,
    /// Whether handles are allocated row ids, so that two rows cannot collide on them.
    generated_handle: bool,
    /// Whether a backfill of an index, a column or a new partition layout may be running. A backfill reads a
    /// snapshot and ingests its data at a timestamp older than concurrent writes.
    building: bool,
    /// The validator for columns whose type is being changed.
    new_types: Option<TypeChangeValidator>,
    /// The double-write mode during repartitioning: `Some(false)` only deletes from the new layout, and
    /// `Some(true)` also writes to it. `None` if no repartitioning is in progress.
    copies: Option<bool>,
    /// The partitioner of the new layout during repartitioning.
    next_partitioner: Option<Arc<Partitioner>>,
    copiers: Mutex<Vec<RepartitionCopier>>,
    /// A pool of encoder sets. Each concurrent batch needs its own set, because encoders contain buffers.
    encoders: Mutex<Vec<Encoders>>,
}

struct IndexWriter {
    id: IndexId,
    codec: IndexCodec,
    unique: bool,
    /// Whether the index is global, that is, covers all partitions.
    global: bool,
    /// Whether a row may have any number of entries in the index, because it is multi-valued or FULLTEXT.
    multi_valued: bool,
    writes: bool,
    /// Whether this is a non-public unique index. Such an index may be incomplete, so a row must not change
    /// entries that point to other rows.
    own_only: bool,
    /// Whether this is a unique index that is being built. Each key written or removed is then also recorded
    /// under `i/note/`, so that the build can recheck the key after its backfill.
    noted: bool,
}

#[derive(Default)]
struct Encoders {
    row: RowWriter,
    indexes: Vec<IndexEncoder>,
    ties: Vec<IndexEncoder>,
    extension: RowExtender,
    key: Vec<u8>,
    value: Vec<u8>,
    stored: Vec<u8>,
    tied: [Vec<u8>; 2],
    /// The old and the new row, with the generated columns that indexes need added.
    extended: [Vec<u8>; 2],
    /// The entries of the old and the new row in one multi-valued or FULLTEXT index.
    listed: EncodedBatchBuilder,
}

impl TableWriter {
    pub fn new(table: TableRef) -> Result<Self> {
        let codec = TableCodec::new(&table)?;
        let mut indexes = Vec::new();
        let mut maintained: Vec<_> = table.maintained_indexes().filter(|i| i.state.deletes()).collect();
        maintained.sort_by_key(|index| precedence(&table, index));
        for index in maintained {
            indexes.push(IndexWriter {
                id: index.id,
                codec: IndexCodec::new(&table, index)?,
                unique: index.unique,
                global: index.is_global(),
                multi_valued: index.multi_valued || !index.has_column_keys(),
                writes: index.state.writes(),
                own_only: index.unique && index.state != SchemaState::Public,
                noted: index.unique && index.building_job.is_some() && index.state.writes(),
            });
        }
        let copies = table.repartition_target.as_ref().map(|new| new.state.writes());
        let next = table.after_repartitioning();
        let building = copies.is_some()
            || table
                .indexes
                .iter()
                .any(|i| i.state != SchemaState::Public && !i.awaits_publish())
            || table.columns.iter().any(|c| c.state != SchemaState::Public);
        let has_fulltext = table.maintained_indexes().any(|index| index.is_fulltext());
        let generated_handle = !table.has_clustered_key();
        let ids: Vec<IndexId> = indexes.iter().map(|index| index.id).collect();
        Ok(TableWriter {
            partitioner: Partitioner::of(&table)?,
            ties: ForeignKeyLink::all(&table)?,
            new_types: TypeChangeValidator::of(&table)?,
            derived: RowExpressions::new(&table)?,
            extension: RowExtender::for_indexes(&table, &ids)?,
            has_fulltext,
            table,
            codec,
            indexes,
            generated_handle,
            building,
            copies,
            next_partitioner: match &next {
                Some(next) => Partitioner::of(next)?,
                None => None,
            },
            copiers: Mutex::default(),
            encoders: Mutex::default(),
        })
    }

    pub fn table(&self) -> &TableRef {
        &self.table
    }

    /// Returns the number of entries that each row takes in an encoded batch, excluding foreign key lookups:
    /// an old and a new entry for the record and for each index.
    fn own_entries(&self) -> usize {
        2 * (1 + self.indexes.len())
    }

    /// Returns the total number of entries that each row takes in an encoded batch: those for its record and
    /// indexes, followed by one lookup per foreign key.
    fn stride(&self) -> usize {
        self.own_entries() + self.ties.len()
    }

    /// Appends the values of the non-public columns to those of the public columns. Each gets the default
    /// that older rows also read.
    pub fn complete(&self, zone: Option<&TimeZone>, datums: &mut Vec<Datum>) -> Result<()> {
        self.codec.complete(zone, datums)
    }

    /// Computes a row's generated columns, and fails with error 3819 if the row violates a CHECK constraint.
    /// It must be called for every row to be written, after the other columns are set.
    ///
    /// TIMESTAMP values are in `zone`, or in UTC if `zone` is `None`. `context` is the statement's evaluation
    /// context.
    pub fn derive(&self, datums: &mut [Datum], zone: Option<&TimeZone>, context: &EvalContext) -> Result<()> {
        match &self.derived {
            Some(derived) => derived.fill(datums, zone, context),
            None => Ok(()),
        }
    }

    /// Computes the generated columns whose position `is_missing` accepts, for a replicated row that the
    /// source has already validated. TIMESTAMP values are in UTC.
    pub fn derive_missing(&self, datums: &mut [Datum], is_missing: &dyn Fn(usize) -> bool) -> Result<()> {
        match &self.derived {
            Some(derived) => derived.fill_missing(datums, is_missing),
            None => Ok(()),
        }
    }

    /// Appends the stored encoding of a row to `out`, for callers that write rows without using `apply`.
    /// TIMESTAMP values are in `zone`, or in UTC if `zone` is `None`.
    pub fn encode_row(
        &self,
        datums: &[Datum],
        zone: Option<&TimeZone>,
        row: &mut RowWriter,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        self.codec.encode_row(datums, None, zone, row, out)
    }

    /// Returns the duplicate entry error for a row, for statements that treat a duplicate as a failure.
    pub fn duplicate_error(&self, index: Option<IndexId>, datums: &[Datum]) -> Error {
        crate::duplicate::duplicate_error(&self.table, index, datums)
    }

    /// Inserts rows and returns the outcome of each, in order. A duplicate key is reported as an outcome, not
    /// as an error.
    pub async fn insert(
        &self,
        txn: &mut Transaction,
        rows: &[Row<'_>],
        options: WriteOptions<'_>,
    ) -> Result<Vec<RowOutcome>> {
        let changes: Vec<_> = rows
            .iter()
            .map(|row| RowChange {
                old: None,
                new: Some(*row),
            })
            .collect();
        self.apply(txn, &changes, options).await
    }

    /// Deletes rows and returns the outcome of each, such as `Written` or `Missing`.
    pub async fn remove(
        &self,
        txn: &mut Transaction,
        rows: &[OldRow<'_>],
        options: WriteOptions<'_>,
    ) -> Result<Vec<RowOutcome>> {
        let changes: Vec<_> = rows
            .iter()
            .map(|row| RowChange {
                old: Some(*row),
                new: None,
            })
            .collect();
        self.apply(txn, &changes, options).await
    }

    /// Updates rows. A row whose handle changes is moved to its new key.
    pub async fn update(
        &self,
        txn: &mut Transaction,
        rows: &[(OldRow<'_>, Row<'_>)],
        options: WriteOptions<'_>,
    ) -> Result<Vec<RowOutcome>> {
        let changes: Vec<_> = rows
            .iter()
            .map(|(old, new)| RowChange {
                old: Some(*old),
                new: Some(*new),
            })
            .collect();
        self.apply(txn, &changes, options).await
    }

    /// Applies row changes in order. Each change sees the effects of the preceding ones.
    pub async fn apply(
        &self,
        txn: &mut Transaction,
        changes: &[RowChange<'_>],
        options: WriteOptions<'_>,
    ) -> Result<Vec<RowOutcome>> {
        let rows = self.batch_rows(changes, options);
        if changes.len() <= rows {
            return self.apply_as_batch(txn, changes, options).await;
        }
        let mut outcomes = Vec::with_capacity(changes.len());
        for batch in changes.chunks(rows) {
            outcomes.extend(self.apply_as_batch(txn, batch, options).await?);
        }
        Ok(outcomes)
    }

    /// Returns how many of the changes can be applied as one batch.
    fn batch_rows(&self, changes: &[RowChange<'_>], options: WriteOptions<'_>) -> usize {
        // A self-referencing foreign key check may depend on an earlier change.
        if changes.len() < 2 || (options.foreign_keys && self.foreign_keys_need_row_order(changes)) {
            return 1;
        }
        if !self.has_fulltext {
            return changes.len();
        }
        let text_bytes = |datum: &Datum| match datum {
            Datum::Bytes(text) => text.len(),
            _ => 0,
        };
        let row_bytes = |change: &RowChange<'_>| {
            let old = change.old.and_then(|old| old.stored).map_or(0, Bytes::len);
            old + change
                .new
                .map_or(0, |new| new.datums.iter().map(text_bytes).sum())
        };
        let largest = changes.iter().map(row_bytes).max().unwrap_or(0);
        (FULLTEXT_BATCH_BYTES / largest.max(1)).max(1)
    }

    /// Applies the changes as one batch, locking the keys of all rows together.
    async fn apply_as_batch(
        &self,
        txn: &mut Transaction,
        changes: &[RowChange<'_>],
        options: WriteOptions<'_>,
    ) -> Result<Vec<RowOutcome>> {
        if self.building {
            txn.keep_in_memory();
        }
        if self.table.ends_with_transaction {
            let (start, end) = table_range(self.table.id);
            txn.keep_private(KeyRange::new(start, end));
        }
        let stored = self.old_rows(txn, changes, options).await?;
        let places = self.places(changes, options)?;
        let encoded = self.encode(changes, &stored, &places, options)?;
        let current = self.lock(txn, &encoded, &stored, options).await?;
        let others = self.probe_related_tables(txn, &encoded, options).await?;
        let mut outcomes = Vec::with_capacity(changes.len());
        let mut copier = self.copier()?;
        let mut note = Vec::new();
        let entries = encoded.entries().chunks_exact(self.stride());
        for (row, ((change, stored), entries)) in changes.iter().zip(&stored).zip(entries).enumerate() {
            if change.old.is_some() && stored.is_none() {
                outcomes.push(RowOutcome::Missing);
                continue;
            }
            let place = match places.of(row) {
                Ok(place) => place,
                Err(error) => {
                    outcomes.push(RowOutcome::Misplaced(error.clone()));
                    continue;
                }
            };
            let pass = RowChangeWriter {
                writer: self,
                encoded: &encoded,
                current: &current,
                entries,
                pairs: encoded.pairs_of(row),
                change,
                place,
            };
            pass.check_unchanged(txn, stored.as_ref(), options)?;
            let refused = match pass.find_duplicate(txn)? {
                None if !self.ties.is_empty() => {
                    pass.find_foreign_key_violation(txn, &others, row * self.stride())
                }
                duplicate => duplicate,
            };
            let outcome = match refused {
                Some(refused) => refused,
                None => {
                    pass.write(txn, &mut note)?;
                    if let Some(copier) = &mut copier {
                        let old = change.old.zip(stored.as_ref());
                        let old = old.map(|(old, row)| (old.table, old.handle, row));
                        let new = change.new.map(|new| (place, new.handle, pass.new_row()));
                        self.copy(txn, copier, old, new)?;
                    }
                    RowOutcome::Written
                }
            };
            outcomes.push(outcome);
        }
        self.copiers.lock().extend(copier);
        Ok(outcomes)
    }

    fn encode(
        &self,
        changes: &[RowChange<'_>],
        stored: &[Option<Bytes>],
        places: &BatchPartitions,
        options: WriteOptions<'_>,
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
                    ties: self
                        .ties
                        .iter()
                        .map(ForeignKeyLink::encoder)
                        .collect::<Result<_>>()?,
                    extension: self.extension.clone(),
                    ..Default::default()
                }
            }
        };
        let mut builder = EncodedBatchBuilder::with_capacity(changes.len() * self.stride());
        for (row, (change, stored)) in changes.iter().zip(stored).enumerate() {
            if let (Some(types), Some(new)) = (&self.new_types, change.new) {
                let old = change.old.and_then(|old| Some((old.handle, stored.as_ref()?)));
                types.check_written(new.datums, old)?;
            }
            // A row that fits no partition produces no entries.
            let nothing = RowChange { old: None, new: None };
            let (change, place) = match places.of(row) {
                Ok(place) => (change, place),
                Err(_) => (&nothing, self.table.id),
            };
            let at = (row, place);
            self.encode_change(at, change, stored.as_ref(), options, &mut encoders, &mut builder)?;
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
        let mut kept = self.encoders.lock();
        if kept.len() < ENCODERS_KEPT {
            kept.push(encoders);
        }
        Ok(builder.freeze())
    }

    /// Encodes all entries for one row change into `builder`. `place` is the new row's partition, or the
    /// table's id if it is not partitioned.
    fn encode_change(
        &self,
        (row_at, place): (usize, TableId),
        change: &RowChange<'_>,
        stored: Option<&Bytes>,
        options: WriteOptions<'_>,
        encoders: &mut Encoders,
        builder: &mut EncodedBatchBuilder,
    ) -> Result<()> {
        let Encoders {
            row,
            indexes,
            ties,
            extension,
            key,
            value,
            stored: new_stored,
            tied,
            extended: [old_extended, new_extended],
            listed,
        } = encoders;
        let old_place = change.old.map_or(place, |old| old.table);
        let old = change
            .old
            .and_then(|old| stored.map(|stored| (old.handle, &stored[..])));
        match old {
            Some((handle, _)) => {
                key.clear();
                encode_record_key(old_place, handle.as_ref(), key);
                builder.push(key, &[], true);
            }
            None => builder.absent(),
        }
        new_stored.clear();
        if let Some(new) = change.new {
            key.clear();
            encode_record_key(place, new.handle.as_ref(), key);
            self.codec.encode_row(
                new.datums,
                old.map(|(_, stored)| stored),
                options.zone,
                row,
                new_stored,
            )?;
            builder.push(key, new_stored, true);
        } else {
            builder.absent();
        }
        let mut extend = |side, out| match side {
            Some((handle, stored)) => {
                let handle: &Handle = handle;
                let stored = extension.extend(stored, handle.as_ref(), out)?;
                Ok(Some((handle, stored, extension.left_out())))
            }
            None => Ok::<_, Error>(None),
        };
        let old = extend(old, old_extended)?;
        let new = extend(change.new.map(|new| (new.handle, &new_stored[..])), new_extended)?;
        for (at, (index, encoder)) in self.indexes.iter().zip(indexes).enumerate() {
            let sides = [old, new.filter(|_| index.writes)]
                .map(|side| side.filter(|(_, _, left_out)| !left_out.contains(at)));
            let tables = [old_place, place];
            if index.multi_valued {
                let sides = sides.map(|side| side.map(|(handle, stored, _)| (handle, stored)));
                push_all(
                    sides,
                    tables,
                    (row_at, at),
                    encoder,
                    [key, value],
                    [listed, builder],
                )?;
            }
            for (side, table) in sides.into_iter().zip(tables) {
                let Some((handle, stored, _)) = side.filter(|_| !index.multi_valued) else {
                    builder.absent();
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
        for (tie, encoder) in self.ties.iter().zip(ties) {
            match options.foreign_keys {
                true => tie.push(old, new, encoder, tied, builder)?,
                false => builder.absent(),
            }
        }
        Ok(())
    }
}

/// Adds the old and new entries of a row in a multi-valued or FULLTEXT index to `builder`. `listed` is a
/// scratch buffer.
fn push_all(
    sides: [Option<(&Handle, &[u8])>; 2],
    tables: [TableId; 2],
    (row, index): (usize, usize),
    encoder: &mut IndexEncoder,
    [key, value]: [&mut Vec<u8>; 2],
    [listed, builder]: [&mut EncodedBatchBuilder; 2],
) -> Result<()> {
    // An update of other columns leaves the entries as they are, so the text need not be tokenized.
    if let [Some((old_handle, old)), Some((new_handle, new))] = sides
        && (old_handle, tables[0]) == (new_handle, tables[1])
        && encoder.has_same_words(old, new)?
    {
        return Ok(());
    }
    let mut counts = [0; 2];
    for ((side, table), count) in sides.into_iter().zip(tables).zip(&mut counts) {
        let Some((handle, stored)) = side else { continue };
        encoder.set_table(table);
        let mut of_row = encoder.entries(stored, handle.as_ref())?;
        while let Some(distinct) = of_row.next(key, value)? {
            listed.push(key, value, distinct);
            *count += 1;
        }
    }
    builder.push_pairs(row, index, listed, counts[0]);
    listed.clear();
    Ok(())
}
