//! Tracks whether the store's disk has failed or has stopped responding.
//!
//! After a failure, the disk may differ from the state in memory. The store then rejects all writes and
//! deletes nothing until it is reopened (`write_failure`).

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fjall::Keyspace;
use parking_lot::Mutex;

use crate::error::closed_for_writes;
use ilmenite_fjall_internals::sst_files;
use ilmenite_store::{Error, Result};

/// The shortest duration of a write from which the disk can count as not responding.
pub const MIN_DISK_STALL: Duration = Duration::from_secs(2);

pub(crate) struct DiskHealth {
    pub path: Arc<Path>,
    has_failed: AtomicBool,
    /// The start times of the running writes that commits or log shipping wait for.
    writes: Mutex<Vec<Instant>>,
}

/// A guard that marks a write as running.
pub(crate) struct RunningWrite<'h>(&'h DiskHealth, Instant);

impl DiskHealth {
    pub(crate) fn new(path: Arc<Path>) -> Arc<Self> {
        Arc::new(DiskHealth {
            path,
            has_failed: AtomicBool::new(false),
            writes: Mutex::default(),
        })
    }

    pub(crate) fn fail(&self, cause: &dyn Display) {
        if !self.has_failed.swap(true, Ordering::SeqCst) {
            tracing::error!(path = %self.path.display(), %cause,
                "a disk write failed; the store is read-only until it is reopened");
        }
    }

    /// Records a failure if `error` has interrupted a change of the keyspace's SSTs that reached the disk.
    pub(crate) fn examine_manifest(&self, keyspace: &Keyspace, error: &Error) {
        if sst_files::is_manifest_ahead(keyspace).unwrap_or(true) {
            self.fail(error);
        }
    }

    /// Returns `Unavailable` if a write has failed.
    #[inline]
    pub(crate) fn check(&self) -> Result<()> {
        match self.has_failed.load(Ordering::SeqCst) {
            true => Err(closed_for_writes(&self.path)),
            false => Ok(()),
        }
    }

    pub(crate) fn begin_write(&self) -> RunningWrite<'_> {
        let began = Instant::now();
        self.writes.lock().push(began);
        RunningWrite(self, began)
    }

    /// Returns `Unavailable` if a write has failed, or has been running for `limit`.
    pub(crate) fn check_responsive(&self, limit: Duration) -> Result<()> {
        self.check()?;
        match self.writes.lock().iter().map(Instant::elapsed).max() {
            Some(waited) if waited >= limit => Err(Error::Unavailable(format!(
                "{}: the disk has not completed a write for {} seconds",
                self.path.display(),
                waited.as_secs()
            ))),
            _ => Ok(()),
        }
    }
}

impl Drop for RunningWrite<'_> {
    fn drop(&mut self) {
        let mut writes = self.0.writes.lock();
        if let Some(at) = writes.iter().position(|began| *began == self.1) {
            writes.swap_remove(at);
        }
    }
}
