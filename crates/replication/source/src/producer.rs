//! Reads the store's change feed from the log's checkpoint, and appends each commit to the log.
//!
//! A commit's rows are decoded with the schema that is current at that place in the log. This also suits a
//! transaction that ran under the previous schema version, because adjacent versions can read each other's
//! rows.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::Notifier;
use ilmenite_catalog::{Catalog, OwnerTerm, SchemaView, schema_version_key};
use ilmenite_codec::key::{INDEX_PREFIX_LEN, TableKey, decode_table_key, partition_prefix_len, table_prefix};
use ilmenite_error::Result;
use ilmenite_session::SEMI_SYNC_ENABLED;
use ilmenite_store::{
    ChangeBatch, ChangeFeedRequest, FeedEvent, KeyChange, KeyRange, SpillDir, StoreRef, prefix_end,
};
use ilmenite_types::Datum;
use ilmenite_vars::Globals;
use tokio::time::Instant;

use crate::error::failpoint;
use crate::layout::{ARCHIVE_REQUEST, EventStamp, REQUEST_PREFIX, ROTATE_REQUEST};
use crate::lifecycle::hold;
use crate::metrics::METRICS;
use crate::schema_change::{LogAction, SchemaChange, read_diffs};
use crate::tables::LoggedTables;
use crate::transaction::TransactionBuilder;
use crate::writer::LogWriter;

/// The minimum time between two store commits of the log, which lets many transactions share one.
const MIN_FLUSH_INTERVAL: Duration = Duration::from_millis(25);
/// The time after which the log is stored even though the feed has more commits.
const MAX_FLUSH_INTERVAL: Duration = Duration::from_millis(200);
/// The limits of the interval at which the checkpoint advances without commits. The interval starts short and
/// doubles, because the deletion of a dropped table's data waits for the checkpoint.
const MIN_IDLE_INTERVAL: Duration = Duration::from_millis(250);
const MAX_IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum time between two moves of the GC hold.
const HOLD_INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait for the feed, which keeps the lag metric current.
const MAX_FEED_WAIT: Duration = Duration::from_millis(500);

/// The node's resources that the log's background work uses.
pub(crate) struct Resources {
    pub catalog: Arc<Catalog>,
    pub globals: Arc<Globals>,
    pub spill_dir: Arc<SpillDir>,
    /// Fires after a closed file has been stored.
    pub rotated: Notifier,
    /// Fires when a statement waits for the archive.
    pub archive_requested: Notifier,
}

/// Produces the log until an error occurs. A new call continues from the stored checkpoint.
pub(crate) async fn produce(resources: &Resources, term: &OwnerTerm) -> Result<Infallible> {
    let store = resources.catalog.store();
    let mut writer = LogWriter::open(&resources.catalog, term).await?;
    let checkpoint = writer.state().checkpoint;
    METRICS.set_progress(checkpoint);
    hold(store, checkpoint).await?;
    writer.delete_orphan_chunks().await?;
    let view = SchemaView::empty().advanced_to(store, checkpoint).await?;
    // The schema at the start of a log does not have the log's identity yet.
    let current = resources.catalog.view();
    let identity = view.binary_log().or(current.binary_log());
    let producer = Producer {
        resources,
        store,
        server_id: identity.map_or(0, |info| info.server_id),
        schema_version_key: schema_version_key(),
        writer,
        tables: LoggedTables::new(view),
        builder: TransactionBuilder::new(&resources.spill_dir),
        non_transactional: TransactionBuilder::non_transactional(&resources.spill_dir),
        before: Vec::new(),
        after: Vec::new(),
        changes_schema: false,
        requests_rotation: false,
    };
    producer.run().await
}

struct Producer<'a> {
    resources: &'a Resources,
    store: &'a StoreRef,
    server_id: u32,
    schema_version_key: Vec<u8>,
    writer: LogWriter,
    tables: LoggedTables,
    builder: TransactionBuilder,
    /// The rows of tables that are non-transactional on a migration's old server. They get transactions of their
    /// own, because MySQL refuses a GTID that changes both kinds of tables.
    non_transactional: TransactionBuilder,
    /// The buffers for the values of one row.
    before: Vec<Datum>,
    after: Vec<Datum>,
    /// What the current commit does besides changing rows.
    changes_schema: bool,
    requests_rotation: bool,
}

