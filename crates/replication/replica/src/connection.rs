//! The replication connection: a minimal MySQL client that logs in, runs queries and reads a log dump.
//!
//! The library behind ordinary connections does not expose the packets of a dump, so this module speaks the
//! protocol itself. `packets` frames messages, `tls` secures the socket, and `login` authenticates.

mod login;
mod packets;
mod tls;

use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use ilmenite_base::ErrorClass;
use ilmenite_error::Result;

use crate::errors::{CONNECTION_LOST, transient};
use crate::options::SourceOptions;
use crate::source_info::Queries;
use packets::{EOF, OK, Packets, malformed, take};

const COM_QUERY: u8 = 3;
/// The byte that stands for NULL in a row.
const NULL: u8 = 0xfb;

pub(crate) struct Connection {
    packets: Packets,
}

impl Connection {
    /// Connects and logs in. `timeout` limits every later wait for the source as well. As in MySQL, all
    /// errors are transient, because they may be corrected on the source while the replica retries.
    pub(crate) async fn open(
        options: &SourceOptions,
        password: &[u8],
        timeout: Duration,
    ) -> Result<Connection> {
        let opened = login::log_in(options, password, timeout).await;
        let packets = opened.map_err(|error| error.with_class(ErrorClass::Transient))?;
        Ok(Connection { packets })
    }

    /// Sends a command without waiting for an answer.
    pub(crate) async fn send(&mut self, command: &[u8]) -> Result<()> {
        self.packets.start_command();
        self.packets.write(command).await
    }

    /// Runs a command that the source answers with OK.
    pub(crate) async fn run(&mut self, command: &[u8]) -> Result<()> {
        self.send(command).await?;
        self.packets.read().await.map(drop)
    }

    /// Returns whether `next_event` can return without waiting.
    pub(crate) fn has_event(&self) -> bool {
        self.packets.has_packet()
    }

    /// Returns the next event of a dump.
    pub(crate) async fn next_event(&mut self) -> Result<Bytes> {
        let packet = self.packets.read().await?;
        match packet.first() {
            Some(&OK) => Ok(packet.slice(1..)),
            Some(&EOF) => Err(transient(CONNECTION_LOST, "the source ended the dump of its log")),
            _ => Err(malformed()),
        }
    }

    /// Reads the packets up to the next EOF packet, and returns the first of them.
    async fn first_before_eof(&mut self) -> Result<Option<Bytes>> {
        let mut first = None;
        loop {
            let packet = self.packets.read().await?;
            // A row can start with the same byte, but is then at least nine bytes long.
            if packet.first() == Some(&EOF) && packet.len() < 9 {
                return Ok(first);
            }
            first.get_or_insert(packet);
        }
    }
}

impl Queries for Connection {
    fn first_row<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move {
            self.send(&[&[COM_QUERY], sql.as_bytes()].concat()).await?;
            if self.packets.read().await?.first() == Some(&OK) {
                return Ok(Vec::new());
            }
            let _column = self.first_before_eof().await?;
            let mut row = self.first_before_eof().await?.unwrap_or_default();
            let mut values = Vec::new();
            while !row.is_empty() {
                let len = match row.get_u8() {
                    NULL => 0,
                    0xfc => take(&mut row, 2)?.get_uint_le(2),
                    0xfd => take(&mut row, 3)?.get_uint_le(3),
                    0xfe => take(&mut row, 8)?.get_uint_le(8),
                    len => len.into(),
                };
                values.push(String::from_utf8_lossy(&take(&mut row, len as usize)?).into_owned());
            }
            Ok(values)
        })
    }
}
