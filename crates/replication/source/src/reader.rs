//! Reads the events of the stored log in order, across files.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ilmenite_base::Subscription;
use ilmenite_binlog::{EventBody, EventHeader, EventParser, EventType, GtidSet, HEADER_LEN};
use ilmenite_catalog::{Catalog, Topic};
use ilmenite_error::{Error, Result};
use ilmenite_store::{KvBatch, ScanOptions, Timestamp, rows};

use crate::error::{codec_error, row_error};
use crate::layout::{CHUNK_BYTES, FIRST_OFFSET, FileRecord, LogKeys, chunk_end, file_name, read_state};

/// The part of a file that one request reads.
const READ_BYTES: u64 = 4 * CHUNK_BYTES;
/// The longest wait for new events, in case a wakeup is lost.
const POLL: Duration = Duration::from_millis(500);

/// An event as it is stored, with its header and checksum.
pub struct LogEvent {
    /// The offset of the event in its file.
    pub offset: u64,
    pub bytes: Bytes,
    /// Whether the reader skipped transactions just before this event.
    pub after_skip: bool,
}

/// A position in the binary log. A reader does not protect its file from being purged.
pub struct LogReader {
    catalog: Arc<Catalog>,
    /// The identity of the log. See `LogState::since`.
    since: Timestamp,
    file: u32,
    offset: u64,
    /// The bytes of the file from `offset` on, as far as they have been read.
    buffer: BytesMut,
    /// The transactions to skip.
    executed: Option<GtidSet>,
    is_skipping: bool,
    has_skipped: bool,
    grown: Subscription,
    /// An earlier or current end of the log, as a file and an offset, with the checkpoint at that end. It moves only
    /// after the reader has reached it, so that a reader of a busy log also reaches one.
    known_end: ((u32, u64), Timestamp),
}

impl LogReader {
    pub(crate) fn new(
        catalog: &Arc<Catalog>,
        since: Timestamp,
        file: u32,
        offset: u64,
        executed: Option<GtidSet>,
    ) -> LogReader {
        LogReader {
            catalog: catalog.clone(),
            since,
            file,
            offset,
            buffer: BytesMut::new(),
            executed,
            is_skipping: false,
            has_skipped: false,
            known_end: ((0, 0), Timestamp::ZERO),
            grown: catalog.notifier(Topic::BinaryLog).subscribe(),
        }
    }

    /// Makes the reader skip the transactions in `executed`.
    pub(crate) fn skip(&mut self, executed: Option<GtidSet>) {
        self.executed = executed;
    }

    /// Returns the name of the file that has the next event.
    pub fn file(&self) -> String {
        file_name(self.file)
    }

    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns a timestamp up to which all commits precede the reader's position, if one is known for it.
    pub(crate) fn checkpoint(&self) -> Option<Timestamp> {
        let (position, checkpoint) = self.known_end;
        (position == (self.file, self.offset)).then_some(checkpoint)
    }

    /// Returns the next event, or `None` at the current end of the log. Fails with error 1236 if the file has
    /// been purged, or if the log has been reset or turned off.
    pub async fn next(&mut self) -> Result<Option<LogEvent>> {
        while let Some(header) = self.next_header().await? {
            while self.buffer.len() < header.size as usize {
                if !self.fill().await? {
                    return Err(self.not_an_event());
                }
            }
            let (offset, bytes) = (self.offset, self.buffer.split_to(header.size as usize).freeze());
            self.offset += u64::from(header.size);
            match header.event_type {
                EventType::GTID => self.is_skipping = self.is_executed(&bytes)?,
                EventType::ROTATE => {
                    (self.file, self.offset, self.is_skipping) = (self.file + 1, FIRST_OFFSET, false);
                }
                _ => {}
            }
            let after_skip = std::mem::replace(&mut self.has_skipped, self.is_skipping);
            if !self.is_skipping {
                return Ok(Some(LogEvent {
                    offset,
                    bytes,
                    after_skip,
                }));
            }
        }
        Ok(None)
    }

