//! Enforces foreign keys when rows are written.
//!
//! A transaction that writes a child row takes a shared lock on the parent's key and holds it until it ends.
//! The lock also shows whether the parent currently exists, regardless of the transaction's snapshot. A
//! transaction that removes a parent key locks the key first, and only then searches for child rows.
//! Whichever of the two runs second therefore sees the other's change.
//!
//! If several parent rows may have the referenced values, or if the values are only a prefix of a key, the
//! values themselves are locked, as a key of a nonexistent index. A transaction that removes a parent row
//! locks both kinds of key, so it does not need to know which kind the children use.

use std::time::Duration;

use ahash::AHashSet;
use bytes::Bytes;
use ilmenite_catalog::{ColumnId, ForeignKeyTarget, KeyPath, TableId, TableInfo};
use ilmenite_codec::key::{INDEX_PREFIX_LEN, entry_to_int_record_key, entry_to_record_key, index_prefix};
use ilmenite_codec::{HandleRef, IndexColumn, IndexEncoder, IndexLayout};
use ilmenite_store::{
    GapWait, KeyRange, LockKind, LockedKeys, RangeLockRequest, ScanOptions, Timestamp, Transaction,
};
use ilmenite_types::FieldType;

use super::locking::{CurrentKeyValues, none_if_busy};
use super::{RowChangeWriter, TableWriter};
use crate::batch::{BatchEntry, EncodedBatchBuilder, EncodedRowBatch};
use crate::change::{RowChange, RowOutcome, WriteOptions};
use crate::encoding::{handle_layout, missing_value};
use crate::error::{Error, Result};

/// An index id that no real index has. Keys under this id are used only to lock foreign key values.
const PLACEHOLDER_INDEX_ID: i64 = 0;

