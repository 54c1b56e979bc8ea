//! Applies batches of row changes to a table and its indexes. `TableWriter` compiles the encoders once per
//! table version.

mod batch_encoding;
mod batch_write;
mod block_write;
mod child_search;
mod double_write;
mod foreign_key;
mod locking;
mod orphans;
mod parent_search;
mod partition_routing;
mod row_size;
mod row_write;
mod update_scope;

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_catalog::{IndexId, SchemaState, TableId, TableRef};
use ilmenite_codec::row::RowWriter;
use ilmenite_expr::EvalContext;
use ilmenite_store::Transaction;
use ilmenite_types::Datum;
use jiff::tz::TimeZone;
use parking_lot::Mutex;

use crate::change::{OldRow, Row, RowChange, RowOutcome, WriteOptions};
use crate::duplicate::unique_check_order;
use crate::encoding::{IndexCodec, TableCodec};
use crate::error::{Error, Result};
use crate::generated_columns::{RowExpressions, RowExtender};
use crate::partition::Partitioner;
use crate::repartition_copier::RepartitionCopier;
use crate::retained::{RowDefaults, RowRestorer};
use crate::row_numbers::NumberColumn;
use crate::type_change::TypeChangeValidator;
use batch_encoding::Encoders;
pub use batch_write::{EncodedChanges, EncodingNeeds};
pub use child_search::{ChildRowKeys, ChildRowSearch};
use foreign_key::ForeignKeyLink;
pub use foreign_key::foreign_key_layout;
pub use orphans::{Orphan, OrphanRowFinder};
use row_size::RowSizeEstimate;
use row_write::RowChangeWriter;
pub use update_scope::{changes_unique_key, moving_column};

/// The maximum size of the rows in a batch for a table with an index of terms, in bytes. Their entries can be
/// tens of times larger, and must stay below `MAX_BATCH_BYTES`.
const TERMS_BATCH_BYTES: usize = 4 << 20;

/// The DML write path for the rows and indexes of one table version. It is shared between sessions.
pub struct TableWriter {
    table: TableRef,
    codec: TableCodec,
    /// The partitioner, or `None` if the table is not partitioned.
    partitioner: Option<Arc<Partitioner>>,
    derived: Option<RowExpressions>,
    row_defaults: RowDefaults,
    /// The evaluator for indexed generated columns that rows do not store.
    extender: RowExtender,
    indexes: Vec<IndexWriter>,
    has_terms: bool,
    row_size: RowSizeEstimate,
    /// The foreign keys in which the table is the child or the parent, including self-references.
    foreign_keys: Vec<ForeignKeyLink>,
    /// Whether handles are allocated row ids, so that two rows cannot collide on them.
    generated_handle: bool,
    /// Whether a backfill of an index, a column or a new partition layout may be running. A backfill reads a
    /// snapshot and ingests its data at a timestamp older than concurrent writes.
    may_have_backfill: bool,
    /// The validator for columns whose type is being changed.
    type_change_validator: Option<TypeChangeValidator>,
    /// The double-write mode during repartitioning: `Some(false)` only deletes from the new layout, and
    /// `Some(true)` also writes to it. `None` if no repartitioning is in progress.
    double_write_inserts: Option<bool>,
    /// The partitioner of the new layout during repartitioning.
    next_partitioner: Option<Arc<Partitioner>>,
    copiers: Mutex<Vec<RepartitionCopier>>,
    /// The partitioner and the partition that rows must satisfy while the table is being exchanged.
    exchange_rule: Option<(Arc<Partitioner>, TableId)>,
    /// The column in which written rows must get a number, if they have none.
    number_column: Option<NumberColumn>,
    /// A pool of encoder sets. Each concurrent batch needs its own set, because encoders contain buffers.
    encoders: Mutex<Vec<Encoders>>,
}