    /// Waits until there may be new events. Cancel-safe.
    pub async fn wait(&mut self) {
        let _ = tokio::time::timeout(POLL, self.grown.notified()).await;
    }

    /// Returns the first event of the current file.
    pub async fn format_description(&self) -> Result<Bytes> {
        let mut start = LogReader::new(&self.catalog, self.since, self.file, FIRST_OFFSET, None);
        let event = start.next().await?;
        Ok(event.ok_or_else(|| self.purged())?.bytes)
    }

    /// Fails unless the reader is at the start of an event or at the end of the log.
    pub(crate) async fn check_position(&mut self) -> Result<()> {
        self.next_header().await.map(drop)
    }

    async fn next_header(&mut self) -> Result<Option<EventHeader>> {
        while self.buffer.len() < HEADER_LEN {
            if !self.fill().await? {
                // The log always ends between two events.
                return match self.buffer.is_empty() {
                    true => Ok(None),
                    false => Err(self.not_an_event()),
                };
            }
        }
        let is_here =
            |header: &EventHeader| header.next_position == (self.offset as u32).wrapping_add(header.size);
        let header = EventHeader::parse(&self.buffer).ok().filter(is_here);
        header.map(Some).ok_or_else(|| self.not_an_event())
    }

    fn is_executed(&self, event: &Bytes) -> Result<bool> {
        let Some(executed) = &self.executed else {
            return Ok(false);
        };
        let event = EventParser::new(true).parse(event.clone()).map_err(codec_error)?;
        let EventBody::Gtid(event) = event.body else {
            return Ok(false);
        };
        Ok(event.gtid.is_some_and(|gtid| executed.contains(&gtid)))
    }

    /// Reads more of the file into the buffer. Returns `false` at the file's current end.
    async fn fill(&mut self) -> Result<bool> {
        // An in-process store never waits, and a reader may skip a whole file.
        tokio::task::yield_now().await;
        self.grown.mark_seen();
        let (store, keys) = (self.catalog.store(), LogKeys(self.since));
        let ts = store.timestamp().await?;
        let state = read_state(store, ts).await?.map(|row| row.value);
        let Some(state) = state.filter(|state| !state.ended && state.since == self.since) else {
            return Err(Error::binlog_read("The binary log was reset or turned off"));
        };
        if self.known_end.0 <= (self.file, self.offset) {
            self.known_end = ((state.file.number, state.file.size), state.checkpoint);
        }
        let file = match self.file == state.file.number {
            true => state.file,
            false => {
                let row = rows::read_at::<FileRecord>(store, keys.file(self.file), ts).await;
                row.map_err(row_error)?.ok_or_else(|| self.purged())?.value
            }
        };
        let start = self.offset + self.buffer.len() as u64;
        if start >= file.size {
            return Ok(false);
        }
        if let Some(header) = state.header.get(start as usize..).filter(|rest| !rest.is_empty()) {
            self.buffer.extend_from_slice(header);
            return Ok(true);
        }
        let range = keys.chunks(self.file, start, file.size.min(start + READ_BYTES));
        let options = ScanOptions {
            bypass_cache: true,
            ..ScanOptions::default()
        };
        let (mut scan, mut batch) = (store.scan(range, ts, options)?, KvBatch::new());
        let mut position = start;
        while scan.next_batch(&mut batch).await? {
            for (key, chunk) in batch.iter() {
                // A purge deletes chunks from all snapshots, so a chunk may not adjoin the previous one.
                let end = chunk_end(key);
                let known = chunk.len().checked_sub((end - position) as usize);
                let known = known.ok_or_else(|| self.purged())?;
                self.buffer.extend_from_slice(&chunk[known..]);
                position = end;
            }
        }
        match position > start {
            true => Ok(true),
            false => Err(self.purged()),
        }
    }

    fn purged(&self) -> Error {
        let file = self.file();
        Error::binlog_read(format!(
            "The binary log file '{file}' was purged while it was being read"
        ))
    }

    fn not_an_event(&self) -> Error {
        let (file, offset) = (self.file(), self.offset);
        Error::binlog_read(format!("No event starts at position {offset} of '{file}'"))
    }
}
