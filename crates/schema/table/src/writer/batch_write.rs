//! Locks, checks and writes one batch of row changes.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_catalog::TableId;
use ilmenite_codec::table_range;
use ilmenite_store::{self as store, KeyRange, LockKind, Timestamp, Transaction, TxnMode};

use super::block_write::SortedBlocks;
use super::foreign_key::ForeignKeyLookups;
use super::locking::CurrentKeyValues;
use super::partition_routing::BatchPartitions;
use super::{RowChangeWriter, TableWriter};
use crate::batch::EncodedRowBatch;
use crate::change::{RowChange, RowOutcome, WriteOptions};
use crate::error::{Error, Result};

/// An encoded batch.
pub(super) struct BatchWriter<'b> {
    pub writer: &'b TableWriter,
    pub changes: &'b [RowChange<'b>],
    pub stored: Vec<Option<Bytes>>,
    pub partitions: BatchPartitions,
    pub encoded: EncodedRowBatch,
    /// The record keys and unique keys, once they have been locked or read one by one.
    current: CurrentKeyValues,
    pub options: WriteOptions<'b>,
}

/// The encoding of a batch of changes, which another thread may have computed.
pub struct EncodedChanges {
    stored: Vec<Option<Bytes>>,
    partitions: BatchPartitions,
    encoded: EncodedRowBatch,
    blocks: Option<SortedBlocks>,
}

/// The properties of a transaction on which the encoding of its changes depends.
#[derive(Clone, Copy)]
pub struct EncodingNeeds {
    max_row_bytes: Option<usize>,
    accepts_blocks: bool,
    wants_old_values: bool,
}

impl EncodingNeeds {
    pub fn of(txn: &Transaction) -> Self {
        EncodingNeeds {
            max_row_bytes: txn.store().max_row_bytes(),
            accepts_blocks: txn.accepts_blocks(),
            wants_old_values: txn.wants_old_values(),
        }
    }
}

