//! The spool: a queue of whole transactions on the DDL owner's disk, between the receiver and the applier.
//! It corresponds to MySQL's relay log.
//!
//! The spool is one stream of records (`record`) in a directory of files (`segments`). The writer publishes
//! its end only between transactions, so the reader never sees a part of one, and the writer can take back an
//! unfinished transaction by truncating. Nothing is synced to disk, because the applied position is in the
//! store, and whatever a crash destroys can be fetched from the source again.

mod record;
mod segments;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BytesMut;
use ilmenite_base::{ErrorClass, rng};
use ilmenite_error::{Error, Result};
use ilmenite_store::SpillDir;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub(crate) use record::{Checkpoint, Record, TransactionEnd, TransactionOutcome, TransactionStart, damaged};
use segments::{SEGMENT_BYTES, Segments};

/// The number of bytes that are read or written with one system call, unless a record is larger.
const BUFFER_BYTES: usize = 256 << 10;

/// A point between two transactions of one spool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpoolMark {
    /// The spool's random id, which is also the name of its directory.
    pub id: String,
    pub offset: u64,
}

/// The end of the whole transactions in a spool.
#[derive(Debug, Clone)]
pub(crate) struct Tail {
    pub offset: u64,
    pub checkpoint: Checkpoint,
}

pub(crate) struct Spool {
    id: String,
    directory: PathBuf,
    disk: Arc<SpillDir>,
    tail: watch::Sender<Tail>,
    /// The offset up to which the transactions have been applied and committed.
    released: watch::Sender<u64>,
}

fn parent_directory(disk: &SpillDir) -> PathBuf {
    disk.path().join("replica-spool")
}

fn cannot_write(path: &Path, error: io::Error) -> Error {
    let message = format!("cannot write to the spool in {}: {error}", path.display());
    Error::other(ErrorClass::Resource, message)
}

/// Returns whether this node has the files of any spool.
pub(crate) fn exists(disk: &SpillDir) -> bool {
    parent_directory(disk).exists()
}

