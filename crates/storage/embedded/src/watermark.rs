//! Detects data loss that fjall's recovery would otherwise ignore.
//!
//! fjall stops replaying a journal at the first unreadable batch, because the last batch may be torn after a
//! crash. It does the same if an older batch is corrupt or files are missing, which would silently lose
//! acknowledged commits. Each commit batch therefore contains a row with its number, and the *watermark*
//! records the highest batch number that is known to be synced. If the newest recovered batch is below the
//! watermark, data was lost and the store refuses to open. Before that check, `journal::check` detects
//! corrupt and missing journals, and `Keyspaces::open` detects missing keyspaces.
//!
//! The watermark is stored in two small files. One is overwritten in place before a batch is acknowledged and
//! is not synced, so it survives a process crash. The other is synced every few seconds and when the store
//! closes, so it survives a machine crash.
//!
//! Two kinds of corruption are not detected at startup. Corruption at the very end of the journal, in data
//! from the last seconds before a machine crash, looks like a torn batch. Corruption inside an SST is
//! detected by block checksums only when the block is read.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::error::map_error;
use crate::keyspaces::META_NAME;
use crate::replacement;
use ilmenite_base::disk;
use ilmenite_fjall_internals::journal::{self, BatchMark};
use ilmenite_fjall_internals::map_io;
use ilmenite_fjall_internals::{layout, salvage, sst_files};
use ilmenite_store::{Error, Result};

const FILE: &str = "WATERMARK";
const TEMPORARY: &str = "WATERMARK.new";
/// The name of the unsynced file that records the number of the newest synced commit batch. The file may be
/// missing, torn or outdated, in which case it is ignored.
const LATEST: &str = "WATERMARK.latest";
const MAGIC: &str = "ilmenite-watermark-1";
const LOCK_FILE: &str = "store.lock";

/// The numbering of commit batches: the next number to assign, and the newest batches that are applied,
/// synced and saved in the watermark file.
pub(crate) struct BatchCounters {
    next: AtomicU64,
    applied: AtomicU64,
    synced: AtomicU64,
    saved: Mutex<u64>,
    latest: File,
}

impl BatchCounters {
    fn new(newest: u64, opened: &LockedDirectory, latest: File) -> Self {
        BatchCounters {
            next: AtomicU64::new(newest + 1),
            applied: AtomicU64::new(newest),
            synced: AtomicU64::new(opened.watermark),
            saved: Mutex::new(opened.saved),
            latest,
        }
    }

    pub(crate) fn next(&self) -> BatchMark {
        let mark = BatchMark {
            number: self.next.fetch_add(1, Ordering::Relaxed),
            synced: self.synced.load(Ordering::SeqCst),
        };
        debug_assert!(
            mark.synced < mark.number,
            "{mark:?}: only what was written is synced"
        );
        mark
    }

    /// Records that batch `number` is applied. It must be called before the batch is acknowledged. If the
    /// batch was synced, so were all earlier batches, because they share one journal.
    pub(crate) fn applied(&self, number: u64, synced: bool) {
        let before = self.applied.fetch_max(number, Ordering::SeqCst);
        debug_assert!(before < number, "batches are applied in their order");
        if synced {
            self.synced.fetch_max(number, Ordering::SeqCst);
            if let Err(error) = self.latest.write_all_at(line(number).as_bytes(), 0) {
                // Log only at debug level, because the periodic write of the synced watermark file reports
                // failures too.
                tracing::debug!(%error, "cannot write the WATERMARK.latest file");
            }
        }
    }

    /// Marks all applied batches as synced. The caller must have synced the whole journal while no batch was
    /// being written.
    pub(crate) fn synced_all(&self) {
        self.synced
            .fetch_max(self.applied.load(Ordering::SeqCst), Ordering::SeqCst);
    }

    /// Writes and syncs the watermark file, which records the newest synced commit batch, if that batch has
    /// changed.
    pub(crate) fn save(&self, path: &Path) -> Result<()> {
        let mut saved = self.saved.lock();
        let synced = self.synced.load(Ordering::SeqCst);
        debug_assert!(
            synced <= self.applied.load(Ordering::SeqCst),
            "a watermark above what was applied would refuse the store at its next start"
        );
        if synced > *saved {
            write_file(path, synced)?;
            *saved = synced;
        }
        Ok(())
    }
}

fn damaged(path: &Path, detail: impl Into<String>) -> Error {
    Error::Damaged {
        path: path.display().to_string(),
        detail: detail.into(),
    }
}

/// Formats the contents of a watermark file. The length is fixed, so that the file can be overwritten in
/// place.
fn line(number: u64) -> String {
    let body = format!("{MAGIC} {number:020}");
    format!("{body} {:08x}\n", checksum(body.as_bytes()))
}

