//! Starts and stops the archive, and waits for it. These functions work on any node.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_backup::log_archive::{ArchiveState, LogArchive};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::Catalog;
use ilmenite_error::{Error, Result};
use ilmenite_session::backup_error::archive_error;
use ilmenite_store::Timestamp;
use tokio::time::{Instant, sleep, timeout};

use super::{open, read_state};
use crate::layout::ARCHIVE_REQUEST;
use crate::log::BinaryLog;

/// The time that a statement waits for the archive, and the same if archiving is failing.
const TIMEOUT: Duration = Duration::from_secs(60);
const FAILING_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);

impl BinaryLog {
    /// Starts archiving to `archive`, which was opened from `uri`. Every backup that is taken after this call
    /// can start a recovery.
    pub async fn start_archive(&self, archive: &LogArchive, uri: &str, cluster: &str) -> Result<()> {
        let store = self.store();
        let running = read_state(store).await?;
        if let Some(state) = &running {
            state
                .value
                .check_destination(archive.destination())
                .map_err(archive_error)?;
        }
        let own = archive.own_head(store, cluster).await.map_err(archive_error)?;
        let head = match own.or(running.map(|state| state.value.head)) {
            Some(head) => head,
            None => archive
                .create(cluster, store.timestamp().await?)
                .await
                .map_err(archive_error)?,
        };
        let state = ArchiveState {
            uri: uri.to_owned(),
            destination: archive.destination().to_owned(),
            head,
            log: self.info().since,
            interruption: Some("BACKUP LOGS was not in effect".into()),
            error: None,
        };
        state
            .create(store, self.catalog.commit_options()?)
            .await
            .map_err(archive_error)?;
        let started = self.wait_for_archive(store.timestamp().await?).await;
        started.map_err(|mut error| {
            error.message += "; the cluster keeps trying until STOP BACKUP LOGS is run";
            error
        })
    }

    /// Archives the commits so far if that is possible, and stops archiving. Returns a warning if it was not.
    /// This also works while the log is off.
    pub async fn stop_archive(catalog: &Arc<Catalog>) -> Result<Option<String>> {
        let (store, log) = (catalog.store(), BinaryLog::of(catalog));
        if read_state(store).await?.is_none() {
            return Ok(Some("the binary log is not being archived".into()));
        }
        let failure = match &log {
            Some(log) => log
                .wait_for_archive(store.timestamp().await?)
                .await
                .err()
                .map(|error| error.message),
            None => Some("the binary log is off".into()),
        };
        ArchiveState::delete(store, catalog.commit_options()?)
            .await
            .map_err(archive_error)?;
        if let Some(log) = log {
            log.request(ARCHIVE_REQUEST).await?;
        }
        Ok(failure.map(|reason| format!("the latest commits were not archived: {reason}")))
    }

    /// Waits until the archive has the commits up to `ts`, or until archiving is stopped.
    pub async fn wait_for_archive(&self, ts: Timestamp) -> Result<()> {
        self.request(ARCHIVE_REQUEST).await?;
        let (started, mut healthy_at) = (Instant::now(), Instant::now());
        while let Some(state) = read_state(self.store()).await?.map(|row| row.value) {
            if state.head.until >= ts
                && let Ok(Ok(Some(head))) = timeout(FAILING_TIMEOUT, open(&state)?.head()).await
                && head.until >= ts
            {
                break;
            }
            if state.error.is_none() {
                healthy_at = Instant::now();
            }
            if started.elapsed() > TIMEOUT || healthy_at.elapsed() > FAILING_TIMEOUT {
                let lag_ms = self
                    .store()
                    .timestamp()
                    .await?
                    .millis()
                    .saturating_sub(state.head.until.millis());
                let reason = state.error.map(|error| format!(": {error}")).unwrap_or_default();
                let message = format!("the archive is {} seconds behind{reason}", lag_ms / 1000);
                return Err(Error::other(ErrorClass::Transient, message));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Gives the archive a short time to reach the commits so far, because a reset deletes them. Returns whether
    /// the log is being archived.
    pub async fn archive_before_reset(&self) -> Result<bool> {
        if read_state(self.store()).await?.is_none() {
            return Ok(false);
        }
        // A failure only lengthens the gap, and a reset must also repair a log that is stuck.
        let _ = timeout(
            FAILING_TIMEOUT,
            self.wait_for_archive(self.store().timestamp().await?),
        )
        .await;
        Ok(true)
    }

    /// Returns the time up to which the archive does not need the log's files.
    pub(crate) async fn archived_until(&self) -> Result<Timestamp> {
        let state = read_state(self.store())
            .await?
            .filter(|state| state.value.follows(self.info().since));
        Ok(state.map_or(Timestamp::MAX, |state| state.value.head.until))
    }
}
