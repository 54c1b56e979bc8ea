//! The node's directory for spill files, with its disk quota.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ilmenite_base::disk;

use crate::{Error, Result};

/// The disk space that spill files must leave free, in addition to the space reserved for the store. The
/// store can write into this margin while a statement that ran out of disk space deletes its spill files.
const MARGIN_BYTES: u64 = 64 << 20;

/// The spill directory that all statements and transactions on a node share.
pub struct SpillDir {
    path: PathBuf,
    quota_bytes: u64,
    keep_free_bytes: u64,
    used_bytes: AtomicU64,
    created_files: AtomicU64,
}

impl SpillDir {
    /// Creates the handle for a spill directory. `reserve_bytes` is the disk space to leave free for the
    /// store, if the store is on the same disk.
    pub fn new(path: PathBuf, quota_bytes: Option<u64>, reserve_bytes: Option<u64>) -> Arc<Self> {
        Arc::new(SpillDir {
            path,
            quota_bytes: quota_bytes.unwrap_or(u64::MAX),
            keep_free_bytes: reserve_bytes.map_or(0, |bytes| bytes.saturating_add(MARGIN_BYTES)),
            used_bytes: AtomicU64::new(0),
            created_files: AtomicU64::new(0),
        })
    }

    /// Returns the number of spill files created since the node started.
    pub fn created_files(&self) -> u64 {
        self.created_files.load(Ordering::Relaxed)
    }

    /// Returns the total size of the open spill files.
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Fails if writing `bytes` more to spill files would leave the store too little disk space to commit
    /// transactions.
    pub fn check_disk(&self, bytes: u64) -> Result<()> {
        let free = disk::free_bytes(&self.path).map_err(SpillFile::error)?;
        if free >= self.keep_free_bytes.saturating_add(bytes) {
            return Ok(());
        }
        Err(Error::DiskFull(format!(
            "not enough space for this statement's temporary files: {} MiB are free and {} MiB are \
             reserved for commits; use --temp-dir to choose another disk",
            free >> 20,
            self.keep_free_bytes >> 20
        )))
    }

    fn take(&self, bytes: u64) -> Result<()> {
        self.check_disk(bytes)?;
        if self.used_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= self.quota_bytes {
            return Ok(());
        }
        self.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
        Err(Error::SpillQuotaExceeded {
            limit: self.quota_bytes,
        })
    }
}

/// An unnamed file whose size counts against the spill quota until it is dropped.
pub struct SpillFile {
    file: File,
    dir: Arc<SpillDir>,
    bytes: u64,
}

impl SpillFile {
    pub fn create(dir: &Arc<SpillDir>) -> Result<Self> {
        let file = tempfile::tempfile_in(&dir.path).map_err(SpillFile::error)?;
        dir.created_files.fetch_add(1, Ordering::Relaxed);
        Ok(SpillFile {
            file,
            dir: dir.clone(),
            bytes: 0,
        })
    }

    /// Reads at the offset `at` and returns the number of bytes read.
    pub fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<usize> {
        self.file.read_at(into, at)
    }

    pub(super) fn read_exact_at(&self, into: &mut [u8], at: u64) -> Result<()> {
        self.file.read_exact_at(into, at).map_err(SpillFile::error)
    }

    /// Converts the error of a read or write of a spill file.
    pub fn error(error: io::Error) -> Error {
        match error.downcast::<Error>() {
            Ok(refusal) => refusal,
            Err(e) if matches!(e.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                Error::DiskFull(format!("cannot write a temporary spill file: {e}"))
            }
            Err(e) => Error::Io(format!("cannot access a temporary spill file: {e}")),
        }
    }
}

impl io::Write for SpillFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.dir.take(bytes.len() as u64).map_err(io::Error::other)?;
        self.bytes += bytes.len() as u64;
        self.file.write_all(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        self.dir.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
