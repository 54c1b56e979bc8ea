//! Tests server-side cursors of prepared statements at the packet level. The expected rows, status flags and
//! error 1421 match MySQL 8.0.

use crate::support::Server;
use crate::support::raw_client::RawMysqlClient;

const DEPRECATE_EOF: u32 = 1 << 24;
const AUTOCOMMIT: u16 = 0x02;
const CURSOR_EXISTS: u16 = 0x40;
const LAST_ROW_SENT: u16 = 0x80;
const OPEN: u16 = AUTOCOMMIT | CURSOR_EXISTS;
const ENDED: u16 = AUTOCOMMIT | LAST_ROW_SENT;

/// A raw client for prepared statements with one column and no parameters. Errors are returned as their error
/// codes.
struct Client {
    raw: RawMysqlClient,
    has_eof: bool,
}

impl Client {
    /// Logs in and creates a table `t` with the rows 1, 2 and 3.
    async fn new(server: &Server, capabilities: u32) -> Client {
        let (mut raw, answer) = RawMysqlClient::log_in(server.address(), "root", capabilities).await;
        assert_eq!(answer[0], 0);
        for text in [
            "USE test",
            "CREATE TABLE t (a INT PRIMARY KEY)",
            "INSERT INTO t VALUES (1), (2), (3)",
        ] {
            assert_eq!(raw.query(text).await, 0, "{text}");
        }
        let has_eof = capabilities & DEPRECATE_EOF == 0;
        Client { raw, has_eof }
    }

    async fn read(&mut self) -> Result<Vec<u8>, u16> {
        let (_, packet) = self.raw.read().await.expect("an answer");
        match packet[0] {
            0xff => Err(u16::from_le_bytes([packet[1], packet[2]])),
            _ => Ok(packet),
        }
    }

    async fn send(&mut self, command: u8, id: u32, rest: &[u8]) {
        let payload = [&[command][..], &id.to_le_bytes()[..], rest].concat();
        self.raw.send(0, &payload).await;
    }

    async fn prepare(&mut self, text: &str) -> u32 {
        self.raw.send(0, &[&[0x16u8][..], text.as_bytes()].concat()).await;
        let answer = self.read().await.expect("prepared");
        for _ in 0..(answer[5] + answer[7]) * (1 + u8::from(self.has_eof)) {
            self.read().await.expect("a column, or their end");
        }
        u32::from_le_bytes([answer[1], answer[2], answer[3], answer[4]])
    }

    /// Reads a result's rows without their headers, and the status flags that follow them.
    async fn rows(&mut self) -> Result<(Vec<Vec<u8>>, u16), u16> {
        let mut rows = Vec::new();
        loop {
            let packet = self.read().await?;
            if packet[0] == 0xfe {
                assert_eq!(packet.len(), if self.has_eof { 5 } else { 7 });
                return Ok((rows, u16::from_le_bytes([packet[3], packet[4]])));
            }
            rows.push(packet[2..].to_vec());
        }
    }

    async fn open(&mut self, id: u32) -> Result<(), u16> {
        self.send(0x17, id, &[1, 1, 0, 0, 0]).await;
        assert_eq!(self.read().await?, [1]);
        self.read().await.expect("a column");
        assert_eq!(self.rows().await, Ok((Vec::new(), OPEN)));
        Ok(())
    }

    async fn fetch(&mut self, id: u32, count: u32) -> Result<(Vec<Vec<u8>>, u16), u16> {
        self.send(0x1c, id, &count.to_le_bytes()).await;
        self.rows().await
    }
}

fn ints(values: &[i32]) -> Vec<Vec<u8>> {
    values.iter().map(|n| n.to_le_bytes().to_vec()).collect()
}

/// Connector/J sends no types as long as all values are NULL.
#[tokio::test]
async fn execution_needs_no_types_for_null_parameters() {
    let server = Server::start().await;
    let mut c = Client::new(&server, DEPRECATE_EOF).await;
    let id = c.prepare("SELECT a FROM t WHERE ? IS NULL ORDER BY a").await;
    c.send(0x17, id, &[0, 1, 0, 0, 0, 0, 0, 7]).await;
    assert_eq!(c.read().await, Err(1835), "a value without a type");
    c.send(0x17, id, &[0, 1, 0, 0, 0, 1, 0]).await;
    assert_eq!(c.read().await, Ok(vec![1]));
    c.read().await.expect("a column");
    assert_eq!(c.rows().await.map(|(rows, _)| rows), Ok(ints(&[1, 2, 3])));
}

