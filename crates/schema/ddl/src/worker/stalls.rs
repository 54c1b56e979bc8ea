//! Measures for how long jobs have been unable to advance, for the shipped alert.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use ilmenite_alter::JobId;
use ilmenite_base::metrics::{self, IntGaugeVec};
use tokio::time::Instant;

use super::Worker;
use crate::job::{Job, JobList, JobStage, JobState};

static STALLED_SECONDS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    metrics::gauges(
        "ilmenite_ddl_job_stalled_seconds",
        "The longest time for which a schema change has been unable to advance, by reason. Only the DDL owner \
         exports it.",
        &["reason"],
    )
});

/// The time without a reason after which a stall counts as ended. It exceeds the pause between two lock attempts.
const GAP: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StallReason {
    Transaction,
    Node,
    TableLock,
    Error,
    Paused,
    Unreadable,
}

const LABELS: [(StallReason, &str); 6] = [
    (StallReason::Transaction, "transaction"),
    (StallReason::Node, "node"),
    (StallReason::TableLock, "table_lock"),
    (StallReason::Error, "error"),
    (StallReason::Paused, "paused"),
    (StallReason::Unreadable, "unreadable"),
];

struct Stall {
    stage: JobStage,
    since: Instant,
    /// The last reason, and the time at which it was seen.
    reason: StallReason,
    seen: Instant,
}

#[derive(Default)]
pub(super) struct StallTracker(BTreeMap<JobId, Stall>);

impl StallTracker {
    pub(super) fn update(&mut self, worker: &Worker, active: &JobList) {
        let jobs = active.jobs.iter().map(|stored| &stored.value);
        let jobs = jobs.map(|job| (job.id, job.stage, stall_reason(worker, job)));
        let unreadable = active.unreadable.iter();
        let unreadable = unreadable.map(|(id, _)| (*id, JobStage::Begin, Some(StallReason::Unreadable)));
        let now = Instant::now();
        self.observe(jobs.chain(unreadable), now);
        for (reason, label) in LABELS {
            let seconds = self.longest(reason, now).as_secs();
            STALLED_SECONDS.with_label_values(&[label]).set(seconds as i64);
        }
    }

    fn observe(&mut self, jobs: impl Iterator<Item = (JobId, JobStage, Option<StallReason>)>, now: Instant) {
        let mut earlier = std::mem::take(&mut self.0);
        for (id, stage, reason) in jobs {
            let ongoing = earlier
                .remove(&id)
                .filter(|stall| stall.stage == stage && now - stall.seen < GAP);
            let since = ongoing.as_ref().map_or(now, |stall| stall.since);
            let stall = reason.map(|reason| Stall {
                stage,
                since,
                reason,
                seen: now,
            });
            self.0.extend(stall.or(ongoing).map(|stall| (id, stall)));
        }
    }

    fn longest(&self, reason: StallReason, now: Instant) -> Duration {
        let stalls = self.0.values().filter(|stall| stall.reason == reason);
        stalls.map(|stall| now - stall.since).max().unwrap_or_default()
    }
}

/// A job that waits for an earlier job, for its time window or for `ADMIN COMPLETE DDL JOBS` is not stalled.
fn stall_reason(worker: &Worker, job: &Job) -> Option<StallReason> {
    let live = worker.engine.running(job.id);
    if live.as_ref().is_some_and(|live| live.waits_for_transaction()) {
        Some(StallReason::Transaction)
    } else if live.is_some_and(|live| !live.status.lock().blockers.is_empty()) {
        Some(StallReason::Node)
    } else if !job.lock_blockers(&worker.catalog.view()).is_empty() {
        Some(StallReason::TableLock)
    } else if job.retry.is_some() {
        Some(StallReason::Error)
    } else {
        (job.state == JobState::Paused && job.goes_on_at_ms == 0).then_some(StallReason::Paused)
    }
}

#[cfg(test)]
#[test]
fn a_stall_lasts_across_lock_attempts_and_ends_with_progress() {
    let (mut tracker, start, blocked) = (StallTracker::default(), Instant::now(), StallReason::Transaction);
    let mut seconds_at = |second, stage, reason| {
        let now = start + Duration::from_secs(second);
        tracker.observe([(1, stage, reason)].into_iter(), now);
        tracker.longest(blocked, now).as_secs()
    };
    assert_eq!(seconds_at(0, JobStage::Locked, Some(blocked)), 0);
    assert_eq!(seconds_at(5, JobStage::Locked, None), 5);
    assert_eq!(seconds_at(10, JobStage::Locked, Some(blocked)), 10);
    assert_eq!(seconds_at(11, JobStage::Backfill, Some(blocked)), 0);
    assert_eq!(seconds_at(30, JobStage::Backfill, None), 0);
}
