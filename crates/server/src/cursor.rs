//! Cursors: the result of a prepared statement is kept whole, and the client fetches it part by part. It holds neither a snapshot
//! nor a table, so anything may happen between two fetches.

use ilmenite_base::memory::LARGE_VALUE_BYTES;
use ilmenite_error::Error;
use ilmenite_executor::Spool;

use crate::packet::PacketIo;

/// Of the flags of COM_STMT_EXECUTE; MySQL looks at no other kind of cursor, either.
pub(crate) const READ_ONLY: u8 = 1;
/// After so many rows others that wait for the thread have their turn.
const TURN_ROWS: u64 = 4096;

/// How a fetch ended.
pub(crate) enum Fetched {
    /// As in MySQL also where the last of them was the cursor's last: the next fetch finds that out.
    AllWanted,
    Fewer,
    Failed(Error),
}

/// Sends the next rows, `wanted` at most. An error is the connection's.
pub(crate) async fn send_rows(io: &mut PacketIo, rows: &mut Spool, wanted: u64) -> std::io::Result<Fetched> {
    for count in 1..=wanted {
        let row = match rows.pop() {
            Ok(Some(row)) => row,
            Ok(None) => return Ok(Fetched::Fewer),
            Err(e) => return Ok(Fetched::Failed(e)),
        };
        // Counted until it is on its way.
        let held = (row.len() >= LARGE_VALUE_BYTES).then(|| io.memory.hold(row.len() as u64));
        let _held = match held.transpose() {
            Ok(held) => held,
            Err(exhausted) => return Ok(Fetched::Failed(exhausted.into())),
        };
        io.put(move |out| out.extend_from_slice(&row));
        io.flush_if_large().await?;
        if count.is_multiple_of(TURN_ROWS) {
            tokio::task::yield_now().await;
        }
    }
    Ok(Fetched::AllWanted)
}
