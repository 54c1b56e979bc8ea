//! Connects a script job's session to the job's journal.
//!
//! - `JournalRecorder` adds the changed rows and the job's next checkpoint to each commit of the session.
//!   `orphans` finds those whose revert must ignore their children.
//! - `revert` restores the rows of one recorded transaction, and `row_restorer` those of one table.
//! - `saved_session` stores the session's state, so that another node can continue the job.

mod orphans;
mod revert;
mod row_images;
mod row_restorer;
mod saved_session;

use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{SchemaView, TableId, TableRef};
use ilmenite_codec::key::record_range;
use ilmenite_ddl::{Journal, JournalWrite, RowImages, ScriptState};
use ilmenite_error::{Error, Result};
use ilmenite_store::{KeyRange, Timestamp, Transaction};
use parking_lot::Mutex;

pub use revert::revert_transaction;
pub use saved_session::SavedSession;

/// The number of rows whose old values are read together.
const ROWS_PER_READ: usize = 1024;
/// The size at which the rows continue in another entry.
const ENTRY_BYTES: usize = 512 << 10;

pub struct JournalRecorder {
    pub journal: Journal,
    /// The table and the record keys to which the outermost UPDATE or DELETE is restricted.
    pub batch: Option<(TableId, KeyRange)>,
    /// The state that the next commit stores.
    pub next_state: Mutex<Option<ScriptState>>,
    /// The value of `foreign_key_checks` in the last statement.
    pub(crate) checks_foreign_keys: bool,
}

impl JournalRecorder {
    pub fn new(journal: Journal) -> Box<JournalRecorder> {
        Box::new(JournalRecorder {
            journal,
            batch: None,
            next_state: Mutex::default(),
            checks_foreign_keys: true,
        })
    }

    /// Adds the journal's entries to a transaction that is about to commit, and that uses `tables`.
    pub(crate) async fn record(
        &self,
        txn: &mut Transaction,
        view: &SchemaView,
        tables: Vec<TableRef>,
    ) -> Result<()> {
        let state = self.next_state.lock().take();
        if state.is_none() && txn.is_read_only() {
            return Ok(());
        }
        // A written row is locked, or its change makes the commit fail. Its newest version is therefore its old one.
        let (mut write, ts) = (self.journal.open().await?, txn.store().timestamp().await?);
        for table in tables.iter().filter(|table| !table.ends_with_transaction) {
            for id in table.physical_ids() {
                let (start, end) = record_range(id);
                self.record_range(txn, &mut write, (view, table), KeyRange::new(start, end), ts)
                    .await?;
            }
        }
        if let Some(state) = state {
            write.head.state = state;
        }
        write.finish(txn)?;
        Ok(())
    }

    async fn record_range(
        &self,
        txn: &mut Transaction,
        write: &mut JournalWrite,
        (view, table): (&SchemaView, &TableRef),
        mut rest: KeyRange,
        ts: Timestamp,
    ) -> Result<()> {
        loop {
            let (keys, new): (Vec<Bytes>, Vec<_>) =
                txn.first_writes(&rest, ROWS_PER_READ)?.into_iter().unzip();
            let Some(last) = keys.last() else {
                return Ok(());
            };
            rest.start = [&last[..], &[0]].concat().into();
            let old = txn.store().batch_get(&keys, ts).await?;
            let rows = keys
                .into_iter()
                .zip(old)
                .zip(new)
                .map(|((key, old), new)| RowImages { key, old, new });
            let (mut entry, mut bytes) = (Vec::new(), 0);
            for row in rows.filter(|row| row.old != row.new) {
                self.check_not_ahead(table, &row)?;
                let size = row.key.len() + row.old.iter().chain(&row.new).map(Bytes::len).sum::<usize>();
                if bytes + size > ENTRY_BYTES && !entry.is_empty() {
                    self.push(txn, write, (view, table), std::mem::take(&mut entry))
                        .await?;
                    bytes = 0;
                }
                bytes += size;
                entry.push(row);
            }
            if !entry.is_empty() {
                self.push(txn, write, (view, table), entry).await?;
            }
        }
    }

    async fn push(
        &self,
        txn: &mut Transaction,
        write: &mut JournalWrite,
        (view, table): (&SchemaView, &TableRef),
        mut rows: Vec<RowImages>,
    ) -> Result<()> {
        // The search costs a read for each row, so it is made only for the orphans that the job itself may have left.
        if self.checks_foreign_keys
            && write.head.first_unchecked.is_some()
            && !table.foreign_keys.referred_by.is_empty()
        {
            let adopting = orphans::take_adopting_rows(txn.store(), view, table, &mut rows).await?;
            if !adopting.is_empty() {
                write.push_rows(txn, table, false, adopting)?;
            }
        }
        if !rows.is_empty() {
            write.push_rows(txn, table, self.checks_foreign_keys, rows)?;
        }
        Ok(txn.spill_large().await?)
    }

    /// Fails if a trigger has moved a row to where a later batch would change it again.
    fn check_not_ahead(&self, table: &TableRef, row: &RowImages) -> Result<()> {
        match &self.batch {
            Some((id, keys)) if *id == table.id && row.old.is_none() && !keys.contains(&row.key) => {
                Err(Error::other(
                    ErrorClass::User,
                    format!(
                        "cannot change table {} in batches, because a trigger moves its rows to other keys",
                        table.name
                    ),
                ))
            }
            _ => Ok(()),
        }
    }
}
