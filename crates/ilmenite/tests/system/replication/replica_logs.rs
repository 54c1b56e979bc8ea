//! Replays logs that real MySQL and MariaDB servers wrote, through a fake source that drops its connections.

use std::path::PathBuf;

use bytes::Bytes;
use ilmenite_binlog::{
    COM_BINLOG_DUMP, DumpRequest, EventHeader, FilePosition, MAGIC, detach_format_description, split_events,
    write_artificial_rotate,
};
use mysql_async::Conn;
use mysql_async::consts::ColumnType;
use mysql_async::prelude::Queryable;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::replica::wait_for_status;
use crate::support::replication::{replica_status, stop_reason};
use crate::support::{Server, rows, run, text};

const FILE: &str = "binlog.000001";
const OK: &[u8] = &[0, 0, 0, 2, 0, 0, 0];
const EOF: &[u8] = &[0xfe, 0, 0, 2, 0];

fn recorded(name: &str, extension: &str) -> Vec<u8> {
    let logs = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../replication/binlog/tests/logs");
    std::fs::read(logs.join(format!("{name}.{extension}"))).expect("a recorded file")
}

/// A server that serves one recorded file by position, and accepts any login.
struct FakeSource {
    port: u16,
    task: JoinHandle<()>,
}

impl FakeSource {
    /// Each connection gets `step` more of the file's events than the one before, and is then closed.
    async fn start(name: &str, log: Vec<u8>, step: usize) -> FakeSource {
        let version = match name.split('-').next() {
            Some("mysql57") => "5.7.20-log",
            Some("mysql84") => "8.4.2",
            Some("mysql96") => "9.6.0",
            _ => "10.11.19-MariaDB",
        };
        let events = split_events(Bytes::from(log).slice(MAGIC.len()..));
        let events: Vec<Bytes> = events.map(|event| event.expect("a whole event")).collect();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        let task = tokio::spawn(async move {
            for count in (1..).map(|connection: usize| connection.saturating_mul(step)) {
                let (socket, _) = listener.accept().await.expect("a client");
                let mut peer = Peer { socket, sequence: 0 };
                // An error only means that the replica has disconnected.
                if peer
                    .serve(version, &events[..count.min(events.len())])
                    .await
                    .is_ok()
                    && count >= events.len()
                {
                    drop(peer.read().await);
                }
            }
        });
        FakeSource { port, task }
    }
}

impl Drop for FakeSource {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Peer {
    socket: TcpStream,
    sequence: u8,
}

impl Peer {
    async fn read(&mut self) -> std::io::Result<Vec<u8>> {
        let header = self.socket.read_u32_le().await?;
        self.sequence = (header >> 24) as u8 + 1;
        let mut payload = vec![0; header as usize & 0xff_ffff];
        self.socket.read_exact(&mut payload).await?;
        Ok(payload)
    }

    async fn write(&mut self, payloads: &[&[u8]]) -> std::io::Result<()> {
        let mut out = Vec::new();
        for payload in payloads {
            out.extend((payload.len() as u32 | u32::from(self.sequence) << 24).to_le_bytes());
            out.extend(*payload);
            self.sequence = self.sequence.wrapping_add(1);
        }
        self.socket.write_all(&out).await
    }

    async fn serve(&mut self, version: &str, events: &[Bytes]) -> std::io::Result<()> {
        let greeting = [
            &[10][..],
            version.as_bytes(),
            &[0; 45],
            b"mysql_native_password\0",
        ]
        .concat();
        self.write(&[&greeting]).await?;
        let request = loop {
            let command = self.read().await?;
            let sql = String::from_utf8_lossy(&command[1..]);
            let values: &[&str] = match sql.split([',', '(']).next() {
                _ if command[0] == COM_BINLOG_DUMP => break DumpRequest::decode(command[0], &command[1..]),
                Some("SELECT VERSION") => &[
                    version,
                    "1",
                    "utf8mb4_general_ci",
                    "utf8mb4_general_ci",
                    "0",
                    "InnoDB",
                ],
                Some("SELECT COUNT") => &["0", ""],
                Some("SELECT TIMESTAMPDIFF") => &["0"],
                Some("SELECT @@GLOBAL.server_uuid") => &["00000000-0000-0000-0000-000000000001", "OFF"],
                Some("SELECT UNIX_TIMESTAMP") => &["1700000000"],
                _ => {
                    self.write(&[OK]).await?;
                    continue;
                }
            };
            let row = values
                .iter()
                .map(|value| [&[value.len() as u8], value.as_bytes()].concat());
            let row = row.collect::<Vec<_>>().concat();
            self.write(&[&[values.len() as u8], b"\x03def", EOF, &row, EOF])
                .await?;
        };
        let offset = request.expect("a valid request").position.offset;
        let (mut rotate, mut format) = (Vec::new(), events[0].to_vec());
        let file = FILE.to_owned();
        write_artificial_rotate(&mut rotate, 1, &FilePosition { file, offset }, true);
        if offset > MAGIC.len() as u64 {
            detach_format_description(&mut format).expect("a format description");
        }
        let end_of = |event: &[u8]| u64::from(EventHeader::parse(event).expect("a header").next_position);
        let rest = events[1..]
            .iter()
            .map(|event| &event[..])
            .filter(|event| end_of(event) > offset);
        for event in [&rotate[..], &format[..]].into_iter().chain(rest) {
            self.write(&[&[&[0], event].concat()]).await?;
        }
        Ok(())
    }
}

/// Empties the replica, and points it at `source`.
async fn start_over(replica: &mut Conn, source: &FakeSource) {
    let change = format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {}, SOURCE_USER = 'root', \
         SOURCE_CONNECT_RETRY = 1",
        source.port
    );
    let reset = [
        "STOP REPLICA",
        "RESET REPLICA ALL, MASTER",
        "DROP DATABASE IF EXISTS recorded",
    ];
    for statement in reset.into_iter().chain([change.as_str()]) {
        run(replica, statement).await;
    }
}