struct IndexWriter {
    id: IndexId,
    codec: IndexCodec,
    unique: bool,
    /// Whether the index is global, that is, covers all partitions.
    global: bool,
    /// Whether a row may have any number of entries in the index, because it is multi-valued or has terms.
    multi_valued: bool,
    writes: bool,
    /// Whether this is a non-public unique index. Such an index may be incomplete, so a row must not change
    /// entries that point to other rows.
    is_pending_unique: bool,
    /// Whether this is a unique index that is being built. Each key written or removed is then also recorded
    /// under `i/note/`, so that the build can recheck the key after its backfill.
    writes_notes: bool,
}

impl TableWriter {
    pub fn new(table: TableRef) -> Result<Self> {
        let codec = TableCodec::new(&table)?;
        let mut indexes = Vec::new();
        let mut maintained: Vec<_> = table.maintained_indexes().filter(|i| i.state.deletes()).collect();
        maintained.sort_by_key(|index| unique_check_order(&table, index));
        for index in maintained {
            indexes.push(IndexWriter {
                id: index.id,
                codec: IndexCodec::new(&table, index)?,
                unique: index.unique,
                global: index.is_global(),
                multi_valued: index.is_multi_valued() || !index.has_column_keys(),
                writes: index.state.writes(),
                is_pending_unique: index.unique && index.state != SchemaState::Public,
                writes_notes: index.unique && index.building_job.is_some() && index.state.writes(),
            });
        }
        let double_write_inserts = table.repartition_target.as_ref().map(|new| new.state.writes());
        let next = table
            .after_repartitioning()
            .filter(|_| table.target_layout().is_none());
        let may_have_backfill = double_write_inserts.is_some()
            || crate::rewrites_rows(&table)
            || table
                .indexes
                .iter()
                .any(|i| i.state != SchemaState::Public && !i.awaits_publish())
            || table.columns.iter().any(|c| c.state != SchemaState::Public);
        let has_terms = table.maintained_indexes().any(|index| !index.has_column_keys());
        let generated_handle = !table.has_clustered_key();
        let ids: Vec<IndexId> = indexes.iter().map(|index| index.id).collect();
        Ok(TableWriter {
            partitioner: Partitioner::for_table(&table)?,
            exchange_rule: match &table.exchange_rule {
                Some(rule) => Partitioner::for_table(&rule.applied_to(&table))?.zip(Some(rule.partition)),
                None => None,
            },
            number_column: NumberColumn::for_table(&table)?
                .filter(|column| column.numbering.writers_allocate || column.is_shadow),
            foreign_keys: ForeignKeyLink::all(&table)?,
            type_change_validator: TypeChangeValidator::for_table(&table)?,
            derived: RowExpressions::new(
                RowRestorer::without_restored_expressions(&table)
                    .as_ref()
                    .unwrap_or(&table),
            )?,
            row_defaults: RowDefaults::for_table(&table),
            extender: RowExtender::for_indexes(&table, &ids)?,
            has_terms,
            row_size: RowSizeEstimate::new(&table),
            table,
            codec,
            indexes,
            generated_handle,
            may_have_backfill,
            double_write_inserts,
            next_partitioner: match &next {
                Some(next) => Partitioner::for_table(next)?,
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
        self.own_entries() + self.foreign_keys.len()
    }

    /// Appends the values of the non-public columns to those of the public columns. Each gets the default
    /// that older rows also read.
    pub fn complete(&self, zone: Option<&TimeZone>, datums: &mut Vec<Datum>) -> Result<()> {
        self.codec.complete(zone, datums)
    }

    /// Returns whether an inserted row needs `fill_row_defaults` after `complete`.
    pub fn has_row_defaults(&self) -> bool {
        !self.row_defaults.is_empty()
    }

    /// Evaluates defaults such as UUID() for the columns that are being dropped or restored. TIMESTAMP values
    /// are in the statement's time zone.
    pub async fn fill_row_defaults(&self, datums: &mut [Datum], context: &EvalContext) -> Result<()> {
        // A default may read a generated column. `derive` computes it again, and reports any error.
        drop(self.derive_missing(datums, &|at| self.table.columns[at].is_shown()));
        Ok(self.row_defaults.fill(datums, context).await?)
    }

    /// Computes a row's generated columns, and fails with error 3819 if the row violates a CHECK constraint.
    /// It must be called for every row to be written, after the other columns are set.
    ///
    /// TIMESTAMP values are in `zone`, or in UTC if `zone` is `None`. `context` is the statement's evaluation
    /// context.
    pub fn derive(&self, datums: &mut [Datum], zone: Option<&TimeZone>, context: &EvalContext) -> Result<()> {
        match &self.derived {
            Some(derived) => derived.fill(datums, None, zone, context),
            None => Ok(()),
        }
    }

    /// Returns whether the values that `derive` computes may depend on the column at this position.
    pub fn derives_from(&self, column: usize) -> bool {
        self.derived.as_ref().is_some_and(|derived| derived.reads(column))
    }

    /// Works like `derive` for an update of the row `old`, of which `datums` is a modified copy. During a type
    /// change, it preserves the values that the update does not change. TIMESTAMP values are in UTC.
    pub fn derive_updated(&self, datums: &mut [Datum], old: &[Datum], context: &EvalContext) -> Result<()> {
        match &self.derived {
            Some(derived) => derived.fill(datums, Some(old), None, context),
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
        let mut outcomes = Vec::with_capacity(changes.len());
        self.apply_into(txn, (changes, None), options, &mut outcomes)
            .await?;
        Ok(outcomes)
    }

    /// Works like `apply`, and fills the empty `outcomes`. If a row is invalid, the rows before it have been
    /// applied and have their outcomes. `encoded` is the result of `encode_ahead` for the same changes and options.
    pub async fn apply_into(
        &self,
        txn: &mut Transaction,
        (changes, mut encoded): (&[RowChange<'_>], Option<Box<EncodedChanges>>),
        options: WriteOptions<'_>,
        outcomes: &mut Vec<RowOutcome>,
    ) -> Result<()> {
        let (numbered_rows, mut numbered_changes);
        let mut changes = changes;
        if let Some(number_column) = &self.number_column {
            numbered_rows = Box::pin(number_column.number_changes(options.catalog, changes)).await?;
            numbered_changes = changes.to_vec();
            for (change, datums) in numbered_changes.iter_mut().zip(&numbered_rows) {
                if let (Some(new), Some(datums)) = (&mut change.new, datums) {
                    new.datums = datums;
                }
            }
            changes = &numbered_changes;
        }
        let max_rows = self.batch_rows(changes, options);
        let mut rows = max_rows;
        while outcomes.len() < changes.len() && !options.stops_after(outcomes) {
            let batch = match encoded {
                Some(_) => changes,
                None => self.leading_batch(&changes[outcomes.len()..], rows),
            };
            rows = match self
                .apply_as_batch(txn, (batch, encoded.take()), options, outcomes)
                .await?
            {
                true => max_rows.min(2 * rows),
                false => batch.len() / 2,
            };
        }
        Ok(())
    }

    /// Returns the first `rows` of the changes, or fewer if their duplicates could take too much memory.
    fn leading_batch<'c, 'r>(&self, changes: &'c [RowChange<'r>], rows: usize) -> &'c [RowChange<'r>] {
        let batch = &changes[..rows.min(changes.len())];
        match batch.len() > 1 && batch[0].old.is_none() && !self.generated_handle {
            true => &batch[..batch.len().min(self.row_size.batch_rows())],
            false => batch,
        }
    }

    /// Returns how many of the changes can be applied as one batch.
    fn batch_rows(&self, changes: &[RowChange<'_>], options: WriteOptions<'_>) -> usize {
        // A self-referencing foreign key check may depend on an earlier change.
        if changes.len() < 2 || (options.foreign_keys && self.foreign_keys_need_row_order(changes)) {
            return 1;
        }
        if !self.has_terms {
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
        (TERMS_BATCH_BYTES / largest.max(1)).max(1)
    }
}
