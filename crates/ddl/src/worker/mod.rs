//! The worker: on the node that is owner, takes every job one step further, again and again, until it is in the history.
//!
//! One table's (or database's) jobs run in the order of their ids, those of different tables side by side. A step is
//! one transaction (`step`) that holds only while the owner's term lasts and the job's row is as it was read; after it
//! the worker waits until every node has the new schema version (`drive`). So any node can take over between any two
//! steps, and a late owner changes nothing. Woken when something happens here; a poll is the safety net for what
//! happens on other nodes.

mod alter;
mod build;
mod clear;
mod create;
mod data_loss;
mod drive;
mod dropped;
mod estimate;
mod exchange;
mod failing;
mod import;
mod import_preview;
mod kept;
mod locked_copy;
mod locks;
mod names;
mod new_foreign_keys;
mod objects;
mod outcome;
mod partitions;
mod postpone;
mod preview;
mod rates;
mod reap;
mod retention;
mod row_keys;
mod sample;
mod step;
mod submit;
mod taken;
mod ties;
mod validate;
mod way;

pub use data_loss::{DataLoss, discarded_by_alter};
pub use estimate::{BuildEstimate, EstimatedIndex, ImportEstimate};
pub use import_preview::ImportPreview;
pub use preview::{Preview, Work};
pub use sample::RowsKnown;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::{Notifier, RetryPolicy};
use ilmenite_catalog::{Catalog, OwnerTerm, TableId, Topic};
use ilmenite_store::rows::Stored;
use ilmenite_store::{StoreRef, Timestamp};
use ilmenite_task::Tasks;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::job::{Job, JobState, Rows, Stage};

/// Jobs that build no index, and jobs that do, at work at once.
const MAX_GENERAL_JOBS: usize = 10;
const MAX_REORG_JOBS: usize = 10;

/// What works on jobs on one node, and what its face shows of that.
pub(crate) struct Worker {
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    pub tasks: Arc<Tasks>,
    pub backfill: Arc<crate::backfill::Backfill>,
    pub pacer: Arc<crate::pacer::Pacer>,
    pub rows: Rows,
    pub retry: RetryPolicy,
    pub poll: Duration,
    /// How long a paused build keeps its snapshot, and garbage collection held at it.
    pub pause_hold: Duration,
    /// Rings when jobs were changed on this node: dispatch and waiters look again.
    pub changed: Notifier,
    /// Rings when this node has done with a job: what it has left can go.
    pub ended: Notifier,
    /// The ids under which ranges may be put down for deletion.
    pub to_reap: Mutex<BTreeSet<JobId>>,
    pub stop: CancellationToken,
    /// Jobs at work on this node.
    pub live: Mutex<BTreeMap<JobId, Arc<Live>>>,
    /// For each table the version of it (`update_ts`) that is known to be everywhere.
    pub synced: Mutex<BTreeMap<TableId, u64>>,
    /// Schema versions are given out one at a time: jobs of different tables queue here instead of colliding there.
    pub version_lock: tokio::sync::Mutex<()>,
}

/// A job at work on this node.
#[derive(Default)]
pub(crate) struct Live {
    interrupt: Mutex<CancellationToken>,
    pub status: Mutex<LiveStatus>,
}

/// What only the node that works on a job knows of it at this moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct LiveStatus {
    /// The state in which the driver found the job's row last.
    pub seen: JobState,
    /// Whom the job's wait is for.
    pub blockers: Vec<ilmenite_catalog::Blocker>,
}

impl Live {
    /// Makes the driver look at the job's row again, whatever it waits for.
    pub(crate) fn interrupt(&self) {
        self.interrupt.lock().cancel();
    }

    /// A token for the waits of the next round. Taken before the row is read, so that no interrupt is missed.
    fn arm(&self) -> CancellationToken {
        let token = CancellationToken::new();
        *self.interrupt.lock() = token.clone();
        token
    }
}

impl Worker {
    pub(crate) fn notify(&self) {
        self.changed.notify();
        self.catalog.wake_others(Topic::Jobs);
    }

    pub(crate) fn interrupt(&self, id: JobId) {
        if let Some(live) = self.live.lock().get(&id) {
            live.interrupt();
        }
        self.notify();
    }

