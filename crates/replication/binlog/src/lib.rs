//! Reads and writes the binary log of MySQL and MariaDB. The crate does no I/O.
//!
//! A replica reads a log in these steps:
//!
//! 1. [`DumpRequest`] asks the source for the events after a [`FilePosition`] or outside a [`GtidSet`].
//! 2. [`EventParser`] verifies the checksum of each event and returns an [`Event`]. A compressed transaction
//!    is a [`Payload`], which yields its events one at a time.
//! 3. A [`TableMap`] describes the columns of the [`RowsEvent`]s that follow it. [`RowDecoder`] checks the
//!    map against the replica's column types, and decodes the rows.
//!
//! A source writes events with [`EventWriter`], and encodes table maps and rows with [`RowEncoder`].
//!
//! Datums have the form in which Ilmenite stores them: text is UTF-8 whatever the column's character set, a
//! BINARY value is padded to its full length, and a TIMESTAMP is in UTC.
//!
//! Input is never trusted. A damaged or unknown event is an [`Error`], and a length field never causes an
//! allocation before the bytes that it announces have been seen.

mod column_type;
mod command;
mod cursor;
mod error;
mod event;
mod gtid;
mod gtid_event;
mod gtid_set;
mod header;
mod inflate;
mod json;
mod json_diff;
mod maria_gtid;
mod parser;
mod payload;
mod position;
mod query;
mod row_decoder;
mod row_encoder;
mod rows_event;
mod sql_mode;
mod table_map;
mod temporal;
mod writer;

pub use column_type::ColumnType;
pub use command::{
    COM_BINLOG_DUMP, COM_BINLOG_DUMP_GTID, COM_REGISTER_REPLICA, DumpRequest, RegisterReplica,
};
pub use error::{Error, Result};
pub use event::{Event, EventBody, FormatDescription};
pub use gtid::{Gtid, ServerUuid, Tag};
pub use gtid_event::{GtidEvent, MariaGtidEvent, XaId};
pub use gtid_set::GtidSet;
pub use header::{CHECKSUM_LEN, EventHeader, EventType, HEADER_LEN, MAGIC, split_events};
pub use json::encode as encode_json;
pub use json_diff::JsonDiff;
pub use maria_gtid::{MariaGtid, MariaPosition};
pub use parser::EventParser;
pub use payload::{Payload, PayloadEvents};
pub use position::FilePosition;
pub use query::{Query, QueryCharsets, QueryStatus};
pub use row_decoder::{Row, RowDecoder, RowReader};
pub use row_encoder::{RowEncoder, TableColumn};
pub use rows_event::{RowsEvent, RowsKind};
pub use sql_mode::{sql_mode_bits, sql_mode_names};
pub use table_map::{MapColumn, TableMap};
pub use writer::{
    EventWriter, ROWS_EVENT_LEN, detach_format_description, relocate_events, write_artificial_rotate,
    write_heartbeat,
};
