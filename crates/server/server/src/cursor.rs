//! Server-side cursors. The result of a prepared statement is fully materialized, and the client fetches it
//! in batches. A cursor holds no snapshot and no metadata lock, so it is unaffected by changes between
//! fetches.

use ilmenite_base::memory::LARGE_VALUE_BYTES;
use ilmenite_error::Error;
use ilmenite_executor::Spool;

use crate::packet::PacketIo;

/// The `CURSOR_TYPE_READ_ONLY` flag of `COM_STMT_EXECUTE`. As in MySQL, other cursor types are ignored.
pub(crate) const READ_ONLY: u8 = 1;
/// The number of rows after which a fetch yields to other tasks on its thread.
const TURN_ROWS: u64 = 4096;

/// The outcome of a cursor fetch.
pub(crate) enum FetchOutcome {
    /// All requested rows were sent. As in MySQL, this is the outcome even if they were the cursor's last
    /// rows; the next fetch detects the end.
    AllWanted,
    Fewer,
    Failed(Error),
}

/// Sends up to `wanted` rows from the cursor. An `Err` means that the connection is broken.
pub(crate) async fn send_rows(
    io: &mut PacketIo,
    rows: &mut Spool,
    wanted: u64,
) -> std::io::Result<FetchOutcome> {
    for count in 1..=wanted {
        let row = match rows.pop() {
            Ok(Some(row)) => row,
            Ok(None) => return Ok(FetchOutcome::Fewer),
            Err(e) => return Ok(FetchOutcome::Failed(e)),
        };
        // A large row is charged to the connection's memory quota until it has been written.
        let held = (row.len() >= LARGE_VALUE_BYTES).then(|| io.memory.hold(row.len() as u64));
        let _held = match held.transpose() {
            Ok(held) => held,
            Err(exhausted) => return Ok(FetchOutcome::Failed(exhausted.into())),
        };
        io.put(move |out| out.extend_from_slice(&row));
        io.flush_if_large().await?;
        if count.is_multiple_of(TURN_ROWS) {
            tokio::task::yield_now().await;
        }
    }
    Ok(FetchOutcome::AllWanted)
}