/// A foreign key, seen from the table that is being written.
pub(crate) struct ForeignKeyLink {
    pub side: ForeignKeySide,
    pub foreign_key: i64,
    /// The other table of the foreign key, and the key by which its rows are found.
    pub other: ForeignKeyTarget,
    /// The layout of a key that contains only the values of the foreign key columns.
    layout: IndexLayout,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ForeignKeySide {
    /// The table being written is the child: its rows reference the other table.
    Child,
    /// The table being written is the parent. The flags say whether deleting or updating a referenced row is
    /// rejected.
    Parent { deletes: bool, updates: bool },
}

impl ForeignKeyLink {
    /// Returns all foreign keys in which the table is the child or the parent.
    pub(crate) fn all(table: &TableInfo) -> Result<Vec<ForeignKeyLink>> {
        let keys = &table.foreign_keys;
        let mut links = Vec::with_capacity(keys.own.len() + keys.referred_by.len());
        for key in keys.own.iter().filter(|key| key.state.writes()) {
            let columns = key.columns_in(table).unwrap_or_default();
            let columns: Vec<ColumnId> = columns.iter().map(|column| column.id).collect();
            let other = key.parent_key();
            links.push(ForeignKeyLink {
                side: ForeignKeySide::Child,
                foreign_key: key.id,
                other,
                layout: foreign_key_layout(table, &columns, &key.parent_types, other.table)?,
            });
        }
        for back_reference in &keys.referred_by {
            links.push(ForeignKeyLink {
                side: ForeignKeySide::Parent {
                    deletes: !back_reference.on_delete.changes_rows(),
                    // As in InnoDB, a cascading update of the same table is treated as RESTRICT.
                    updates: !back_reference.on_update.changes_rows()
                        || back_reference.child.table == table.id,
                },
                foreign_key: back_reference.foreign_key,
                other: back_reference.child,
                layout: foreign_key_layout(
                    table,
                    &back_reference.columns,
                    &back_reference.child_types,
                    table.id,
                )?,
            });
        }
        Ok(links)
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = ColumnId> {
        self.layout.columns.iter().map(|column| column.id)
    }

    pub(crate) fn encoder(&self) -> Result<IndexEncoder> {
        Ok(IndexEncoder::new(&self.layout)?)
    }

    /// Converts a key of foreign key values, in place, to the key or key prefix of the matching rows or index
    /// entries in the other table.
    pub(super) fn to_lookup_key(&self, key: &mut Vec<u8>) {
        let index = match self.other.path {
            KeyPath::Unique(index) | KeyPath::Index(index) => index,
            _ => PLACEHOLDER_INDEX_ID,
        };
        key[..INDEX_PREFIX_LEN].copy_from_slice(&index_prefix(self.other.table, index));
        match self.other.path {
            KeyPath::IntHandle => entry_to_int_record_key(key),
            KeyPath::Clustered => entry_to_record_key(key, true),
            KeyPath::ClusteredPrefix => entry_to_record_key(key, false),
            KeyPath::Unique(_) | KeyPath::Index(_) => {}
        }
    }

    /// Returns whether this is the child side and the values form a complete unique key of the parent, so
    /// that the parent is found and locked by that key.
    pub(super) fn is_exact(&self) -> bool {
        self.side == ForeignKeySide::Child && self.other.path.is_exact()
    }

    /// Adds the foreign key lookup that a row change requires to the batch, as one batch entry.
    ///
    /// The entry's key is the key to lock, and its value is the key prefix to search for in the other table.
    /// If the two are the same and identify a single row, the entry has `distinct` set and no value.
    pub(crate) fn push(
        &self,
        old: Option<(HandleRef<'_>, &[u8])>,
        new: Option<(HandleRef<'_>, &[u8])>,
        encoder: &mut IndexEncoder,
        keys: &mut [Vec<u8>; 2],
        builder: &mut EncodedBatchBuilder,
    ) -> Result<()> {
        let (checked_row, other_row) = match self.side {
            ForeignKeySide::Child => (new, old),
            ForeignKeySide::Parent { .. } => (old, new),
        };
        let Some((handle, stored)) = checked_row else {
            builder.push_absent();
            return Ok(());
        };
        let [key, other] = keys;
        key.clear();
        other.clear();
        // A key that contains a NULL references nothing and cannot be referenced.
        let has_key = encoder.encode_row_key(stored, handle, key)?;
        let is_unchanged = match other_row {
            Some((handle, stored)) if has_key => {
                encoder.encode_row_key(stored, handle, other)? && key == other
            }
            _ => false,
        };
        if !has_key || is_unchanged {
            builder.push_absent();
            return Ok(());
        }
        other.clear();
        other.extend_from_slice(key);
        self.to_lookup_key(other);
        match self.is_exact() {
            true => builder.push(other, &[], true),
            false => builder.push(key, other, false),
        }
        Ok(())
    }

    /// Returns whether the foreign key rejects deleting (if `deleted`) or updating a parent row that has
    /// child rows.
    pub(crate) fn forbids(&self, deleted: bool) -> bool {
        matches!(self.side, ForeignKeySide::Parent { deletes, updates } if if deleted { deletes } else { updates })
    }
}

/// Returns the layout that encodes `columns` for lookups in the other table. `other_types` are the types of
/// that table's columns, or empty if they have the same keys.
pub fn foreign_key_layout(
    table: &TableInfo,
    columns: &[ColumnId],
    other_types: &[FieldType],
    parent: TableId,
) -> Result<IndexLayout> {
    let column = |(at, id): (usize, &ColumnId)| {
        let missing = || {
            Error::Damaged(format!(
                "a foreign key of table {} uses column id {id}, which does not exist",
                table.name
            ))
        };
        let column = table.column_by_id(*id).ok_or_else(missing)?;
        Ok(IndexColumn {
            id: column.id,
            field_type: FieldType {
                collation: other_types.get(at).unwrap_or(&column.field_type).collation,
                ..column.field_type.clone()
            },
            prefix_len: None,
            missing: missing_value(column)?,
            descending: false,
        })
    };
    Ok(IndexLayout {
        table_id: parent,
        index_id: PLACEHOLDER_INDEX_ID,
        unique: true,
        columns: columns.iter().enumerate().map(column).collect::<Result<_>>()?,
        handle: handle_layout(table)?,
        version: 0,
        partition: Default::default(),
    })
}

impl TableWriter {
    /// Returns whether a self-referencing foreign key check may depend on another change in the batch, so
    /// that the changes must be applied one at a time. Inserts that reference a complete unique key can stay
    /// batched, because their point lookups see earlier rows in the transaction's write buffer.
    pub(super) fn foreign_keys_need_row_order(&self, changes: &[RowChange<'_>]) -> bool {
        let is_self_reference = |link: &&ForeignKeyLink| link.other.table == self.table.id;
        let mut own = self.foreign_keys.iter().filter(is_self_reference);
        own.any(|link| {
            (link.side == ForeignKeySide::Child && !link.is_exact())
                || changes.iter().any(|c| c.old.is_some())
        })
    }

    /// Takes shared locks on the parents that the batch references and checks that they exist. Also searches
    /// for children of the parent keys that the batch removes. As in InnoDB, the rows at the sorted positions
    /// `duplicates` do not lock their parents.
    pub(super) async fn probe_related_tables(
        &self,
        txn: &mut Transaction,
        encoded: &EncodedRowBatch,
        duplicates: &[usize],
        options: WriteOptions<'_>,
    ) -> Result<ForeignKeyLookups> {
        let mut lookups = ForeignKeyLookups::default();
        if self.foreign_keys.is_empty() || !options.foreign_keys {
            return Ok(lookups);
        }
        let (stride, own) = (self.stride(), self.own_entries());
        let (mut keys, mut ranges) = (Vec::new(), Vec::new());
        for (at, entry) in encoded.entries().iter().enumerate() {
            if at % stride < own || !entry.present {
                continue;
            }
            let link = &self.foreign_keys[at % stride - own];
            if link.side == ForeignKeySide::Child {
                if duplicates.binary_search(&(at / stride)).is_ok() {
                    continue;
                }
                keys.push(encoded.key_bytes(entry));
            }
            let deleted = !encoded.entries()[at - at % stride + 1].present;
            if !entry.distinct && (link.side == ForeignKeySide::Child || link.forbids(deleted)) {
                ranges.push((at, *entry));
            }
        }
        keys.sort_unstable();
        keys.dedup();
        let mut acquired = Vec::new();
        if !keys.is_empty() {
            let locked = lock_parents(txn, &keys, options).await?;
            (lookups.rows.keys, lookups.rows.values, acquired) = (keys, locked.values, locked.acquired);
        }
        lookups.found = self.find_prefix_matches(txn, encoded, &ranges).await?;
        if !options.locks_gaps {
            let matched = AHashSet::from_iter(
                lookups
                    .found
                    .iter()
                    .map(|at| encoded.key(&encoded.entries()[*at])),
            );
            acquired.retain(|key| lookups.rows.get(key).is_none() && !matched.contains(&key[..]));
            txn.locker().unlock(&acquired).await?;
        }
        Ok(lookups)
    }

    /// Returns the positions of the entries whose value is a prefix of an existing key. Reads the latest
    /// committed data together with the transaction's own writes.
    async fn find_prefix_matches(
        &self,
        txn: &Transaction,
        encoded: &EncodedRowBatch,
        entries: &[(usize, BatchEntry)],
    ) -> Result<Vec<usize>> {
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let ts: Timestamp = txn.store().timestamp().await?;
        let (stride, own) = (self.stride(), self.own_entries());
        let mut found = Vec::new();
        let mut batch = ilmenite_store::KvBatch::new();
        for (at, entry) in entries {
            let prefix: Bytes = encoded.value_bytes(entry);
            // In a table that references itself, the key that the change removes from the row is still in the
            // store, but it cannot be the row's parent.
            let is_child = self.foreign_keys[at % stride - own].side == ForeignKeySide::Child;
            let old_entries = encoded.entries()[at - at % stride..][..own].iter().step_by(2);
            let mut old_keys = old_entries.filter(|old| old.present).map(|old| encoded.key(old));
            let removed = old_keys.find(|key| is_child && key.starts_with(&prefix));
            let options = ScanOptions {
                key_only: true,
                limit: if removed.is_some() { 2 } else { 1 },
                ..ScanOptions::default()
            };
            let mut scan = txn.scan_at(KeyRange::prefix(&prefix), ts, options)?;
            while scan.next_batch(&mut batch).await? {
                if batch.iter().any(|(key, _)| Some(key) != removed) {
                    found.push(*at);
                    break;
                }
            }
        }
        Ok(found)
    }
}

/// Takes shared locks on parent keys.
pub(super) async fn lock_parents(
    txn: &Transaction,
    keys: &[Bytes],
    options: WriteOptions<'_>,
) -> Result<LockedKeys> {
    let lock = |wait| txn.lock_as(LockKind::Shared, keys.to_vec(), options.for_update_ts, wait);
    if txn.store().has_range_locks() && !options.wait.is_zero() {
        if let Some(locked) = none_if_busy(lock(Duration::ZERO).await)? {
            return Ok(locked);
        }
        // Another transaction's lock on the gap of a missing parent blocks a key lock, but not a range lock.
        for key in keys {
            let request = RangeLockRequest {
                start_ts: txn.start_ts(),
                range: &KeyRange::point(&key[..]),
                reverse: false,
                kind: LockKind::Shared,
                acquire: true,
                next_keys: &[],
                gap_wait: GapWait::Never,
            };
            if txn.locker().lock_range(&request).await?.is_some() {
                break;
            }
        }
    }
    Ok(lock(options.wait).await?)
}

/// The results of a batch's foreign key lookups in parent and child tables.
#[derive(Default)]
pub(super) struct ForeignKeyLookups {
    /// The locked parent keys and their values.
    rows: CurrentKeyValues,
    /// The batch positions of the prefix lookups that found a match in the other table.
    found: Vec<usize>,
}

impl RowChangeWriter<'_> {
    /// Returns the outcome for the first foreign key that the row change violates, if any. `first` is the
    /// position of the row's first entry in the encoded batch.
    pub(super) fn find_foreign_key_violation(
        &self,
        txn: &Transaction,
        lookups: &ForeignKeyLookups,
        first: usize,
        is_duplicate: bool,
    ) -> Option<RowOutcome> {
        let own = self.writer.own_entries();
        let (own_entries, foreign_key_entries) = self.entries.split_at(own);
        for (at, (link, entry)) in self
            .writer
            .foreign_keys
            .iter()
            .zip(foreign_key_entries)
            .enumerate()
        {
            // InnoDB finds a duplicate after it has checked the children, but before it checks the parents.
            if !entry.present || (is_duplicate && link.side == ForeignKeySide::Child) {
                continue;
            }
            let found = lookups.found.binary_search(&(first + own + at)).is_ok();
            if link.side != ForeignKeySide::Child {
                if found && link.forbids(self.change.new.is_none()) {
                    return Some(RowOutcome::Referenced {
                        child: link.other.table,
                        foreign_key: link.foreign_key,
                    });
                }
                continue;
            }
            let key = self.encoded.key(entry);
            let parent_exists = match entry.distinct {
                false => found,
                true => match txn.buffered(key) {
                    Some(written) => written.is_some(),
                    None => lookups.rows.get(key).is_some(),
                },
            };
            // With a self-referencing foreign key, a row may be its own parent, so also compare the
            // referenced key with the row's own keys.
            let prefix = match entry.distinct {
                true => key,
                false => self.encoded.value(entry),
            };
            let is_own = |is_new: bool| {
                let mut entries = own_entries.iter().skip(usize::from(is_new)).step_by(2);
                entries.any(|own| own.present && self.encoded.key(own).starts_with(prefix))
            };
            // A row may reference its own new key, but not an old key that this change removes.
            if (!parent_exists || (entry.distinct && is_own(false))) && !is_own(true) {
                return Some(RowOutcome::NoParent {
                    foreign_key: link.foreign_key,
                });
            }
        }
        None
    }
}
