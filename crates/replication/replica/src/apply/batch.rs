//! Buffers the row events of a batch, applies them, and commits the batch's transaction.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::try_join_all;
use ilmenite_base::ErrorClass;
use ilmenite_base::memory::MemoryTracker;
use ilmenite_binlog::{RowsEvent, TableMap};
use ilmenite_ddl::SkippedObject;
use ilmenite_error::{Error, Result};
use ilmenite_session::NodeServices;
use ilmenite_store::{Error as StoreError, LeaseEnd, Timestamp, Transaction, TxnMode};

use super::changes::apply_event;
use super::event::DecodedEvent;
use super::local_unique::Violation;
use super::pinned_tables::{PinnedTables, TargetCache};
use super::prefetch::prefetch;
use super::row_writer::RowWriter;
use super::search::RowSearch;
use crate::ApplyMode;

/// The size of the buffered events at which they are applied.
const BUFFER_BYTES: usize = 4 << 20;
/// The size that a buffered row counts for in addition to its data.
const ROW_BYTES: usize = 1 << 10;
/// The same for a row whose image lacks columns, because the stored row that is prefetched may be large.
const PARTIAL_ROW_BYTES: usize = 16 << 10;
/// The number of rows after which the applier lets other tasks run.
const ROWS_PER_YIELD: usize = 256;

/// One store transaction with the rows of any number of source transactions.
pub(super) struct Batch {
    engine: Arc<NodeServices>,
    writer: RowWriter,
    buffer: Vec<DecodedEvent>,
    buffer_bytes: usize,
    bytes: usize,
}

impl Batch {
    pub(super) async fn begin(
        engine: &Arc<NodeServices>,
        targets: &Arc<TargetCache>,
        connection_id: u64,
    ) -> Result<Batch> {
        let mut txn = Transaction::begin(&engine.store, TxnMode::Optimistic).await?;
        // A large transaction moves its writes to the store or to disk.
        let memory = Arc::new(MemoryTracker::new(connection_id));
        txn.count_memory(&memory);
        txn.allow_spilling(&engine.spill_dir, memory.quota_bytes());
        txn.set_limit_bytes(usize::MAX);
        txn.set_of_one_statement();
        let catalog = engine.catalog.clone();
        Ok(Batch {
            engine: engine.clone(),
            writer: RowWriter {
                tables: PinnedTables::new(catalog, targets.clone(), connection_id, txn.start_ts()),
                txn,
                searches: BTreeMap::new(),
                auto_ids: BTreeMap::new(),
                position: "".into(),
                deferred: Vec::new(),
                violation: None,
            },
            buffer: Vec::new(),
            buffer_bytes: 0,
            bytes: 0,
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn transaction(&mut self) -> &mut Transaction {
        &mut self.writer.txn
    }

    /// Returns whether the node has held its schema lease for as long as the batch has used tables.
    pub(super) fn has_lease(&self) -> bool {
        self.writer.tables.pins.lasted_until(self.writer.txn.start_ts())
    }

    pub(super) fn take_violation(&mut self) -> Option<Violation> {
        self.writer.violation.take()
    }

    pub(super) async fn push(
        &mut self,
        map: &Arc<TableMap>,
        rows: &RowsEvent,
        mode: ApplyMode,
        position: &Arc<str>,
    ) -> Result<()> {
        let (table, decoder) = match self.writer.tables.of_map(map).await {
            Ok(target) => target,
            Err(error) if error.class() == ErrorClass::User && self.is_sequence(map).await? => {
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let event = DecodedEvent::new(table, &decoder, rows, mode, position.clone())?;
        if event.rows.is_empty() {
            return Ok(());
        }
        let row_bytes = if event.is_full() {
            ROW_BYTES
        } else {
            PARTIAL_ROW_BYTES
        };
        self.buffer_bytes += rows.data_len() + event.rows.len() * row_bytes;
        self.bytes += rows.data_len();
        self.buffer.push(event);
        if self.buffer_bytes >= BUFFER_BYTES {
            Box::pin(self.flush(false)).await?;
        }
        Ok(())
    }

    /// Returns whether `map` names a sequence, which may be listed as skipped. MariaDB logs the state of a
    /// sequence as a row.
    async fn is_sequence(&mut self, map: &TableMap) -> Result<bool> {
        let skipped = self.engine.ddl.skipped_objects().await?;
        let is_it = |object: &SkippedObject| {
            object.kind == "SEQUENCE" && object.database == map.database && object.name == map.table
        };
        let view = self.engine.catalog.view();
        Ok(skipped.iter().any(is_it)
            || view
                .table(&map.database, &map.table)
                .is_some_and(|table| table.sequence.is_some()))
    }

    /// Applies the buffered events to the transaction. `is_last` means that no more events follow.
    pub(super) async fn flush(&mut self, is_last: bool) -> Result<()> {
        let writer = &mut self.writer;
        prefetch(writer, &self.buffer).await?;
        let mut rows = 0;
        for event in &self.buffer {
            apply_event(writer, event).await?;
            writer.txn.stage_large().await?;
            rows += event.rows.len();
            if rows >= ROWS_PER_YIELD {
                rows = 0;
                tokio::task::yield_now().await;
            }
        }
        writer.insert_deferred(!is_last).await?;
        writer.txn.clear_prefetched();
        writer.searches.values_mut().for_each(RowSearch::clear);
        self.buffer.clear();
        self.buffer_bytes = 0;
        Ok(())
    }

    /// Commits the transaction under the node's schema lease. The buffer must have been flushed.
    pub(super) async fn commit(self) -> Result<Timestamp> {
        let (engine, mut txn, mut pins) = (self.engine, self.writer.txn, self.writer.tables.pins);
        // The counters are raised first, so that they are ahead of the rows after any crash.
        let mut raises = Vec::new();
        for (table, greatest) in self.writer.auto_ids {
            raises.push(engine.catalog.rebase_auto_id(table, greatest));
        }
        try_join_all(raises).await?;
        let start_ts = txn.start_ts();
        let failed = |error| match error {
            // The batch found the key absent, so an index build or a former owner has written it since.
            StoreError::KeyExists { .. } => Error::write_conflict(start_ts, "unknown"),
            error => error.into(),
        };
        let written = engine.written_rows.before_commit(&txn);
        txn.before_commit().await.map_err(failed)?;
        let lease = pins.lease_end();
        let options = pins.commit_options()?;
        txn.set_lease(lease.clone());
        let committed = txn.commit(options).await;
        match &committed {
            Ok(_) => engine.written_rows.add(&written),
            Err(StoreError::CommitTooLate { .. }) => engine.catalog.lease_refused(),
            Err(StoreError::Undetermined(_)) => {
                let limit = LeaseEnd::extend(Some(&lease), options.max_commit_ts);
                pins.linger(&engine.store, start_ts, limit);
            }
            Err(_) => {}
        }
        committed.map_err(failed)
    }

    pub(super) async fn rollback(self) {
        if let Err(error) = self.writer.txn.rollback().await {
            tracing::warn!(%error, "cannot roll back a batch of replicated rows");
        }
    }
}
