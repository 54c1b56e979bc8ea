//! Fuzz tests with fragmented packets, random packets and mutated SQL. Each input must produce a response or
//! close only its own connection, and the server must keep running.
//!
//! `ILMENITE_FUZZ_SECONDS` sets the duration of the two randomized tests.

use std::time::{Duration, Instant};

use ilmenite_testkit::{by_tier, seed};
use mysql_async::{Conn, Error, prelude::Queryable};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::support::raw_client::RawMysqlClient;
use crate::support::{Server, run, within};

/// The number of inputs that each randomized test sends even if its time is up, as on a busy machine.
const MIN_INPUTS: usize = 200;

/// Returns how long each randomized test runs.
fn time() -> Duration {
    let seconds = std::env::var("ILMENITE_FUZZ_SECONDS").map(|text| text.parse().expect("a number"));
    Duration::from_secs(seconds.unwrap_or(by_tier(1, 5)))
}

/// The shape of the server's response to a command.
#[derive(Clone, Copy)]
enum ResponseShape {
    Nothing,
    One,
    /// Column definitions and an EOF packet, then rows and another EOF packet.
    Rows,
    /// Column definitions and an EOF packet.
    Fields,
}

async fn answer(raw: &mut RawMysqlClient, form: ResponseShape) -> Vec<Vec<u8>> {
    let mut packets = Vec::new();
    let mut eofs = match form {
        ResponseShape::Nothing => return packets,
        ResponseShape::One => 0_i32,
        ResponseShape::Rows => 2,
        ResponseShape::Fields => 1,
    };
    loop {
        let (_, packet) = raw.read().await.expect("an answer");
        let ends = packet.first() == Some(&0xff);
        if packet.first() == Some(&0xfe) && packet.len() < 9 {
            eofs -= 1;
        }
        packets.push(packet);
        if ends || eofs <= 0 {
            return packets;
        }
    }
}