impl TableWriter {
    /// Does the part of `apply_into` that needs no transaction. Returns `None` if the changes cannot be one batch, or
    /// if one is invalid or lacks its stored row.
    pub fn encode_ahead(
        &self,
        changes: &[RowChange<'_>],
        options: WriteOptions<'_>,
        needs: EncodingNeeds,
    ) -> Option<Box<EncodedChanges>> {
        let batch = self.leading_batch(changes, self.batch_rows(changes, options));
        if self.number_column.is_some() || changes.is_empty() || batch.len() < changes.len() {
            return None;
        }
        let stored =
            |change: &RowChange<'_>| change.old.map_or(Some(None), |old| old.stored.cloned().map(Some));
        let stored = changes.iter().map(stored).collect::<Option<_>>()?;
        let encoded = self.encode_changes(changes, stored, options, needs.max_row_bytes);
        let batch = BatchWriter::new(self, changes, encoded.ok()?, options);
        Some(Box::new(EncodedChanges {
            blocks: (needs.accepts_blocks)
                .then(|| batch.sorted_blocks(needs.wants_old_values))
                .flatten(),
            stored: batch.stored,
            partitions: batch.partitions,
            encoded: batch.encoded,
        }))
    }

    fn encode_changes(
        &self,
        changes: &[RowChange<'_>],
        stored: Vec<Option<Bytes>>,
        options: WriteOptions<'_>,
        max_row_bytes: Option<usize>,
    ) -> Result<EncodedChanges> {
        let partitions = self.route_rows(changes, options)?;
        Ok(EncodedChanges {
            encoded: self.encode(changes, &stored, &partitions, options, max_row_bytes)?,
            stored,
            partitions,
            blocks: None,
        })
    }

    /// Applies the changes as one batch, and appends their outcomes. Returns `false` and writes nothing if the
    /// batch must be split, because it has several rows, and one is invalid or must wait for a lock.
    pub(super) async fn apply_as_batch(
        &self,
        txn: &mut Transaction,
        (changes, encoded): (&[RowChange<'_>], Option<Box<EncodedChanges>>),
        options: WriteOptions<'_>,
        outcomes: &mut Vec<RowOutcome>,
    ) -> Result<bool> {
        if self.table.ends_with_transaction {
            let (start, end) = table_range(self.table.id);
            txn.keep_private(KeyRange::new(start, end));
        }
        let mut encoded = match encoded {
            Some(encoded) => *encoded,
            None => {
                let stored = self.old_rows(txn, changes, options).await?;
                match self.encode_changes(changes, stored, options, txn.store().max_row_bytes()) {
                    Err(_) if changes.len() > 1 => return Ok(false),
                    encoded => encoded?,
                }
            }
        };
        let blocks = encoded.blocks.take();
        let mut batch = BatchWriter::new(self, changes, encoded, options);
        let largest_row = batch.largest_row();
        if changes.len() > 1 && Box::pin(batch.write_as_blocks(txn, blocks)).await? {
            self.row_size.observe(changes.len(), largest_row);
            txn.locker().count_written_rows(changes.len() as u64);
            outcomes.resize(outcomes.len() + changes.len(), RowOutcome::Written);
            return Ok(true);
        }
        let Some(current) = self.lock(txn, &batch.encoded, &batch.stored, options).await? else {
            return Ok(false);
        };
        let existing = current.values.iter().flatten().map(Bytes::len);
        self.row_size
            .observe(changes.len(), existing.fold(largest_row, usize::max));
        batch.current = current;
        let may_split = changes.len() > 1 && txn.mode() == TxnMode::Pessimistic;
        let wait = if may_split { Duration::ZERO } else { options.wait };
        let lookups = match batch.lock_parents_and_entries(txn, wait).await {
            Err(Error::Store(store::Error::LockNotAvailable { .. })) if may_split => {
                txn.locker()
                    .unlock(&[batch.current.acquired, batch.current.shared].concat())
                    .await?;
                return Ok(false);
            }
            lookups => lookups?,
        };
        let first = outcomes.len();
        let written = batch.write(txn, &lookups, outcomes)?;
        txn.locker().count_written_rows(written as u64);
        if written < changes.len() && txn.mode() == TxnMode::Pessimistic {
            let (violated, rows) = (
                batch.violated_keys(&outcomes[first..]),
                (&batch.encoded, &outcomes[first..]),
            );
            Box::pin(self.unlock_refused(txn, rows, batch.current, violated, options)).await?;
        }
        Ok(true)
    }
}

impl<'b> BatchWriter<'b> {
    fn new(
        writer: &'b TableWriter,
        changes: &'b [RowChange<'b>],
        encoded: EncodedChanges,
        options: WriteOptions<'b>,
    ) -> Self {
        BatchWriter {
            writer,
            changes,
            stored: encoded.stored,
            partitions: encoded.partitions,
            encoded: encoded.encoded,
            current: CurrentKeyValues::default(),
            options,
        }
    }

    fn largest_row(&self) -> usize {
        let rows = self.encoded.entries().chunks_exact(self.writer.stride());
        let written = rows.map(|entries| &entries[1]).filter(|new| new.present);
        written
            .map(|new| self.encoded.value(new).len())
            .max()
            .unwrap_or(0)
    }

    pub(super) fn row(&self, row: usize, physical_id: TableId) -> RowChangeWriter<'_> {
        let stride = self.writer.stride();
        RowChangeWriter {
            writer: self.writer,
            encoded: &self.encoded,
            current: &self.current,
            entries: &self.encoded.entries()[row * stride..][..stride],
            pairs: self.encoded.pairs_for_row(row),
            change: &self.changes[row],
            physical_id,
        }
    }

    /// Iterates over the rows that fit a partition, with their positions.
    pub(super) fn placed_rows(&self) -> impl Iterator<Item = (usize, RowChangeWriter<'_>)> {
        (0..self.changes.len())
            .filter_map(|row| Some((row, self.row(row, self.partitions.for_row(row).ok()?))))
    }

    /// Returns the positions of the rows that are duplicates regardless of the outcomes of earlier rows.
    fn certain_duplicates(&self, txn: &Transaction) -> Result<Vec<usize>> {
        let mut duplicates = Vec::new();
        if self.current.values.iter().any(Option::is_some) {
            for (row, row_writer) in self.placed_rows() {
                duplicates.extend(row_writer.find_duplicate(txn)?.map(|_| row));
                // An update or deletion can free a key for the later rows.
                if row_writer.change.old.is_some() {
                    break;
                }
            }
        }
        Ok(duplicates)
    }

    /// Returns the keys because of which rows were refused as duplicates.
    fn violated_keys(&self, outcomes: &[RowOutcome]) -> Vec<Bytes> {
        let mut keys = Vec::new();
        for (row, row_writer) in self.placed_rows() {
            match outcomes.get(row) {
                Some(RowOutcome::Duplicate { index: None, .. }) => {
                    keys.push(self.encoded.key_bytes(&row_writer.entries[1]))
                }
                Some(RowOutcome::Duplicate { index: Some(id), .. }) => {
                    let entries = row_writer
                        .index_entries()
                        .filter(|(index, _, new)| index.id == *id && new.present);
                    keys.extend(entries.map(|(_, _, new)| self.encoded.key_bytes(new)));
                }
                _ => {}
            }
        }
        keys
    }

    /// Does the foreign key lookups, and locks the index entries that the batch writes without reading them.
    async fn lock_parents_and_entries(
        &mut self,
        txn: &mut Transaction,
        wait: Duration,
    ) -> Result<ForeignKeyLookups> {
        let (duplicates, options) = (
            self.certain_duplicates(txn)?,
            WriteOptions { wait, ..self.options },
        );
        let lookups = self
            .writer
            .probe_related_tables(txn, &self.encoded, &duplicates, options)
            .await?;
        let mut keys = Vec::new();
        if txn.mode() == TxnMode::Pessimistic {
            for (row, row_writer) in self.placed_rows() {
                let is_refused = duplicates.binary_search(&row).is_ok()
                    || (row == 0
                        && row_writer
                            .find_foreign_key_violation(txn, &lookups, 0, false)
                            .is_some());
                if !is_refused {
                    row_writer.add_blind_writes(&mut keys);
                }
            }
        }
        if !keys.is_empty() {
            let locked = txn
                .lock_as(LockKind::BlindWrite, keys, Timestamp::MAX, wait)
                .await?;
            txn.note_write_locks(locked.acquired.iter());
            self.current.acquired.extend(locked.acquired);
        }
        Ok(lookups)
    }

    /// Checks and writes the rows in order, and returns how many were written.
    fn write(
        &self,
        txn: &mut Transaction,
        lookups: &ForeignKeyLookups,
        outcomes: &mut Vec<RowOutcome>,
    ) -> Result<usize> {
        let (mut written, mut copier, mut note) = (0, self.writer.copier()?, Vec::new());
        for (row, (change, stored)) in self.changes.iter().zip(&self.stored).enumerate() {
            if self.options.stops_after(outcomes) {
                break;
            }
            if change.old.is_some() && stored.is_none() {
                outcomes.push(RowOutcome::Missing);
                continue;
            }
            let row_writer = match self.partitions.for_row(row) {
                Ok(physical_id) => self.row(row, physical_id),
                Err(error) => {
                    outcomes.push(RowOutcome::Misplaced(error.clone()));
                    continue;
                }
            };
            row_writer.check_unchanged(txn, stored.as_ref())?;
            let (duplicate, first) = (row_writer.find_duplicate(txn)?, row * self.writer.stride());
            if let Some(refused) = row_writer
                .find_foreign_key_violation(txn, lookups, first, duplicate.is_some())
                .or(duplicate)
            {
                outcomes.push(refused);
                continue;
            }
            row_writer.write(txn, &mut note)?;
            if let Some(copier) = &mut copier {
                let old = change.old.zip(stored.as_ref());
                let old = old.map(|(old, row)| (old.table, old.handle, row));
                let new = change
                    .new
                    .map(|new| (row_writer.physical_id, new.handle, row_writer.new_row()));
                self.writer.copy(txn, copier, old, new)?;
            }
            written += 1;
            outcomes.push(RowOutcome::Written);
        }
        self.writer.copiers.lock().extend(copier);
        Ok(written)
    }
}
