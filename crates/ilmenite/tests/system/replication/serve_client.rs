//! A replication client on the raw protocol, which returns each event of a dump as it was sent.

use ilmenite_binlog::{
    DumpRequest, Event, EventBody, EventParser, EventType, FilePosition, GtidSet, RegisterReplica,
};
use mysql_async::Conn;

use crate::support::raw_client::RawMysqlClient;
use crate::support::{Server, rows};

/// The payload size that means that another packet follows.
const FULL_PACKET: usize = (1 << 24) - 1;

pub(super) struct DumpClient {
    pub raw: RawMysqlClient,
    parser: EventParser,
}

/// The reason why a dump has no further event.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum End {
    Eof,
    Error(u16),
    Closed,
}

/// Returns a request that ends at the end of the log.
pub(super) fn from_position(position: &FilePosition) -> DumpRequest {
    DumpRequest {
        server_id: 7,
        flags: DumpRequest::NON_BLOCKING,
        position: position.clone(),
        gtids: None,
    }
}

/// Returns a request that ends at the end of the log.
pub(super) fn from_gtids(executed: &GtidSet) -> DumpRequest {
    DumpRequest {
        gtids: Some(executed.clone()),
        ..from_position(&position("", 4))
    }
}

pub(super) fn position(file: &str, offset: u64) -> FilePosition {
    let file = file.to_owned();
    FilePosition { file, offset }
}

/// Returns the result of SHOW BINARY LOG STATUS.
pub(super) async fn log_status(conn: &mut Conn) -> (FilePosition, GtidSet) {
    let row = rows(conn, "SHOW BINARY LOG STATUS").await.remove(0);
    let offset = row[1].parse().expect("an offset");
    (position(&row[0], offset), row[4].parse().expect("a GTID set"))
}

/// Returns the types of `events`, with `*` after those that are not at a position of a file.
pub(super) fn outline(events: &[Event]) -> String {
    let name = |event: &Event| {
        let mark = if event.header.next_position == 0 { "*" } else { "" };
        match event.header.event_type {
            EventType::HEARTBEAT => "Heartbeat".to_owned(),
            event_type => format!("{}{mark}", event_type.name()),
        }
    };
    events.iter().map(name).collect::<Vec<_>>().join(" ")
}

impl DumpClient {
    /// Logs in and declares, as most libraries do, that the first event needs no checksum.
    pub(super) async fn connect(server: &Server, user: &str) -> DumpClient {
        let (mut raw, _) = RawMysqlClient::log_in(server.address(), user, 0).await;
        assert_eq!(raw.query("SET @master_binlog_checksum = 'NONE'").await, 0);
        let parser = EventParser::new(false);
        DumpClient { raw, parser }
    }

    pub(super) async fn expect_checksum(&mut self) {
        let set = "SET @source_binlog_checksum = @@global.binlog_checksum";
        assert_eq!(self.raw.query(set).await, 0);
        self.parser = EventParser::new(true);
    }

    /// Sends `COM_REGISTER_SLAVE`, and returns whether the server accepted it.
    pub(super) async fn register(&mut self, server_id: u32) -> bool {
        let replica = RegisterReplica {
            server_id,
            host: "replica.example".into(),
            user: String::new(),
            port: 3307,
        };
        self.raw.send(0, &replica.encode()).await;
        self.raw.read().await.expect("a response").1[0] == 0
    }

    pub(super) async fn request(&mut self, request: &DumpRequest) {
        self.raw.send(0, &request.encode().expect("a command")).await;
    }

    /// Returns all events of a non-blocking dump, or the reason why it did not end normally.
    pub(super) async fn read_all(server: &Server, request: &DumpRequest) -> Result<Vec<Event>, End> {
        let mut client = DumpClient::connect(server, "root").await;
        client.request(request).await;
        match client.rest().await {
            (events, End::Eof) => Ok(events),
            (_, end) => Err(end),
        }
    }

    pub(super) async fn next(&mut self) -> Result<Event, End> {
        let mut payload = Vec::new();
        loop {
            let (_, packet) = self.raw.read().await.ok_or(End::Closed)?;
            payload.extend_from_slice(&packet);
            if packet.len() < FULL_PACKET {
                break;
            }
        }
        match payload[..] {
            [0xfe, ..] => Err(End::Eof),
            [0xff, low, high, ..] => Err(End::Error(u16::from_le_bytes([low, high]))),
            _ => {
                let event = self.parser.parse(payload.split_off(1).into());
                Ok(event.expect("a valid event"))
            }
        }
    }

    pub(super) async fn rest(&mut self) -> (Vec<Event>, End) {
        let mut events = Vec::new();
        loop {
            match self.next().await {
                Ok(event) => events.push(event),
                Err(end) => return (events, end),
            }
        }
    }

    /// Reads up to the next heartbeat, and returns its position.
    pub(super) async fn heartbeat(&mut self) -> FilePosition {
        loop {
            if let EventBody::Heartbeat(position) = self.next().await.expect("an event").body {
                return position;
            }
        }
    }
}
