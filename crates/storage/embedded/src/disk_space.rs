//! Reserves disk space and decides which writes may use the reserve.
//!
//! A write that fails partway has an unknown outcome and makes fjall reject all further writes (see
//! `write_failure`). In contrast, a write that is rejected in advance for lack of space can simply be
//! retried. The store therefore keeps some disk space in reserve. As the reserve shrinks, only increasingly
//! essential writes are admitted, so data can still be deleted from a full store.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use ilmenite_store::{Error, Result};
use parking_lot::Mutex;

use ilmenite_fjall_internals::map_io;

/// The purpose of a write. Each variant may use more of the disk reserve than the variants before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WritePurpose {
    /// A write of table or index data.
    Data,
    /// A deletion of table or index data, which eventually frees space.
    Removal,
    /// A write of system rows outside any partition, such as leases, jobs and schemas. These rows are few and
    /// small, and they are needed to drop a table or to report why an index build is stalled.
    System,
    /// A write that finishes an operation in progress, or that updates the store's own metadata.
    Upkeep,
}

impl WritePurpose {
    /// Returns the number of bytes that must be free to admit a write with this purpose.
    fn share(self, reserve_bytes: u64) -> u64 {
        match self {
            WritePurpose::Data => reserve_bytes,
            WritePurpose::Removal => reserve_bytes / 2,
            WritePurpose::System => reserve_bytes / 4,
            WritePurpose::Upkeep => reserve_bytes / 16,
        }
    }
}

/// Returns the number of free bytes on the file system that contains `path`.
pub(crate) fn free_bytes(path: &Path) -> Result<u64> {
    ilmenite_base::disk::free_bytes(path).map_err(|e| map_io(path, &e))
}

/// Returns whether both paths are on the same file system. Returns `true` if that cannot be determined.
pub(crate) fn share_a_disk(one: &Path, other: &Path) -> bool {
    match (one.metadata(), other.metadata()) {
        (Ok(one), Ok(other)) => one.dev() == other.dev(),
        _ => true,
    }
}

/// Returns `DiskFull` if there is too little free space to start a write with this purpose.
pub(crate) fn check(path: &Path, reserve_bytes: u64, purpose: WritePurpose) -> Result<()> {
    let (free, wanted) = (free_bytes(path)?, purpose.share(reserve_bytes));
    if free >= wanted {
        return Ok(());
    }
    Err(Error::DiskFull(format!(
        "{}: only {} MiB of disk space is free, but {} MiB must stay in reserve; free some space and retry",
        path.display(),
        free >> 20,
        wanted >> 20
    )))
}

/// Saves the system call of `check` while far more space is free than a disk can fill in the meantime.
#[derive(Default)]
pub(crate) struct AmpleSpace {
    seen_at: Mutex<Option<Instant>>,
}

impl AmpleSpace {
    const MARGIN_BYTES: u64 = 1 << 30;
    const VALID_FOR: Duration = Duration::from_millis(10);

    pub(crate) fn check(&self, path: &Path, reserve_bytes: u64, purpose: WritePurpose) -> Result<()> {
        let now = Instant::now();
        if self.seen_at.lock().is_none_or(|at| now - at >= Self::VALID_FOR) {
            if free_bytes(path)?.saturating_sub(reserve_bytes) < Self::MARGIN_BYTES {
                return check(path, reserve_bytes, purpose);
            }
            *self.seen_at.lock() = Some(now);
        }
        Ok(())
    }
}
