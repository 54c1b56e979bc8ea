//! Sends the binary log to a replication client. Each event is one payload, after a zero byte. As in MySQL,
//! the connection ends with the dump. For a semisynchronous replica, a marker and a flag that requests an
//! acknowledgement follow the zero byte.

use std::time::Duration;

use ilmenite_error::Error;
use ilmenite_frontend::{Dump, SEMI_SYNC_MARKER, Session};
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
            let needs_acknowledgement = dump.needs_acknowledgement();
            io.put(|out| {
                out.reserve(3 + event.len());
                out.push(0);
                if let Some(flag) = needs_acknowledgement {
                    out.extend([SEMI_SYNC_MARKER, flag.into()]);
                }
                out.extend_from_slice(&event);
            });
            if needs_acknowledgement == Some(true) {
                read_acknowledgement(io).await?;
                dump.acknowledged()?;
            }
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

/// Sends the buffered events, and waits up to `net_read_timeout` for the replica's answer. The answer restarts
/// the sequence numbers of both directions.
async fn read_acknowledgement(io: &mut PacketIo) -> Result<(), DumpEnd> {
    io.flush().await?;
    io.reset_sequence();
    match io.read_next_part().await {
        Ok(answer) if answer.first() == Some(&SEMI_SYNC_MARKER) => Ok(()),
        _ => Err(DumpEnd::Disconnected),
    }
}

/// Sends the rest of an interrupted dump if the client accepts it promptly, because a client that has stopped
/// reading must not delay KILL or a shutdown.
pub(crate) async fn flush_or_discard(io: &mut PacketIo) {
    drop(tokio::time::timeout(LAST_WRITE, io.flush()).await);
    io.discard_unsent();
}
