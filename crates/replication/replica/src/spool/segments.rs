//! Stores a stream of bytes in numbered files of one size, so that its start can be deleted.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

pub(super) const SEGMENT_BYTES: u64 = if cfg!(test) { 1000 } else { 16 << 20 };

/// A handle on the files of one spool. It keeps the most recently used file open.
pub(super) struct Segments {
    directory: PathBuf,
    open: Option<(u64, File)>,
}

impl Segments {
    pub(super) fn new(directory: &Path) -> Segments {
        Segments {
            directory: directory.to_owned(),
            open: None,
        }
    }

    fn path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{number:010}"))
    }

    /// Returns the file that holds `offset`, and the number of bytes from there to the end of the segment.
    fn file_at(&mut self, offset: u64, writes: bool) -> io::Result<(&File, usize)> {
        let number = offset / SEGMENT_BYTES;
        let open = match self.open.take() {
            Some(open) if open.0 == number => open,
            _ => {
                let mut options = OpenOptions::new();
                // The files hold the rows of every table, so other users of the host may not read them.
                options.read(true).write(writes).create(writes).mode(0o600);
                (number, options.open(self.path(number))?)
            }
        };
        let room = SEGMENT_BYTES - offset % SEGMENT_BYTES;
        Ok((&self.open.insert(open).1, room as usize))
    }

    pub(super) fn write(&mut self, mut offset: u64, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (file, room) = self.file_at(offset, true)?;
            let (part, rest) = bytes.split_at(bytes.len().min(room));
            file.write_all_at(part, offset % SEGMENT_BYTES)?;
            offset += part.len() as u64;
            bytes = rest;
        }
        Ok(())
    }

    pub(super) fn read(&mut self, mut offset: u64, mut bytes: &mut [u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (file, room) = self.file_at(offset, false)?;
            let (part, rest) = bytes.split_at_mut(bytes.len().min(room));
            file.read_exact_at(part, offset % SEGMENT_BYTES)?;
            offset += part.len() as u64;
            bytes = rest;
        }
        Ok(())
    }

    /// Returns the end of the bytes that are stored without a gap from the segment of `offset` on.
    pub(super) fn end_after(&self, offset: u64) -> u64 {
        let mut number = offset / SEGMENT_BYTES;
        loop {
            let len = fs::metadata(self.path(number)).map_or(0, |file| file.len());
            if len < SEGMENT_BYTES {
                return number * SEGMENT_BYTES + len;
            }
            number += 1;
        }
    }

    /// Deletes the bytes from `end` on.
    pub(super) fn truncate(&mut self, end: u64) -> io::Result<()> {
        self.remove(|number| number > end / SEGMENT_BYTES)?;
        self.file_at(end, true)?.0.set_len(end % SEGMENT_BYTES)
    }

    /// Deletes the segments that end at or before `offset`.
    pub(super) fn remove_before(&self, offset: u64) -> io::Result<()> {
        self.remove(|number| number < offset / SEGMENT_BYTES)
    }

    fn remove(&self, is_obsolete: impl Fn(u64) -> bool) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if entry
                .file_name()
                .to_string_lossy()
                .parse()
                .is_ok_and(&is_obsolete)
            {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}
