//! The crate's public API for submitting a schema change, waiting for it and controlling it.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_alter::{
    DdlError, ForcePolicy, InvolvedObject, JobChange, JobId, JobOutcome, JobRequest, Result,
};
use ilmenite_base::RetryPolicy;
use ilmenite_catalog::{Catalog, Topic};
use ilmenite_job::{JobEngine, UntypedJobKind, queue};
use ilmenite_store::StoreRef;
use ilmenite_store::rows::StoredMetadataRow;
use ilmenite_store::{Check, Transaction, TxnMode};
use ilmenite_task::{TaskKind, Tasks};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::followed::FollowedTables;
use crate::host::JobHost;
use crate::job::{
    Job, JobStage, JobState, JobStore, Rollback, UnreadableJob, job_key, source_key, storage_key,
};
use crate::preview::Simulation;
use crate::preview::import::{ImportPreview, preview_import};
use crate::throttle::{BuildThrottler, ThrottleLimits};
use crate::worker::{Submitter, Worker};
use ilmenite_backfill::numbering::NumberKind;
use ilmenite_backfill::preflight::PreflightKind;
use ilmenite_backfill::shuffle::{ShuffleKind, ShuffleTransport};
use ilmenite_backfill::validate::ValidateKind;
use ilmenite_backfill::{Backfill, BackfillKind, FinishKind, ImportRowSample};

/// The reason given when a command is rejected because its job is already in the history.
const ALREADY_FINISHED: &str = "the job has already finished";

/// Returns the task kinds that must be registered with `Tasks` before `Ddl` starts.
pub fn task_kinds(backfill: &Arc<Backfill>) -> Vec<Arc<dyn TaskKind>> {
    let backfill_kind = |resolves| BackfillKind {
        engine: backfill.clone(),
        resolves_duplicates: resolves,
    };
    vec![
        Arc::new(ValidateKind(backfill.clone())),
        Arc::new(NumberKind(backfill.clone())),
        Arc::new(backfill_kind(false)),
        Arc::new(backfill_kind(true)),
        Arc::new(ShuffleKind(backfill_kind(false))),
        Arc::new(FinishKind(backfill.clone())),
        Arc::new(PreflightKind(backfill.clone())),
    ]
}

pub struct DdlConfig {
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    pub tasks: Arc<Tasks>,
    pub backfill: Arc<Backfill>,
    /// The retry policy for job steps. Subtasks have a separate policy.
    pub retry: RetryPolicy,
    /// The interval at which jobs are polled, as a fallback for missed notifications.
    pub poll: Duration,
    /// How long a paused build retains its snapshot. After a longer pause, the build restarts.
    pub pause_hold: Duration,
}

/// A node's entry point for schema changes.
pub struct Ddl {
    pub(crate) worker: Arc<Worker>,
    pub(crate) undo_checks: crate::undo::UndoCheckCache,
    pub(crate) column_sizes: crate::view::retained_size::ColumnSizeCache,
}

impl Ddl {
    pub fn start(config: DdlConfig) -> Arc<Ddl> {
        let stop = CancellationToken::new();
        let worker = Arc::new(Worker {
            throttler: BuildThrottler::new(config.catalog.clone(), config.backfill.config.memory.clone()),
            changed: config.catalog.notifier(Topic::Jobs),
            engine: JobEngine::new("ddl", config.catalog.clone(), config.retry, stop.clone()),
            host: Default::default(),
            kinds: Default::default(),
            followed: Default::default(),
            ended: Default::default(),
            to_reap: Default::default(),
            rows: JobStore::new(config.store.clone()),
            store: config.store,
            catalog: config.catalog,
            tasks: config.tasks,
            backfill: config.backfill,
            poll: config.poll,
            pause_hold: config.pause_hold,
            stop,
            synced: Default::default(),
            version_lock: Default::default(),
        });
        tokio::spawn(worker.clone().run());
        tokio::spawn(worker.clone().run_cleanup());
        let (backfill, tasks) = (worker.backfill.clone(), worker.tasks.clone());
        let maintenance = async move { backfill.inboxes.run_maintenance(&tasks).await };
        tokio::spawn(worker.stop.clone().run_until_cancelled_owned(maintenance));
        Arc::new(Ddl {
            worker,
            undo_checks: Mutex::default(),
            column_sizes: Mutex::default(),
        })
    }

    /// Monitors statement latency and CPU load and throttles builds accordingly, until the node stops.
    pub async fn run_throttler(self: Arc<Self>) {
        self.worker.throttler.run(self.worker.stop.clone()).await;
    }

