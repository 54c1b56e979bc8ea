//! Encodes the row events and counter values of a segment as the entries of sorted runs, and reads them back.
//!
//! A key is the commit timestamp, the record's number in the segment, a kind byte, and the record's subject.

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use ilmenite_catalog::TableId;
use ilmenite_sort::RunMeta;
use ilmenite_store::{KvBatch, Timestamp};

use super::LogArchive;
use crate::error::{Error, Result};
use crate::runs::RunEntries;

const EVENT: u8 = b'e';
const COUNTER: u8 = b'c';
/// The number of runs that are opened concurrently. Most runs are small, so latency dominates their cost.
const READ_AHEAD_RUNS: usize = 8;
/// The memory budget of each open run.
const READER_BYTES: u64 = 8 << 20;

pub enum Record {
    /// A table map event or a rows event, with the bytes that it has in the binary log.
    Event { table: TableId, bytes: Bytes },
    /// The new value of one of the catalog's `stored_counters`.
    Counter { key: Bytes, value: u64 },
}

impl Record {
    pub(super) fn encode(&self, commit_ts: Timestamp, number: u64) -> (Vec<u8>, Bytes) {
        let key_of = |kind: u8, subject: &[u8]| {
            [
                &commit_ts.0.to_be_bytes()[..],
                &number.to_be_bytes(),
                &[kind],
                subject,
            ]
            .concat()
        };
        match self {
            Record::Event { table, bytes } => (key_of(EVENT, &table.to_be_bytes()), bytes.clone()),
            Record::Counter { key, value } => (key_of(COUNTER, key), value.to_be_bytes().to_vec().into()),
        }
    }

    fn decode(key: &[u8], value: &[u8]) -> Option<(Timestamp, Record)> {
        let (commit_ts, rest) = key.split_first_chunk()?;
        let record = match rest.get(size_of::<u64>()..)?.split_first()? {
            (&EVENT, table) => Record::Event {
                table: TableId::from_be_bytes(table.try_into().ok()?),
                bytes: Bytes::copy_from_slice(value),
            },
            (&COUNTER, key) => Record::Counter {
                key: Bytes::copy_from_slice(key),
                value: u64::from_be_bytes(value.try_into().ok()?),
            },
            _ => return None,
        };
        Some((Timestamp(u64::from_be_bytes(*commit_ts)), record))
    }
}

/// Reads the records of consecutive segments up to a timestamp.
pub struct RecordReader {
    /// The following runs, each with its first batch.
    runs: BoxStream<'static, Result<(Option<RunEntries>, KvBatch)>>,
    run: Option<RunEntries>,
    batch: KvBatch,
    next: usize,
    until: Timestamp,
}

impl RecordReader {
    pub(super) fn new(archive: LogArchive, runs: Vec<RunMeta>, until: Timestamp) -> RecordReader {
        let open = move |run: RunMeta| {
            let entries = RunEntries::new(&archive.storage, &run, READER_BYTES, &archive.cancel);
            async move {
                let (mut entries, mut batch) = (entries?, KvBatch::new());
                let has_entries = entries.next(&mut batch).await?;
                Ok((has_entries.then_some(entries), batch))
            }
        };
        RecordReader {
            runs: stream::iter(runs).map(open).buffered(READ_AHEAD_RUNS).boxed(),
            run: None,
            batch: KvBatch::new(),
            next: 0,
            until,
        }
    }

    /// Returns the next record with its commit timestamp, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<(Timestamp, Record)>> {
        // The last run is read to its end, because only then is its digest verified.
        while self.fill().await? {
            let record = Record::decode(self.batch.key(self.next), self.batch.value(self.next));
            let invalid = || Error::Damaged("the archived binary log has an invalid record".into());
            let (commit_ts, record) = record.ok_or_else(invalid)?;
            self.next += 1;
            if commit_ts <= self.until {
                return Ok(Some((commit_ts, record)));
            }
        }
        Ok(None)
    }

    /// Reads until the batch has an unread entry. Returns `false` after the last run.
    async fn fill(&mut self) -> Result<bool> {
        while self.next == self.batch.len() {
            self.next = 0;
            self.batch.clear();
            if let Some(run) = &mut self.run
                && run.next(&mut self.batch).await?
            {
                continue;
            }
            let Some(opened) = self.runs.try_next().await? else {
                return Ok(false);
            };
            (self.run, self.batch) = opened;
        }
        Ok(true)
    }
}
