//! Detects a failed write and signals when the store should be reopened.
//!
//! After a failed write, the contents of the disk are unknown, so all writes are rejected until the directory
//! is reopened (`disk_health`). Acknowledged commits are safe, and reads continue. Reopening within the
//! process would require every reader to release the store first. Instead, the store's owner is notified when
//! the disk accepts writes again, and restarts the process.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use fjall::PersistMode;
use tokio::sync::watch;

use crate::keyspaces::Keyspaces;
use ilmenite_fjall_internals::map_io;
use ilmenite_store::Result;

/// The minimum time between opening the store and requesting a reopen. It prevents a tight restart loop if
/// the store fails again immediately.
const MIN_REOPEN_INTERVAL: Duration = Duration::from_secs(20);
/// The size of the synced test write that must succeed before the disk is considered writable again.
const TRIAL_BYTES: usize = 1 << 20;

pub(crate) struct WriteFailureMonitor {
    opened: Instant,
    passed: watch::Sender<bool>,
}

impl WriteFailureMonitor {
    pub(crate) fn new() -> Self {
        WriteFailureMonitor {
            opened: Instant::now(),
            passed: watch::Sender::new(false),
        }
    }

    /// Waits until a write has failed and the disk has recovered, so that reopening the store would help.
    pub(crate) async fn passed(&self) {
        let mut passed = self.passed.subscribe();
        // Waiting cannot fail, because the sender lives as long as `self`.
        let _ = passed.wait_for(|passed| *passed).await;
    }

    /// Checks whether fjall still accepts writes and, if not, probes whether the disk has recovered. `room`
    /// checks for free disk space.
    pub(crate) fn look(&self, keyspaces: &Keyspaces, room: impl FnOnce() -> Result<()>) {
        // With nothing buffered, `persist` only reports whether a write of fjall's workers has failed.
        if let Err(error) = keyspaces.db.persist(PersistMode::Buffer) {
            keyspaces.health.fail(&error);
        }
        if keyspaces.health.check().is_ok() || self.opened.elapsed() < MIN_REOPEN_INTERVAL {
            return;
        }
        match room().and_then(|()| try_write(&keyspaces.path)) {
            Ok(()) => drop(self.passed.send_replace(true)),
            Err(error) => tracing::debug!(%error, "the disk is still not writable"),
        }
    }
}

fn try_write(path: &Path) -> Result<()> {
    let trial = path.join("space.probe");
    let tried = File::create(&trial).and_then(|mut file| {
        file.write_all(&vec![1; TRIAL_BYTES])?;
        file.sync_all()
    });
    // Failing to remove the probe file is harmless, because the next probe overwrites it.
    let _ = std::fs::remove_file(&trial);
    tried.map_err(|e| map_io(path, &e))
}