fn write_file(path: &Path, number: u64) -> Result<()> {
    let temporary = path.join(TEMPORARY);
    let written = File::create(&temporary)
        .and_then(|mut file| {
            file.write_all(line(number).as_bytes())?;
            file.sync_all()
        })
        .and_then(|()| std::fs::rename(&temporary, path.join(FILE)))
        .and_then(|()| disk::sync_directory(path));
    written.map_err(|e| map_io(path, &e))
}

/// Computes an FNV-1a hash folded to 32 bits. It detects accidental corruption, but not tampering.
fn checksum(bytes: &[u8]) -> u32 {
    let hash = bytes.iter().fold(0xcbf2_9ce4_8422_2325u64, |hash, &b| {
        (hash ^ u64::from(b)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    (hash ^ (hash >> 32)) as u32
}

fn read_file(path: &Path) -> Result<u64> {
    let file = path.join(FILE);
    let text = match std::fs::read(&file) {
        Ok(text) => text,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            return Err(damaged(
                &file,
                "the file is missing, although the data directory contains data",
            ));
        }
        Err(e) => return Err(map_io(&file, &e)),
    };
    parse(&text).ok_or_else(|| damaged(&file, "the file has an invalid format or checksum"))
}

/// Parses the batch number from the contents of a watermark file. Returns `None` if the contents are corrupt.
fn parse(text: &[u8]) -> Option<u64> {
    let (body, sum) = std::str::from_utf8(text).ok()?.trim_end().rsplit_once(' ')?;
    let intact = u32::from_str_radix(sum, 16).ok()? == checksum(body.as_bytes());
    let number = body.strip_prefix(MAGIC)?.trim_start().parse().ok()?;
    intact.then_some(number)
}

/// The number of attempts to lock the directory, and the pause between attempts. A lock can briefly outlive
/// its store, either in a process that is exiting or in a forked child that has not yet called `exec`.
const LOCK_TRIES: u32 = 50;
const LOCK_PAUSE: std::time::Duration = std::time::Duration::from_millis(20);

/// The directory lock, and the numbers of synced commit batches that `before_open` read from the watermark
/// files.
pub(crate) struct LockedDirectory {
    /// The highest batch number that is known to be synced. It is zero for a newly created store.
    watermark: u64,
    /// The batch number in the synced watermark file.
    saved: u64,
    /// The store's own directory lock, which is taken before any file is inspected. fjall takes its lock only
    /// when it opens the directory.
    pub lock: File,
}

fn acquire(path: &Path, lock: &File) -> Result<()> {
    for _ in 0..LOCK_TRIES {
        match lock.try_lock() {
            Ok(()) => return Ok(()),
            Err(std::fs::TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
            Err(std::fs::TryLockError::Error(e)) => return Err(map_io(path, &e)),
        }
    }
    Err(Error::Locked {
        path: path.display().to_string(),
    })
}

/// Locks a directory without writing to it. Returns `None` if it has no lock file, so that no store is open.
pub(crate) fn lock_read_only(path: &Path) -> Result<Option<File>> {
    match File::open(path.join(LOCK_FILE)) {
        Ok(lock) => acquire(path, &lock).map(|()| Some(lock)),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(map_io(path, &e)),
    }
}

/// Returns the batch numbers in the synced and in the unsynced watermark file, if they are readable.
pub(crate) fn readable(path: &Path) -> [Option<u64>; 2] {
    [FILE, LATEST].map(|name| parse(&std::fs::read(path.join(name)).ok()?))
}

/// Locks and validates the directory, and makes its state durable. It rejects a damaged directory that fjall
/// would silently reinitialize or clean up.
pub(crate) fn before_open(path: &Path) -> Result<LockedDirectory> {
    let map_err = |e| map_io(path, &e);
    std::fs::create_dir_all(path).map_err(map_err)?;
    let lock = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path.join(LOCK_FILE))
        .map_err(map_err)?;
    acquire(path, &lock)?;
    replacement::install(path, is_store_file).map_err(map_err)?;
    let mut names = BTreeSet::new();
    for entry in std::fs::read_dir(path).map_err(map_err)? {
        let name = entry.map_err(map_err)?.file_name();
        if name != "lost+found" && name != LOCK_FILE && name != TEMPORARY {
            names.insert(name.to_string_lossy().into_owned());
        }
    }
    if names.is_empty() {
        write_file(path, 0)?;
        return LockedDirectory::new_store(path, lock);
    }
    let ours = [FILE, layout::VERSION_MARKER, layout::KEYSPACES]
        .iter()
        .any(|n| names.contains(*n));
    let journals = || names.iter().filter(|n| layout::is_journal(n));
    if !ours && journals().next().is_none() {
        return Err(Error::Io(format!(
            "{}: the directory is not empty and is not an Ilmenite data directory; use an empty directory",
            path.display()
        )));
    }
    let saved = read_file(path)?;
    let watermark = readable(path).into_iter().flatten().fold(saved, u64::max);
    // The markers alone never justify a deletion, because they may be outdated.
    if watermark == 0
        && !journal::has_commits(path).map_err(map_err)?
        && !layout::has_ssts(path).map_err(map_err)?
    {
        // Creating the store was interrupted, so start the creation again.
        for name in names.iter().filter(|name| *name != FILE && is_store_file(name)) {
            replacement::remove(&path.join(name)).map_err(map_err)?;
        }
        disk::sync_directory(path).map_err(map_err)?;
        return LockedDirectory::new_store(path, lock);
    }
    let watermark = watermark.max(1);
    for name in [layout::VERSION_MARKER, layout::LOCK, layout::KEYSPACES] {
        if !names.contains(name) {
            return Err(damaged(
                &path.join(name),
                "this path is missing, although the data directory contains data",
            ));
        }
    }
    let tail = journal::check(path, watermark, salvage::flushed_metadata(path, META_NAME)?)?;
    // Without its keyspace list, fjall would treat all keyspaces as orphans and delete them.
    let manifest = layout::keyspace_list(path).join(layout::CURRENT);
    if !manifest.metadata().is_ok_and(|m| m.len() > 0) {
        return Err(damaged(
            &manifest,
            "the manifest of the keyspace list is missing or empty",
        ));
    }
    layout::sync_names(path).map_err(map_err)?;
    tail.repair()?;
    Ok(LockedDirectory {
        watermark,
        saved,
        lock,
    })
}

/// Returns whether this entry of a data directory holds a part of the store's state.
fn is_store_file(name: &str) -> bool {
    [
        FILE,
        LATEST,
        layout::VERSION_MARKER,
        layout::LOCK,
        layout::KEYSPACES,
    ]
    .contains(&name)
        || layout::is_journal(name)
}

/// Opens fjall through `open`, and converts its panics on corrupt files into errors. The error names the
/// corrupt file if one can be identified.
pub(crate) fn guarded<T>(path: &Path, open: impl FnOnce() -> fjall::Result<T>) -> Result<T> {
    let outcome = std::panic::catch_unwind(AssertUnwindSafe(open));
    let error = match outcome {
        Ok(Ok(opened)) => return Ok(opened),
        Ok(Err(e)) => map_error(path, e),
        Err(panic) => {
            let detail = panic
                .downcast_ref::<String>()
                .map(String::as_str)
                .or_else(|| panic.downcast_ref::<&str>().copied())
                .unwrap_or("panic");
            damaged(
                path,
                format!("the storage engine cannot open the data directory: {detail}"),
            )
        }
    };
    match error {
        Error::Damaged { detail, path: whole } => Err(Error::Damaged {
            path: layout::find_damaged(path)
                .or_else(|| Some(sst_files::find_corrupt_in_closed(path)?.display().to_string()))
                .unwrap_or(whole),
            detail,
        }),
        // "Not found" here means that a file listed in a manifest is missing.
        Error::Io(text) if text.contains("os error 2") => Err(damaged(path, text)),
        e => Err(e),
    }
}

/// Compares `newest`, the number of the newest recovered commit batch, with the highest batch number that is
/// known to be synced. Returns `Damaged` if synced batches are missing.
pub(crate) fn after_open(
    path: &Path,
    opened: &LockedDirectory,
    newest: Option<u64>,
) -> Result<BatchCounters> {
    let newest = newest.unwrap_or(0);
    if newest < opened.watermark {
        return Err(damaged(
            path,
            format!(
                "commits are missing: batches up to {} were synced, but the last recovered batch is \
                 {newest}; a journal (*.jnl) or a keyspace is damaged or was removed",
                opened.watermark
            ),
        ));
    }
    let latest = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path.join(LATEST))
        .map_err(|e| map_io(path, &e))?;
    Ok(BatchCounters::new(newest, opened, latest))
}

impl LockedDirectory {
    fn new_store(path: &Path, lock: File) -> Result<Self> {
        disk::sync_ancestors(path).map_err(|e| map_io(path, &e))?;
        Ok(LockedDirectory {
            watermark: 0,
            saved: 0,
            lock,
        })
    }

    pub(crate) fn is_new(&self) -> bool {
        self.watermark == 0
    }
}

/// Overwrites the recorded number of the newest synced batch, to simulate a machine crash. A value of zero
/// simulates an interrupted creation of the store.
#[cfg(test)]
pub(crate) fn set_watermark(path: &Path, number: u64) {
    write_file(path, number).unwrap();
    std::fs::remove_file(path.join(LATEST)).unwrap();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watermark_file_round_trips_and_corruption_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        write_file(dir.path(), 123_456).unwrap();
        assert_eq!(read_file(dir.path()).unwrap(), 123_456);
        let file = dir.path().join(FILE);
        let text = std::fs::read_to_string(&file).unwrap();
        for bad in [
            "",
            "x",
            &text[..text.len() / 2],
            &text.replace("123456", "023456"),
        ] {
            std::fs::write(&file, bad).unwrap();
            assert!(
                matches!(read_file(dir.path()), Err(Error::Damaged { .. })),
                "{bad:?}"
            );
        }
    }
}
