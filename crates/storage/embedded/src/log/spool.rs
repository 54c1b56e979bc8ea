//! The spool: the files `log/TIMELINE-OFFSET.log`, which hold log records until they are shipped. The files
//! are not synced. They survive a process crash, and recovery detects records that were lost in a machine
//! crash.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::LogPosition;
use super::record::{self, HEAD_BYTES, Record};

/// The size at which a new spool file is started. A record never spans two files.
const FILE_BYTES: u64 = 32 << 20;

pub(super) struct Spool {
    directory: PathBuf,
    timeline: u64,
    /// The spool files, by the log offset of their first byte.
    files: BTreeMap<u64, Arc<File>>,
}

impl Spool {
    /// Creates an empty spool that starts at position `at`, and deletes all existing spool files.
    pub(super) fn begin(directory: &Path, at: LogPosition) -> io::Result<Spool> {
        let mut spool = Spool::empty(directory, at.timeline);
        fs::create_dir_all(directory)?;
        for (timeline, offset) in names(directory)? {
            fs::remove_file(path(directory, timeline, offset))?;
        }
        spool.add_file(at.offset)?;
        Ok(spool)
    }

    pub(super) fn empty(directory: &Path, timeline: u64) -> Spool {
        Spool {
            directory: directory.to_owned(),
            timeline,
            files: BTreeMap::new(),
        }
    }

    /// Reopens the spool of a store whose last applied batch ends at `applied`. Returns the spool and the
    /// offset at which its records end, or `None` if records are missing.
    pub(super) fn recover(directory: &Path, applied: LogPosition) -> io::Result<Option<(Spool, u64)>> {
        let mut spool = Spool::empty(directory, applied.timeline);
        let names = names(directory)?.into_iter();
        for (_, offset) in names.filter(|(timeline, _)| *timeline == applied.timeline) {
            let mut options = File::options();
            let file = options.read(true).write(true);
            let file = file.open(path(directory, applied.timeline, offset))?;
            spool.files.insert(offset, Arc::new(file));
        }
        let mut end = applied.offset;
        let Some(place) = spool.place(end) else {
            return Ok(None);
        };
        if place.file.metadata()?.len() < place.at {
            return Ok(None);
        }
        // Examine the records after the last applied batch. Truncate the file at the first record that
        // belongs to a batch, because that batch was never applied. Keep the records before it, because they
        // may have been shipped.
        let stays = |record: Record<'_>| !matches!(record, Record::Batch(..) | Record::Publish(_));
        while let Some(place) = spool.place(end) {
            match place.read(1, place.file.metadata()?.len() - place.at) {
                Ok(bytes) if Record::take(&mut &bytes[..]).is_some_and(stays) => {
                    end += bytes.len() as u64;
                }
                _ => {
                    // The sync keeps a machine crash from bringing the record back in place of a later one.
                    place.file.set_len(place.at)?;
                    place.file.sync_all()?;
                    break;
                }
            }
        }
        for offset in spool.files.split_off(&(end + 1)).into_keys() {
            fs::remove_file(path(directory, applied.timeline, offset))?;
        }
        Ok(Some((spool, end)))
    }

    fn add_file(&mut self, offset: u64) -> io::Result<()> {
        let file = File::create_new(path(&self.directory, self.timeline, offset))?;
        self.files.insert(offset, Arc::new(file));
        Ok(())
    }

    /// Returns the log offset of the first record that is still in the spool.
    pub(super) fn start(&self) -> u64 {
        self.files.keys().next().copied().unwrap_or(0)
    }

    /// Returns the file location that corresponds to the log offset `offset`, or `None` if the offset
    /// precedes the first file.
    pub(super) fn place(&self, offset: u64) -> Option<SpoolLocation> {
        let (start, file) = self.files.range(..=offset).next_back()?;
        let next = self.files.range(offset + 1..).next();
        Some(SpoolLocation {
            file: file.clone(),
            at: offset - start,
            file_end: next.map_or(u64::MAX, |(next, _)| *next),
        })
    }

    /// Returns the file location for the next record, starting a new file if necessary.
    pub(super) fn place_for(&mut self, end: u64) -> io::Result<SpoolLocation> {
        if self.place(end).is_none_or(|place| place.at >= FILE_BYTES) {
            fs::create_dir_all(&self.directory)?;
            self.add_file(end)?;
        }
        self.place(end).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Detaches the files that end at or before `offset` and returns them. The caller deletes them, because
    /// deletion is slow.
    pub(super) fn trim(&mut self, offset: u64) -> Vec<(PathBuf, Arc<File>)> {
        let first = self.files.range(..=offset).next_back();
        let kept = self.files.split_off(&first.map_or(0, |(start, _)| *start));
        let gone = std::mem::replace(&mut self.files, kept).into_iter();
        gone.map(|(start, file)| (path(&self.directory, self.timeline, start), file))
            .collect()
    }
}

/// A location in a spool file.
pub(super) struct SpoolLocation {
    file: Arc<File>,
    at: u64,
    /// The log offset at which the next spool file begins.
    pub file_end: u64,
}

impl SpoolLocation {
    pub(super) fn write(&self, record: &[u8]) -> io::Result<()> {
        self.file.write_all_at(record, self.at)
    }

    /// Reads as many whole records as fit in `wanted_bytes`, but at least one. `there` is the number of bytes
    /// available at this location. Checksums are not verified.
    pub(super) fn read(&self, wanted_bytes: usize, there: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; there.min(wanted_bytes.max(HEAD_BYTES) as u64) as usize];
        self.file.read_exact_at(&mut bytes, self.at)?;
        let first = record::length(&bytes).filter(|length| *length as u64 <= there);
        let mut end = first.ok_or(io::ErrorKind::UnexpectedEof)?;
        if end > bytes.len() {
            bytes.resize(end, 0);
            self.file.read_exact_at(&mut bytes, self.at)?;
        }
        while let Some(length) = record::length(&bytes[end..]).filter(|length| end + length <= bytes.len()) {
            end += length;
        }
        bytes.truncate(end);
        Ok(bytes)
    }
}

fn path(directory: &Path, timeline: u64, offset: u64) -> PathBuf {
    directory.join(format!("{timeline:016x}-{offset:016x}.log"))
}

/// Returns the timeline and start offset of each spool file in the directory.
fn names(directory: &Path) -> io::Result<Vec<(u64, u64)>> {
    let parse = |name: &str| {
        let (timeline, offset) = name.strip_suffix(".log")?.split_once('-')?;
        let number = |digits| u64::from_str_radix(digits, 16).ok();
        Some((number(timeline)?, number(offset)?))
    };
    let mut names = Vec::new();
    if directory.exists() {
        for entry in fs::read_dir(directory)? {
            names.extend(entry?.file_name().to_str().and_then(parse));
        }
    }
    Ok(names)
}
