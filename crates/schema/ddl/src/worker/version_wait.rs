//! Waits between a job's steps for the nodes and transactions that still use an older schema version.

use std::time::Duration;

use ilmenite_catalog::{SchemaVersion, TableId};
use ilmenite_job::{RunningJob, StepError, StepResult};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Worker;
use crate::job::Job;

/// The interval at which to check for blocking transactions once their time is up.
pub(super) const BLOCKER_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Worker {
    /// Waits until every node has loaded `version` and every transaction that uses an older version of
    /// `tables` has ended. The blockers are published in `live` during the wait. The job's
    /// `lock_wait_timeout` counts from `since`.
    pub(super) async fn wait_synced(
        &self,
        job: &Job,
        version: SchemaVersion,
        tables: &[TableId],
        since: Instant,
        live: &RunningJob,
        interrupt: &CancellationToken,
    ) -> StepResult<()> {
        crate::failpoint("ddl::wait::before")?;
        let waiting = self
            .catalog
            .wait_synced(job.id, version, tables, interrupt, |blockers| {
                live.status.lock().blockers = blockers;
            });
        let waited = tokio::select! {
            biased;
            waited = waiting => Some(waited),
            () = lock_wait_expires(job, since, live) => None,
            never = self.kill_blockers(job, since, live) => match never {},
        };
        live.status.lock().blockers.clear();
        let Some(waited) = waited else {
            return Err(StepError::Outlasted);
        };
        match waited {
            // Lock statements and imports do not wait for read-only transactions, which may still use an
            // older table version. The tables therefore cannot be recorded as up to date on all nodes.
            Ok(()) if job.statement.changes_only_locks() || job.statement.imports() => Ok(()),
            Ok(()) => {
                // Record the table versions that all nodes now have. They can be taken from the current
                // schema, because no other job can have changed these tables during the wait.
                let view = self.catalog.view();
                let mut synced = self.synced.lock();
                for table in tables {
                    match view.table_by_id(*table) {
                        Some(info) => synced.insert(*table, info.update_ts),
                        None => synced.remove(table),
                    };
                }
                Ok(())
            }
            Err(_) if interrupt.is_cancelled() => Err(StepError::Interrupted),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits until all nodes have the current version of the job's tables. They may not have it yet, because
    /// an earlier job that was cancelled in its first schema state does not wait for its rollback version
    /// (`skip_wait`). Another change on top of that version could leave nodes two versions apart.
    pub(super) async fn wait_for_earlier(
        &self,
        job: &Job,
        live: &RunningJob,
        interrupt: &CancellationToken,
    ) -> StepResult<()> {
        self.catalog.refresh().await?;
        if job.statement.begins_with_locks() {
            // No wait is needed if the job's first step only takes locks. That step changes no table, and the
            // job waits for all nodes to load the resulting schema version before it changes anything.
            return Ok(());
        }
        let view = self.catalog.view();
        let mut tables = Vec::new();
        for involved in &job.involving {
            match &involved.table {
                Some(name) => tables.extend(view.table(&involved.schema, name)),
                None => tables.extend(view.tables(&involved.schema)),
            }
        }
        let unknown: Vec<TableId> = {
            let synced = self.synced.lock();
            let unsynced = tables
                .iter()
                .filter(|table| synced.get(&table.id) != Some(&table.update_ts));
            unsynced.map(|table| table.id).collect()
        };
        if unknown.is_empty() {
            return Ok(());
        }
        self.wait_synced(job, view.version(), &unknown, Instant::now(), live, interrupt)
            .await
    }
}

/// Completes when transactions have blocked the job for longer than its session's `lock_wait_timeout`.
async fn lock_wait_expires(job: &Job, since: Instant, live: &RunningJob) {
    let Some(seconds) = job.lock_wait_seconds.filter(|_| !job.is_outcome_ready) else {
        return std::future::pending().await;
    };
    tokio::time::sleep(Duration::from_secs(seconds).saturating_sub(since.elapsed())).await;
    while !live.waits_for_transaction() {
        tokio::time::sleep(BLOCKER_POLL_INTERVAL).await;
    }
}