#[tokio::test]
async fn cursors_fetch_in_batches_despite_interleaved_statements() {
    for capabilities in [0, DEPRECATE_EOF] {
        let server = Server::start().await;
        let mut c = Client::new(&server, capabilities).await;
        let up = c.prepare("SELECT a FROM t ORDER BY a").await;
        let down = c.prepare("SELECT a FROM t ORDER BY a DESC").await;
        let none = c.prepare("SELECT a FROM t WHERE a > 9").await;
        assert_eq!(c.fetch(up, 1).await, Err(1421));
        assert_eq!(c.fetch(99, 1).await, Err(1243));
        for id in [up, down, none] {
            assert_eq!(c.open(id).await, Ok(()));
        }
        assert_eq!(c.fetch(up, 0).await, Ok((ints(&[]), OPEN)));
        assert_eq!(c.fetch(up, 2).await, Ok((ints(&[1, 2]), OPEN)));
        assert_eq!(c.raw.query("DROP TABLE t").await, 0);
        assert_eq!(c.fetch(down, 9).await, Ok((ints(&[3, 2, 1]), ENDED)));
        assert_eq!(c.fetch(up, 1).await, Ok((ints(&[3]), OPEN)));
        assert_eq!(c.fetch(up, 1).await, Ok((ints(&[]), ENDED)));
        assert_eq!(c.fetch(up, 1).await, Err(1421));
        assert_eq!(c.fetch(none, 1).await, Ok((ints(&[]), ENDED)));
    }
}

#[tokio::test]
async fn cursor_closes_when_its_statement_is_executed_reset_or_closed() {
    let server = Server::start().await;
    let mut c = Client::new(&server, 0).await;
    let id = c.prepare("SELECT a FROM t ORDER BY a").await;
    for _ in 0..2 {
        assert_eq!(c.open(id).await, Ok(()));
        assert_eq!(c.fetch(id, 1).await, Ok((ints(&[1]), OPEN)));
    }
    c.send(0x1a, id, &[]).await;
    c.read().await.expect("reset");
    assert_eq!(c.fetch(id, 1).await, Err(1421));

    assert_eq!(c.open(id).await, Ok(()));
    c.send(0x19, id, &[]).await;
    assert_eq!(c.fetch(id, 1).await, Err(1243));

    // A statement without a result set opens no cursor.
    let id = c.prepare("INSERT INTO t VALUES (4)").await;
    c.send(0x17, id, &[1, 1, 0, 0, 0]).await;
    assert_eq!(c.read().await.expect("inserted")[..2], [0, 1]);
    assert_eq!(c.fetch(id, 1).await, Err(1421));

    let id = c.prepare("SELECT a FROM t").await;
    assert_eq!(c.open(id).await, Ok(()));
    c.raw.send(0, &[0x1f]).await;
    c.read().await.expect("reset");
    assert_eq!(c.fetch(id, 1).await, Err(1243));
}

#[tokio::test]
async fn number_of_spilled_cursors_is_limited() {
    let server = Server::start().await;
    let mut c = Client::new(&server, DEPRECATE_EOF).await;
    let mut ids = Vec::new();
    for _ in 0..33 {
        ids.push(c.prepare("SELECT REPEAT(a, 400000) FROM t ORDER BY a").await);
    }
    for id in &ids[..32] {
        assert_eq!(c.open(*id).await, Ok(()));
    }
    assert_eq!(c.open(ids[32]).await, Err(1461));
    assert_eq!(c.fetch(ids[32], 1).await, Err(1421));
    let small = c.prepare("SELECT a FROM t").await;
    assert_eq!(c.open(small).await, Ok(()));

    let (rows, flags) = c.fetch(ids[0], 9).await.expect("rows");
    assert_eq!((rows.len(), flags), (3, ENDED));
    for (row, digit) in rows.iter().zip(b'1'..) {
        // Skip the four-byte length prefix.
        assert!(row[4..] == vec![digit; 400_000]);
    }
    assert_eq!(c.open(ids[32]).await, Ok(()));
}
