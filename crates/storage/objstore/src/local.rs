//! An object store backend on a local directory.
//!
//! Writes are atomic: an object is written under a temporary name, synced and renamed. Scratch directories
//! skip the sync, because they need not survive a reboot. Unlike the local backend of `object_store`, this
//! one lists unfinished uploads, so that cleanup after a crash can find them.
//!
//! A request fails if the directory has vanished, and never creates it again. The directory may be on a file
//! system that was unmounted, in which case objects would otherwise go to the disk below the mount point.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ilmenite_base::{background, disk, rng};
use ilmenite_boxed_async::boxed_async;

use crate::attempt::Attempt;
use crate::backend::{Backend, BackendError, BackendResult, ObjectEntry};
use crate::error::StorageErrorKind;

/// The file name suffix of unfinished uploads.
const UNFINISHED: &str = ".unfinished";
/// The number of bytes to write or read before yielding the CPU, because a whole object takes milliseconds.
const PIECE_BYTES: usize = 256 << 10;

#[derive(Debug, Clone)]
pub(crate) struct LocalBackend {
    root: PathBuf,
    /// Whether the objects must survive a machine crash. Otherwise this is a scratch directory.
    sync: bool,
    /// See `ObjectStorage::require_subdirectory`.
    required: Arc<OnceLock<PathBuf>>,
}

pub(crate) fn create_root(root: &Path) -> BackendResult<()> {
    fs::create_dir_all(root).map_err(|error| failed("create directory", root, &error))
}

impl LocalBackend {
    /// Opens the directory, which need not exist yet. With `sync`, written objects survive a machine crash.
    pub(crate) fn open(root: &Path, sync: bool) -> BackendResult<LocalBackend> {
        let root = match root.canonicalize() {
            Err(error) if error.kind() == ErrorKind::NotFound => root.to_owned(),
            real => real.map_err(|error| failed("open directory", root, &error))?,
        };
        Ok(LocalBackend {
            root,
            sync,
            required: Arc::default(),
        })
    }

    pub(crate) fn require_subdirectory(&self, name: &str) {
        self.required.get_or_init(|| self.root.join(name));
    }

    /// Returns the directory that requests need, and never create. A scratch directory has none.
    fn required_directory(&self) -> Option<&Path> {
        self.sync
            .then(|| self.required.get().unwrap_or(&self.root).as_path())
    }

    pub(crate) fn check_present(&self) -> BackendResult<()> {
        let Some(directory) = self.required_directory() else {
            return Ok(());
        };
        match directory.metadata() {
            Ok(_) => Ok(()),
            // The kind is not `NotFound`, because callers take that for the absence of one object.
            Err(error) if error.kind() == ErrorKind::NotFound => Err(BackendError::new(
                StorageErrorKind::Other,
                format!(
                    "the directory {} does not exist; check the path, and that its file system is mounted",
                    directory.display()
                ),
            )),
            Err(error) => Err(failed("open directory", directory, &error)),
        }
    }

    /// Runs a request on a blocking thread. Its outcome counts only if the directory exists before and after it.
    async fn blocking<T: Send + 'static>(
        &self,
        request: impl FnOnce(&LocalBackend) -> BackendResult<T> + Send + 'static,
    ) -> BackendResult<T> {
        let backend = self.clone();
        let done = tokio::task::spawn_blocking(move || {
            backend.check_present()?;
            let outcome = request(&backend);
            backend.check_present().and(outcome)
        });
        done.await.unwrap_or_else(|error| {
            Err(BackendError::new(
                StorageErrorKind::Other,
                format!("the file I/O task failed: {error}"),
            ))
        })
    }

    /// Creates the file and its missing parent directories, other than the required ones. Retries because a
    /// concurrent cleanup may remove a parent directory while it is empty.
    fn create_file(&self, path: &Path) -> io::Result<File> {
        let is_required = |parent: &Path| {
            self.required_directory()
                .is_some_and(|dir| dir.starts_with(parent))
        };
        let mut tries = 0;
        loop {
            match File::create(path) {
                Err(error) if error.kind() == ErrorKind::NotFound && tries <= 10 => tries += 1,
                other => return other,
            }
            let parents = path.ancestors().skip(1);
            let missing =
                Vec::from_iter(parents.take_while(|parent| !is_required(parent) && !parent.exists()));
            for parent in missing.into_iter().rev() {
                if let Err(error) = fs::create_dir(parent)
                    && !matches!(error.kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound)
                {
                    return Err(error);
                }
            }
        }
    }

    /// Maps an object path to a file path. Rejects `.` and `..` segments, so that no path can escape the
    /// directory.
    fn file(&self, path: &str) -> BackendResult<PathBuf> {
        let mut file = self.root.clone();
        for segment in path.split('/').filter(|segment| !segment.is_empty()) {
            if segment == "." || segment == ".." || segment.contains('\0') {
                return Err(BackendError::new(
                    StorageErrorKind::Invalid,
                    format!("bad path '{path}'"),
                ));
            }
            file.push(segment);
        }
        Ok(file)
    }
}

