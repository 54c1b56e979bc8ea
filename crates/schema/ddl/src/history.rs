//! Deletes finished jobs from the history when their retention (`ilmenite_ddl_history_days`) has passed, and starts
//! the erasure of the row values that they quote.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_alter::{JobId, Result};
use ilmenite_catalog::{OwnerTerm, PeriodicService, ServiceResult};
use ilmenite_store::rows::{self, ConditionalWrite, ConditionalWriteOutcome};
use ilmenite_store::{KeyRange, ScanOptions};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::ddl::Ddl;
use crate::job::{DecodedJob, Job, JobList, history_key, samples_key};

/// The interval at which a node checks whether it must prune the history.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The interval between two passes over the history while the retention is unchanged.
const PASS_INTERVAL: Duration = Duration::from_secs(600);
/// The number of jobs that one transaction deletes. It is small because a job can contain table definitions.
const PAGE_JOBS: usize = 32;
/// The pause between two pages, which limits the load that a long history puts on the store.
const PAGE_PAUSE: Duration = Duration::from_millis(20);

/// Returns the time until which the job must stay in the history, in Unix milliseconds. A job stays at least
/// as long as its change can be undone or its dropped tables can be recovered.
fn retained_until_ms(job: &Job, retention_ms: u64) -> u64 {
    let end_ms = job.end_ts.max(job.start_ts).millis();
    let undo_ms = job.undo.as_ref().map_or(0, |undo| undo.until_ms);
    let recovery_ms = match job.retained_tables.is_empty() {
        true => 0,
        false => end_ms + job.undo_seconds * 1000,
    };
    (end_ms + retention_ms).max(undo_ms).max(recovery_ms)
}

struct HistoryPruner<F> {
    ddl: Arc<Ddl>,
    retention: F,
    /// The retention and the start of the last pass.
    last_pass: Option<(Duration, Instant)>,
}

impl<F: Fn() -> Option<Duration> + Send + Sync> PeriodicService for HistoryPruner<F> {
    fn pause(&self) -> Duration {
        CHECK_INTERVAL
    }

    fn run<'a>(&'a mut self, term: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(async move {
            let is_due = |wanted: &Duration| {
                self.last_pass
                    .is_none_or(|(used, at)| used != *wanted || at.elapsed() >= PASS_INTERVAL)
            };
            let Some(wanted) = (self.retention)().filter(is_due) else {
                return Ok(());
            };
            self.last_pass = Some((wanted, Instant::now()));
            let mut rest = Some(KeyRange::new(history_key(0), history_key(i64::MAX)));
            // The setting is read again for each page, so that correcting a mistake stops the deletion.
            while let Some(range) = rest.filter(|_| (self.retention)() == Some(wanted)) {
                rest = self.ddl.prune_page(range, wanted, term).await?;
                tokio::time::sleep(PAGE_PAUSE).await;
            }
            Ok(())
        })
    }
}

struct ValueEraser {
    ddl: Arc<Ddl>,
    /// No job with a lower id has values.
    first: JobId,
}

impl PeriodicService for ValueEraser {
    fn pause(&self) -> Duration {
        PASS_INTERVAL
    }

    fn run<'a>(&'a mut self, _: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(async move {
            let now = self.ddl.worker.store.timestamp().await?;
            self.first = self.ddl.erase_expired_values(self.first, now.millis()).await?;
            Ok(())
        })
    }
}

impl Ddl {
    /// Prunes the history whenever this node is the DDL owner, until `stop` is cancelled. `retention` returns the
    /// current setting, or `None` to retain all jobs.
    pub fn limit_history(
        self: &Arc<Self>,
        stop: &CancellationToken,
        retention: impl Fn() -> Option<Duration> + Send + Sync + 'static,
    ) {
        let pruner = HistoryPruner {
            ddl: self.clone(),
            retention,
            last_pass: None,
        };
        self.worker.catalog.spawn_periodic("DDL history", stop, pruner);
        let eraser = ValueEraser {
            ddl: self.clone(),
            first: 0,
        };
        self.worker
            .catalog
            .spawn_periodic("values in the DDL history", stop, eraser);
    }

    /// Deletes the expired jobs among the first `PAGE_JOBS` of `range`, together with their throughput
    /// samples. Returns the rest of the range if it may contain more expired jobs.
    async fn prune_page(
        &self,
        range: KeyRange,
        retention: Duration,
        term: &OwnerTerm,
    ) -> Result<Option<KeyRange>> {
        let (store, catalog) = (&self.worker.store, &self.worker.catalog);
        let (now, retention_ms) = (store.timestamp().await?, retention.as_millis() as u64);
        let options = ScanOptions {
            limit: PAGE_JOBS,
            ..ScanOptions::default()
        };
        let page = rows::scan_at::<DecodedJob>(store, range.clone(), now, options).await?;
        let next = page.get(PAGE_JOBS - 1).map(|last| [&last.key[..], &[0]].concat());
        // A record that cannot be decoded stays, because its undo window is unknown.
        let page = JobList::from_iter(page).jobs;
        let mut change = ConditionalWrite::guarded(term.guard());
        let mut jobs = 0;
        for stored in &page {
            if retained_until_ms(&stored.value, retention_ms) <= now.millis() {
                change.remove(stored);
                change.delete(samples_key(stored.value.id));
                jobs += 1;
            }
        }
        // If the write is refused, the next pass deletes the jobs.
        if jobs > 0 {
            if change.commit(store, catalog.commit_options()?).await? != ConditionalWriteOutcome::Written {
                return Ok(None);
            }
            tracing::debug!(jobs, "deleted old jobs from the DDL history");
        }
        // Ids are in submission order, so no job after one that was submitted recently can have expired.
        let is_old = page
            .last()
            .is_none_or(|last| last.value.start_ts.millis() + retention_ms <= now.millis());
        Ok(next.filter(|_| is_old).map(|next| KeyRange::new(next, range.end)))
    }
}
