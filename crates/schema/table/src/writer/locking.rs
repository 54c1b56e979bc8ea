//! Locks the keys that a batch of row changes touches, and reads their current values.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_codec::encode_record_key;
use ilmenite_store::{Check, Error as StoreError, LockKind, LockedKeys, Timestamp, Transaction, TxnMode};

use super::TableWriter;
use super::foreign_key::ForeignKeySide;
use crate::batch::{BatchEntry, EncodedRowBatch};
use crate::change::{DuplicateHandling, OldRow, RowChange, RowOutcome, WriteOptions};
use crate::error::{Error, Result};

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyUsage {
    /// The row change overwrites or deletes the record.
    Changed,
    /// The row change overwrites or deletes the index entry.
    ChangedEntry,
    /// The key is a parent's key, which is locked before the search for child rows that reference it.
    Referenced,
    /// The row is a duplicate if the key exists.
    Inserted,
    /// The record key of a generated handle. It is never reported as a duplicate, so the unique keys decide.
    Generated,
}

impl KeyUsage {
    fn is_new(&self) -> bool {
        matches!(self, KeyUsage::Inserted | KeyUsage::Generated)
    }
}

struct NeededKey {
    key: Bytes,
    usage: KeyUsage,
    /// The position of the row in its batch.
    row: usize,
}