/// Waits for the rotation that ends a recorded log, and compares the tables with those that the source had.
async fn assert_replayed(replica: &mut Conn, name: &str) {
    run(
        replica,
        "START REPLICA UNTIL SOURCE_LOG_FILE = 'binlog.000002', SOURCE_LOG_POS = 4",
    )
    .await;
    wait_for_status(replica, "Replica_SQL_Running", "No").await;
    assert_eq!(replica_status(replica).await["Last_SQL_Error"], "", "{name}");
    let mut found = String::new();
    for table in rows(replica, "SHOW TABLES FROM recorded").await.concat() {
        let all = format!("SELECT '{table}', t.* FROM recorded.{table} t");
        for row in replica.query::<mysql_async::Row, _>(all).await.expect("the rows") {
            let columns = row.columns();
            let values = row
                .unwrap()
                .into_iter()
                .zip(columns.iter())
                .map(|(value, column)| {
                    let kind = column.column_type();
                    let is_string = kind.is_character_type() || kind == ColumnType::MYSQL_TYPE_BIT;
                    match value {
                        mysql_async::Value::Bytes(bytes) if is_string && column.character_set() == 63 => {
                            let digits: Vec<String> =
                                bytes.iter().map(|byte| format!("{byte:02X}")).collect();
                            format!("0x{}", digits.concat())
                        }
                        value => text(&value),
                    }
                });
            found += &(values.collect::<Vec<_>>().join("\t") + "\n");
        }
    }
    assert_eq!(found, String::from_utf8_lossy(&recorded(name, "rows")), "{name}");
}

#[tokio::test(flavor = "multi_thread")]
async fn recorded_logs_give_the_tables_of_their_sources() {
    let server = Server::start().await;
    let mut replica = server.connect().await;
    run(&mut replica, "SET time_zone = '+00:00'").await;
    for (name, step) in [
        ("mysql57-transactions", 7),
        ("mariadb-transactions", 7),
        ("mysql84-options", 9),
        ("mysql84-cascades", usize::MAX),
        ("mysql96-cascades", usize::MAX),
        ("mysql57-types", usize::MAX),
        ("mysql84-types", usize::MAX),
        ("mysql96-types", usize::MAX),
        ("mariadb-types", usize::MAX),
    ] {
        let source = FakeSource::start(name, recorded(name, "binlog"), step).await;
        start_over(&mut replica, &source).await;
        assert_replayed(&mut replica, name).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_xa_transaction_survives_the_loss_of_the_spool_and_damage_stops_the_replica() {
    const NAME: &str = "mysql84-transactions";
    let log = recorded(NAME, "binlog");
    let mut server = Server::start().await;
    let mut replica = server.connect().await;
    let source = FakeSource::start(NAME, log.clone(), usize::MAX).await;
    start_over(&mut replica, &source).await;
    let find = |text: &[u8]| log.windows(text.len()).position(|window| window == text);
    let inside_prepare = find(b"XA END").expect("an XA transaction");
    let until = format!("SOURCE_LOG_FILE = '{FILE}', SOURCE_LOG_POS = {inside_prepare}");
    run(&mut replica, &format!("START REPLICA UNTIL {until}")).await;
    wait_for_status(&mut replica, "Replica_SQL_Running", "No").await;
    let ids = "SELECT id FROM recorded.parent ORDER BY id";
    assert_eq!(rows(&mut replica, ids).await, [["1"], ["2"]]);
    server.kill();
    std::fs::remove_dir_all(server.data_dir().join("tmp/replica-spool")).expect("the spool exists");
    server.restart().await;
    replica = server.connect().await;
    assert_replayed(&mut replica, NAME).await;

    let mut damaged = log.clone();
    damaged[inside_prepare] ^= 1;
    let source = FakeSource::start(NAME, damaged, usize::MAX).await;
    start_over(&mut replica, &source).await;
    run(&mut replica, "START REPLICA").await;
    let reason = stop_reason(&mut replica).await;
    assert!(reason.contains("checksum") && reason.contains(FILE), "{reason}");
}
