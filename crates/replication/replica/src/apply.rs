//! Applies the source's row events to the followed tables.
//!
//! A *batch* is one store transaction that holds whole source transactions and the position after them. A row
//! event takes these steps:
//!
//! 1. `pinned_tables` takes the metadata lock on its table, as DML does, so that online index builds stay
//!    correct. `target` compiles the table's definition, and `table_map` compares it with the source's.
//! 2. `event` decodes the rows, and `batch` buffers them.
//! 3. When the buffer is full or the batch commits, `prefetch` reads the keys that the buffered rows need in
//!    a few requests, and `search` finds the rows of tables without a key.
//! 4. `changes` applies the rows in the source's order, and compares the before images. `cascade` adds the
//!    referential actions that the source did not log, and `row_writer` passes each change to `TableWriter`.
//!
//! The source has validated the rows, so neither foreign keys nor CHECK constraints are checked. The applier
//! takes no row locks, because clients cannot write to followed tables.
//!
//! After any error the batch is void. The caller rolls back and, unless the error is about the data, applies
//! the same transactions again. That is also how a duplicate in a local unique index is handled: the batch
//! fails, `local_unique` takes the index out of service, and the next attempt succeeds.

mod batch;
mod cascade;
mod changes;
mod event;
mod local_unique;
mod pinned_tables;
mod prefetch;
mod row_writer;
mod search;
mod table_map;
mod target;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use ilmenite_binlog::{RowsEvent, TableMap};
use ilmenite_catalog::{TableId, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_session::NodeServices;
use ilmenite_store::Timestamp;

use crate::ApplyMode;
use crate::state::StateWrite;
use batch::Batch;
use pinned_tables::TargetCache;
use target::TargetTable;

/// Applies row events, one batch at a time.
pub(crate) struct Applier {
    engine: Arc<NodeServices>,
    targets: Arc<TargetCache>,
    /// The id under which the applier's metadata locks are listed.
    connection_id: u64,
    batch: Option<Batch>,
    position: Arc<str>,
}

fn no_batch() -> Error {
    Error::bug("the replica applied rows outside a batch")
}

impl Applier {
    /// `is_migrated` is whether a migration owns the channel.
    pub(crate) fn new(engine: Arc<NodeServices>, is_migrated: bool) -> Applier {
        Applier {
            connection_id: engine.next_connection_id(),
            engine,
            targets: Arc::new(TargetCache::new(is_migrated)),
            batch: None,
            position: "".into(),
        }
    }

    /// Sends the events of the source's table `source` to a private table, which is in no schema. The table's
    /// hidden row ids continue after `last_row_id`. Call it between batches.
    pub(crate) fn redirect(
        &mut self,
        source: TableId,
        database: &str,
        table: &TableRef,
        last_row_id: Arc<AtomicU64>,
    ) -> Result<()> {
        let mut target = TargetTable::new(database, table)?;
        // The restore has the source's own AUTO_INCREMENT counter.
        (target.private_row_id, target.auto_increment) = (Some(last_row_id), None);
        self.targets.redirect(source, target);
        Ok(())
    }

    pub(crate) async fn begin(&mut self) -> Result<()> {
        self.rollback().await;
        self.batch = Some(Batch::begin(&self.engine, &self.targets, self.connection_id).await?);
        Ok(())
    }

    /// Names the source transaction that the following events belong to, for reports.
    pub(crate) fn set_position(&mut self, position: &dyn Display) {
        self.position = position.to_string().into();
    }

    /// Adds a row event to the batch. Rows are buffered, so an error may concern an earlier event.
    pub(crate) async fn apply(
        &mut self,
        map: &Arc<TableMap>,
        rows: &RowsEvent,
        mode: ApplyMode,
    ) -> Result<()> {
        let batch = self.batch.as_mut().ok_or_else(no_batch)?;
        match batch.push(map, rows, mode, &self.position).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.abandon(error).await),
        }
    }

    /// Returns the size of the row data that the batch has received.
    pub(crate) fn batch_bytes(&self) -> usize {
        self.batch.as_ref().map_or(0, Batch::bytes)
    }

    /// Commits the batch together with `state`, and returns the commit timestamp.
    pub(crate) async fn commit(&mut self, state: StateWrite) -> Result<Timestamp> {
        let batch = self.batch.as_mut().ok_or_else(no_batch)?;
        if let Err(error) = Box::pin(batch.flush(true)).await {
            return Err(self.abandon(error).await);
        }
        let mut batch = self.batch.take().ok_or_else(no_batch)?;
        state.add_to(batch.transaction())?;
        // The commit runs in its own task, because the metadata locks must outlive a commit request even if
        // this future is dropped.
        let committed = tokio::spawn(batch.commit()).await;
        committed.map_err(|error| Error::bug(format!("the commit of replicated rows failed: {error}")))?
    }

    pub(crate) async fn rollback(&mut self) {
        if let Some(batch) = self.batch.take() {
            batch.rollback().await;
        }
    }

    /// Rolls back a batch that has failed with `error`, and returns the error to report.
    async fn abandon(&mut self, error: Error) -> Error {
        let Some(mut batch) = self.batch.take() else {
            return error;
        };
        let (has_lease, violation) = (batch.has_lease(), batch.take_violation());
        batch.rollback().await;
        // Without the lease, the batch may have used outdated definitions, so its findings mean nothing.
        if !has_lease {
            return Error::lease_lost();
        }
        match violation {
            Some(violation) => {
                let withdrawn = Box::pin(local_unique::withdraw(&self.engine, &violation)).await;
                withdrawn.err().unwrap_or(error)
            }
            None => error,
        }
    }
}
