//! Rolls the tables of a point-in-time recovery forward, from their starting rows to the target time.
//!
//! The tables are private until RESTORE adds them to the schema, so nothing else reads or writes them.
//!
//! - `batches` passes the archived row events to the applier, which compares every before image.
//! - `indexes` adapts the stored keys whenever a table gets its next definition. The rows stay as they are,
//!   because the archive has a new copy after every change that rewrites them.

mod batches;
mod indexes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_backup::log_archive::{Record, RecoveryPlan, TableHistory};
use ilmenite_backup::{Manifest, TableIdMapping};
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_catalog::{TableId, TableInfo, TableRef, stored_counters};
use ilmenite_error::{Error, Result};
use ilmenite_session::NodeServices;
use ilmenite_session::backup_error::archive_error;
use ilmenite_store::{StoreRef, Timestamp, Transaction, TxnMode};
use ilmenite_table::has_misplaced_row;
use tokio_util::sync::CancellationToken;

use batches::EventBatches;

/// The retries of one step after temporary errors of the store.
const RETRY: RetryPolicy = RetryPolicy {
    max_attempts: 100,
    max_elapsed: Duration::from_secs(300),
    base_delay: Duration::from_millis(50),
    max_delay: Duration::from_secs(5),
};

pub struct RecoveryOptions<'a> {
    /// The private ids under which the starting rows have been restored.
    pub ids: &'a TableIdMapping,
    /// One more private id, whose key range records the progress.
    pub progress_table: TableId,
    /// The limit on the size of the applied events. 0 means unlimited.
    pub bytes_per_second: u64,
    /// Whether to verify the rebuilt indexes, and the partitions of the changed tables.
    pub checksum: bool,
    pub cancel: &'a CancellationToken,
}

/// Applies the archive to the tables of `manifest`, and sets their counters there to those of the target time.
pub fn roll_forward<'a>(
    engine: &'a Arc<NodeServices>,
    plan: &'a RecoveryPlan,
    manifest: &'a mut Manifest,
    options: &'a RecoveryOptions<'a>,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let mut recovery = Recovery::new(engine, plan, manifest, options)?;
        let mut records = plan.records();
        while let Some((commit_ts, record)) = records.next().await.map_err(archive_error)? {
            recovery.apply(commit_ts, record).await?;
        }
        for restored in manifest
            .databases
            .iter_mut()
            .flat_map(|database| &mut database.tables)
        {
            let table = recovery.tables.get_mut(&restored.info.id).ok_or_else(unplanned)?;
            table
                .advance(Timestamp::MAX, &mut recovery.batches, options)
                .await?;
            recovery.batches.flush().await?;
            if options.checksum && table.has_rebuilt_indexes {
                table.check_partitions(&engine.store, options).await?;
                indexes::verify(&engine.store, &table.definition, options.cancel).await?;
            }
            if restored.info.sequence.is_some() {
                restored.row_id = table.counter.unwrap_or(restored.row_id);
            } else {
                restored.auto_id = table.counter.unwrap_or(restored.auto_id);
                restored.row_id = table.last_row_id.load(Ordering::Relaxed);
            }
        }
        Ok(())
    })
}

fn unplanned() -> Error {
    Error::bug("a restored table is missing from the recovery plan")
}

struct Recovery<'a> {
    options: &'a RecoveryOptions<'a>,
    batches: EventBatches<'a>,
    /// The tables by their ids in the archive.
    tables: BTreeMap<TableId, RecoveredTable<'a>>,
    /// The table of each counter's key.
    counters: BTreeMap<Vec<u8>, TableId>,
}

impl<'a> Recovery<'a> {
    fn new(
        engine: &'a Arc<NodeServices>,
        plan: &'a RecoveryPlan,
        manifest: &Manifest,
        options: &'a RecoveryOptions<'a>,
    ) -> Result<Self> {
        let (mut tables, mut counters) = (BTreeMap::new(), BTreeMap::new());
        for database in &manifest.databases {
            for info in database.tables.iter().map(|table| &table.info) {
                let history = plan.tables.get(&info.id).ok_or_else(unplanned)?;
                let table = RecoveredTable {
                    database: database.info.name.original.clone(),
                    history,
                    definition: private_definition(&history.start.1.info, options.ids),
                    applied_changes: 0,
                    is_redirected: false,
                    has_rebuilt_indexes: false,
                    has_checked_partitions: false,
                    last_row_id: Arc::new(AtomicU64::new(history.start.1.row_id)),
                    counter: None,
                };
                tables.insert(info.id, table);
                counters.insert(stored_counters::key(database.info.id, info), info.id);
            }
        }
        Ok(Recovery {
            options,
            batches: EventBatches::new(engine, options),
            tables,
            counters,
        })
    }

