//! Connects a script job's session to the job's journal.
//!
//! - `JournalRecorder` adds the changed rows and the job's next checkpoint to each commit of the session.
//!   `orphans` finds those whose revert must ignore their children, and `short_images` omits the unchanged columns.
//! - `saved_session` stores the session's state, so that another node can continue the job.

mod orphans;
mod row_images;
mod saved_session;
mod short_images;

use std::sync::Arc;

use ilmenite_catalog::{Catalog, SchemaVersion, TableRef};
use ilmenite_codec::key::record_range;
use ilmenite_ddl::{Journal, JournalWrite, RowChanges, ScriptState};
use ilmenite_error::Result;
use ilmenite_executor::{BackfillBatch, SharedResults};
use ilmenite_store::cluster_version::SAFE_DEFAULTS;
use ilmenite_store::{KeyChange, KeyRange, Timestamp, Transaction};
use ilmenite_table::{RowMoves, moves_rows};
use parking_lot::Mutex;

use crate::summary::recorder::DigestedPlan;

pub use row_images::decode_image;
pub use saved_session::SavedSession;
pub use short_images::{ShortImages, ValueDigest};

/// The size at which the rows continue in another entry.
const ENTRY_BYTES: usize = 512 << 10;

pub struct JournalRecorder {
    pub journal: Journal,
    /// Whether the journal gets the changed rows, which a rollback needs, or only the checkpoints.
    pub records_rows: bool,
    /// The part of a backfill that the outermost statement runs.
    pub batch: Option<Arc<BackfillBatch>>,
    pub batch_plan: Option<BatchPlan>,
    /// The first AUTO_INCREMENT value that the last batch has generated.
    pub generated_id: Option<u64>,
    /// The state that the next commit stores.
    pub next_state: Mutex<Option<ScriptState>>,
    /// The value of `foreign_key_checks` in the last statement.
    pub(crate) checks_foreign_keys: bool,
}

/// The plan that a backfill's batches share until the schema changes.
#[derive(Clone)]
pub struct BatchPlan {
    pub(crate) version: SchemaVersion,
    pub(crate) plan: Arc<DigestedPlan>,
    pub(crate) results: Arc<SharedResults>,
}

impl JournalRecorder {
    pub fn new(journal: Journal) -> Box<JournalRecorder> {
        Box::new(JournalRecorder {
            journal,
            records_rows: true,
            batch: None,
            batch_plan: None,
            generated_id: None,
            next_state: Mutex::default(),
            checks_foreign_keys: true,
        })
    }

    /// Returns a recorder for the commit of the session's present transaction alone.
    pub(crate) fn split_off(&self) -> Box<JournalRecorder> {
        let mut other = JournalRecorder::new(self.journal.clone());
        other.records_rows = self.records_rows;
        other.checks_foreign_keys = self.checks_foreign_keys;
        *other.next_state.get_mut() = self.next_state.lock().take();
        other
    }

    /// Adds the journal's entries to a transaction that is about to commit, and that uses `tables`.
    pub(crate) async fn record(
        &self,
        txn: &mut Transaction,
        catalog: &Catalog,
        tables: Vec<TableRef>,
    ) -> Result<()> {
        let state = self.next_state.lock().take();
        if state.is_none() && txn.is_read_only() {
            return Ok(());
        }
        // A written row is locked, or its change makes the commit fail. Its newest version is therefore its old one.
        let (mut write, ts) = (self.journal.open().await?, txn.store().timestamp().await?);
        for table in tables
            .iter()
            .filter(|table| self.records_rows && !table.ends_with_transaction)
        {
            self.record_table(txn, &mut write, (catalog, table), ts).await?;
        }
        if let Some(state) = state {
            write.head.state = state;
        }
        write.finish(txn)?;
        Ok(())
    }

    async fn record_table(
        &self,
        txn: &mut Transaction,
        write: &mut JournalWrite,
        (catalog, table): (&Catalog, &TableRef),
        ts: Timestamp,
    ) -> Result<()> {
        let (mut header, mut shortener) = (RowChanges::new(table, self.checks_foreign_keys), None);
        for (start, end) in Vec::from_iter(table.physical_ids().map(record_range)) {
            let mut rest = KeyRange::new(start, end);
            while let Some(mut rows) = txn.next_changes(&mut rest, ts).await? {
                if header.row_moves.is_none() {
                    header.moves_rows = moves_rows(txn, table)?;
                    let earlier = RowMoves::read(txn.store(), table).await?.count();
                    header.row_moves = Some(earlier.wrapping_add(header.moves_rows.into()));
                    header.times = Some((txn.start_ts(), ts));
                    if !header.moves_rows && catalog.has_version(SAFE_DEFAULTS).await? {
                        shortener = ShortImages::new(table)?;
                    }
                }
                // After a move, equal values can belong to different rows.
                rows.retain(|row| header.moves_rows || row.old != row.new);
                // The search costs a read for each row, so it is made only for the orphans that the job itself may
                // have left.
                if self.checks_foreign_keys
                    && write.head.first_unchecked.is_some()
                    && !table.foreign_keys.referred_by.is_empty()
                {
                    let adopting =
                        orphans::take_adopting_rows(txn.store(), &catalog.view(), table, &mut rows).await?;
                    let unchecked = RowChanges {
                        checks_foreign_keys: false,
                        ..header.clone()
                    };
                    push_entries(txn, write, (table, &unchecked), adopting)?;
                }
                if let Some(shortener) = &shortener {
                    shortener.shorten(&mut rows, &[])?;
                }
                push_entries(txn, write, (table, &header), rows)?;
                write.write_ahead(catalog).await?;
            }
        }
        Ok(())
    }
}

fn push_entries(
    txn: &mut Transaction,
    write: &mut JournalWrite,
    (table, header): (&TableRef, &RowChanges),
    rows: Vec<KeyChange>,
) -> Result<()> {
    let mut rows = rows.into_iter().peekable();
    while rows.peek().is_some() {
        let (mut entry, mut bytes) = (header.clone(), 0);
        while let Some(row) = rows.next_if(|row| bytes == 0 || bytes + row.bytes() <= ENTRY_BYTES) {
            bytes += row.bytes();
            entry.rows.push(row);
        }
        write.push_rows(txn, table, entry)?;
    }
    Ok(())
}
