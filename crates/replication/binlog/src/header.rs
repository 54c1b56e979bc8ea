//! Defines the header and the checksum that frame every event.

use bytes::Bytes;

use crate::cursor::Cursor;
use crate::error::{Error, Result};

/// The first bytes of a log file.
pub const MAGIC: [u8; 4] = *b"\xfebin";
pub const HEADER_LEN: usize = 19;
pub const CHECKSUM_LEN: usize = 4;
/// The largest size that compressed data may expand to. Servers send at most 1 GiB of data in one event.
pub(crate) const MAX_EVENT_LEN: u64 = (1 << 30) + (1 << 20);

/// The type code of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct EventType(pub u8);

macro_rules! event_types {
    ($($constant:ident = $code:literal $name:literal,)*) => {
        impl EventType {
            $(pub const $constant: EventType = EventType($code);)*

            /// Returns the name that SHOW BINLOG EVENTS displays.
            pub fn name(self) -> &'static str {
                match self.0 {
                    $($code => $name,)*
                    _ => "Unknown",
                }
            }
        }
    };
}

event_types! {
    QUERY = 2 "Query",
    STOP = 3 "Stop",
    ROTATE = 4 "Rotate",
    INTVAR = 5 "Intvar",
    APPEND_BLOCK = 9 "Append_block",
    DELETE_FILE = 11 "Delete_file",
    RAND = 13 "RAND",
    USER_VAR = 14 "User var",
    FORMAT_DESCRIPTION = 15 "Format_desc",
    XID = 16 "Xid",
    BEGIN_LOAD_QUERY = 17 "Begin_load_query",
    EXECUTE_LOAD_QUERY = 18 "Execute_load_query",
    TABLE_MAP = 19 "Table_map",
    WRITE_ROWS_V1 = 23 "Write_rows_v1",
    UPDATE_ROWS_V1 = 24 "Update_rows_v1",
    DELETE_ROWS_V1 = 25 "Delete_rows_v1",
    INCIDENT = 26 "Incident",
    HEARTBEAT = 27 "Heartbeat",
    IGNORABLE = 28 "Ignorable",
    ROWS_QUERY = 29 "Rows_query",
    WRITE_ROWS = 30 "Write_rows",
    UPDATE_ROWS = 31 "Update_rows",
    DELETE_ROWS = 32 "Delete_rows",
    GTID = 33 "Gtid",
    ANONYMOUS_GTID = 34 "Anonymous_Gtid",
    PREVIOUS_GTIDS = 35 "Previous_gtids",
    TRANSACTION_CONTEXT = 36 "Transaction_context",
    VIEW_CHANGE = 37 "View_change",
    XA_PREPARE = 38 "XA_prepare",
    PARTIAL_UPDATE_ROWS = 39 "Update_rows_partial",
    TRANSACTION_PAYLOAD = 40 "Transaction_payload",
    HEARTBEAT_V2 = 41 "Heartbeat_v2",
    TAGGED_GTID = 42 "Gtid_tagged_log_event",
    MARIA_ANNOTATE_ROWS = 160 "Annotate_rows",
    MARIA_CHECKPOINT = 161 "Binlog_checkpoint",
    MARIA_GTID = 162 "Gtid",
    MARIA_GTID_LIST = 163 "Gtid_list",
    MARIA_START_ENCRYPTION = 164 "Start_encryption",
    MARIA_COMPRESSED_QUERY = 165 "Query_compressed",
    MARIA_COMPRESSED_WRITE_ROWS_V1 = 166 "Write_rows_compressed_v1",
    MARIA_COMPRESSED_UPDATE_ROWS_V1 = 167 "Update_rows_compressed_v1",
    MARIA_COMPRESSED_DELETE_ROWS_V1 = 168 "Delete_rows_compressed_v1",
    MARIA_COMPRESSED_WRITE_ROWS = 169 "Write_rows_compressed",
    MARIA_COMPRESSED_UPDATE_ROWS = 170 "Update_rows_compressed",
    MARIA_COMPRESSED_DELETE_ROWS = 171 "Delete_rows_compressed",
}

