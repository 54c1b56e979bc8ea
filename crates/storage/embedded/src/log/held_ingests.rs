//! Holds the records of the primary's running ingests on a replica's disk, until the log has their outcome.
//!
//! A file `log/held/STREAM-OFFSET` has the ingest's records from the run of records that starts at that log
//! offset. Applying the run again after a crash therefore writes the same file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::log_directory;
use crate::replacement::remove;
use ilmenite_base::disk;
use ilmenite_fjall_internals::map_io;
use ilmenite_store::Result;

pub(super) struct HeldIngests {
    directory: PathBuf,
}

impl HeldIngests {
    pub(super) fn new(store: &Path) -> Self {
        HeldIngests {
            directory: log_directory(store).join("held"),
        }
    }

    /// Durably stores records of the ingest `stream` from the run that starts at `offset`.
    pub(super) fn store(&self, stream: u64, offset: u64, records: &[&[u8]]) -> Result<()> {
        let write = || {
            fs::create_dir_all(&self.directory)?;
            let mut file = File::create(self.directory.join(format!("{stream:016x}-{offset:016x}")))?;
            records.iter().try_for_each(|record| file.write_all(record))?;
            file.sync_all()?;
            // The last of the three is the data directory.
            self.directory
                .ancestors()
                .take(3)
                .try_for_each(disk::sync_directory)
        };
        write().map_err(|e| map_io(&self.directory, &e))
    }

    /// Returns the files of one ingest or of all, from the runs before the offset `before`, in log order.
    pub(super) fn files(&self, stream: Option<u64>, before: u64) -> Result<Vec<PathBuf>> {
        let is_wanted = |file: &Path| {
            let (owner, offset) = file.file_name()?.to_str()?.split_once('-')?;
            let number = |digits| u64::from_str_radix(digits, 16).ok();
            Some(number(offset)? < before && stream.is_none_or(|stream| number(owner) == Some(stream)))
        };
        let listed: io::Result<Vec<PathBuf>> = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries.and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()),
        };
        let mut files = listed.map_err(|e| map_io(&self.directory, &e))?;
        files.retain(|file| is_wanted(file) == Some(true));
        files.sort_unstable();
        Ok(files)
    }

    pub(super) fn clear(&self) -> Result<()> {
        remove(&self.directory).map_err(|e| map_io(&self.directory, &e))
    }
}