    /// Sets the throttling limits for this node's builds. They take effect within a second.
    pub fn set_throttle_limits(&self, limits: ThrottleLimits) {
        self.worker.throttler.set_limits(limits);
    }

    /// Stops working on jobs and waits up to `timeout` for running steps.
    pub async fn shutdown(&self, timeout: Duration) {
        self.worker.engine.shutdown(timeout).await;
    }

    /// Registers the transport that sends index entries to other nodes, which enables the shuffle between
    /// nodes.
    pub fn set_shuffle_transport(&self, transport: Arc<dyn ShuffleTransport>) {
        // A node has only one transport, so a second registration is ignored.
        let _known = self.worker.backfill.transport.set(transport);
    }

    /// Registers the node's SQL layer.
    pub fn set_host(&self, host: Arc<dyn JobHost>) {
        // A node has only one SQL layer, so a second registration is ignored.
        let _known = self.worker.host.set(host);
    }

    /// Registers the kinds of job that other crates implement.
    pub fn set_kinds(&self, kinds: Vec<Arc<dyn UntypedJobKind>>) {
        // The kinds are registered once, at startup.
        let _known = self.worker.kinds.set(kinds);
    }

    /// Returns this node's backfill engine.
    pub fn backfill(&self) -> &Backfill {
        &self.worker.backfill
    }

    /// Accepts a shuffle message that another node sent through its `ShuffleTransport`. An error contains the
    /// reason for rejecting the message, for the sender's log.
    pub fn receive(&self, message: Vec<u8>) -> std::result::Result<(), String> {
        let worker = &self.worker;
        worker.backfill.inboxes.receive(worker.catalog.node_id(), message)
    }

    /// Sets the tables that follow a replication source. Clients may change only their local indexes.
    pub fn set_followed(&self, tables: Option<Arc<dyn FollowedTables>>) {
        *self.worker.followed.lock() = tables;
    }

