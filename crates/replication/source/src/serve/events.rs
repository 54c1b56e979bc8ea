//! Implements SHOW BINLOG EVENTS, which describes the events of one file in MySQL's words.

use ilmenite_binlog::{Event, EventBody, EventParser};
use ilmenite_error::{Error, Result, code};
use ilmenite_executor::{ResultSink, Row, StatementOutcome};
use ilmenite_parser::ShowBinlogEvents;
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::{RowSet, text_column, uint_column};
use ilmenite_types::{Datum, identifier};

use super::dump::FIRST_EVENT;
use crate::BinaryLog;

/// Streams the result, because a file can have millions of events.
pub async fn show_events(
    ctx: &mut SessionContext,
    show: &ShowBinlogEvents,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    let columns = vec![
        text_column("Log_name", 255),
        uint_column("Pos"),
        text_column("Event_type", 20),
        uint_column("Server_id"),
        uint_column("End_log_pos"),
        text_column("Info", 1024),
    ];
    ctx.check(Privilege::ReplicationSlave, "", "")?;
    let Some(log) = BinaryLog::of(&ctx.engine.catalog) else {
        return RowSet::new(columns).send(sink).await;
    };
    if let Err(error) = ctx.statement.until_stopped(log.current()).await {
        // The stored events are most useful when the log has stopped, so they are still shown.
        ctx.statement.check()?;
        ctx.warnings.warn(&error);
    }
    let offset = show.position.unwrap_or(0).max(FIRST_EVENT);
    let opened = log.read_from_position(show.file.as_deref().unwrap_or(""), offset);
    let mut reader = opened.await.map_err(|error| match error.code {
        code::binlog_read => Error::command_failed("SHOW BINLOG EVENTS", error.message),
        _ => error,
    })?;
    sink.columns(&columns.into()).await?;
    let (file, mut parser) = (reader.file(), EventParser::new(true));
    let (mut to_skip, limit) = show.limit.unwrap_or((0, u64::MAX));
    let mut sent = 0;
    while sent < limit
        && reader.file() == file
        && let Some(stored) = reader.next().await?
    {
        ctx.statement.check()?;
        if to_skip > 0 {
            to_skip -= 1;
            continue;
        }
        let event = parser.parse(stored.bytes).map_err(Error::binlog_read)?;
        sink.rows(&[row(&file, stored.offset, &event)]).await?;
        sent += 1;
    }
    Ok(StatementOutcome {
        rows_sent: Some(sent),
        ..StatementOutcome::default()
    })
}

fn row(file: &str, offset: u64, event: &Event) -> Row {
    let header = &event.header;
    vec![
        Datum::text(file),
        Datum::UInt(offset),
        Datum::text(header.event_type.name()),
        Datum::UInt(header.server_id.into()),
        Datum::UInt(offset + u64::from(header.size)),
        Datum::text(info(event)),
    ]
}

fn info(event: &Event) -> String {
    let suppresses_use = event.header.flags & ilmenite_binlog::EventHeader::SUPPRESS_USE != 0;
    match &event.body {
        EventBody::FormatDescription(format) => {
            format!("Server ver: {}, Binlog ver: 4", format.server_version)
        }
        EventBody::PreviousGtids(set) => set.to_string(),
        EventBody::Gtid(event) => {
            let gtid = event.gtid.map_or("ANONYMOUS".into(), |gtid| gtid.to_string());
            format!("SET @@SESSION.GTID_NEXT= '{gtid}'")
        }
        EventBody::Query(query) => match (&*query.database, String::from_utf8_lossy(&query.text)) {
            (database, text) if database.is_empty() || suppresses_use => text.into_owned(),
            (database, text) => format!("use {}; {text}", identifier(database)),
        },
        EventBody::TableMap(map) => format!("table_id: {} ({}.{})", map.table_id, map.database, map.table),
        EventBody::Rows(rows) if rows.is_statement_end() => {
            format!("table_id: {} flags: STMT_END_F", rows.table_id)
        }
        EventBody::Rows(rows) => format!("table_id: {}", rows.table_id),
        EventBody::Xid(xid) => format!("COMMIT /* xid={xid} */"),
        EventBody::Rotate(next) => format!("{};pos={}", next.file, next.offset),
        EventBody::Incident { code, message } => format!("#{code}: {message}"),
        _ => String::new(),
    }
}