impl TableWriter {
    /// Returns the stored value of each old row. Rows whose value the caller did not supply are read, and in
    /// a pessimistic transaction also locked.
    pub(super) async fn old_rows(
        &self,
        txn: &mut Transaction,
        changes: &[RowChange<'_>],
        options: WriteOptions<'_>,
    ) -> Result<Vec<Option<Bytes>>> {
        let mut stored: Vec<Option<Bytes>> = changes
            .iter()
            .map(|c| c.old.and_then(|old| old.stored.cloned()))
            .collect();
        let mut positions = Vec::new();
        let mut keys = Vec::new();
        for (position, change) in changes.iter().enumerate() {
            if let Some(old) = change.old.filter(|old| old.stored.is_none()) {
                let mut key = Vec::with_capacity(32);
                encode_record_key(old.table, old.handle.as_ref(), &mut key);
                positions.push(position);
                keys.push(Bytes::from(key));
            }
        }
        if keys.is_empty() {
            return Ok(stored);
        }
        // A row that appears twice in the batch is locked only once.
        let locks = txn.mode() == TxnMode::Pessimistic;
        let current = read_current(txn, keys.clone(), options, locks).await?;
        for (position, key) in positions.into_iter().zip(&keys) {
            stored[position] = current.get(key);
        }
        Ok(stored)
    }

    /// Returns the record keys and unique keys whose values decide whether the batch can be written, in the
    /// order in which InnoDB would lock them.
    fn needed_keys(&self, encoded: &EncodedRowBatch, mode: TxnMode) -> Vec<NeededKey> {
        let mut needed = Vec::new();
        for (row, entries) in encoded.entries().chunks_exact(self.stride()).enumerate() {
            let mut add = |entry: &BatchEntry, usage| {
                if entry.present {
                    let key = encoded.key_bytes(entry);
                    needed.push(NeededKey { key, usage, row });
                }
            };
            let (entries, foreign_key_entries) = entries.split_at(self.own_entries());
            let (old_row, new_row) = (&entries[0], &entries[1]);
            let keeps_key = encoded.same_key(old_row, new_row);
            add(old_row, KeyUsage::Changed);
            for (link, entry) in self.foreign_keys.iter().zip(foreign_key_entries) {
                if link.side != ForeignKeySide::Child {
                    add(entry, KeyUsage::Referenced);
                }
            }
            // A generated handle cannot be in use, but it can be in a locked range.
            if !keeps_key && (old_row.present || !self.generated_handle) {
                add(new_row, KeyUsage::Inserted);
            } else if !keeps_key && mode == TxnMode::Pessimistic {
                add(new_row, KeyUsage::Generated);
            }
            for (index, old, new) in self.index_entries(entries, encoded.pairs_for_row(row)) {
                let is_same = index.unique && encoded.same_key(old, new);
                if !index.unique || (keeps_key && is_same && encoded.value(old) == encoded.value(new)) {
                    continue;
                }
                if old.distinct {
                    add(old, KeyUsage::ChangedEntry);
                }
                // An existing entry of a global or non-public index may be stale, and is then overwritten.
                if new.distinct && !is_same {
                    add(
                        new,
                        if index.global || index.is_pending_unique {
                            KeyUsage::ChangedEntry
                        } else {
                            KeyUsage::Inserted
                        },
                    );
                }
            }
        }
        needed
    }

    /// Locks the batch's record keys and unique index keys against concurrent writes, and returns the latest
    /// value of each. `stored` holds the old rows.
    ///
    /// Returns `None` if a batch of several rows would have to wait. The caller must then split the batch,
    /// because holding the locks of later rows during the wait could cause a deadlock that InnoDB lacks.
    pub(super) async fn lock(
        &self,
        txn: &mut Transaction,
        encoded: &EncodedRowBatch,
        stored: &[Option<Bytes>],
        options: WriteOptions<'_>,
    ) -> Result<Option<CurrentKeyValues>> {
        let needed = self.needed_keys(encoded, txn.mode());
        if txn.mode() == TxnMode::Pessimistic {
            if self.may_have_backfill {
                // A job rewrites a row even while it is locked.
                txn.locker().forget_values();
            }
            return match lock_without_waiting(txn, &needed, options).await? {
                None if stored.len() == 1 => Box::pin(lock_in_order(txn, needed, options)).await.map(Some),
                locked => Ok(locked),
            };
        }
        let only_inserts = needed.iter().all(|key| key.usage == KeyUsage::Inserted);
        // A duplicate takes precedence over a missing parent row.
        if txn.defers_key_checks() && only_inserts && !self.may_have_backfill && self.foreign_keys.is_empty()
        {
            return Ok(Some(CurrentKeyValues::default()));
        }
        let locks = needed.iter().any(|key| key.usage == KeyUsage::Referenced);
        let mut keys: Vec<Bytes> = needed.into_iter().map(|needed| needed.key).collect();
        // An optimistic transaction reads a single snapshot, so rows that the statement has already read need
        // not be read again.
        let mut read = Vec::new();
        if !locks && options.for_update_ts == txn.start_ts() {
            for (entries, stored) in encoded.entries().chunks_exact(self.stride()).zip(stored) {
                if entries[0].present && stored.is_some() {
                    read.push((encoded.key_bytes(&entries[0]), stored.clone()));
                }
            }
        }
        read.sort_unstable();
        read.dedup_by(|a, b| a.0 == b.0);
        keys.retain(|key| read.binary_search_by(|(known, _)| known.cmp(key)).is_err());
        Ok(Some(
            read_current(txn, keys, options, locks).await?.merged_with(read),
        ))
    }

    /// Reserves, during a lock batch, the locks for changing the existing rows in `outcomes`, and with `deletes` for
    /// deleting them.
    pub async fn reserve_duplicates(
        &self,
        txn: &Transaction,
        outcomes: &[RowOutcome],
        deletes: bool,
        options: WriteOptions<'_>,
    ) -> Result<()> {
        let rows = Vec::from_iter(outcomes.iter().filter_map(|outcome| match outcome {
            RowOutcome::Duplicate { existing, .. } => Some(existing),
            _ => None,
        }));
        let keys = rows.iter().map(|row| row.key().into()).collect();
        let Some(stored) = txn.locker().reserve(keys).await?.filter(|_| deletes) else {
            return Ok(());
        };
        let deletions = Vec::from_iter(rows.iter().zip(&stored).map(|(row, stored)| RowChange {
            old: Some(OldRow {
                table: row.table,
                handle: &row.handle,
                stored: stored.as_ref(),
            }),
            new: None,
        }));
        let encode = |partitions| self.encode(&deletions, &stored, &partitions, options, None);
        // The error of a row is reported when the statement reaches that row.
        if let Ok(encoded) = self.route_rows(&deletions, options).and_then(encode) {
            let keys = sorted_keys(self.needed_keys(&encoded, txn.mode()).iter());
            txn.locker().reserve(keys).await?;
        }
        Ok(())
    }

    /// Returns whether a statement that replaces or updates duplicates should do so in lock batches. Their spare locks
    /// could leave Lock records, which must not meet a job's ingest.
    pub fn batches_locks(&self, txn: &Transaction) -> bool {
        txn.mode() == TxnMode::Pessimistic && !txn.store().has_range_locks() && !self.may_have_backfill
    }

    /// Adjusts the locks of a batch in which some rows were refused. Of the index entries and new keys of a refused row,
    /// only the `violated` one stays locked, in shared mode unless the statement changes it.
    pub(super) async fn unlock_refused(
        &self,
        txn: &Transaction,
        (encoded, outcomes): (&EncodedRowBatch, &[RowOutcome]),
        mut current: CurrentKeyValues,
        mut violated: Vec<Bytes>,
        options: WriteOptions<'_>,
    ) -> Result<()> {
        let mut unused = std::mem::take(&mut current.acquired);
        let needed = self.needed_keys(encoded, txn.mode());
        let still_needed = sorted_keys(needed.iter().filter(|key| match key.usage {
            KeyUsage::Changed | KeyUsage::Referenced => true,
            KeyUsage::ChangedEntry => outcomes.get(key.row) == Some(&RowOutcome::Written),
            KeyUsage::Inserted | KeyUsage::Generated => false,
        }));
        violated.retain(|key| current.get(key).is_some());
        violated.sort_unstable();
        let is_violated = |key: &Bytes| violated.binary_search(key).is_ok();
        let downgrades = options.duplicates != DuplicateHandling::Change && txn.store().has_shared_locks();
        unused.retain(|key| {
            txn.buffered(key).is_none()
                && still_needed.binary_search(key).is_err()
                && (downgrades || !is_violated(key))
        });
        unused.extend(current.shared.into_iter().filter(|key| !is_violated(key)));
        txn.locker().unlock(&unused).await?;
        unused.retain(is_violated);
        let locked = txn
            .lock_as(LockKind::Shared, unused.clone(), Timestamp::MAX, options.wait)
            .await?;
        // The statement must run again if a duplicate was deleted between the two locks.
        match locked.values.iter().position(Option::is_none) {
            Some(at) => Err(write_conflict(txn, &unused[at])),
            None => Ok(()),
        }
    }
}

/// Returns the error that restarts the statement, because `key` has changed since the statement read it.
pub(super) fn write_conflict(txn: &Transaction, key: &[u8]) -> Error {
    let start_ts = txn.start_ts();
    StoreError::WriteConflict {
        key: key.to_vec(),
        start_ts,
        conflict_ts: start_ts,
    }
    .into()
}

fn sorted_keys<'n>(needed: impl Iterator<Item = &'n NeededKey>) -> Vec<Bytes> {
    let mut keys: Vec<Bytes> = needed.map(|needed| needed.key.clone()).collect();
    keys.sort_unstable();
    keys.dedup();
    keys
}

