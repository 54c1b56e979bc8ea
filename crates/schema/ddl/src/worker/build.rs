//! Submits, monitors, stops and cleans up the tasks of an index build on behalf of its job.

use std::time::Duration;

use ilmenite_alter::{BuildFailure, Conflict, DdlError, VerifyLevel};
use ilmenite_backfill::meta::{
    BACKFILL_KIND, BuildMeta, COPIES, FINISH_KIND, RESOLVING_KIND, SHUFFLING_KIND,
};
use ilmenite_backfill::shuffle::ShuffleKind;
use ilmenite_backfill::{BackfillTotals, FinishTotals};
use ilmenite_base::{ErrorClass, JsonCodec};
use ilmenite_catalog::{OwnerTerm, TableInfo, directory_of};
use ilmenite_error::{Error, code};
use ilmenite_job::{StepError, StepResult};
use ilmenite_store::rows::{StoredMetadataRow, encode};
use ilmenite_store::{Check, EntryDigest, GcHold, Timestamp, Transaction};
use ilmenite_table::whole_tables;
use ilmenite_task::{Task, TaskError, TaskSpec, TaskState, TaskStatus};
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::action::StepAction;
use super::import::{record_import_totals, restart_with_shadow_table, restart_with_sort};
use crate::job::{Job, JobStage, JobState, ObjectSweep, VerifiedIndex, hold_job, hold_prefix, sweep_key};

