//! Reads and writes the small files that record a data directory's role in its log archive.

use std::path::Path;

use ilmenite_base::{disk, rng};
use ilmenite_embedded::log_directory;
use serde::{Deserialize, Serialize};

use crate::archive::Segment;
use crate::error::Result;

/// The name of the file that stores the id with which this data directory signs its log segments. The `EPOCH`
/// file stores the directory's last leader epoch, a counter that increases with every restart and failover.
const WRITER: &str = "writer";
const EPOCH: &str = "epoch";
const DEMOTION: &str = "demotion";
/// The name of the file with the location of the directory's archive. It is empty if the directory has none, and
/// missing if a release before 0.4.0 wrote the directory.
const ARCHIVE: &str = "archive";

/// Returns the writer id that the data directory puts in its segments, if it has one.
pub(crate) fn known_writer(path: &Path) -> Option<String> {
    noted(path, WRITER)
}

/// Returns the data directory's writer id, creating one if necessary. The caller must have the directory
/// open.
pub(crate) fn writer(path: &Path) -> Result<String> {
    known_writer(path).map_or_else(|| note(path, WRITER, rng::hex_id()), Ok)
}

/// Returns whether this data directory wrote the segment. An outdated copy of the directory does not count:
/// it has the same writer id, but an older epoch if the original has restarted since the copy was made.
pub(crate) fn has_written(path: &Path, segment: &Segment) -> bool {
    let epoch = noted(path, EPOCH).and_then(|epoch| epoch.parse::<u64>().ok());
    known_writer(path).as_ref() == Some(&segment.writer) && epoch.is_none_or(|epoch| epoch >= segment.epoch)
}

/// Records the epoch in which the directory is about to write a segment.
pub(crate) fn note_epoch(path: &Path, epoch: u64) -> Result<()> {
    note(path, EPOCH, epoch.to_string()).map(drop)
}

/// Returns `false` if the directory is known to neither ship nor follow a log. Otherwise its store decides that.
pub fn may_have_archive(path: &Path) -> bool {
    known_writer(path).is_some() && noted(path, ARCHIVE).is_none_or(|location| !location.is_empty())
}

pub(crate) fn archive_location(path: &Path) -> Option<String> {
    noted(path, ARCHIVE)
}

/// Records that the directory belongs to the archive at `uri`. The URI's parameters are left out, because they
/// can be credentials.
pub(crate) fn note_archive(path: &Path, uri: &str) -> Result<()> {
    let location = uri.split_once('?').map_or(uri, |(location, _)| location);
    match archive_location(path).as_deref() == Some(location) {
        true => Ok(()),
        false => note(path, ARCHIVE, location.to_owned()).map(drop),
    }
}

pub(crate) fn note_no_archive(path: &Path) -> Result<()> {
    match known_writer(path) {
        Some(_) => note_archive(path, ""),
        None => Ok(()),
    }
}

/// The record of a directory that has given up its role in a switchover. It starts as a standby, with or without
/// being told to.
#[derive(Debug, Serialize, Deserialize)]
pub struct Demotion {
    /// The directory has the records of all segments before this one.
    pub(crate) next_segment: u64,
    /// The name of the standby that was to take over.
    pub successor: String,
}

impl Demotion {
    pub fn of(path: &Path) -> Option<Demotion> {
        serde_json::from_str(&noted(path, DEMOTION)?).ok()
    }

    pub(crate) fn save(&self, path: &Path) -> Result<()> {
        let text = serde_json::to_string(self).map_err(|e| ilmenite_store::Error::Bug(e.to_string()))?;
        note(path, DEMOTION, text).map(drop)
    }

    pub(crate) fn clear(path: &Path) -> Result<()> {
        match Demotion::of(path) {
            Some(_) => note(path, DEMOTION, String::new()).map(drop),
            None => Ok(()),
        }
    }
}

fn noted(path: &Path, name: &str) -> Option<String> {
    std::fs::read_to_string(log_directory(path).join(name)).ok()
}

/// Writes `text` atomically and durably to the file `name` in the store's log directory.
fn note(path: &Path, name: &str, text: String) -> Result<String> {
    let directory = log_directory(path);
    let write = || {
        let new = directory.join(format!("{name}.new"));
        std::fs::create_dir_all(&directory)?;
        std::fs::write(&new, &text)?;
        std::fs::File::open(&new)?.sync_all()?;
        std::fs::rename(new, directory.join(name))?;
        disk::sync_directory(&directory)?;
        disk::sync_directory(path)
    };
    write().map_err(|e| ilmenite_store::Error::Io(format!("{}: {e}", path.display())))?;
    Ok(text)
}
