//! Writes a whole batch as sorted blocks, one for each table and index, if no row is refused or must wait.
//!
//! The blocks are their own locks, and the unique keys of each are checked in one pass. If anything is in the way, the
//! locks are released and nothing is written. `batch_write` then finds the row that is affected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_catalog::{IndexId, TableId};
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_store::{BlockWrite, LockKind, Transaction, WriteBlock, WriteKind};

use super::batch_write::BatchWriter;
use super::foreign_key::ForeignKeySide;
use super::locking::none_if_busy;
use crate::batch::BatchEntry;
use crate::change::{OldRow, RowChange, WriteOptions};
use crate::error::{Error, Result};

/// The fewest rows that are written as blocks. Other transactions search each transaction's blocks separately, so
/// short ones should have none. Debug builds use blocks wherever they can, so that all tests reach this code.
const MIN_ROWS: usize = if cfg!(debug_assertions) { 2 } else { 16 };

/// A number that no index has, which stands for the rows of a table.
const RECORDS: IndexId = -1;

/// The writes of a batch to one table or index.
#[derive(Default)]
struct PartitionWrites<'b> {
    writes: Vec<BlockWrite<'b>>,
    /// Whether an inserted key may exist already.
    may_collide: bool,
}

/// The writes of a batch, as one block for each table and index.
pub(super) struct SortedBlocks {
    blocks: Vec<Arc<WriteBlock>>,
    /// Whether each block's inserts must be checked.
    may_collide: Vec<bool>,
    /// The rows as they were before the batch, if the transaction records them.
    old_records: Vec<WriteBlock>,
}

