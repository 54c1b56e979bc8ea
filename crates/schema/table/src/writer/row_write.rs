//! Checks one row change of a batch against the current data, then writes the row and its index entries.

use bytes::Bytes;
use ilmenite_catalog::TableId;
use ilmenite_codec::Handle;
use ilmenite_store::{Check, Transaction};

use super::locking::{CurrentKeyValues, commit_check, write_conflict};
use super::{IndexWriter, TableWriter};
use crate::batch::{BatchEntry, EncodedRowBatch, MultiValuedEntryPair};
use crate::change::{OldRow, RowChange, RowId, RowOutcome};
use crate::error::Result;
use crate::row_moves::note_moved_row;
use crate::unique_key_notes::{NOTE_PREFIX, append_note};

/// The state needed to check and write one row change.
pub(super) struct RowChangeWriter<'a> {
    pub writer: &'a TableWriter,
    pub encoded: &'a EncodedRowBatch,
    pub current: &'a CurrentKeyValues,
    pub entries: &'a [BatchEntry],
    /// The row's entries in multi-valued indexes.
    pub pairs: &'a [MultiValuedEntryPair],
    pub change: &'a RowChange<'a>,
    /// The id of the new row's partition, or of the table if it is not partitioned.
    pub physical_id: TableId,
}

impl TableWriter {
    /// Iterates over a row's old and new entries in each index.
    pub(super) fn index_entries<'e>(
        &'e self,
        entries: &'e [BatchEntry],
        pairs: &'e [MultiValuedEntryPair],
    ) -> impl Iterator<Item = (&'e IndexWriter, &'e BatchEntry, &'e BatchEntry)> {
        let single = self.indexes.iter().zip(entries[2..].as_chunks::<2>().0);
        let multi_valued = pairs
            .iter()
            .map(|pair| (&self.indexes[pair.index], &pair.old, &pair.new));
        single
            .map(|(index, pair)| (index, &pair[0], &pair[1]))
            .chain(multi_valued)
    }
}

