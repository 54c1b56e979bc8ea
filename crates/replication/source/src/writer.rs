//! Appends numbered transactions to the stored log, and advances its checkpoint.
//!
//! Every store commit of the writer requires that the node is still the owner and that the state row is
//! unchanged. It writes the state as of the last complete commit of the change feed. The first bytes of a
//! large transaction are therefore stored beyond the log's end, where no reader looks, and the next writer
//! deletes them if this one fails.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_binlog::{Gtid, relocate_events};
use ilmenite_catalog::{Catalog, OwnerTerm, Topic};
use ilmenite_error::{Error, Result};
use ilmenite_store::rows::{ConditionalWrite, ConditionalWriteOutcome, encode};
use ilmenite_store::{Precondition, Timestamp};

use crate::error::{codec_error, failpoint};
use crate::layout::{
    CHUNK_BYTES, EventStamp, FileRecord, IndexEntry, LogKeys, LogState, STATE_KEY, file_name, first_keys,
    read_state,
};
use crate::lifecycle::log_is_off;
use crate::metrics::METRICS;

/// The amount of unstored data that causes a store commit.
const FLUSH_BYTES: usize = 2 << 20;
/// The number of abandoned chunks that one store commit deletes.
const DELETE_CHUNKS: usize = 1024;

pub(crate) struct LogWriter {
    catalog: Arc<Catalog>,
    guard: Precondition,
    /// The state row as it is in the store.
    stored: Bytes,
    /// The state as of the last complete commit, which may not be stored yet.
    state: LogState,
    /// The size of the active file and the last GTID number, including the commit that is being appended.
    offset: u64,
    last_number: u64,
    /// The last bytes of the active file, which end at `offset`.
    tail: Vec<u8>,
    /// The unstored chunks and file records, and the total size of their values.
    rows: Vec<(Bytes, Bytes)>,
    rows_bytes: usize,
    /// The unstored index entries.
    index: Vec<u8>,
}

impl LogWriter {
    /// Reads the log's state, without changing anything.
    pub(crate) async fn open(catalog: &Arc<Catalog>, term: &OwnerTerm) -> Result<LogWriter> {
        let store = catalog.store();
        let row = read_state(store, store.timestamp().await?).await?;
        let row = row.filter(|row| !row.value.ended).ok_or_else(log_is_off)?;
        Ok(LogWriter {
            catalog: catalog.clone(),
            guard: term.guard(),
            stored: row.raw,
            offset: row.value.file.size,
            last_number: row.value.last_number,
            state: row.value,
            tail: Vec::new(),
            rows: Vec::new(),
            rows_bytes: 0,
            index: Vec::new(),
        })
    }

    /// Deletes the chunks that earlier writers have left beyond the end. Call it before appending.
    pub(crate) async fn delete_orphan_chunks(&mut self) -> Result<()> {
        self.tail = std::mem::take(&mut self.state.header);
        // This commit also keeps a delayed commit of an earlier writer from adding more chunks.
        self.flush().await?;
        let mut beyond = self.keys().chunks(self.state.file.number, self.offset, u64::MAX);
        loop {
            let keys = first_keys(self.catalog.store(), beyond.clone(), DELETE_CHUNKS).await?;
            let Some(last) = keys.last() else {
                return Ok(());
            };
            beyond.start = last.clone();
            let mut write = ConditionalWrite::guarded(self.guard.clone());
            keys.into_iter().for_each(|key| write.delete(key));
            self.commit(write).await?;
        }
    }

    pub(crate) fn state(&self) -> &LogState {
        &self.state
    }

    fn keys(&self) -> LogKeys {
        LogKeys(self.state.since)
    }

    /// Starts a transaction under the next GTID. Exactly `length` bytes of events must be appended after it.
    pub(crate) fn begin_transaction(&mut self, stamp: EventStamp, length: u64) {
        self.last_number += 1;
        let gtid = Gtid::new(self.state.uuid, self.last_number);
        // Each transaction depends on the previous one, because the feed does not say which ones conflict.
        let sequence = self.last_number - self.state.file.previous_number;
        let micros = stamp.commit_ts.millis() * 1000;
        let mut events = stamp.writer(&mut self.tail, self.offset);
        events.gtid(gtid, sequence - 1, sequence, micros, Some(length));
        self.offset = events.position();
        METRICS.transactions.inc();
    }

