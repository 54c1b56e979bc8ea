//! What is left to clear away in the background: key ranges of what was dropped, and, should a node have died at a bad
//! moment, or slept through one, objects, holds and notes that no live job owns.

use std::time::Duration;

use ilmenite_catalog::doomed;
use ilmenite_store::{KeyRange, KvBatch, ScanOptions};
use ilmenite_task::Task;

use super::Worker;
use crate::backfill::StorageAt;
use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::job::{delete_range_job, hold_job};
use ilmenite_table::{all_notes, note_owner, note_range};

/// How often the scrubber looks when nothing tells it to.
const SCRUB_INTERVAL: Duration = Duration::from_secs(600);
/// How often the sweeper looks whether something is due.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Looking for what need not be kept any more takes one part in so many of the time.
const KEPT_REST: u32 = 200;
const HOLDS_INTERVAL: Duration = Duration::from_secs(30);
/// How often all ranges to be deleted are listed, for those that nobody has told of. That passes the removed rows of all jobs
/// of late, so it is not done for each.
const RANGES_INTERVAL: Duration = Duration::from_secs(30);

impl Worker {
    /// Runs until stopped: works off delete ranges, and scrubs at the start of each term and from time to time.
    pub(crate) async fn run_reaper(self: std::sync::Arc<Self>) {
        // What was sorted on this node's disk is nobody else's to clear away.
        if let Err(error) = self.scrub_scratch().await {
            tracing::warn!(%error, "what an earlier run left in the sort directory could not be removed");
        }
        let mut ended = self.ended.subscribe();
        let mut scrubbed: Option<(ilmenite_catalog::OwnerTerm, tokio::time::Instant)> = None;
        let mut listed: Option<(ilmenite_catalog::OwnerTerm, tokio::time::Instant)> = None;
        loop {
            ended.mark_seen();
            if let Some(term) = self.catalog.owner_term() {
                let due = listed
                    .as_ref()
                    .is_none_or(|(of, at)| *of != term || at.elapsed() > RANGES_INTERVAL);
                if due {
                    match self.list_ranges().await {
                        Ok(()) => listed = Some((term.clone(), tokio::time::Instant::now())),
                        Err(error) => tracing::warn!(%error, "ranges could not be listed; tried again later"),
                    }
                }
                if let Err(error) = self.delete_ranges().await {
                    tracing::warn!(%error, "ranges of dropped objects could not be deleted; tried again later");
                }
                let due = scrubbed
                    .as_ref()
                    .is_none_or(|(of, at)| *of != term || at.elapsed() > SCRUB_INTERVAL);
                if due {
                    match self.scrub().await {
                        Ok(()) => scrubbed = Some((term, tokio::time::Instant::now())),
                        Err(error) => tracing::warn!(%error, "scrubbing failed; tried again later"),
                    }
                }
            }
            tokio::select! {
                biased;
                _ = self.stop.cancelled() => return,
                _ = ended.notified() => {}
                _ = tokio::time::sleep(self.poll) => {}
            }
        }
    }

    /// Runs until stopped: looks again at where tasks that are over had their objects, at holds, and at what is kept for a time.
    pub(crate) async fn run_sweeper(self: std::sync::Arc<Self>) {
        let mut holds_at: Option<tokio::time::Instant> = None;
        let mut short_since = None;
        let mut kept_due = tokio::time::Instant::now();
        loop {
            if self.catalog.owner_term().is_some() {
                if let Err(error) = self.sweep().await {
                    tracing::warn!(%error, "where finished tasks had objects could not be looked at; tried again later");
                }
                let began = tokio::time::Instant::now();
                if began >= kept_due {
                    if let Err(error) = self.release_retained(&mut short_since).await {
                        tracing::warn!(%error, "objects retained for an undo could not be released; retrying later");
                    }
                    // It reads all dropped tables, of which a day may have many thousands.
                    kept_due = tokio::time::Instant::now() + began.elapsed() * KEPT_REST;
                }
                if holds_at.is_none_or(|at| at.elapsed() > HOLDS_INTERVAL) {
                    match self.release_orphaned_holds().await {
                        Ok(()) => holds_at = Some(tokio::time::Instant::now()),
                        Err(error) => {
                            tracing::warn!(%error, "holds could not be looked at; tried again later")
                        }
                    }
                }
            }
            tokio::select! {
                biased;
                _ = self.stop.cancelled() => return,
                _ = tokio::time::sleep(SWEEP_INTERVAL) => {}
            }
        }
    }

    async fn sweep(&self) -> Result<()> {
        let sweeps = self.rows.sweeps().await?;
        if sweeps.is_empty() {
            return Ok(());
        }
        let now_ms = self.store.timestamp().await?.millis();
        for stored in sweeps.iter().filter(|s| s.value.next_look_ms <= now_ms) {
            let (task, looks) = (stored.value.task_id, stored.value.looks);
            let swept = match self.backfill.open_storage(StorageAt::Uri(&stored.value.uri)) {
                Ok(storage) => self.backfill.delete_objects(&storage, task).await,
                Err(error) => Err(error),
            };
            match swept {
                Ok(0) => {}
                Ok(objects) => tracing::info!(task, looks, objects, "objects that turned up late deleted"),
                // The next look is the next try.
                Err(error) => {
                    tracing::warn!(task, looks, %error, "objects that turned up late could not be deleted")
                }
            }
            self.rows
                .swept(stored, stored.value.looked(now_ms).as_ref())
                .await?;
        }
        Ok(())
    }

