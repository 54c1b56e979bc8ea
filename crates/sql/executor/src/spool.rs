//! Buffers the rows of a server-side cursor, which outlive their statement. A small result stays in the
//! session's memory, and a large result goes to a temporary file.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::memory::{MemoryReservation, MemoryTracker};
use ilmenite_error::{Error, Result};
use ilmenite_types::Datum;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::spill::{BUFFER_BYTES, SpillDir, SpillReader, SpillWriter};

/// A cursor's result goes to a file if it exceeds this many bytes. The limit is low because a cursor can stay
/// open indefinitely, and shares its memory quota with the session's other statements.
const MEMORY_BYTES: u64 = 1 << 20;
/// The maximum number of cursor files per connection and per process. Each uses a file descriptor, and the
/// store must not run out of them.
const FILES_OF_CONNECTION: usize = 32;
const FILES_OF_PROCESS: usize = 1024;

static FILES: Semaphore = Semaphore::const_new(FILES_OF_PROCESS);

/// Limits the number of temporary files that the server-side cursors of one connection hold open.
#[derive(Clone)]
pub struct SpoolFiles(Arc<Semaphore>);

impl Default for SpoolFiles {
    fn default() -> Self {
        SpoolFiles(Arc::new(Semaphore::new(FILES_OF_CONNECTION)))
    }
}

/// A FIFO buffer of rows that are already encoded for the client. Push all rows, call `finish`, and then pop
/// them.
pub struct Spool {
    dir: Arc<SpillDir>,
    files: SpoolFiles,
    /// The memory reservation for the buffered rows, or for the file buffer after spilling.
    held: MemoryReservation,
    rows: VecDeque<Bytes>,
    writer: Option<SpillWriter>,
    reader: Option<SpillReader>,
    /// The permits that count the file against the per-connection and per-process limits.
    _places: Option<(OwnedSemaphorePermit, SemaphorePermit<'static>)>,
    is_finished: bool,
}

impl Spool {
    pub fn new(dir: &Arc<SpillDir>, files: &SpoolFiles, memory: &Arc<MemoryTracker>) -> Self {
        Spool {
            dir: dir.clone(),
            files: files.clone(),
            held: memory.empty_reservation(),
            rows: VecDeque::new(),
            writer: None,
            reader: None,
            _places: None,
            is_finished: false,
        }
    }

    pub fn push(&mut self, row: Vec<u8>) -> Result<()> {
        if let Some(writer) = &mut self.writer {
            return writer.write(&[Datum::Bytes(row.into())]);
        }
        let bytes = (size_of::<Bytes>() + row.len()) as u64;
        let fits = self.held.bytes() + bytes <= MEMORY_BYTES && self.held.try_grow(bytes);
        self.rows.push_back(Bytes::from(row.into_boxed_slice()));
        if fits { Ok(()) } else { self.spill() }
    }

    fn spill(&mut self) -> Result<()> {
        let own = self.files.0.clone().try_acquire_owned();
        let own = own.map_err(|_| Error::too_many_cursors(FILES_OF_CONNECTION, "connection"))?;
        let of_all = FILES.try_acquire();
        let of_all = of_all.map_err(|_| Error::too_many_cursors(FILES_OF_PROCESS, "server"))?;
        self._places = Some((own, of_all));
        let mut writer = SpillWriter::new(&self.dir)?;
        for row in std::mem::take(&mut self.rows) {
            writer.write(&[Datum::Bytes(row)])?;
        }
        self.writer = Some(writer);
        self.held.reset();
        Ok(self.held.grow(BUFFER_BYTES as u64)?)
    }

    /// Ends writing, so that the rows can be popped.
    pub fn finish(&mut self) -> Result<()> {
        self.reader = self.writer.take().map(SpillWriter::finish).transpose()?;
        self.is_finished = true;
        Ok(())
    }

    pub fn is_finished(&self) -> bool {
        self.is_finished
    }

    pub fn pop(&mut self) -> Result<Option<Bytes>> {
        let Some(reader) = &mut self.reader else {
            return Ok(self.rows.pop_front());
        };
        match reader.next()?.and_then(|mut row| row.pop()) {
            None => Ok(None),
            Some(Datum::Bytes(row)) => Ok(Some(row)),
            Some(_) => Err(Error::bug(
                "a cursor's temporary file contains a value that is not an encoded row",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spool_preserves_row_order_and_bounds_memory() {
        for (count, is_in_file) in [(0u32, false), (100, false), (100_000, true)] {
            let memory = Arc::new(MemoryTracker::default());
            let dir = SpillDir::new(std::env::temp_dir(), None, None);
            let mut spool = Spool::new(&dir, &SpoolFiles::default(), &memory);
            for n in 0..count {
                spool.push(n.to_le_bytes().to_vec()).unwrap();
                assert!((1..=MEMORY_BYTES).contains(&memory.used_bytes()));
            }
            spool.finish().unwrap();
            assert_eq!(spool.reader.is_some(), is_in_file);
            for n in 0..count {
                assert_eq!(spool.pop().unwrap().unwrap().to_vec(), n.to_le_bytes());
            }
            assert!(spool.pop().unwrap().is_none());
            drop(spool);
            assert_eq!(memory.used_bytes(), 0);
        }
    }
}
