//! Room on the disk, and who may use how much of the last of it.
//!
//! A write that fails half-way closes the engine for all further ones (see `failure`), and nobody knows its outcome. One that
//! was not begun for want of room is simply tried again later. So a part of the disk is kept in reserve, and the less of
//! it is left, the more has to depend on a write: a full store can still be emptied.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use ilmenite_store::{Error, Result};

use crate::error::map_io;

/// What a write is for; each kind may use more of the reserve than those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Rows of tables.
    Data,
    /// Removes rows of tables, and makes room in the end.
    Removal,
    /// Rows of no partition, which are few and small: leases, jobs, schemas. Without them nobody could drop a table, or be
    /// told why a build stands still.
    System,
    /// Ends what was begun, or is a note of the store's own.
    Upkeep,
}

impl Purpose {
    /// What of the reserve has to be free for it.
    fn share(self, reserve_bytes: u64) -> u64 {
        match self {
            Purpose::Data => reserve_bytes,
            Purpose::Removal => reserve_bytes / 2,
            Purpose::System => reserve_bytes / 4,
            Purpose::Upkeep => reserve_bytes / 16,
        }
    }
}

/// Bytes that are free where `path` is.
pub(crate) fn free_bytes(path: &Path) -> Result<u64> {
    ilmenite_base::disk::free_bytes(path).map_err(|e| map_io(path, &e))
}

/// Are both on one file system? Where that cannot be told they may be.
pub(crate) fn share_a_disk(one: &Path, other: &Path) -> bool {
    match (one.metadata(), other.metadata()) {
        (Ok(one), Ok(other)) => one.dev() == other.dev(),
        _ => true,
    }
}

/// Refuses to begin a write without room for it.
pub(crate) fn check(path: &Path, reserve_bytes: u64, purpose: Purpose) -> Result<()> {
    let (free, wanted) = (free_bytes(path)?, purpose.share(reserve_bytes));
    if free >= wanted {
        return Ok(());
    }
    Err(Error::DiskFull(format!(
        "{}: {} MiB are free, {} MiB are kept in reserve",
        path.display(),
        free >> 20,
        wanted >> 20
    )))
}