/// Deletes the files of every spool except the one with the id `current`.
pub(crate) fn remove_others(disk: &SpillDir, current: Option<&str>) -> Result<()> {
    let parent = parent_directory(disk);
    let remove = || {
        let Some(current) = current.filter(|id| parent.join(id).exists()) else {
            return fs::remove_dir_all(&parent);
        };
        for entry in fs::read_dir(&parent)? {
            let entry = entry?;
            if entry.file_name() != current {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    };
    match remove() {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(cannot_write(&parent, error)),
        _ => Ok(()),
    }
}

impl Spool {
    fn new(disk: &Arc<SpillDir>, mark: &SpoolMark, checkpoint: Checkpoint) -> Spool {
        let offset = mark.offset;
        Spool {
            id: mark.id.clone(),
            directory: parent_directory(disk).join(&mark.id),
            disk: disk.clone(),
            tail: watch::Sender::new(Tail { offset, checkpoint }),
            released: watch::Sender::new(offset),
        }
    }

    /// Creates an empty spool that starts at `checkpoint`.
    pub(crate) fn create(disk: &Arc<SpillDir>, checkpoint: Checkpoint) -> Result<Arc<Spool>> {
        let mark = SpoolMark {
            id: rng::hex_id(),
            offset: 0,
        };
        let spool = Spool::new(disk, &mark, checkpoint);
        fs::create_dir_all(&spool.directory).map_err(|e| cannot_write(&spool.directory, e))?;
        Ok(Arc::new(spool))
    }

    /// Opens the spool that an earlier process left, in which `checkpoint` is at `mark`. It keeps the
    /// transactions up to the first damaged or incomplete one. Returns `None` if this node lacks the spool.
    pub(crate) fn recover(
        disk: &Arc<SpillDir>,
        mark: &SpoolMark,
        checkpoint: Checkpoint,
    ) -> Option<Arc<Spool>> {
        let spool = Arc::new(Spool::new(disk, mark, checkpoint));
        let end = Segments::new(&spool.directory).end_after(mark.offset);
        if !spool.directory.is_dir() || end < mark.offset {
            return None;
        }
        let mut tail = spool.tail();
        let mut reader = spool.reader(mark.offset);
        while let Ok(Some(record)) = reader.next_before(end) {
            if tail.checkpoint.advance(&record) {
                tail.offset = reader.offset();
            }
        }
        spool.tail.send_replace(tail);
        Some(spool)
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    pub(crate) fn tail(&self) -> Tail {
        self.tail.borrow().clone()
    }

    /// Returns the number of bytes that wait for the applier.
    pub(crate) fn backlog_bytes(&self) -> u64 {
        let released = *self.released.borrow();
        self.tail.borrow().offset.saturating_sub(released)
    }

    /// Records that the transactions before `offset` are committed, and deletes the files that hold no
    /// others.
    pub(crate) fn release(&self, offset: u64) {
        let before = self.released.send_replace(offset);
        if before / SEGMENT_BYTES != offset / SEGMENT_BYTES
            && let Err(error) = Segments::new(&self.directory).remove_before(offset)
        {
            tracing::warn!(%error, "cannot delete applied files of the replica's spool; will retry");
        }
    }

    /// Waits for the next call of `release`.
    pub(crate) async fn next_release(&self) {
        // The sender is a field of `self`, so the channel cannot be closed.
        let _ = self.released.subscribe().changed().await;
    }

    /// Returns a writer that continues after the last whole transaction. Only one writer may be in use.
    pub(crate) fn writer(self: &Arc<Self>) -> Result<SpoolWriter> {
        let complete = self.tail();
        let mut segments = Segments::new(&self.directory);
        let truncated = fs::create_dir_all(&self.directory).and_then(|()| segments.truncate(complete.offset));
        truncated.map_err(|e| cannot_write(&self.directory, e))?;
        Ok(SpoolWriter {
            spool: self.clone(),
            segments,
            buffer: Vec::new(),
            written: complete.offset,
            complete,
        })
    }

    pub(crate) fn reader(self: &Arc<Self>, offset: u64) -> SpoolReader {
        SpoolReader {
            tail: self.tail.subscribe(),
            segments: Segments::new(&self.directory),
            buffer: BytesMut::new(),
            read: offset,
        }
    }
}

pub(crate) struct SpoolWriter {
    spool: Arc<Spool>,
    segments: Segments,
    /// The bytes that follow `written`.
    buffer: Vec<u8>,
    written: u64,
    /// The end of the last whole transaction, which may still be in the buffer.
    complete: Tail,
}

impl SpoolWriter {
    /// Returns the offset of the next record.
    pub(crate) fn offset(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    pub(crate) fn checkpoint(&self) -> &Checkpoint {
        &self.complete.checkpoint
    }

    pub(crate) fn append(&mut self, record: &Record) -> Result<()> {
        record.encode(&mut self.buffer)?;
        if self.complete.checkpoint.advance(record) {
            self.complete.offset = self.offset();
        }
        match self.buffer.len() >= BUFFER_BYTES {
            true => self.flush(),
            false => Ok(()),
        }
    }

    /// Takes back the records from `offset` on, which must be in the unfinished transaction.
    pub(crate) fn truncate(&mut self, offset: u64) -> Result<()> {
        debug_assert!(offset >= self.complete.offset);
        self.buffer.truncate(offset.saturating_sub(self.written) as usize);
        if offset < self.written {
            self.written = offset;
            let truncated = self.segments.truncate(offset);
            truncated.map_err(|e| cannot_write(&self.spool.directory, e))?;
        }
        Ok(())
    }

    /// Takes back the whole unfinished transaction.
    pub(crate) fn discard_unfinished(&mut self) -> Result<()> {
        self.truncate(self.complete.offset)
    }

    /// Writes the buffer, and makes the whole transactions visible to the reader.
    pub(crate) fn flush(&mut self) -> Result<()> {
        let end = self.offset();
        if end / SEGMENT_BYTES != self.written / SEGMENT_BYTES {
            let enough = self.spool.disk.check_disk(end - self.written + SEGMENT_BYTES);
            enough.map_err(|_| cannot_write(&self.spool.directory, io::ErrorKind::StorageFull.into()))?;
        }
        let written = self.segments.write(self.written, &self.buffer);
        written.map_err(|e| cannot_write(&self.spool.directory, e))?;
        self.written = end;
        self.buffer.clear();
        self.buffer.shrink_to(2 * BUFFER_BYTES);
        if self.spool.tail.borrow().offset != self.complete.offset {
            self.spool.tail.send_replace(self.complete.clone());
        }
        Ok(())
    }
}

pub(crate) struct SpoolReader {
    tail: watch::Receiver<Tail>,
    segments: Segments,
    /// The bytes that precede `read` and have not been returned yet.
    buffer: BytesMut,
    read: u64,
}

impl SpoolReader {
    /// Returns the offset of the next record.
    pub(crate) fn offset(&self) -> u64 {
        self.read - self.buffer.len() as u64
    }

    /// Returns the next record, or `None` after the last whole transaction.
    pub(crate) fn next_record(&mut self) -> Result<Option<Record>> {
        let end = self.tail.borrow().offset;
        self.next_before(end)
    }

    fn next_before(&mut self, end: u64) -> Result<Option<Record>> {
        loop {
            if let Some(record) = Record::decode(&mut self.buffer)? {
                return Ok(Some(record));
            }
            let (have, left) = (self.buffer.len(), end.saturating_sub(self.read) as usize);
            let missing = Record::needed_bytes(&self.buffer) - have;
            if have == 0 && left == 0 {
                return Ok(None);
            }
            if missing > left {
                return Err(damaged("a record is incomplete"));
            }
            let len = missing.max(BUFFER_BYTES).min(left);
            self.buffer.resize(have + len, 0);
            (self.segments.read(self.read, &mut self.buffer[have..])).map_err(damaged)?;
            self.read += len as u64;
        }
    }

    /// Waits until `next_record` has a record to return.
    pub(crate) async fn wait(&mut self) -> Result<()> {
        let offset = self.offset();
        let waited = self.tail.wait_for(|tail| tail.offset > offset).await;
        waited
            .map(drop)
            .map_err(|_| Error::bug("the spool was closed while in use"))
    }
}
