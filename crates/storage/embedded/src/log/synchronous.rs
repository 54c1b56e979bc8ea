//! Synchronous log shipping, under which no reader sees a commit that a failover could lose.
//!
//! The committer waits for the archive after it has applied a batch, and before it makes the timestamps
//! visible and releases the locks. Readers get older timestamps meanwhile, as they do during a journal sync.
//! The committer never abandons the batch, because it is already in the journal. Its callers stop waiting
//! after a timeout, and further commits are then rejected until the archive responds.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::Log;
use crate::disk_health::MIN_DISK_STALL;
use crate::shutdown::Shutdown;
use ilmenite_store::{Error, Result, Timestamp};

/// The maximum time that a request waits for synchronous log shipping.
const SHIP_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which a wait checks for shutdown or for the end of the lease.
const POLL: Duration = Duration::from_millis(100);

impl Log {
    pub(crate) fn is_sync(&self) -> bool {
        self.options.sync
    }

    /// Blocks until all applied batches are shipped, or until the store closes and rejects all reads.
    pub(crate) fn block_until_shipped(&self, shutdown: &Shutdown) {
        let mut state = self.state.lock();
        let mut wanted = state.end;
        while !self.has_shipped(&state, &mut wanted, true) && !shutdown.has_begun() {
            self.wake_committer.wait_for(&mut state, POLL);
        }
    }

    /// Runs `work`, which may wait for the committer. Returns `Unavailable` on a timeout or an expired lease.
    pub(crate) async fn limit_wait<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        let (mut work, began) = (pin!(work), Instant::now());
        while began.elapsed() < SHIP_TIMEOUT {
            match timeout(POLL, &mut work).await {
                Ok(done) => return Ok(done),
                Err(_) => self.check_lease()?,
            }
        }
        Err(self.stall_error())
    }

    /// Waits for the outcome of a queued commit. Returns `Undetermined` if the archive delays it for too long.
    pub(crate) async fn await_commit<T>(
        self: &Arc<Self>,
        start_ts: Timestamp,
        mut outcome: impl Future<Output = T> + Unpin + Send + 'static,
        shutdown: &Shutdown,
    ) -> Result<T> {
        let undetermined = |error: Error| Error::Undetermined(error.to_string());
        let done = self.limit_wait(&mut outcome).await.map_err(undetermined);
        if done.is_err() {
            self.state.lock().undecided.push(start_ts);
            let log = self.clone();
            tokio::spawn(async move {
                outcome.await;
                log.state.lock().undecided.retain(|other| *other != start_ts);
            });
        } else if shutdown.has_begun() {
            // The committer of a closing store does not wait for the archive.
            self.limit_wait(self.shipped()).await.map_err(undetermined)?;
        }
        done
    }

    /// Returns `Unavailable` while a commit that has timed out is still waiting.
    pub(crate) fn check_progress(&self) -> Result<()> {
        let is_stalled = !self.state.lock().undecided.is_empty();
        if is_stalled {
            Err(self.stall_error())
        } else {
            Ok(())
        }
    }

    /// Returns `Unavailable` if the transaction's commit has timed out and may still become visible.
    pub(crate) fn check_decided(&self, start_ts: Timestamp) -> Result<()> {
        let is_undecided = self.state.lock().undecided.contains(&start_ts);
        if is_undecided {
            Err(self.stall_error())
        } else {
            Ok(())
        }
    }

    fn stall_error(&self) -> Error {
        self.health
            .check_responsive(MIN_DISK_STALL)
            .err()
            .unwrap_or_else(|| {
                Error::Unavailable(format!(
                    "commits are waiting for synchronous log shipping; {}",
                    self.shipping_failure()
                ))
            })
    }
}
