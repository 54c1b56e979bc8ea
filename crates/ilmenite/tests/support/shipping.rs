//! Helpers for the tests of log shipping.

use ilmenite_base::clock::wall_ms;
use mysql_async::Conn;

use super::{Server, rows, wait_until};

/// Returns the log checkpoint in wall-clock milliseconds. Every earlier commit has been shipped.
pub(crate) async fn checkpoint_ms(conn: &mut Conn) -> u64 {
    rows(conn, "SHOW BACKUP LOGS STATUS").await[0][6]
        .parse::<u64>()
        .unwrap()
        >> 18
}

pub(crate) async fn wait_for_checkpoint(server: &Server) {
    let now_ms = wall_ms();
    let has_passed = || async { checkpoint_ms(&mut server.connect().await).await > now_ms };
    wait_until(90, "the log is shipped", has_passed).await;
}
