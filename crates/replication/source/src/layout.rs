//! Defines the stored form of the binary log.
//!
//! The state and the requests are metadata rows under `i/binlog/`. Everything else is stored as the rows of a
//! reserved table id, because an engine then gives it its own keyspace and treats it as table data. Those
//! keys start with `LogState::since`, so a log that was reset shares no key with its predecessor:
//!
//! | Kind | Rest of the key | Value |
//! |---|---|---|
//! | `c` | File number, offset of the chunk's end | A chunk of the file's bytes |
//! | `f` | File number | The `FileRecord` of a closed file |
//! | `x` | Last commit timestamp in the value | `IndexEntry` values in commit order |

use bytes::{Buf, BufMut, Bytes};
use ilmenite_base::json_codec;
use ilmenite_binlog::{EventWriter, GtidSet, MAGIC, ServerUuid};
use ilmenite_codec::key::record_prefix;
use ilmenite_error::Result;
use ilmenite_session::SERVER_VERSION;
use ilmenite_store::rows::{self, StoredMetadataRow};
use ilmenite_store::{KeyRange, ScanOptions, StoreRef, Timestamp};
use serde::{Deserialize, Serialize};

use crate::error::row_error;

pub(crate) const STATE_KEY: &[u8] = b"i/binlog/state";
/// The key of the last time at which a node without `--log-bin=false` was known to be running.
pub(crate) const WANTED_KEY: &[u8] = b"i/binlog/wanted";
/// The prefix of the requests to the producer. The producer receives them through the change feed, so each
/// request has an exact place among the commits.
pub(crate) const REQUEST_PREFIX: &[u8] = b"i/binlog/request/";
pub(crate) const CHECKPOINT_REQUEST: &[u8] = b"i/binlog/request/checkpoint";
pub(crate) const ROTATE_REQUEST: &[u8] = b"i/binlog/request/rotate";
pub(crate) const ARCHIVE_REQUEST: &[u8] = b"i/binlog/request/archive";

/// The table id in the keys of the log's files. It is negative, so it is outside the producer's change feed.
pub const BINARY_LOG_TABLE_ID: i64 = -1;
/// The maximum size of a chunk.
pub(crate) const CHUNK_BYTES: u64 = 256 << 10;
/// The offset of a file's first event.
pub(crate) const FIRST_OFFSET: u64 = MAGIC.len() as u64;
const FILE_PREFIX: &str = "binlog.";

/// The end of the log. Bytes beyond it may exist in the store, but are not part of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogState {
    /// See `BinaryLogInfo::since`.
    pub since: Timestamp,
    pub uuid: ServerUuid,
    /// The active file.
    pub file: FileRecord,
    /// The bytes of a new log's first file, until the producer stores them as a chunk. A full disk still
    /// accepts this row but no chunk, and a reset must work there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub header: Vec<u8>,
    /// The number of the last GTID.
    pub last_number: u64,
    /// The log contains exactly the commits up to this timestamp.
    pub checkpoint: Timestamp,
    /// The number of the producers' commits. It makes every commit invalidate the ones still in flight.
    pub writes: u64,
    /// The UUIDs of the latest earlier logs of this cluster.
    pub retired: Vec<ServerUuid>,
    /// Whether the log was turned off. The row remains, so that the next log knows that it follows a gap.
    pub ended: bool,
    /// The error that keeps the producer from advancing the checkpoint.
    pub error: Option<String>,
}

json_codec!(LogState);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileRecord {
    pub number: u32,
    pub size: u64,
    /// The number of the last GTID before this file.
    pub previous_number: u64,
    /// The file contains the commits after `since`, up to and including `until`.
    pub since: Timestamp,
    /// The time at which the file was closed, or `Timestamp::MAX` for the active file.
    pub until: Timestamp,
}

json_codec!(FileRecord);

impl FileRecord {
    /// Starts a file, and appends its first events to `out`.
    pub(crate) fn start(
        number: u32,
        uuid: ServerUuid,
        previous_number: u64,
        stamp: EventStamp,
        out: &mut Vec<u8>,
    ) -> FileRecord {
        out.extend_from_slice(&MAGIC);
        let mut events = stamp.writer(out, FIRST_OFFSET);
        events.format_description(SERVER_VERSION);
        events.previous_gtids(&GtidSet::first(uuid, previous_number));
        FileRecord {
            number,
            size: events.position(),
            previous_number,
            since: stamp.commit_ts,
            until: Timestamp::MAX,
        }
    }
}

/// The origin of the events of one commit.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct EventStamp {
    pub server_id: u32,
    pub commit_ts: Timestamp,
}

impl EventStamp {
    pub(crate) fn writer(self, out: &mut Vec<u8>, position: u64) -> EventWriter<'_> {
        let seconds = (self.commit_ts.millis() / 1000) as u32;
        EventWriter::new(out, self.server_id, seconds, position)
    }
}

