//! Opens and rotates the slow query log file.
//!
//! An SQL user chooses both the path and much of the content. So a name in the data directory must end in
//! `.log`, which none of the store's files does, and an existing file is appended to or replaced only if it is
//! a slow query log.
//! These rules are checked whenever the file is opened, because the stored path may have been set on another
//! node or by a version that did not check it.

use std::fs::File;
use std::io::{Error, ErrorKind, Read, Result, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use ilmenite_vars::Globals;
use rustix::fs::OFlags;

use crate::file_policy::FilePolicy;

pub(crate) const ENTRY_START: &str = "# Time: ";
const HEADER_START: &str = "ilmenite, Version: ";

/// A path at which the log may be written.
pub(crate) struct LogPath {
    path: PathBuf,
    pub is_in_data_dir: bool,
}

impl LogPath {
    /// Resolves a value of `slow_query_log_file`, which is absolute or relative to the data directory.
    pub(crate) fn resolve(files: &FilePolicy, value: &str) -> Result<LogPath> {
        let data_dir = Path::new(&*files.globals.get("datadir")).canonicalize()?;
        let path = data_dir.join(value);
        let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(Error::other("the path has no file name"));
        };
        let dir = dir.canonicalize()?;
        let (path, is_in_data_dir) = (dir.join(name), dir == data_dir);
        match files.barred(&path) {
            Some(reason) if !is_in_data_dir => Err(Error::other(reason)),
            _ if is_in_data_dir && !value.ends_with(".log") => Err(Error::other(
                "in the data directory, the file name must end in .log",
            )),
            _ => Ok(LogPath { path, is_in_data_dir }),
        }
    }

    pub(crate) fn open(self, globals: &Globals) -> Result<LogFile> {
        let file = open_for_appending(&self.path, globals)?;
        Ok(LogFile {
            path: self.path,
            file,
        })
    }
}

pub(crate) struct LogFile {
    path: PathBuf,
    file: File,
}

impl LogFile {
    /// Appends an entry with a single write, so that nodes which share the file do not mix their entries.
    pub(crate) fn append(&mut self, entry: &[u8], globals: &Globals) -> Result<()> {
        let (max_bytes, metadata) = (
            globals.number("ilmenite_slow_log_max_size"),
            self.file.metadata()?,
        );
        if metadata.len() >= max_bytes || metadata.nlink() == 0 {
            // Another process may already have rotated or deleted the file.
            self.file = open_for_appending(&self.path, globals)?;
            if self.file.metadata()?.len() >= max_bytes {
                self.rotate(globals.number("ilmenite_slow_log_max_files"))?;
                self.file = open_for_appending(&self.path, globals)?;
            }
        }
        self.file.write_all(entry)
    }

    /// Renames the file to `NAME.1`, and each older file to the next number, up to `retained`.
    fn rotate(&self, retained: u64) -> Result<()> {
        let mut paths = vec![self.path.clone()];
        for number in 1..=retained {
            let path = self.path.with_added_extension(number.to_string());
            let existing = open_if_slow_log(&path, false);
            paths.push(path);
            match existing {
                Err(error) if error.kind() == ErrorKind::NotFound => break,
                other => drop(other?),
            }
        }
        paths
            .windows(2)
            .rev()
            .try_for_each(|pair| std::fs::rename(&pair[0], &pair[1]))
    }
}

fn open_for_appending(path: &Path, globals: &Globals) -> Result<File> {
    let mut file = open_if_slow_log(path, true)?;
    if file.metadata()?.len() == 0 {
        let [version, comment, port, socket] =
            ["version", "version_comment", "port", "socket"].map(|name| globals.get(name));
        let header = format!(
            "{HEADER_START}{version} ({comment}). started with:\n\
             Tcp port: {port}  Unix socket: {socket}\n\
             Time                 Id Command    Argument\n"
        );
        file.write_all(header.as_bytes())?;
    }
    Ok(file)
}

/// Opens a regular file that is empty or a slow query log. A log that was truncated has no header.
fn open_if_slow_log(path: &Path, creates: bool) -> Result<File> {
    let foreign = || {
        Error::other(format!(
            "{} exists and is not a slow query log; choose another name",
            path.display()
        ))
    };
    if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(foreign());
    }
    // The flags protect against a link or a pipe that has appeared since the check above.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits() as i32;
    let file = File::options()
        .read(true)
        .append(true)
        .create(creates)
        .custom_flags(flags)
        .open(path)?;
    let mut start = Vec::new();
    (&file).take(HEADER_START.len() as u64).read_to_end(&mut start)?;
    match start.is_empty() || start == HEADER_START.as_bytes() || start.starts_with(ENTRY_START.as_bytes()) {
        true => Ok(file),
        false => Err(foreign()),
    }
}