    async fn apply(&mut self, commit_ts: Timestamp, record: Record) -> Result<()> {
        match record {
            Record::Counter { key, value } => {
                let table = self.counters.get(&key[..]).and_then(|id| self.tables.get_mut(id));
                if let Some(table) = table.filter(|table| table.history.last().0 < commit_ts) {
                    table.counter = Some(value);
                }
            }
            Record::Event { table: id, bytes } => {
                if let Some(table) = self
                    .tables
                    .get_mut(&id)
                    .filter(|table| table.history.start.0 < commit_ts)
                {
                    table.advance(commit_ts, &mut self.batches, self.options).await?;
                    if !std::mem::replace(&mut table.is_redirected, true) {
                        table
                            .check_partitions(&self.batches.engine.store, self.options)
                            .await?;
                        let applier = &mut self.batches.applier;
                        applier.redirect(
                            id,
                            &table.database,
                            &table.definition,
                            table.last_row_id.clone(),
                        )?;
                    }
                    self.batches.push(id, bytes).await?;
                }
            }
        }
        Ok(())
    }
}

struct RecoveredTable<'a> {
    database: String,
    history: &'a TableHistory,
    /// The definition after the first `applied_changes` of the history.
    definition: TableRef,
    applied_changes: usize,
    /// Whether the applier has `definition`.
    is_redirected: bool,
    has_rebuilt_indexes: bool,
    has_checked_partitions: bool,
    last_row_id: Arc<AtomicU64>,
    /// The AUTO_INCREMENT or sequence counter, if it has changed since the last definition.
    counter: Option<u64>,
}

impl RecoveredTable<'_> {
    /// Fails if a starting row is in the wrong partition. An event does not name its partition, so the applier could
    /// change an equal row in the right partition instead.
    async fn check_partitions(&mut self, store: &StoreRef, options: &RecoveryOptions<'_>) -> Result<()> {
        if !options.checksum || std::mem::replace(&mut self.has_checked_partitions, true) {
            return Ok(());
        }
        let table = &self.definition;
        for partition in table.partition.as_ref().map_or(&[][..], |of| &of.definitions) {
            // The open transaction protects the snapshot from garbage collection.
            let txn = Transaction::begin(store, TxnMode::Optimistic).await?;
            let ids = (partition.id, partition.id);
            if has_misplaced_row(store, table, ids, txn.start_ts(), || {
                options.cancel.is_cancelled()
            })
            .await?
            {
                let message = format!(
                    "partition {} of table {}.{} has a row that belongs in another partition, so later changes \
                     may be applied to the wrong row; add CHECKSUM = FALSE to accept that",
                    partition.name, self.database, table.name
                );
                return Err(Error::other(ErrorClass::User, message));
            }
            txn.rollback().await?;
        }
        Ok(())
    }

    /// Moves to the definition under which the log has the rows of the commit at `commit_ts`. A definition
    /// from the same commit applies only after those rows.
    async fn advance(
        &mut self,
        commit_ts: Timestamp,
        batches: &mut EventBatches<'_>,
        options: &RecoveryOptions<'_>,
    ) -> Result<()> {
        while let Some((ts, next)) = self.history.changes.get(self.applied_changes)
            && *ts < commit_ts
        {
            batches.flush().await?;
            let next = private_definition(&next.info, options.ids);
            self.has_rebuilt_indexes |=
                indexes::adapt(&batches.engine.catalog, &self.definition, &next).await?;
            (self.definition, self.is_redirected) = (next, false);
            self.applied_changes += 1;
        }
        Ok(())
    }
}

/// Returns the definition under which rows are applied. The source has checked the constraints, and the log has
/// the rows that cascades and triggers changed.
fn private_definition(archived: &TableInfo, ids: &TableIdMapping) -> TableRef {
    let mut table = archived.clone();
    (table.foreign_keys, table.checks, table.triggers) = Default::default();
    ids.renumber(&mut table);
    for index in &mut table.indexes {
        index.local = false;
    }
    Arc::new(table)
}