pub(super) fn none_if_busy(locked: ilmenite_store::Result<LockedKeys>) -> Result<Option<LockedKeys>> {
    match locked {
        Err(StoreError::LockNotAvailable { .. }) => Ok(None),
        locked => Ok(Some(locked?)),
    }
}

/// Locks all keys, or returns `None` if another transaction has locked one of them.
async fn lock_without_waiting(
    txn: &mut Transaction,
    needed: &[NeededKey],
    options: WriteOptions<'_>,
) -> Result<Option<CurrentKeyValues>> {
    let (ts, mut keys) = (options.for_update_ts, sorted_keys(needed.iter()));
    let (mut duplicates, mut shared) = (Vec::new(), LockedKeys::default());
    if options.duplicates == DuplicateHandling::Ignore && needed.iter().all(|key| key.usage.is_new()) {
        (duplicates, keys) = Box::pin(split_by_existence(txn, keys)).await?;
        let locking = txn.lock_as(LockKind::Shared, duplicates.clone(), ts, Duration::ZERO);
        let Some(locked) = none_if_busy(locking.await)? else {
            return Ok(None);
        };
        shared = locked;
    }
    if shared.values.iter().all(Option::is_some) {
        let locking = txn.lock_as(LockKind::Exclusive, keys.clone(), ts, Duration::ZERO);
        if let Some(LockedKeys { values, acquired }) = none_if_busy(locking.await)? {
            let current = CurrentKeyValues {
                keys,
                values,
                acquired,
                shared: shared.acquired,
            };
            txn.note_write_locks(current.acquired.iter().filter(|key| current.get(key).is_none()));
            return Ok(Some(
                current.merged_with(duplicates.into_iter().zip(shared.values).collect()),
            ));
        }
    }
    txn.locker().unlock(&shared.acquired).await?;
    Ok(None)
}

