//! Sends the binary log to a replication client. Each event is one payload, after a zero byte. As in MySQL,
//! the connection ends with the dump.

use std::time::Duration;

use ilmenite_error::Error;
use ilmenite_frontend::{Dump, Session};
use ilmenite_session::Counter;

use crate::packet::PacketIo;

/// The time that a client is given to accept the rest of an interrupted dump.
const LAST_WRITE: Duration = Duration::from_secs(1);

/// The reason why a dump ended.
pub(crate) enum DumpEnd {
    /// A non-blocking dump reached the end of the log.
    Complete,
    Failed(Error),
    /// The connection broke or was killed, or the server is stopping. The client gets no error, so that it
    /// reconnects.
    Disconnected,
}

impl From<Error> for DumpEnd {
    fn from(error: Error) -> Self {
        DumpEnd::Failed(error)
    }
}

impl From<std::io::Error> for DumpEnd {
    fn from(_: std::io::Error) -> Self {
        DumpEnd::Disconnected
    }
}

/// Runs the dump that a command requests, until it ends or `close_requested` completes.
pub(crate) async fn run(
    io: &mut PacketIo,
    session: &mut Session,
    (command, payload): (u8, &[u8]),
    close_requested: impl Future<Output = ()>,
) -> DumpEnd {
    let dumping = async {
        let mut dump = session.start_dump(command, payload).await?;
        let superseded = dump.superseded();
        let sent = superseded.run_until_cancelled(send(io, session, &mut dump)).await;
        sent.unwrap_or_else(|| {
            Err(DumpEnd::Failed(Error::binlog_read(
                "A replica with the same server_uuid/server_id as this replica has connected to the source",
            )))
        })
    };
    tokio::select! {
        biased;
        () = close_requested => DumpEnd::Disconnected,
        result = dumping => result.err().unwrap_or(DumpEnd::Complete),
    }
}

async fn send(io: &mut PacketIo, session: &mut Session, dump: &mut Dump) -> Result<(), DumpEnd> {
    loop {
        session.check_dump()?;
        session
            .counters()
            .add(Counter::Bytes_sent, io.take_traffic().sent);
        if let Some(event) = dump.next_event().await? {
            io.put(|out| {
                out.reserve(1 + event.len());
                out.push(0);
                out.extend_from_slice(&event);
            });
            io.flush_if_large().await?;
            continue;
        }
        io.flush().await?;
        let continues = tokio::select! {
            continues = dump.wait() => continues?,
            () = io.closed_by_peer() => return Err(DumpEnd::Disconnected),
        };
        if !continues {
            return Ok(());
        }
    }
}

/// Sends the rest of an interrupted dump if the client accepts it promptly, because a client that has stopped
/// reading must not delay KILL or a shutdown.
pub(crate) async fn flush_or_discard(io: &mut PacketIo) {
    drop(tokio::time::timeout(LAST_WRITE, io.flush()).await);
    io.discard_unsent();
}
