//! Copies the binary log to a backup destination, for point-in-time recovery.
//!
//! The DDL owner extends the archive every few seconds:
//!
//! 1. `commits` finds the next commits of the stored log, and `metadata` those that change the schema or a
//!    counter in the same period.
//! 2. `definitions` archives each schema change as the catalog's new definitions, because the log's statements
//!    are only MySQL's nearest equivalents. A table whose rows were rewritten is copied.
//! 3. `archiver` adds the row events, commits the new head to the store, and then writes it to the archive.
//!
//! This module supervises that work, and `control` implements the statements that start, stop and await it.

mod archiver;
mod commits;
mod control;
mod definitions;
mod metadata;

use std::convert::Infallible;
use std::time::Duration;

use ilmenite_backup::log_archive::{ArchiveState, LogArchive};
use ilmenite_base::{ErrorClass, RetryPolicy, clock};
use ilmenite_catalog::{LOG_ARCHIVE_HOLD, OwnerTerm};
use ilmenite_error::{Error, Result};
use ilmenite_session::backup_error::archive_error;
use ilmenite_store::rows::{ConditionalWrite, ConditionalWriteOutcome, StoredMetadataRow};
use ilmenite_store::{StoreRef, Timestamp};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::log::BinaryLog;
use crate::metrics::ARCHIVE_METRICS;
use crate::producer::Resources;

/// The time between two extensions of the archive, unless a statement waits for it.
const INTERVAL: Duration = Duration::from_secs(5);
const RETRY: RetryPolicy = RetryPolicy::endless(Duration::from_millis(100), Duration::from_secs(10));
/// The lag at which an archive that does not advance is interrupted, because it delays garbage collection.
const MAX_LAG: Duration = Duration::from_secs(24 * 3600);
/// The time for which such an archive must also have failed to advance, so that it survives a long shutdown.
const MAX_STALL: Duration = Duration::from_secs(3600);
/// The time between two searches for missing objects, and the same while the archive needs a backup.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);
const LOG_ENDED: &str = "the binary log was turned off or reset";
const STATE_CHANGED: &str = "a statement or another node changed the state of the archive";

type StateRow = StoredMetadataRow<ArchiveState>;

/// Does the DDL owner's work for the archive while the log with the identity `log` is on, or while it is off.
pub(crate) async fn run(resources: &Resources, term: &OwnerTerm, log: Option<Timestamp>) {
    let owner = ArchiveOwner {
        resources,
        term,
        store: resources.catalog.store(),
    };
    let mut attempts = RETRY.begin();
    loop {
        match Box::pin(owner.follow_state(log)).await {
            Ok(()) => attempts = RETRY.begin(),
            Err(error) => {
                tracing::warn!(%error, "cannot supervise the archive of the binary log; retrying");
                attempts.wait_for_retry().await;
            }
        }
    }
}

async fn read_state(store: &StoreRef) -> Result<Option<StateRow>> {
    ArchiveState::read(store).await.map_err(archive_error)
}

#[derive(Clone, Copy)]
struct ArchiveOwner<'a> {
    resources: &'a Resources,
    term: &'a OwnerTerm,
    store: &'a StoreRef,
}

/// Resets the metrics when this node stops working on the archive.
struct MetricsGuard;

impl Drop for MetricsGuard {
    fn drop(&mut self) {
        ARCHIVE_METRICS.lag_seconds.set(0);
        ARCHIVE_METRICS.needs_backup.set(0);
    }
}

