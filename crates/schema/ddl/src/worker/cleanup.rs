//! Background cleanup. It deletes the key ranges of dropped objects. It also removes the orphans that a
//! crashed or stalled node can leave: sort files, garbage collection holds, and the keys noted by DML for
//! reconciling a unique index.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_alter::{DdlError, JobId, Result};
use ilmenite_base::Subscription;
use ilmenite_catalog::{OwnerService, OwnerTerm, PeriodicService, ServiceResult, pending_deletion};
use ilmenite_codec::key::{decode_table_id, record_range};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions};
use ilmenite_table::{all_notes, note_owner, note_range};
use ilmenite_task::Task;
use tokio::time::Instant;

use super::Worker;
use crate::job::{delete_range_job, hold_job, job_key};
use ilmenite_backfill::StorageLocation;

/// The interval between periodic scans for orphaned data.
const SCRUB_INTERVAL: Duration = Duration::from_secs(600);
/// The interval at which the background sweeper checks whether any of its periodic cleanups is due.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Limits the time spent scanning for dropped tables, indexes and columns whose undo window has expired.
/// After each scan, the next is delayed by this multiple of the scan's duration.
const RETENTION_PAUSE_FACTOR: u32 = 200;
const HOLDS_INTERVAL: Duration = Duration::from_secs(30);
/// The interval between full listings of the ranges to delete, which find ranges whose notification was
/// missed. A listing scans the tombstones of all recent jobs, so it is too expensive to run after each job.
const RANGES_INTERVAL: Duration = Duration::from_secs(30);
/// The number of ranges whose deletion is recorded in one transaction. A dropped local index has one range
/// for each partition.
const RANGES_PER_BATCH: usize = 512;

/// The service that deletes scheduled key ranges. It also removes orphaned data at the start of each owner term
/// and periodically.
struct Reaper {
    worker: Arc<Worker>,
    ended: Subscription,
    /// The term and time of the last listing of ranges, and of the last scan for orphans.
    listed: Option<(OwnerTerm, Instant)>,
    scrubbed: Option<(OwnerTerm, Instant)>,
}

impl OwnerService for Reaper {
    fn round<'a>(&'a mut self, term: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(async move {
            self.ended.mark_seen();
            let is_due = |last: &Option<(OwnerTerm, Instant)>, interval| {
                last.as_ref()
                    .is_none_or(|(then, at)| then != term || at.elapsed() > interval)
            };
            if is_due(&self.listed, RANGES_INTERVAL) {
                self.worker.list_ranges().await?;
                self.listed = Some((term.clone(), Instant::now()));
            }
            let deleted = self.worker.delete_ranges().await;
            if is_due(&self.scrubbed, SCRUB_INTERVAL) {
                self.worker.scrub().await?;
                self.scrubbed = Some((term.clone(), Instant::now()));
            }
            Ok(deleted?)
        })
    }

    fn wait(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let _ = tokio::time::timeout(self.worker.poll, self.ended.notified()).await;
        })
    }

    /// Cleans up the sort directory, which no other node can do.
    fn between_terms(&mut self) -> BoxFuture<'_, ServiceResult> {
        Box::pin(async move {
            loop {
                self.worker.scrub_scratch().await?;
                tokio::time::sleep(SCRUB_INTERVAL).await;
            }
        })
    }
}

/// The service that deletes the files that finished tasks left in object storage, releases the snapshots that
/// finished jobs still protect from garbage collection, and deletes dropped objects whose undo window has expired.
struct Sweeper {
    worker: Arc<Worker>,
    holds_due: Instant,
    retention_due: Instant,
    short_since: Option<Instant>,
}

impl PeriodicService for Sweeper {
    fn pause(&self) -> Duration {
        SWEEP_INTERVAL
    }

    /// Attempts each cleanup, even if an earlier one has failed.
    fn run<'a>(&'a mut self, _: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(async move {
            let mut result = self.worker.sweep().await;
            let began = Instant::now();
            if began >= self.retention_due {
                result = result.and(self.worker.release_retained(&mut self.short_since).await);
                result = result.and(self.worker.expire_journals().await);
                // The scan is rate-limited because it reads every dropped table that is retained for recovery,
                // and thousands of tables can be dropped in a day.
                self.retention_due = Instant::now() + began.elapsed() * RETENTION_PAUSE_FACTOR;
            }
            if began >= self.holds_due {
                self.worker.release_orphaned_holds().await?;
                self.holds_due = Instant::now() + HOLDS_INTERVAL;
            }
            Ok(result?)
        })
    }
}

