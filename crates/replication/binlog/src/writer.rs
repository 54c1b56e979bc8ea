//! Writes events in the format of MySQL 8.4.

use bytes::Bytes;

use crate::cursor::{packed_len, put_packed, put_packed_bytes, put_short_text, put_uint};
use crate::error::{Error, Result};
use crate::event::FormatDescription;
use crate::gtid::Gtid;
use crate::gtid_event::LOGICAL_CLOCK;
use crate::gtid_set::GtidSet;
use crate::header::{CHECKSUM_LEN, EventHeader, EventType, HEADER_LEN, MAGIC, first_event_len};
use crate::parser::{HEARTBEAT_END, HEARTBEAT_FILE, HEARTBEAT_OFFSET};
use crate::position::FilePosition;
use crate::query::{Query, QueryStatus};
use crate::row_encoder::RowEncoder;
use crate::rows_event::RowsKind;

/// The size of the fixed part of each event type's body, starting with type 1.
const POST_HEADER_LENS: [u8; 42] = [
    0, 13, 0, 8, 0, 0, 0, 0, 4, 0, 4, 0, 0, 0, 99, 0, 4, 26, 8, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 10, 10, 10, 42,
    42, 0, 18, 52, 0, 10, 40, 0, 0,
];
/// The version in GTID events. A replica uses it to interpret statements as that MySQL version does.
const SERVER_VERSION: u64 = 80_036;

/// The size of a GTID event that does not state the length of its transaction.
const GTID_EVENT_LEN: usize = HEADER_LEN + 54 + CHECKSUM_LEN;
/// The amount of row data after which MySQL starts a new event.
pub const ROWS_EVENT_LEN: usize = 8192;

/// A writer that appends consecutive events of a file to a buffer. Every event gets a checksum.
pub struct EventWriter<'a> {
    out: &'a mut Vec<u8>,
    server_id: u32,
    timestamp: u32,
    position: u64,
}