    /// Queues a schema change. The job then runs in the background, even if the caller goes away.
    pub fn submit(&self, mut request: JobRequest) -> BoxFuture<'_, Result<JobId>> {
        Box::pin(async move {
            if request.settings.origin.is_client() {
                request.settings.origin = self.worker.origin_of(&request.statement)?;
            }
            self.worker.submit_job(&request, Submitter::Client).await
        })
    }

    /// Starts a dry run of schema changes on a private copy of the current schema.
    pub fn simulate(&self) -> BoxFuture<'static, Result<Simulation>> {
        Box::pin(Simulation::begin(self.worker.clone()))
    }

    /// Performs a dry run of an import, based on the first rows of its files.
    pub fn preview_import<'a>(
        &'a self,
        request: &'a JobRequest,
        first: &'a ImportRowSample,
    ) -> BoxFuture<'a, Result<ImportPreview>> {
        Box::pin(async move { preview_import(&self.worker.estimator(), request, first).await })
    }

    /// Waits until the job finishes, or until its outcome is certain and only transactions that exceeded
    /// `lock_wait_timeout` delay it. If `cancel` fires first, the job continues in the background and the
    /// error contains its id.
    pub fn wait<'a>(&'a self, id: JobId, cancel: &'a CancellationToken) -> BoxFuture<'a, Result<JobOutcome>> {
        Box::pin(self.worker.wait_for_outcome(id, cancel))
    }

    /// Waits for the jobs that are changing `table` now, and returns whether there were any. It does not wait for
    /// a job that only an operator can continue, nor for the jobs after that one.
    pub fn wait_for_jobs_on<'a>(&'a self, table: &'a InvolvedObject) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let (mut changed, mut last) = (self.worker.changed.subscribe(), None);
            loop {
                changed.mark_seen();
                let jobs = self.worker.rows.jobs().await?;
                let involves = |job: &&Job| job.involving.iter().any(|object| object.conflicts_with(table));
                let mut jobs = Vec::from_iter(jobs.iter().map(|stored| &stored.value).filter(involves));
                last = last.or(jobs.last().map(|job| job.id));
                jobs.retain(|job| Some(job.id) <= last);
                if jobs.is_empty()
                    || jobs
                        .iter()
                        .any(|job| job.is_postponed() || job.state == JobState::Paused)
                {
                    self.worker.catalog.refresh().await?;
                    return Ok(last.is_some());
                }
                let _ = tokio::time::timeout(self.worker.poll, changed.notified()).await;
            }
        })
    }

    /// Submits a schema change and waits for its outcome.
    pub async fn run(&self, request: JobRequest, cancel: &CancellationToken) -> Result<JobOutcome> {
        let id = self.submit(request).await?;
        self.wait(id, cancel).await
    }

    /// Implements ADMIN CANCEL DDL JOBS.
    pub async fn cancel(&self, ids: &[JobId]) -> Vec<(JobId, Result<()>)> {
        let mut results = self.cancel_with(ids, None).await;
        for (id, result) in results.iter_mut().filter(|(_, result)| result.is_err()) {
            if let Ok(Some((stored, true))) = self.worker.rows.unreadable(*id).await {
                *result = self.discard_unreadable(*id, &stored).await;
            }
        }
        results
    }

    /// Deletes the record of a job that cannot be decoded, unless the job would have something to roll back.
    async fn discard_unreadable(&self, id: JobId, stored: &StoredMetadataRow<UnreadableJob>) -> Result<()> {
        self.worker.catalog.refresh().await?;
        if let Some(table) = stored.value.half_changed_table(&self.worker.catalog.view()) {
            let reason = format!(
                "its record cannot be decoded, and it may be changing table {table}; if no other job is, copy \
                 the table, drop it, and cancel the job again"
            );
            return Err(DdlError::CannotAlter { id, reason });
        }
        let mut txn = Transaction::begin(&self.worker.store, TxnMode::Optimistic).await?;
        txn.require(stored.key.clone(), Some(stored.raw.clone()));
        for key in [job_key(id), storage_key(id), source_key(id)] {
            txn.delete(key, Check::None)?;
        }
        txn.commit(self.worker.catalog.commit_options()?).await?;
        tracing::warn!(
            job = id,
            error = stored.value.error,
            "discarded a DDL job whose record cannot be decoded"
        );
        self.worker.interrupt(id);
        Ok(())
    }

    /// Cancels a job, which then ends with `error`.
    pub async fn fail(&self, id: JobId, error: DdlError) -> Result<()> {
        let results = self.cancel_with(&[id], Some(error)).await;
        results.into_iter().try_for_each(|(_, result)| result)
    }

    async fn cancel_with(&self, ids: &[JobId], error: Option<DdlError>) -> Vec<(JobId, Result<()>)> {
        let is_applied = |state| {
            use JobState::*;
            matches!(state, Cancelling | RollingBack | Cancelled | RollbackDone)
        };
        let finished_error = |id| DdlError::CancelFinished { id };
        self.update_jobs(ids, finished_error, is_applied, |job| {
            job.request_cancellation(error.clone())
        })
        .await
    }

    /// Implements ADMIN PAUSE DDL JOBS.
    pub async fn pause(&self, ids: &[JobId]) -> Vec<(JobId, Result<()>)> {
        let results = self.pause_each(ids).await;
        // A step that is too far advanced to pause ends soon, and its file submits no further one.
        self.pause_each(&self.running_steps(&results).await).await;
        results
    }

    /// Returns the unfinished jobs of the files for which a command has succeeded.
    async fn running_steps(&self, results: &[(JobId, Result<()>)]) -> Vec<JobId> {
        let jobs = self.worker.rows.jobs().await;
        let jobs = jobs.inspect_err(|error| tracing::warn!(%error, "cannot list the steps of a job"));
        let is_step = |job: &Job| {
            results
                .iter()
                .any(|(id, result)| result.is_ok() && job.parent == Some(*id))
        };
        Vec::from_iter(
            jobs.iter()
                .flatten()
                .filter(|job| is_step(&job.value))
                .map(|job| job.value.id),
        )
    }

    async fn pause_each(&self, ids: &[JobId]) -> Vec<(JobId, Result<()>)> {
        let is_applied = |state| matches!(state, JobState::Pausing | JobState::Paused);
        let finished_error = |id| DdlError::CannotPause {
            id,
            reason: ALREADY_FINISHED.into(),
        };
        self.update_jobs(ids, finished_error, is_applied, |job| {
            if job.stage == JobStage::Postponed && !is_applied(job.state) {
                let reason =
                    "the build has finished and the job is waiting for ADMIN COMPLETE DDL JOBS".into();
                return Err(DdlError::CannotPause { id: job.id, reason });
            }
            let can_roll_back = job.rollback() != Rollback::Impossible;
            job.pause(can_roll_back)
        })
        .await
    }

    /// Implements ADMIN RESUME DDL JOBS.
    pub async fn resume(&self, ids: &[JobId]) -> Vec<(JobId, Result<()>)> {
        let results = self.resume_each(ids).await;
        self.resume_each(&self.running_steps(&results).await).await;
        results
    }

    async fn resume_each(&self, ids: &[JobId]) -> Vec<(JobId, Result<()>)> {
        let now = match self.worker.store.timestamp().await.map_err(DdlError::from) {
            Ok(now) => now,
            Err(error) => return ids.iter().map(|&id| (id, Err(error.clone()))).collect(),
        };
        let is_applied = |state| matches!(state, JobState::Queueing | JobState::Running);
        let finished_error = |id| DdlError::CannotResume {
            id,
            reason: ALREADY_FINISHED.into(),
        };
        self.update_jobs(ids, finished_error, is_applied, |job| {
            // An explicit resume overrides the job's time window.
            job.reorg.window.clear();
            job.resume(now)
        })
        .await
    }

    /// Implements ADMIN COMPLETE DDL JOBS. A postponed job verifies its data again and publishes its change.
    pub async fn complete(&self, ids: &[JobId]) -> Vec<(JobId, Result<()>)> {
        self.update_jobs(
            ids,
            cannot_alter_finished,
            |_| false,
            |job| {
                if !job.is_reorg() && !job.will_be_postponed() {
                    let reason = "the job does not scan or write rows, so it is never postponed".into();
                    return Err(DdlError::CannotAlter { id: job.id, reason });
                }
                // A job that is still working publishes its change as soon as it can.
                job.postpones = false;
                if job.is_postponed() {
                    // The job goes back to the queue instead of running immediately, because a session may
                    // have locked its table while the job was postponed.
                    job.state = JobState::Queueing;
                    job.is_outcome_ready = false;
                    job.reorg.round += 1;
                    job.advance();
                }
                Ok(())
            },
        )
        .await
    }

    /// Implements ADMIN FORCE DDL JOBS. From now on, the job kills the connections whose transactions block it.
    /// With `only_user`, the command fails if another user's transaction is among them.
    pub async fn force(&self, id: JobId, only_user: Option<String>) -> Result<()> {
        let force = ForcePolicy {
            after_seconds: 0,
            only_user,
        };
        let mut blockers = self.blockers().await?.into_iter().filter(|row| row.job_id == id);
        if let Some(row) =
            blockers.find(|row| row.blocker.connection_id != 0 && !force.covers(&row.blocker.user))
        {
            return Err(ilmenite_error::Error::kill_denied(row.blocker.connection_id).into());
        }
        let edit = |job: &mut Job| {
            job.force = Some(force.clone());
            Ok(())
        };
        let jobs = self.worker.rows.jobs().await?;
        let steps = jobs
            .iter()
            .map(|stored| &stored.value)
            .filter(|job| job.parent == Some(id));
        let ids = Vec::from_iter([id].into_iter().chain(steps.map(|step| step.id)));
        let mut results = self
            .update_jobs(&ids, cannot_alter_finished, |_| false, edit)
            .await;
        // A file's step may have ended meanwhile.
        results.retain(|(forced, _)| *forced == id);
        results.into_iter().try_for_each(|(_, result)| result)
    }

    /// Implements ADMIN ALTER DDL JOBS. The new settings take effect within a second.
    pub async fn alter(&self, id: JobId, change: JobChange) -> Result<()> {
        let results = self
            // The edit is idempotent, so it can be repeated after a write with an unknown outcome.
            .update_jobs(
                &[id],
                cannot_alter_finished,
                |_| false,
                |job| {
                    if !job.is_reorg() || job.stage == JobStage::Finish {
                        let reason =
                            "only a running job that builds an index, or validates, copies or imports \
                             rows, can be altered"
                                .into();
                        return Err(DdlError::CannotAlter { id: job.id, reason });
                    }
                    job.reorg.concurrency = change.concurrency.unwrap_or(job.reorg.concurrency);
                    job.reorg.batch_size = change.batch_size.unwrap_or(job.reorg.batch_size);
                    job.reorg.max_write_speed =
                        change.max_write_speed_bytes.unwrap_or(job.reorg.max_write_speed);
                    Ok(())
                },
            )
            .await;
        results.into_iter().try_for_each(|(_, result)| result)
    }

    async fn update_jobs(
        &self,
        ids: &[JobId],
        finished_error: fn(JobId) -> DdlError,
        is_applied: impl Fn(JobState) -> bool,
        edit: impl Fn(&mut Job) -> Result<()>,
    ) -> Vec<(JobId, Result<()>)> {
        let mut results = Vec::with_capacity(ids.len());
        for &id in ids {
            let updated = queue::update(&self.worker.catalog, id, finished_error, &is_applied, &edit);
            results.push((id, updated.await));
            self.worker.interrupt(id);
        }
        results
    }
}

impl Drop for Ddl {
    fn drop(&mut self) {
        self.worker.stop.cancel();
    }
}

fn cannot_alter_finished(id: JobId) -> DdlError {
    let reason = ALREADY_FINISHED.into();
    DdlError::CannotAlter { id, reason }
}
