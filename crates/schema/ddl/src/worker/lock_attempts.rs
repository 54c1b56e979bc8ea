//! Bounds the time for which statements queue behind a job's table locks.
//!
//! 1. The job takes its locks, and waits for the transactions that already use the tables.
//! 2. If they do not end in time, it releases the locks, so that the queued statements run.
//! 3. It waits for the blocking transactions without a lock, pauses, and tries again.
//!
//! An idle transaction therefore causes one failed attempt, however long it stays open. If transactions always
//! overlap, no short attempt can succeed. After two failures in a row, the attempts are then lengthened to fit the
//! transactions, up to the job's ceiling. LOCK TABLES and the read-only mode are exempt, because their purpose is
//! to block.

use std::time::Duration;

use ilmenite_base::rng;
use ilmenite_catalog::{Blocker, OwnerTerm, SchemaVersion};
use ilmenite_job::{RunningJob, StepError, StepResult};
use ilmenite_store::rows::StoredMetadataRow;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::action::StepAction;
use super::locks::{StepLocks, attempted_mode};
use crate::job::Job;

/// The share of `ilmenite_ddl_max_block_ms` for which an attempt waits. The rest is for the step that releases
/// the locks.
const WAITING_SHARE: f64 = 0.8;
/// The bounds on the pause between two attempts, before its random part is added.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// The limit on the factor by which attempts are extended for slow nodes, as a power of two.
const MAX_DOUBLINGS: u32 = 14;

/// The length of a lengthened attempt, as a multiple of the time that the blocking transactions have needed.
const LENGTH_MARGIN: f64 = 1.5;

/// The driver's memory of a job's waits. A new DDL owner starts without it.
#[derive(Default)]
pub(super) struct WaitHistory {
    /// The last schema version for which the wait has completed.
    synced: SchemaVersion,
    /// The start of the job's first lock attempt, while it has not succeeded.
    first_attempt: Option<Instant>,
    /// The schema version and start of the latest attempt.
    attempt: Option<(SchemaVersion, Instant)>,
    /// The time at which the latest attempt failed, until the pause after it is over.
    failed_at: Option<Instant>,
    failures: u32,
    /// The number of consecutive attempts that failed only because nodes did not confirm the lock in time.
    /// Each doubles the length of the next, because the job could otherwise never finish.
    slow_attempts: u32,
    /// The time that each of the last two attempts would have needed, or zero if that exceeds the ceiling.
    needed: [Duration; 2],
}

/// Returns the time for which a lock attempt may wait, so that it ends within `bound_ms`.
fn waiting_time(job: &Job, bound_ms: u64) -> Duration {
    let release = Duration::from_millis(job.max_block_ms).mul_f64(1.0 - WAITING_SHARE);
    Duration::from_millis(bound_ms).saturating_sub(release)
}

impl WaitHistory {
    /// Returns the time at which the attempt that the job's last schema version began must end.
    fn deadline(&mut self, job: &Job) -> Instant {
        self.attempt
            .take_if(|(version, _)| *version != job.last_schema_version);
        let (_, began) = *self
            .attempt
            .get_or_insert((job.last_schema_version, Instant::now()));
        self.first_attempt.get_or_insert(began);
        began + self.length(job)
    }

    fn length(&self, job: &Job) -> Duration {
        // The shorter of the two times counts, so that a single long transaction lengthens no attempt.
        let fitted = self.needed[0].min(self.needed[1]).mul_f64(LENGTH_MARGIN);
        let short = waiting_time(job, job.max_block_ms) * (1 << self.slow_attempts);
        fitted.min(waiting_time(job, job.block_ceiling_ms)).max(short)
    }

    /// Records that the transactions that blocked the last attempt ended `needed` after its start.
    fn record_needed(&mut self, job: &Job, needed: Duration) {
        let fits = needed <= waiting_time(job, job.block_ceiling_ms);
        self.needed = [self.needed[1], if fits { needed } else { Duration::ZERO }];
    }

