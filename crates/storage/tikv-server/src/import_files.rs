//! Holds the import service's files that have been written but not yet ingested.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use ahash::RandomState;
use bytes::Bytes;
use ilmenite_store::Ingest;
use parking_lot::Mutex;
use tonic::Status;

/// The maximum number of pending files. Each one uses a thread and a buffer in the engine.
const MAX_FILES: usize = 256;
/// The time after which a file that has not been ingested is discarded.
const FILE_LIFE: Duration = Duration::from_secs(15 * 60);

/// The files waiting to be ingested, by UUID.
#[derive(Default)]
pub(crate) struct PendingFiles(Mutex<HashMap<Bytes, PendingFile, RandomState>>);

impl PendingFiles {
    pub(crate) fn put(&self, uuid: &[u8], mut file: PendingFile) -> Result<(), Status> {
        let mut files = self.0.lock();
        if files.len() >= MAX_FILES {
            return Err(Status::resource_exhausted(
                "too many import files are waiting to be ingested",
            ));
        }
        file.stores
            .extend(files.get(uuid).iter().flat_map(|copy| &copy.stores));
        files.insert(Bytes::copy_from_slice(uuid), file);
        Ok(())
    }

    pub(crate) fn take(&self, uuid: &[u8]) -> Option<PendingFile> {
        self.0.lock().remove(uuid)
    }

    /// Discards the files older than `FILE_LIFE`, because pending files block garbage collection.
    pub(crate) fn expire(&self) {
        self.0.lock().retain(|_, file| file.written.elapsed() < FILE_LIFE);
    }
}

/// The result of one `Write` call: an unfinished ingest of the embedded engine for each storage partition
/// (the rows of one table, or one index) that the call touched.
pub(crate) struct PendingFile {
    pub ingests: Vec<Box<dyn Ingest>>,
    /// The simulated stores to which the file was written, if the client named them.
    pub stores: Vec<u64>,
    written: Instant,
}

impl PendingFile {
    pub(crate) fn new(ingests: Vec<Box<dyn Ingest>>, store: Option<u64>) -> Self {
        PendingFile {
            ingests,
            stores: Vec::from_iter(store),
            written: Instant::now(),
        }
    }
}
