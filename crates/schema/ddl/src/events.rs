//! Provides job events to the webhook sender. Most events are written by job steps. Being blocked or
//! throttled is not a step, so the owner detects these two conditions by polling.

use std::collections::{BTreeMap, BTreeSet};

use ilmenite_alter::{JobId, Result};
use ilmenite_job::{EVENT_PREFIX, EventKind, JobEvent};
use ilmenite_store::rows::{self, ConditionalWrite};
use ilmenite_store::{KeyRange, ScanOptions, Transaction, TxnMode};

use crate::ddl::Ddl;

/// The maximum number of events read at a time.
const BATCH_EVENTS: usize = 64;

/// The state for reporting delayed jobs to the webhook: the jobs that were blocked or throttled in the
/// owner's previous poll, and the delays that have already been reported.
#[derive(Default)]
pub struct DelayTracker {
    seen: BTreeSet<(JobId, EventKind)>,
    announced: BTreeSet<(JobId, EventKind)>,
}

impl Ddl {
    /// Returns a batch of the oldest undelivered events.
    pub async fn events(&self) -> Result<Vec<JobEvent>> {
        let options = ScanOptions {
            limit: BATCH_EVENTS,
            ..ScanOptions::default()
        };
        let events = rows::scan(&self.worker.store, KeyRange::prefix(EVENT_PREFIX), options).await?;
        Ok(events.into_iter().map(|row| row.value).collect())
    }

    /// Deletes an event after its delivery has succeeded or has been abandoned.
    pub async fn remove_event(&self, event: &JobEvent) -> Result<()> {
        let mut change = ConditionalWrite::default();
        change.delete(event.key());
        // The delete has no precondition, so its outcome need not be checked.
        let _ = change
            .commit(&self.worker.store, self.worker.catalog.commit_options()?)
            .await?;
        Ok(())
    }

    /// Writes one event for each job that is blocked or throttled in both this poll and the previous one. Two
    /// polls are required because every step waits briefly.
    pub async fn announce_delays(&self, delays: &mut DelayTracker) -> Result<()> {
        let jobs = self.worker.rows.jobs().await?;
        let job = |id: JobId| {
            jobs.iter()
                .map(|job| &job.value)
                .find(|job| job.id == id && job.announces)
        };
        let mut found = BTreeMap::new();
        for row in self.blockers().await? {
            let by = row.blocker;
            let reason = format!(
                "by connection {} of node {} ({})",
                by.connection_id, by.node, by.user
            );
            found.insert((row.job_id, EventKind::Blocked), reason);
        }
        if let Some(reason) = self.worker.throttler.reason().await {
            let live = self.worker.engine.all_running();
            let builds = live
                .keys()
                .filter_map(|id| job(*id))
                .filter(|job| job.snapshot.0 > 0);
            found.extend(builds.map(|job| ((job.id, EventKind::Throttled), reason.clone())));
        }
        let before = std::mem::replace(&mut delays.seen, found.keys().copied().collect());
        delays.announced.retain(|(id, _)| job(*id).is_some());
        for (delay @ (id, kind), reason) in found {
            if let Some(job) = job(id)
                && before.contains(&delay)
                && !delays.announced.contains(&delay)
            {
                let mut txn = Transaction::begin(&self.worker.store, TxnMode::Optimistic).await?;
                job.announce(&mut txn, kind, Some(reason))?;
                txn.commit(self.worker.catalog.commit_options()?).await?;
                delays.announced.insert(delay);
            }
        }
        Ok(())
    }
}