/// The point in the log just before the events of one commit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IndexEntry {
    pub commit_ts: Timestamp,
    pub file: u32,
    pub offset: u64,
    pub previous_number: u64,
}

impl IndexEntry {
    const BYTES: usize = 28;

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        out.put_u64(self.commit_ts.0);
        out.put_u32(self.file);
        out.put_u64(self.offset);
        out.put_u64(self.previous_number);
    }

    pub(crate) fn decode_all(value: &[u8]) -> impl Iterator<Item = IndexEntry> {
        let entries = value.as_chunks::<{ Self::BYTES }>().0.iter();
        entries.map(|entry| &entry[..]).map(|mut bytes| IndexEntry {
            commit_ts: Timestamp(bytes.get_u64()),
            file: bytes.get_u32(),
            offset: bytes.get_u64(),
            previous_number: bytes.get_u64(),
        })
    }
}

pub(crate) fn file_name(number: u32) -> String {
    format!("{FILE_PREFIX}{number:06}")
}

/// Parses a name that `file_name` returns.
pub fn file_number(name: &str) -> Option<u32> {
    let number = name.strip_prefix(FILE_PREFIX)?.parse().ok()?;
    (file_name(number) == name).then_some(number)
}

/// The keys of one log, which is identified by `LogState::since`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogKeys(pub Timestamp);

impl LogKeys {
    fn key(self, parts: &[&[u8]]) -> Bytes {
        let mut key = record_prefix(BINARY_LOG_TABLE_ID).to_vec();
        key.put_u64(self.0.0);
        parts.iter().for_each(|part| key.extend_from_slice(part));
        key.into()
    }

    /// Returns the keys of all earlier logs.
    pub(crate) fn earlier_logs(self) -> KeyRange {
        KeyRange::new(record_prefix(BINARY_LOG_TABLE_ID).to_vec(), self.key(&[]))
    }

    pub(crate) fn chunk(self, file: u32, end: u64) -> Bytes {
        self.key(&[b"c", &file.to_be_bytes(), &end.to_be_bytes()])
    }

    /// Returns the chunks of a file whose ends are above `after` and at most `until`.
    pub(crate) fn chunks(self, file: u32, after: u64, until: u64) -> KeyRange {
        KeyRange::new(
            self.chunk(file, after + 1),
            self.chunk(file, until.saturating_add(1)),
        )
    }

    pub(crate) fn chunks_before(self, file: u32) -> KeyRange {
        KeyRange::new(self.chunk(0, 0), self.chunk(file, 0))
    }

    pub(crate) fn file(self, number: u32) -> Bytes {
        self.key(&[b"f", &number.to_be_bytes()])
    }

    pub(crate) fn index(self, last_commit: Timestamp) -> Bytes {
        self.key(&[b"x", &last_commit.0.to_be_bytes()])
    }

    /// Returns the index rows whose last commits are after `after` and not after `until`.
    pub(crate) fn index_rows(self, after: Timestamp, until: Timestamp) -> KeyRange {
        KeyRange::new(self.index(after.next()), self.index(until.next()))
    }
}

/// Returns the offset at which the chunk with this key ends.
pub(crate) fn chunk_end(key: &[u8]) -> u64 {
    key.last_chunk().map_or(0, |end| u64::from_be_bytes(*end))
}

pub(crate) async fn read_state(
    store: &StoreRef,
    ts: Timestamp,
) -> Result<Option<StoredMetadataRow<LogState>>> {
    let row = rows::read_at(store, Bytes::from_static(STATE_KEY), ts).await;
    row.map_err(row_error)
}

/// Returns the oldest `limit` files as of `ts`, at which `state` was read. The active file comes last.
pub(crate) async fn read_files(
    store: &StoreRef,
    state: &LogState,
    ts: Timestamp,
    limit: usize,
) -> Result<Vec<FileRecord>> {
    let keys = LogKeys(state.since);
    let range = KeyRange::new(keys.file(0), keys.file(u32::MAX));
    let options = ScanOptions {
        limit,
        ..ScanOptions::default()
    };
    let closed = rows::scan_at::<FileRecord>(store, range, ts, options).await;
    let closed = closed.map_err(row_error)?.into_iter().map(|row| row.value);
    Ok(closed.chain([state.file]).take(limit).collect())
}

/// Returns the first `limit` keys of `range`.
pub(crate) async fn first_keys(store: &StoreRef, range: KeyRange, limit: usize) -> Result<Vec<Bytes>> {
    let options = ScanOptions {
        key_only: true,
        limit,
        bypass_cache: true,
        ..ScanOptions::default()
    };
    let pairs = rows::pairs_at(store, range, store.timestamp().await?, options).await?;
    Ok(pairs.into_iter().map(|(key, _)| key).collect())
}
