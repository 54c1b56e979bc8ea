//! Describes corrupt data in errors and logs, by its file and by its table or index.
//!
//! The store knows only key prefixes, so its owner supplies a function that names them. fjall's errors name
//! no file. A keyspace in which a read or a compaction finds corruption therefore becomes a *suspect*, and
//! `search` compares its files with their checksums in the background.

pub(crate) mod search;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use fjall::Keyspace;
use parking_lot::{Mutex, RwLock};

use crate::error::map_error;
use ilmenite_fjall_internals::{hidden_api, sst_files};
use ilmenite_store::Error;

/// A function that returns a description of the table or index with the given key prefix, such as `index i of
/// table db.t`. It must not block or use the store.
pub type PartitionNamer = Box<dyn Fn(&[u8]) -> String + Send + Sync>;

/// The minimum time between two searches of one keyspace, each of which reads all its files.
const SEARCH_INTERVAL: Duration = Duration::from_secs(3600);
const ADVICE: &str = "rebuild the index or restore the table from a backup";

#[derive(Default)]
pub(crate) struct DamageTracker {
    namer: RwLock<Option<PartitionNamer>>,
    /// The suspects by fjall's keyspace id.
    suspects: Mutex<BTreeMap<u64, Suspect>>,
}

#[derive(Default)]
struct Suspect {
    /// Whether corruption was encountered since the last search.
    is_due: bool,
    searched: Option<Instant>,
    /// The first corrupt file that the last search found.
    file: Option<PathBuf>,
}

impl DamageTracker {
    /// Sets the function that names partitions. Corruption that is already known is reported again with the
    /// new names.
    pub(crate) fn set_namer(&self, namer: PartitionNamer) {
        *self.namer.write() = Some(namer);
        for suspect in self.suspects.lock().values_mut() {
            (suspect.is_due, suspect.searched) = (true, None);
        }
    }

    /// Describes the partition with this prefix. An empty prefix stands for the data outside all partitions.
    fn name(&self, prefix: &[u8]) -> String {
        match &*self.namer.read() {
            _ if prefix.is_empty() => "the system metadata".into(),
            Some(namer) => namer(prefix),
            None => format!("the keys with prefix {}", hex::encode(prefix)),
        }
    }

    /// Schedules a search for the corrupt files of the keyspace.
    pub(crate) fn suspect(&self, keyspace: &Keyspace) {
        let id = hidden_api::keyspace_id(keyspace);
        self.suspects.lock().entry(id).or_default().is_due = true;
    }

    /// Returns the ids of the keyspaces to search now.
    fn take_due(&self) -> Vec<u64> {
        let mut due = Vec::new();
        for (id, suspect) in self.suspects.lock().iter_mut() {
            if suspect.is_due && suspect.searched.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL) {
                (suspect.is_due, suspect.searched) = (false, Some(Instant::now()));
                due.push(*id);
            }
        }
        due
    }

    fn set_file(&self, id: u64, file: Option<PathBuf>) {
        self.suspects.lock().entry(id).or_default().file = file;
    }

    /// Returns the error for corruption in a partition. Without `file`, the error names the file that a
    /// search has found, or else the keyspace's directory.
    pub(crate) fn error(
        &self,
        keyspace: &Keyspace,
        prefix: &[u8],
        file: Option<&Path>,
        cause: &str,
    ) -> Error {
        let id = hidden_api::keyspace_id(keyspace);
        let found = self.suspects.lock().get(&id).and_then(|s| s.file.clone());
        let path = file.or(found.as_deref()).unwrap_or(keyspace.path());
        let advice = match prefix.is_empty() {
            true => "restore the data directory from a backup",
            false => ADVICE,
        };
        Error::Damaged {
            path: path.display().to_string(),
            detail: format!("corruption in {}: {cause}; {advice}", self.name(prefix)),
        }
    }

    /// Converts the error of a read in a partition.
    pub(crate) fn read_error(&self, keyspace: &Keyspace, prefix: &[u8], error: fjall::Error) -> Error {
        let file = sst_files::named_in(&error);
        match map_error(keyspace.path(), error) {
            Error::Damaged { detail, .. } => {
                self.suspect(keyspace);
                self.error(keyspace, prefix, file.as_deref(), &detail)
            }
            other => other,
        }
    }
}