fn failed(what: &str, path: &Path, error: &io::Error) -> BackendError {
    BackendError::new(
        classify_io(error),
        format!("cannot {what} {}: {error}", path.display()),
    )
}

pub(crate) fn classify_io(error: &io::Error) -> StorageErrorKind {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => StorageErrorKind::OutOfSpace,
        ErrorKind::NotFound => StorageErrorKind::NotFound,
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => StorageErrorKind::Permission,
        ErrorKind::Interrupted | ErrorKind::TimedOut | ErrorKind::WouldBlock => StorageErrorKind::Transient,
        ErrorKind::InvalidInput | ErrorKind::NotADirectory | ErrorKind::IsADirectory => {
            StorageErrorKind::Invalid
        }
        _ => StorageErrorKind::Other,
    }
}

/// A flag that is set when the caller stops waiting for a write. The write must not publish its object after
/// that.
#[derive(Clone, Default)]
struct AbandonedFlag(Arc<AtomicBool>);

impl AbandonedFlag {
    fn check(&self) -> io::Result<()> {
        if self.0.load(Ordering::Acquire) {
            return Err(io::Error::other("the write was cancelled"));
        }
        Ok(())
    }
}

/// A guard owned by the calling future. Dropping it marks the write as abandoned.
struct AbandonOnDrop(AbandonedFlag);

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::Release);
    }
}

/// Yields the CPU from a file I/O thread without the sleep that throttles background work, because the task
/// that waits for the I/O is already throttled.
fn let_others_run() {
    let _urgent = background::exempt_from_throttling();
    background::yield_if_due();
}

fn sync_name(file: &Path, sync: bool) -> io::Result<()> {
    match file.parent() {
        Some(parent) if sync => disk::sync_directory(parent),
        _ => Ok(()),
    }
}

/// Makes the path to the directory of `file` durable. A directory that contains an object needs nothing,
/// because that object's writer did so before publishing it.
fn sync_path_to(file: &Path) -> io::Result<()> {
    let Some(directory) = file.parent() else {
        return Ok(());
    };
    let is_object = |entry: fs::DirEntry| {
        entry.file_type().is_ok_and(|kind| kind.is_file())
            && !entry
                .file_name()
                .as_encoded_bytes()
                .ends_with(UNFINISHED.as_bytes())
    };
    match fs::read_dir(directory)?.flatten().any(is_object) {
        true => Ok(()),
        false => disk::sync_ancestors(directory),
    }
}

fn remove_if_there(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Removes the file's empty parent directories, because an object store has no empty directories. Stops at
/// the first directory that is not empty.
fn remove_empty_parents(file: &Path, root: &Path) {
    let mut parent = file.parent();
    while let Some(dir) = parent.filter(|dir| dir.starts_with(root) && *dir != root) {
        if fs::remove_dir(dir).is_err() {
            break;
        }
        parent = dir.parent();
    }
}

fn walk(root: &Path, dir: &Path, out: &mut Vec<ObjectEntry>) -> BackendResult<()> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(()),
        Err(error) => return Err(failed("list", dir, &error)),
    };
    for entry in entries {
        let entry = entry.map_err(|error| failed("list", dir, &error))?;
        let path = entry.path();
        let meta = match entry.metadata() {
            Ok(meta) => meta,
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => return Err(failed("list", &path, &error)),
        };
        if meta.is_dir() {
            walk(root, &path, out)?;
        } else if let Some(name) = path.strip_prefix(root).ok().and_then(Path::to_str) {
            out.push(ObjectEntry {
                path: name.to_string(),
                bytes: meta.len(),
            });
        }
    }
    Ok(())
}

fn read_at(
    path: &Path,
    attempt: &Attempt,
    range: impl FnOnce(u64) -> Range<u64>,
) -> BackendResult<(Bytes, u64)> {
    let mut file = File::open(path).map_err(|error| failed("open", path, &error))?;
    let total = file
        .metadata()
        .map_err(|error| failed("open", path, &error))?
        .len();
    let range = range(total);
    // A range past the end of the file returns the available bytes. The caller checks the length.
    let len = range.end.min(total).saturating_sub(range.start);
    let mut data = Vec::with_capacity(len as usize);
    let mut read = || -> io::Result<usize> {
        file.seek(SeekFrom::Start(range.start))?;
        for at in (0..len).step_by(PIECE_BYTES) {
            let piece = (len - at).min(PIECE_BYTES as u64);
            (&file).take(piece).read_to_end(&mut data)?;
            attempt.progressed();
            let_others_run();
        }
        Ok(data.len())
    };
    match read() {
        Ok(n) if n as u64 == len => Ok((data.into(), total)),
        Ok(_) => Err(failed("read", path, &ErrorKind::UnexpectedEof.into())),
        Err(error) => Err(failed("read", path, &error)),
    }
}