/// Returns the keys that exist now, and the other keys. It takes no locks, so the result is only a prediction.
async fn split_by_existence(txn: &Transaction, keys: Vec<Bytes>) -> Result<(Vec<Bytes>, Vec<Bytes>)> {
    let now = txn.store().timestamp().await?;
    let mut values = txn.batch_get_at(&keys, now).await?.into_iter();
    Ok(keys.into_iter().partition(|_| values.next().flatten().is_some()))
}

/// Locks the keys of one row one after another, up to the first duplicate.
async fn lock_in_order(
    txn: &mut Transaction,
    needed: Vec<NeededKey>,
    options: WriteOptions<'_>,
) -> Result<CurrentKeyValues> {
    let (mut current, mut read) = (CurrentKeyValues::default(), Vec::new());
    for NeededKey { key, usage, .. } in needed {
        let lock = |kind| txn.lock_as(kind, vec![key.clone()], options.for_update_ts, options.wait);
        let may_share = usage == KeyUsage::Inserted && options.duplicates != DuplicateHandling::Change;
        let mut value = None;
        if may_share && !split_by_existence(txn, vec![key.clone()]).await?.0.is_empty() {
            let mut shared = lock(LockKind::Shared).await?;
            value = shared.values.pop().flatten();
            if value.is_none() {
                // The row was deleted during the wait. Two inserters that both upgraded would deadlock.
                txn.locker().unlock(&shared.acquired).await?;
            }
        }
        if value.is_none() {
            let mut exclusive = lock(LockKind::Exclusive).await?;
            value = exclusive.values.pop().flatten();
            txn.note_write_locks(exclusive.acquired.iter().filter(|_| value.is_none()));
            current.acquired.append(&mut exclusive.acquired);
        }
        if usage == KeyUsage::Generated && value.is_some() {
            ilmenite_base::mark("waiting insert finds its row id in use");
        }
        let is_duplicate = usage == KeyUsage::Inserted && value.is_some();
        read.push((key, value));
        if is_duplicate {
            break;
        }
    }
    Ok(current.merged_with(read))
}

/// Reads keys, and locks them if `locks` is set. The keys are sorted so that all statements acquire locks in
/// the same order.
async fn read_current(
    txn: &mut Transaction,
    mut keys: Vec<Bytes>,
    options: WriteOptions<'_>,
    locks: bool,
) -> Result<CurrentKeyValues> {
    keys.sort_unstable();
    keys.dedup();
    if keys.is_empty() {
        return Ok(CurrentKeyValues::default());
    }
    let values = match locks {
        true => {
            txn.lock(keys.clone(), options.for_update_ts, options.wait)
                .await?
        }
        false => txn.batch_get(&keys).await?,
    };
    Ok(CurrentKeyValues {
        keys,
        values,
        ..CurrentKeyValues::default()
    })
}

/// Sorted keys and the values that they had before the batch was applied.
#[derive(Default)]
pub(super) struct CurrentKeyValues {
    pub keys: Vec<Bytes>,
    pub values: Vec<Option<Bytes>>,
    /// The keys that the batch has newly locked in exclusive mode.
    pub acquired: Vec<Bytes>,
    /// The expected duplicates that the batch has newly locked in shared mode.
    pub shared: Vec<Bytes>,
}

impl CurrentKeyValues {
    /// Merges in more keys and values.
    fn merged_with(self, more: Vec<(Bytes, Option<Bytes>)>) -> CurrentKeyValues {
        if more.is_empty() {
            return self;
        }
        let mut all: Vec<_> = self.keys.into_iter().zip(self.values).chain(more).collect();
        all.sort_unstable();
        let (keys, values) = all.into_iter().unzip();
        CurrentKeyValues { keys, values, ..self }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Bytes> {
        let at = self.keys.binary_search_by(|k| k[..].cmp(key)).ok()?;
        self.values[at].clone()
    }
}

/// Returns the commit-time conflict check for a key. A pessimistic transaction needs none, because it holds
/// the key's lock.
pub(super) fn commit_check(txn: &Transaction, absent: bool) -> Check {
    match (txn.mode(), absent) {
        (TxnMode::Pessimistic, _) => Check::None,
        (TxnMode::Optimistic, true) => Check::MustNotExist,
        (TxnMode::Optimistic, false) => Check::Unchanged,
    }
}