    /// Ranges may have been put down under this id.
    pub(super) fn reap_soon(&self, id: JobId) {
        self.to_reap.lock().insert(id);
        self.ended.notify();
    }

    /// Finds what an earlier owner has left, or a commit whose outcome was not known.
    async fn list_ranges(&self) -> Result<()> {
        for stored in self.rows.delete_ranges().await? {
            let id = delete_range_job(&stored.key)
                .ok_or_else(|| DdlError::permanent("a delete range under a damaged key"))?;
            self.to_reap.lock().insert(id);
        }
        Ok(())
    }

    async fn delete_ranges(&self) -> Result<()> {
        let ids = self.to_reap.lock().clone();
        for id in ids {
            // Taken out before the look: who tells of it meanwhile is not lost.
            self.to_reap.lock().remove(&id);
            let all_gone = self.delete_ranges_of(id).await;
            if !matches!(all_gone, Ok(true)) {
                self.to_reap.lock().insert(id);
            }
            all_gone?;
        }
        Ok(())
    }

    /// Deletes the ranges of a job if it is in the history: every node has gone on from it, and every transaction
    /// that could reach them has ended. Backups that are older are waited for. Says whether none is left.
    async fn delete_ranges_of(&self, id: JobId) -> Result<bool> {
        let ranges = self.rows.delete_ranges_of(id).await?;
        if !ranges.is_empty() && self.rows.job(id).await?.is_some() {
            return Ok(false);
        }
        let mut due = Vec::new();
        for stored in &ranges {
            if doomed::may_delete(&self.store, &stored.key, &stored.value.range).await? {
                due.push(stored);
            }
        }
        let of_keys = due.iter().map(|stored| stored.value.range.clone()).collect();
        self.store.delete_ranges(of_keys).await?;
        for stored in &due {
            self.rows.range_deleted(stored).await?;
            tracing::info!(job = id, what = stored.value.what, "range deleted");
        }
        Ok(due.len() == ranges.len())
    }

    /// Removes what no live job owns.
    pub(crate) async fn scrub(&self) -> Result<()> {
        self.scrub_scratch().await?;
        doomed::forget_old(&self.store).await?;
        // An import's table has its statistics before any schema has it, and before this node knows of that.
        let live = self.rows.jobs().await?;
        let successors = live.iter().filter_map(|job| job.value.successor.as_ref());
        let mut coming: Vec<i64> = successors.map(|successor| successor.id).collect();
        coming.extend(live.iter().map(|job| job.value.table_id));
        let is_there =
            |table: i64| coming.contains(&table) || self.catalog.view().table_by_id(table).is_some();
        ilmenite_stats::remove_orphans(&self.store, is_there).await?;
        let notes = self.noted_indexes().await?;
        let jobs = self.rows.jobs().await?;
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
                tracing::info!(table, index, "notes that no live job owns deleted");
            }
        }
        Ok(())
    }

    /// Of jobs that are over: what an owner set that had slept. Listed before the jobs are.
    async fn release_orphaned_holds(&self) -> Result<()> {
        let holds = self.store.gc_holds().await?;
        let of_jobs: Vec<_> = holds
            .iter()
            .filter_map(|hold| Some((hold, hold_job(&hold.id)?)))
            .collect();
        if of_jobs.is_empty() {
            return Ok(());
        }
        let jobs = self.rows.jobs().await?;
        for (hold, job) in of_jobs {
            if !jobs.iter().any(|live| live.value.id == job) {
                self.store.release_gc_hold(&hold.id).await?;
                tracing::info!(
                    hold = hold.id,
                    "garbage collection hold that no live job owns released"
                );
            }
        }
        Ok(())
    }

    /// Removes what no live task owns from this node's sort directory. Listed before the tasks are: objects of a task that begins in
    /// between are not in the list.
    async fn scrub_scratch(&self) -> Result<()> {
        let storage = self.backfill.scratch()?;
        let listed = self.backfill.tasks_with_objects(&storage).await?;
        let tasks: Vec<Task> = self.tasks.list().await?;
        for id in listed {
            if !tasks.iter().any(|task| task.id == id && !task.state.is_final()) {
                let objects = self.backfill.delete_objects(&storage, id).await?;
                tracing::info!(task = id, objects, "objects that no live task owns deleted");
            }
        }
        Ok(())
    }

    /// The indexes there are notes on: one short scan for each.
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
            let owner =
                note_owner(batch.key(0)).ok_or_else(|| DdlError::permanent("a note under a damaged key"))?;
            found.push(owner);
            let of_index = note_range(owner.0, owner.1);
            if of_index.end.is_empty() {
                return Ok(found);
            }
            rest = KeyRange {
                start: of_index.end,
                end: rest.end,
            };
        }
    }
}
