//! Dispatches the jobs of the DDL queue on the owner node. `ilmenite_job` then runs the `driver` of each.
//!
//! Jobs on the same table or database run in id order, and jobs on different tables run concurrently. Each
//! step is one transaction (see `step`), which commits only if the owner's term is still valid and the job's
//! row is unchanged. After a step, the worker waits until every node has the new schema version (see
//! `version_wait`). Any node can therefore take over between two steps, and a former owner cannot change anything.
//!
//! Notifications wake the worker, and polling is the fallback for changes made on other nodes.

mod action;
mod actual_cost;
mod alter;
pub(crate) mod binary_log;
mod build;
mod cleanup;
mod commit;
mod create;
mod default_fill;
mod driver;
pub(crate) mod dry_run;
mod exchange;
mod failure;
mod force;
mod foreign_keys;
mod global_index_cleanup;
mod import;
mod local_indexes;
mod lock_attempts;
mod locks;
mod new_foreign_keys;
mod numbering;
mod object_recovery;
mod partitions;
mod postpone;
mod program_recovery;
mod programs;
mod registered;
mod retention;
mod returning_keys;
mod row_keys;
mod schema_objects;
mod script;
mod stalls;
mod statistics;
mod step;
mod step_catalog;
mod strict_mode;
mod submit;
mod table_recovery;
mod undo;
mod undo_orphans;
mod undo_retry;
mod validate;
mod vector_models;
mod version_wait;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_alter::{DdlError, DdlStatement, JobId, JobOrigin, JobOutcome, Result};
use ilmenite_base::{Notifier, Subscription};
use ilmenite_catalog::{Catalog, OwnerService, OwnerTerm, ServiceResult, TableId, Topic};
use ilmenite_job::{JobEngine, UntypedJobKind, queue};
use ilmenite_store::rows::StoredMetadataRow;
use ilmenite_store::{StoreRef, Timestamp};
use ilmenite_task::Tasks;
use parking_lot::Mutex;
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

use crate::estimate::Estimator;
use crate::followed::{FollowedTables, admit};
use crate::host::JobHost;
use crate::job::{Job, JobList, JobStage, JobState, JobStore};
pub(crate) use submit::Submitter;

/// A node's DDL worker, with the state that it shares with the public API.
pub(crate) struct Worker {
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    pub tasks: Arc<Tasks>,
    pub backfill: Arc<ilmenite_backfill::Backfill>,
    pub throttler: Arc<crate::throttle::BuildThrottler>,
    /// The node's SQL layer, which starts after the worker.
    pub host: SetOnce<Arc<dyn JobHost>>,
    /// The kinds of job that the SQL layer has registered.
    pub kinds: SetOnce<Vec<Arc<dyn UntypedJobKind>>>,
    pub followed: Mutex<Option<Arc<dyn FollowedTables>>>,
    pub rows: JobStore,
    pub engine: Arc<JobEngine>,
    pub poll: Duration,
    /// How long a paused build retains its snapshot and the garbage collection hold on it.
    pub pause_hold: Duration,
    /// Signalled when this node changes a job, to wake the dispatcher and waiting clients.
    pub changed: Notifier,
    /// Signalled when this node stops driving a job, to wake the background cleanup.
    pub ended: Notifier,
    /// The ids of the jobs and dropped tables that may have key ranges scheduled for deletion.
    pub to_reap: Mutex<BTreeSet<JobId>>,
    pub stop: CancellationToken,
    /// The version (`update_ts`) of each table that all nodes are known to have loaded.
    pub synced: Mutex<BTreeMap<TableId, u64>>,
    /// Serializes the steps of different jobs. Schema versions are allocated one at a time, so concurrent
    /// steps would conflict in the store.
    pub version_lock: tokio::sync::Mutex<()>,
}

/// The service that starts the jobs' drivers.
struct Dispatcher {
    worker: Arc<Worker>,
    changed: Subscription,
    stalls: stalls::StallTracker,
}

impl OwnerService for Dispatcher {
    fn round<'a>(&'a mut self, term: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(async move {
            self.changed.mark_seen();
            let active = self.worker.rows.active().await?;
            self.stalls.update(&self.worker, &active);
            Ok(self.worker.dispatch(term, &active).await?)
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        self.worker.engine.step_down();
        self.stalls.update(&self.worker, &JobList::default());
        Box::pin(async {})
    }

    fn wait(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let _ = tokio::time::timeout(self.worker.poll, self.changed.notified()).await;
        })
    }
}