impl RowChangeWriter<'_> {
    /// Appends the index keys that `write` changes without having read and locked them.
    pub(super) fn add_blind_writes(&self, keys: &mut Vec<Bytes>) {
        let encoded = self.encoded;
        for (index, old, new) in self.index_entries() {
            if !encoded.same_key(old, new) || encoded.value(old) != encoded.value(new) {
                let is_blind = |entry: &&BatchEntry| entry.present && !(index.unique && entry.distinct);
                keys.extend(
                    [old, new]
                        .into_iter()
                        .filter(is_blind)
                        .map(|entry| encoded.key_bytes(entry)),
                );
            }
        }
    }

    /// Returns the stored encoding of the new row.
    pub(super) fn new_row(&self) -> Bytes {
        self.encoded.value_bytes(&self.entries[1])
    }

    pub(super) fn index_entries(&self) -> impl Iterator<Item = (&IndexWriter, &BatchEntry, &BatchEntry)> {
        self.writer.index_entries(self.entries, self.pairs)
    }

    /// Returns the key's current value: the transaction's own write if there is one, otherwise the committed
    /// value.
    fn current_value(&self, txn: &Transaction, entry: &BatchEntry) -> Option<Bytes> {
        let key = self.encoded.key(entry);
        match txn.buffered(key) {
            Some(own) => own,
            None => self.current.get(key),
        }
    }

    /// Fails with a write conflict if the row has changed since the statement read it. This is required
    /// because the index entries to remove are computed from the version that was read.
    pub(super) fn check_unchanged(&self, txn: &Transaction, stored: Option<&Bytes>) -> Result<()> {
        let record = &self.entries[0];
        if !record.present || self.current_value(txn, record).as_ref() == stored {
            return Ok(());
        }
        Err(write_conflict(txn, self.encoded.key(record)))
    }

    pub(super) fn find_duplicate(&self, txn: &Transaction) -> Result<Option<RowOutcome>> {
        let Some(new) = self.change.new else {
            return Ok(None);
        };
        let (old_record, new_record) = (&self.entries[0], &self.entries[1]);
        let moved = !self.encoded.same_key(old_record, new_record);
        let generated = self.writer.generated_handle && self.change.old.is_none();
        if moved && !generated && self.current_value(txn, new_record).is_some() {
            return Ok(Some(RowOutcome::Duplicate {
                index: None,
                existing: RowId {
                    table: self.physical_id,
                    handle: new.handle.clone(),
                },
            }));
        }
        for (index, old_entry, new_entry) in self.index_entries() {
            if !index.unique || !new_entry.present || !new_entry.distinct {
                continue;
            }
            if !moved && self.encoded.same_key(old_entry, new_entry) {
                // The row already had this key, so the change cannot introduce a new duplicate.
                continue;
            }
            let Some(value) = self.current_value(txn, new_entry) else {
                continue;
            };
            let existing = index.codec.row_of(self.encoded.key(new_entry), &value)?;
            if self.is_in_dropped_partition(index, &existing) {
                continue;
            }
            let is_same_row = |old: OldRow<'_>| old.table == existing.table && *old.handle == existing.handle;
            if !self.change.old.is_some_and(is_same_row) {
                return Ok(Some(RowOutcome::Duplicate {
                    index: Some(index.id),
                    existing,
                }));
            }
        }
        Ok(None)
    }

    pub(super) fn write(&self, txn: &mut Transaction, note: &mut Vec<u8>) -> Result<()> {
        let (old_record, new_record) = (&self.entries[0], &self.entries[1]);
        if old_record.present && !self.encoded.same_key(old_record, new_record) {
            txn.delete(self.encoded.key_bytes(old_record), commit_check(txn, false))?;
            if new_record.present {
                for record in [old_record, new_record] {
                    note_moved_row(txn, &self.writer.table, self.encoded.key(record))?;
                }
            }
        }
        if new_record.present {
            let fresh = !self.encoded.same_key(old_record, new_record);
            let (key, value) = (
                self.encoded.key_bytes(new_record),
                self.encoded.value_bytes(new_record),
            );
            txn.put(key, value, commit_check(txn, fresh))?;
        }
        for (index, old, new) in self.index_entries() {
            self.write_index(txn, index, old, new, note)?;
        }
        Ok(())
    }

    fn write_index(
        &self,
        txn: &mut Transaction,
        index: &IndexWriter,
        old: &BatchEntry,
        new: &BatchEntry,
        note: &mut Vec<u8>,
    ) -> Result<()> {
        let check = |txn: &Transaction, entry: &BatchEntry, absent: bool| {
            if index.unique && entry.distinct {
                commit_check(txn, absent)
            } else {
                Check::None
            }
        };
        if self.encoded.same_key(old, new) {
            // If the index entry's key and value are both unchanged, it still points to the same row, so
            // there is nothing to write.
            if self.encoded.value(old) == self.encoded.value(new) {
                return Ok(());
            }
            if self.owns_entry(txn, index, new)? {
                let check = check(txn, new, false);
                txn.put(self.encoded.key_bytes(new), self.encoded.value_bytes(new), check)?;
            }
        } else {
            if old.present && self.owns_entry(txn, index, old)? {
                let check = check(txn, old, false);
                txn.delete(self.encoded.key_bytes(old), check)?;
            }
            if new.present {
                // Look up whether the entry exists only for unique index keys, because other index keys get
                // no conflict check at commit.
                let is_absent = index.unique && new.distinct && self.current_value(txn, new).is_none();
                let check = check(txn, new, is_absent);
                txn.put(self.encoded.key_bytes(new), self.encoded.value_bytes(new), check)?;
            }
        }
        if index.writes_notes {
            for (entry, row) in [old, new].into_iter().zip(self.rows()) {
                if let (true, true, Some((table, handle))) = (entry.present, entry.distinct, row) {
                    // A note names its row, whose lock therefore protects it.
                    txn.stage_with_rows(NOTE_PREFIX);
                    note.clear();
                    let index_ids = (self.writer.table.id, index.id);
                    let partition = index.global.then_some(table);
                    append_note(
                        index_ids,
                        self.encoded.key(entry),
                        partition,
                        handle.as_ref(),
                        note,
                    );
                    txn.put(Bytes::copy_from_slice(note), Bytes::new(), Check::None)?;
                }
            }
        }
        Ok(())
    }

    /// Returns whether this row may overwrite or delete the index entry under its key. That is always allowed
    /// except in a non-public unique index, where the key must be unused or point to this row.
    fn owns_entry(&self, txn: &Transaction, index: &IndexWriter, entry: &BatchEntry) -> Result<bool> {
        if !index.is_pending_unique || !entry.distinct {
            return Ok(true);
        }
        let Some(value) = self.current_value(txn, entry) else {
            return Ok(true);
        };
        let holder = index.codec.row_of(self.encoded.key(entry), &value)?;
        let is_holder =
            |(table, handle): (TableId, &Handle)| table == holder.table && *handle == holder.handle;
        Ok(self.is_in_dropped_partition(index, &holder) || self.rows().into_iter().flatten().any(is_holder))
    }

    /// Returns the partition and handle of the old row and of the new row.
    fn rows(&self) -> [Option<(TableId, &Handle)>; 2] {
        [
            self.change.old.map(|old| (old.table, old.handle)),
            self.change.new.map(|new| (self.physical_id, new.handle)),
        ]
    }

    /// Returns whether a global index entry points to a row in a dropped partition. Such entries are deleted
    /// asynchronously, and count as unused until then.
    fn is_in_dropped_partition(&self, index: &IndexWriter, row: &RowId) -> bool {
        let partitioner = self.writer.partitioner.as_ref().filter(|_| index.global);
        partitioner.is_some_and(|partitioner| partitioner.position_of(row.table).is_none())
    }
}