impl Producer<'_> {
    async fn run(mut self) -> Result<Infallible> {
        let request = ChangeFeedRequest {
            ranges: vec![
                KeyRange::prefix(REQUEST_PREFIX),
                KeyRange::point(self.schema_version_key.clone()),
                KeyRange::new(table_prefix(0).to_vec(), prefix_end(b"t")),
            ],
            after: self.writer.state().checkpoint,
            excludes: |prefix| partition_prefix_len(prefix) == Some(INDEX_PREFIX_LEN),
            spill_dir: self.resources.spill_dir.clone(),
        };
        let mut feed = self.store.changes(request).await?;
        let (mut flushed_at, mut held_at) = (Instant::now(), Instant::now());
        let mut flushed_file = self.writer.state().file.number;
        let (mut has_commits, mut idle_interval) = (false, MIN_IDLE_INTERVAL);
        loop {
            let wait = match has_commits {
                true => Duration::ZERO,
                false => MAX_FEED_WAIT.min(idle_interval.saturating_sub(flushed_at.elapsed())),
            };
            let is_due = match feed.next(wait).await? {
                FeedEvent::Changes(batch) => {
                    has_commits = true;
                    let is_last = batch.is_last;
                    self.add(batch).await?;
                    is_last && (self.writer.is_full() || flushed_at.elapsed() >= MAX_FLUSH_INTERVAL)
                }
                FeedEvent::Resolved(ts) => {
                    self.writer.advance(ts);
                    METRICS.set_progress(ts);
                    let interval = match has_commits {
                        // Clients are waiting for these commits to reach a replica.
                        true if self.resources.globals.flag(SEMI_SYNC_ENABLED) => Duration::ZERO,
                        true => MIN_FLUSH_INTERVAL,
                        false => idle_interval,
                    };
                    let is_due = flushed_at.elapsed() >= interval;
                    if has_commits && !is_due {
                        // Sleeping instead of waiting for the feed saves a wakeup for each commit.
                        tokio::time::sleep_until(flushed_at + interval).await;
                    }
                    is_due
                }
            };
            if !is_due {
                continue;
            }
            self.writer.flush().await?;
            let state = self.writer.state();
            if std::mem::replace(&mut flushed_file, state.file.number) != state.file.number {
                self.resources.rotated.notify();
            }
            if held_at.elapsed() >= HOLD_INTERVAL {
                hold(self.store, state.checkpoint).await?;
                held_at = Instant::now();
            }
            idle_interval = match std::mem::take(&mut has_commits) {
                true => MIN_IDLE_INTERVAL,
                false => MAX_IDLE_INTERVAL.min(idle_interval * 2),
            };
            flushed_at = Instant::now();
        }
    }

    async fn add(&mut self, batch: ChangeBatch) -> Result<()> {
        let stamp = EventStamp {
            server_id: self.server_id,
            commit_ts: batch.commit_ts,
        };
        METRICS.set_progress(batch.commit_ts);
        failpoint("source::produce")?;
        self.builder.set_stamp(stamp);
        self.non_transactional.set_stamp(stamp);
        for change in &batch.changes {
            if change.key == self.schema_version_key {
                self.changes_schema = true;
            } else if change.key.starts_with(REQUEST_PREFIX) {
                self.requests_rotation |= change.key == ROTATE_REQUEST;
                if change.key == ARCHIVE_REQUEST {
                    self.resources.archive_requested.notify();
                }
            } else {
                self.add_row(change)?;
            }
        }
        if !batch.is_last {
            // A feed with a backlog rarely waits, and other tasks share this thread.
            tokio::task::yield_now().await;
            return Ok(());
        }
        self.non_transactional.finish(&mut self.writer).await?;
        self.builder.finish(&mut self.writer).await?;
        if std::mem::take(&mut self.changes_schema) {
            self.change_schema(stamp).await?;
        }
        self.writer.advance(stamp.commit_ts);
        let is_full = self.writer.state().file.size >= self.resources.globals.number("max_binlog_size");
        if std::mem::take(&mut self.requests_rotation) || is_full {
            self.writer.rotate(stamp)?;
        }
        Ok(())
    }

    fn add_row(&mut self, change: &KeyChange) -> Result<()> {
        let TableKey::Record { table_id, handle } = decode_table_key(&change.key)? else {
            return Ok(());
        };
        let Some((table, decoder)) = self.tables.get(table_id)? else {
            return Ok(());
        };
        if let Some(old) = &change.old {
            decoder.decode(old, handle, &mut self.before)?;
        }
        if let Some(new) = &change.new {
            decoder.decode(new, handle, &mut self.after)?;
        }
        let before = change.old.is_some().then_some(&self.before[..]);
        let after = change.new.is_some().then_some(&self.after[..]);
        match table.is_transactional {
            true => self.builder.add(table, before, after),
            false => self.non_transactional.add(table, before, after),
        }
    }

    async fn change_schema(&mut self, stamp: EventStamp) -> Result<()> {
        let before = self.tables.view();
        let after = before.advanced_to(self.store, stamp.commit_ts).await?;
        let diffs = read_diffs(self.store, before, &after, stamp.commit_ts).await?;
        let change = SchemaChange {
            before,
            after: &after,
            diffs: &diffs,
            commit_ts: stamp.commit_ts,
        };
        for action in crate::ddl::log_actions(self.store, &change).await? {
            let builder = match (&action, after.reverse_stream()) {
                (LogAction::Rows { table, .. }, Some(stream)) if !stream.is_transactional(table.id) => {
                    &mut self.non_transactional
                }
                _ => &mut self.builder,
            };
            action
                .append(self.store, stamp, builder, &mut self.writer)
                .await?;
        }
        failpoint("source::schema_change")?;
        if let Some(info) = after.binary_log() {
            self.server_id = info.server_id;
        }
        self.tables = LoggedTables::new(after);
        Ok(())
    }
}
