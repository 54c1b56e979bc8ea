//! The record format of the replication log. Integers are little-endian. The first byte of the body selects
//! the record type.
//!
//! ```text
//! record  := length u32, checksum u32 (the low half of xxh3_64 of the body), body
//! body    := 1, timestamp u64, (keyspace, key, 0 | 1 value)*   a batch: 0 removes
//!          | 2, stream u64, keyspace, (key, value)*            sorted entries of a base backup
//!          | 3, start, end                                     a range is deleted
//!          | 4, safe point u64, oldest status u64              the limits for garbage collection
//!          | 5, stream u64, keyspace, (key, value)*            sorted entries of an ingest
//!          | 6, stream u64                                     the ingest takes effect
//!          | 7, stream u64                                     the ingest is abandoned
//!          | 8                                                 a restart abandons all running ingests
//!          | 9, keyspace, start                                the state that the next checksum describes
//!          | 10, end, sum                                      the checksum of the range from that start
//! keyspace, key, value, start, end, sum := length (LEB128), bytes
//! ```
//!
//! Format 1 of the shipped log has only types 1 to 4, and uses type 2 for ingests too.

use xxhash_rust::xxh3::xxh3_64;

use ilmenite_store::{KeyRange, Timestamp};

pub(crate) const HEAD_BYTES: usize = 8;
const BATCH: u8 = 1;
const ENTRIES: u8 = 2;
const DELETE_RANGE: u8 = 3;
const SAFE_POINT: u8 = 4;
const INGEST_ENTRIES: u8 = 5;
const PUBLISH: u8 = 6;
const ABANDON: u8 = 7;
const RESTART: u8 = 8;
const SNAPSHOT: u8 = 9;
const CHECKSUM: u8 = 10;

/// A builder for one log record.
pub(crate) struct LogRecordBuilder(Vec<u8>);

impl LogRecordBuilder {
    fn of(kind: u8, number: Option<u64>) -> Self {
        let mut bytes = Vec::with_capacity(1 << 10);
        bytes.extend_from_slice(&[0; HEAD_BYTES]);
        bytes.push(kind);
        bytes.extend(number.iter().flat_map(|number| number.to_le_bytes()));
        LogRecordBuilder(bytes)
    }

    /// Starts a batch record. `ts` is an upper bound on the commit timestamps in the batch.
    pub(crate) fn batch(ts: Timestamp) -> Self {
        LogRecordBuilder::of(BATCH, Some(ts.0))
    }

    /// Starts a record of sorted entries. Keys must ascend across all records with the same `stream` id.
    pub(crate) fn entries(stream: u64, keyspace: &str) -> Self {
        let mut record = LogRecordBuilder::of(ENTRIES, Some(stream));
        record.put(keyspace.as_bytes());
        record
    }

    /// Starts a record like `entries`, whose entries take effect only at the stream's `publish` record.
    pub(crate) fn ingest_entries(stream: u64, keyspace: &str) -> Self {
        let mut record = LogRecordBuilder::of(INGEST_ENTRIES, Some(stream));
        record.put(keyspace.as_bytes());
        record
    }

    pub(crate) fn publish(stream: u64) -> Self {
        LogRecordBuilder::of(PUBLISH, Some(stream))
    }

    pub(crate) fn abandon(stream: u64) -> Self {
        LogRecordBuilder::of(ABANDON, Some(stream))
    }

    pub(crate) fn restart() -> Self {
        LogRecordBuilder::of(RESTART, None)
    }

    pub(crate) fn snapshot(keyspace: &str, start: &[u8]) -> Self {
        let mut record = LogRecordBuilder::of(SNAPSHOT, None);
        record.entry(keyspace.as_bytes(), start);
        record
    }

    pub(crate) fn checksum(end: &[u8], sum: u128) -> Self {
        let mut record = LogRecordBuilder::of(CHECKSUM, None);
        record.entry(end, &sum.to_le_bytes());
        record
    }

    pub(crate) fn delete_range(range: &KeyRange) -> Self {
        let mut record = LogRecordBuilder::of(DELETE_RANGE, None);
        record.entry(&range.start, &range.end);
        record
    }

    pub(crate) fn safe_point(safe_point: Timestamp, oldest_status: Timestamp) -> Self {
        let mut record = LogRecordBuilder::of(SAFE_POINT, Some(safe_point.0));
        record.0.extend_from_slice(&oldest_status.0.to_le_bytes());
        record
    }

    /// Adds a write to a batch record. A `None` value removes the key.
    pub(crate) fn write(&mut self, keyspace: &str, key: &[u8], value: Option<&[u8]>) {
        self.entry(keyspace.as_bytes(), key);
        self.0.push(u8::from(value.is_some()));
        if let Some(value) = value {
            self.put(value);
        }
    }