impl<'a> EventWriter<'a> {
    /// Creates a writer whose first event starts at the file offset `position`.
    pub fn new(out: &'a mut Vec<u8>, server_id: u32, timestamp: u32, position: u64) -> EventWriter<'a> {
        EventWriter {
            out,
            server_id,
            timestamp,
            position,
        }
    }

    /// Returns the file offset of the next event.
    pub fn position(&self) -> u64 {
        self.position
    }

    fn event(&mut self, event_type: EventType, flags: u16, write_body: impl FnOnce(&mut Vec<u8>)) {
        let start = self.out.len();
        self.out.extend_from_slice(&[0; HEADER_LEN]);
        write_body(self.out);
        self.out.extend_from_slice(&[0; CHECKSUM_LEN]);
        let event = &mut self.out[start..];
        self.position += event.len() as u64;
        let header = EventHeader {
            timestamp: self.timestamp,
            event_type,
            server_id: self.server_id,
            size: event.len() as u32,
            next_position: self.position as u32,
            flags,
        };
        seal(&header, event);
    }

    pub fn format_description(&mut self, server_version: &str) {
        const CRC32: u8 = 1;
        self.event(EventType::FORMAT_DESCRIPTION, 0, |out| {
            put_uint(out, FormatDescription::LOG_VERSION.into(), 2);
            let version = server_version
                .bytes()
                .take(FormatDescription::SERVER_VERSION_LEN - 1);
            out.extend(
                version
                    .chain(std::iter::repeat(0))
                    .take(FormatDescription::SERVER_VERSION_LEN),
            );
            // A creation time would tell replicas that the server has restarted.
            put_uint(out, 0, 4);
            out.push(HEADER_LEN as u8);
            out.extend_from_slice(&POST_HEADER_LENS);
            out.push(CRC32);
        });
    }

    pub fn previous_gtids(&mut self, set: &GtidSet) {
        self.event(EventType::PREVIOUS_GTIDS, EventHeader::IGNORABLE, |out| {
            set.encode(out)
        });
    }

    /// Opens a transaction. The GTID must have no tag. `rest_len` is the size of the transaction's other
    /// events, if it is known.
    pub fn gtid(
        &mut self,
        gtid: Gtid,
        last_committed: u64,
        sequence_number: u64,
        commit_micros: u64,
        rest_len: Option<u64>,
    ) {
        // The flag is clear only if the transaction has no statement other than BEGIN, which is not known
        // here.
        const MAY_HAVE_STATEMENTS: u8 = 1;
        debug_assert!(gtid.tag.is_empty(), "tagged GTIDs need another event type");
        let transaction_length = rest_len.map_or(0, |rest_len| {
            // The length includes its own encoding.
            let others = rest_len + GTID_EVENT_LEN as u64 - 1;
            others + packed_len(others + packed_len(others + 1))
        });
        self.event(EventType::GTID, 0, |out| {
            out.push(MAY_HAVE_STATEMENTS);
            out.extend_from_slice(&gtid.uuid.0);
            put_uint(out, gtid.number, 8);
            out.push(LOGICAL_CLOCK);
            put_uint(out, last_committed, 8);
            put_uint(out, sequence_number, 8);
            put_uint(out, commit_micros & !(1 << 55), 7);
            put_packed(out, transaction_length);
            put_uint(out, SERVER_VERSION, 4);
        });
    }

    /// Opens a transaction. A replica evaluates the tables' expressions in `time_zone`, or in the last zone that it got.
    pub fn begin(&mut self, time_zone: Option<String>) {
        let begin = Query {
            status: QueryStatus {
                time_zone,
                ..QueryStatus::minimal(0)
            },
            text: Bytes::from_static(b"BEGIN"),
            ..Query::default()
        };
        self.event(EventType::QUERY, EventHeader::SUPPRESS_USE, |out| {
            begin.write(out)
        });
    }

    pub fn query(&mut self, query: &Query) {
        self.event(EventType::QUERY, 0, |out| query.write(out));
    }

    /// Writes a statement whose database serves only the filters of replicas, such as CREATE DATABASE.
    pub fn query_without_use(&mut self, query: &Query) {
        self.event(EventType::QUERY, EventHeader::SUPPRESS_USE, |out| {
            query.write(out)
        });
    }

    pub fn table_map(&mut self, encoder: &RowEncoder) {
        self.event(EventType::TABLE_MAP, 0, |out| {
            out.extend_from_slice(&encoder.table_map)
        });
    }

    /// Writes images from [`RowEncoder::encode_row`]. For an update, before and after images alternate.
    pub fn rows(&mut self, encoder: &RowEncoder, kind: RowsKind, flags: u16, rows: &[u8]) {
        let (event_type, images) = match kind {
            RowsKind::Insert => (EventType::WRITE_ROWS, 1),
            RowsKind::Update => (EventType::UPDATE_ROWS, 2),
            RowsKind::Delete => (EventType::DELETE_ROWS, 1),
        };
        let count = encoder.column_count();
        self.event(event_type, 0, |out| {
            put_uint(out, encoder.table_id, 6);
            put_uint(out, flags.into(), 2);
            // There is no extra data, and its length includes the length field.
            put_uint(out, 2, 2);
            put_packed(out, count as u64);
            out.resize(out.len() + images * count.div_ceil(8), 0xff);
            out.extend_from_slice(rows);
        });
    }

    pub fn xid(&mut self, xid: u64) {
        self.event(EventType::XID, 0, |out| put_uint(out, xid, 8));
    }

    /// Ends the file.
    pub fn rotate(&mut self, next_file: &str) {
        self.event(EventType::ROTATE, 0, |out| {
            put_uint(out, MAGIC.len() as u64, 8);
            out.extend_from_slice(next_file.as_bytes());
        });
    }

    /// Reports that changes are missing from the log. Replicas stop at this event.
    pub fn incident(&mut self, message: &str) {
        const LOST_EVENTS: u64 = 1;
        self.event(EventType::INCIDENT, 0, |out| {
            put_uint(out, LOST_EVENTS, 2);
            put_short_text(out, message);
        });
    }
}

/// Stores the header and the checksum of an event that has room for both.
fn seal(header: &EventHeader, event: &mut [u8]) {
    header.store(event);
    let (covered, checksum) = event.split_at_mut(event.len() - CHECKSUM_LEN);
    checksum.copy_from_slice(&crc32fast::hash(covered).to_le_bytes());
}

fn set_next_position(event: &mut [u8], next_position: u32) -> Result<()> {
    let header = EventHeader::parse(event)?;
    if event.len() < HEADER_LEN + CHECKSUM_LEN {
        return Err(Error::corrupt("an event is too short to have a checksum"));
    }
    seal(
        &EventHeader {
            next_position,
            ..header
        },
        event,
    );
    Ok(())
}

/// Adapts whole events from an [`EventWriter`] to start at the file offset `position`.
pub fn relocate_events(mut events: &mut [u8], mut position: u64) -> Result<()> {
    while !events.is_empty() {
        let len = first_event_len(events)?;
        let (event, rest) = events.split_at_mut(len);
        position += len as u64;
        set_next_position(event, position as u32)?;
        events = rest;
    }
    Ok(())
}

/// Removes the position from a format description, for a dump that starts in the middle of the file.
pub fn detach_format_description(event: &mut [u8]) -> Result<()> {
    set_next_position(event, 0)
}

/// Appends the event that tells the reader of a dump where the next event is.
pub fn write_artificial_rotate(out: &mut Vec<u8>, server_id: u32, to: &FilePosition, checksum: bool) {
    let body = [&to.offset.to_le_bytes(), to.file.as_bytes()].concat();
    let header = (EventType::ROTATE, 0, EventHeader::ARTIFICIAL);
    write_dump_event(out, server_id, header, &body, checksum);
}

/// Appends a heartbeat. Only version 2 can state an offset beyond 4 GiB.
pub fn write_heartbeat(out: &mut Vec<u8>, server_id: u32, at: &FilePosition, v2: bool, checksum: bool) {
    if !v2 {
        let header = (EventType::HEARTBEAT, at.offset as u32, 0);
        return write_dump_event(out, server_id, header, at.file.as_bytes(), checksum);
    }
    let mut body = Vec::new();
    put_packed(&mut body, HEARTBEAT_FILE);
    put_packed_bytes(&mut body, at.file.as_bytes());
    for number in [HEARTBEAT_OFFSET, packed_len(at.offset), at.offset, HEARTBEAT_END] {
        put_packed(&mut body, number);
    }
    write_dump_event(
        out,
        server_id,
        (EventType::HEARTBEAT_V2, at.offset as u32, 0),
        &body,
        checksum,
    );
}

fn write_dump_event(
    out: &mut Vec<u8>,
    server_id: u32,
    (event_type, next_position, flags): (EventType, u32, u16),
    body: &[u8],
    checksum: bool,
) {
    let (start, size) = (
        out.len(),
        HEADER_LEN + body.len() + if checksum { CHECKSUM_LEN } else { 0 },
    );
    out.resize(start + size, 0);
    let event = &mut out[start..];
    event[HEADER_LEN..][..body.len()].copy_from_slice(body);
    let header = EventHeader {
        timestamp: 0,
        event_type,
        server_id,
        size: size as u32,
        next_position,
        flags,
    };
    match checksum {
        true => seal(&header, event),
        false => header.store(event),
    }
}