/// The interval at which to check that the node to which a task is pinned is still alive.
const NODE_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Worker {
    /// Takes the timestamp at which the build scans rows and ingests entries. The index is write-only on
    /// every node by now, so every later commit maintains it. Garbage collection is held at this timestamp,
    /// because the tombstones that concurrent DML writes must survive to hide the ingested entries.
    ///
    /// Returns `false` if the job `ingests`, and must first wait for a large transaction that writes to its table.
    pub(super) async fn take_snapshot(&self, job: &mut Job, ingests: bool) -> StepResult<bool> {
        let snapshot = match self.store.pending_ingests().filter(|_| job.imports_in_place()) {
            Some(pending) => pending.timestamp().await?,
            None => self.store.ingest_timestamp().await?,
        };
        let table = self.catalog.view().table_by_id(job.table_id).cloned();
        let written = table.filter(|_| ingests && !job.statement.imports());
        for range in whole_tables(written.map_or(Vec::new(), |table| table.ids_in_keys())) {
            if self.store.has_staged_writes_at(&range, snapshot).await {
                return Ok(false);
            }
        }
        job.snapshot = snapshot;
        let (id, ts) = (job.hold_id(), job.snapshot.prev());
        let held = self.store.set_gc_hold(GcHold { id, ts }).await;
        let safe_point = self.store.gc_safe_point().await?;
        match held {
            // The node stalled after taking the timestamp, and the safe point passed it before the hold was
            // set. The next attempt takes a new snapshot.
            Ok(()) | Err(ilmenite_store::Error::SnapshotTooOld { .. }) if safe_point > ts => {
                let message = format!(
                    "the build's snapshot {ts} is older than the garbage collection safe point {safe_point}"
                );
                let class = ErrorClass::Transient;
                Err(DdlError::Internal { class, message }.into())
            }
            held => Ok(held.map(|()| true)?),
        }
    }

    /// Releases all of the job's garbage collection holds, except the hold on the snapshot `retained`.
    pub(super) async fn release_holds(&self, job: &Job, retained: Option<Timestamp>) -> StepResult<()> {
        let retained = retained.map(|snapshot| format!("{}{snapshot}", hold_prefix(job.id)));
        for hold in self.store.gc_holds().await? {
            if hold_job(&hold.id) == Some(job.id) && Some(&hold.id) != retained.as_ref() {
                self.store.release_gc_hold(&hold.id).await?;
            }
        }
        Ok(())
    }

    fn build_meta(&self, job: &Job, table: TableInfo) -> StepResult<serde_json::Value> {
        let import = job.statement.import().cloned().map(Box::new);
        let copies = (table.repartition_target.is_some() || import.is_some()).then_some(COPIES);
        // A copy includes all index entries.
        let indexes = job
            .subjobs
            .iter()
            .filter_map(|s| s.added_index())
            .filter(|_| copies.is_none());
        let meta = BuildMeta {
            job_id: job.id,
            index_ids: indexes.chain(copies).collect(),
            table,
            snapshot: job.snapshot,
            use_cloud_storage: job.reorg.use_cloud_storage,
            always_writes_runs: job.always_writes_runs(),
            verify: job.reorg.verify,
            import,
            rows: job.estimated.map_or(0, |cost| cost.rows),
            layout: job.layout.clone(),
            lists_all_violations: job.undoes().is_some(),
            // A job that builds indexes validates all other constraints during the build, so only its foreign
            // keys remain.
            only_foreign_keys: job.stage == JobStage::Validating && job.builds_indexes(),
        };
        let encoded = meta.to_json_value();
        Ok(encoded.map_err(|e| DdlError::bug(format!("cannot encode the task's metadata: {e}")))?)
    }

    pub(super) async fn submit_backfill(
        &self,
        txn: &mut Transaction,
        job: &mut Job,
        table: TableInfo,
    ) -> StepResult<()> {
        // Other nodes cannot read sorted runs on this node's disk, so a local sort pins the task to this
        // node.
        let here = || Some(self.catalog.local_id().to_owned());
        let pinned_node = match local_files_of(job) {
            Some(files) => Some(
                self.current_local_id(files)
                    .await?
                    .unwrap_or_else(|| files.to_owned()),
            ),
            None if job.reorg.use_cloud_storage => None,
            None => here().filter(|id| !id.is_empty()),
        };
        let kind = match job.statement.import() {
            Some(import) if import.resolves_duplicates() => RESOLVING_KIND,
            _ if job.layout.is_some() => SHUFFLING_KIND,
            _ => BACKFILL_KIND,
        };
        self.submit(txn, job, table, job.backfill_key(), kind, pinned_node)
            .await
    }

    /// Returns the current local id of the live node that had `local_id` earlier. A reboot changes the id and
    /// may lose the node's sort files, but the files that it imports are still there.
    async fn current_local_id(&self, local_id: &str) -> StepResult<Option<String>> {
        let mut ids = self
            .catalog
            .live_nodes()
            .await?
            .into_iter()
            .map(|node| node.local_id);
        Ok(ids.find(|id| directory_of(id) == directory_of(local_id)))
    }

    pub(super) async fn submit_finish(
        &self,
        txn: &mut Transaction,
        job: &mut Job,
        table: TableInfo,
    ) -> StepResult<()> {
        self.submit(txn, job, table, job.finish_key(), FINISH_KIND, None)
            .await
    }

    pub(super) async fn submit(
        &self,
        txn: &mut Transaction,
        job: &Job,
        table: TableInfo,
        key: String,
        kind: &str,
        pinned_node: Option<String>,
    ) -> StepResult<()> {
        let spec = TaskSpec {
            key,
            kind: kind.to_owned(),
            meta: self.build_meta(job, table)?,
            concurrency: job.reorg.concurrency,
            service_scope: job.reorg.target_scope.clone(),
            pinned_node,
            manual_recovery: job.reorg.manual_recovery,
        };
        self.tasks.put(txn, spec).await.map_err(DdlError::from)?;
        Ok(())
    }

    /// Stops the tasks of the build's earlier attempts, and discards any data that they ingested but did not
    /// publish.
    pub(super) async fn stop_earlier_rounds(
        &self,
        job: &Job,
        term: &OwnerTerm,
        interrupt: &CancellationToken,
    ) -> StepResult<()> {
        if job.reorg.round == 0 {
            return Ok(());
        }
        let reason = DdlError::Internal {
            class: ErrorClass::Cancelled,
            message: "the task was cancelled because the build is restarting".into(),
        };
        self.stop_tasks(job, &reason, term, interrupt).await?;
        self.abandon_pending(job).await
    }

    /// Returns the job's tasks that still exist in the store, from all rounds.
    pub(super) async fn job_tasks(&self, job: &Job) -> StepResult<Vec<TaskStatus>> {
        let mut tasks = Vec::new();
        for round in 0..=job.reorg.round {
            let mut round_job = job.clone();
            round_job.reorg.round = round;
            let keys = round_job.task_keys();
            let reads = Vec::from_iter(keys.iter().map(|key| self.tasks.get_by_key(key)));
            tasks.extend(
                futures::future::try_join_all(reads)
                    .await
                    .map_err(DdlError::from)?
                    .into_iter()
                    .flatten(),
            );
        }
        Ok(tasks)
    }

    /// Cancels the job's tasks and waits until none of their subtasks is running on any node. The tasks
    /// record the error `reason`. If the job then fails to store that error in its own record, it finds the
    /// same error when it next checks its tasks.
    pub(super) async fn stop_tasks(
        &self,
        job: &Job,
        reason: &DdlError,
        term: &OwnerTerm,
        interrupt: &CancellationToken,
    ) -> StepResult<()> {
        if !job.has_tasks() {
            return Ok(());
        }
        for status in self.job_tasks(job).await? {
            if !status.task.state.is_final() {
                let reason = TaskError::from(reason.clone());
                self.tasks.cancel(status.task.id, reason, term).await?;
            }
            let mut id = Some(status.task.id);
            while let Some(task) = id {
                match self.tasks.wait(task, interrupt).await {
                    Ok(task) if task.state.is_final() => id = None,
                    // The task was paused just before it was cancelled. Keep waiting for its final state.
                    Ok(_) => self.notify(),
                    Err(ilmenite_task::Error::NotFound(_)) => id = None,
                    Err(_) if interrupt.is_cancelled() => return Err(StepError::Interrupted),
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }

    pub(super) async fn forget_tasks(&self, txn: &mut Transaction, job: &Job) -> StepResult<()> {
        let uri = match job.reorg.use_cloud_storage {
            true => self.rows.storage_uri(job.id).await?,
            false => None,
        };
        for status in self.job_tasks(job).await? {
            let has_runs = match &*status.task.kind {
                BACKFILL_KIND | RESOLVING_KIND => status.task.step.is_some(),
                SHUFFLING_KIND => ShuffleKind::has_runs(&status.task),
                _ => false,
            };
            if let Some(uri) = uri.as_ref().filter(|_| has_runs) {
                let sweep = ObjectSweep::new(status.task.id, uri.clone(), txn.start_ts().millis());
                txn.put(sweep_key(sweep.task_id), encode(&sweep)?, Check::None)?;
            }
            self.tasks
                .forget(txn, &status.task)
                .await
                .map_err(DdlError::from)?;
        }
        Ok(())
    }

    /// Waits for the task of the current stage. Returns `None` if the task paused, for example for lack of a
    /// resource, in which case the job is marked as paused too.
    pub(super) async fn watch_task(
        &self,
        job: &mut Job,
        key: &str,
        term: &OwnerTerm,
        interrupt: &CancellationToken,
    ) -> StepResult<Option<Task>> {
        let lost = || {
            DdlError::bug(format!(
                "task {key} was not found although its job is waiting for it"
            ))
        };
        let status = self
            .tasks
            .get_by_key(key)
            .await
            .map_err(DdlError::from)?
            .ok_or_else(lost)?;
        let id = status.task.id;
        if status.task.state == TaskState::Paused {
            self.tasks.resume(id, term).await?;
        }
        if !status.task.state.is_final() && status.task.concurrency != job.reorg.concurrency {
            self.tasks
                .set_concurrency(id, job.reorg.concurrency, term)
                .await?;
        }
        let task = match self.tasks.wait(id, interrupt).await {
            Ok(task) => task,
            Err(_) if interrupt.is_cancelled() => return Err(StepError::Interrupted),
            Err(error) => return Err(error.into()),
        };
        match task.state {
            TaskState::Succeed => Ok(Some(task)),
            TaskState::Paused => {
                job.state = JobState::Paused;
                job.paused_ts = self.store.timestamp().await?;
                job.pause_reason = task
                    .error
                    .map_or_else(|| "the task was paused".into(), |e| e.message);
                Ok(None)
            }
            _ => Err(StepError::Final(task_failure(task.error).error)),
        }
    }

    /// Completes when the node to which the task is pinned has left the cluster or lost its lease.
    async fn pinned_node_is_gone(&self, key: &str) -> StepResult<()> {
        loop {
            tokio::time::sleep(NODE_POLL_INTERVAL).await;
            let status = self.tasks.get_by_key(key).await?;
            let Some(pinned_node) = status.and_then(|s| s.task.pinned_node) else {
                return std::future::pending().await;
            };
            let nodes = self.catalog.live_nodes().await?;
            if !nodes.iter().any(|node| node.local_id == pinned_node) {
                return Ok(());
            }
        }
    }

    /// Waits for the backfill task, checks its results and returns the job's next action.
    pub(super) async fn watch_backfill(
        &self,
        stored: &StoredMetadataRow<Job>,
        next: &mut Job,
        term: &OwnerTerm,
        interrupt: &CancellationToken,
    ) -> StepResult<StepAction> {
        let key = stored.value.backfill_key();
        let watched = tokio::select! {
            biased;
            watched = self.watch_task(next, &key, term, interrupt) => Some(watched),
            gone = self.pinned_node_is_gone(&key) => {
                gone?;
                None
            }
        };
        let Some(watched) = watched else {
            if let Some(files) = local_files_of(next)
                && self.current_local_id(files).await?.is_none()
            {
                let reason = "the node that has the files on its local disk has left the cluster";
                return Err(StepError::Final(Error::import_cannot_read(reason).into()));
            }
            tracing::warn!(
                job = next.id,
                "the node that held the build's sort files has left the cluster; restarting the build on \
                 another node"
            );
            // The old snapshot stays protected from garbage collection until the job ends, because the write
            // that records this restart may still fail, in which case the snapshot is still in use. For the
            // same reason, the old task is stopped only just before the next one starts.
            next.restart_build();
            return Ok(StepAction::JobOnly);
        };
        let task = match watched {
            Ok(Some(task)) => task,
            Ok(None) => return Ok(StepAction::JobOnly),
            // The `RowSource` returns this error for rows that cannot be imported in place.
            Err(StepError::Final(failure))
                if next.imports_in_place() && failure.code() == code::import_precheck_failed =>
            {
                restart_with_shadow_table(next, &failure.to_string());
                return Ok(StepAction::JobOnly);
            }
            Err(error) => return Err(error),
        };
        let meta = task.meta.parsed::<BuildMeta>().map_err(job_error)?;
        let totals = BackfillTotals::read(&self.tasks.reader(&task), &task, &meta).await;
        let totals = totals.map_err(job_error)?;
        next.row_count = totals.rows;
        record_import_totals(next, &totals)?;
        let mut ingested = 0;
        for index in &totals.indexes {
            let (id, read, written) = (index.id, index.read, index.ingested);
            ingested += written.entries;
            if meta.verify != VerifyLevel::Off && read != written {
                let detail = format!(
                    "entries read from the table: {} (hash {:032x}), ingested: {} (hash {:032x})",
                    read.entries, read.sum, written.entries, written.sum
                );
                let (table, index) = (meta.table.name.original.clone(), meta.index_name(id));
                return Err(DdlError::Inconsistent { table, index, detail }.into());
            }
        }
        self.store_distinct_counts(&meta, &totals).await;
        if let Err(error) = self.analyze_rewritten_columns(next, interrupt).await {
            if interrupt.is_cancelled() {
                return Ok(StepAction::JobOnly);
            }
            tracing::warn!(job = next.id, %error, "failed to analyze the rewritten columns; they will be published without statistics");
        }
        next.reorg.ingested = ingested;
        // The build's actual cost is not measured for an empty table, because it would be useless for later
        // estimates and measuring it would delay the client.
        if meta.import.is_none() && totals.read_subtasks > 0 {
            next.actual_cost = Some(self.backfill_cost(&meta, &task, &totals).await?);
        }
        Ok(StepAction::after_task(next))
    }

    /// Waits for the reconciliation and verification task, and compares the checksums of the table and each
    /// index.
    pub(super) async fn watch_finish(
        &self,
        stored: &StoredMetadataRow<Job>,
        next: &mut Job,
        term: &OwnerTerm,
        interrupt: &CancellationToken,
    ) -> StepResult<StepAction> {
        let Some(task) = self
            .watch_task(next, &stored.value.finish_key(), term, interrupt)
            .await?
        else {
            return Ok(StepAction::JobOnly);
        };
        let meta = task.meta.parsed::<BuildMeta>().map_err(job_error)?;
        let totals = FinishTotals::read(&self.tasks.reader(&task), &task, &meta).await;
        let totals = totals.map_err(job_error)?;
        next.verified.clear();
        if totals.met_writers {
            restart_with_shadow_table(next, "concurrent transactions accessed the imported keys");
            return Ok(StepAction::JobOnly);
        }
        for (&id, &[table, index]) in meta.index_ids.iter().zip(&totals.digests) {
            let table = meta.import.as_ref().map_or(table, |import| import.state.digest);
            if table != index && restart_with_sort(next) {
                return Ok(StepAction::JobOnly);
            } else if table != index {
                let ts = match totals.ts {
                    Some(ts) => ts,
                    None => self.store.timestamp().await?,
                };
                return Err(self.inconsistency(&meta, id, ts, [table, index]).await.into());
            }
            next.verified
                .extend((meta.verify == VerifyLevel::Full).then(|| VerifiedIndex {
                    name: meta.index_name(id),
                    entries: index.entries,
                    hash: format!("{:032x}", index.sum),
                }));
        }
        self.add_finish_cost(next, &task).await?;
        Ok(StepAction::after_task(next))
    }

    /// Builds the error for an index that did not match its table at `ts`, including the first inconsistent
    /// row. The search uses the same snapshot, because the row may have been modified since. If it finds no
    /// such row, the verification's own reads were faulty.
    async fn inconsistency(
        &self,
        meta: &BuildMeta,
        id: i64,
        ts: Timestamp,
        [table, index]: [EntryDigest; 2],
    ) -> DdlError {
        let counts = format!(
            "entries expected from the table's rows: {} (hash {:032x}), entries in the index: {} (hash \
             {:032x})",
            table.entries, table.sum, index.entries, index.sum
        );
        let found = match id {
            COPIES => "the copied rows differ from their source".to_owned(),
            _ => match ilmenite_table::check_index_at(&self.store, &meta.table, id, ts, &self.stop).await {
                Err(ilmenite_table::Error::Inconsistent { detail, .. }) => detail,
                Err(error) => format!("the search for the inconsistent row failed ({error})"),
                Ok(()) => "a second scan of the same snapshot found no difference".to_owned(),
            },
        };
        let detail = format!("{found}; {counts}; built at {}, verified at {ts}", meta.snapshot);
        DdlError::Inconsistent {
            table: meta.table.name.original.clone(),
            index: meta.index_name(id),
            detail,
        }
    }

    /// Returns the conflicting values that a failed build recorded in its tasks.
    pub(super) async fn collect_conflicts(&self, job: &Job) -> Vec<Conflict> {
        let Ok(tasks) = self.job_tasks(job).await else {
            return Vec::new();
        };
        tasks
            .into_iter()
            .flat_map(|status| task_failure(status.task.error).conflicts)
            .collect()
    }
}

/// Converts an error from reading a task's results.
pub(super) fn job_error(error: TaskError) -> DdlError {
    task_failure(Some(error)).error
}

/// Returns the local id of the node whose disk has the job's source files, if no other node can read them.
fn local_files_of(job: &Job) -> Option<&str> {
    job.statement.import()?.pinned_node.as_deref()
}

/// Returns the cause of a task's failure, preferring the build's structured error if the task recorded one.
fn task_failure(error: Option<TaskError>) -> BuildFailure {
    let Some(error) = error else {
        return BuildFailure {
            error: DdlError::bug("a task failed without an error"),
            conflicts: Vec::new(),
        };
    };
    let failure = error
        .detail
        .and_then(|detail| BuildFailure::from_json_value(&detail).ok());
    failure.unwrap_or_else(|| BuildFailure {
        error: DdlError::Internal {
            class: error.class,
            message: error.message,
        },
        conflicts: Vec::new(),
    })
}