impl ArchiveOwner<'_> {
    /// Does the work that the stored state requires, and returns when that may have changed.
    async fn follow_state(self, log: Option<Timestamp>) -> Result<()> {
        let mut requested = self.resources.archive_requested.subscribe();
        let Some(state) = read_state(self.store).await?.map(|row| row.value) else {
            self.release_hold().await?;
            // BACKUP LOGS needs the log, and can end between writing the state and sending its request.
            let _ = timeout(
                log.map_or(Duration::MAX, |_| RECHECK_INTERVAL),
                requested.notified(),
            )
            .await;
            return Ok(());
        };
        let _metrics = MetricsGuard;
        let Some(log) = log.and_then(|_| BinaryLog::of(&self.resources.catalog)) else {
            self.interrupt(LOG_ENDED).await?;
            return self.supervise(&state.uri).await;
        };
        tokio::select! {
            biased;
            changed = self.supervise(&state.uri) => changed,
            never = self.keep_archiving(&log, &state.uri) => match never {},
            never = check_periodically(&state) => match never {},
        }
    }

    /// Reports the lag and enforces its limit. Returns when the work in progress must be abandoned.
    async fn supervise(self, uri: &str) -> Result<()> {
        let mut requested = self.resources.archive_requested.subscribe();
        let (mut until, mut advanced_at) = (Timestamp::ZERO, Instant::now());
        loop {
            match read_state(self.store).await {
                Ok(Some(StateRow { value: state, .. })) if state.uri == uri => {
                    if std::mem::replace(&mut until, state.head.until) != state.head.until {
                        advanced_at = Instant::now();
                    }
                    let lag = Duration::from_millis(clock::wall_ms().saturating_sub(until.millis()));
                    ARCHIVE_METRICS.lag_seconds.set(lag.as_secs() as i64);
                    if lag > MAX_LAG && advanced_at.elapsed() > MAX_STALL && state.interruption.is_none() {
                        return self.interrupt("archiving was more than 24 hours behind").await;
                    }
                }
                Ok(_) => return Ok(()),
                // A failed read is no reason to abandon the copy of a large table.
                Err(error) => tracing::debug!(%error, "cannot read the state of the archive"),
            }
            let _ = timeout(INTERVAL, requested.notified()).await;
        }
    }

    async fn keep_archiving(self, log: &BinaryLog, uri: &str) -> Infallible {
        let mut requested = self.resources.archive_requested.subscribe();
        let mut failures = 0;
        loop {
            let Err(error) = Box::pin(archiver::archive(self, log, &mut failures)).await;
            if error.message != STATE_CHANGED {
                self.report(uri, error).await;
            }
            failures += 1;
            let _ = timeout(RETRY.delay(failures), requested.notified()).await;
        }
    }

    /// Stores the error of an attempt to archive to `uri`, unless the credentials have been replaced since.
    async fn report(self, uri: &str, error: Error) {
        tracing::warn!(%error, "cannot archive the binary log; retrying");
        let stored = self.update(|state| state.error = (state.uri == uri).then_some(error.message));
        if let Err(error) = stored.await {
            tracing::debug!(%error, "cannot store the error of the archive");
        }
    }

    /// Records that the archive cannot continue without a gap, and lets garbage collection proceed.
    async fn interrupt(self, reason: &str) -> Result<()> {
        self.update(|state| _ = state.interruption.get_or_insert(reason.to_owned()))
            .await?;
        self.release_hold().await
    }

    async fn release_hold(self) -> Result<()> {
        if self
            .store
            .gc_holds()
            .await?
            .iter()
            .any(|hold| hold.id == LOG_ARCHIVE_HOLD)
        {
            self.store.release_gc_hold(LOG_ARCHIVE_HOLD).await?;
        }
        Ok(())
    }

    async fn update(self, edit: impl FnOnce(&mut ArchiveState)) -> Result<()> {
        match read_state(self.store).await? {
            Some(mut row) => self.replace(&mut row, edit).await,
            None => Ok(()),
        }
    }

    /// Changes the state, provided that it is still `row` and that this node is still the owner.
    async fn replace(self, row: &mut StateRow, edit: impl FnOnce(&mut ArchiveState)) -> Result<()> {
        let mut state = row.value.clone();
        edit(&mut state);
        if state == row.value {
            return Ok(());
        }
        let mut write = ConditionalWrite::guarded(self.term.guard());
        let raw = write.replace(row, &state)?;
        match write
            .commit(self.store, self.resources.catalog.commit_options()?)
            .await?
        {
            ConditionalWriteOutcome::Written => (row.raw, row.value) = (raw, state),
            ConditionalWriteOutcome::Changed | ConditionalWriteOutcome::Fenced => return Err(state_changed()),
        }
        Ok(())
    }
}

fn state_changed() -> Error {
    Error::other(ErrorClass::Transient, STATE_CHANGED)
}

/// Opens the archive for work that is cancelled by dropping its future.
fn open(state: &ArchiveState) -> Result<LogArchive> {
    state.open(&CancellationToken::new()).map_err(archive_error)
}

/// Reports whether the end of the archive can be restored, which it cannot after a gap or a lost object.
async fn check_periodically(state: &ArchiveState) -> Infallible {
    let mut due = Instant::now();
    loop {
        sleep(RECHECK_INTERVAL).await;
        if Instant::now() < due && ARCHIVE_METRICS.needs_backup.get() == 0 {
            continue;
        }
        match async { open(state)?.coverage().await.map_err(archive_error) }.await {
            Ok(coverage) if coverage.current_range().is_some() => {
                ARCHIVE_METRICS.needs_backup.set(0);
                due = Instant::now() + CHECK_INTERVAL;
            }
            Ok(coverage) => {
                ARCHIVE_METRICS.needs_backup.set(1);
                tracing::warn!(
                    destination = state.destination,
                    gap = coverage.last_gap(),
                    "point-in-time recovery needs a new backup at the destination of the archived binary log"
                );
            }
            Err(error) => tracing::warn!(%error, "cannot check the archived binary log for gaps"),
        }
    }
}