impl Worker {
    /// Runs the background cleanups until the worker stops.
    pub(crate) async fn run_cleanup(self: Arc<Self>) {
        let sweeper = Sweeper {
            worker: self.clone(),
            holds_due: Instant::now(),
            retention_due: Instant::now(),
            short_since: None,
        };
        self.catalog.spawn_periodic("DDL sweeper", &self.stop, sweeper);
        let mut reaper = Reaper {
            worker: self.clone(),
            ended: self.ended.subscribe(),
            listed: None,
            scrubbed: None,
        };
        self.catalog
            .while_owner("DDL cleanup", &self.stop, &mut reaper)
            .await;
    }

    async fn sweep(&self) -> Result<()> {
        let sweeps = self.rows.sweeps().await?;
        if sweeps.is_empty() {
            return Ok(());
        }
        let now_ms = self.store.timestamp().await?.millis();
        for stored in sweeps.iter().filter(|s| s.value.next_look_ms <= now_ms) {
            let (task, looks) = (stored.value.task_id, stored.value.looks);
            let swept = match self
                .backfill
                .open_storage(StorageLocation::Uri(&stored.value.uri))
            {
                Ok(storage) => self.backfill.delete_objects(&storage, task).await,
                Err(error) => Err(error),
            };
            match swept {
                Ok(0) => {}
                Ok(objects) => tracing::info!(
                    task,
                    looks,
                    objects,
                    "deleted leftover objects of a finished task"
                ),
                // The next scheduled pass retries the deletion.
                Err(error) => {
                    tracing::warn!(task, looks, %error, "failed to delete leftover objects of a finished task")
                }
            }
            self.rows
                .record_sweep(stored, stored.value.after_pass(now_ms).as_ref())
                .await?;
        }
        Ok(())
    }

    /// Notifies the background cleanup that key ranges may have been scheduled for deletion under `id`.
    pub(crate) fn reap_soon(&self, id: JobId) {
        self.to_reap.lock().insert(id);
        self.ended.notify();
    }

    /// Lists all ranges scheduled for deletion, to find the ranges left by a previous owner or by a commit
    /// with an unknown outcome.
    async fn list_ranges(&self) -> Result<()> {
        for stored in self.rows.delete_ranges().await? {
            let id = delete_range_job(&stored.key).ok_or_else(|| {
                DdlError::permanent("the record of a key range scheduled for deletion has a corrupt key")
            })?;
            self.to_reap.lock().insert(id);
        }
        Ok(())
    }

    async fn delete_ranges(&self) -> Result<()> {
        let ids = self.to_reap.lock().clone();
        for id in ids {
            // The id is removed before its ranges are read, so that a concurrent notification is not lost.
            self.to_reap.lock().remove(&id);
            let all_deleted = self.delete_ranges_of(id).await;
            if !matches!(all_deleted, Ok(true)) {
                self.to_reap.lock().insert(id);
            }
            all_deleted?;
        }
        Ok(())
    }

    /// Deletes a job's ranges if the job is in the history. By then every node has loaded the change, and
    /// every transaction that could read the ranges has ended. Ranges that an older backup still reads are
    /// left for later. Returns whether all ranges are deleted.
    async fn delete_ranges_of(&self, id: JobId) -> Result<bool> {
        let ranges = self.rows.delete_ranges_of(id).await?;
        if !ranges.is_empty() && self.store.newest(&job_key(id)).await?.is_some() {
            return Ok(false);
        }
        let mut deleted = 0;
        for batch in ranges.chunks(RANGES_PER_BATCH) {
            let with_ids = batch.iter().map(|stored| (&stored.key[..], &stored.value.range));
            let with_ids: Vec<_> = with_ids.collect();
            let mut allowed = pending_deletion::may_delete(&self.store, &with_ids)
                .await?
                .into_iter();
            let mut due: Vec<_> = batch.iter().collect();
            due.retain(|_| allowed.next() == Some(true));
            let Some(first) = due.first() else {
                continue;
            };
            let key_ranges: Vec<_> = due.iter().map(|stored| stored.value.range.clone()).collect();
            let (reusable, others): (Vec<_>, _) = key_ranges.into_iter().partition(is_reusable);
            self.store.delete_ranges(others).await?;
            if !reusable.is_empty() {
                self.store.clear_ranges(reusable).await?;
            }
            self.rows.remove_deleted_ranges(&due).await?;
            tracing::info!(
                job = id,
                ranges = due.len(),
                first = first.value.what,
                "deleted obsolete key ranges"
            );
            deleted += due.len();
        }
        Ok(deleted == ranges.len())
    }

