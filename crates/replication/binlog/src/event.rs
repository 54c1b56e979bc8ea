//! Defines the parsed form of events.

use bytes::Bytes;

use crate::cursor::{Cursor, name};
use crate::error::{Error, Result};
use crate::gtid_event::{GtidEvent, MariaGtidEvent, XaId};
use crate::gtid_set::GtidSet;
use crate::header::{CHECKSUM_LEN, EventHeader, HEADER_LEN};
use crate::maria_gtid::MariaGtid;
use crate::payload::Payload;
use crate::position::FilePosition;
use crate::query::Query;
use crate::rows_event::RowsEvent;
use crate::table_map::TableMap;

#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    pub header: EventHeader,
    pub body: EventBody,
}

#[derive(Debug, Clone, PartialEq)]
pub enum EventBody {
    FormatDescription(FormatDescription),
    /// The position of the next event.
    Rotate(FilePosition),
    /// The position that an idle dump has reached.
    Heartbeat(FilePosition),
    /// The server was shut down.
    Stop,
    /// The transactions in earlier files.
    PreviousGtids(GtidSet),
    Gtid(GtidEvent),
    MariaGtid(MariaGtidEvent),
    MariaGtidList(Vec<MariaGtid>),
    Query(Query),
    TableMap(TableMap),
    Rows(RowsEvent),
    /// A commit.
    Xid(u64),
    /// The end of an XA transaction's rows. It is also their commit if `one_phase` is set.
    XaPrepare {
        one_phase: bool,
        xid: XaId,
    },
    Payload(Payload),
    /// The source may have made changes that are not in the log.
    Incident {
        code: u16,
        message: String,
    },
    /// The text of the statement that caused the following row events.
    RowsQuery(Bytes),
    /// A value or a file that the following statement uses. Row-based logs have no such events.
    StatementContext,
    /// An event that has no effect on data.
    Ignorable,
}

/// The first event of a file, which describes the format of the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormatDescription {
    pub server_version: String,
    /// The time at which the server started, if this is its first file since then, and otherwise 0.
    pub created: u32,
    pub checksums: bool,
}

impl FormatDescription {
    pub(crate) const LOG_VERSION: u16 = 4;
    pub(crate) const SERVER_VERSION_LEN: usize = 50;

    pub fn is_mariadb(&self) -> bool {
        self.server_version.contains("MariaDB")
    }

    /// Returns the major, minor and patch number of the server.
    pub(crate) fn version(&self) -> [u32; 3] {
        let mut parts = self.server_version.split(|c: char| !c.is_ascii_digit());
        [(); 3].map(|()| parts.next().and_then(|part| part.parse().ok()).unwrap_or(0))
    }

    /// Parses everything after the header. This event has room for a checksum even if checksums are off.
    pub(crate) fn parse(body: &[u8]) -> Result<FormatDescription> {
        let mut input = Cursor(body);
        let log_version = input.u16()?;
        let mut server_version = input.take(Self::SERVER_VERSION_LEN)?.split(|byte| *byte == 0);
        let mut format = FormatDescription {
            server_version: name(server_version.next().unwrap_or_default())?,
            created: input.u32()?,
            checksums: false,
        };
        let header_len = usize::from(input.u8()?);
        if log_version != Self::LOG_VERSION || header_len != HEADER_LEN || format.version() < [5, 6, 1] {
            let version = format.server_version;
            return Err(Error::Unsupported(format!(
                "the binary log format of server version '{version}'"
            )));
        }
        format.checksums = match input.0.iter().rev().nth(CHECKSUM_LEN) {
            Some(0) => false,
            Some(1) => true,
            Some(other) => return Err(Error::Unsupported(format!("checksum algorithm {other}"))),
            None => return Err(Error::corrupt("the format description is truncated")),
        };
        Ok(format)
    }
}