    /// Runs until stopped: dispatches while this node is the owner.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut changed = self.changed.subscribe();
        let mut owner = self.catalog.owner_changed();
        loop {
            changed.mark_seen();
            if let Some(term) = self.catalog.owner_term()
                && let Err(error) = self.dispatch(&term).await
            {
                tracing::warn!(%error, "the queue of DDL jobs could not be read");
            }
            tokio::select! {
                biased;
                _ = self.stop.cancelled() => return,
                _ = changed.notified() => {}
                _ = owner.notified() => {}
                _ = tokio::time::sleep(self.poll) => {}
            }
        }
    }

    /// Starts every job that may run now.
    async fn dispatch(self: &Arc<Self>, term: &OwnerTerm) -> Result<()> {
        let jobs = self.rows.jobs().await?;
        let mut running: BTreeSet<JobId> = self.live.lock().keys().copied().collect();
        // Only what waits asks for the time.
        let has_no_window = |job: &Job| running.contains(&job.id) && job.reorg.window.is_empty();
        let now = match jobs.iter().all(|job| has_no_window(&job.value)) {
            true => Timestamp::ZERO,
            false => self.store.timestamp().await?,
        };
        for stored in &jobs {
            let job = &stored.value;
            if running.contains(&job.id) {
                // Told on another node, perhaps. Its driver is interrupted once: while it does what it was told, it may
                // have to wait before it tries again.
                if matches!(job.state, JobState::Cancelling | JobState::Pausing) {
                    self.interrupt_unless_seen(job.id, job.state);
                } else if job.waits_for_window(now).is_some()
                    && let Some(live) = self.live.lock().get(&job.id)
                {
                    live.interrupt();
                }
                continue;
            }
            if job.state == JobState::Paused && job.goes_on_at_ms > 0 && job.goes_on_at_ms <= now.millis() {
                let mut next = job.clone();
                next.go_on(now);
                // Somebody else may have changed it: then the next look sees.
                self.rows
                    .replace(stored, &next, self.catalog.commit_options()?)
                    .await?;
                self.notify();
                continue;
            }
            if job.is_postponed() || (job.state == JobState::Paused && !self.pause_is_over(job, now)) {
                continue;
            }
            // A queued job that is to be cancelled or paused touches nothing but its own row.
            let untouched =
                job.stage == Stage::Begin && matches!(job.state, JobState::Cancelling | JobState::Pausing);
            if !untouched {
                let view = self.catalog.view();
                let waits_for = |other: &Job| {
                    // Begun in this moment, its row may not say so yet.
                    (running.contains(&other.id) && job.conflicts_with(other)) || job.waits_for(other, &view)
                };
                if !job.lockers(&view).is_empty()
                    || job.kept_still_by(&view).is_some()
                    || jobs.iter().any(|other| waits_for(&other.value))
                {
                    if job.has_queued_too_long(now) {
                        self.leave_queue(stored).await?;
                    }
                    continue;
                }
                // What is on its way out frees what others wait for: it needs no room of its own.
                let leaves = job.statement.unlocks()
                    || matches!(
                        job.state,
                        JobState::Cancelling | JobState::Pausing | JobState::RollingBack
                    );
                let (max, same_pool) = if job.is_reorg() {
                    (MAX_REORG_JOBS, true)
                } else {
                    (MAX_GENERAL_JOBS, false)
                };
                let in_pool =
                    |s: &&Stored<Job>| running.contains(&s.value.id) && s.value.is_reorg() == same_pool;
                if !leaves && jobs.iter().filter(in_pool).count() >= max {
                    continue;
                }
            }
            running.insert(job.id);
            self.start(job.id, term.clone(), untouched);
        }
        Ok(())
    }

    /// The jobs before it, or locks, have outlasted its `lock_wait_timeout`.
    async fn leave_queue(&self, stored: &Stored<Job>) -> Result<()> {
        let mut next = stored.value.clone();
        next.state = JobState::Cancelling;
        next.error = Some(DdlError::LockWaitTimeout);
        let options = self.catalog.commit_options()?;
        // Somebody else may have changed it: then the next look sees.
        self.rows.replace(stored, &next, options).await?;
        self.notify();
        Ok(())
    }

    fn interrupt_unless_seen(&self, id: JobId, state: JobState) {
        if let Some(live) = self.live.lock().get(&id)
            && live.status.lock().seen != state
        {
            live.interrupt();
        }
    }

    /// A build paused so long that its snapshot is given up. One that waits for its window keeps it: it would never come to its end.
    fn pause_is_over(&self, job: &Job, now: Timestamp) -> bool {
        let is_long = job.paused_ts.0 != 0 && job.paused_ts.plus(self.pause_hold) < now;
        match job.snapshot {
            // It was given up, and what is pending at it may not be yet.
            Timestamp::ZERO => job.pending_ts().is_some(),
            _ => job.goes_on_at_ms == 0 && is_long,
        }
    }

    /// `untouched`: out of turn, for what concerns nothing but its own row.
    fn start(self: &Arc<Self>, id: JobId, term: OwnerTerm, untouched: bool) {
        let live = Arc::new(Live::default());
        self.live.lock().insert(id, live.clone());
        let worker = self.clone();
        tokio::spawn(async move {
            let driver = worker.clone();
            // A task of its own, so that a panic ends this job's step and nothing else.
            let driven = {
                let term = term.clone();
                tokio::spawn(async move { driver.drive(id, term, &live, untouched).await }).await
            };
            if let Err(error) = driven
                && error.is_panic()
            {
                worker.panicked(id, &term, error.into_panic()).await;
            }
            worker.live.lock().remove(&id);
            worker.reap_soon(id);
            worker.notify();
        });
    }
}