    /// Removes the data that belongs to no active job or existing table: sort files, statistics, and the keys
    /// that DML recorded during unique index builds.
    pub(crate) async fn scrub(&self) -> Result<()> {
        self.scrub_scratch().await?;
        pending_deletion::forget_old(&self.store).await?;
        // The statistics of active jobs' tables must be kept too, because an import stores statistics for its
        // shadow table before that table appears in this node's schema.
        let live = self.rows.every_job().await?;
        let shadow_tables = live.iter().filter_map(|job| job.value.shadow_table.as_ref());
        let mut pending_tables: Vec<i64> = shadow_tables.map(|shadow_table| shadow_table.id).collect();
        pending_tables.extend(live.iter().map(|job| job.value.table_id));
        // So does a job that copies its table under a new id.
        let view = self.catalog.view();
        let copy_id = |table| Some(view.table_by_id(table)?.target_layout()?.table.id);
        pending_tables.extend(live.iter().filter_map(|job| copy_id(job.value.table_id)));
        let exists =
            |table: i64| pending_tables.contains(&table) || self.catalog.view().table_by_id(table).is_some();
        ilmenite_stats::remove_orphans(&self.store, exists).await?;
        self.delete_unused_models().await?;
        let notes = self.noted_indexes().await?;
        let jobs = self.rows.every_job().await?;
        for (table, index) in notes {
            let owned = jobs.iter().any(|job| {
                job.value.table_id == table
                    && job.value.subjobs.iter().any(|s| s.added_index() == Some(index))
            });
            let to_be_deleted = self
                .rows
                .delete_ranges()
                .await?
                .iter()
                .any(|d| d.value.range == note_range(table, index));
            if !owned && !to_be_deleted {
                self.store.delete_range(note_range(table, index)).await?;
                tracing::info!(
                    table,
                    index,
                    "deleted leftover records of the keys that were written during a finished unique index \
                     build"
                );
            }
        }
        Ok(())
    }

    /// Releases any hold with which a finished job still protects a snapshot from garbage collection. A
    /// stalled former owner may have set such a hold late. The holds are listed before the jobs, so a new
    /// job's hold is never mistaken for an orphan.
    async fn release_orphaned_holds(&self) -> Result<()> {
        let holds = self.store.gc_holds().await?;
        let job_holds: Vec<_> = holds
            .iter()
            .filter_map(|hold| Some((hold, hold_job(&hold.id)?)))
            .collect();
        if job_holds.is_empty() {
            return Ok(());
        }
        let jobs = self.rows.every_job().await?;
        for (hold, job) in job_holds {
            if !jobs.iter().any(|live| live.value.id == job) {
                self.store.release_gc_hold(&hold.id).await?;
                tracing::info!(
                    hold = hold.id,
                    "released a snapshot that a finished DDL job was still protecting from garbage \
                     collection"
                );
            }
        }
        Ok(())
    }

    /// Removes the files of inactive tasks from this node's sort directory. The files are listed before the
    /// tasks, so the files of a task that starts in between are not affected.
    async fn scrub_scratch(&self) -> Result<()> {
        let storage = self.backfill.scratch()?;
        let listed = self.backfill.tasks_with_objects(&storage).await?;
        if listed.is_empty() {
            return Ok(());
        }
        let tasks: Vec<Task> = self.tasks.list().await?;
        for id in listed {
            if !tasks.iter().any(|task| task.id == id && !task.state.is_final()) {
                let objects = self.backfill.delete_objects(&storage, id).await?;
                tracing::info!(
                    task = id,
                    objects,
                    "deleted orphaned files from the sort directory"
                );
            }
        }
        Ok(())
    }

    /// Returns the table and index ids of all unique indexes for which the store has keys that DML recorded
    /// during a build. It performs one short scan per index.
    async fn noted_indexes(&self) -> Result<Vec<(i64, i64)>> {
        let ts = self.store.timestamp().await?;
        let mut rest = all_notes();
        let mut found = Vec::new();
        loop {
            let options = ScanOptions {
                key_only: true,
                limit: 1,
                ..Default::default()
            };
            let mut scan = self.store.scan(rest.clone(), ts, options)?;
            let mut batch = KvBatch::new();
            if !scan.next_batch(&mut batch).await? || batch.is_empty() {
                return Ok(found);
            }
            let owner = note_owner(batch.key(0)).ok_or_else(|| {
                DdlError::permanent(
                    "cannot clean up after a unique index build: a record of a concurrent write has a \
                     corrupt key",
                )
            })?;
            found.push(owner);
            let index_notes = note_range(owner.0, owner.1);
            if index_notes.end.is_empty() {
                return Ok(found);
            }
            rest = KeyRange {
                start: index_notes.end,
                end: rest.end,
            };
        }
    }
}

/// Returns whether the range holds only the rows under a table's own id, which `REMOVE PARTITIONING` writes again.
fn is_reusable(range: &KeyRange) -> bool {
    let rows = decode_table_id(&range.start).map(record_range);
    rows.is_some_and(|(start, end)| range.start == start && range.end == end)
}