    fn fail(&mut self, blockers: &[Blocker]) {
        self.failed_at = Some(Instant::now());
        self.failures = self.failures.saturating_add(1);
        self.slow_attempts = match blockers.iter().any(|blocker| blocker.connection_id != 0) {
            true => 0,
            false => (self.slow_attempts + 1).min(MAX_DOUBLINGS),
        };
    }

    /// Returns the time to wait before the next attempt. Later pauses have a random part, because an attempt
    /// that always follows the end of one transaction would always meet the start of the client's next.
    fn pause(&mut self, job: &Job) -> Option<Duration> {
        let waited = self.failed_at.take()?.elapsed();
        self.record_needed(job, self.attempt?.1.elapsed());
        let min_pause = Duration::from_millis(job.max_block_ms).clamp(MIN_PAUSE, MAX_PAUSE);
        let spread = if self.failures > 1 {
            (min_pause * 2 + waited).min(MAX_PAUSE)
        } else {
            Duration::ZERO
        };
        Some(min_pause.saturating_sub(waited) + spread.mul_f64(rng::fraction()))
    }
}

impl Worker {
    /// Waits until the job may take its next step. Fails with `Interrupted` after it has ended a lock attempt.
    pub(super) async fn wait_for_next_step(
        &self,
        stored: &StoredMetadataRow<Job>,
        term: &OwnerTerm,
        live: &RunningJob,
        waits: &mut WaitHistory,
        interrupt: &CancellationToken,
    ) -> StepResult<()> {
        let (job, version) = (&stored.value, stored.value.last_schema_version);
        if version <= waits.synced || job.skip_wait {
            return Ok(());
        }
        if self.catalog.view().version() < version {
            self.catalog.refresh().await?;
        }
        let held = StepLocks::new(self.catalog.view(), job).held(attempted_mode(job));
        let deadline = (!held.is_empty() && !job.statement.changes_only_locks()).then(|| waits.deadline(job));
        let since = waits.first_attempt.unwrap_or_else(Instant::now);
        let synced = self.wait_synced(job, version, &job.changed_tables, since, live, interrupt);
        if let Some(deadline) = deadline {
            let Ok(synced) = tokio::time::timeout_at(deadline, synced).await else {
                self.write(stored, job.clone(), term, StepAction::Unlock).await?;
                waits.fail(&live.status.lock().blockers);
                return Err(StepError::Interrupted);
            };
            synced?;
            *waits = WaitHistory::default();
        } else {
            synced.await?;
        }
        waits.synced = version;
        if let Some(pause) = waits.pause(job) {
            interrupt
                .run_until_cancelled(tokio::time::sleep(pause))
                .await
                .ok_or(StepError::Interrupted)?;
        }
        Ok(())
    }
}

#[cfg(test)]
#[test]
fn attempts_are_lengthened_only_for_repeated_transactions_that_fit_the_ceiling() {
    use ilmenite_alter::{DdlStatement, JobSettings};
    let length_ms = |block_ceiling_ms, needed_ms: &[u64]| {
        let settings = JobSettings {
            block_ceiling_ms,
            ..JobSettings::default()
        };
        let job = Job::new(
            1,
            DdlStatement::LockAllTables,
            String::new(),
            &settings,
            Default::default(),
        );
        let mut waits = WaitHistory::default();
        for needed in needed_ms {
            waits.record_needed(&job, Duration::from_millis(*needed));
        }
        (waits.length(&job).as_secs_f64() * 1000.0).round() as u64
    };
    assert_eq!(length_ms(10_000, &[5000]), 400);
    assert_eq!(length_ms(10_000, &[5000, 2000]), 3000);
    assert_eq!(length_ms(10_000, &[8000, 9000]), 9900);
    assert_eq!(length_ms(10_000, &[2000, 60_000]), 400);
    assert_eq!(length_ms(0, &[2000, 2000]), 400);
}
