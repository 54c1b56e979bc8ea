//! Keeps the keys of stored secrets in a directory of this node, one in each file.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use ilmenite_base::{ErrorClass, off_the_runtime};
use ilmenite_error::{Error, Result};
use parking_lot::Mutex;

use super::cipher::Key;

pub(crate) struct KeyFiles {
    directory: PathBuf,
    /// The names of the keys whose secrets are about to be committed.
    pinned: Mutex<Vec<Weak<str>>>,
}

impl KeyFiles {
    pub(crate) fn new(parent: &Path) -> KeyFiles {
        KeyFiles {
            directory: parent.join("secret-keys"),
            pinned: Mutex::default(),
        }
    }

    /// Pins a key until the result is dropped.
    pub(super) fn pin(&self, name: &str) -> Arc<str> {
        let (pin, mut pinned) = (Arc::from(name), self.pinned.lock());
        pinned.retain(|other| other.strong_count() > 0);
        pinned.push(Arc::downgrade(&pin));
        pin
    }

    pub(super) fn is_pinned(&self, name: &str) -> bool {
        self.pinned
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .any(|pin| *pin == *name)
    }

    /// Returns the path of a key. Names come from the store, so they are validated.
    fn path(&self, name: &str) -> io::Result<PathBuf> {
        match name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        {
            true => Ok(self.directory.join(name)),
            false => Err(ErrorKind::NotFound.into()),
        }
    }

    fn failed(&self, error: io::Error) -> Error {
        let message = format!(
            "cannot use the key directory {}: {error}",
            self.directory.display()
        );
        Error::other(ErrorClass::Resource, message)
    }

    /// Returns the names that start with `prefix`.
    pub(super) fn list(&self, prefix: &str) -> Result<Vec<String>> {
        let entries: Vec<_> = match fs::read_dir(&self.directory).and_then(Iterator::collect) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            entries => entries.map_err(|e| self.failed(e))?,
        };
        let names = entries
            .iter()
            .filter_map(|entry| entry.file_name().into_string().ok());
        Ok(names
            .filter(|name| name.starts_with(prefix) && self.path(name).is_ok())
            .collect())
    }

    /// Returns `None` if the file is missing, or if a crash has left it incomplete or zeroed.
    pub(super) fn read(&self, name: &str) -> Result<Option<Key>> {
        match self.path(name).and_then(fs::read) {
            Ok(bytes) => Ok(bytes.try_into().ok().filter(|key| *key != Key::default())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.failed(error)),
        }
    }

    /// Writes a key durably. An existing file is overwritten in place, because truncating it would free its
    /// disk block with the old key in it.
    pub(super) fn write(&self, name: &str, key: &Key) -> Result<()> {
        let written = off_the_runtime(|| {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&self.directory)?;
            let mut file = File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .open(self.path(name)?)?;
            file.write_all(key)?;
            file.sync_all()?;
            File::open(&self.directory)?.sync_all()?;
            File::open(self.directory.join(".."))?.sync_all()
        });
        written.map_err(|e| self.failed(e))
    }

    pub(super) fn destroy(&self, name: &str) -> Result<()> {
        self.write(name, &Key::default())?;
        self.path(name)
            .and_then(fs::remove_file)
            .map_err(|e| self.failed(e))
    }
}