    /// Appends whole events, and corrects the positions in their headers.
    pub(crate) async fn append(&mut self, events: &mut [u8]) -> Result<()> {
        relocate_events(events, self.offset).map_err(codec_error)?;
        for part in events.chunks(FLUSH_BYTES) {
            self.tail.extend_from_slice(part);
            self.offset += part.len() as u64;
            if self.is_full() {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Records that all commits up to `ts` are appended completely.
    pub(crate) fn advance(&mut self, ts: Timestamp) {
        if ts <= self.state.checkpoint {
            return;
        }
        if self.last_number > self.state.last_number {
            let entry = IndexEntry {
                commit_ts: ts,
                file: self.state.file.number,
                offset: self.state.file.size,
                previous_number: self.state.last_number,
            };
            entry.encode(&mut self.index);
        }
        self.state.file.size = self.offset;
        self.state.last_number = self.last_number;
        self.state.checkpoint = ts;
        self.state.error = None;
    }

    /// Closes the active file and starts the next one. Call it directly after `advance`.
    pub(crate) fn rotate(&mut self, stamp: EventStamp) -> Result<()> {
        failpoint("source::rotate")?;
        let number = self.state.file.number + 1;
        let mut events = stamp.writer(&mut self.tail, self.offset);
        events.rotate(&file_name(number));
        self.offset = events.position();
        self.state.file.size = self.offset;
        self.state.file.until = stamp.commit_ts;
        self.cut_chunks();
        let closed = self.state.file;
        self.add_row(self.keys().file(closed.number), encode(&closed)?);
        self.state.file = FileRecord::start(number, self.state.uuid, self.last_number, stamp, &mut self.tail);
        self.offset = self.state.file.size;
        Ok(())
    }

    pub(crate) fn is_full(&self) -> bool {
        self.tail.len() + self.rows_bytes >= FLUSH_BYTES
    }

    /// Stores everything that was appended, together with the checkpoint, and wakes the readers.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        self.cut_chunks();
        let mut write = ConditionalWrite::guarded(self.guard.clone());
        for (key, value) in self.rows.drain(..) {
            write.put(key, value);
        }
        if let Some(last) = IndexEntry::decode_all(&self.index).last() {
            let key = self.keys().index(last.commit_ts);
            write.put(key, Bytes::copy_from_slice(&self.index));
        }
        self.index.clear();
        failpoint("source::store")?;
        self.commit(write).await?;
        failpoint("source::stored")?;
        METRICS
            .written_bytes
            .inc_by(std::mem::take(&mut self.rows_bytes) as u64);
        self.catalog.notifier(Topic::BinaryLog).notify();
        self.catalog.wake_others(Topic::BinaryLog);
        Ok(())
    }

    /// Stores the producer's error, so that the statements that wait for the log can report it.
    pub(crate) async fn store_error(mut self, error: &Error) -> Result<()> {
        if self.state.error.as_ref() == Some(&error.message) {
            return Ok(());
        }
        self.state.error = Some(error.message.clone());
        self.commit(ConditionalWrite::guarded(self.guard.clone())).await
    }

    /// Turns `tail` into chunks. A chunk ends at the log's end, so that no chunk is only partly in the log.
    fn cut_chunks(&mut self) {
        let mut rest = Bytes::copy_from_slice(&self.tail);
        self.tail.clear();
        let log_end = self.state.file.size;
        let mut start = self.offset - rest.len() as u64;
        while start < self.offset {
            let limit = if start < log_end { log_end } else { self.offset };
            let end = limit.min(start + CHUNK_BYTES);
            let key = self.keys().chunk(self.state.file.number, end);
            self.add_row(key, rest.split_to((end - start) as usize));
            start = end;
        }
    }

    fn add_row(&mut self, key: Bytes, value: Bytes) {
        self.rows_bytes += value.len();
        self.rows.push((key, value));
    }

    async fn commit(&mut self, mut write: ConditionalWrite) -> Result<()> {
        self.state.writes += 1;
        let (key, state) = (Bytes::from_static(STATE_KEY), encode(&self.state)?);
        write.require(Precondition {
            key: key.clone(),
            value: Some(self.stored.clone()),
        });
        write.put(key, state.clone());
        let options = self.catalog.commit_options()?;
        let reason = match write.commit(self.catalog.store(), options).await? {
            ConditionalWriteOutcome::Written => {
                self.stored = state;
                return Ok(());
            }
            ConditionalWriteOutcome::Changed => "another node or statement has changed it",
            ConditionalWriteOutcome::Fenced => "this node is no longer the DDL owner",
        };
        let message = format!("cannot write the binary log, because {reason}");
        Err(Error::other(ErrorClass::Transient, message))
    }
}
