//! Deletes finished jobs from the history when their retention (`ilmenite_ddl_history_days`) has passed.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::Result;
use ilmenite_store::rows::{self, ConditionalWrite, ConditionalWriteOutcome, StoredMetadataRow};
use ilmenite_store::{KeyRange, ScanOptions};
use tokio::time::Instant;

use crate::ddl::Ddl;
use crate::job::{Job, history_key, samples_key};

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

impl Ddl {
    /// Prunes the history whenever this node is the DDL owner, until the future is dropped. `retention`
    /// returns the current setting, or `None` to retain all jobs.
    pub async fn limit_history(self: Arc<Self>, retention: impl Fn() -> Option<Duration>) {
        let mut last_pass: Option<(Duration, Instant)> = None;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some(wanted) = retention().filter(|_| self.worker.catalog.owner_term().is_some()) else {
                continue;
            };
            if last_pass.is_some_and(|(used, at)| used == wanted && at.elapsed() < PASS_INTERVAL) {
                continue;
            }
            last_pass = Some((wanted, Instant::now()));
            let mut rest = Some(KeyRange::new(history_key(0), history_key(i64::MAX)));
            // The setting is read again for each page, so that correcting a mistake stops the deletion.
            while let Some(range) = rest.filter(|_| retention() == Some(wanted)) {
                rest = self.prune_page(range, wanted).await.unwrap_or_else(|error| {
                    tracing::warn!(%error, "failed to delete old jobs from the DDL history; retrying later");
                    None
                });
                tokio::time::sleep(PAGE_PAUSE).await;
            }
        }
    }

    /// Deletes the expired jobs among the first `PAGE_JOBS` of `range`, together with their throughput
    /// samples. Returns the rest of the range if it may contain more expired jobs.
    async fn prune_page(&self, range: KeyRange, retention: Duration) -> Result<Option<KeyRange>> {
        let (store, catalog) = (&self.worker.store, &self.worker.catalog);
        let Some(term) = catalog.owner_term() else {
            return Ok(None);
        };
        let (now, retention_ms) = (store.timestamp().await?, retention.as_millis() as u64);
        let options = ScanOptions {
            limit: PAGE_JOBS,
            ..ScanOptions::default()
        };
        let page: Vec<StoredMetadataRow<Job>> = rows::scan_at(store, range.clone(), now, options).await?;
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
        if jobs > 0
            && change.commit(store, catalog.commit_options()?).await? == ConditionalWriteOutcome::Written
        {
            tracing::debug!(jobs, "deleted old jobs from the DDL history");
        }
        // Ids are in submission order, so no job after one that was submitted recently can have expired.
        let is_old = |job: &&Job| job.start_ts.millis() + retention_ms <= now.millis();
        let last = page.get(PAGE_JOBS - 1).map(|stored| &stored.value).filter(is_old);
        Ok(last.map(|job| KeyRange::new(history_key(job.id + 1), range.end)))
    }
}