impl LocalBackend {
    /// Writes an object atomically. Returns `false` if the object already exists and `replaces` is not set.
    async fn write(&self, path: &str, data: Bytes, replaces: bool) -> BackendResult<bool> {
        let target = self.file(path)?;
        let staged = self.file(&format!("{path}.{}{UNFINISHED}", rng::hex_id()))?;
        let sync = self.sync;
        let (abandoned, attempt) = (AbandonedFlag::default(), Attempt::current());
        let _waiting = AbandonOnDrop(abandoned.clone());
        self.blocking(move |backend| {
            let write = || {
                let file = backend.create_file(&staged)?;
                for (at, piece) in data.chunks(PIECE_BYTES).enumerate() {
                    file.write_all_at(piece, (at * PIECE_BYTES) as u64)?;
                    attempt.sent(piece.len());
                    let_others_run();
                }
                if sync {
                    file.sync_all()?;
                    sync_path_to(&target)?;
                }
                abandoned.check()?;
                if !replaces {
                    // Unlike a rename, creating a hard link fails if the target exists.
                    fs::hard_link(&staged, &target)?;
                    fs::remove_file(&staged)?;
                    return sync_name(&target, sync);
                }
                fs::rename(&staged, &target)?;
                sync_name(&target, sync)
            };
            let Err(error) = write() else { return Ok(true) };
            // Ignore cleanup errors, so that the original error is reported.
            drop(remove_if_there(&staged));
            remove_empty_parents(&staged, &backend.root);
            match error.kind() {
                ErrorKind::AlreadyExists if !replaces => Ok(false),
                _ => Err(failed("write", &target, &error)),
            }
        })
        .await
    }
}

#[boxed_async]
impl Backend for LocalBackend {
    async fn put(&self, path: &str, data: Bytes) -> BackendResult<()> {
        self.write(path, data, true).await.map(drop)
    }

    async fn create(&self, path: &str, data: Bytes) -> BackendResult<bool> {
        self.write(path, data, false).await
    }

    async fn get_range(&self, path: &str, range: Range<u64>) -> BackendResult<Bytes> {
        let (file, attempt) = (self.file(path)?, Attempt::current());
        self.blocking(move |_| Ok(read_at(&file, &attempt, |_| range)?.0))
            .await
    }

    async fn get_tail(&self, path: &str, bytes: u64) -> BackendResult<(Bytes, u64)> {
        let (file, attempt) = (self.file(path)?, Attempt::current());
        self.blocking(move |_| read_at(&file, &attempt, |total| total.saturating_sub(bytes)..total))
            .await
    }

    async fn version(&self, path: &str) -> BackendResult<String> {
        let file = self.file(path)?;
        self.blocking(move |_| {
            let modified = fs::metadata(&file).and_then(|found| found.modified());
            let modified = modified.map_err(|error| failed("open", &file, &error))?;
            let since_epoch = modified.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
            Ok(since_epoch.as_nanos().to_string())
        })
        .await
    }

    async fn list(&self, prefix: &str) -> BackendResult<Vec<ObjectEntry>> {
        let dir = self.file(prefix)?;
        self.blocking(move |backend| {
            let mut entries = Vec::new();
            walk(&backend.root, &dir, &mut entries)?;
            Ok(entries)
        })
        .await
    }

    async fn list_directories(&self, prefix: &str) -> BackendResult<Vec<String>> {
        let dir = self.file(prefix)?;
        self.blocking(move |_| {
            let entries = match fs::read_dir(&dir) {
                Ok(entries) => entries,
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
                Err(error) => return Err(failed("list", &dir, &error)),
            };
            let mut names = Vec::new();
            for entry in entries {
                let entry = entry.map_err(|error| failed("list", &dir, &error))?;
                if entry.file_type().is_ok_and(|kind| kind.is_dir())
                    && let Some(name) = entry.file_name().to_str()
                {
                    names.push(name.to_string());
                }
            }
            Ok(names)
        })
        .await
    }

    async fn delete(&self, paths: &[String]) -> BackendResult<()> {
        let files = paths
            .iter()
            .map(|path| self.file(path))
            .collect::<BackendResult<Vec<_>>>()?;
        self.blocking(move |backend| {
            for file in &files {
                remove_if_there(file).map_err(|error| failed("delete", file, &error))?;
                remove_empty_parents(file, &backend.root);
            }
            Ok(())
        })
        .await
    }

    fn min_part_bytes(&self) -> usize {
        1
    }
}