fn with_header(sequence: u8, payload: &[u8]) -> Vec<u8> {
    let mut packet = (payload.len() as u32).to_le_bytes()[..3].to_vec();
    packet.push(sequence);
    packet.extend_from_slice(payload);
    packet
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_work_when_split_at_any_byte() {
    use ResponseShape::*;
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE TABLE t (a INT)").await;
    run(&mut root, "INSERT INTO t VALUES (1), (2)").await;
    let mut execute = b"\x17\x01\0\0\0\0\x01\0\0\0\0\x01\xfe\0".to_vec();
    execute.extend_from_slice(b"\x03abc");
    let commands: &[(&[u8], ResponseShape)] = &[
        (b"\x02test", One),
        (b"\x03SELECT * FROM t", Rows),
        (b"\x03SELEKT", One),
        (b"\x03SET @a = 1", One),
        (b"\x04t\0", Fields),
        (b"\x0a", Rows),
        (b"\x0c\xff\xff\xff\0", One),
        (b"\x0d", One),
        (b"\x0e", One),
        (b"\x16SELECT ?", One),
        (b"\x18\x01\0\0\0\0\0long", Nothing),
        (&execute, Rows),
        (b"\x1a\x01\0\0\0", One),
        (b"\x19\x01\0\0\0", Nothing),
        (b"\x1b\0\0", One),
        (b"\x1f", One),
        (b"\x7f", One),
    ];
    let mut whole = RawMysqlClient::logged_in(server.address()).await;
    let mut expected = Vec::new();
    for (command, form) in commands {
        whole.send(0, command).await;
        let mut packets = answer(&mut whole, *form).await;
        if command[0] == 0x16 {
            // The response to COM_STMT_PREPARE continues with one parameter and one column, each followed by
            // an EOF packet.
            packets.extend(answer(&mut whole, Fields).await);
            packets.extend(answer(&mut whole, Fields).await);
        }
        expected.push(packets);
    }
    let longest = commands.iter().map(|(command, _)| command.len() + 4).max();
    for cut in 1..longest.expect("commands") {
        let mut torn = RawMysqlClient::logged_in(server.address()).await;
        for ((command, form), expected) in commands.iter().zip(&expected) {
            let packet = with_header(0, command);
            let (first, rest) = packet.split_at(cut.min(packet.len()));
            torn.send_bytes(first).await;
            if !rest.is_empty() {
                // Pause so that the rest goes into a separate TCP segment.
                tokio::time::sleep(Duration::from_millis(1)).await;
                torn.send_bytes(rest).await;
            }
            let mut packets = answer(&mut torn, *form).await;
            if command[0] == 0x16 {
                packets.extend(answer(&mut torn, Fields).await);
                packets.extend(answer(&mut torn, Fields).await);
            }
            // Do not compare the responses to COM_PROCESS_INFO, because the process list differs between
            // connections.
            if command[0] != 0x0a {
                assert_eq!(&packets, expected, "{command:?} cut at {cut}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn random_packets_affect_only_their_own_connection() {
    const COM_SHUTDOWN: u8 = 0x08;
    let server = Server::start().await;
    let mut rng = StdRng::seed_from_u64(seed());
    let until = Instant::now() + time();
    let mut sent = 0;
    while sent < MIN_INPUTS || Instant::now() < until {
        let mut raw = match rng.random_ratio(1, 4) {
            true => RawMysqlClient::greeted(server.address()).await,
            false => RawMysqlClient::logged_in(server.address()).await,
        };
        for _ in 0..rng.random_range(1..20) {
            let length = rng.random_range(0..64);
            let mut payload: Vec<u8> = (0..length).map(|_| rng.random()).collect();
            if let Some(command) = payload.first_mut() {
                // Skip COM_QUIT, which would just close the connection.
                *command = rng.random_range(2..=0x20);
            }
            // Root may stop the server, and after a wrong length any byte can be read as a command.
            payload.retain(|byte| *byte != COM_SHUTDOWN);
            match rng.random_range(0..10) {
                // Omit the packet header, so that the server reads a wrong length.
                0 => raw.send_bytes(&payload).await,
                1 => raw.send(rng.random(), &payload).await,
                _ => raw.send(0, &payload).await,
            }
            sent += 1;
        }
    }
    alive(&server, sent).await;
}

/// Asserts that the server still serves a new connection and has logged no panic.
async fn alive(server: &Server, sent: usize) {
    let mut conn = server.connect().await;
    run(&mut conn, "SELECT 1").await;
    let log = server.log();
    let panicked: Vec<&str> = log.lines().filter(|line| line.contains("panick")).collect();
    assert!(panicked.is_empty(), "after {sent}: {}", panicked.join("\n"));
}

const TABLES: &[&str] = &["t", "u", "(SELECT * FROM t LIMIT 3) e"];
const COLUMNS: &[&str] = &["id", "a", "b", "s", "d", "j"];
const VALUES: &[&str] = &[
    "0",
    "1",
    "-1",
    "NULL",
    "1.5",
    "1e308",
    "18446744073709551615",
    "-9223372036854775808",
    "''",
    "'x'",
    "'1z'",
    "'2024-02-30'",
    "'ä=€'",
    "'{\"a\": [1, 2]}'",
    "x'ff'",
    "b'101'",
    "@v",
    "@@sql_mode",
    "CURRENT_TIMESTAMP(6)",
    "'%_\\\\'",
    "0.00000000000000000000000000001",
];
/// Function names with their argument counts.
const FUNCTIONS: &[(&str, usize)] = &[
    ("ABS", 1),
    ("CONCAT", 2),
    ("SUBSTRING", 3),
    ("REPEAT", 2),
    ("LEFT", 2),
    ("LPAD", 3),
    ("INSERT", 4),
    ("COALESCE", 2),
    ("IF", 3),
    ("NULLIF", 2),
    ("GREATEST", 3),
    ("DATE_FORMAT", 2),
    ("STR_TO_DATE", 2),
    ("FROM_UNIXTIME", 1),
    ("MAKETIME", 3),
    ("ADDTIME", 2),
    ("JSON_EXTRACT", 2),
    ("JSON_SET", 3),
    ("ROUND", 2),
    ("TRUNCATE", 2),
    ("FORMAT", 2),
    ("CONV", 3),
    ("HEX", 1),
    ("UNHEX", 1),
    ("REGEXP_REPLACE", 3),
    ("LOCATE", 3),
    ("ELT", 3),
    ("FIELD", 3),
    ("BIT_COUNT", 1),
    ("PERIOD_ADD", 2),
    ("WEEK", 2),
    ("LAST_DAY", 1),
    ("SUBSTRING_INDEX", 3),
    ("POW", 2),
    ("REPLACE", 3),
    ("nope", 1),
];
const AGGREGATES: &[&str] = &["COUNT", "SUM", "AVG", "MIN", "GROUP_CONCAT", "STDDEV", "BIT_XOR"];
const OPERATORS: &[&str] = &[
    "+", "-", "*", "/", "DIV", "%", "=", "<=>", "<", ">=", "<>", "AND", "OR", "XOR", "LIKE", "REGEXP", "|",
    "&", "^", "<<", ">>",
];
const CASTS: &[&str] = &[
    "SIGNED",
    "UNSIGNED",
    "CHAR(5)",
    "BINARY(4)",
    "DECIMAL(10, 3)",
    "DATETIME(3)",
    "DATE",
    "TIME",
    "DOUBLE",
    "JSON",
];
const TYPES: &[&str] = &[
    "INT",
    "BIGINT UNSIGNED",
    "DECIMAL(65, 30)",
    "DECIMAL(5, 9)",
    "VARCHAR(10)",
    "TEXT",
    "DATE",
    "TIMESTAMP(6)",
    "YEAR",
    "ENUM('a', 'b')",
    "SET('a', 'b')",
    "JSON",
    "BIT(64)",
    "DOUBLE",
    "BLOB",
];

/// Generates random SQL statements that are valid or nearly valid.
struct FuzzSqlGenerator {
    rng: StdRng,
}

impl FuzzSqlGenerator {
    fn one<'t>(&mut self, of: &[&'t str]) -> &'t str {
        of.choose(&mut self.rng).expect("something to choose from")
    }

    fn expr(&mut self, depth: u32) -> String {
        if depth == 0 {
            return match self.rng.random_ratio(1, 2) {
                true => self.one(COLUMNS),
                false => self.one(VALUES),
            }
            .into();
        }
        match self.rng.random_range(0..10) {
            0..4 => {
                let (left, operator, right) =
                    (self.expr(depth - 1), self.one(OPERATORS), self.expr(depth - 1));
                format!("({left} {operator} {right})")
            }
            4..7 => {
                let (name, count) = FUNCTIONS.choose(&mut self.rng).expect("functions");
                let arguments: Vec<String> = (0..*count).map(|_| self.expr(depth - 1)).collect();
                format!("{name}({})", arguments.join(", "))
            }
            7 => format!("CAST({} AS {})", self.expr(depth - 1), self.one(CASTS)),
            8 => format!(
                "CASE WHEN {} THEN {} END",
                self.expr(depth - 1),
                self.expr(depth - 1)
            ),
            _ => format!("{} IN ({})", self.expr(depth - 1), self.select(depth - 1)),
        }
    }

    fn select(&mut self, depth: u32) -> String {
        let mut text = format!(
            "SELECT {}, {} FROM {}",
            self.expr(depth),
            self.expr(0),
            self.one(TABLES)
        );
        if self.rng.random_ratio(1, 4) {
            text = text.replacen(
                "SELECT ",
                &format!("SELECT {}({}), ", self.one(AGGREGATES), self.expr(1)),
                1,
            );
        }
        if self.rng.random_ratio(1, 3) {
            text += " NATURAL LEFT JOIN u";
        }
        if self.rng.random_ratio(1, 2) {
            text += &format!(" WHERE {}", self.expr(depth));
        }
        if self.rng.random_ratio(1, 3) {
            text += &format!(" GROUP BY {} HAVING {}", self.expr(0), self.expr(depth.min(1)));
        }
        if self.rng.random_ratio(1, 3) {
            text += &format!(" ORDER BY {} DESC", self.expr(depth.min(1)));
        }
        if self.rng.random_ratio(1, 4) {
            text += self.one(&[" LIMIT 1", " LIMIT 2, 5", " LIMIT 0", " LIMIT -1"]);
        }
        text
    }

    fn statement(&mut self) -> String {
        let depth = self.rng.random_range(0..4);
        match self.rng.random_range(0..20) {
            0..8 => self.select(depth),
            8 => format!("{} UNION {}", self.select(depth), self.select(0)),
            9 => format!("WITH c AS ({}) SELECT * FROM c, c d", self.select(depth)),
            10 => format!(
                "INSERT IGNORE INTO u ({}) VALUES ({})",
                self.one(COLUMNS),
                self.expr(depth)
            ),
            11 => format!("REPLACE INTO u (a, b) {}", self.select(depth)),
            12 => format!(
                "INSERT INTO u (id, a, b) VALUES ({}, {}, {}) ON DUPLICATE KEY UPDATE a = {}",
                self.expr(0),
                self.expr(0),
                self.expr(0),
                self.expr(depth)
            ),
            13 => format!(
                "UPDATE u SET {} = {} WHERE {}",
                self.one(COLUMNS),
                self.expr(depth),
                self.expr(depth)
            ),
            14 => format!("DELETE FROM u WHERE {} LIMIT 3", self.expr(depth)),
            15 => format!("EXPLAIN {}", self.select(depth)),
            16 => format!(
                "ALTER TABLE u ADD COLUMN n {} DEFAULT {}",
                self.one(TYPES),
                self.one(VALUES)
            ),
            17 => format!(
                "ALTER TABLE u MODIFY b {}, ADD KEY ({})",
                self.one(TYPES),
                self.one(COLUMNS)
            ),
            18 => format!(
                "SET @v = {}, {} = {}",
                self.expr(depth),
                self.one(&["sql_mode", "time_zone"]),
                self.one(VALUES)
            ),
            _ => format!(
                "SHOW {} LIKE {}",
                self.one(&["VARIABLES", "TABLES", "STATUS"]),
                self.one(VALUES)
            ),
        }
    }

    /// Generates a statement and often mutates it by removing, duplicating or substituting words.
    fn text(&mut self) -> String {
        let text = self.statement();
        let mut words: Vec<&str> = text.split_inclusive(' ').collect();
        let other = self.statement();
        let others: Vec<&str> = other.split_inclusive(' ').collect();
        for _ in 0..self.rng.random_range(0..6_u32).saturating_sub(3) {
            let at = self.rng.random_range(0..words.len());
            match self.rng.random_range(0..3) {
                0 if words.len() > 1 => {
                    words.remove(at);
                }
                1 => words.insert(at, words[at]),
                _ => words[at] = self.one(&others),
            }
        }
        words.concat()
    }
}

async fn prepare_tables(conn: &mut Conn) {
    for text in [
        "SET sql_mode = '', time_zone = DEFAULT, max_execution_time = 2000",
        "DROP TABLE IF EXISTS t, u",
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, b DECIMAL(20, 5), s VARCHAR(20), d DATETIME(3), j JSON, KEY (a), KEY (s))",
        "CREATE TABLE u (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, a VARCHAR(30) UNIQUE, b TIMESTAMP NULL, s BLOB, d DATE, j JSON)",
        "INSERT INTO t VALUES (1, 1, 1.5, 'x', '2024-01-01', '{}'), (2, NULL, -7, 'Y', NULL, '[1]'), (3, 1, 0, '', NOW(), NULL)",
        "INSERT INTO u (id, a, b) VALUES (1, 'x', NULL), (2, NULL, '2024-01-01'), (18446744073709551614, 'z', NOW())",
    ] {
        run(conn, text).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn random_statements_never_cause_an_internal_error() {
    let server = Server::start().await;
    let mut author = FuzzSqlGenerator {
        rng: StdRng::seed_from_u64(seed()),
    };
    let mut conn = server.connect().await;
    let until = Instant::now() + time();
    let (mut sent, mut understood) = (0, 0);
    while sent < MIN_INPUTS || Instant::now() < until {
        if sent % 200 == 0 {
            prepare_tables(&mut conn).await;
        }
        let text = author.text();
        sent += 1;
        match within(60, &text, conn.query_drop(&text)).await {
            Ok(()) => understood += 1,
            Err(Error::Server(error)) => {
                // The generic error 1105 indicates a bug, because every expected error has its own code.
                assert!(error.code != 1105, "{text}: {error}");
            }
            Err(error) => panic!("{text}: {error}"),
        }
    }
    assert!(understood * 20 > sent, "only {understood} of {sent} made sense");
    alive(&server, sent).await;
}