impl EventType {
    /// Returns whether events of this type insert, update or delete rows.
    pub fn is_rows(self) -> bool {
        matches!(self.0, 23..=25 | 30..=32 | 39 | 166..=171)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventHeader {
    /// The start of the statement, in seconds since 1970.
    pub timestamp: u32,
    pub event_type: EventType,
    pub server_id: u32,
    /// The size of the event, including its header and checksum.
    pub size: u32,
    /// The low 32 bits of the next event's offset, or 0 if the event has no position.
    pub next_position: u32,
    pub flags: u16,
}

impl EventHeader {
    /// Marks the format description of a file that is still open. The checksum does not cover this flag.
    pub(crate) const IN_USE: u16 = 0x1;
    /// Marks a statement that does not depend on the default database.
    pub const SUPPRESS_USE: u16 = 0x8;
    /// Marks an event that a dump sends although it is not in the file.
    pub const ARTIFICIAL: u16 = 0x20;
    /// Marks an event that a reader may skip if it does not know the type.
    pub const IGNORABLE: u16 = 0x80;

    /// Parses the header at the start of `bytes`.
    pub fn parse(bytes: &[u8]) -> Result<EventHeader> {
        let Some(bytes) = bytes.get(..HEADER_LEN) else {
            return Err(Error::corrupt("an event is shorter than its header"));
        };
        let mut input = Cursor(bytes);
        let header = EventHeader {
            timestamp: input.u32()?,
            event_type: EventType(input.u8()?),
            server_id: input.u32()?,
            size: input.u32()?,
            next_position: input.u32()?,
            flags: input.u16()?,
        };
        if (header.size as usize) < HEADER_LEN {
            return Err(Error::corrupt(format!(
                "an event has the impossible size {}",
                header.size
            )));
        }
        Ok(header)
    }

    /// Overwrites the header at the start of `event`.
    pub(crate) fn store(&self, event: &mut [u8]) {
        event[..4].copy_from_slice(&self.timestamp.to_le_bytes());
        event[4] = self.event_type.0;
        event[5..9].copy_from_slice(&self.server_id.to_le_bytes());
        event[9..13].copy_from_slice(&self.size.to_le_bytes());
        event[13..17].copy_from_slice(&self.next_position.to_le_bytes());
        event[17..HEADER_LEN].copy_from_slice(&self.flags.to_le_bytes());
    }
}

/// Splits a sequence of events without copying them. A truncated event yields an error and ends the sequence.
pub fn split_events(mut bytes: Bytes) -> impl Iterator<Item = Result<Bytes>> {
    std::iter::from_fn(move || {
        if bytes.is_empty() {
            return None;
        }
        let event = first_event_len(&bytes).map(|len| bytes.split_to(len));
        if event.is_err() {
            bytes.clear();
        }
        Some(event)
    })
}

pub(crate) fn first_event_len(bytes: &[u8]) -> Result<usize> {
    let size = EventHeader::parse(bytes)?.size as usize;
    match size <= bytes.len() {
        true => Ok(size),
        false => Err(Error::corrupt(format!(
            "an event of {size} bytes ends after {}",
            bytes.len()
        ))),
    }
}

/// Verifies the checksum at the end of an event, and returns the length of the event without it.
pub(crate) fn verify_checksum(header: &EventHeader, event: &[u8]) -> Result<usize> {
    let parts = event.split_last_chunk::<CHECKSUM_LEN>();
    let Some((covered, stored)) = parts.filter(|(covered, _)| covered.len() >= HEADER_LEN) else {
        return Err(Error::corrupt("an event is too short to have a checksum"));
    };
    let actual = if header.event_type == EventType::FORMAT_DESCRIPTION {
        let mut closed = covered.to_vec();
        EventHeader {
            flags: header.flags & !EventHeader::IN_USE,
            ..*header
        }
        .store(&mut closed);
        crc32fast::hash(&closed)
    } else {
        crc32fast::hash(covered)
    };
    match u32::from_le_bytes(*stored) {
        expected if expected == actual => Ok(covered.len()),
        expected => Err(Error::Checksum { expected, actual }),
    }
}
