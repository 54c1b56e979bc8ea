//! Verifies and parses the events of a log, in order.

use bytes::Bytes;

use crate::cursor::{Cursor, name};
use crate::error::{Error, Result};
use crate::event::{Event, EventBody, FormatDescription};
use crate::gtid_event::{GtidEvent, MariaGtidEvent, XaId, parse_maria_gtid_list};
use crate::gtid_set::GtidSet;
use crate::header::{EventHeader, EventType, HEADER_LEN, verify_checksum};
use crate::payload::Payload;
use crate::position::FilePosition;
use crate::query::Query;
use crate::rows_event::RowsEvent;
use crate::table_map::{Dialect, TableMap};

/// The field codes of a version 2 heartbeat.
pub(crate) const HEARTBEAT_END: u64 = 0;
pub(crate) const HEARTBEAT_FILE: u64 = 1;
pub(crate) const HEARTBEAT_OFFSET: u64 = 2;

/// A parser that remembers the last format description.
#[derive(Debug, Clone)]
pub struct EventParser {
    checksums: bool,
    format: Option<FormatDescription>,
    dialect: Dialect,
}

impl EventParser {
    /// Creates a parser. `checksums` specifies whether the events before the first format description have
    /// one. In a dump, that follows from the value that the client gave `@source_binlog_checksum`.
    pub fn new(checksums: bool) -> EventParser {
        EventParser {
            checksums,
            format: None,
            dialect: Dialect::Mysql,
        }
    }

    pub fn format(&self) -> Option<&FormatDescription> {
        self.format.as_ref()
    }

    /// Parses exactly one event. The result shares the memory of `bytes`. Rows are left to a `RowDecoder`.
    pub fn parse(&mut self, bytes: Bytes) -> Result<Event> {
        let header = EventHeader::parse(&bytes)?;
        if header.size as usize != bytes.len() {
            let (size, len) = (header.size, bytes.len());
            return Err(Error::corrupt(format!(
                "an event of {len} bytes declares a size of {size}"
            )));
        }
        let body = if header.event_type == EventType::FORMAT_DESCRIPTION {
            self.adopt_format(&header, &bytes)
        } else {
            let end = if self.checksums {
                verify_checksum(&header, &bytes)?
            } else {
                bytes.len()
            };
            self.parse_body(&header, bytes.slice(HEADER_LEN..end))
        };
        let body = body.map_err(|error| error.within(format_args!("{} event", header.event_type.name())))?;
        Ok(Event { header, body })
    }

    fn adopt_format(&mut self, header: &EventHeader, event: &[u8]) -> Result<EventBody> {
        let format = FormatDescription::parse(&event[HEADER_LEN..])?;
        if format.checksums {
            verify_checksum(header, event)?;
        }
        self.checksums = format.checksums;
        self.dialect = match format.is_mariadb() {
            true => Dialect::Mariadb,
            false if format.version() < [8, 0, 33] => Dialect::EarlyMysql,
            false => Dialect::Mysql,
        };
        self.format = Some(format.clone());
        Ok(EventBody::FormatDescription(format))
    }

    fn parse_body(&self, header: &EventHeader, body: Bytes) -> Result<EventBody> {
        let mut input = Cursor(&body);
        let is_mariadb = self.dialect == Dialect::Mariadb;
        Ok(match header.event_type {
            kind if kind.is_rows() => EventBody::Rows(RowsEvent::parse(kind, &body)?),
            EventType::TABLE_MAP => EventBody::TableMap(TableMap::parse(input, self.dialect)?),
            EventType::QUERY | EventType::EXECUTE_LOAD_QUERY | EventType::MARIA_COMPRESSED_QUERY => {
                EventBody::Query(Query::parse(header.event_type, &body, is_mariadb)?)
            }
            EventType::XID => EventBody::Xid(input.u64()?),
            EventType::GTID => EventBody::Gtid(GtidEvent::parse(input, false)?),
            EventType::ANONYMOUS_GTID => EventBody::Gtid(GtidEvent::parse(input, true)?),
            EventType::TAGGED_GTID => EventBody::Gtid(GtidEvent::parse_tagged(input)?),
            EventType::PREVIOUS_GTIDS => EventBody::PreviousGtids(GtidSet::decode(&body)?),
            EventType::MARIA_GTID => EventBody::MariaGtid(MariaGtidEvent::parse(input, header.server_id)?),
            EventType::MARIA_GTID_LIST => EventBody::MariaGtidList(parse_maria_gtid_list(input)?),
            EventType::XA_PREPARE => EventBody::XaPrepare {
                one_phase: input.u8()? != 0,
                xid: XaId::read(&mut input, 4)?,
            },
            EventType::TRANSACTION_PAYLOAD => EventBody::Payload(Payload::parse(&body)?),
            EventType::ROTATE => EventBody::Rotate(offset_and_file(input)?),
            // MariaDB moves an offset that needs more than 32 bits from the header into the body.
            EventType::HEARTBEAT if is_mariadb && header.next_position == 0 => {
                EventBody::Heartbeat(offset_and_file(input)?)
            }
            EventType::HEARTBEAT => EventBody::Heartbeat(FilePosition {
                file: name(&body)?,
                offset: header.next_position.into(),
            }),
            EventType::HEARTBEAT_V2 => EventBody::Heartbeat(heartbeat_v2(input)?),
            EventType::STOP => EventBody::Stop,
            EventType::INCIDENT => EventBody::Incident {
                code: input.u16()?,
                message: String::from_utf8_lossy(input.0.get(1..).unwrap_or_default()).into_owned(),
            },
            // The first byte is a length that overflows for long statements.
            EventType::ROWS_QUERY => EventBody::RowsQuery(body.slice(body.len().min(1)..)),
            EventType::MARIA_ANNOTATE_ROWS => EventBody::RowsQuery(body),
            EventType::INTVAR
            | EventType::RAND
            | EventType::USER_VAR
            | EventType::BEGIN_LOAD_QUERY
            | EventType::APPEND_BLOCK
            | EventType::DELETE_FILE => EventBody::StatementContext,
            EventType::TRANSACTION_CONTEXT | EventType::VIEW_CHANGE | EventType::MARIA_CHECKPOINT => {
                EventBody::Ignorable
            }
            // This includes the start of encryption in a dump, because the server decrypts the events.
            _ if header.flags & EventHeader::IGNORABLE != 0 => EventBody::Ignorable,
            EventType(code) => return Err(Error::Unsupported(format!("event type {code}"))),
        })
    }
}

fn offset_and_file(mut input: Cursor<'_>) -> Result<FilePosition> {
    Ok(FilePosition {
        offset: input.u64()?,
        file: name(input.0)?,
    })
}

fn heartbeat_v2(mut input: Cursor<'_>) -> Result<FilePosition> {
    let mut position = FilePosition::default();
    while !input.is_empty() {
        match input.packed()? {
            HEARTBEAT_END => break,
            HEARTBEAT_FILE => position.file = name(input.packed_bytes()?)?,
            HEARTBEAT_OFFSET => position.offset = Cursor(input.packed_bytes()?).packed()?,
            _ => _ = input.packed_bytes()?,
        }
    }
    Ok(position)
}
