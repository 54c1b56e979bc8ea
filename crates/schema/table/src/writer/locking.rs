//! Locks the keys that a batch of row changes touches, and reads their current values.

use bytes::Bytes;
use ilmenite_codec::encode_record_key;
use ilmenite_store::{Check, Transaction, TxnMode};

use super::TableWriter;
use super::foreign_key::ForeignKeySide;
use crate::batch::EncodedRowBatch;
use crate::change::{RowChange, WriteOptions};
use crate::error::Result;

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

    /// Locks the batch's record keys and unique index keys against concurrent writes, and returns the latest
    /// value of each. `stored` holds the old rows.
    pub(super) async fn lock(
        &self,
        txn: &mut Transaction,
        encoded: &EncodedRowBatch,
        stored: &[Option<Bytes>],
        options: WriteOptions<'_>,
    ) -> Result<CurrentKeyValues> {
        let mut keys = Vec::new();
        let mut read = Vec::new();
        let mut locks = txn.mode() == TxnMode::Pessimistic;
        for (entries, stored) in encoded.entries().chunks_exact(self.stride()).zip(stored) {
            if !locks
                && entries[0].present
                && let Some(stored) = stored
            {
                read.push((encoded.key_bytes(&entries[0]), stored.clone()));
            }
            let inserted_row = !entries[0].present;
            let (entries, tied) = entries.split_at(self.own_entries());
            for (tie, entry) in self.ties.iter().zip(tied) {
                if entry.present && tie.side != ForeignKeySide::Child {
                    // Lock a parent's key before searching for child rows that reference it.
                    keys.push(encoded.key_bytes(entry));
                    locks = true;
                }
            }
            for (i, entry) in entries.iter().enumerate() {
                let needed = match i {
                    0 | 1 => !(self.generated_handle && inserted_row),
                    // Only unique index keys need a lock. Keys that contain the handle are covered by the
                    // row's lock.
                    _ => entry.distinct && self.indexes[i / 2 - 1].unique,
                };
                if entry.present && needed {
                    keys.push(encoded.key_bytes(entry));
                }
            }
        }
        for pair in encoded.pairs() {
            let entries = [&pair.old, &pair.new].into_iter();
            let needed =
                entries.filter(|entry| entry.present && entry.distinct && self.indexes[pair.index].unique);
            keys.extend(needed.map(|entry| encoded.key_bytes(entry)));
        }
        // Lock rows before their unique keys, although index keys sort first. Otherwise a transaction waiting
        // for a row could hold keys that the row's lock holder needs, causing a deadlock.
        if txn.mode() == TxnMode::Pessimistic && self.indexes.iter().any(|index| index.unique) {
            let of_rows = encoded.entries().chunks_exact(self.stride());
            // Lock the old row's key, and also the new row's key unless its handle is generated and so cannot
            // conflict.
            let of_rows = of_rows.flat_map(|entries| &entries[..2 - usize::from(self.generated_handle)]);
            let of_rows = of_rows
                .filter(|entry| entry.present)
                .map(|entry| encoded.key_bytes(entry));
            let rows = read_current(txn, of_rows.collect(), options, true).await?;
            keys.retain(|key| rows.keys.binary_search(key).is_err());
            let others = read_current(txn, keys, options, true).await?;
            return Ok(others.with(rows.keys.into_iter().zip(rows.values)));
        }
        // An optimistic transaction reads a single snapshot, so rows that the statement has already read need
        // not be read again.
        if locks || options.for_update_ts != txn.start_ts() {
            return read_current(txn, keys, options, locks).await;
        }
        read.sort_unstable();
        read.dedup_by(|a, b| a.0 == b.0);
        keys.retain(|key| read.binary_search_by(|(known, _)| known.cmp(key)).is_err());
        let others = read_current(txn, keys, options, locks).await?;
        Ok(others.with(read.into_iter().map(|(key, value)| (key, Some(value)))))
    }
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
    Ok(CurrentKeyValues { keys, values })
}

/// Sorted keys and the values that they had before the batch was applied.
#[derive(Default)]
pub(super) struct CurrentKeyValues {
    pub keys: Vec<Bytes>,
    pub values: Vec<Option<Bytes>>,
}

impl CurrentKeyValues {
    /// Merges in more keys and values. The two sets of keys must be disjoint.
    fn with(self, read: impl Iterator<Item = (Bytes, Option<Bytes>)>) -> CurrentKeyValues {
        let mut all: Vec<_> = self.keys.into_iter().zip(self.values).chain(read).collect();
        all.sort_unstable();
        let (keys, values) = all.into_iter().unzip();
        CurrentKeyValues { keys, values }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Bytes> {
        let at = self.keys.binary_search_by(|k| k[..].cmp(key)).ok()?;
        self.values[at].clone()
    }
}

/// Returns the commit-time conflict check for a key. A pessimistic transaction needs none, because it holds
/// the key's lock.
pub(super) fn check(txn: &Transaction, absent: bool) -> Check {
    match (txn.mode(), absent) {
        (TxnMode::Pessimistic, _) => Check::None,
        (TxnMode::Optimistic, true) => Check::MustNotExist,
        (TxnMode::Optimistic, false) => Check::Unchanged,
    }
}
