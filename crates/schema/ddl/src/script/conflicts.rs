//! The rows that a rollback or an undo could not restore. They stay in the journal until they have been restored or
//! the job is purged.
//!
//! Each row is stored as an entry of its own, under the table's first id and the row's key. It describes what remains
//! to be reverted of all the job's changes to that row.

use bytes::Bytes;
use ilmenite_alter::Result;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_store::{Check, KeyRange, ScanOptions, Transaction, rows};

use super::entry::{JournalEntry, RowChanges};
use super::journal::{Journal, JournalWrite, body_key};

/// The number of conflicts that are read together.
const PAGE_ROWS: usize = 256;
/// The kinds of key of the two parts of an entry.
const PARTS: [u8; 2] = *b"cn";

/// The first id of a row's table, and the row's key.
pub type ConflictKey = (TableId, Bytes);

fn part_key(job: i64, part: u8, (table, key): &ConflictKey) -> Bytes {
    [&body_key(job, part, &[*table as u64])[..], key].concat().into()
}

impl Journal {
    /// Returns the stored conflict of each of `keys`, if it has one.
    pub async fn conflicts_of(&self, keys: &[ConflictKey]) -> Result<Vec<Option<RowChanges>>> {
        let parts = keys
            .iter()
            .flat_map(|key| PARTS.map(|part| part_key(self.run.journal, part, key)));
        let parts = Vec::from_iter(parts);
        let values = self
            .store
            .batch_get(&parts, self.store.timestamp().await?)
            .await?;
        let decode = |(keys, values): (&[Bytes], &[Option<Bytes>])| {
            if values[0].is_none() {
                return Ok(None);
            }
            JournalEntry::decode(&keys[0], values[0].clone(), values[1].clone())?
                .into_rows()
                .map(Some)
        };
        parts.chunks(2).zip(values.chunks(2)).map(decode).collect()
    }

    /// Returns the next conflicts after the one with the key `after`. The list is empty at the end.
    pub async fn conflicts_after(
        &self,
        after: Option<&ConflictKey>,
    ) -> Result<Vec<(ConflictKey, RowChanges)>> {
        let prefix = body_key(self.run.journal, PARTS[0], &[]);
        let mut range = KeyRange::prefix(&prefix);
        if let Some(after) = after {
            range.start = [&part_key(self.run.journal, PARTS[0], after)[..], &[0]]
                .concat()
                .into();
        }
        let options = ScanOptions {
            key_only: true,
            limit: PAGE_ROWS,
            ..ScanOptions::default()
        };
        let found = rows::pairs_at(&self.store, range, self.store.timestamp().await?, options).await?;
        let keys = Vec::from_iter(found.iter().filter_map(|(key, _)| {
            let (table, row) = key[prefix.len()..].split_first_chunk()?;
            Some((TableId::from_be_bytes(*table), Bytes::copy_from_slice(row)))
        }));
        let conflicts = self.conflicts_of(&keys).await?;
        Ok(keys
            .into_iter()
            .zip(conflicts)
            .filter_map(|(key, conflict)| Some((key, conflict?)))
            .collect())
    }
}

impl JournalWrite {
    /// Stores a conflict, whose only row is encoded in the definition `table`. No other may have its key.
    pub fn put_conflict(
        &mut self,
        txn: &mut Transaction,
        table: &TableInfo,
        conflict: RowChanges,
    ) -> Result<()> {
        self.store_definition(txn, table)?;
        let key = (table.first_id(), conflict.rows[0].key.clone());
        for (part, value) in PARTS.into_iter().zip(JournalEntry::Rows(conflict).encode()?) {
            txn.put(part_key(self.job, part, &key), value, Check::None)?;
        }
        self.head.conflicts += 1;
        Ok(())
    }

    pub fn remove_conflict(&mut self, txn: &mut Transaction, key: &ConflictKey) -> Result<()> {
        for part in PARTS {
            txn.delete(part_key(self.job, part, key), Check::None)?;
        }
        self.head.conflicts = self.head.conflicts.saturating_sub(1);
        Ok(())
    }
}