    /// Adds a key-value pair to a record of sorted entries.
    pub(crate) fn entry(&mut self, key: &[u8], value: &[u8]) {
        self.put(key);
        self.put(value);
    }

    fn put(&mut self, bytes: &[u8]) {
        let mut length = bytes.len();
        while length >= 0x80 {
            self.0.push(length as u8 | 0x80);
            length >>= 7;
        }
        self.0.push(length as u8);
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        let (head, body) = self.0.split_at_mut(HEAD_BYTES);
        head[..4].copy_from_slice(&(body.len() as u32).to_le_bytes());
        head[4..].copy_from_slice(&(xxh3_64(body) as u32).to_le_bytes());
        self.0
    }
}

/// A decoded log record.
pub(crate) enum Record<'a> {
    Batch(Timestamp, RecordFields<'a>),
    Entries(StreamEntries<'a>),
    IngestEntries(StreamEntries<'a>),
    Publish(u64),
    /// The end of one ingest, or of all running ingests if there is no stream id.
    Abandon(Option<u64>),
    Snapshot {
        keyspace: &'a [u8],
        start: &'a [u8],
    },
    Checksum {
        end: &'a [u8],
        sum: u128,
    },
    DeleteRange(KeyRange),
    SafePoint {
        safe_point: Timestamp,
        oldest_status: Timestamp,
    },
}

/// A part of the sorted entries of a base backup or an ingest.
pub(crate) struct StreamEntries<'a> {
    pub stream: u64,
    pub keyspace: &'a [u8],
    pub entries: RecordFields<'a>,
}

/// Returns the total length of the record at the start of `bytes`, or `None` if its length field is
/// incomplete.
pub(crate) fn length(bytes: &[u8]) -> Option<usize> {
    Some(HEAD_BYTES + u32::from_le_bytes(*bytes.first_chunk()?) as usize)
}

impl<'a> Record<'a> {
    /// Decodes the first record and advances `bytes` past it. Returns `None` if the record is incomplete or
    /// corrupt.
    pub(crate) fn take(bytes: &mut &'a [u8]) -> Option<Record<'a>> {
        let (whole, rest) = bytes.split_at_checked(length(bytes)?)?;
        let (head, body) = whole.split_at(HEAD_BYTES);
        if head[4..] != (xxh3_64(body) as u32).to_le_bytes() {
            return None;
        }
        let mut fields = RecordFields(body);
        let record = match fields.byte()? {
            BATCH => Record::Batch(Timestamp(fields.number()?), fields),
            ENTRIES => Record::Entries(fields.stream_entries()?),
            INGEST_ENTRIES => Record::IngestEntries(fields.stream_entries()?),
            PUBLISH => Record::Publish(fields.number()?),
            ABANDON => Record::Abandon(Some(fields.number()?)),
            RESTART => Record::Abandon(None),
            SNAPSHOT => {
                let (keyspace, start) = fields.entry()?;
                Record::Snapshot { keyspace, start }
            }
            CHECKSUM => Record::Checksum {
                end: fields.bytes()?,
                sum: u128::from_le_bytes(fields.bytes()?.try_into().ok()?),
            },
            DELETE_RANGE => {
                let (start, end) = fields.entry()?;
                Record::DeleteRange(KeyRange::new(start.to_vec(), end.to_vec()))
            }
            SAFE_POINT => Record::SafePoint {
                safe_point: Timestamp(fields.number()?),
                oldest_status: Timestamp(fields.number()?),
            },
            _ => return None,
        };
        *bytes = rest;
        Some(record)
    }
}

/// One write in a batch record: the keyspace name, the key, and the value, which is `None` for a removal.
type Write<'a> = (&'a [u8], &'a [u8], Option<&'a [u8]>);

/// A reader over the remaining bytes of a record's body. Its methods return `None` if the bytes are
/// malformed.
#[derive(Clone)]
pub(crate) struct RecordFields<'a>(&'a [u8]);

impl<'a> RecordFields<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn write(&mut self) -> Option<Write<'a>> {
        let (keyspace, key) = self.entry()?;
        match self.byte()? {
            0 => Some((keyspace, key, None)),
            _ => Some((keyspace, key, Some(self.bytes()?))),
        }
    }

    pub(crate) fn entry(&mut self) -> Option<(&'a [u8], &'a [u8])> {
        Some((self.bytes()?, self.bytes()?))
    }

    fn stream_entries(mut self) -> Option<StreamEntries<'a>> {
        Some(StreamEntries {
            stream: self.number()?,
            keyspace: self.bytes()?,
            entries: self,
        })
    }

    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn number(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?))
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let mut length = 0;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.byte()?;
            length |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return self.0.split_off(..length);
            }
        }
        None
    }
}