impl Worker {
    pub(crate) fn estimator(&self) -> Estimator<'_> {
        Estimator {
            store: &self.store,
            catalog: &self.catalog,
            backfill: &self.backfill,
            throttler: &self.throttler,
            rows: &self.rows,
        }
    }

    /// Returns the origin with which a client's statement runs, or fails if it would change a followed object.
    pub(crate) fn origin_of(&self, statement: &DdlStatement) -> Result<JobOrigin> {
        let followed = self.followed.lock().clone();
        followed.map_or(Ok(JobOrigin::Client), |tables| admit(&*tables, statement))
    }

    pub(crate) fn notify(&self) {
        self.changed.notify();
        self.catalog.wake_others(Topic::Jobs);
    }

    pub(crate) fn interrupt(&self, id: JobId) {
        if let Some(live) = self.engine.running(id) {
            live.interrupt();
        }
        self.notify();
    }

    /// Implements `Ddl::wait`.
    pub(crate) async fn wait_for_outcome(&self, id: JobId, cancel: &CancellationToken) -> Result<JobOutcome> {
        let job: Job = tokio::select! {
            biased;
            job = queue::wait_for_outcome(&self.catalog, id, self.poll) => job?,
            () = cancel.cancelled() => return Err(DdlError::Detached { id }),
            () = self.stop.cancelled() => return Err(DdlError::Detached { id }),
        };
        match &job.error {
            Some(error) if job.state != JobState::Synced => Err(error.clone()),
            _ => Ok(JobOutcome {
                job_id: id,
                has_warnings: job.undoes().is_some()
                    || job.statement.script().is_some()
                    || job.statement.registered().is_some(),
                schema_version: job.last_schema_version,
                warnings: job.record.warnings,
            }),
        }
    }

    /// Dispatches jobs whenever this node is the owner, until the worker stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut dispatcher = Dispatcher {
            worker: self.clone(),
            changed: self.changed.subscribe(),
            stalls: Default::default(),
        };
        self.catalog
            .while_owner("DDL worker", &self.stop, &mut dispatcher)
            .await;
    }

    /// Starts every job that is ready to run.
    async fn dispatch(self: &Arc<Self>, term: &OwnerTerm, active: &JobList) -> Result<()> {
        let JobList { jobs, unreadable } = active;
        let mut running: BTreeSet<JobId> = self.engine.all_running().into_keys().collect();
        // Fetching a timestamp costs a request to the store, so it is skipped if every job is running and has
        // no time window.
        let has_no_window = |job: &Job| running.contains(&job.id) && job.reorg.window.is_empty();
        let now = match jobs.iter().all(|job| has_no_window(&job.value)) {
            true => Timestamp::ZERO,
            false => self.store.timestamp().await?,
        };
        for stored in jobs {
            let job = &stored.value;
            if running.contains(&job.id) {
                self.interrupt_if_outdated(job, now);
                continue;
            }
            if job.state == JobState::Paused && job.goes_on_at_ms > 0 && job.goes_on_at_ms <= now.millis() {
                let mut next = job.clone();
                next.resume(now)?;
                // If the row was changed concurrently, the next dispatch sees the change.
                queue::replace(&self.catalog, stored, &next).await?;
                self.notify();
                continue;
            }
            if job.is_postponed() || (job.state == JobState::Paused && !self.pause_has_expired(job, now)) {
                continue;
            }
            // Cancelling or pausing a job that has not started changes only the job's own record, so the
            // request is carried out without waiting for earlier jobs.
            let is_unstarted =
                job.stage == JobStage::Begin && matches!(job.state, JobState::Cancelling | JobState::Pausing);
            if !is_unstarted {
                let view = self.catalog.view();
                let waits_for = |other: &Job| {
                    // Also wait for any conflicting job that this node is running, because that job may have
                    // just started and its stored state may still say that it is queued.
                    (running.contains(&other.id) && job.conflicts_with(other)) || job.waits_for(other, &view)
                };
                if !job.lock_blockers(&view).is_empty()
                    || job.read_only_blocker(&view).is_some()
                    || unreadable.iter().any(|(_, other)| other.value.delays(job, &view))
                    || jobs.iter().any(|other| waits_for(&other.value))
                {
                    if job.has_queued_too_long(now) {
                        self.leave_queue(stored).await?;
                    }
                    continue;
                }
                let active = jobs.iter().map(|stored| &stored.value);
                if job.lacks_slot(
                    active.filter(|other| running.contains(&other.id) && !self.is_blocked(other.id)),
                ) {
                    continue;
                }
            }
            running.insert(job.id);
            self.start_driver(job.id, term, is_unstarted);
        }
        Ok(())
    }

    /// Returns whether a job that this node drives is waiting for a transaction. Such a job uses no resources, so
    /// it does not count towards the limits on concurrent jobs.
    fn is_blocked(&self, id: JobId) -> bool {
        self.engine
            .running(id)
            .is_some_and(|live| live.waits_for_transaction())
    }

    /// Cancels a queued job that has waited for earlier jobs or table locks longer than its
    /// `lock_wait_timeout`.
    async fn leave_queue(&self, stored: &StoredMetadataRow<Job>) -> Result<()> {
        let mut next = stored.value.clone();
        next.state = JobState::Cancelling;
        next.error = Some(DdlError::LockWaitTimeout);
        // If the row was changed concurrently, the next dispatch sees the change.
        queue::replace(&self.catalog, stored, &next).await?;
        self.notify();
        Ok(())
    }

    /// Interrupts a driver that has not seen a command from another node, or whose time window has closed.
    fn interrupt_if_outdated(&self, job: &Job, now: Timestamp) {
        let Some(live) = self.engine.running(job.id) else {
            return;
        };
        let status = live.status.lock();
        let is_outdated = match job.state {
            // The driver is interrupted only once, so that it can still back off between retries while it carries out
            // the command.
            JobState::Cancelling | JobState::Pausing => status.seen != job.state,
            _ => job.waits_for_window(now).is_some() || status.seen_force != job.force,
        };
        if is_outdated {
            live.interrupt();
        }
    }

    /// Returns whether a build has been paused so long that its snapshot must be released. A build that waits
    /// for its time window keeps the snapshot, because it would otherwise restart in every window and never
    /// finish.
    fn pause_has_expired(&self, job: &Job, now: Timestamp) -> bool {
        let is_long = job.paused_ts.0 != 0 && job.paused_ts.plus(self.pause_hold) < now;
        match job.snapshot {
            // Its task may hold a snapshot.
            _ if job.statement.registered().is_some() => is_long,
            // The snapshot is already released. An import may still have invisible rows ingested at that
            // timestamp, which must be discarded.
            Timestamp::ZERO => job.pending_ts().is_some(),
            _ => job.goes_on_at_ms == 0 && is_long,
        }
    }
}