fn sorted_block(writes: &[BlockWrite<'_>]) -> Option<WriteBlock> {
    WriteBlock::sorted(partition_prefix_len(writes[0].0)?, writes)
}

impl BatchWriter<'_> {
    /// Returns whether it has written all rows. Otherwise it has written none. `sorted` is the result of `sorted_blocks`,
    /// if that is known.
    pub(super) async fn write_as_blocks(
        &self,
        txn: &mut Transaction,
        sorted: Option<SortedBlocks>,
    ) -> Result<bool> {
        let sorted = || sorted.or_else(|| self.sorted_blocks(txn.wants_old_values()));
        let Some(SortedBlocks {
            blocks,
            may_collide,
            old_records,
        }) = txn.accepts_blocks().then(sorted).flatten()
        else {
            return Ok(false);
        };
        let Some(locked) = txn.try_lock_blocks(blocks) else {
            return Ok(false);
        };
        let checking = async {
            for (block, may_collide) in locked.blocks().iter().zip(may_collide) {
                if may_collide && !txn.are_inserts_new(block)? {
                    return Ok(false);
                }
            }
            self.are_references_valid(txn).await
        };
        match checking.await {
            Ok(true) => {
                if txn.wants_old_values() {
                    old_records
                        .into_iter()
                        .for_each(|block| txn.note_old_values(block));
                }
                txn.write_blocks(locked).map(|()| true).map_err(Error::from)
            }
            refused => {
                txn.release_blocks(locked);
                refused
            }
        }
    }

    pub(super) fn sorted_blocks(&self, with_old_records: bool) -> Option<SortedBlocks> {
        let (blocks, may_collide) = self.may_use_blocks().then(|| self.blocks())??;
        Some(SortedBlocks {
            blocks,
            may_collide,
            old_records: if with_old_records {
                self.old_records()
            } else {
                Vec::new()
            },
        })
    }

    fn may_use_blocks(&self) -> bool {
        // The writer itself has locked and read the old rows whose values the caller has not supplied.
        let is_current = |(change, stored): (&RowChange<'_>, &Option<Bytes>)| {
            let is_locked = |old: OldRow<'_>| self.options.has_locked_old_rows || old.stored.is_none();
            change.old.is_none_or(|old| stored.is_some() && is_locked(old))
        };
        self.changes.len() >= MIN_ROWS
            && !self.writer.may_have_backfill
            && self.writer.indexes.iter().all(|index| !index.is_pending_unique)
            && self.changes.iter().zip(&self.stored).all(is_current)
    }

    /// Returns the blocks, and for each whether its inserts must be checked. Returns `None` if a row moves or fits no
    /// partition, or if two rows write one key.
    fn blocks(&self) -> Option<(Vec<Arc<WriteBlock>>, Vec<bool>)> {
        let (encoded, table_id) = (&self.encoded, self.writer.table.id);
        let mut partitions: BTreeMap<(TableId, IndexId), PartitionWrites<'_>> = BTreeMap::new();
        let mut add = |partition, old: &BatchEntry, new: &BatchEntry, is_unique: bool| {
            let is_same_key = encoded.same_key(old, new);
            if !(old.present || new.present) || (is_same_key && encoded.value(old) == encoded.value(new)) {
                return;
            }
            let PartitionWrites { writes, may_collide } = partitions.entry(partition).or_default();
            if old.present && !is_same_key {
                writes.push((encoded.key(old), WriteKind::Delete, &[]));
            }
            if new.present {
                let kind = if is_same_key {
                    WriteKind::Update
                } else {
                    WriteKind::Insert
                };
                writes.push((encoded.key(new), kind, encoded.value(new)));
                *may_collide |= is_unique && new.distinct && !is_same_key;
            }
        };
        for row in 0..self.changes.len() {
            let row = self.row(row, self.partitions.for_row(row).ok()?);
            let (old, new) = (&row.entries[0], &row.entries[1]);
            if old.present && new.present && !encoded.same_key(old, new) {
                return None;
            }
            let physical_id = row.change.old.map_or(row.physical_id, |old| old.table);
            // An old record has no value in the batch, so it never equals the new one.
            add((physical_id, RECORDS), old, new, true);
            for (index, old, new) in row.index_entries() {
                add(
                    (if index.global { table_id } else { physical_id }, index.id),
                    old,
                    new,
                    index.unique,
                );
            }
        }
        let writes: usize = partitions.values().map(|partition| partition.writes.len()).sum();
        if 2 * writes < partitions.len() * MIN_ROWS {
            return None;
        }
        let block = |it: PartitionWrites<'_>| Some((Arc::new(sorted_block(&it.writes)?), it.may_collide));
        partitions.into_values().map(block).collect()
    }

    /// Returns the rows as they were before the batch, for each partition.
    fn old_records(&self) -> Vec<WriteBlock> {
        let mut partitions: BTreeMap<TableId, Vec<BlockWrite<'_>>> = BTreeMap::new();
        for (at, row) in self.placed_rows() {
            let (partition, write) = match row.change.old.zip(self.stored[at].as_ref()) {
                Some((old, stored)) => (
                    old.table,
                    (self.encoded.key(&row.entries[0]), WriteKind::Update, &stored[..]),
                ),
                None => (
                    row.physical_id,
                    (self.encoded.key(&row.entries[1]), WriteKind::Delete, &[][..]),
                ),
            };
            partitions.entry(partition).or_default().push(write);
        }
        partitions
            .values()
            .filter_map(|writes| sorted_block(writes))
            .collect()
    }

    /// Takes the locks of the foreign keys without waiting, and returns whether all rows satisfy them.
    async fn are_references_valid(&self, txn: &mut Transaction) -> Result<bool> {
        let (writer, options) = (
            self.writer,
            WriteOptions {
                wait: Duration::ZERO,
                ..self.options
            },
        );
        if writer.foreign_keys.is_empty() || !options.foreign_keys {
            return Ok(true);
        }
        let mut referenced: Vec<Bytes> = Vec::new();
        for entries in self.encoded.entries().chunks_exact(writer.stride()) {
            let links = writer.foreign_keys.iter().zip(&entries[writer.own_entries()..]);
            let removed = links.filter(|(link, entry)| link.side != ForeignKeySide::Child && entry.present);
            referenced.extend(removed.map(|(_, entry)| self.encoded.key_bytes(entry)));
        }
        let locking = txn.lock_as(
            LockKind::Exclusive,
            referenced,
            options.for_update_ts,
            options.wait,
        );
        let Some(locked) = none_if_busy(locking.await)? else {
            return Ok(false);
        };
        let is_valid = match writer
            .probe_related_tables(txn, &self.encoded, &[], options)
            .await
        {
            Err(Error::Store(ilmenite_store::Error::LockNotAvailable { .. })) => false,
            Err(error) => return Err(error),
            Ok(lookups) => self.placed_rows().all(|(at, row)| {
                row.find_foreign_key_violation(txn, &lookups, at * writer.stride(), false)
                    .is_none()
            }),
        };
        if !is_valid {
            txn.locker().unlock(&locked.acquired).await?;
        }
        Ok(is_valid)
    }
}
